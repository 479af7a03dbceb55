//! Compaction: which records it keeps, what readers see, and what survives a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{
    Batch, BatchBuilder, Batches, Compression, NewRecord, Producer, Records, check_stored,
    decompress,
};
use runtime::{Queue, both_backends};
use storage::{
    Compaction, CompactionLimits, Compactor, Duplicate, FirstBatch, FoundBatches, Log, LogConfig,
    ReadLimits, RepairError, StoreOptions,
};
use types::{ByteCount, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::support::*;

/// A record's offset, key and value.
pub(crate) type TestRecord = (i64, String, Option<String>);

const RULES: Compaction = Compaction {
    dirty_ratio_min: 0.0,
    lag_min: Duration::ZERO,
    lag_max: Duration::MAX,
    delete_retention: Duration::from_secs(100),
};

pub(crate) fn compacted(segment_size: ByteCount) -> LogConfig {
    LogConfig {
        compaction: Some(RULES),
        retention_age: None,
        ..small_segments(segment_size)
    }
}

pub(crate) async fn open(dir: &Path) -> Node {
    open_with(dir, compacted(ByteCount::kib(16))).await
}

async fn open_with(dir: &Path, config: LogConfig) -> Node {
    Node::open_with(dir, tiny_options(), 1, config)
        .await
        .unwrap()
}

/// Builds a batch of keyed records. A record without a value is a tombstone.
pub(crate) fn keyed(records: &[(&str, Option<&str>)], compression: Compression, at: i64) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    push(&mut builder, records, at);
    builder.build().unwrap()
}

fn push(builder: &mut BatchBuilder, records: &[(&str, Option<&str>)], at: i64) {
    for (key, value) in records {
        let record = NewRecord {
            timestamp: TimestampMs(at),
            key: Some(key.as_bytes()),
            value: value.map(str::as_bytes),
            headers: &[],
        };
        builder.push(&record).unwrap();
    }
}

/// Returns about 300 bytes of text that compresses poorly.
fn noise(seed: u64) -> String {
    let mut state = seed.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mut text = String::new();
    while text.len() < 300 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        write!(text, "{state:x}").unwrap();
    }
    text
}

/// Appends `count` batches of three records each, with `keys` distinct keys and 300-byte values.
pub(crate) async fn fill(log: &Log, from: u64, count: u64, keys: u64) {
    for number in from..from + count {
        let name = |index: u64| format!("key {}", (number * 7 + index * 3) % keys);
        let value = |index: u64| format!("{number} {index} {}", noise(number * 3 + index));
        let records: Vec<(String, String)> = (0..3).map(|it| (name(it), value(it))).collect();
        let records: Vec<_> = records
            .iter()
            .map(|(key, value)| (key.as_str(), Some(value.as_str())))
            .collect();
        let codecs = Compression::ALL;
        let codec = codecs[usize::try_from(number).unwrap() % codecs.len()];
        let at = NOW.0 + i64::try_from(number).unwrap() * 10;
        append_durably(log, &keyed(&records, codec, at)).await;
    }
}

/// Runs compaction until no log needs it, and returns the number of passes.
pub(crate) async fn compact(node: &Node, now: i64) -> usize {
    compact_within(node, now, ByteCount::kib(64)).await
}

async fn compact_within(node: &Node, now: i64, keys_size_max: ByteCount) -> usize {
    let limits = CompactionLimits {
        keys_size_max,
        bytes_per_second: None,
    };
    let compactor = Compactor::new(node.store.clone(), limits);
    let mut passes = 0;
    while let Some(log) = compactor.run_next(TimestampMs(now)).await.unwrap() {
        assert_eq!(log, log_id(0));
        passes += 1;
        assert!(passes < 100, "compaction does not terminate");
    }
    passes
}

fn limits(log: &Log, size_max: u64) -> ReadLimits {
    ReadLimits {
        size_max: ByteCount(size_max),
        until: log.positions().durable,
        first_batch: FirstBatch::Whole,
    }
}

fn records_of(bytes: &[u8]) -> Vec<TestRecord> {
    let mut found = Vec::new();
    for batch in Batches::new(bytes) {
        let batch = check_stored(batch.unwrap()).unwrap();
        let body = decompress(&batch.batch(), ByteCount::mib(1)).unwrap();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        found.extend(Records::new(batch.header(), &body).map(|record| {
            let record = record.unwrap();
            let key = text(record.key.unwrap());
            (record.offset.get(), key, record.value.map(text))
        }));
    }
    found
}

