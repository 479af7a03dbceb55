//! The stores of one process, opened in the same sequence of steps as in a broker.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use record::{Batch, BatchBuilder, Compression, NewRecord};
use runtime::{BlockingWork, Chunk, LocalQueue, Queue, TaskGroup};
use storage::{
    AppendContext, AppendError, CompactionLimits, Compactor, DataDir, Error, FirstBatch,
    FirstSequence, KnownLogs, Layout, Log, LogConfig, LogId, OpenLog, ReadError, ReadLimits,
    Replayed, ShardStore, StoreOptions, replay_journals,
};
use types::{
    ByteCount, Incarnation, LeaderEpoch, NodeId, Offset, PartitionIndex, ShardId, TimestampMs,
    TopicId, TopicPartition,
};

use super::model::Stored;
use crate::rng::Rng;

pub(super) const DIRECTORY: &str = "/data";

/// The file with which a store that shares syncs keeps earlier releases out.
pub(super) const OFFER_GUARD: &str = "journal-4294967294";

/// The size of a key map that is so small that some passes cannot cover the whole log.
pub(super) const FEW_KEYS: ByteCount = ByteCount(24 * 12);

const READ_SIZE: ByteCount = ByteCount::kib(64);

pub(super) fn log_id(number: u64) -> LogId {
    let index = i32::try_from(number).ok().and_then(PartitionIndex::new);
    LogId {
        partition: TopicPartition {
            topic: TopicId([7; 16]),
            partition: index.expect("there are few logs"),
        },
        incarnation: Incarnation(number + 1),
    }
}

pub(super) fn directory_of(number: u64) -> PathBuf {
    let logs = Path::new(DIRECTORY).join("logs");
    logs.join(log_id(number).directory_name())
}

pub(super) struct Stores {
    directory: DataDir,
    stores: Vec<ShardStore>,
}

/// Returns the metadata's view of which logs exist.
pub(super) fn known(logs: u64) -> KnownLogs {
    let unused = Incarnation(logs + 1)..Incarnation(u64::MAX);
    KnownLogs::new((0..logs).map(log_id), vec![unused])
}

/// Replays the journals as at startup. Returns each log's end offset, or `None` if no journal
/// mentions the log.
pub(super) async fn inspect(count: u16, logs: u64) -> Result<Vec<Option<Offset>>, Error> {
    let directory = DataDir::open(Path::new(DIRECTORY), NodeId(1)).await?;
    let replayed = replay(&directory, &known(logs), count).await?;
    let end = |number| replayed.end_of(log_id(number).incarnation);
    Ok((0..logs)
        .map(|number| end(number).map(|it| it.end()))
        .collect())
}

impl Stores {
    /// Opens `count` stores and distributes `logs` logs among them.
    pub(super) async fn open(
        count: u16,
        options: StoreOptions,
        logs: u64,
        config: LogConfig,
    ) -> Result<Self, Error> {
        let directory = DataDir::open(Path::new(DIRECTORY), NodeId(1)).await?;
        let known = known(logs);
        let replayed = replay(&directory, &known, count).await?;
        directory.persist_ends(&replayed).await?;
        // A broker's shards open their stores concurrently.
        let opening = TaskGroup::new();
        let opened = Rc::new(LocalQueue::new(usize::from(count)));
        for shard in 0..count {
            let mine = (0..logs).filter(|number| number % u64::from(count) == u64::from(shard));
            let open = |number| OpenLog {
                id: log_id(number),
                config,
                end: replayed.end_of(log_id(number).incarnation),
            };
            let logs = mine.map(open).collect();
            let (layout, opened) = (directory.layout().clone(), Rc::clone(&opened));
            opening.spawn(Queue::Latency, async move {
                let store = open_one(&layout, ShardId(shard), options, logs).await;
                let pushed = opened.try_push((shard, store));
                assert!(pushed.is_ok(), "the queue has capacity for every store");
            });
        }
        let mut stores = BTreeMap::new();
        for _ in 0..count {
            let (shard, store) = opened.pop().await.expect("the queue is never closed");
            stores.insert(shard, store?);
        }
        directory.record_journals().await?;
        directory.retire_journals(count).await?;
        directory.remove_deleted_logs(&known).await?;
        runtime::join_all(stores.values().map(ShardStore::claim_reserve).collect()).await;
        let stores = stores.into_values().collect();
        Ok(Self { directory, stores })
    }

