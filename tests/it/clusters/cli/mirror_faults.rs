//! Tests of `riverrun mirror` when a config is refused, offsets must wait or the source is lost.

use std::io::Write as _;
use std::process::Stdio;

use client::admin::ConfigResource;
use serde_json::{Value, json};

use super::mirrors::{Clusters, Copier};
use crate::support::acls::AUTHORIZER;
use crate::support::cli::{Fixture, stderr};
use crate::support::{Caller, Node, Port, Scratch, equal, such_that, wait_for};

fn allowing_everyone(name: &str, setting: &str) -> Fixture {
    let scratch = Scratch::new(name);
    let everyone = "allow.everyone.if.no.acl.found=true";
    let broker = Node::dev(scratch.path())
        .set(AUTHORIZER)
        .set(everyone)
        .set(setting)
        .start();
    Fixture { scratch, broker }
}

/// Returns the messages of a command that must fail.
fn failure(fixture: &Fixture, line: &str) -> String {
    let output = fixture.run(line);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    stderr(&output)
}

#[test]
fn a_mirror_is_not_compacted_with_other_configs_than_its_source() {
    let clusters = Clusters {
        source: Fixture::new("mirror-refused-source"),
        target: allowing_everyone("mirror-refused-target", "log.cleaner.backoff.ms=50"),
    };
    let Clusters { source, target } = &clusters;
    let acl = "--principal ANONYMOUS --topic t --operation";
    let record = br#"{"key": "k", "value": "v"}"#;
    source.run_ok("topic create t --partitions 1 -c cleanup.policy=compact");
    source.produce("t -f json", record);
    target.run_ok(&format!("acl add {acl} create,read,describe-configs"));
    clusters.copier("").await_copy();
    let error = failure(target, &clusters.line("verify --wait 0s"));
    assert!(error.contains("configs differ: cleanup.policy"), "{error}");
    clusters.await_refusal("lacks cleanup.policy=compact");

    target.run_ok(&format!("acl add {acl} alter-configs"));
    clusters.copier("").await_copy();
    target.run_ok(&clusters.line("verify"));

    target.run_ok(&format!("acl add {acl} alter-configs --deny"));
    source.run_ok("config set --topic t min.compaction.lag.ms=86400000");
    source.produce("t -f json", record);
    let _copier = clusters.copier("");
    wait_for("the second copied record", || {
        equal(&target.records("t").len(), &2)
    });
    clusters.await_refusal("lacks cleanup.policy=compact");
}

