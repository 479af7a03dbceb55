//! Corrupt data on disk is reported and never served, and the rest of the log stays readable.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use record::Producer;
use runtime::{Chunk, both_backends};
use storage::{
    AppendError, Duplicate, FirstBatch, FoundBatches, Log, ReadError, ReadLimits, ReadResult,
    RepairError, StoreOptions,
};
use types::{ByteCount, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::bad_disk::consume;
use crate::support::*;

pub(crate) fn only_segment(dir: &Path, number: u64) -> PathBuf {
    let log = dir.join("data/logs").join(log_id(number).directory_name());
    log.join("00000000000000000000.log")
}

pub(crate) async fn read(log: &Log, from: i64, until: i64) -> Result<ReadResult, ReadError> {
    let limits = ReadLimits {
        size_max: ByteCount::mib(1),
        until: offset(until),
        first_batch: FirstBatch::Whole,
    };
    log.read(offset(from), limits).await
}

both_backends!(
    damage_at_rest_is_not_served_and_the_rest_is,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for seed in 0..60 {
            append_durably(&log, &batch(1, 4_000, seed)).await;
        }
        node.close().await;
        flip(&only_segment(&dir, 0), 100_000).await;

        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        // The flipped byte is in the 25th batch.
        let before = read_from(&log, offset(0), 50_000).await;
        assert!(
            matches!(before, Err(ReadError::Corrupt { .. })),
            "{before:?}"
        );
        let limits = ReadLimits {
            size_max: ByteCount::mib(1),
            until: offset(60),
            first_batch: FirstBatch::Whole,
        };
        let whole = log.read(offset(0), limits).await.unwrap();
        assert_eq!(whole.end, Some(offset(24)));
        let at = log.read(offset(24), limits).await;
        assert!(matches!(at, Err(ReadError::Corrupt { .. })), "{at:?}");
        assert_eq!(log.positions().end, offset(60), "nothing is truncated");
        let after = read_from(&log, offset(40), 50_000).await.unwrap();
        assert_eq!(after.len(), 20);
        append_durably(&log, &batch(1, 10, 99)).await;
        node.close().await;
    }
);

both_backends!(
    damage_before_the_snapshot_is_not_served_and_the_rest_is,
    |dir| async move {
        let config = || small_segments(ByteCount::mib(1));
        let node = Node::open_with(&dir, tiny_options(), 1, config())
            .await
            .unwrap();
        // Write more than the snapshot interval, so that the next load does not read the older
        // data.
        for seed in 0..120 {
            append_durably(&node.log(0), &batch(1, 100_000, seed)).await;
        }
        node.close().await;
        // Corrupt the fifth batch of the first segment.
        flip(&only_segment(&dir, 0), 450_000).await;

        let node = Node::open_with(&dir, tiny_options(), 1, config())
            .await
            .unwrap();
        let log = node.log(0);
        let limits = ReadLimits {
            size_max: ByteCount::mib(1),
            until: offset(120),
            first_batch: FirstBatch::Whole,
        };
        let whole = log.read(offset(0), limits).await.unwrap();
        assert_eq!(whole.end, Some(offset(4)));
        let at = log.read(offset(4), limits).await;
        assert!(matches!(at, Err(ReadError::Corrupt { .. })), "{at:?}");
        let after = read_from(&log, offset(20), 50_000).await.unwrap();
        assert_eq!(after.len(), 100);
        node.close().await;
    }
);