    /// Runs startup with metadata that lacks one log, then moves that log back as if the metadata
    /// had been recovered.
    pub(super) async fn lose_and_find(number: u64, logs: u64) -> Result<(), Error> {
        let root = Path::new(DIRECTORY);
        let directory = DataDir::open(root, NodeId(1)).await?;
        let lost = log_id(number);
        let others = (0..logs).map(log_id).filter(|id| *id != lost);
        let unused = lost.incarnation..Incarnation(lost.incarnation.0 + 1);
        let mut known = KnownLogs::new(others, vec![unused]);
        directory.scan_logs(&mut known).await?;
        let replayed = replay(&directory, &known, 1).await?;
        directory.persist_ends(&replayed).await?;
        directory.set_unknown_aside(&known, &replayed).await?;
        directory.remove_deleted_logs(&known).await?;
        put_back().await;
        Ok(())
    }

    pub(super) fn log(&self, number: u64) -> Rc<Log> {
        let id = log_id(number);
        let found = self
            .stores
            .iter()
            .find_map(|store| store.log(id.incarnation));
        found.expect("every log belongs to a store")
    }

    /// Creates a compactor for each store.
    pub(super) fn compactors(&self, keys_size_max: ByteCount, rng: &mut Rng) -> Vec<Compactor> {
        let limits = CompactionLimits {
            keys_size_max,
            // A slow pass overlaps more deletions, truncations and repairs.
            bytes_per_second: rng.pick(&[None, Some(100_000), Some(1_000_000)]),
        };
        let stores = self.stores.iter().cloned();
        stores.map(|store| Compactor::new(store, limits)).collect()
    }

    /// Returns whether any store is offline.
    pub(super) fn is_offline(&self) -> bool {
        self.stores.iter().any(|store| store.offline().is_some())
    }

    pub(super) fn has_cache(&self) -> bool {
        self.stores.iter().any(|it| it.metrics().cache.limit > 0)
    }

    pub(super) fn is_full(&self) -> bool {
        self.stores.iter().any(ShardStore::is_full)
    }

    /// Closes the stores and marks the shutdown as clean.
    pub(super) async fn close(self) -> Result<(), Error> {
        for store in &self.stores {
            store.close().await?;
        }
        self.directory.close_clean().await
    }
}

/// Moves back the logs that a start with incomplete metadata set aside, even if that start was
/// interrupted.
pub(super) async fn put_back() {
    let root = Path::new(DIRECTORY);
    let (logs, unknown) = (root.join("logs"), root.join(storage::UNKNOWN_LOGS));
    let put_back = async {
        // A crash may have left a log in `logs/` under the name that replay gave it.
        for directory in [&unknown, &logs] {
            if !runtime::exists(directory).await? {
                continue;
            }
            let mut has_moved = false;
            for entry in runtime::list_dir(directory).await? {
                // The journal identifies logs only by incarnation, so that is the only reliable
                // part of the name.
                let incarnation = entry.name.rsplit('-').next();
                let incarnation = incarnation.and_then(|digits| digits.parse::<u64>().ok());
                let number = incarnation.expect("logs are named for their incarnation") - 1;
                let (path, target) = (directory.join(&entry.name), directory_of(number));
                if path != target && !runtime::exists(&target).await? {
                    runtime::rename(&path, &target).await?;
                    has_moved = true;
                }
            }
            if has_moved || *directory == unknown {
                runtime::sync_dir(&logs).await?;
                runtime::sync_dir(directory).await?;
            }
        }
        Ok(())
    };
    let done: std::io::Result<()> = put_back.await;
    done.expect("nothing fails before the workload begins");
}

async fn open_one(
    layout: &Layout,
    shard: ShardId,
    options: StoreOptions,
    logs: Vec<OpenLog>,
) -> Result<ShardStore, Error> {
    ShardStore::open(layout, shard, options, logs, BlockingWork::new()).await
}

/// Replays the existing journals, distributed as they would be among `count` shards.
pub(super) async fn replay(
    directory: &DataDir,
    known: &KnownLogs,
    count: u16,
) -> Result<Replayed, Error> {
    let journals = directory.read_journals().await?;
    let mut replayed = Replayed::default();
    for shard in 0..count {
        let mut mine = journals.clone();
        mine.retain(|journal| journal.shard().0 % count == shard);
        replayed.merge(replay_journals(directory.layout(), &mine, known).await?);
    }
    Ok(replayed)
}

