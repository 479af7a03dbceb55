//! The scrubber and [`Log::verify`] find damage that appears under a running store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::both_backends;
use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, this_node};
use runtime::testing::on_sim;
use storage::{
    BatchSummary, Log, LogConfig, SavedScrubs, ScrubberMetrics, ScrubberOptions, keep_findings,
    run_scrubber,
};
use types::{ByteCount, Offset};

use crate::compaction;
use crate::damage::only_segment;
use crate::support::*;

const FAST: ScrubberOptions = ScrubberOptions {
    period: Duration::from_millis(100),
    bytes_per_second_max: u64::MAX,
    shards: 1,
};

/// A pass over [`filled`] logs takes two minutes.
const SLOW: ScrubberOptions = ScrubberOptions {
    period: Duration::from_hours(1),
    bytes_per_second_max: 4_000,
    shards: 1,
};

async fn open(dir: &Path) -> Node {
    let config = small_segments(ByteCount::kib(64));
    Node::open_with(dir, tiny_options(), 2, config)
        .await
        .unwrap()
}

fn batch_size() -> u64 {
    ByteCount::of(&batch(1, 20_000, 0)).0
}

/// Returns two logs with four segments of three batches each on disk.
async fn filled(dir: &Path) -> Node {
    let node = open(dir).await;
    for seed in 0..24 {
        append_durably(&node.log(seed % 2), &batch(1, 20_000, seed)).await;
    }
    node.close().await;
    open(dir).await
}

async fn scrub_until(
    node: &Node,
    options: ScrubberOptions,
    is_done: impl Fn(&ScrubberMetrics) -> bool,
) -> ScrubberMetrics {
    let done = async {
        while !is_done(&node.store.metrics().scrubber) {
            runtime::sleep((options.period / 100).min(Duration::from_secs(1))).await;
        }
    };
    let saved = SavedScrubs::read(node.dir.layout()).await;
    let scrubbing = run_scrubber(node.store.clone(), options, saved.into());
    let scrubbing = runtime::race(keep_findings(node.store.clone()), scrubbing);
    runtime::race(Box::pin(scrubbing), done).await;
    node.store.metrics().scrubber
}

/// Returns the intact batches and the damaged offsets.
async fn verify_all(log: &Log) -> (Vec<BatchSummary>, Vec<i64>) {
    let mut batches = Vec::new();
    let mut damaged = Vec::new();
    let mut from = Offset::ZERO;
    while from < log.positions().end {
        let piece = log.verify(from).await.unwrap();
        assert!(piece.next > from);
        from = piece.next;
        batches.extend(piece.batches);
        if let Some((first, _)) = piece.damage {
            damaged.extend(first.get()..from.get());
        }
    }
    (batches, damaged)
}

async fn check_damage(dir: PathBuf) {
    let node = filled(&dir).await;
    let log = node.log(1);
    assert_eq!(read_all(&log).await.len(), 12);
    let first = only_segment(&dir, 1);
    // A record in a closed segment, and a length in the active one.
    flip(&first, batch_size() + 100).await;
    flip(&first.with_file_name("00000000000000000009.log"), 9).await;
    let metrics = scrub_until(&node, FAST, |it| it.passes > 0).await;
    assert!(metrics.errors >= 2, "{metrics:?}");
    let mut segments = log.damaged_segments();
    segments.sort();
    assert_eq!(segments, [offset(0), offset(9)]);
    assert_eq!(node.log(0).fault(), None);
    let (batches, damaged) = verify_all(&log).await;
    assert_eq!((batches.len(), damaged), (10, vec![1, 9]));
}

both_backends!(
    a_pass_finds_damage_in_segments_that_were_read_before,
    check_damage
);

