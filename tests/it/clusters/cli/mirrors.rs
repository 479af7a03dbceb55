//! Tests of `riverrun mirror` between two nodes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::replication;
use crate::replication::{caller, code, record};
use crate::support::cli::{Fixture, stderr};
use crate::support::process::{Lines, Process, signal};
use crate::support::tiered::TASK_INTERVAL;
use crate::support::{Node, Port, Scratch, such_that, wait_for};

pub(super) struct Clusters {
    pub(super) source: Fixture,
    pub(super) target: Fixture,
}

impl Clusters {
    /// Starts two nodes. The source has the topic `t` with four records, of which one is deleted.
    pub(super) fn new(name: &str) -> Self {
        let [source, target] = ["source", "target"].map(|it| Fixture::new(&format!("{name}-{it}")));
        source.run_ok("topic create t --partitions 2 --config retention.ms=123456789");
        source.produce("t --partition 0", b"a\nb\nc\nd\n");
        source.run_ok("topic trim t --partitions 0 --before 1 --execute");
        Self { source, target }
    }

    pub(super) fn line(&self, args: &str) -> String {
        format!("mirror {args} --source {}", self.source.broker.bootstrap())
    }

    pub(super) fn copier(&self, args: &str) -> Copier {
        Copier::start(&self.source.broker.bootstrap(), &self.target, args)
    }

    pub(super) fn status(&self) -> Value {
        let output = self.target.run(&self.line("status -o json --topics t"));
        let status: Value = serde_json::from_slice(&output.stdout).unwrap();
        let is_healthy = status["state"] == "mirroring" || status["state"] == "promoted";
        assert_eq!(output.status.success(), is_healthy, "{status}");
        status
    }

    /// Returns the obstacle that a promotion names.
    fn refusal(&self) -> String {
        let output = self.target.run(&self.line("promote --wait 0s"));
        assert_eq!(output.status.code(), Some(1));
        stderr(&output)
    }

    /// Repeats a promotion until it names an obstacle. A loading coordinator is one too.
    pub(super) fn await_refusal(&self, text: &str) {
        wait_for(&format!("the refusal {text:?}"), || {
            such_that(self.refusal(), |it| it.contains(text))
        });
    }
}

pub(super) struct Copier {
    process: Process,
    events: Lines,
}

impl Copier {
    pub(super) fn start(source: &str, target: &Fixture, args: &str) -> Self {
        let line = format!("mirror run --source {source} --interval 100ms -o json {args}");
        let mut child = target.command(&line).spawn().unwrap();
        let events = Lines::follow("copier", child.stdout.take().unwrap());
        Self {
            process: Process(child),
            events,
        }
    }

    fn await_event(&self, is_wanted: impl Fn(&Value) -> bool) {
        self.events.await_line("an event", |line| {
            is_wanted(&serde_json::from_str(line).unwrap())
        });
    }

    pub(super) fn await_warning(&self, text: &str) {
        self.await_event(|it| it.to_string().contains(text));
    }

    pub(super) fn await_copy(&self) {
        self.await_event(|it| it["topics"] == 1 && it["lag"] == 0);
    }

    pub(super) fn stop(mut self) {
        signal(self.process.0.id(), "-TERM");
        assert!(self.process.await_exit().success());
    }
}

#[test]
fn a_topic_and_its_group_move_with_their_offsets() {
    let clusters = Clusters::new("mirror-move");
    let Clusters { source, target } = &clusters;
    source.run_ok("group reset g --topic t --to-latest --execute");
    assert_eq!(clusters.status()["state"], "missing");
    let copier = clusters.copier("");
    copier.await_copy();
    copier.stop();

    source.produce("t --partition 0", b"e\n");
    assert_eq!(clusters.status()["lag"], 1);
    let refusal = clusters.refusal();
    assert!(
        refusal.contains("t partition 0 ends at offset 4"),
        "{refusal}"
    );
    assert!(!target.run_with_input("produce t", b"x\n").status.success());

    let _copier = clusters.copier("");
    let promoted = target.json(&clusters.line("promote --quiet-for 200ms -o json"));
    assert_eq!(promoted["promoted"], json!(["t"]));
    let status = clusters.status();
    assert_eq!(status["state"], "promoted");
    assert_eq!(
        status["groups"],
        json!([{ "group": "g", "behind": 0, "ahead": 0, "missing": 0, "repeats": 0 }])
    );
    assert!(
        target
            .run_ok("topic describe t -o json")
            .contains("123456789")
    );
    for cluster in [source, target] {
        assert_eq!(cluster.records("t")[0]["offset"], 1);
    }
    assert_eq!(target.records("t"), source.records("t"));
    target.produce("t --partition 0", b"f\n");
    assert_eq!(target.records("t")[4]["offset"], 5);
}