#[test]
fn a_topic_with_forbidden_configs_is_copied_and_loses_its_cleanup_policy() {
    let clusters = Clusters {
        source: allowing_everyone("mirror-secret-source", "auto.create.topics.enable=false"),
        target: Fixture::new("mirror-secret-target"),
    };
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create t --partitions 1 -c cleanup.policy=compact");
    clusters.copier("").await_copy();
    source.produce("t -f json", br#"{"key": "k", "value": "v"}"#);
    source.run_ok("acl add --principal ANONYMOUS --topic t --operation read");
    let _copier = clusters.copier("");
    wait_for("the copied record", || {
        equal(&target.records("t").len(), &1)
    });
    assert_eq!(clusters.status()["state"], "unknown");
    let forced = target.json("mirror promote --force -o json");
    assert_eq!(forced["without_policy"], json!(["t"]));
}

#[test]
fn a_value_that_one_mirror_refuses_suspends_its_cleanup_and_reaches_the_others() {
    let clusters = Clusters::new("mirror-policy");
    let Clusters { source, target } = &clusters;
    clusters.copier("").await_copy();
    target.run_ok("config set --topic t remote.storage.enable=true");
    source.run_ok("config set --topic t cleanup.policy=compact");
    source.run_ok("topic create u -c cleanup.policy=compact");
    let _copier = clusters.copier("");
    wait_for("a verified copy of u", || {
        such_that(target.run(&clusters.line("verify --topics u")), |it| {
            it.status.success()
        })
    });
    clusters.await_refusal("the mirror of t lacks cleanup.policy=compact");
    let forced = target.json("mirror promote --force -o json");
    assert_eq!(forced["without_policy"], json!(["t"]));
}

#[test]
fn a_group_whose_offsets_wait_for_a_transaction_skips_nothing_in_a_failover() {
    let clusters = Clusters::new("mirror-waiting");
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create audit --partitions 1");
    let mut command = source.command("produce audit --transactional-id open");
    let mut producer = command.stdin(Stdio::piped()).spawn().unwrap();
    producer
        .stdin
        .as_mut()
        .unwrap()
        .write_all(b"open\n")
        .unwrap();
    wait_for("the open transaction", || {
        equal(&source.records("audit").len(), &1)
    });
    producer.kill().unwrap();
    producer.wait().unwrap();
    source.run_ok("group reset g --topic t --to-latest --execute");
    let copier = clusters.copier("");
    let waiting = json!([{ "group": "g", "behind": 1, "ahead": 0, "missing": 0, "repeats": 3 }]);
    wait_for("the offsets to wait", || {
        equal(&clusters.status()["groups"], &waiting)
    });
    copier.stop();

    // This copier trims the mirror, and leaves the group's offset below the log start.
    source.run_ok("topic trim t --partitions 0 --before 2 --execute");
    let _copier = clusters.copier("--groups none");
    wait_for("the trimmed mirror", || {
        equal(&target.run("consume t --exit").stdout, &b"c\nd\n")
    });
    // An interrupted attempt has only made the topic writable.
    target.run_ok("config set --topic t mirror.source=");
    target.run_ok("config set --topic audit mirror.source=");
    let forced = target.json("mirror promote --force -o json");
    assert_eq!(forced["groups_at_start"], json!(["g"]));
    assert_eq!(clusters.status()["groups"][0]["repeats"], 2);
}

#[test]
fn offsets_wait_for_output_that_the_source_forbids_hides_or_has_in_a_new_topic() {
    let clusters = Clusters {
        source: allowing_everyone("mirror-output-source", "auto.create.topics.enable=false"),
        target: Fixture::new("mirror-output-target"),
    };
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create t read describe again --partitions 1");
    let copier = clusters.copier("");
    wait_for("a healthy status", || {
        such_that(target.run(&clusters.line("status")), |it| {
            it.status.success()
        })
    });
    copier.stop();
    source.run_ok("topic delete again");
    source.run_ok("topic create again --partitions 1");
    for topic in ["t", "read", "describe", "again"] {
        source.produce(topic, b"a\n");
    }
    source.run_ok("group reset g --topic t --to-latest --execute");
    for operation in ["read", "describe"] {
        let acl = format!("acl add --principal ANONYMOUS --topic {operation} --operation");
        source.run_ok(&format!("{acl} all"));
        source.run_ok(&format!("{acl} {operation} --deny"));
    }
    for (topic, warning) in [
        ("read", "group offsets wait until read"),
        ("describe", "the source does not list describe"),
        ("again", "group offsets wait until again"),
    ] {
        let chosen = format!("--topics t|{topic}");
        let copier = clusters.copier(&chosen);
        copier.await_warning(warning);
        wait_for("the offsets to wait", || {
            equal(&clusters.status()["groups"][0]["repeats"], &1)
        });
        let output = target.run(&clusters.line(&format!("status {chosen}")));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("group offsets wait"), "{text}");
    }
    let _copier = clusters.copier("--topics t");
    wait_for("the copied offsets", || {
        equal(&clusters.status()["groups"][0]["behind"], &0)
    });
}

#[test]
fn status_names_a_hidden_topic_without_a_mirror() {
    let clusters = Clusters {
        source: allowing_everyone("mirror-hidden-source", "auto.create.topics.enable=false"),
        target: Fixture::new("mirror-hidden-target"),
    };
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create t secret --partitions 1");
    source.run_ok("acl add --principal alice --topic secret --operation write");
    let warning = "may not describe secret on the source";
    wait_for("the warning", || {
        such_that(failure(target, &clusters.line("status")), |it| {
            it.contains(warning)
        })
    });
    assert!(!failure(target, &clusters.line("status --topics t")).contains(warning));
}