#[test]
fn a_pass_keeps_its_rate_and_its_period_across_restarts() {
    on_sim("resume", |dir| async move {
        let total = 24 * batch_size();
        let node = filled(&dir).await;
        let began = runtime::now();
        let is_past_half =
            |it: &ScrubberMetrics| it.read_bytes > total / 2 && it.remaining_bytes < total / 2;
        let before = scrub_until(&node, SLOW, is_past_half).await;
        assert_eq!(before.read_bytes + before.remaining_bytes, total);
        assert_eq!(before.completed_at, None);
        // The start delay of 36 s, and half of the pass.
        assert!(runtime::now().since(began) > Duration::from_secs(96));
        node.close().await;

        let node = open(&dir).await;
        let after = scrub_until(&node, SLOW, |it| it.passes > 0).await;
        assert_eq!(after.read_bytes, before.remaining_bytes);
        assert_eq!(
            (after.errors, after.remaining_bytes, after.due_at),
            (0, 0, None)
        );
        node.close().await;

        let node = open(&dir).await;
        let next = scrub_until(&node, SLOW, |it| it.read_bytes > 0).await;
        assert_eq!(next.completed_at, Some(after.completed_at.unwrap()));
        let waited = runtime::now().since(began).as_secs();
        assert!((3_599..3_610).contains(&waited), "{waited}");
        node.close().await;

        let node = open(&dir).await;
        let moved = ScrubberOptions { shards: 2, ..SLOW };
        let again = scrub_until(&node, moved, |it| it.passes > 0).await;
        assert_eq!(again.read_bytes, total, "the store may have other logs");
    });
}

#[test]
fn damage_that_another_shard_has_found_is_checked_at_the_start() {
    on_sim("other_shard", |dir| async move {
        let node = filled(&dir).await;
        flip(&only_segment(&dir, 1), batch_size() + 100).await;
        scrub_until(&node, SLOW, |it| it.passes > 0).await;
        node.close().await;
        let [from, to] = ["data/shard-0", "data/shard-5"].map(|it| dir.join(it));
        runtime::create_dir_all(&to).await.unwrap();
        for entry in runtime::list_dir(&from).await.unwrap() {
            if !entry.name.starts_with("journal-") {
                runtime::rename(&from.join(&entry.name), &to.join(&entry.name))
                    .await
                    .unwrap();
            }
        }

        let node = open(&dir).await;
        let metrics = scrub_until(&node, SLOW, |_| node.log(1).fault().is_some()).await;
        assert_eq!(metrics.read_bytes, 0);
    });
}

#[test]
fn damage_that_a_former_shard_of_an_earlier_release_has_found_outlasts_a_crash() {
    on_sim("moved", |dir| async move {
        let node = filled(&dir).await;
        flip(&only_segment(&dir, 1), batch_size() + 100).await;
        node.close().await;
        let shard = dir.join("data/shard-5");
        runtime::create_dir_all(&shard).await.unwrap();
        // The second log has been deleted.
        let lines = format!("2 0 {}\n77 0 0\n\0\0", batch_size());
        runtime::write_file_durably(&shard.join("damaged"), lines.as_bytes())
            .await
            .unwrap();
        open(&dir).await.kill();

        let node = open(&dir).await;
        let saved = runtime::list_dir(&dir.join("data/damaged")).await.unwrap();
        let names: Vec<_> = saved.into_iter().map(|it| it.name).collect();
        assert_eq!(names, [format!("2-0-{}", batch_size())]);
        let metrics = scrub_until(&node, SLOW, |_| node.log(1).fault().is_some()).await;
        assert_eq!(metrics.read_bytes, 0);
    });
}

#[test]
fn a_compaction_during_a_check_is_not_damage() {
    on_sim("compaction", |dir| async move {
        let node = compaction::open(&dir).await;
        let log = node.log(0);
        compaction::fill(&log, 0, 60, 20).await;
        let (before, _) = verify_all(&log).await;
        assert_eq!(before.len(), 60);
        let checking = async {
            while verify_all(&log).await.1.is_empty() {
                runtime::sleep(Duration::from_micros(100)).await;
            }
            unreachable!("the log is not damaged");
        };
        runtime::race(
            Box::pin(compaction::compact(&node, NOW.0 + 10_000)),
            checking,
        )
        .await;
        let (after, _) = verify_all(&log).await;
        assert!(after.len() < before.len());
        for batch in after {
            let is_original =
                |&it: &BatchSummary| it == batch || BatchSummary { crc: None, ..it } == batch;
            assert!(before.iter().any(is_original), "{batch:?}");
        }
    });
}

