//! The last stable offset and the aborted transactions always match a scan of the log's history.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use record::{BatchBuilder, Batches, Compression, NewRecord, Producer, Records, read_marker};
use runtime::both_backends;
use storage::{
    AppendContext, AppendError, CompactionLimits, Compactor, Duplicate, Durability, FirstBatch,
    FirstSequence, Log, LogConfig, ReadError, ReadLimits, StoreOptions, Watermark,
};
use types::TransactionResult::{self, Abort, Commit};
use types::{ByteCount, EpochOffset, Marker, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::aborted::copy;
use crate::compaction::compacted;
use crate::damage::{found_in, only_segment};
use crate::support::*;

fn data(id: i64, epoch: i16, sequence: i32, key: &str, is_transactional: bool) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None).with_producer(Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
        base_sequence: Sequence::new(sequence).unwrap(),
    });
    if is_transactional {
        builder = builder.transactional();
    }
    let record = NewRecord {
        timestamp: NOW,
        key: Some(key.as_bytes()),
        value: Some(&[7; 300]),
        headers: &[],
    };
    builder.push(&record).unwrap();
    builder.build().unwrap()
}

/// Appends one record to a producer's transaction, and returns its offset.
pub(crate) async fn write(log: &Log, id: i64, key: &str) -> i64 {
    let bytes = data(id, 0, 0, key, true);
    loop {
        let context = AppendContext {
            first_sequence: FirstSequence::Unchecked,
            ..context(log)
        };
        match log.append(&checked(&bytes), context) {
            Err(AppendError::Busy) => log.until_writable().await.unwrap(),
            other => return other.unwrap().first.get(),
        }
    }
}

/// Appends a marker whose decision has the marker's own offset, and waits until it is durable.
pub(crate) async fn end(log: &Log, id: i64, producer_epoch: i16, result: TransactionResult) {
    loop {
        let marker = Marker {
            producer: ProducerId(id),
            epoch: ProducerEpoch(producer_epoch),
            result,
            decision: Some(EpochOffset {
                epoch: epoch(0),
                offset: log.positions().end,
            }),
        };
        match log.append_marker(&marker, context(log)) {
            Err(AppendError::Busy) => log.until_writable().await.unwrap(),
            other => return log.durable_to(other.unwrap().end).await.unwrap(),
        }
    }
}

/// Returns the offsets and keys that a `read_committed` consumer gets, by Kafka's client algorithm.
async fn consume(log: &Log, from: i64, size: u64) -> Result<Vec<(i64, String)>, ReadError> {
    let (mut next, mut seen) = (offset(from), Vec::new());
    loop {
        let limits = ReadLimits {
            size_max: ByteCount(size),
            until: log.positions().end,
            first_batch: FirstBatch::Whole,
        };
        let (read, mut aborted) = log.read_committed(next, limits, ByteCount::mib(1)).await?;
        let Some(end) = read.end else {
            return Ok(seen);
        };
        let mut hidden = Vec::new();
        for batch in Batches::new(&bytes_of(read.chunks).await).map(Result::unwrap) {
            let header = batch.header();
            let started = aborted.extract_if(.., |it| it.first <= header.base_offset());
            hidden.extend(started.map(|it| it.producer));
            if let Some(marker) = read_marker(&batch) {
                hidden.retain(|&it| it != marker.producer || marker.result == Commit);
            } else if !header.producer_id().is_some_and(|it| hidden.contains(&it)) {
                for record in Records::new(header, batch.body()).map(Result::unwrap) {
                    let key = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                    seen.push((record.offset.get(), key));
                }
            }
        }
        next = end;
    }
}

pub(crate) async fn keys(log: &Log, from: i64) -> Vec<String> {
    let seen = consume(log, from, 2_000).await.unwrap();
    seen.into_iter().map(|(_, key)| key).collect()
}

async fn open(dir: &Path, config: LogConfig) -> Node {
    let node = Node::open_with(dir, tiny_options(), 2, config).await;
    node.unwrap()
}

pub(crate) async fn remove_files(dir: &Path, is_removed: impl Fn(&str) -> bool) -> usize {
    let directory = only_segment(dir, 0).parent().unwrap().to_path_buf();
    let mut count = 0;
    for entry in runtime::list_dir(&directory).await.unwrap_or_default() {
        if is_removed(&entry.name) {
            runtime::remove_file(&directory.join(&entry.name))
                .await
                .unwrap();
            count += 1;
        }
    }
    count
}