#[test]
fn offsets_wait_for_a_conflict_but_not_for_a_promoted_topic() {
    let clusters = Clusters::new("mirror-conflict");
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create aged out --partitions 1");
    source.produce("aged", b"a\n");
    source.produce("out", b"a\n");
    let copier = clusters.copier("");
    target.run_ok(&clusters.line("promote --quiet-for 200ms --topics aged|out"));
    copier.stop();
    target.run_ok("topic trim aged --partitions 0 --before 1 --execute");
    source.run_ok("group reset g --topic t --to-latest --execute");
    // Nothing shows any more that the target has had the source's records.
    let copier = clusters.copier("");
    copier.await_warning("group offsets wait until aged");
    assert_eq!(clusters.status()["groups"][0]["behind"], 1);
    let output = target.run(&clusters.line("status"));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("group offsets wait"), "{text}");
    copier.stop();
    let copier = clusters.copier("--exclude-topics aged");
    wait_for("the copied offsets", || {
        equal(&clusters.status()["groups"][0]["behind"], &0)
    });

    source.produce("out", b"b\n");
    source.produce("t --partition 0", b"e\n");
    source.run_ok("group reset g --topic t --to-latest --execute");
    copier.await_warning("group offsets wait until out");
    assert_eq!(clusters.status()["groups"][0]["repeats"], 1);
}

#[test]
fn offsets_do_not_wait_for_a_promoted_topic_that_ages_while_the_copier_runs() {
    let clusters = Clusters::new("mirror-aging");
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create aged --partitions 1");
    source.produce("aged", b"a\n");
    let copier = clusters.copier("");
    target.run_ok(&clusters.line("promote --quiet-for 200ms --topics aged"));
    copier.await_warning("aged has the state promoted");
    target.run_ok("topic trim aged --partitions 0 --before 1 --execute");
    copier.await_warning("aged has the state conflict");
    source.run_ok("group reset g --topic t --to-latest --execute");
    wait_for("the copied offsets", || {
        equal(&clusters.status()["groups"][0]["behind"], &0)
    });
}

#[test]
fn the_mirrors_of_another_source_are_left_alone() {
    let clusters = Clusters::new("mirror-east");
    let target = &clusters.target;
    let west = Fixture::new("mirror-west");
    west.run_ok("topic create w");
    clusters.copier("").await_copy();
    Copier::start(&west.broker.bootstrap(), target, "").await_copy();
    assert_eq!(target.json(&clusters.line("status -o json"))["topic"], "t");
    assert_eq!(target.json(&clusters.line("verify -o json"))["topic"], "t");
    let error = failure(target, "mirror promote --force");
    assert!(error.contains("--source-cluster-id"), "{error}");
    let forced = target.json(&clusters.line("promote --force -o json"));
    assert_eq!(forced["promoted"], json!(["t"]));
    target.run_ok("group reset g --topic t --to-earliest --execute");
    target.run_ok("topic trim t --partitions 0 --before 2 --execute");
    let error = failure(target, &clusters.line("promote --force"));
    assert!(error.contains("check its ID"), "{error}");
    let groups_at_start = |options: &str| {
        let output = target.run(&clusters.line(&format!("promote --force {options}")));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["groups_at_start"].clone()
    };
    assert_eq!(groups_at_start("-o json"), json!([]));
    assert_eq!(groups_at_start("-o json --topics t"), json!(["g"]));

    let port = Port::reserve();
    let output = target.run(&format!(
        "mirror status --source {} -o json",
        port.address()
    ));
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(status["topic"], "w");
}

#[test]
fn denies_that_would_miss_their_user_or_stop_all_writes_are_not_copied() {
    let rules = "ssl.principal.mapping.rules";
    let clusters = Clusters {
        source: allowing_everyone("mirror-deny-source", &format!("{rules}=RULE:^CN=(.*)/$1/")),
        target: allowing_everyone("mirror-deny-target", &format!("{rules}=DEFAULT")),
    };
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create t");
    clusters.copier("").await_copy();
    source.run_ok("acl add --principal * --operation write --topic * --deny");
    // The Deny hides the topic, which must not lead to the advice to delete the mirror.
    assert_eq!(clusters.status()["state"], "unknown");
    let error = failure(target, &clusters.line("access --execute"));
    assert!(error.contains("denies all writes"), "{error}");
    source.run_ok("acl add --principal bob --operation read --topic t --deny");
    let error = failure(target, &clusters.line("access --execute"));
    assert!(
        error.contains(rules) && error.contains("would allow"),
        "{error}"
    );
}

