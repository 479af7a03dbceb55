//! A repair costs in proportion to the damage, and a recovery drops only what it must.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::both_backends;
use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, this_node};
use runtime::testing::on_sim;
use storage::{Log, Lost, RepairError, Watermark};
use types::{ByteCount, LeaderEpoch};

use crate::bad_disk::{assert_damaged, position_of, spoil, written};
use crate::compaction::compacted;
use crate::damage::{found_in, only_segment, read};
use crate::support::*;

pub(crate) fn lost(offsets: Range<i64>) -> Lost {
    Lost {
        offsets: offset(offsets.start)..offset(offsets.end),
        epoch_min: LeaderEpoch::ZERO,
    }
}

fn fail_on(operation: Operation, path_contains: &str) {
    let fault = DiskFault {
        path_contains: path_contains.to_owned(),
        times: u64::MAX,
        ..DiskFault::once(operation, 0, DiskError::Io)
    };
    this_node().set_disk(DiskPlan {
        faults: vec![fault],
        ..DiskPlan::default()
    });
}

/// Makes the creation of a segment's new file take the store offline.
fn forbid_rewrites() {
    fail_on(Operation::Open, ".compacted");
}

/// Flips a byte in each of some batches of a log, and lets reads find that.
async fn damage(dir: &Path, node: &Node, log: u64, batches: impl IntoIterator<Item = u64>) {
    for number in batches {
        flip(&only_segment(dir, log), position_of(number + 1) - 2).await;
        assert_damaged(&read(&node.log(log), number.cast_signed(), 20).await);
    }
}

/// Repairs one of the two logs from the other.
async fn recover(node: &Node, log: u64, lost: &[Lost]) -> Result<(), RepairError> {
    let find = async |from, until| found_in(&node.log(1 - log), from, until).await;
    Box::pin(node.log(log).recover(offset(0), find, lost)).await
}

async fn dropped(log: &Log) -> Vec<i64> {
    let all = read_all(log).await;
    let has_record = |at| {
        all.iter()
            .any(|it| it.first == offset(at) && !it.body.is_empty())
    };
    (0..20).filter(|&at| !has_record(at)).collect()
}

fn removed(extension: &str) -> Vec<PathBuf> {
    let paths = this_node().files().into_iter().map(|it| it.0);
    paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect()
}

both_backends!(
    a_repair_restores_the_exact_bytes_in_the_same_file,
    |dir| async move {
        let node = written(&dir).await;
        damage(&dir, &node, 0, [0, 7, 19]).await;
        let open = async |log| {
            runtime::File::open(&only_segment(&dir, log), runtime::OpenMode::ReadOnly)
                .await
                .unwrap()
        };
        let file = open(0).await;
        recover(&node, 0, &[]).await.unwrap();
        assert_eq!(file.linked_size().unwrap(), Some(position_of(20)));
        let size = ByteCount(position_of(20)).as_usize();
        let wanted = open(1).await.read_at(0, size).await.unwrap();
        assert!(file.read_at(0, size).await.unwrap()[..] == wanted[..]);
        assert_eq!(node.log(0).fault(), None);
        assert_eq!(node.store.metrics().repaired_segments, 1);
        node.close().await;
    }
);

#[test]
fn damage_without_a_copy_does_not_keep_other_damage_from_being_repaired() {
    on_sim("partly", |dir| async move {
        let node = written(&dir).await;
        damage(&dir, &node, 0, [3, 9]).await;
        damage(&dir, &node, 1, [3]).await;
        forbid_rewrites();
        let failed = recover(&node, 0, &[]).await;
        assert!(
            matches!(failed, Err(RepairError::NotFound { from }) if from == offset(3)),
            "{failed:?}"
        );
        assert_eq!(
            read(&node.log(0), 4, 20).await.unwrap().end,
            Some(offset(20))
        );
        assert_eq!(node.log(0).damaged_segment(), Some(offset(0)));
        node.close().await;
    });
}

