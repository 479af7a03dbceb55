//! Retention, deletion and compaction free space on a full disk, and appends then resume
//! automatically.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{DiskPlan, this_node};
use runtime::testing::on_sim;
use storage::{AppendError, Log, LogConfig, StoreOptions};
use types::{ByteCount, TimestampMs};

use crate::compaction::{compact, compacted, consume, fill};
use crate::support::*;

const TIMEOUT: Duration = Duration::from_mins(1);

async fn free() -> u64 {
    runtime::disk_space(Path::new("/")).await.unwrap().free.0
}

/// Shrinks the disk so that only `left` is free.
async fn leave_free(left: ByteCount) {
    let space = runtime::disk_space(Path::new("/")).await.unwrap();
    this_node().set_disk(DiskPlan {
        capacity: ByteCount(space.total.0 - space.free.0 + left.0),
        ..DiskPlan::default()
    });
}

/// Appends without waiting for syncs until the store has rejected appends for five seconds.
async fn fill_disk(node: &Node, size: usize) {
    let (log, bytes) = (node.log(0), batch(1, size, 0));
    let accepted = async || {
        while append(&log, &bytes).await == Err(AppendError::Full) {
            runtime::sleep(Duration::from_millis(100)).await;
        }
    };
    while runtime::timeout(Duration::from_secs(5), accepted())
        .await
        .is_ok()
    {}
    assert!(node.store.is_full());
}

async fn append_when_accepted(log: &Log) {
    let accepted = async {
        loop {
            match append(log, &batch(1, 10, 0)).await {
                Ok(appended) => return log.durable_to(appended.end).await.unwrap(),
                Err(error) => assert_eq!(error, AppendError::Full),
            }
            runtime::sleep(Duration::from_millis(100)).await;
        }
    };
    runtime::timeout(TIMEOUT, accepted)
        .await
        .expect("appends resume");
}

#[derive(Clone, Copy, Debug)]
enum Remedy {
    Age,
    Size,
    DeleteRecords,
    Reset,
    RemoveLog,
}

impl Remedy {
    fn config(self) -> LogConfig {
        match self {
            Self::Size => small_segments(ByteCount::mib(1)),
            _ => config(),
        }
    }

    /// Frees the space of the first log.
    async fn apply(self, node: &Node) {
        let log = node.log(0);
        let applied = async {
            match self {
                Self::Age => log.apply_retention(TimestampMs(i64::MAX)).await.map(drop),
                Self::Size => {
                    log.set_config(LogConfig {
                        retention_size: Some(ByteCount::mib(1)),
                        ..self.config()
                    });
                    log.apply_retention(NOW).await.map(drop)
                }
                Self::DeleteRecords => {
                    let deleted = log.delete_prefix(log.positions().end).await;
                    deleted.map(|start| assert_eq!(start, log.positions().start))
                }
                Self::Reset => {
                    let first = log.positions().end.advance(10);
                    log.truncate_fully_and_start_at(first).await
                }
                Self::RemoveLog => node.store.remove_log(log_id(0).incarnation).await,
            }
        };
        let applied = runtime::timeout(TIMEOUT, applied).await;
        applied
            .expect("the remedy does not wait for space")
            .unwrap();
    }
}

/// Fills the disk with batches of `size` bytes, applies `remedy`, and checks that appends resume.
///
/// Depending on `size`, the last batches go through the journal, or wait for space before it.
async fn recover(dir: &Path, remedy: Remedy, size: usize, tail_size_max: ByteCount) {
    let options = StoreOptions {
        tail_size_max,
        ..tiny_options()
    };
    let config = remedy.config();
    let node = Node::open_with(dir, options, 2, config).await.unwrap();
    append_durably(&node.log(1), &batch(1, 10, 0)).await;
    // Give the journal time to grow.
    runtime::sleep(Duration::from_secs(1)).await;
    leave_free(ByteCount::mib(8)).await;
    fill_disk(&node, size).await;
    let log = node.log(0);
    remedy.apply(&node).await;
    append_when_accepted(&node.log(1)).await;
    assert!(free().await > ByteCount::mib(1).0);
    if matches!(remedy, Remedy::RemoveLog) {
        return node.close().await;
    }
    append_when_accepted(&log).await;
    let want = read_all(&log).await;
    node.kill();
    let node = Node::open_with(dir, options, 2, config).await.unwrap();
    assert!(read_all(&node.log(0)).await == want);
    assert_eq!(node.log(0).fault(), None);
    node.close().await;
}

fn recover_with(remedy: Remedy) {
    for (seed, (size, tails)) in (0..).zip([(9_000, 1), (9_000, 2), (200_000, 1)]) {
        let simulation = runtime::sim::Simulation::new(seed);
        let main = move |_: runtime::Mesh<(), ()>| {
            recover(Path::new("/disk"), remedy, size, ByteCount::mib(tails))
        };
        simulation.join(&simulation.spawn_node("node", 1, main));
    }
    recover_with_full_journal(remedy);
}

#[test]
fn retention_by_age_deletes_the_last_segment_of_a_full_disk() {
    recover_with(Remedy::Age);
}

#[test]
fn retention_by_size_frees_a_full_disk() {
    recover_with(Remedy::Size);
}

#[test]
fn deleting_records_frees_a_full_disk() {
    recover_with(Remedy::DeleteRecords);
}

#[test]
fn resetting_a_log_that_is_behind_frees_a_full_disk() {
    recover_with(Remedy::Reset);
}

#[test]
fn removing_a_log_frees_a_full_disk() {
    recover_with(Remedy::RemoveLog);
}

/// Like [`recover`], but the tails cannot be written out, so that the journal fills up too.
fn recover_with_full_journal(remedy: Remedy) {
    on_sim("journal", move |dir| async move {
        let node = Node::open_with(&dir, tiny_options(), 2, remedy.config())
            .await
            .unwrap();
        let (old, busy) = (node.log(0), node.log(1));
        for seed in 0..20 {
            append_durably(&old, &batch(1, 200_000, seed)).await;
        }
        append_durably(&busy, &batch(1, 30_000, 0)).await;
        // Another program takes whatever the reserve releases.
        let space = runtime::disk_space(Path::new("/")).await.unwrap();
        this_node().set_disk(DiskPlan {
            capacity: ByteCount(space.total.0 - space.free.0 - ByteCount::mib(1).0),
            ..DiskPlan::default()
        });
        // None of this can be written to segments, and one round per batch quickly fills the
        // journal.
        let stalls = node.store.metrics().journal_stalls;
        let mut number = 0;
        while node.store.metrics().journal_stalls == stalls {
            number += 1;
            let started = busy.start_epoch(epoch(number));
            let _stalled = runtime::timeout(Duration::from_secs(1), started).await;
            let _full = append(&busy, &batch(1, 30_000, 0)).await;
        }
        remedy.apply(&node).await;
        if matches!(remedy, Remedy::Age | Remedy::DeleteRecords) {
            assert_eq!(old.positions().start, offset(20));
        }
        append_when_accepted(&busy).await;
        node.close().await;
    });
}

#[test]
fn compaction_needs_space_only_for_its_output() {
    on_sim("output", |dir| async move {
        let config = compacted(ByteCount::kib(512));
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        fill(&node.log(0), 0, 900, 10).await;
        node.close().await;
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        leave_free(ByteCount::kib(128)).await;
        assert_eq!(compact(&node, NOW.0).await, 1);
        assert!(free().await > ByteCount::kib(512).0);
        assert!(consume(&node.log(0), 0, 64 * 1024).await.len() < 1_500);
        node.close().await;
    });
}