both_backends!(
    a_segment_with_a_sparse_index_is_read_once,
    |dir| async move {
        let config = LogConfig {
            index_interval: ByteCount::mib(1024),
            ..config()
        };
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        for seed in 0..3 {
            append_durably(&node.log(0), &batch(1, 600_000, seed)).await;
        }
        node.close().await;
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let log = node.log(0);
        let first = log.verify(Offset::ZERO).await.unwrap();
        let second = log.verify(first.next).await.unwrap();
        assert_eq!((first.next, second.next), (offset(2), offset(3)));
        assert_eq!(first.size + second.size, log.size().await.unwrap().0);
    }
);

#[test]
fn a_pass_is_incomplete_until_a_failed_segment_has_been_read() {
    on_sim("retry", |dir| async move {
        let node = filled(&dir).await;
        let log = node.log(1);
        log.size().await.unwrap();
        // An error is not damage if the directory's `meta` file fails too.
        let fault = |path_contains| DiskFault {
            path_contains,
            times: u64::MAX,
            ..DiskFault::once(Operation::Read, 0, DiskError::Io)
        };
        let segment = only_segment(&dir, 1).display().to_string();
        this_node().set_disk(DiskPlan {
            faults: vec![fault(segment), fault("/meta".to_owned())],
            ..DiskPlan::default()
        });
        let metrics = scrub_until(&node, SLOW, |it| {
            if it.errors > 0 && it.read_bytes < 24 * batch_size() {
                assert!(log.fault().is_some() && it.completed_at.is_none());
            }
            if it.errors >= 3 {
                this_node().set_disk(DiskPlan::default());
            }
            it.passes > 0
        });
        let metrics = metrics.await;
        assert!(metrics.errors >= 3 && metrics.read_bytes == 24 * batch_size());
        assert_eq!(log.fault(), None);
    });
}

both_backends!(
    a_sole_replica_is_healthy_once_its_disk_returns_the_right_bytes,
    |dir| async move {
        let node = filled(&dir).await;
        let log = node.log(0);
        log.size().await.unwrap();
        for is_damaged in [true, false] {
            flip(&only_segment(&dir, 0), batch_size() + 100).await;
            verify_all(&log).await;
            assert_eq!(log.fault().is_some(), is_damaged);
        }
    }
);

both_backends!(
    a_sole_replica_is_healthy_once_its_damaged_records_are_deleted,
    |dir| async move {
        let node = filled(&dir).await;
        let log = node.log(0);
        log.size().await.unwrap();
        flip(&only_segment(&dir, 0), batch_size() + 100).await;
        for (start, is_damaged) in [(1, true), (2, false)] {
            log.delete_prefix(offset(start)).await.unwrap();
            verify_all(&log).await;
            assert_eq!(log.fault().is_some(), is_damaged);
        }
    }
);

#[test]
fn unrepaired_damage_is_known_again_after_a_restart() {
    on_sim("findings", |dir| async move {
        let node = filled(&dir).await;
        for number in 0..2 {
            node.log(number).size().await.unwrap();
            flip(&only_segment(&dir, number), batch_size() + 100).await;
        }
        scrub_until(&node, SLOW, |it| it.passes > 0).await;
        node.close().await;
        flip(&only_segment(&dir, 0), batch_size() + 100).await;

        let node = open(&dir).await;
        let metrics = scrub_until(&node, SLOW, |_| node.log(1).fault().is_some()).await;
        assert_eq!(metrics.read_bytes, 0, "the next pass has not begun");
        assert_eq!(node.log(1).damaged_segments(), [offset(0)]);
        assert_eq!(node.log(0).fault(), None, "its damage has passed");
    });
}