#[test]
fn a_rewrite_does_not_begin_before_a_replica_has_shown_the_records() {
    on_sim("asks_first", |dir| async move {
        let node = written(&dir).await;
        node.log(0).set_config(compacted(ByteCount::mib(1)));
        damage(&dir, &node, 0, [3]).await;
        for log in 0..2 {
            flip(&only_segment(&dir, log), position_of(18) + 100).await;
        }
        // Only the first attempt cannot know of the second damage.
        for _ in 0..2 {
            let failed = recover(&node, 0, &[]).await;
            assert!(
                matches!(failed, Err(RepairError::NotFound { from }) if from == offset(18)),
                "{failed:?}"
            );
            forbid_rewrites();
        }
        node.close().await;
    });
}

#[test]
fn a_segment_that_refuses_a_patch_is_rewritten() {
    on_sim("unwritable", |dir| async move {
        let node = written(&dir).await;
        damage(&dir, &node, 0, [3]).await;
        fail_on(Operation::Write, &only_segment(&dir, 0).to_string_lossy());
        recover(&node, 0, &[]).await.unwrap();
        assert!(read_all(&node.log(0)).await == read_all(&node.log(1)).await);
        node.close().await;
    });
}

#[test]
fn a_read_error_that_has_passed_is_believed_by_no_check_recovery_or_later_read() {
    for step in ["verify", "recover", "wait", "repair"] {
        on_sim("passing", move |dir| async move {
            let node = written(&dir).await;
            let log = node.log(0);
            spoil(&only_segment(&dir, 0), position_of(5) + 5_000);
            assert_damaged(&read(&log, 5, 20).await);
            this_node().make_readable();
            match step {
                "verify" => assert!(log.verify(offset(0)).await.unwrap().damage.is_none()),
                "recover" => {
                    log.accept_loss();
                    log.recover(offset(0), async |_, _| None, &[lost(0..20)])
                        .await
                        .unwrap();
                }
                _ => runtime::sleep(Duration::from_secs(5)).await,
            }
            if step == "repair" {
                log.set_watermark(Watermark::Replicated);
                forbid_rewrites();
                log.repair(offset(0), async |_, _| None).await.unwrap();
                assert_eq!(log.fault(), None);
            }
            assert!(dropped(&log).await.is_empty(), "{step}");
            node.close().await;
        });
    }
}

#[test]
fn a_recovery_drops_only_the_listed_offsets_and_keeps_the_part_between_them() {
    on_sim("middle", |dir| async move {
        let node = written(&dir).await;
        damage(&dir, &node, 0, 4..12).await;
        damage(&dir, &node, 1, [4, 5, 11]).await;
        node.log(0).accept_loss();
        let failed = recover(&node, 0, &[lost(4..6)]).await;
        assert!(
            matches!(failed, Err(RepairError::NotFound { from }) if from == offset(11)),
            "{failed:?}"
        );
        recover(&node, 0, &[lost(4..6), lost(11..12)])
            .await
            .unwrap();
        // The other replica copies the empty batches, and keeps its damaged bytes too.
        recover(&node, 1, &[]).await.unwrap();
        for log in 0..2 {
            assert_eq!(dropped(&node.log(log)).await, [4, 5, 11]);
        }
        assert_eq!(removed("damaged").len(), 2);
        node.close().await;
    });
}

#[test]
fn a_recovery_keeps_the_blocks_that_it_could_not_read() {
    on_sim("kept", |dir| async move {
        let node = written(&dir).await;
        let log = node.log(0);
        let original = this_node().content(&only_segment(&dir, 0));
        spoil(&only_segment(&dir, 0), position_of(5) + 5_000);
        assert_damaged(&read(&log, 5, 20).await);
        log.accept_loss();
        log.recover(offset(0), async |_, _| None, &[lost(0..20)])
            .await
            .unwrap();
        node.kill();
        let node = Node::open(&dir, 2).await;
        assert_eq!(dropped(&node.log(0)).await, [5]);
        let kept = this_node().content(&removed("unreadable")[0]);
        assert!(kept[..] == original[..ByteCount(position_of(20)).as_usize()]);
        node.close().await;
    });
}

#[test]
fn a_disk_counts_as_failing_only_if_it_returns_no_file() {
    on_sim("failing", |dir| async move {
        let node = written(&dir).await;
        fail_on(Operation::Read, "/");
        read(&node.log(0), 0, 20).await.unwrap_err();
        assert_eq!(node.store.metrics().failed_reads, 1);
        assert!(node.store.fails_reads().await);
        fail_on(Operation::Read, ".log");
        assert!(!node.store.fails_reads().await);
        node.kill();
    });
}