both_backends!(
    a_large_batch_is_checked_in_pieces_and_served_from_its_file,
    |dir| async move {
        let open = || Node::open_with(&dir, StoreOptions::default(), 1, config());
        let node = open().await.unwrap();
        let small = batch(1, 100, 1);
        let large = batch_of(&[NOW.0, NOW.0 + 1, NOW.0 + 2], 1_000_000, 2, None);
        for bytes in [&small, &large, &small, &large] {
            append_durably(&node.log(0), bytes).await;
        }
        node.close_without_replay().await;
        let second = 2 * small.len() + large.len();
        let middle = u64::try_from(second + large.len() / 2).unwrap();
        flip(&only_segment(&dir, 0), middle).await;

        let node = open().await.unwrap();
        let log = node.log(0);
        let for_follower = read(&log, 2, 8).await.unwrap();
        assert!(matches!(for_follower.chunks[..], [Chunk::Memory(_)]));
        assert!(bytes_of(for_follower.chunks).await[61..] == large[61..]);
        let found = consume(&log, 2, ByteCount::mib(8)).await.unwrap();
        assert_eq!(found.end, Some(offset(4)));
        assert!(matches!(found.chunks[..], [Chunk::File { .. }]));
        assert!(bytes_of(found.chunks).await[61..] == large[61..]);
        let until = offset(8);
        let by_time = log
            .offset_for_timestamp(TimestampMs(NOW.0 + 2), until)
            .await;
        assert_eq!(by_time.unwrap().map(|found| found.offset), Some(offset(3)));
        let damaged = read(&log, 5, 8).await;
        assert!(matches!(damaged, Err(ReadError::Corrupt { .. })));
        node.close().await;
    }
);

/// Returns a one-record batch of about 1,000 bytes. Every fifth such batch gets an index entry.
pub(crate) fn numbered(sequence: i32) -> Bytes {
    let producer = Producer {
        id: ProducerId(77),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::new(sequence).expect("sequences are not negative"),
    };
    let seed = u64::try_from(sequence).expect("sequences are not negative");
    batch_of(&[NOW.0], 920, seed, Some(producer))
}

fn eighth() -> Bytes {
    numbered(7)
}

pub(crate) async fn send(log: &Log, sequence: i32) -> Result<Duplicate, AppendError> {
    let appended = append(log, &numbered(sequence)).await?;
    log.durable_to(appended.end).await?;
    Ok(appended.duplicate)
}

/// Writes twelve batches to a segment without a snapshot, so that the next load rereads all of
/// them.
async fn write_twelve_batches(dir: &Path) {
    let node = Node::open(dir, 1).await;
    for sequence in 0..12 {
        assert_eq!(send(&node.log(0), sequence).await, Ok(Duplicate::No));
    }
    node.kill();
    // This restart replays the batches into the segment.
    Node::open(dir, 1).await.kill();
}

both_backends!(
    damage_after_the_snapshot_is_not_served_and_the_rest_is,
    |dir| async move {
        write_twelve_batches(&dir).await;
        // Corrupt the value of the eighth batch.
        flip(&only_segment(&dir, 0), 7 * ByteCount::of(&eighth()).0 + 500).await;
        for _ in 0..2 {
            let node = Node::open(&dir, 1).await;
            let log = node.log(0);
            // Read twice, because the second time the log already knows where the corruption is.
            for _ in 0..2 {
                let at = read(&log, 7, 12).await.map(|read| read.end);
                assert!(matches!(at, Err(ReadError::Corrupt { .. })), "{at:?}");
                assert_eq!(read(&log, 0, 12).await.unwrap().end, Some(offset(7)));
            }
            let small = ReadLimits {
                size_max: ByteCount(1_500),
                until: offset(12),
                first_batch: FirstBatch::Whole,
            };
            let before = log.read(offset(6), small).await.unwrap();
            assert_eq!(before.end, Some(offset(7)));
            for from in 8..12 {
                let after = read_from(&log, offset(from), 50_000).await.unwrap();
                assert_eq!(after.len(), usize::try_from(12 - from).unwrap());
            }
            // A duplicate is still detected, and is not written again.
            assert_eq!(send(&log, 11).await, Ok(Duplicate::Yes));
            assert_eq!(log.positions().end, offset(12));
            node.kill();
        }
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        assert_eq!(send(&log, 12).await, Ok(Duplicate::No));
        // Moving the log start offset past the corruption makes the whole log readable again.
        assert_eq!(log.delete_prefix(offset(8)).await.unwrap(), offset(8));
        assert_eq!(read_all(&log).await.len(), 5);
        node.close().await;
    }
);