#[test]
fn a_mirror_outlives_its_source_and_is_promoted_only_by_force() {
    let clusters = Clusters::new("mirror-force");
    let Clusters { source, target } = &clusters;
    let port = Port::reserve();
    let address = port.address();
    let copier = clusters.copier(&format!("--metrics {address} --max-rate 1MiB"));
    copier.await_copy();
    source.run_ok("topic delete t");
    source.run_ok("topic create t --partitions 2");
    source.produce("t --partition 0", b"1\n2\n3\n4\n5\n6\n");
    copier.await_event(|it| it["stopped"] == 1);
    // The metrics of a reading are published after its event.
    copier.await_event(|it| it["stopped"] == 1);
    let (mut stream, mut metrics) = (TcpStream::connect(address).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    stream.read_to_string(&mut metrics).unwrap();
    let state = r#"riverrun_mirror_topic_state{topic="t",state="source_gone"} 1"#;
    assert!(metrics.contains(state), "{metrics}");

    assert!(clusters.refusal().contains("source_gone"));
    let promoted = target.json("mirror promote --force -o json");
    assert_eq!(
        promoted["ends"][0],
        json!({ "topic": "t", "partition": 0, "end": 4 })
    );
    assert_eq!(target.consumed("t"), b"b\nc\nd\n");
    assert_eq!(clusters.status()["state"], "conflict");
}

#[test]
fn a_status_waits_for_the_download_of_tiered_batches() {
    let scratch = Scratch::new("mirror-slow-source");
    // At this rate, the second download takes longer than a status repeats its fetches.
    let rate = "remote.log.manager.fetch.max.bytes.per.second=60";
    let broker = Node::dev(scratch.path())
        .cores(1)
        .set(TASK_INTERVAL)
        .set(rate)
        .start();
    let clusters = Clusters {
        source: Fixture { scratch, broker },
        target: Fixture::new("mirror-slow-target"),
    };
    let source = &clusters.source;
    source.run_ok("topic create t --partitions 2");
    source.produce("t --partition 0", b"a\n");
    source.produce("t --partition 1", b"b\n");
    clusters.copier("").await_copy();
    source.run_ok("config set --topic t remote.storage.enable=true local.retention.ms=1");
    wait_for("the eviction of both records", || {
        let partitions = source.json("topic describe t -o json")["partitions"].take();
        such_that(partitions, |it| {
            (0..2_usize).all(|index| it[index]["first_local_offset"] == 1)
        })
    });
    assert_eq!(clusters.status()["state"], "mirroring");
}

#[test]
fn a_group_that_would_skip_records_stops_a_promotion() {
    let clusters = Clusters::new("mirror-ahead");
    let Clusters { source, target } = &clusters;
    let copier = clusters.copier("");
    copier.await_copy();
    copier.stop();
    target.run_ok("group reset g --topic t --to-latest --execute");
    clusters.await_refusal("would skip records: g;");
    source.run_ok("group reset g --topic t --to-earliest --execute");
    clusters.await_refusal("would skip records: g;");
    target.run_ok("group reset h --topic t --to-latest --execute");
    clusters.await_refusal("would skip records: g, h;");
    let line = clusters.line("promote --keep-groups-ahead --quiet-for 200ms -o json");
    assert_eq!(target.json(&line)["groups_ahead"], json!(["g", "h"]));
}

#[test]
fn a_record_that_the_source_has_not_replicated_is_not_taken_for_copied() {
    let mut nodes = replication::start("mirror-acks", &[1, 3], "broker.session.timeout.ms=3000");
    let target = Fixture::new("mirror-acks-target");
    let source = nodes.client_port(1).address().to_string();
    nodes.run_ok("config set --topic t min.insync.replicas=2", b"");
    nodes.run_ok("group reset g --topic t --to-earliest --execute", b"");
    let copier = Copier::start(&source, &target, "");
    copier.await_copy();
    nodes.kill(3);
    nodes.await_partition("t", |it| it["in_sync"] == json!([1]));
    assert_eq!(code(&caller(&nodes, 1).call(&record(1, 30_000), 9)), None);
    nodes.run_ok("group reset g --topic t --to-latest --execute", b"");

    copier.await_warning("t partition 0 is replicated and copied up to offset 2");
    let status = target.json(&format!("mirror status --source {source} -o json"));
    assert_eq!(status["lag"], 1);
    assert_eq!(status["groups"][0]["behind"], 1, "{status}");
    let error = target.run_failing(&format!("mirror verify --source {source} --wait 0s"));
    assert!(error.contains("has not replicated offset 1"), "{error}");
    let forced = target.json(&format!("mirror promote --force --source {source} -o json"));
    assert_eq!(forced["lost"][0]["lag"], 1, "{forced}");
}

#[test]
fn a_share_group_with_unfinished_records_stops_a_promotion() {
    let clusters = Clusters::new("mirror-queue");
    let Clusters { source, target } = &clusters;
    clusters.copier("").await_copy();
    source.run_ok("config set --group q share.auto.offset.reset=earliest");
    source.run_ok("consume t --share-group q -n 1");
    clusters.await_refusal("share group q has unfinished records in t partition 0");
    source.run_ok("consume t --share-group q --exit");
    // A group whose unfinished records are deleted has none.
    source.run_ok("config set --group idle share.auto.offset.reset=earliest");
    source.run_ok("consume t --share-group idle -n 1");
    source.run_ok("topic trim t --partitions 0 --before 4 --execute");
    let _copier = clusters.copier("");
    let line = clusters.line("promote --quiet-for 200ms -o json");
    assert_eq!(target.json(&line)["promoted"], json!(["t"]));
    target.produce("t --partition 1", b"e\n");
    assert_eq!(target.consumed("t --share-group q"), b"e\n");
}

#[test]
fn swapped_addresses_are_refused() {
    let clusters = Clusters::new("mirror-swapped");
    let Clusters { source, target } = &clusters;
    clusters.copier("").await_copy();
    let swapped = |args: &str| format!("mirror {args} --source {}", target.broker.bootstrap());
    for args in [
        "promote --wait 0s",
        "access --execute",
        "access --execute --prune --force",
    ] {
        let output = source.run(&swapped(args));
        assert_eq!(output.status.code(), Some(1), "{args}");
        assert!(stderr(&output).contains("swapped"), "{}", stderr(&output));
    }
    source.run_ok(&swapped("access --execute --force"));
}

#[test]
fn a_mirror_is_not_copied_back_to_the_cluster_that_has_deleted_its_topic() {
    let clusters = Clusters::new("mirror-back");
    let Clusters { source, target } = &clusters;
    clusters.copier("").await_copy();
    source.run_ok("topic delete t");
    let reverse = Copier::start(&target.broker.bootstrap(), source, "");
    reverse.await_warning("a mirror of one that the target has deleted");
    source.run_ok("topic create t");
}

#[test]
fn an_unrelated_topic_is_not_taken_for_a_promoted_one_after_compaction() {
    let scratch = Scratch::new("mirror-compacted-target");
    let broker = Node::dev(scratch.path())
        .set("log.cleaner.backoff.ms=50")
        .start();
    let clusters = Clusters {
        source: Fixture::new("mirror-compacted-source"),
        target: Fixture { scratch, broker },
    };
    let Clusters { source, target } = &clusters;
    let create = "topic create t --partitions 1 --config cleanup.policy=compact";
    source.run_ok(create);
    source.produce("t -f json", br#"{"key": "a", "value": "1"}"#);
    target.run_ok(&format!(
        "{create} --config segment.ms=100 --config min.cleanable.dirty.ratio=0"
    ));
    wait_for("a compaction", || {
        target.produce("t -f json", br#"{"key": "b", "value": "2"}"#);
        such_that(target.records("t").remove(0), |it| it["offset"] != 0)
    });
    let reason = clusters.status()["reason"].to_string();
    assert!(reason.contains("nothing was compared"), "{reason}");
    let refusal = clusters.refusal();
    assert!(refusal.contains("has no value for its key"), "{refusal}");
}

#[test]
fn a_topic_without_an_offset_in_common_is_not_taken_for_a_promoted_one() {
    let clusters = Clusters::new("mirror-unrelated");
    let target = &clusters.target;
    target.run_ok("topic create t --partitions 2");
    target.produce("t --partition 0", b"1\n2\n3\n4\n5\n6\n");
    target.run_ok("topic trim t --partitions 0 --before 5 --execute");
    assert_eq!(clusters.status()["state"], "conflict");
    clusters.await_refusal("cannot be compared");
}