/// Reads from `from` to the end like a consumer, skipping records below `from`.
pub(crate) async fn consume(log: &Log, from: i64, size_max: u64) -> Vec<TestRecord> {
    let mut found = Vec::new();
    let mut next = offset(from);
    while next < log.positions().durable {
        let read = log.read(next, limits(log, size_max)).await.unwrap();
        let Some(end) = read.end else {
            // The log was truncated inside an offset gap.
            break;
        };
        found.extend(records_of(&bytes_of(read.chunks).await));
        next = end;
    }
    found.retain(|record| record.0 >= from);
    found
}

/// Returns the last record of each key, which compaction must keep.
fn last_of_each_key(all: &[TestRecord]) -> Vec<TestRecord> {
    let last: BTreeMap<&str, i64> = all.iter().map(|it| (it.1.as_str(), it.0)).collect();
    let is_last = |it: &&TestRecord| last[it.1.as_str()] == it.0;
    all.iter().filter(is_last).cloned().collect()
}

pub(crate) fn is_a(name: &str, extension: &str) -> bool {
    Path::new(name).extension() == Some(extension.as_ref())
}

pub(crate) async fn file_names(dir: &Path) -> Vec<String> {
    let directory = dir.join("data/logs").join(log_id(0).directory_name());
    let listed = runtime::list_dir(&directory).await.unwrap();
    listed.into_iter().map(|entry| entry.name).collect()
}

both_backends!(
    the_last_record_of_each_key_keeps_its_offset_across_restarts,
    |dir| async move {
        let mut node = open(&dir).await;
        fill(&node.log(0), 0, 200, 20).await;
        let before = consume(&node.log(0), 0, 64 * 1024).await;
        let size = node.log(0).size().await.unwrap();
        assert_eq!(compact(&node, NOW.0).await, 1);
        assert!(node.log(0).size().await.unwrap().0 * 4 < size.0);
        assert_eq!(node.log(0).positions().end, offset(600));
        let after = consume(&node.log(0), 0, 64 * 1024).await;
        assert!(after.iter().all(|record| before.contains(record)));
        for wanted in last_of_each_key(&before) {
            assert!(after.contains(&wanted), "{} is lost", wanted.0);
        }
        for is_killed in [false, true, false] {
            for from in (0..600).step_by(17) {
                let log = node.log(0);
                let want: Vec<_> = after.iter().filter(|it| it.0 >= from).cloned().collect();
                for size_max in [1, 2_000, 100_000] {
                    assert!(consume(&log, from, size_max).await == want, "from {from}");
                }
            }
            if is_killed {
                node.kill();
            } else {
                node.close().await;
            }
            node = open(&dir).await;
        }
        assert_eq!(
            compact(&node, NOW.0).await,
            0,
            "the log is known to be clean after a restart"
        );
        node.close().await;
    }
);

both_backends!(
    timestamp_and_epoch_lookups_reflect_the_remaining_records,
    |dir| async move {
        let mut node = open(&dir).await;
        fill(&node.log(0), 0, 60, 10).await;
        node.log(0).start_epoch(epoch(4)).await.unwrap();
        fill(&node.log(0), 60, 60, 10).await;
        node.log(0).start_epoch(epoch(5)).await.unwrap();
        fill(&node.log(0), 120, 60, 10).await;
        compact(&node, NOW.0).await;
        for _run in 0..2 {
            let log = node.log(0);
            let left = consume(&log, 0, 64 * 1024).await;
            let until = offset(i64::MAX);
            for number in (0..180).step_by(13) {
                let at = TimestampMs(NOW.0 + number * 10);
                let want = left.iter().find(|record| record.0 >= number * 3).unwrap();
                let found = log.offset_for_timestamp(at, until).await.unwrap().unwrap();
                assert_eq!(found.offset.get(), want.0);
                let found = log
                    .timestamps_of(&[offset(number * 3)], until)
                    .await
                    .unwrap();
                assert_eq!(found[0].offset.get(), want.0);
            }
            let newest = log.max_timestamp(until).await.unwrap().unwrap();
            assert_eq!(newest.timestamp, TimestampMs(NOW.0 + 1_790));
            for (requested, end) in [(0, 180), (3, 180), (4, 360), (5, 540)] {
                let found = log.epoch_end(epoch(requested)).await.unwrap().unwrap();
                assert_eq!(found.end, offset(end), "epoch {requested}");
            }
            // Delete the snapshots and indexes, so that the next load has only the batches to go
            // on.
            node.kill();
            for name in file_names(&dir).await {
                if name.starts_with("snapshot") || is_a(&name, "index") {
                    let directory = dir.join("data/logs").join(log_id(0).directory_name());
                    runtime::remove_file(&directory.join(name)).await.unwrap();
                }
            }
            node = open(&dir).await;
        }
        node.close().await;
    }
);

