//! A disk that goes bad under a running store: no changed byte is served, and an unreadable block
//! is damage like any other.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, this_node};
use runtime::testing::on_sim;
use runtime::{AlignedBuffer, Chunk, File, OpenMode, both_backends};
use storage::{DataDir, FirstBatch, Log, ReadError, ReadLimits, ReadResult, Watermark};
use types::{ByteCount, NodeId};

use crate::compaction::compacted;
use crate::damage::{found_in, only_segment, read};
use crate::metadata;
use crate::support::*;

const VALUE_SIZE: usize = 10_000;

pub(crate) fn position_of(number: u64) -> u64 {
    number * ByteCount::of(&batch(1, VALUE_SIZE, 0)).0
}

/// Opens two logs with the same 20 batches, which have left the memory.
pub(crate) async fn written(dir: &Path) -> Node {
    let node = Node::open(dir, 2).await;
    for log in [node.log(0), node.log(1)] {
        for seed in 0..20 {
            append_durably(&log, &batch(1, VALUE_SIZE, seed)).await;
        }
        write_out(&log, 19).await;
    }
    node
}

pub(crate) async fn write_out(log: &Log, last: i64) {
    while log.is_in_memory(offset(last)) {
        drop(consume(log, last, ByteCount::ZERO).await);
    }
}

pub(crate) async fn consume(
    log: &Log,
    from: i64,
    memory_max: ByteCount,
) -> Result<ReadResult, ReadError> {
    let limits = ReadLimits {
        size_max: ByteCount::mib(1),
        until: log.positions().end,
        first_batch: FirstBatch::Whole,
    };
    log.read_within(offset(from), limits, memory_max).await
}

pub(crate) fn spoil(path: &Path, position: u64) {
    this_node().make_unreadable(path, position..position + 1);
}

/// Makes a file readable again, with the bytes that it has now.
pub(crate) async fn heal(path: &Path) {
    let content = this_node().content(path);
    let mut buffer = AlignedBuffer::zeroed(content.len().next_multiple_of(4096));
    buffer[..content.len()].copy_from_slice(&content);
    let file = File::open(path, OpenMode::Existing).await.unwrap();
    file.write_at_synced(buffer, 0).await.unwrap();
    file.set_len(ByteCount::of(&content).0).await.unwrap();
    file.close().await.unwrap();
}

#[track_caller]
pub(crate) fn assert_damaged(read: &Result<ReadResult, ReadError>) {
    assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
}

both_backends!(
    batches_are_trusted_only_while_they_are_cached,
    |dir| async move {
        let is_simulated = runtime::io_backend().is_none();
        if !is_simulated && !runtime::testing::shows_page_cache(&dir) {
            return;
        }
        let node = written(&dir).await;
        let log = node.log(0);
        let memory = ByteCount::mib(1);
        let mut cached = None;
        for _ in 0..20 {
            let mut read = consume(&log, 0, memory).await.unwrap();
            if read.checked == ByteCount::ZERO {
                cached = read.chunks.pop();
            }
        }
        assert!(matches!(cached, Some(Chunk::File { .. })));
        flip(&only_segment(&dir, 0), position_of(5) + 100).await;
        cached.unwrap().read().await.unwrap_err();
        assert_eq!(consume(&log, 0, memory).await.unwrap().end, Some(offset(5)));
        assert_damaged(&consume(&log, 5, memory).await);
        assert_damaged(&read(&log, 5, 20).await);
        assert_eq!(node.store.metrics().damaged_segments, 1);
        node.close().await;
    }
);

#[test]
fn replicas_with_unreadable_blocks_serve_the_rest_and_repair_each_other() {
    on_sim("unreadable", |dir| async move {
        let node = written(&dir).await;
        let want = read_all(&node.log(0)).await;
        for (log, number) in [(0, 3), (1, 8), (0, 13), (1, 17)] {
            spoil(&only_segment(&dir, log), position_of(number));
        }
        assert_eq!(
            read(&node.log(0), 0, 20).await.unwrap().end,
            Some(offset(2))
        );
        assert_eq!(
            read(&node.log(0), 4, 20).await.unwrap().end,
            Some(offset(12))
        );
        // The first log is patched in both known places. The second is rewritten, which must find
        // its other place by itself, and fetches the known one twice.
        node.log(1).set_config(compacted(ByteCount::mib(1)));
        for (number, places, copies) in [(0, &[3, 13][..], 4), (1, &[8], 6)] {
            let log = node.log(number);
            for &from in places {
                assert_damaged(&read(&log, from, 20).await);
            }
            let copied = Cell::new(0);
            let find = async |from, until| {
                copied.update(|count| count + 1);
                found_in(&node.log(1 - number), from, until).await
            };
            log.repair(log.damaged_segment().unwrap(), find)
                .await
                .unwrap();
            assert_eq!(copied.get(), copies, "each block has parts of two batches");
            assert_eq!(read_all(&log).await, want);
            assert_eq!(log.fault(), None);
        }
        node.close().await;
    });
}