#[test]
fn a_check_finds_the_same_damage_wherever_in_a_bad_block_it_begins() {
    on_sim("same_extent", |dir| async move {
        let node = written(&dir).await;
        let block = types::size::block_floor(position_of(5));
        assert!(position_of(5) - block > 512);
        spoil(&only_segment(&dir, 0), block);
        for from in [4, 5] {
            let piece = node.log(0).verify(offset(from)).await.unwrap();
            assert_eq!(piece.damage.map(|it| it.0), Some(offset(from)));
        }
        node.close().await;
    });
}

#[test]
fn a_recovery_drops_nothing_once_the_acceptance_is_withdrawn() {
    on_sim("withdrawn", |dir| async move {
        let node = written(&dir).await;
        damage(&dir, &node, 0, [3]).await;
        let log = node.log(0);
        log.accept_loss();
        let find = async |_, _| {
            log.refuse_loss();
            None
        };
        let failed = log.recover(offset(0), find, &[lost(3..4)]).await;
        assert!(matches!(failed, Err(RepairError::Changed)), "{failed:?}");
        assert_damaged(&read(&log, 3, 20).await);
        node.close().await;
    });
}

#[test]
fn damage_that_needs_a_rewrite_does_not_keep_other_damage_from_being_patched() {
    on_sim("unfit", |dir| async move {
        let node = written(&dir).await;
        damage(&dir, &node, 0, [3, 9, 15]).await;
        let find = async |from, until| {
            let mut found = found_in(&node.log(1), from, until).await?;
            if from == offset(9) {
                found.batches.clear();
            }
            Some(found)
        };
        let log = node.log(0);
        log.repair(offset(0), find).await.unwrap_err();
        assert_eq!(read(&log, 0, 20).await.unwrap().end, Some(offset(9)));
        assert_eq!(read(&log, 10, 20).await.unwrap().end, Some(offset(20)));
        let place = format!("byte {}", position_of(9));
        assert!(log.fault().unwrap().text.contains(&place));
        node.close().await;
    });
}

#[test]
fn a_crash_that_leaves_the_padding_of_a_patch_loses_no_record() {
    on_sim("padded", |dir| async move {
        let node = written(&dir).await;
        damage(&dir, &node, 0, [19]).await;
        recover(&node, 0, &[]).await.unwrap();
        node.kill();
        let path = only_segment(&dir, 0);
        let file = runtime::File::open(&path, runtime::OpenMode::Existing).await;
        let padded = types::size::block_ceil(position_of(20));
        file.unwrap().set_len(padded).await.unwrap();
        let node = Node::open(&dir, 2).await;
        let log = node.log(0);
        assert!(read_all(&log).await == read_all(&node.log(1)).await);
        log.verify(offset(0)).await.unwrap();
        if log.damaged_segment().is_some() {
            log.repair(offset(0), async |_, _| None).await.unwrap();
        }
        assert!(log.verify(offset(0)).await.unwrap().damage.is_none());
        assert!(dropped(&log).await.is_empty());
        node.close().await;
    });
}

#[test]
fn a_compacted_log_that_copies_an_empty_batch_keeps_its_damaged_bytes() {
    on_sim("compacted_copy", |dir| async move {
        let node = written(&dir).await;
        for log in 0..2 {
            node.log(log).set_config(compacted(ByteCount::mib(1)));
            damage(&dir, &node, log, [3]).await;
        }
        node.log(0).accept_loss();
        recover(&node, 0, &[lost(3..4)]).await.unwrap();
        recover(&node, 1, &[]).await.unwrap();
        assert_eq!(removed("damaged").len(), 2);
        node.close().await;
    });
}

#[test]
fn a_recovery_that_copies_a_gap_keeps_its_damaged_bytes() {
    on_sim("copied_gap", |dir| async move {
        let node = written(&dir).await;
        let log = node.log(0);
        log.set_config(compacted(ByteCount::mib(1)));
        damage(&dir, &node, 0, [3]).await;
        log.accept_loss();
        let find = async |from, until| {
            let mut found = found_in(&node.log(1), from, until).await?;
            found.batches.clear();
            Some(found)
        };
        log.recover(offset(0), find, &[lost(3..4)]).await.unwrap();
        assert_eq!(removed("damaged").len(), 1);
        node.close().await;
    });
}
