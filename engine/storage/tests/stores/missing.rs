//! If segment files are deleted externally, their records are reported as corrupt and nothing else
//! is affected.

use std::path::{Path, PathBuf};

use runtime::{File, OpenMode, both_backends};
use storage::{FaultKind, FirstBatch, Log, LogConfig, ReadError, ReadLimits, StoreOptions};
use types::{ByteCount, TimestampMs};

use crate::compaction::{compact, compacted, consume, file_names, fill, is_a};
use crate::damage::{found_in, read};
use crate::repair::lost;
use crate::support::*;

/// The number of one-record batches. Each segment holds ten, and the last one five.
const COUNT: i64 = 45;

fn directory(dir: &Path) -> PathBuf {
    dir.join("data/logs").join(log_id(0).directory_name())
}

fn file(dir: &Path, base: i64, extension: &str) -> PathBuf {
    directory(dir).join(format!("{base:020}.{extension}"))
}

/// Opens a node with two replicas of the same data. The tests delete the files of log 0.
async fn open(dir: &Path) -> Node {
    let options = StoreOptions {
        open_files_max: 4,
        ..tiny_options()
    };
    let config = small_segments(ByteCount(10 * ByteCount::of(&batch(1, 500, 0)).0));
    Node::open_with(dir, options, 2, config).await.unwrap()
}

async fn write(node: &Node, count: i64) {
    for _ in 0..count {
        let seed = node.log(0).positions().end.get().cast_unsigned();
        for number in 0..2 {
            append_durably(&node.log(number), &batch(1, 500, seed)).await;
        }
    }
}

async fn written(dir: &Path) -> Node {
    let node = open(dir).await;
    write(&node, COUNT).await;
    node.close().await;
    let node = open(dir).await;
    read_all(&node.log(0)).await;
    node
}

