//! Corruption that looks like an offset gap or a new epoch must not cause a batch to be skipped, or
//! to be served with a wrong offset or epoch.

use std::path::Path;

use bytes::{Bytes, BytesMut};
use record::{Compression, stamp};
use runtime::both_backends;
use storage::{FirstBatch, FoundBatches, Log, ReadError, ReadLimits, StoreOptions};
use types::{ByteCount, Offset};

use crate::bad_disk::write_out;
use crate::compaction::{compact, compacted, keyed};
use crate::damage::{found_in, only_segment};
use crate::follow::copy;
use crate::support::*;

/// Byte positions within a batch of the fields that the tests corrupt. A flip changes a field
/// by 64.
const BASE_OFFSET: u64 = 7;
const EPOCH: u64 = 15;
const MAGIC: u64 = 16;
const LAST_OFFSET_DELTA: u64 = 26;

const BATCHES: u64 = 14;

/// Returns equally sized batches of 65 records, with a gap before every third one. Only some of
/// them get an index entry.
fn batches(gap: i64) -> Vec<Bytes> {
    let at = |number: u64| {
        let before = i64::try_from(number).unwrap();
        let mut bytes = BytesMut::from(&batch(65, 20, number)[..]);
        stamp(&mut bytes, offset(before * 65 + before / 3 * gap), epoch(0));
        bytes.freeze()
    };
    (0..BATCHES).map(at).collect()
}

async fn write(dir: &Path, logs: u64, batches: &[Bytes]) {
    let node = Node::open(dir, logs).await;
    for log in (0..logs).map(|number| node.log(number)) {
        let end = copy(&log, &batches.concat().into()).await.unwrap();
        log.durable_to(end).await.unwrap();
        log.start_epoch(epoch(100)).await.unwrap();
    }
    node.close_without_replay().await;
}

/// Reads from the first and last offset of each batch and from the gap after it. Returns the number
/// of reads that reported corruption.
async fn check_reads(log: &Log, want: &[Stored]) -> usize {
    let until = log.positions().end;
    let start_offsets = |it: &Stored| [it.first, offset(it.end.get() - 1), it.end];
    let mut damaged = 0;
    for from in want
        .iter()
        .flat_map(start_offsets)
        .filter(|&from| from < until)
    {
        for size_max in [1, 5_000, 100_000].map(ByteCount) {
            let limits = ReadLimits {
                size_max,
                until,
                first_batch: FirstBatch::Whole,
            };
            match log.read(from, limits).await {
                Ok(read) => {
                    let read = stored(&bytes_of(read.chunks).await);
                    let rest = &want[want.partition_point(|it| it.end <= from)..];
                    let firsts: Vec<_> = read.iter().map(|it| it.first).collect();
                    let is_right = !read.is_empty() && rest.starts_with(&read);
                    assert!(is_right, "{size_max:?} from {from}: {firsts:?}");
                }
                Err(ReadError::Corrupt { .. }) => damaged += 1,
                Err(error) => panic!("{error}"),
            }
        }
    }
    damaged
}

async fn repair(log: &Log, intact: &Log) {
    let segment = log.damaged_segment().expect("the damage was detected");
    let find = async |from, until| found_in(intact, from, until).await;
    log.repair(segment, find).await.unwrap();
}

/// Corrupts `field` in each of the first `count` batches, using a separate log for each.
async fn damage_each(dir: &Path, batches: &[Bytes], field: u64, count: u64) {
    let (want, size) = (stored(&batches.concat()), ByteCount::of(&batches[0]).0);
    write(dir, BATCHES + 1, batches).await;
    for number in 0..count {
        flip(&only_segment(dir, number), number * size + field).await;
    }
    let node = Node::open(dir, BATCHES + 1).await;
    for log in (0..count).map(|number| node.log(number)) {
        assert!(check_reads(&log, &want).await > 0);
        repair(&log, &node.log(BATCHES)).await;
        assert_eq!(check_reads(&log, &want).await, 0);
    }
    node.close().await;
}

both_backends!(
    a_damaged_base_offset_is_not_mistaken_for_a_gap,
    |dir| async move {
        damage_each(&dir, &batches(40), BASE_OFFSET, BATCHES).await;
    }
);