#[test]
fn access_copies_the_rest_and_fails_if_it_cannot_read_the_configs_of_a_group() {
    let setting = "auto.create.topics.enable=false";
    let clusters = Clusters {
        source: allowing_everyone("mirror-unread-source", setting),
        target: allowing_everyone("mirror-unread-target", setting),
    };
    let Clusters { source, target } = &clusters;
    source.run_ok("config set --group q share.isolation.level=read_committed");
    source.run_ok("acl add --principal bob --operation read --group q");
    let error = failure(target, &clusters.line("access --execute"));
    assert!(error.contains("1 group could not be read"), "{error}");
    assert!(target.run_ok("acl list").contains("bob"));
}

#[test]
fn a_share_group_keeps_its_configs() {
    let clusters = Clusters::new("mirror-isolation");
    let Clusters { source, target } = &clusters;
    source.run_ok("config set --group q share.auto.offset.reset=earliest");
    source.run_ok("config set --group q share.isolation.level=read_committed");
    source.run_ok("consume t --share-group q --exit");
    clusters.copier("").await_copy();
    clusters.await_refusal("q lacks share.isolation.level=read_committed");
    let copied = target.json(&clusters.line("access --execute -o json"));
    let copied = copied["missing_group_configs"].as_array().unwrap();
    let wanted = json!({ "group": "q", "key": "share.isolation.level", "value": "read_committed" });
    assert!(copied.len() == 2 && copied.contains(&wanted), "{copied:?}");
    let _copier = clusters.copier("");
    target.run_ok(&clusters.line("promote --quiet-for 200ms"));
}

const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";
const ENABLE: &str = "errors.deadletterqueue.group.enable=true";

#[test]
fn a_share_group_keeps_its_unfinished_jobs_and_its_dead_letter_topic_in_a_failover() {
    let clusters = Clusters::new("mirror-queue-force");
    let Clusters { source, target } = &clusters;
    source.run_ok(&format!("topic create dlq.t -c {ENABLE}"));
    source.run_ok("config set --group q share.auto.offset.reset=earliest");
    source.run_ok(&format!("config set --group q {DEAD_LETTERS}=dlq.t"));
    assert_eq!(source.consumed("t --share-group q -n 1"), b"b\n");
    let _copier = clusters.copier("");
    wait_for("the copied start offsets", || {
        equal(&clusters.status()["groups"][0]["behind"], &0)
    });
    wait_for("the copied dead-letter topic", || {
        such_that(target.run_ok("config get --group q"), |it| {
            it.contains("dlq.t")
        })
    });
    assert_eq!(
        target.json("mirror promote --force -o json")["promoted"],
        json!(["dlq.t", "t"])
    );
    target.produce("t --partition 0", b"e\n");
    assert_eq!(target.consumed("t --share-group q"), b"c\nd\ne\n");
}

#[test]
fn a_dead_letter_topic_moves_with_its_owner_or_stops_the_promotion() {
    let setting = "auto.create.topics.enable=false";
    let clusters = Clusters {
        source: allowing_everyone("mirror-owner-source", setting),
        target: allowing_everyone("mirror-owner-target", "super.users=User:ANONYMOUS"),
    };
    let Clusters { source, target } = &clusters;
    source.run_ok(&format!("topic create t dlq.t -c {ENABLE}"));
    source.run_ok(&format!("config set --group q {DEAD_LETTERS}=dlq.t"));
    source.run_ok("consume t --share-group q --exit");
    let copier = clusters.copier("--groups none");
    wait_for("a verified copy", || {
        such_that(target.run(&clusters.line("verify")), |it| {
            it.status.success()
        })
    });
    copier.stop();
    clusters.await_refusal("q lacks its dead-letter topic");
    // The mirror need not exist.
    target.run_ok("topic delete dlq.t");
    target.run_ok(&clusters.line("access --execute"));
    let owner = "errors.deadletterqueue.owner";
    let request =
        client::admin::describe_configs(&[ConfigResource::Group("q".into())], Some(&[owner]));
    let response = Caller::new(target.broker.address(), "test").call(&request, 4);
    let value = response.results[0].configs[0].value.as_deref();
    assert_eq!(value, Some("User:ANONYMOUS@127.0.0.1"));
    let _copier = clusters.copier("");
    target.run_ok(&clusters.line("promote --quiet-for 200ms"));
}