both_backends!(
    a_tombstone_is_visible_until_its_delete_horizon,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        let at = |records: &[(&str, Option<&str>)]| keyed(records, Compression::None, NOW.0);
        append_durably(&log, &at(&[("a", Some("1")), ("b", Some("1"))])).await;
        append_durably(&log, &at(&[("a", None)])).await;
        fill(&log, 0, 40, 5).await;
        compact(&node, NOW.0).await;
        let named = |records: Vec<TestRecord>, name: &str| -> Vec<i64> {
            let named = records.into_iter().filter(|it| it.1 == name);
            named.map(|it| it.0).collect()
        };
        let tombstones = consume(&log, 0, 10_000).await;
        assert_eq!(named(tombstones, "a"), [2]);
        let first = log.read(offset(2), limits(&log, 1)).await.unwrap();
        let bytes = bytes_of(first.chunks).await;
        let header = *Batch::parse(&bytes).unwrap().header();
        assert_eq!(header.delete_horizon(), Some(TimestampMs(NOW.0 + 100_000)));

        fill(&log, 40, 40, 5).await;
        compact(&node, NOW.0 + 99_999).await;
        assert_eq!(named(consume(&log, 0, 10_000).await, "a"), [2]);
        fill(&log, 80, 40, 5).await;
        compact(&node, NOW.0 + 100_000).await;
        let left = consume(&log, 0, 10_000).await;
        assert_eq!(named(left.clone(), "a"), [] as [i64; 0]);
        assert_eq!(named(left, "b"), [1]);
        node.close().await;
    }
);

both_backends!(a_paused_log_is_not_compacted, |dir| async move {
    let node = open(&dir).await;
    fill(&node.log(0), 0, 100, 5).await;
    let pause = node.log(0).pause_compaction().await;
    assert_eq!(compact(&node, NOW.0).await, 0);
    drop(pause);
    assert_eq!(compact(&node, NOW.0).await, 1);
    node.close().await;
});

both_backends!(
    reads_continue_while_a_segment_is_replaced,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        fill(&log, 0, 100, 5).await;
        let before = consume(&log, 0, 64 * 1024).await;
        // Hold on to a read result, like a Fetch response that is sent later.
        let held_read = log.read(offset(0), limits(&log, 10_000)).await.unwrap();
        let reading = {
            let log = node.log(0);
            runtime::spawn(Queue::Latency, async move {
                let mut reads = 0;
                while reads < 300 {
                    let from = i64::from(reads % 290);
                    let found = consume(&log, from, 3_000).await;
                    assert!(found.iter().all(|it| it.0 >= from));
                    assert!(found.last().unwrap().0 >= 297);
                    reads += 1;
                }
            })
        };
        fill(&log, 100, 20, 5).await;
        compact(&node, NOW.0).await;
        fill(&log, 120, 40, 5).await;
        compact(&node, NOW.0).await;
        reading.await;
        let sent = records_of(&bytes_of(held_read.chunks).await);
        assert!(!sent.is_empty() && before.starts_with(&sent));
        node.close().await;
    }
);

both_backends!(
    small_segments_are_merged_and_leave_no_temporary_files,
    |dir| async move {
        let node = open(&dir).await;
        fill(&node.log(0), 0, 200, 3).await;
        // A clean shutdown writes everything to the segments.
        node.close().await;
        let node = open(&dir).await;
        let count = |names: &[String]| names.iter().filter(|it| is_a(it, "log")).count();
        let before = count(&file_names(&dir).await);
        // The first pass shrinks the segments, and the second merges them.
        compact(&node, NOW.0).await;
        fill(&node.log(0), 200, 15, 3).await;
        compact(&node, NOW.0).await;
        let names = file_names(&dir).await;
        assert!(count(&names) <= 3 && before > 5, "{before}: {names:?}");
        let of_compaction = names.iter().filter(|it| it.ends_with(".compacted"));
        assert_eq!(of_compaction.count(), 0);
        node.close().await;
    }
);