/// The whole history of a log: for each offset, the producer and either a key or a result.
#[derive(Default)]
struct Model(Vec<(i64, Result<String, TransactionResult>)>);

impl Model {
    /// Iterates over the records with the offset and result of their marker, if they have one.
    fn records(&self) -> impl Iterator<Item = (i64, &String, Option<(i64, TransactionResult)>)> {
        (0..).zip(&self.0).filter_map(|(at, (id, entry))| {
            let later = (0..)
                .zip(&self.0)
                .filter(|(other, it)| *other > at && it.0 == *id);
            let mut markers = later.filter_map(|(at, it)| Some((at, *it.1.as_ref().err()?)));
            Some((at, entry.as_ref().ok()?, markers.next()))
        })
    }

    fn last_stable(&self, high_watermark: i64) -> i64 {
        let mut unstable = self
            .records()
            .filter(|it| it.2.is_none_or(|it| it.0 >= high_watermark));
        unstable
            .next()
            .map_or(high_watermark, |it| it.0.min(high_watermark))
    }

    fn committed(&self, from: i64, until: i64) -> Vec<(i64, String)> {
        let committed = self
            .records()
            .filter(|it| matches!(it.2, Some((_, Commit))));
        let wanted = committed.filter(|it| (from..until).contains(&it.0));
        wanted.map(|(at, key, _)| (at, key.clone())).collect()
    }

    async fn check(&self, log: &Log, from: i64, is_compacted: bool) {
        log.load_transactions().await.unwrap();
        let positions = log.positions();
        let stable = self.last_stable(positions.high_watermark.get());
        assert_eq!(positions.last_stable.get(), stable);
        assert_eq!(log.progress().get().last_stable.get(), stable);
        let from = from.min(stable);
        let seen = consume(log, from, 1_500).await.unwrap();
        let expected = self.committed(from, stable);
        if is_compacted {
            assert!(seen.iter().all(|it| expected.contains(it)), "{seen:?}");
            let last = |all: Vec<(i64, String)>| -> BTreeMap<String, i64> {
                all.into_iter().map(|(at, key)| (key, at)).collect()
            };
            assert_eq!(last(seen), last(expected));
        } else {
            assert_eq!(seen, expected);
        }
    }
}

async fn compact(node: &Node, now: i64) {
    let limits = CompactionLimits {
        keys_size_max: ByteCount::kib(64),
        bytes_per_second: None,
    };
    let compactor = Compactor::new(node.store.clone(), limits);
    compactor.run_next(TimestampMs(now)).await.unwrap();
}

/// Returns a generator of numbers below its argument.
fn random_numbers(mut seed: u64) -> impl FnMut(i64) -> i64 {
    move |below| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33).cast_signed() % below
    }
}

/// Runs random appends, commits, truncations, compactions and restarts against the model.
async fn random_history(dir: &Path, seed: u64, is_compacted: bool) {
    let mut random = random_numbers(seed);
    let config = if is_compacted {
        compacted
    } else {
        small_segments
    };
    let config = config(ByteCount::kib(2));
    let (mut node, mut model) = (open(dir, config).await, Model::default());
    let mut committed = 0;
    for step in 0..300 {
        let log = node.log(0);
        log.set_watermark(Watermark::Replicated);
        log.advance_high_watermark(offset(committed));
        let (id, length) = (random(4), log.positions().end.get());
        match random(20) {
            0..8 => {
                let key = format!("k{}", random(6));
                write(&log, id, &key).await;
                model.0.push((id, Ok(key)));
            }
            8..13 => {
                let result = if random(2) == 0 { Abort } else { Commit };
                end(&log, id, 0, result).await;
                model.0.push((id, Err(result)));
            }
            13..16 => {
                log.durable_to(offset(length)).await.unwrap();
                committed = committed.max(length - random(4));
                log.advance_high_watermark(offset(committed));
            }
            16 => {
                // Only an unclean election truncates committed records.
                let floor = if is_compacted { committed } else { 0 };
                let to = (length - random(14)).max(floor);
                log.truncate(offset(to)).await.unwrap();
                model.0.truncate(usize::try_from(to).unwrap());
                committed = committed.min(to);
            }
            17 => {
                log.durable_to(offset(length)).await.unwrap();
                drop(log);
                node.close().await;
                let lost = ["none", "aborted", "snapshot"][usize::try_from(id % 3).unwrap()];
                remove_files(dir, |name| name.contains(lost)).await;
                node = open(dir, config).await;
                node.log(0).set_watermark(Watermark::Replicated);
                node.log(0).advance_high_watermark(offset(committed));
            }
            _ => compact(&node, NOW.0 + step * 1_000_000).await,
        }
        if step % 4 == 0 {
            model
                .check(&node.log(0), random(length + 1), is_compacted)
                .await;
        }
    }
    model.check(&node.log(0), 0, is_compacted).await;
    node.close().await;
}

