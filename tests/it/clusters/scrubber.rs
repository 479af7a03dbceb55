//! The scrubber and `topic verify` find damage on a follower, which no client reads.

use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use serde_json::Value;

use crate::support::nodes::Nodes;
use crate::support::{such_that, wait_for};

/// Starts two nodes, and writes segments of one batch each. Returns the follower too.
fn start(name: &str, setting: &str) -> (Nodes, usize) {
    let mut nodes = Nodes::reserve(name, 2);
    for id in 1..=2 {
        nodes.spawn(id, &[setting.to_owned()]);
    }
    for id in 1..=2 {
        nodes.await_log(id, " ready");
    }
    nodes.run_ok("topic create t -p 1 -r 2 -c segment.bytes=1048576", b"");
    for letter in ["a", "b", "c", "d"] {
        nodes.run_ok(
            "produce t",
            format!("{}\n", letter.repeat(700_000)).as_bytes(),
        );
    }
    nodes.await_health();
    let follower = if nodes.partition("t")["leader"] == 1 {
        2
    } else {
        1
    };
    (nodes, follower)
}

/// Returns a node's segment, once it is closed.
fn segment(nodes: &Nodes, id: usize, base: u64) -> PathBuf {
    let path = |base: u64| {
        let log = std::fs::read_dir(nodes.data(id).join("logs"))
            .ok()?
            .next()?;
        Some(log.ok()?.path().join(format!("{base:020}.log")))
    };
    wait_for("the next segment", || {
        path(base + 1).is_some_and(|it| it.exists())
    });
    path(base).unwrap()
}

/// Overwrites bytes of a node's first segment.
fn overwrite(nodes: &Nodes, id: usize, position: u64, bytes: &[u8]) {
    let file = std::fs::File::options()
        .write(true)
        .open(segment(nodes, id, 0))
        .unwrap();
    file.write_all_at(bytes, position).unwrap();
    file.sync_all().unwrap();
}

fn await_repair(nodes: &Nodes) {
    let content = |id| std::fs::read(segment(nodes, id, 0)).unwrap();
    wait_for("the repair of the segment", || content(1) == content(2));
    nodes.await_health();
}

fn only_problem(nodes: &Nodes) -> Value {
    let output = nodes.run("topic verify t -o json", b"");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["problems"].as_array().unwrap().len(), 1, "{report}");
    report["problems"][0].clone()
}

#[test]
fn the_scrubber_repairs_one_damaged_copy_and_health_names_two() {
    let (nodes, follower) = start("scrubber", "log.scrubber.period.ms=200");
    overwrite(&nodes, follower, 1_000, b"x");
    await_repair(&nodes);

    // A repair may undo the first write before the second one.
    wait_for("health to name both replicas", || {
        for id in 1..=2 {
            overwrite(&nodes, id, 1_000, b"x");
        }
        let health = nodes.run("cluster health", b"").stdout;
        such_that(String::from_utf8(health).unwrap(), |it| {
            it.matches("is damaged").count() == 2
        })
    });
}

#[test]
fn verify_reports_a_damaged_a_different_and_a_stopped_replica() {
    let (mut nodes, follower) = start("verify", "log.scrubber.enable=false");
    let verified = "verified t: 1 partition, 4 batches\n";
    assert_eq!(nodes.run_ok("topic verify t", b""), verified);

    overwrite(&nodes, follower, 1_000, b"x");
    let problem = only_problem(&nodes);
    assert_eq!(problem["kind"], "damaged");
    assert_eq!(problem["broker"], follower);
    assert_eq!(problem["last_offset"], 0);
    await_repair(&nodes);
    assert_eq!(nodes.run_ok("topic verify t", b""), verified);

    // The second batch with the offset and epoch of the first is valid in itself.
    let second = std::fs::read(segment(&nodes, follower, 1)).unwrap();
    overwrite(&nodes, follower, 16, &second[16..]);
    let problem = only_problem(&nodes);
    assert_eq!(problem["kind"], "different");
    assert_eq!(problem["first_offset"], 0);

    nodes.kill(follower);
    let problem = only_problem(&nodes);
    assert_eq!(problem["kind"], "unchecked");
    assert_eq!(problem["broker"], follower);
}