both_backends!(
    a_log_with_more_keys_than_fit_takes_several_passes,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        fill(&log, 0, 300, 151).await;
        let before = consume(&log, 0, 64 * 1024).await;
        // The key map has space for 75 keys.
        let passes = compact_within(&node, NOW.0, ByteCount(2_400)).await;
        assert!(passes > 2, "{passes}");
        let after = consume(&log, 0, 64 * 1024).await;
        for wanted in last_of_each_key(&before) {
            assert!(after.contains(&wanted), "{} is lost", wanted.0);
        }
        assert!(after.len() < 250, "{}", after.len());
        node.close().await;
    }
);

both_backends!(
    a_compacted_log_supports_truncation_and_prefix_deletion,
    |dir| async move {
        let mut node = open(&dir).await;
        fill(&node.log(0), 0, 200, 10).await;
        compact(&node, NOW.0).await;
        let left = consume(&node.log(0), 0, 64 * 1024).await;
        // Truncate inside a gap. The log must end exactly there, so that no offset is reused.
        let gap = (100..600)
            .find(|at| left.iter().all(|it| it.0 / 3 != at / 3))
            .unwrap();
        node.log(0).truncate(offset(gap)).await.unwrap();
        assert_eq!(node.log(0).positions().end, offset(gap));
        let kept: Vec<_> = left.iter().filter(|it| it.0 < gap).cloned().collect();
        assert_eq!(consume(&node.log(0), 0, 3_000).await, kept);
        for is_killed in [true, false] {
            if is_killed {
                node.kill();
            } else {
                node.close().await;
            }
            node = open(&dir).await;
            assert_eq!(consume(&node.log(0), 0, 3_000).await, kept);
        }
        fill(&node.log(0), 500, 100, 10).await;
        assert_eq!(consume(&node.log(0), gap, 3_000).await.len(), 300);
        compact(&node, NOW.0).await;
        let left = consume(&node.log(0), 0, 64 * 1024).await;
        let start = node.log(0).delete_prefix(offset(gap + 100)).await.unwrap();
        assert_eq!(start, offset(gap + 100));
        node.kill();
        let node = open(&dir).await;
        let want: Vec<_> = left.into_iter().filter(|it| it.0 >= gap + 100).collect();
        assert_eq!(consume(&node.log(0), gap + 100, 3_000).await, want);
        node.close().await;
    }
);

both_backends!(
    truncation_during_compaction_keeps_later_appends,
    |dir| async move {
        let mut node = open(&dir).await;
        fill(&node.log(0), 0, 200, 10).await;
        let limits = CompactionLimits {
            keys_size_max: ByteCount::kib(64),
            bytes_per_second: None,
        };
        let compactor = Compactor::new(node.store.clone(), limits);
        let truncating = {
            let (log, store) = (node.log(0), node.store.clone());
            runtime::spawn(Queue::Latency, async move {
                while store.metrics().compaction.written_bytes == 0 {
                    runtime::sleep(Duration::from_micros(20)).await;
                }
                log.truncate(offset(3)).await.unwrap();
                fill(&log, 200, 100, 10).await;
            })
        };
        let compacted = compactor.run_next(NOW).await.unwrap();
        assert_eq!(compacted, None, "the truncation invalidated the pass");
        truncating.await;
        // The compactor holds a reference that would keep the store alive after the kill.
        drop(compactor);
        let left = consume(&node.log(0), 0, 64 * 1024).await;
        assert_eq!(left.len(), 303);
        node.kill();
        node = open(&dir).await;
        assert!(consume(&node.log(0), 0, 64 * 1024).await == left);
        node.close().await;
    }
);