both_backends!(committed_reads_match_the_history, check_histories);

async fn check_histories(dir: PathBuf) {
    for seed in 0..4 {
        random_history(&dir.join(seed.to_string()), seed, seed % 2 == 1).await;
    }
}

/// Writes a random history to log 1. Returns it with the offsets that a compacted and repaired
/// replica has, and the end of the last marker that this replica has removed.
async fn repaired_history(
    node: &Node,
    mut random: impl FnMut(i64) -> i64,
) -> (Model, Vec<i64>, i64) {
    let (leader, mut model) = (node.log(1), Model::default());
    for step in 0..40 {
        let id = random(4);
        if step == 0 || (step < 39 && random(2) == 0) {
            let key = step.to_string();
            write(&leader, id, &key).await;
            model.0.push((id, Ok(key)));
        } else {
            let result = if random(3) == 0 { Abort } else { Commit };
            end(&leader, id, 0, result).await;
            model.0.push((id, Err(result)));
        }
    }
    let is_marker = |at: i64| model.0[usize::try_from(at).unwrap()].1.is_err();
    let last = (0..model.last_stable(40).min(25 + random(14))).rfind(|&at| is_marker(at));
    let removed = last.map_or(0, |at| at + 1);
    let committed = model.committed(0, removed);
    let is_kept = |&at: &i64| {
        at >= removed
            || committed.iter().any(|it| it.0 == at)
            || (is_marker(at) && Some(at) != last && random(2) == 0)
    };
    let kept = (0..40).filter(is_kept).collect();
    (model, kept, removed)
}

both_backends!(a_copy_of_a_repaired_log_matches_the_history, check_copies);

/// A repair can restore the superseded batches of a transaction whose marker is gone.
async fn check_copies(dir: PathBuf) {
    for seed in 0..12 {
        let (dir, mut random) = (dir.join(seed.to_string()), random_numbers(seed));
        let config = compacted(ByteCount::kib([2, 64][usize::from(random(2) == 0)]));
        let mut node = open(&dir, config).await;
        let (model, kept, removed) = repaired_history(&node, &mut random).await;
        node.log(0).set_tombstones_removed(offset(removed));
        for offsets in kept.chunks(usize::try_from(5 + random(35)).unwrap()) {
            copy(&node, offsets.iter().copied()).await;
            match random(4) {
                0 => node.close().await,
                1 => {
                    node.close().await;
                    remove_files(&dir, |name| name.contains("snapshot")).await;
                }
                2 => node.kill(),
                _ => continue,
            }
            node = open(&dir, config).await;
        }
        let (log, stable) = (node.log(0), model.last_stable(40));
        let seen = consume(&log, 0, 1_500).await.unwrap();
        assert_eq!(log.positions().last_stable.get(), stable, "seed {seed}");
        let committed = model.committed(0, stable);
        assert!(seen.iter().all(|it| committed.contains(it)), "seed {seed}");
        let has_marker = |it: Option<(i64, _)>| it.is_some_and(|it| kept.contains(&it.0));
        for (at, key, _) in model.records().filter(|it| has_marker(it.2)) {
            let record = (at, key.clone());
            assert_eq!(
                seen.contains(&record),
                committed.contains(&record),
                "seed {seed}"
            );
        }
        // A producer whose last batch is gone has moved on to a later sequence.
        for id in 0..4 {
            let own = (0..)
                .zip(&model.0)
                .filter(|(_, it)| it.0 == id && it.1.is_ok());
            if own.last().is_some_and(|(at, _)| !kept.contains(&at)) {
                append(&log, &data(id, 0, 5, "next", true)).await.unwrap();
            }
        }
        node.close().await;
    }
}