both_backends!(
    a_corrupt_length_makes_the_rest_of_its_segment_unreadable,
    |dir| async move {
        write_twelve_batches(&dir).await;
        let size = ByteCount::of(&eighth()).0;
        // Corrupt the length of the eighth batch. The bytes after it can no longer be trusted: they
        // could be a batch embedded in a record value.
        flip(&only_segment(&dir, 0), 7 * size + 10).await;
        for end in [12, 13] {
            let node = Node::open(&dir, 1).await;
            let log = node.log(0);
            assert_eq!(read(&log, 0, 12).await.unwrap().end, Some(offset(7)));
            for from in [7, 9] {
                let read = read(&log, from, 12).await.map(|read| read.end);
                assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
            }
            append_durably(&log, &batch(1, 900, 50)).await;
            let after = read_from(&log, offset(12), 50_000).await.unwrap();
            assert_eq!(after.len(), end - 11, "later appends are readable");
            node.close().await;
        }
    }
);

/// Reads batches from an intact log, as another replica would send them for a repair.
pub(crate) async fn found_in(log: &Log, from: Offset, until: Offset) -> Option<FoundBatches> {
    let limits = ReadLimits {
        size_max: ByteCount::kib(8),
        until,
        first_batch: FirstBatch::Whole,
    };
    let read = log.read_for_repair(from, limits).await.ok()?;
    Some(FoundBatches {
        next: read.end.unwrap_or(until),
        batches: bytes_of(read.chunks).await.into(),
        tombstones_removed: log.tombstones_removed(),
    })
}

both_backends!(
    a_damaged_segment_is_repaired_from_another_replica,
    |dir| async move {
        let config = || small_segments(ByteCount::kib(64));
        let open = || Node::open_with(&dir, tiny_options(), 2, config());
        let node = open().await.unwrap();
        for seed in 0..60 {
            for log in 0..2 {
                append_durably(&node.log(log), &batch(1, 4_000, seed)).await;
            }
        }
        let want = read_all(&node.log(0)).await;
        node.close().await;
        let directory = dir.join("data/logs").join(log_id(0).directory_name());
        let size = ByteCount::of(&batch(1, 4_000, 0)).0;
        // Corrupt a value and a length in the first segment, and a value in the last one.
        flip(&only_segment(&dir, 0), 2 * size + 100).await;
        flip(&only_segment(&dir, 0), 9 * size + 10).await;
        let mut names = runtime::list_dir(&directory).await.unwrap();
        names.retain(|entry| Path::new(&entry.name).extension() == Some("log".as_ref()));
        names.sort_by(|one, other| one.name.cmp(&other.name));
        let last = &names.last().unwrap().name;
        flip(&directory.join(last), size + 100).await;

        for _ in 0..2 {
            let node = open().await.unwrap();
            let (log, other) = (node.log(0), node.log(1));
            let mut repaired = 0;
            while read_from(&log, offset(0), 50_000).await.is_err() {
                let segment = log.damaged_segment().expect("the damage was detected");
                let without_source = log.repair(segment, async |_, _| None).await;
                let from = without_source.expect_err("no replica has the batches");
                assert!(matches!(from, RepairError::NotFound { .. }), "{from}");
                let find = async |from, until| found_in(&other, from, until).await;
                log.repair(segment, find).await.unwrap();
                repaired += 1;
            }
            assert_eq!(read_all(&log).await, want);
            assert_eq!((log.fault(), log.damaged_segment()), (None, None));
            assert_eq!(node.store.metrics().repaired_segments, repaired);
            append_durably(&log, &batch(1, 10, 99)).await;
            assert_eq!(log.delete_prefix(offset(0)).await.unwrap(), offset(0));
            log.truncate(offset(60)).await.unwrap();
            node.kill();
        }
    }
);