both_backends!(
    a_log_reset_during_compaction_stays_online,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        let mut outcomes = BTreeSet::new();
        for round in 0..60 {
            let start = log.positions().end;
            fill(&log, 0, 40, 5).await;
            let again = offset(start.get() + 1_000);
            let mut compaction = Box::pin(compact(&node, NOW.0));
            let early = run_for(compaction.as_mut(), round).await;
            let same_log = Rc::clone(&log);
            let resetting = runtime::spawn(Queue::Latency, async move {
                same_log.truncate_fully_and_start_at(again).await
            });
            outcomes.insert(match early {
                Some(passes) => passes,
                None => compaction.await,
            });
            resetting.await.unwrap();
            // Neither the log nor its store has gone offline.
            append_durably(&log, &batch(1, 10, 1)).await;
            assert_eq!(log.positions().start, again);
        }
        assert!(outcomes.contains(&0), "no compaction was overtaken");
        node.close().await;
    }
);

both_backends!(
    sequences_survive_compaction_and_a_restart,
    |dir| async move {
        let sent = |producer: i64, sequence: i32| {
            let producer = Producer {
                id: ProducerId(producer),
                epoch: ProducerEpoch(0),
                base_sequence: Sequence::new(sequence).unwrap(),
            };
            let mut builder = BatchBuilder::new(Compression::Lz4).with_producer(producer);
            push(
                &mut builder,
                &[("same", Some("x")), ("same", Some("y"))],
                NOW.0,
            );
            builder.build().unwrap()
        };
        let node = open(&dir).await;
        for sequence in [0, 2, 4] {
            append_durably(&node.log(0), &sent(7, sequence)).await;
        }
        fill(&node.log(0), 0, 100, 5).await;
        append_durably(
            &node.log(0),
            &keyed(&[("same", Some("z"))], Compression::None, NOW.0),
        )
        .await;
        fill(&node.log(0), 100, 60, 5).await;
        compact(&node, NOW.0).await;
        node.kill();
        let node = open(&dir).await;
        assert!(
            append(&node.log(0), &sent(7, 8)).await.is_err(),
            "6 comes next"
        );
        node.kill();
        let directory = dir.join("data/logs").join(log_id(0).directory_name());
        for name in file_names(&dir).await {
            if name.starts_with("snapshot") {
                runtime::remove_file(&directory.join(name)).await.unwrap();
            }
        }
        let node = open(&dir).await;
        let again = append(&node.log(0), &sent(7, 4)).await.unwrap();
        assert_eq!(again.duplicate, Duplicate::Yes);
        // A scan cannot tell whether a later batch was in a gap, but it rejects an earlier sequence.
        assert!(append(&node.log(0), &sent(7, 3)).await.is_err());
        let next = append(&node.log(0), &sent(7, 6)).await.unwrap();
        assert_eq!(next.duplicate, Duplicate::No);
        assert!(
            append(&node.log(0), &sent(7, 10)).await.is_err(),
            "8 comes next"
        );
        node.close().await;
    }
);

both_backends!(
    compaction_skips_only_the_damaged_segment,
    |dir| async move {
        let node = open(&dir).await;
        fill(&node.log(0), 0, 200, 10).await;
        node.close().await;
        // Restart once more, so that no journal data is left that could repair the corruption.
        open(&dir).await.close().await;
        let names = file_names(&dir).await;
        let segments: Vec<_> = names.iter().filter(|it| is_a(it, "log")).collect();
        let directory = dir.join("data/logs").join(log_id(0).directory_name());
        flip(&directory.join(segments[3]), 5_000).await;
        let damaged = runtime::read_file(&directory.join(segments[3]), ByteCount::mib(1)).await;

        let node = open(&dir).await;
        let size = node.log(0).size().await.unwrap();
        compact(&node, NOW.0).await;
        assert!(node.log(0).size().await.unwrap().0 * 3 < size.0);
        let fault = node.log(0).fault().unwrap();
        assert!(fault.text.contains(segments[3]), "{fault:?}");
        assert_eq!(node.store.metrics().compaction.uncleanable_logs, 1);
        let after = runtime::read_file(&directory.join(segments[3]), ByteCount::mib(1)).await;
        assert!(damaged.unwrap() == after.unwrap());
        node.close().await;
    }
);

/// Runs three passes, each with 120 new records and after the delete horizon of the previous one.
async fn expire_tombstones(compactor: &Compactor, log: &Log) {
    for _ in 0..3 {
        fill(log, 0, 40, 5).await;
        let now = TimestampMs(NOW.0 + log.positions().end.get() * 1_000);
        assert_eq!(compactor.run_next(now).await.unwrap(), Some(log_id(0)));
    }
}