both_backends!(
    a_truncation_reopens_only_the_transactions_whose_marker_it_removes,
    |dir| async move {
        let node = open(&dir, compacted(ByteCount::kib(64))).await;
        let (log, leader) = (node.log(0), node.log(1));
        write(&leader, 1, "compacted").await;
        write(&leader, 2, "truncated").await;
        end(&leader, 1, 0, Commit).await;
        for id in [3, 2, 3, 3] {
            end(&leader, id, 0, Commit).await;
        }
        log.set_tombstones_removed(offset(3));
        copy(&node, [0, 1]).await;
        copy(&node, 3..7).await;
        assert_eq!(log.positions().last_stable.get(), 7);
        log.truncate(offset(4)).await.unwrap();
        let open = log.open_transactions().into_iter();
        assert_eq!(open.map(|it| it.producer.0).collect::<Vec<_>>(), [2]);
        assert_eq!(log.positions().last_stable.get(), 1);
        node.close().await;
    }
);

both_backends!(open_transactions_survive_a_crash, |dir| async move {
    let node = open(&dir, config()).await;
    write(&node.log(0), 1, "aborted").await;
    write(&node.log(0), 2, "open").await;
    end(&node.log(0), 1, 0, Abort).await;
    node.kill();
    let node = open(&dir, config()).await;
    let log = node.log(0);
    assert_eq!(log.positions().last_stable, offset(0), "never guessed");
    assert_eq!(
        log.producer_transactions(ProducerId(1)),
        Err(AppendError::Busy)
    );
    assert!(keys(&log, 0).await.is_empty());
    assert_eq!(log.positions().last_stable, offset(1));
    let known = log.producer_transactions(ProducerId(1)).unwrap();
    assert_eq!(known.last_decision.map(|it| it.offset), Some(offset(2)));
    end(&log, 2, 0, Commit).await;
    assert_eq!(keys(&log, 0).await, ["open"]);
    node.close().await;
});

both_backends!(a_marker_fences_older_epochs, |dir| async move {
    let node = open(&dir, config()).await;
    let log = node.log(0);
    let send = async |epoch, sequence, is_transactional| {
        let appended = append(&log, &data(1, epoch, sequence, "k", is_transactional)).await;
        appended.map(|appended| appended.duplicate)
    };
    assert_eq!(send(0, 0, true).await, Ok(Duplicate::No));
    let producer = ProducerId(1);
    assert_eq!(
        send(0, 1, false).await,
        Err(AppendError::TransactionOpen { producer })
    );
    end(&log, 1, 0, Commit).await;
    assert_eq!(send(0, 0, true).await, Ok(Duplicate::Yes));
    assert_eq!(send(0, 1, true).await, Ok(Duplicate::No));
    end(&log, 1, 1, Abort).await;
    let fenced = send(0, 2, true).await;
    assert!(matches!(
        fenced,
        Err(AppendError::InvalidProducerEpoch { .. })
    ));
    let skipped = send(1, 2, true).await;
    assert!(matches!(
        skipped,
        Err(AppendError::OutOfOrderSequence { .. })
    ));
    assert_eq!(send(1, 0, true).await, Ok(Duplicate::No));
    let active = log.producers().await.unwrap();
    assert_eq!(active[0].transaction_start, Some(offset(4)));
    // A producer that has only a marker may have had batches that the log has forgotten.
    end(&log, 2, 5, Abort).await;
    let continued = append(&log, &data(2, 5, 100, "k", true)).await;
    assert_eq!(continued.unwrap().duplicate, Duplicate::No);
    drop(log);
    node.close().await;
});

both_backends!(an_open_transaction_keeps_its_producer, check_eviction);

async fn check_eviction(dir: PathBuf) {
    let options = StoreOptions {
        producers_max: 2,
        ..tiny_options()
    };
    let node = Node::open_with(&dir, options, 1, config()).await.unwrap();
    let (log, first) = (node.log(0), data(0, 0, 0, "k", true));
    append(&log, &first).await.unwrap();
    for id in 1..10 {
        append(&log, &data(id, 0, 0, "k", false)).await.unwrap();
    }
    assert_eq!(
        append(&log, &first).await.unwrap().duplicate,
        Duplicate::Yes
    );
    assert_eq!(log.producers().await.unwrap().len(), 3);
    node.close().await;
}

both_backends!(a_transaction_is_synced_with_os_durability, check_sync);

async fn check_sync(dir: PathBuf) {
    let config = LogConfig {
        durability: Durability::Os,
        ..config()
    };
    let node = open(&dir, config).await;
    let log = node.log(0);
    start_spooling(&log).await;
    let next = offset(write(&log, 1, "k").await + 1);
    log.acknowledged_to(next).await.unwrap();
    assert_eq!(log.positions().durable, next);
    node.close().await;
}