#[derive(Clone, Copy, Debug)]
enum FileLoss {
    /// The segments with these base offsets are deleted, but not their indexes.
    Segments(&'static [i64]),
    WithIndexes(&'static [i64]),
    /// The segment is truncated to zero bytes, as by `: > file`.
    Emptied(i64),
    Directory,
}

/// Each kind of file loss, with the offsets that it affects.
const LOSSES: [(FileLoss, std::ops::Range<i64>); 7] = [
    (FileLoss::Segments(&[0, 10]), 0..20),
    (FileLoss::WithIndexes(&[10, 20]), 10..30),
    (FileLoss::WithIndexes(&[30]), 30..40),
    (FileLoss::Segments(&[40]), 40..45),
    (FileLoss::Emptied(20), 20..30),
    (FileLoss::Emptied(40), 40..45),
    (FileLoss::Directory, 0..45),
];

async fn lose_files(dir: &Path, loss: FileLoss) {
    match loss {
        FileLoss::Segments(bases) | FileLoss::WithIndexes(bases) => {
            for &base in bases {
                runtime::remove_file(&file(dir, base, "log")).await.unwrap();
                if matches!(loss, FileLoss::WithIndexes(_)) {
                    runtime::remove_file(&file(dir, base, "index"))
                        .await
                        .unwrap();
                }
            }
        }
        FileLoss::Emptied(base) => {
            let file = File::open(&file(dir, base, "log"), OpenMode::Existing).await;
            file.unwrap().set_len(0).await.unwrap();
        }
        FileLoss::Directory => runtime::remove_dir_all(&directory(dir)).await.unwrap(),
    }
}

/// Asserts that exactly the lost offsets fail to read, and that the log's fault reports them.
async fn assert_lost(log: &Log, lost: &std::ops::Range<i64>) {
    for at in 0..log.positions().end.get() {
        match read(log, at, at + 1).await {
            Ok(found) => {
                assert!(!lost.contains(&at), "{at} is read");
                assert_eq!(stored(&bytes_of(found.chunks).await)[0].first, offset(at));
            }
            Err(ReadError::Corrupt { .. }) if lost.contains(&at) => {}
            Err(error) => panic!("{at} of {lost:?}: {error:?}"),
        }
    }
    let fault = log.fault().expect("the loss is reported");
    assert_eq!(fault.kind, FaultKind::Missing);
    assert!(
        fault.text.contains(&format!("offsets {} to", lost.start)),
        "{fault:?}"
    );
}

async fn repair_from(log: &Log, other: &Log) {
    while let Some(segment) = log.damaged_segment() {
        let find = async |from, until| found_in(other, from, until).await;
        log.repair(segment, find).await.unwrap();
    }
    assert_eq!(log.fault(), None);
}

/// Accepts the loss of just these offsets.
async fn recover_from(log: &Log, other: Option<&Log>, offsets: std::ops::Range<i64>) {
    assert!(log.accept_loss() > 0);
    let lost = [lost(offsets)];
    while let Some(segment) = log.damaged_segment() {
        let find = async |from, until| found_in(other?, from, until).await;
        log.recover(segment, find, &lost).await.unwrap();
    }
    assert_eq!(log.fault(), None);
}

/// Returns the offsets of the records that a consumer would receive.
async fn offsets(log: &Log) -> Vec<i64> {
    let batches = read_all(log).await.into_iter();
    let with_record = batches.filter(|batch| !batch.body.is_empty());
    with_record.map(|batch| batch.first.get()).collect()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum When {
    Running,
    AfterKill,
    AfterStop,
}

/// Removes files from a log, then appends three batches. Unless the node was stopped cleanly, the
/// journal holds two more batches at the time of the removal.
async fn with_lost_files(dir: &Path, loss: FileLoss, when: When) -> Node {
    let mut node = written(dir).await;
    if when != When::AfterStop {
        write(&node, 2).await;
    }
    match when {
        When::Running => lose_files(dir, loss).await,
        When::AfterKill | When::AfterStop => {
            if when == When::AfterKill {
                node.kill();
            } else {
                node.close().await;
            }
            lose_files(dir, loss).await;
            node = open(dir).await;
        }
    }
    write(&node, 3).await;
    // An emptied file is only detected when it is opened.
    let _may_fail = read(&node.log(0), 20, 21).await;
    node.log(0).inspect_files().await.unwrap();
    node
}

async fn is_damage_until_repaired(dir: &Path, when: When) {
    for (index, (loss, lost)) in LOSSES.iter().enumerate() {
        let dir = dir.join(index.to_string());
        let mut node = with_lost_files(&dir, *loss, when).await;
        assert_lost(&node.log(0), lost).await;
        if index % 2 == 0 {
            node.kill();
        } else {
            node.close().await;
        }
        node = open(&dir).await;
        assert_lost(&node.log(0), lost).await;
        repair_from(&node.log(0), &node.log(1)).await;
        node.kill();
        let node = open(&dir).await;
        assert!(
            read_all(&node.log(0)).await == read_all(&node.log(1)).await,
            "{loss:?}"
        );
        assert_eq!(node.log(0).fault(), None);
        node.close().await;
    }
}

both_backends!(
    files_deleted_while_running_are_damage_until_repaired,
    |dir| async move {
        is_damage_until_repaired(&dir, When::Running).await;
    }
);

both_backends!(
    files_deleted_after_a_kill_are_damage_until_repaired,
    |dir| async move {
        is_damage_until_repaired(&dir, When::AfterKill).await;
    }
);

both_backends!(
    files_deleted_after_a_stop_are_damage_until_repaired,
    |dir| async move {
        is_damage_until_repaired(&dir, When::AfterStop).await;
    }
);

both_backends!(
    consumers_skip_a_gap_once_its_loss_is_accepted,
    |dir| async move {
        for (index, (loss, lost)) in LOSSES.iter().enumerate() {
            let dir = dir.join(index.to_string());
            let node = with_lost_files(&dir, *loss, When::AfterStop).await;
            let log = node.log(0);
            let rejected = log.repair(offset(lost.start), async |_, _| None).await;
            assert!(rejected.is_err());
            recover_from(&log, None, lost.clone()).await;
            node.kill();
            let node = open(&dir).await;
            let want: Vec<i64> = (0..COUNT + 3).filter(|at| !lost.contains(at)).collect();
            assert_eq!(offsets(&node.log(0)).await, want);
            assert_eq!(node.log(0).fault(), None);
            node.close().await;
        }
    }
);

both_backends!(
    accepting_a_loss_keeps_what_another_replica_has,
    |dir| async move {
        let node = with_lost_files(&dir, FileLoss::WithIndexes(&[10, 20]), When::AfterStop).await;
        let (log, other) = (node.log(0), node.log(1));
        other.delete_prefix(offset(17)).await.unwrap();
        recover_from(&log, Some(&other), 10..17).await;
        let want: Vec<i64> = (0..10).chain(17..COUNT + 3).collect();
        assert_eq!(offsets(&log).await, want);
        node.close().await;
    }
);

both_backends!(
    a_repair_starts_at_the_log_start_offset_and_respects_the_segment_size,
    |dir| async move {
        let node = with_lost_files(
            &dir,
            FileLoss::WithIndexes(&[0, 10, 20, 30]),
            When::AfterStop,
        )
        .await;
        let (log, other) = (node.log(0), node.log(1));
        for log in [&log, &other] {
            log.delete_prefix(offset(12)).await.unwrap();
        }
        repair_from(&log, &other).await;
        assert!(read_all(&log).await == read_all(&other).await);
        let names = file_names(&dir).await;
        assert!(
            names.iter().filter(|name| is_a(name, "log")).count() >= 3,
            "{names:?}"
        );
        node.close().await;
    }
);

both_backends!(
    a_gap_fails_timestamp_lookups_but_does_not_stop_retention,
    |dir| async move {
        let node = with_lost_files(&dir, FileLoss::WithIndexes(&[0, 10]), When::AfterStop).await;
        let log = node.log(0);
        let found = log.offset_for_timestamp(NOW, offset(COUNT)).await;
        assert!(matches!(found, Err(ReadError::Corrupt { .. })), "{found:?}");
        assert_eq!(node.store.metrics().missing_segments, 1);
        log.apply_retention(NOW).await.unwrap();
        assert_eq!(log.positions().start, offset(0));
        log.apply_retention(TimestampMs(i64::MAX)).await.unwrap();
        assert_eq!(
            (log.positions().start, log.fault()),
            (offset(COUNT + 3), None)
        );
        node.close().await;
    }
);

both_backends!(
    records_written_after_the_last_segment_was_deleted_are_kept,
    |dir| async move {
        let node = written(&dir).await;
        let log = node.log(0);
        log.set_config(LogConfig::default());
        lose_files(&dir, FileLoss::Directory).await;
        // Do not call `inspect_files`. The journal wraps around several times, and some batches
        // bypass it.
        for seed in 0..40 {
            let size = if seed % 10 == 0 { 200_000 } else { 30_000 };
            append_durably(&log, &batch(1, size, seed)).await;
        }
        node.close().await;
        let node = open(&dir).await;
        let found = read_from(&node.log(0), offset(COUNT), 1 << 20).await;
        assert_eq!(found.unwrap().len(), 40);
        assert_eq!(read_all(&node.log(1)).await.len(), 45);
        node.close().await;
    }
);

both_backends!(
    a_missing_segment_of_a_compacted_log_is_not_mistaken_for_compaction,
    |dir| async move {
        let config = compacted(ByteCount::kib(8));
        let open = || Node::open_with(&dir, tiny_options(), 1, config);
        let node = open().await.unwrap();
        fill(&node.log(0), 0, 60, 150).await;
        compact(&node, NOW.0).await;
        node.close().await;
        let mut names = file_names(&dir).await;
        names.retain(|name| is_a(name, "log"));
        let base: i64 = names[2].trim_end_matches(".log").parse().unwrap();
        for extension in ["log", "index"] {
            runtime::remove_file(&file(&dir, base, extension))
                .await
                .unwrap();
        }
        let node = open().await.unwrap();
        let log = node.log(0);
        let limits = ReadLimits {
            size_max: ByteCount::mib(1),
            until: log.positions().end,
            first_batch: FirstBatch::Whole,
        };
        assert_eq!(
            log.read(offset(0), limits).await.unwrap().end,
            Some(offset(base))
        );
        assert!(log.read(offset(base), limits).await.is_err());
        let missing = log.verify(offset(base)).await.unwrap();
        recover_from(&log, None, base..missing.next.get()).await;
        assert_eq!(consume(&log, 0, 10_000).await.last().unwrap().0, 179);
        node.close().await;
    }
);