async fn check_inherited_mark(dir: &Path, inherited: i64) {
    let node = open(dir).await;
    let log = node.log(0);
    let limits = CompactionLimits {
        keys_size_max: ByteCount::kib(64),
        bytes_per_second: None,
    };
    let compactor = Compactor::new(node.store.clone(), limits);
    let at = |records: &[(&str, Option<&str>)]| keyed(records, Compression::None, NOW.0);
    log.set_tombstones_removed(offset(inherited));
    append_durably(&log, &at(&[("a", Some("1"))])).await;
    append_durably(&log, &at(&[("a", None)])).await;
    Box::pin(expire_tombstones(&compactor, &log)).await;
    assert_eq!(log.tombstones_removed(), offset(inherited));
    assert_eq!(consume(&log, 0, 10_000).await[0], (1, "a".to_owned(), None));

    append_durably(&log, &at(&[("b", None)])).await;
    Box::pin(expire_tombstones(&compactor, &log)).await;
    assert_eq!(log.tombstones_removed(), offset(363));
    let left = consume(&log, 0, 10_000).await;
    assert!(left.iter().all(|record| record.2.is_some()));
    node.close().await;
}

both_backends!(
    a_tombstone_stays_until_a_mark_beyond_the_log_end_rises,
    |dir| async move {
        Box::pin(check_inherited_mark(&dir, 362)).await;
    }
);

both_backends!(
    a_tombstone_stays_until_the_mark_of_a_more_compacted_leader_rises,
    |dir| async move {
        Box::pin(check_inherited_mark(&dir, 2)).await;
    }
);

both_backends!(
    a_deleted_key_does_not_come_back_with_a_repair,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        let at = |records: &[(&str, Option<&str>)]| keyed(records, Compression::None, NOW.0);
        append_durably(&log, &at(&[("a", Some("1")), ("b", Some("1"))])).await;
        append_durably(&log, &at(&[("a", None)])).await;
        let found = async |log: &Log, tombstones_removed| {
            let read = log.read(offset(0), limits(log, 1)).await.unwrap();
            FoundBatches {
                batches: bytes_of(read.chunks).await.into(),
                next: offset(2),
                tombstones_removed,
            }
        };
        let before = found(&log, offset(0)).await;
        fill(&log, 0, 40, 5).await;
        compact(&node, NOW.0).await;
        fill(&log, 40, 40, 5).await;
        compact(&node, NOW.0 + 100_000).await;
        let after = found(&log, log.tombstones_removed()).await;
        let want = consume(&log, 0, 10_000).await;
        assert!(want.iter().all(|record| record.1 != "a"));
        node.close().await;
        let directory = dir.join("data/logs").join(log_id(0).directory_name());
        flip(&directory.join("00000000000000000000.log"), 66).await;

        let node = open(&dir).await;
        let log = node.log(0);
        assert!(log.read(offset(0), limits(&log, 1)).await.is_err());
        let repaired = log.repair(offset(0), async |_, _| Some(before.clone()));
        let rejected = repaired.await.unwrap_err();
        assert!(
            matches!(rejected, RepairError::Compacted { .. }),
            "{rejected}"
        );
        // Batches from a replica that was compacted the same way restore the original content.
        let find = async |_, next| {
            Some(FoundBatches {
                next,
                ..after.clone()
            })
        };
        log.repair(offset(0), find).await.unwrap();
        assert!(consume(&log, 0, 10_000).await == want);
        node.close().await;
    }
);

both_backends!(
    a_key_stays_deleted_with_a_donor_that_has_inherited_the_same_mark,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        let at = |records: &[(&str, Option<&str>)]| keyed(records, Compression::None, NOW.0);
        log.set_tombstones_removed(offset(3));
        append_durably(&log, &at(&[("a", Some("1")), ("b", Some("1"))])).await;
        append_durably(&log, &at(&[("a", None)])).await;
        let read = log.read(offset(0), limits(&log, 1)).await.unwrap();
        let uncompacted = Bytes::from(bytes_of(read.chunks).await);
        // Each call has a new compactor, as after a restart.
        fill(&log, 0, 40, 5).await;
        compact(&node, NOW.0).await;
        fill(&log, 40, 40, 5).await;
        compact(&node, NOW.0 + 100_000).await;
        node.close().await;
        let directory = dir.join("data/logs").join(log_id(0).directory_name());
        flip(&directory.join("00000000000000000000.log"), 66).await;

        let node = open(&dir).await;
        let log = node.log(0);
        assert!(log.read(offset(0), limits(&log, 1)).await.is_err());
        let find = async |_, next| {
            Some(FoundBatches {
                batches: uncompacted.clone(),
                next,
                tombstones_removed: offset(3),
            })
        };
        log.repair(offset(0), find).await.unwrap();
        let left = consume(&log, 0, 10_000).await;
        let latest = left.iter().rfind(|record| record.1 == "a");
        assert_eq!(latest, Some(&(2, "a".to_owned(), None)));
        node.close().await;
    }
);