#[test]
fn only_plain_batches_with_the_prefix_skip_the_sync() {
    runtime::testing::on_sim("prefix", |dir| async move {
        let node = open(&dir, config()).await;
        let log = node.log(0);
        let is_synced = async |end| {
            log.acknowledged_to(end).await.unwrap();
            log.positions().durable >= end
        };
        log.set_config(LogConfig {
            durability: Durability::Os,
            ..config()
        });
        start_spooling(&log).await;
        log.set_config(config());
        let in_flight = append(&log, &data(1, 0, 0, "other", false)).await.unwrap();
        log.set_config(LogConfig {
            durability: Durability::OsForKeys(*b"ab"),
            ..config()
        });
        assert!(is_synced(in_flight.end).await);
        for (id, key, want) in [(2, "abc", false), (3, "acb", true), (4, "ab", false)] {
            let appended = append(&log, &data(id, 0, 0, key, false)).await.unwrap();
            assert_eq!(is_synced(appended.end).await, want, "{key}");
        }
        assert!(is_synced(offset(write(&log, 5, "abc").await + 1)).await);
        node.close().await;
    });
}

both_backends!(retention_stops_at_an_open_transaction, |dir| async move {
    let config = LogConfig {
        retention_size: Some(ByteCount(1)),
        ..small_segments(ByteCount(500))
    };
    let node = open(&dir, config).await;
    let log = node.log(0);
    for id in [1, 2, 1, 2] {
        write(&log, id, "k").await;
    }
    end(&log, 1, 0, Commit).await;
    log.apply_retention(NOW).await.unwrap();
    assert_eq!(log.positions().start, offset(1));
    // DeleteRecords may pass it, and the remainder is still hidden after the abort.
    log.delete_prefix(offset(2)).await.unwrap();
    assert_eq!(log.positions().last_stable, offset(2));
    end(&log, 2, 0, Abort).await;
    assert_eq!(consume(&log, 2, 1).await.unwrap(), [(2, "k".to_owned())]);
    node.close().await;
});

both_backends!(
    compaction_removes_aborted_records_then_markers,
    check_compaction
);

async fn check_compaction(dir: PathBuf) {
    let node = open(&dir, compacted(ByteCount(500))).await;
    let log = node.log(0);
    write(&log, 1, "k").await;
    end(&log, 1, 0, Commit).await;
    write(&log, 1, "k").await;
    end(&log, 1, 0, Abort).await;
    for round in 0..3 {
        for _ in 0..8 {
            write(&log, 1, "other").await;
            end(&log, 1, 0, Commit).await;
        }
        compact(&node, NOW.0 + round * 1_000_000).await;
    }
    let limits = ReadLimits {
        size_max: ByteCount::mib(1),
        until: offset(4),
        first_batch: FirstBatch::Whole,
    };
    let read = log
        .read_committed(offset(0), limits, ByteCount::mib(1))
        .await;
    let (read, aborted) = read.unwrap();
    let left = stored(&bytes_of(read.chunks).await);
    let left: Vec<_> = left.iter().map(|batch| batch.first.get()).collect();
    assert_eq!((left, aborted), (vec![0, 1], vec![]));
    assert!(log.tombstones_removed() >= offset(4));
    assert_eq!(consume(&log, 0, 1).await.unwrap()[0], (0, "k".to_owned()));
    node.close().await;
}

both_backends!(
    a_damaged_marker_blocks_its_records_until_the_repair,
    |dir| async move {
        let node = open(&dir, config()).await;
        for log in [node.log(0), node.log(1)] {
            write(&log, 1, "before").await;
            end(&log, 1, 0, Commit).await;
            write(&log, 2, "aborted").await;
            end(&log, 2, 0, Abort).await;
            write(&log, 2, "after").await;
            end(&log, 2, 0, Commit).await;
        }
        let batches = read_all(&node.log(0)).await;
        let position: usize = batches[..3].iter().map(|it| 61 + it.body.len()).sum();
        node.close().await;
        remove_files(&dir, |name| name.contains("snapshot")).await;
        flip(&only_segment(&dir, 0), ByteCount::from(position + 68).0).await;
        let node = open(&dir, config()).await;
        let (log, other) = (node.log(0), node.log(1));
        let blocked = consume(&log, 2, 1).await;
        assert!(
            matches!(blocked, Err(ReadError::Corrupt { .. })),
            "{blocked:?}"
        );
        assert_eq!(keys(&log, 4).await, ["after"]);
        let find = async |from, until| found_in(&other, from, until).await;
        log.repair(offset(0), find).await.unwrap();
        assert_eq!(keys(&log, 0).await, ["before", "after"]);
        node.close().await;
    }
);