/// Returns equally sized batches whose base offsets a flip moves within the gaps around them.
fn far_apart() -> Vec<Bytes> {
    let value = "x".repeat(700);
    let bytes = keyed(&[("key", Some(&value))], Compression::None, NOW.0);
    let at = |number: u64| {
        let mut bytes = BytesMut::from(&bytes[..]);
        stamp(&mut bytes, offset(number.cast_signed() * 200), epoch(0));
        bytes.freeze()
    };
    (0..BATCHES).map(at).collect()
}

both_backends!(
    a_base_offset_that_moves_within_its_gap_is_damage,
    |dir| async move {
        damage_each(&dir, &far_apart(), BASE_OFFSET, BATCHES).await;
    }
);

both_backends!(
    neither_compaction_nor_truncation_hides_a_moved_base_offset,
    |dir| async move {
        let batches = far_apart();
        let want = stored(&batches.concat());
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        let end = copy(&log, &batches.concat().into()).await.unwrap();
        write_out(&log, end.get() - 1).await;
        let size = ByteCount::of(&batches[0]).0;
        flip(&only_segment(&dir, 0), 2 * size + BASE_OFFSET).await;
        log.set_config(compacted(ByteCount::kib(4)));
        let next = append_durably(&log, &batches[0]).await;
        write_out(&log, next.first.get()).await;
        compact(&node, NOW.0).await;
        assert_eq!(log.damaged_segment(), Some(offset(0)));
        log.truncate(end).await.unwrap();
        // The seventh batch has the entry with the checksum.
        log.truncate(want[6].first).await.unwrap_err();
        assert!(check_reads(&log, &want).await > 0);
        node.close().await;
    }
);

both_backends!(
    a_damaged_last_offset_delta_is_not_mistaken_for_a_gap,
    |dir| async move {
        damage_each(&dir, &batches(40), LAST_OFFSET_DELTA, BATCHES).await;
    }
);

both_backends!(
    a_damaged_epoch_is_not_mistaken_for_a_new_epoch,
    |dir| async move {
        // A corrupt epoch in the last batch is undetectable, because no later batch contradicts it.
        damage_each(&dir, &batches(40), EPOCH, BATCHES - 1).await;
    }
);

both_backends!(
    a_log_without_gaps_still_rejects_gaps_after_a_repair,
    |dir| async move {
        let batches = batches(0);
        let (want, size) = (stored(&batches.concat()), ByteCount::of(&batches[0]).0);
        write(&dir, 2, &batches).await;
        flip(&only_segment(&dir, 0), 500).await;
        let node = Node::open(&dir, 2).await;
        assert!(check_reads(&node.log(0), &want).await > 0);
        repair(&node.log(0), &node.log(1)).await;
        // After a kill, the next start learns of the repair only from its journal frame.
        node.kill();
        Node::open(&dir, 2).await.close().await;

        // Also corrupt the next batch, which would otherwise disprove the gap.
        flip(&only_segment(&dir, 0), BASE_OFFSET).await;
        flip(&only_segment(&dir, 0), size + MAGIC).await;
        let node = Node::open(&dir, 2).await;
        assert!(check_reads(&node.log(0), &want).await > 0);
        node.close().await;
    }
);

both_backends!(
    a_repair_from_a_compacted_log_leaves_a_valid_gap,
    |dir| async move {
        let config = || compacted(ByteCount::mib(1));
        let open = || Node::open_with(&dir, StoreOptions::default(), 2, config());
        let all = batches(0);
        let kept = [&all[..3], &all[4..]].concat();
        let node = open().await.unwrap();
        for (log, batches) in [(node.log(0), &all), (node.log(1), &kept)] {
            let end = copy(&log, &batches.concat().into()).await.unwrap();
            log.durable_to(end).await.unwrap();
        }
        node.close_without_replay().await;
        flip(&only_segment(&dir, 0), 3 * ByteCount::of(&all[0]).0 + 500).await;

        let node = open().await.unwrap();
        assert!(check_reads(&node.log(0), &stored(&all.concat())).await > 0);
        repair(&node.log(0), &node.log(1)).await;
        node.kill();
        let node = open().await.unwrap();
        assert_eq!(check_reads(&node.log(0), &stored(&kept.concat())).await, 0);
        node.close().await;
    }
);