#[test]
fn a_mirror_keeps_deleted_records_until_its_groups_have_passed_them() {
    let clusters = Clusters::new("mirror-hold");
    let Clusters { source, target } = &clusters;
    source.run_ok("topic create u --partitions 1");
    source.produce("u", b"a\n");
    source.run_ok("group reset g --topic t --to-earliest --execute");
    let copier = clusters.copier("");
    wait_for("the copied records", || {
        equal(&target.run("consume t u --exit").stdout.len(), &8)
    });
    // This conflict holds back all offsets.
    copier.stop();
    source.run_ok("topic create out");
    source.produce("out", b"a\n");
    target.run_ok("topic create out");
    source.run_ok("group reset g --topic t --to-latest --execute");
    source.run_ok("topic trim t --partitions 0 --before 4 --execute");
    source.run_ok("topic trim u --partitions 0 --before 1 --execute");
    let _copier = clusters.copier("");
    // A trim between its lookup of the start and its fetch rightly makes `consume` fail.
    let has_only = |topic: &str, records: &[u8]| {
        let output = target.run(&format!("consume {topic} --exit"));
        such_that(output, |it| it.status.success() && it.stdout == records)
    };
    wait_for("the trim of the topic without a group", || {
        has_only("u", b"")
    });
    source.produce("t --partition 0", b"e\n");
    wait_for("the next record", || {
        equal(&target.consumed("t"), &b"b\nc\nd\ne\n")
    });
    target.run_ok("topic delete out");
    wait_for("the trim", || has_only("t", b"e\n"));
}

#[test]
fn a_mirror_that_has_missed_a_tombstone_is_diverged_and_one_that_has_not_recovers() {
    let clusters = Clusters {
        source: allowing_everyone("mirror-tombstone-source", "log.cleaner.backoff.ms=50"),
        target: Fixture::new("mirror-tombstone-target"),
    };
    let Clusters { source, target } = &clusters;
    source.run_ok(
        "topic create t u --partitions 1 -c cleanup.policy=compact -c segment.ms=100 \
         -c min.cleanable.dirty.ratio=0 -c delete.retention.ms=100",
    );
    for topic in ["t", "u"] {
        source.produce(&format!("{topic} -k old"), b"1\n");
    }
    let copier = clusters.copier("");
    wait_for("the copied records", || {
        equal(&target.run("consume t u --exit").stdout, &b"1\n1\n")
    });
    copier.stop();
    source.produce("t -f json", br#"{"key": "old", "value": null}"#);
    source.produce("u -k old", b"2\n3\n");
    wait_for("the compaction", || {
        let firsts = ["t", "u"].map(|topic| {
            source.produce(&format!("{topic} -k new"), b"4\n");
            source.records(topic).remove(0)["offset"].as_i64()
        });
        such_that(firsts, |it| it.iter().all(|it| *it > Some(1)))
    });
    let copier = clusters.copier("");
    wait_for("the divergence", || {
        equal(&clusters.status()["state"], &"diverged")
    });
    wait_for("the verified topic", || {
        let output = target.run(&clusters.line("status --topics u -o json"));
        let status: Value = serde_json::from_slice(&output.stdout).unwrap();
        such_that(status, |it| it["state"] == "mirroring" && it["lag"] == 0)
    });
    copier.stop();
    assert_eq!(clusters.status()["state"], "diverged");
    let forced = target.json("mirror promote --force -o json");
    assert!(
        forced["unverified"]
            .as_array()
            .unwrap()
            .contains(&json!("t")),
        "{forced}"
    );
}