/// Gives both replicas a committed transaction whose marker is at offset 1, and two more. Damages
/// that marker in log 0, and removes the snapshots so that the next load finds the damage.
async fn with_damaged_marker(dir: &Path, start: i64) -> Node {
    let node = open(dir, config()).await;
    for log in [node.log(0), node.log(1)] {
        for (id, key, result) in [(1, "a", Commit), (2, "b", Abort), (2, "c", Commit)] {
            write(&log, id, key).await;
            end(&log, id, 0, result).await;
        }
    }
    let position = 61 + read_all(&node.log(0)).await[0].body.len();
    for log in [node.log(0), node.log(1)] {
        log.delete_prefix(offset(start)).await.unwrap();
    }
    node.close().await;
    remove_files(dir, |name| name.contains("snapshot")).await;
    flip(&only_segment(dir, 0), ByteCount::from(position + 68).0).await;
    let node = open(dir, config()).await;
    node.log(0).load_transactions().await.unwrap();
    node
}

async fn repair_first_segment(node: &Node) {
    let other = node.log(1);
    let find = async |from, until| found_in(&other, from, until).await;
    node.log(0).repair(offset(0), find).await.unwrap();
}

both_backends!(
    a_marker_that_is_lost_below_the_log_start_leaves_no_transaction_open,
    |dir| async move {
        let node = with_damaged_marker(&dir, 2).await;
        repair_first_segment(&node).await;
        assert_eq!(node.log(0).positions().last_stable, offset(6));
        assert_eq!(keys(&node.log(0), 2).await, ["c"]);
        node.close().await;
        remove_files(&dir, |name| name.contains("snapshot")).await;
        let node = open(&dir, config()).await;
        assert_eq!(keys(&node.log(0), 2).await, ["c"]);
        assert_eq!(node.log(0).positions().last_stable, offset(6));
        node.close().await;
    }
);

/// Like [`with_damaged_marker`], but restarts once more, so that a snapshot remembers the damage.
async fn with_damage_in_snapshot(dir: &Path) -> Node {
    let node = with_damaged_marker(dir, 0).await;
    end(&node.log(0), 3, 0, Commit).await;
    node.close().await;
    open(dir, config()).await
}

both_backends!(
    a_crash_after_a_repair_does_not_bring_the_damage_back,
    |dir| async move {
        let node = with_damage_in_snapshot(&dir).await;
        node.log(0).load_transactions().await.unwrap();
        repair_first_segment(&node).await;
        node.kill();
        let node = open(&dir, config()).await;
        assert_eq!(keys(&node.log(0), 0).await, ["a", "c"]);
        node.close().await;
    }
);

both_backends!(
    a_replica_reports_the_damage_that_its_snapshot_remembers,
    |dir| async move {
        let node = with_damage_in_snapshot(&dir).await;
        let log = node.log(0);
        log.set_watermark(Watermark::Replicated);
        log.load_transactions().await.unwrap();
        assert_eq!(log.damaged_segments(), [offset(0)]);
        node.close().await;
    }
);

/// Gives both replicas `plain` batches of producer 9, two to a segment, and then three segments:
/// an aborted record and a plain one, the marker between two plain ones, and a last one. Log 0
/// starts after producer 9's batches. It lacks its `.aborted` files, and nothing has noticed that
/// the batch after the aborted record is damaged.
async fn with_unnoticed_damage(dir: &Path, plain: i32) -> Node {
    let node = open(dir, small_segments(ByteCount(1_000))).await;
    for log in [node.log(0), node.log(1)] {
        for sequence in 0..plain {
            append_durably(&log, &data(9, 0, sequence, "p", false)).await;
        }
        write(&log, 1, "b").await;
        for (sequence, key) in (0..).zip(["w", "x", "y", "z"]) {
            if key == "y" {
                end(&log, 1, 0, Abort).await;
            }
            append_durably(&log, &data(2, 0, sequence, key, false)).await;
        }
    }
    let position = 61 + read_all(&node.log(0)).await[0].body.len();
    let start = offset(plain.into());
    node.log(0).delete_prefix(start).await.unwrap();
    node.close().await;
    remove_files(dir, |name| name.contains("aborted")).await;
    let segment = only_segment(dir, 0).with_file_name(format!("{plain:020}.log"));
    flip(&segment, ByteCount::from(position + 68).0).await;
    let node = open(dir, small_segments(ByteCount(1_000))).await;
    node.log(0).load_transactions().await.unwrap();
    node
}