/// Appends a batch with one random value of up to `size_max` bytes, and returns its checksum.
pub(super) async fn append_random(
    log: &Log,
    size_max: u64,
    rng: &mut Rng,
) -> Result<u32, AppendError> {
    append_value(log, &random_value(size_max, rng)).await
}

pub(super) fn random_value(size_max: u64, rng: &mut Rng) -> Vec<u8> {
    let word = rng.next_u64().to_le_bytes();
    word.repeat(ByteCount(rng.between(1, size_max / 8)).as_usize())
}

/// Appends a batch with one value, and returns its checksum.
pub(super) async fn append_value(log: &Log, value: &[u8]) -> Result<u32, AppendError> {
    let now = runtime::wall_clock();
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: now,
        key: None,
        value: Some(value),
        headers: &[],
    };
    builder.push(&record).expect("the record is small");
    let bytes = builder.build().expect("the batch has a record");
    let batch = Batch::parse(&bytes)
        .ok()
        .and_then(|it| record::check_stored(it).ok());
    let batch = batch.expect("the batch was just built");
    let context = AppendContext {
        now,
        leader_epoch: LeaderEpoch::ZERO,
        first_sequence: FirstSequence::Any,
    };
    while let Err(error) = log.append(&batch, context) {
        if error != AppendError::Busy {
            return Err(error);
        }
        log.until_writable().await?;
    }
    Ok(batch.header().crc())
}

/// Reads and validates the batches in `from..until`. Returns `Ok(None)` if the log is offline or
/// the disk fails.
///
/// With `may_fail`, a corrupt or unreadable segment ends the read instead of failing it.
pub(super) async fn read(
    log: &Log,
    from: Offset,
    until: Offset,
    has_gaps: bool,
    may_fail: bool,
) -> Result<Option<Vec<Stored>>, String> {
    let mut found: Vec<Stored> = Vec::new();
    let mut next = from;
    while next < until {
        let limits = ReadLimits {
            size_max: READ_SIZE,
            until,
            first_batch: FirstBatch::Whole,
        };
        let result = match log.read(next, limits).await {
            Ok(result) => result,
            Err(ReadError::Corrupt { .. } | ReadError::Io(_)) if may_fail => break,
            Err(ReadError::Offline(_) | ReadError::Io(_)) => return Ok(None),
            Err(error) => return Err(format!("cannot be read from {next}: {error}")),
        };
        let result_end = result.end;
        let Some(bytes) = gather(result.chunks).await else {
            return Ok(None);
        };
        take_batches(&bytes, has_gaps, &mut found)?;
        next = match result_end {
            Some(end) => end,
            // A truncation into a gap has left no batch before the log end offset.
            None if has_gaps => break,
            None => return Err(format!("returned nothing from {next} below {until}")),
        };
    }
    Ok(Some(found))
}

/// Concatenates the chunks. Returns `None` if the disk fails.
pub(super) async fn gather(chunks: Vec<Chunk>) -> Option<Vec<u8>> {
    let mut all = Vec::new();
    for chunk in chunks {
        match chunk {
            Chunk::Memory(bytes) => all.extend_from_slice(&bytes),
            Chunk::File {
                reader,
                position,
                length,
            } => {
                let length = usize::try_from(length).expect("a chunk fits in memory");
                all.extend_from_slice(&reader.read_at(position, length).await.ok()?);
            }
        }
    }
    Some(all)
}

fn take_batches(bytes: &[u8], has_gaps: bool, found: &mut Vec<Stored>) -> Result<(), String> {
    let mut batches = record::Batches::new(bytes);
    for batch in &mut batches {
        let batch = batch.map_err(|error| error.to_string())?;
        let batch = record::check_stored(batch).map_err(|error| error.to_string())?;
        if batch.header().record_count() == 0 && batch.max_timestamp() == TimestampMs::NONE {
            // Skip the empty batch with which a repair fills a gap.
            continue;
        }
        let stored = Stored::read(&batch);
        let has_gap = |last: &Stored| last.end != stored.first;
        if !has_gaps && found.last().is_some_and(has_gap) {
            return Err(format!("has a gap before {stored:?}"));
        }
        found.push(stored);
    }
    match batches.remainder().len() {
        0 => Ok(()),
        size => Err(format!("returned a partial batch of {size} bytes")),
    }
}