#[test]
fn an_unreadable_index_or_last_block_stops_neither_a_start_nor_an_append() {
    on_sim("last_block", |dir| async move {
        let node = written(&dir).await;
        // A ring without a free file gets no closing head, and its replay would rewrite the block.
        runtime::sleep(Duration::from_secs(1)).await;
        node.close().await;
        let segment = only_segment(&dir, 0);
        spoil(&segment, position_of(20) - 1);
        spoil(&only_segment(&dir, 1).with_extension("index"), 0);
        let node = Node::open(&dir, 2).await;
        let log = node.log(0);
        append_durably(&log, &batch(1, VALUE_SIZE, 20)).await;
        write_out(&log, 20).await;
        assert_damaged(&read(&log, 19, 21).await);
        assert_eq!(read(&log, 20, 21).await.unwrap().end, Some(offset(21)));
        assert_eq!(read_all(&node.log(1)).await.len(), 20);
        node.close().await;
        assert_intact_after_healing(&dir).await;
    });
}

async fn assert_intact_after_healing(dir: &Path) {
    heal(&only_segment(dir, 0)).await;
    let node = Node::open(dir, 2).await;
    assert_eq!(read_all(&node.log(0)).await.len(), 21);
    node.close().await;
}

/// Leaves a batch in the journal that shares an unreadable block with the one before it.
pub(crate) async fn crash_with_unreadable_end(dir: &Path, watermark: Watermark) {
    written(dir).await.close().await;
    let node = Node::open(dir, 2).await;
    node.log(0).set_watermark(watermark);
    append_durably(&node.log(0), &batch(1, 10, 20)).await;
    node.kill();
    spoil(&only_segment(dir, 0), position_of(20) - 1);
}

#[test]
fn redo_does_not_overwrite_unreadable_records() {
    for watermark in [Watermark::Local, Watermark::Replicated] {
        on_sim("redo_kept", move |dir| async move {
            crash_with_unreadable_end(&dir, watermark).await;
            let node = Node::open(&dir, 2).await;
            let log = node.log(0);
            assert_eq!(log.damaged_segment(), Some(offset(0)), "without a read");
            assert_eq!(read(&log, 0, 21).await.unwrap().end, Some(offset(19)));
            assert_damaged(&read(&log, 19, 21).await);
            assert_eq!(read(&log, 20, 21).await.unwrap().end, Some(offset(21)));
            node.close().await;
            assert_intact_after_healing(&dir).await;
        });
    }
}

#[test]
fn redo_skips_an_unreadable_block_that_a_direct_write_has_synced() {
    for position in [position_of(19), position_of(20)] {
        on_sim("redo_direct", move |dir| async move {
            let node = Node::open(&dir, 2).await;
            for seed in 0..19 {
                append_durably(&node.log(0), &batch(1, VALUE_SIZE, seed)).await;
            }
            node.close().await;
            let node = Node::open(&dir, 2).await;
            for size in [VALUE_SIZE, 200_000] {
                append_durably(&node.log(0), &batch(1, size, 0)).await;
            }
            node.kill();
            spoil(&only_segment(&dir, 0), position);
            let node = Node::open(&dir, 2).await;
            assert_eq!(node.log(0).damaged_segment(), Some(offset(0)));
            node.close().await;
            assert_intact_after_healing(&dir).await;
        });
    }
}

