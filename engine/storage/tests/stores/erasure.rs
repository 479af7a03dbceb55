//! Records leave the journal and the spool, and a pause proves the last write.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{DiskPlan, this_node};
use runtime::testing::on_sim;
use storage::{Durability, Error, LogConfig, Window};
use types::ByteCount;

use crate::support::*;

/// The time that the manual promises, and the one for a journal that has no later records.
const ERASED_AFTER: Duration = Duration::from_mins(3);
const ERASED_WHEN_QUIET: Duration = Duration::from_secs(80);

/// Returns the position of a batch's records in each file of the journal and the spool that has them.
fn places(batch: &[u8]) -> Vec<(std::path::PathBuf, usize)> {
    let wanted = &batch[batch.len() - 64..];
    let mut found = Vec::new();
    for (path, _) in this_node().files() {
        if path.to_string_lossy().contains("/journal-") {
            let content = this_node().content(&path);
            let mut starts = (0..content.len()).filter(|&it| content[it] == wanted[0]);
            let start = starts.find(|&it| content[it..].starts_with(wanted));
            found.extend(start.map(|it| (path, it)));
        }
    }
    found
}

async fn with_secret(dir: &Path) -> (Node, bytes::Bytes) {
    let node = Node::open(dir, 1).await;
    let secret = batch(1, 200, 4711);
    append_durably(&node.log(0), &secret).await;
    assert_eq!(places(&secret).len(), 1);
    (node, secret)
}

#[test]
fn a_quiet_journal_is_erased_and_then_rests() {
    on_sim("quiet", |dir| async move {
        let (node, secret) = with_secret(&dir).await;
        runtime::sleep(ERASED_WHEN_QUIET).await;
        assert_eq!(places(&secret), []);
        // The reserve shrinks some time after the checkpoint.
        runtime::sleep(ERASED_AFTER.saturating_sub(ERASED_WHEN_QUIET)).await;
        let operations = this_node().disk_operations();
        runtime::sleep(Duration::from_hours(1)).await;
        assert_eq!(this_node().disk_operations(), operations);
        node.kill();
        assert_eq!(read_all(&Node::open(&dir, 1).await.log(0)).await.len(), 1);
    });
}

#[test]
fn the_records_of_a_crashed_run_are_erased() {
    on_sim("crashed", |dir| async move {
        let (node, secret) = with_secret(&dir).await;
        node.kill();
        let node = Node::open(&dir, 1).await;
        runtime::sleep(ERASED_WHEN_QUIET).await;
        assert_eq!(places(&secret), []);
        assert_eq!(read_all(&node.log(0)).await.len(), 1);
    });
}

#[test]
fn a_clean_stop_erases_the_journal_and_leaves_the_next_run_nothing_to_erase() {
    // The later counts leave the ring without a free file, or with old records in all of them.
    for batches in [0, 100, 110, 120, 400] {
        on_sim("stop", move |dir| async move {
            let (node, secret) = with_secret(&dir).await;
            runtime::sleep(Duration::from_secs(2)).await;
            let large = batch(1, 7_000, 4711);
            for _ in 0..batches {
                append_durably(&node.log(0), &large).await;
            }
            node.close().await;
            assert_eq!((places(&secret), places(&large)), (vec![], vec![]));
            let node = Node::open(&dir, 1).await;
            runtime::sleep(Duration::from_secs(5)).await;
            let written = node.store.metrics().other_written_bytes;
            runtime::sleep(ERASED_AFTER).await;
            assert_eq!(node.store.metrics().other_written_bytes, written);
            assert_eq!(read_all(&node.log(0)).await.len(), batches + 1);
        });
    }
}

#[test]
fn a_stop_on_a_slow_disk_deletes_the_files_that_it_has_no_time_for() {
    on_sim("slow", |dir| async move {
        let node = Node::open(&dir, 1).await;
        let large = batch(1, 7_000, 1);
        for _ in 0..300 {
            append_durably(&node.log(0), &large).await;
        }
        this_node().set_disk(DiskPlan {
            bandwidth: Some(ByteCount::kib(256)),
            ..DiskPlan::default()
        });
        node.close().await;
        assert_eq!(places(&large), []);
        let files = this_node().files().into_iter();
        let journals = files.filter(|it| it.0.to_string_lossy().contains("/journal-"));
        assert_eq!(journals.count(), 2);
        assert_eq!(read_all(&Node::open(&dir, 1).await.log(0)).await.len(), 300);
    });
}

#[test]
fn a_busy_journal_writes_hardly_any_zeros() {
    on_sim("busy", |dir| async move {
        let node = Node::open(&dir, 1).await;
        let zeros = |node: &Node| node.store.metrics().other_written_bytes;
        let mut before = 0;
        for number in 0..2_000 {
            if number == 200 {
                before = zeros(&node);
            }
            append_durably(&node.log(0), &batch(1, 5_000, number)).await;
            runtime::sleep(Duration::from_millis(100)).await;
        }
        assert!(zeros(&node) - before < node.store.metrics().journal_written_bytes / 100);
    });
}

#[test]
fn a_trickle_keeps_no_old_record_in_the_spool_or_the_journal() {
    on_sim("trickle", |dir| async move {
        // With such a window, the spool always has a batch that is not durable.
        let config = LogConfig {
            durability: Durability::Os,
            window: Some(Window {
                age: Duration::MAX,
                records: u64::MAX,
            }),
            ..config()
        };
        let node = Node::open_with(&dir, roomy_reserve(), 1, config).await;
        let node = node.unwrap();
        let log = node.log(0);
        start_spooling(&log).await;
        let secret = batch(1, 200, 4711);
        let appended = append(&log, &secret).await.unwrap();
        log.acknowledged_to(appended.end).await.unwrap();
        assert_eq!(places(&secret).len(), 1);
        for _ in 0..ERASED_AFTER.as_secs() {
            append(&log, &batch(1, 10, 1)).await.unwrap();
            runtime::sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(places(&secret), []);
        let end = log.positions().acknowledged;
        drop(log);
        node.kill();
        assert_eq!(Node::open(&dir, 1).await.log(0).positions().end, end);
    });
}

#[test]
fn damage_in_the_last_write_before_a_pause_stops_the_start() {
    for is_in_header in [true, false] {
        on_sim("pause", move |dir| async move {
            let (node, secret) = with_secret(&dir).await;
            runtime::sleep(Duration::from_millis(1_100)).await;
            node.kill();
            let (path, position) = places(&secret).remove(0);
            let header = position - position % 4096 + 33;
            let position = if is_in_header { header } else { position };
            flip(&path, ByteCount::from(position).0).await;
            let opened = Node::open_with(&dir, tiny_options(), 1, config()).await;
            assert!(matches!(opened, Err(Error::JournalDamaged { .. })));
        });
    }
}