both_backends!(
    the_base_offset_of_a_batch_too_large_to_buffer_is_checked,
    |dir| async move {
        let mut batches = batches(40);
        let mut large = BytesMut::from(&batch(65, 17_000, 0)[..]);
        stamp(&mut large, offset(0), epoch(0));
        batches[0] = large.freeze();
        let node = Node::open_with(&dir, StoreOptions::default(), 1, config());
        let node = node.await.unwrap();
        for bytes in &batches {
            node.log(0).until_writable().await.unwrap();
            let end = node.log(0).copy(bytes, NOW).unwrap();
            node.log(0).durable_to(end).await.unwrap();
        }
        node.close_without_replay().await;
        flip(&only_segment(&dir, 0), BASE_OFFSET).await;

        let node = Node::open_with(&dir, StoreOptions::default(), 1, config());
        let node = node.await.unwrap();
        assert!(check_reads(&node.log(0), &stored(&batches.concat())).await > 0);
        node.close().await;
    }
);

both_backends!(
    only_an_unchanged_batch_has_a_checksum_to_compare,
    |dir| async move {
        let mut batches = batches(10);
        let header = |bytes: &[u8]| *record::BatchHeader::read(bytes).unwrap();
        batches[1] = record::without_records(&header(&batches[1]));
        let crc = |number: usize| Some(header(&batches[number]).crc());
        write(&dir, 1, &batches[..4]).await;
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for (end, want) in [
            (0, None),
            (65, crc(0)),
            (130, None),
            (205, None),
            (270, crc(3)),
            (271, None),
        ] {
            assert_eq!(log.checksum_before(offset(end)).await.unwrap(), want);
        }
        assert_eq!(log.known_checksum_before(offset(270)), crc(3));
        log.truncate(offset(195)).await.unwrap();
        assert_eq!(log.checksum_before(offset(195)).await.unwrap(), crc(2));
        log.until_writable().await.unwrap();
        let end = copy(&log, &batches[4]).await.unwrap();
        assert_eq!(log.known_checksum_before(end), crc(4));
        node.close().await;
    }
);

both_backends!(
    one_matching_batch_does_not_replace_two_damaged_ones,
    |dir| async move {
        let batches = far_apart();
        write(&dir, 1, &batches).await;
        let size = ByteCount::of(&batches[0]).0;
        for number in [2, 3] {
            flip(&only_segment(&dir, 0), number * size + 500).await;
        }
        let node = Node::open(&dir, 1).await;
        // The other replica has removed the second one, which may have been a tombstone.
        let find = async |from: Offset, until: Offset| {
            (from == offset(201)).then(|| FoundBatches {
                batches: batches[2].clone(),
                next: until,
                tombstones_removed: until,
            })
        };
        node.log(0).repair(offset(0), find).await.unwrap_err();
        node.close().await;
    }
);

/// Writes five batches in epoch 0 and `later` ones in epoch 64. While the store is closed, one batch
/// gets the other of those epochs.
async fn check_swapped_epoch(dir: &Path, later: u64, damaged: u64) {
    let bytes = batch(1, 100, 0);
    let node = Node::open(dir, 2).await;
    for log in [node.log(0), node.log(1)] {
        for _ in 0..5 {
            append_durably(&log, &bytes).await;
        }
        log.start_epoch(epoch(64)).await.unwrap();
        for _ in 0..later {
            append_durably(&log, &bytes).await;
        }
    }
    node.close().await;
    let position = damaged * ByteCount::of(&bytes).0 + EPOCH;
    flip(&only_segment(dir, 0), position).await;
    let node = Node::open(dir, 2).await;
    let log = node.log(0);
    assert!(log.verify(Offset::ZERO).await.unwrap().damage.is_some());
    repair(&log, &node.log(1)).await;
    assert_eq!(read_all(&log).await, read_all(&node.log(1)).await);
    node.close().await;
}

both_backends!(
    the_first_batch_of_an_epoch_cannot_move_to_the_previous_one,
    |dir| async move {
        check_swapped_epoch(&dir, 3, 5).await;
    }
);

both_backends!(
    the_last_batch_cannot_move_to_an_empty_epoch,
    |dir| async move {
        check_swapped_epoch(&dir, 0, 4).await;
    }
);