#[test]
fn an_unreadable_block_does_not_stop_the_redo_of_a_replicated_log() {
    on_sim("redo_replicated", |dir| async move {
        crash_with_unreadable_end(&dir, Watermark::Replicated).await;
        let node = Node::open(&dir, 2).await;
        let log = node.log(0);
        assert_eq!(log.damaged_segment(), Some(offset(0)), "without a read");
        assert_eq!(node.store.metrics().damaged_segments, 1);
        assert_damaged(&read(&log, 19, 21).await);
        assert_eq!(log.positions().end, offset(21));
        append_durably(&node.log(1), &batch(1, 10, 20)).await;
        log.advance_high_watermark(offset(21));
        let find = async |from, until| found_in(&node.log(1), from, until).await;
        log.repair(offset(0), find).await.unwrap();
        assert_eq!(read_all(&log).await, read_all(&node.log(1)).await);
        node.close().await;
    });
}

#[test]
fn a_redo_that_is_retried_on_a_full_disk_reports_the_block_that_it_has_avoided() {
    for after in 0..2 {
        on_sim("redo_retried", move |dir| async move {
            crash_with_unreadable_end(&dir, Watermark::Replicated).await;
            let fault = DiskFault {
                path_contains: only_segment(&dir, 0).display().to_string(),
                ..DiskFault::once(Operation::Resize, after, DiskError::Full)
            };
            this_node().set_disk(DiskPlan {
                faults: vec![fault],
                ..DiskPlan::default()
            });
            let node = Node::open(&dir, 2).await;
            assert_eq!(node.log(0).damaged_segment(), Some(offset(0)));
            node.kill();
        });
    }
}

fn fail_opens(path: &Path, times: u64) {
    let fault = DiskFault {
        path_contains: path.display().to_string(),
        times,
        ..DiskFault::once(Operation::Open, 0, DiskError::Io)
    };
    this_node().set_disk(DiskPlan {
        faults: vec![fault],
        ..DiskPlan::default()
    });
}

#[test]
fn a_segment_that_cannot_be_opened_is_replaced_once_another_replica_has_it() {
    for is_closed in [false, true] {
        on_sim("inode", move |dir| async move {
            let node = written(&dir).await;
            if is_closed {
                for log in [node.log(0), node.log(1)] {
                    log.set_config(small_segments(ByteCount::kib(16)));
                    append_durably(&log, &batch(1, 10, 20)).await;
                }
            }
            node.close().await;
            let node = Node::open(&dir, 2).await;
            let log = node.log(0);
            let path = only_segment(&dir, 0);
            fail_opens(&path, u64::MAX);
            read(&log, 0, 20).await.unwrap_err();
            assert_eq!(log.damaged_segment(), Some(offset(0)));
            log.repair(offset(0), async |_, _| None).await.unwrap_err();
            assert!(runtime::exists(&path).await.unwrap());
            let is_first = Cell::new(true);
            let find = async |from, until| {
                if is_first.replace(false) {
                    // The fault belongs to the path, so it must end when the file is moved.
                    fail_opens(&path, 4);
                }
                found_in(&node.log(1), from, until).await
            };
            log.repair(offset(0), find).await.unwrap();
            assert_eq!(read_all(&log).await, read_all(&node.log(1)).await);
            assert_eq!(log.fault(), None);
            node.close().await;
        });
    }
}

#[test]
fn a_backup_continues_after_a_segment_that_cannot_be_opened() {
    on_sim("backup_inode", |dir| async move {
        let node = written(&dir).await;
        node.log(0).set_config(small_segments(ByteCount::kib(16)));
        append_durably(&node.log(0), &batch(1, 10, 20)).await;
        let all = read_all(&node.log(0)).await;
        node.close().await;
        let options = storage::StoreOptions {
            open_files_max: 1,
            ..tiny_options()
        };
        let node = Node::open_with(&dir, options, 2, config()).await.unwrap();
        let log = node.log(0);
        // A log that cannot be loaded gives the error after which its caller keeps it.
        fail_opens(&only_segment(&dir, 0), u64::MAX);
        let saved = Box::pin(log.set_aside_if_room(offset(0), &|_| ())).await;
        assert!(matches!(saved, Err(storage::Error::Read(ReadError::Io(_)))));
        this_node().set_disk(DiskPlan::default());
        read(&log, 20, 21).await.unwrap();
        // This closes the files of the first log.
        read_all(&node.log(1)).await;
        fail_opens(&only_segment(&dir, 0), u64::MAX);
        let saved = Box::pin(log.set_aside_if_room(offset(0), &|_| ())).await;
        let path = saved.unwrap().unwrap().join("00000000000000000020.log");
        let copy = runtime::read_file(&path, ByteCount::mib(1)).await.unwrap();
        assert_eq!(stored(&copy), all[20..]);
        let skipped = path.with_file_name("00000000000000000000.log");
        assert!(!runtime::exists(&skipped).await.unwrap());
        node.kill();
    });
}