both_backends!(
    a_crash_after_a_repair_keeps_the_producers_of_deleted_segments,
    |dir| async move {
        let node = with_unnoticed_damage(&dir, 2).await;
        assert!(consume(&node.log(0), 2, 2_000).await.is_err());
        let other = node.log(1);
        let find = async |from, until| found_in(&other, from, until).await;
        node.log(0).repair(offset(2), find).await.unwrap();
        drop(other);
        node.kill();
        let node = open(&dir, config()).await;
        assert_eq!(keys(&node.log(0), 2).await, ["w", "x", "y", "z"]);
        let retry = append(&node.log(0), &data(9, 0, 1, "p", false)).await;
        assert_eq!(retry.unwrap().duplicate, Duplicate::Yes);
        node.close().await;
    }
);

both_backends!(
    a_truncation_past_unnoticed_damage_does_not_expose_an_aborted_record,
    |dir| async move {
        let node = with_unnoticed_damage(&dir, 0).await;
        node.log(0).truncate(offset(4)).await.unwrap();
        append_durably(&node.log(0), &data(3, 0, 0, "n", false)).await;
        node.close().await;
        let node = open(&dir, config()).await;
        node.log(0).load_transactions().await.unwrap();
        repair_first_segment(&node).await;
        assert_eq!(keys(&node.log(0), 0).await, ["w", "x", "n"]);
        node.close().await;
    }
);

both_backends!(
    a_replica_reports_the_damage_that_a_truncation_finds,
    |dir| async move {
        let node = with_unnoticed_damage(&dir, 0).await;
        let log = node.log(0);
        log.set_watermark(Watermark::Replicated);
        assert_eq!(log.damaged_segments(), []);
        log.truncate(offset(4)).await.unwrap();
        assert_eq!(log.damaged_segments(), [offset(0)]);
        node.close().await;
    }
);

both_backends!(
    only_logs_with_transactions_get_aborted_files,
    |dir| async move {
        for (case, is_transactional, expected) in [("a", false, 0), ("b", true, 2)] {
            let dir = dir.join(case);
            let node = open(&dir, small_segments(ByteCount(500))).await;
            for sequence in 0..3 {
                append_durably(&node.log(0), &data(1, 0, sequence, "k", is_transactional)).await;
            }
            node.close().await;
            assert_eq!(
                remove_files(&dir, |name| name.contains("aborted")).await,
                expected
            );
        }
    }
);

mod mutants {
    use runtime::testing::on_sim;
    use storage::mutants::{Mutant, choose};

    use super::*;

    #[test]
    fn each_is_caught() {
        let histories: fn() = || on_sim("histories", check_histories);
        let copies: fn() = || on_sim("copies", check_copies);
        let cases: [(Mutant, fn()); 10] = [
            (Mutant::CompactedTransactionReopened, copies),
            (Mutant::CopiedTransactionReopened, copies),
            (Mutant::GapKeepsSequences, copies),
            (Mutant::StableBeforeMarkerCommitted, histories),
            (Mutant::MissingSummaryIsEmpty, histories),
            (Mutant::TruncatedMarkerStillEnds, histories),
            (Mutant::OpenProducerEvicted, || {
                on_sim("eviction", check_eviction);
            }),
            (Mutant::AbortedKeyMapped, || {
                on_sim("compaction", check_compaction);
            }),
            (Mutant::TransactionNotSynced, || on_sim("sync", check_sync)),
            (Mutant::CompactedTransactionReopened, || {
                on_sim("reopened", crate::aborted::check_removed_marker);
            }),
        ];
        for (mutant, check) in cases {
            #[expect(clippy::disallowed_methods, reason = "a mutant is chosen for a thread")]
            let run = std::thread::spawn(move || {
                choose(Some(mutant));
                check();
            });
            assert!(run.join().is_err(), "{mutant:?} was not caught");
        }
    }
}
