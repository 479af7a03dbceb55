//! Recovery from deleted segment files, following the steps in docs/recovery.md.

use std::path::{Path, PathBuf};

use crate::support::nodes::Nodes;
use crate::support::wait_for;

/// Writes three segments of one batch each, and returns the lines of the batches.
fn write(nodes: &Nodes) -> [String; 3] {
    nodes.run_ok("topic create t -p 1 -r 2 -c segment.bytes=1048576", b"");
    ["a", "b", "c"].map(|letter| {
        let line = format!("{}\n", letter.repeat(700_000));
        nodes.run_ok("produce t", line.as_bytes());
        line
    })
}

pub(crate) fn folder(data: &Path) -> PathBuf {
    let mut logs = std::fs::read_dir(data.join("logs")).unwrap();
    logs.next().unwrap().unwrap().path()
}

fn start(name: &str) -> Nodes {
    let mut nodes = Nodes::reserve(name, 2);
    nodes.start_all();
    nodes
}

#[test]
fn a_deleted_folder_is_copied_from_the_other_replica() {
    let mut nodes = start("missing-folder");
    let lines = write(&nodes);
    nodes.stop(2);
    let folder = folder(&nodes.data(2));
    std::fs::remove_dir_all(&folder).unwrap();
    nodes.spawn(2, &[]);
    nodes.await_log(2, "segment files are missing");
    nodes.await_health();
    // The repair may divide the records into other segments than the original ones.
    let is_repaired = || {
        let files = std::fs::read_dir(&folder)
            .unwrap()
            .map(|it| it.unwrap().path());
        let segments = files.filter(|path| path.extension().is_some_and(|it| it == "log"));
        let segments: Vec<Vec<u8>> = segments.filter_map(|it| std::fs::read(it).ok()).collect();
        let has = |line: &String| {
            let mut segments = segments.iter();
            segments.any(|it| String::from_utf8_lossy(it).contains(line.trim_end()))
        };
        lines.iter().all(has)
    };
    wait_for("the records to be copied back", is_repaired);
    assert_eq!(
        nodes.run_ok("consume t --offset beginning --exit", b""),
        lines.concat()
    );
}

#[test]
fn a_segment_that_all_replicas_lack_is_an_error_until_its_loss_is_accepted() {
    let mut nodes = start("missing-everywhere");
    let [first, _, last] = write(&nodes);
    nodes.await_health();
    // A running node may still have the batch in memory, and would repair the other one with it.
    for id in 1..=2 {
        nodes.stop(id);
    }
    for id in 1..=2 {
        std::fs::remove_file(folder(&nodes.data(id)).join("00000000000000000001.log")).unwrap();
    }
    for id in 1..=2 {
        nodes.spawn(id, &[]);
    }
    for id in 1..=2 {
        nodes.await_log(id, "segment files are missing");
    }
    nodes.await_problem("is missing: offsets 1 to 1 cannot be read");
    nodes.run_ok("produce t", b"later\n");
    let listed = "offsets 1 to 1, which no replica can read\n";
    let planned = nodes.run_ok("topic recover t --dry-run", b"");
    assert_eq!(planned, format!("t partition 0: would drop {listed}"));
    nodes.await_problem("is missing: offsets 1 to 1 cannot be read");
    let recovered = nodes.run_ok("topic recover t --accept-data-loss", b"");
    assert!(
        recovered.contains(&format!("dropping {listed}t partition 0 can be read again")),
        "{recovered}"
    );
    nodes.await_health();
    let read = nodes.run_ok("consume t --offset beginning --exit", b"");
    assert!(read == format!("{first}{last}later\n"));
}

#[test]
fn the_recovery_of_a_compacted_topic_announces_that_keys_may_return() {
    let mut nodes = start("missing-compacted");
    nodes.run_ok("topic create t -p 1 -r 2", b"");
    nodes.run_ok("produce t", b"lost\n");
    nodes.run_ok("topic alter t -c cleanup.policy=compact", b"");
    nodes.await_health();
    for id in 1..=2 {
        nodes.stop(id);
        std::fs::remove_file(folder(&nodes.data(id)).join("00000000000000000000.log")).unwrap();
    }
    // A node can report the loss before or after it is ready.
    for id in 1..=2 {
        nodes.spawn(id, &[]);
    }
    for id in 1..=2 {
        nodes.await_log(id, "segment files are missing");
    }
    nodes.await_problem("is missing: offsets 0 to 0 cannot be read");
    let wanted =
        "t partition 0 is compacted: deleted keys, older values and aborted records may return\n";
    for flag in ["--dry-run", "--accept-data-loss"] {
        let text = nodes.run_ok(&format!("topic recover t {flag}"), b"");
        assert!(text.contains(wanted), "{text}");
    }
}