async fn back_up(log: &Log) -> Option<std::path::PathBuf> {
    log.set_aside_capped(offset(0), &|_| ()).await.unwrap()
}

#[test]
fn a_backup_waits_until_another_in_its_data_directory_is_cancelled() {
    on_sim("backup_lock", |dir| async move {
        let node = written(&dir).await;
        let (one, other) = (node.log(0), node.log(1));
        let (mut first, mut second) = (Box::pin(back_up(&one)), Box::pin(back_up(&other)));
        // The first backup begins, and is then no longer polled.
        let raced = runtime::race(first.as_mut(), std::future::ready(())).await;
        assert!(matches!(raced, runtime::Either::Right(())));
        let raced = runtime::race(second.as_mut(), runtime::sleep(Duration::from_secs(1))).await;
        assert!(matches!(raced, runtime::Either::Right(())));
        drop(first);
        assert!(second.await.is_some());
        node.close().await;
    });
}

#[test]
fn earlier_backups_count_against_the_room_until_they_are_deleted() {
    on_sim("backup_room", |dir| async move {
        let node = written(&dir).await;
        // The free space has room for both logs of 200 kB, but a twentieth of the disk only for one.
        this_node().set_disk(DiskPlan {
            capacity: ByteCount::mib(7),
            ..DiskPlan::default()
        });
        let first = back_up(&node.log(0)).await.unwrap();
        assert_eq!(back_up(&node.log(1)).await, None);
        node.close().await;
        let node = Node::open(&dir, 2).await;
        assert_eq!(back_up(&node.log(1)).await, None);
        runtime::remove_dir_all(&first).await.unwrap();
        runtime::sleep(Duration::from_mins(1)).await;
        assert!(back_up(&node.log(1)).await.is_some());
        let log = node.log(0);
        assert_eq!(back_up(&log).await, None);
        let uncapped = log.set_aside_if_room(offset(0), &|_| ()).await;
        assert!(uncapped.unwrap().is_some());
        node.close().await;
    });
}

#[test]
fn damage_across_many_index_entries_is_fetched_as_one_range() {
    on_sim("long_damage", |dir| async move {
        let node = written(&dir).await;
        let log = node.log(0);
        let damage = position_of(3)..position_of(15) + 100;
        this_node().make_unreadable(&only_segment(&dir, 0), damage);
        assert_damaged(&read(&log, 3, 20).await);
        let find = async |from, until| {
            assert_eq!(until, offset(16));
            found_in(&node.log(1), from, until).await
        };
        log.repair(offset(0), find).await.unwrap();
        assert_eq!(read_all(&log).await, read_all(&node.log(1)).await);
        node.close().await;
    });
}

/// Opens a log with five batches in each of three epochs. Damage in the third batch hides the rest
/// from the load, and then passes.
async fn loaded_with_passing_damage(dir: &Path, value_size: usize) -> Node {
    let node = Node::open(dir, 1).await;
    let bytes = batch(1, value_size, 0);
    for number in 1..=3 {
        node.log(0).start_epoch(epoch(number)).await.unwrap();
        for _ in 0..5 {
            append_durably(&node.log(0), &bytes).await;
        }
    }
    node.kill();
    let node = Node::open(dir, 1).await;
    let length_field = 2 * ByteCount::of(&bytes).0 + 8;
    flip(&only_segment(dir, 0), length_field).await;
    assert_damaged(&read(&node.log(0), 2, 15).await);
    flip(&only_segment(dir, 0), length_field).await;
    node
}

#[test]
fn an_epoch_that_the_load_has_missed_is_no_damage() {
    on_sim("missed_epoch", |dir| async move {
        let node = loaded_with_passing_damage(&dir, 10).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 15);
        node.close().await;
    });
}

#[test]
fn an_epoch_that_an_earlier_run_has_missed_is_no_damage() {
    on_sim("missed_epoch_saved", |dir| async move {
        let node = loaded_with_passing_damage(&dir, VALUE_SIZE).await;
        append_durably(&node.log(0), &batch(1, 10, 0)).await;
        node.close().await;
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 16);
        node.close().await;
    });
}