both_backends!(
    an_empty_log_that_starts_over_forgets_its_inherited_mark,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        log.set_tombstones_removed(offset(3));
        while log.tombstones_removed() != offset(3) {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        log.restart_with_state(offset(0), &[]).await.unwrap();
        assert_eq!(log.tombstones_removed(), offset(0));
        fill(&log, 0, 1, 1).await;
        node.close().await;

        let node = open(&dir).await;
        assert_eq!(node.log(0).tombstones_removed(), offset(0));
        assert_eq!(consume(&node.log(0), 0, 10_000).await.len(), 3);
        node.close().await;
    }
);

both_backends!(
    min_and_max_lag_control_when_compaction_runs,
    |dir| async move {
        let slow = LogConfig {
            compaction: Some(Compaction {
                dirty_ratio_min: 1.0,
                lag_min: Duration::from_secs(10),
                lag_max: Duration::from_mins(1),
                ..RULES
            }),
            ..compacted(ByteCount::mib(1))
        };
        let node = open_with(&dir, slow).await;
        let log = node.log(0);
        fill(&log, 0, 100, 5).await;
        // The last record is about one second newer than the first.
        assert_eq!(compact(&node, NOW.0 + 60_000).await, 0);
        assert_eq!(consume(&log, 0, 64 * 1024).await.len(), 300);
        // The active segment is rolled even though nothing more was appended.
        assert_eq!(compact(&node, NOW.0 + 60_001).await, 1);
        assert_eq!(consume(&log, 0, 64 * 1024).await.len(), 5);
        fill(&log, 100, 100, 5).await;
        node.kill();
        let node = open_with(&dir, slow).await;
        assert_eq!(node.log(0).positions().end, offset(600));
        assert_eq!(consume(&node.log(0), 0, 64 * 1024).await.len(), 305);
        node.close().await;
    }
);

#[test]
fn compaction_waits_for_disk_space_and_loses_nothing() {
    use runtime::sim::{DiskPlan, this_node};
    runtime::testing::on_sim("room", |dir| async move {
        let this = this_node();
        let options = StoreOptions {
            reserve_size: ByteCount::mib(1),
            ..tiny_options()
        };
        let config = compacted(ByteCount::kib(256));
        let node = Node::open_with(&dir, options, 1, config).await.unwrap();
        fill(&node.log(0), 0, 900, 10).await;
        let before = consume(&node.log(0), 0, 64 * 1024).await;
        let space = runtime::disk_space(Path::new("/")).await.unwrap();
        let used = space.total.0 - space.free.0;
        this.set_disk(DiskPlan {
            capacity: ByteCount(used + (1 << 20)),
            ..DiskPlan::default()
        });
        assert_eq!(compact(&node, NOW.0).await, 0);
        assert!(!node.store.metrics().is_full, "appends are still accepted");
        assert!(consume(&node.log(0), 0, 64 * 1024).await == before);
        this.set_disk(DiskPlan::default());
        assert_eq!(compact(&node, NOW.0).await, 1);
        node.close().await;
    });
}

/// The broker tolerates slow syncs for much longer on a disk that looks busy.
#[test]
fn compaction_does_not_make_a_disk_look_busy() {
    runtime::testing::on_sim("busy", |dir| async move {
        let config = compacted(ByteCount::kib(256));
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        fill(&node.log(0), 0, 900, 10).await;
        // The journal fills its new files in this simulated time.
        runtime::sleep(Duration::from_secs(1)).await;
        let before = node.store.metrics().other_written_bytes;
        assert_eq!(compact(&node, NOW.0).await, 1);
        assert_eq!(node.store.metrics().other_written_bytes, before);
        node.close().await;
    });
}