#[test]
fn an_outage_of_the_whole_disk_is_no_damage() {
    on_sim("outage", |dir| async move {
        let node = written(&dir).await;
        spoil(&only_segment(&dir, 0), 0);
        spoil(&dir.join("data/meta"), 0);
        spoil(&dir.join("data/meta.copy"), 0);
        let failed = read(&node.log(0), 0, 20).await;
        assert!(matches!(failed, Err(ReadError::Io(_))), "{failed:?}");
        assert_eq!(node.log(0).damaged_segment(), None);
        node.kill();
    });
}

#[test]
fn a_block_that_is_known_to_be_unreadable_is_not_read_again() {
    on_sim("known_block", |dir| async move {
        let node = written(&dir).await;
        spoil(&only_segment(&dir, 0), 0);
        assert_damaged(&read(&node.log(0), 0, 20).await);
        // Another failed read would now look like an outage.
        spoil(&dir.join("data/meta"), 0);
        spoil(&dir.join("data/meta.copy"), 0);
        assert_damaged(&read(&node.log(0), 0, 20).await);
        node.kill();
    });
}

#[test]
fn a_hung_read_stays_pending_after_its_reader_has_given_up() {
    on_sim("hung_read", |dir| async move {
        let node = written(&dir).await;
        let wait = Duration::from_secs(7);
        this_node().hang_reads(&dir);
        let log = node.log(0);
        runtime::timeout(wait, Box::pin(read(&log, 0, 20)))
            .await
            .unwrap_err();
        assert!(runtime::pending_read_age(&dir) > wait / 2);
        this_node().resume_directory(&dir);
        assert_eq!(runtime::pending_read_age(&dir), Duration::ZERO);
        node.close().await;
    });
}

both_backends!(
    damage_in_an_open_metadata_log_is_found_and_replaced,
    |dir| async move {
        let data = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
        for _ in 0..2 {
            let (log, mut content) = metadata::open_log(data.layout()).await;
            metadata::append(&log, &mut content, &[7; 9_000]);
            log.sync().await.unwrap();
            assert!(log.is_intact().await);
            flip(&dir.join("data").join(metadata::FILE), 5_000).await;
            assert!(!log.is_intact().await);
            log.replace(&content).await.unwrap();
            assert!(log.is_intact().await);
        }
    }
);

/// Opens a log with 30 small batches of two records each, which have left the memory.
async fn with_small_batches(dir: &Path) -> Node {
    let node = Node::open(dir, 1).await;
    let log = node.log(0);
    log.set_config(storage::LogConfig {
        index_interval: ByteCount(1),
        ..log.config()
    });
    for seed in 0..30 {
        append_durably(&log, &batch(2, 30, seed)).await;
    }
    write_out(&log, 59).await;
    node
}

async fn read_for_repair(log: &Log, from: i64, until: i64) -> Result<ReadResult, ReadError> {
    let limits = ReadLimits {
        size_max: ByteCount::mib(1),
        until: offset(until),
        first_batch: FirstBatch::Whole,
    };
    log.read_for_repair(offset(from), limits).await
}

#[test]
fn only_a_whole_block_read_finds_a_bad_sector_elsewhere_in_its_block() {
    for position in [0, 3_600] {
        on_sim("same-block", move |dir| async move {
            let node = with_small_batches(&dir).await;
            let log = node.log(0);
            let limits = ReadLimits {
                size_max: ByteCount::mib(1),
                until: offset(22),
                first_batch: FirstBatch::Whole,
            };
            let intact = log.read_whole_blocks(offset(20), limits).await.unwrap();
            assert_eq!(intact.end, Some(offset(22)));
            spoil(&only_segment(&dir, 0), position);
            // A donor still supplies the batch, which no other replica may have.
            let supplied = read_for_repair(&log, 20, 22).await.unwrap();
            assert_eq!(supplied.end, Some(offset(22)));
            assert_damaged(&log.read_whole_blocks(offset(20), limits).await);
            node.close().await;
        });
    }
}

both_backends!(
    a_read_for_a_repair_does_not_present_part_of_a_batch_as_a_gap,
    |dir| async move {
        let node = with_small_batches(&dir).await;
        for (from, until, end) in [(20, 21, 22), (20, 22, 22), (21, 22, 22), (58, 59, 60)] {
            let found = read_for_repair(&node.log(0), from, until).await.unwrap();
            assert_eq!(found.end, Some(offset(end)), "{from}..{until}");
        }
        node.close().await;
    }
);
