//! Shared test helpers: a single-shard node, batch builders and readers.

use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use record::{
    Batch, BatchBuilder, Batches, CheckedBatch, Compression, Header, NewRecord, Producer,
};
use runtime::{AlignedBuffer, BlockingWork, Chunk, File, OpenMode};
use storage::{
    AppendContext, AppendError, Appended, DataDir, Error, FirstBatch, FirstSequence, KnownLogs,
    Log, LogConfig, LogId, OpenLog, ReadError, ReadLimits, ShardStore, StoreOptions,
    replay_journals,
};
use types::{
    ByteCount, Incarnation, LeaderEpoch, NodeId, Offset, PartitionIndex, ShardId, TimestampMs,
    TopicId, TopicPartition,
};

pub(crate) const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// Returns small limits, so that the journal wraps around and caches evict frequently.
pub(crate) fn tiny_options() -> StoreOptions {
    StoreOptions {
        journal_file_size: ByteCount::kib(256),
        journal_file_size_max: ByteCount::kib(256),
        journal_size_max: ByteCount::mib(1),
        tail_size_max: ByteCount::mib(1),
        // Most tests are about what the disk has. The others use `with_cache`.
        cache_size: ByteCount::ZERO,
        open_files_max: 16,
        index_cache_size_max: ByteCount::kib(64),
        read_buffers_max: ByteCount::mib(6),
        aborted_size_max: ByteCount::mib(1),
        reserve_size: ByteCount::kib(64),
        bytes_per_second_max: None,
        producer_expiry: Duration::from_hours(24),
        producers_max: 1_000,
        write_path_window: Some(Duration::from_millis(250)),
        ..StoreOptions::default()
    }
}

/// Like [`tiny_options`], with a reserve that covers several batches before it has to grow.
pub(crate) fn roomy_reserve() -> StoreOptions {
    StoreOptions {
        reserve_size: ByteCount::mib(1),
        ..tiny_options()
    }
}

pub(crate) fn with_cache(options: StoreOptions) -> StoreOptions {
    StoreOptions {
        cache_size: ByteCount::kib(256),
        ..options
    }
}

pub(crate) fn config() -> LogConfig {
    LogConfig::default()
}

pub(crate) fn small_segments(size: ByteCount) -> LogConfig {
    LogConfig {
        segment_size_max: size,
        ..LogConfig::default()
    }
}

pub(crate) fn log_id(number: u64) -> LogId {
    LogId {
        partition: TopicPartition {
            topic: TopicId([7; 16]),
            partition: PartitionIndex::new(i32::try_from(number).unwrap()).unwrap(),
        },
        incarnation: Incarnation(number + 1),
    }
}

/// Returns metadata that contains `logs` and has allocated more incarnations than any test uses.
pub(crate) fn known(logs: &[LogId]) -> KnownLogs {
    let unused = Incarnation(1 << 20)..Incarnation(u64::MAX);
    KnownLogs::new(logs.iter().copied(), vec![unused])
}

/// On a real disk, the machine's load would decide which path a test's batches take.
fn without_probes_of_real_disks(mut options: StoreOptions) -> StoreOptions {
    if runtime::io_backend().is_some() {
        options.write_path_window = options.write_path_window.map(|_| Duration::from_hours(1));
        options.syncs_per_second_max.get_or_insert(0);
    }
    options
}

/// A single-shard node, opened in the same order as a broker.
pub(crate) struct Node {
    pub(crate) dir: DataDir,
    pub(crate) store: ShardStore,
    pub(crate) blocking_work: BlockingWork,
    pub(crate) journal_file_size: ByteCount,
}

impl Node {
    pub(crate) async fn open(path: &Path, logs: u64) -> Self {
        Self::open_with(path, tiny_options(), logs, config())
            .await
            .unwrap()
    }

    pub(crate) async fn open_with(
        path: &Path,
        options: StoreOptions,
        logs: u64,
        config: LogConfig,
    ) -> Result<Self, Error> {
        let options = without_probes_of_real_disks(options);
        let journal_file_size = options.journal_file_size;
        let path = path.join("data");
        let dir = DataDir::open(&path, NodeId(1)).await?;
        let logs: Vec<LogId> = (0..logs).map(log_id).collect();
        let known = known(&logs);
        let journals = dir.read_journals().await?;
        let replayed = replay_journals(dir.layout(), &journals, &known).await?;
        dir.persist_ends(&replayed).await?;
        storage::tidy_findings(dir.layout(), &replayed).await;
        let open = |id: &LogId| OpenLog {
            id: *id,
            config,
            end: replayed.end_of(id.incarnation),
        };
        let logs = logs.iter().map(open).collect();
        let blocking_work = BlockingWork::new();
        let turn = blocking_work.clone();
        let store = ShardStore::open(dir.layout(), ShardId(0), options, logs, turn).await?;
        store.report_damage(&replayed);
        dir.record_journals().await?;
        dir.retire_journals(1).await?;
        dir.remove_deleted_logs(&known).await?;
        store.claim_reserve().await;
        Ok(Self {
            dir,
            store,
            blocking_work,
            journal_file_size,
        })
    }

    pub(crate) fn log(&self, number: u64) -> Rc<Log> {
        self.store.log(log_id(number).incarnation).unwrap()
    }

    /// Shuts down cleanly.
    pub(crate) async fn close(self) {
        self.store.close().await.unwrap();
        self.dir.close_clean().await.unwrap();
    }

    /// Like [`Self::close`], for a new node whose segment is damaged next.
    /// Until its journal has a second file, the next start would replay the first and undo the damage.
    pub(crate) async fn close_without_replay(self) {
        let size = 2 * self.journal_file_size.0;
        while self.store.metrics().journal_size_bytes < size {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        self.close().await;
    }

    /// Drops the node without flushing, like a killed process.
    pub(crate) fn kill(self) {
        drop(self);
        runtime::testing::finish_file_operations();
    }
}

/// Builds a batch with one record per timestamp. The values have `size` bytes and depend on `seed`.
pub(crate) fn batch_of(
    timestamps: &[i64],
    size: usize,
    seed: u64,
    producer: Option<Producer>,
) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some(producer) = producer {
        builder = builder.with_producer(producer);
    }
    for (index, &timestamp) in timestamps.iter().enumerate() {
        // Computing every byte would take most of the tests' time in a debug build.
        let period: Vec<u8> = (0..size.min(61 * 8))
            .map(|position| {
                let mixed = (seed + index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                mixed
                    .rotate_left(u32::try_from(position % 61).unwrap())
                    .to_le_bytes()[position % 8]
            })
            .collect();
        let value = period.repeat(size.div_ceil(61 * 8));
        let record = NewRecord {
            timestamp: TimestampMs(timestamp),
            key: None,
            value: Some(&value[..size]),
            // Without a header the batch would end in a zero, and losing its last byte would go
            // unnoticed.
            headers: &[Header {
                key: b"h",
                value: Some(b"!"),
            }],
        };
        builder.push(&record).unwrap();
    }
    builder.build().unwrap()
}

/// Builds a batch that is small when compressed but has one 6 MiB record per timestamp.
pub(crate) fn highly_compressed(timestamps: &[i64]) -> Bytes {
    let value = vec![7; 6 << 20];
    let mut builder = BatchBuilder::new(Compression::Zstd);
    for &timestamp in timestamps {
        let record = NewRecord {
            timestamp: TimestampMs(timestamp),
            key: None,
            value: Some(&value),
            headers: &[],
        };
        builder.push(&record).unwrap();
    }
    let written = builder.build().unwrap();
    assert!(written.len() < 10_000);
    written
}

/// Builds a batch of `count` records with values of `size` bytes.
pub(crate) fn batch(count: usize, size: usize, seed: u64) -> Bytes {
    batch_of(&vec![NOW.0; count], size, seed, None)
}

pub(crate) fn checked(bytes: &[u8]) -> CheckedBatch<'_> {
    record::check_stored(Batch::parse(bytes).unwrap()).unwrap()
}

pub(crate) fn context(log: &Log) -> AppendContext {
    AppendContext {
        now: NOW,
        leader_epoch: log.latest_epoch(),
        first_sequence: FirstSequence::Any,
    }
}

/// Appends like a broker, waiting while the log is busy.
pub(crate) async fn append(log: &Log, bytes: &[u8]) -> Result<Appended, AppendError> {
    loop {
        match log.append(&checked(bytes), context(log)) {
            Err(AppendError::Busy) => log.until_writable().await?,
            other => return other,
        }
    }
}

/// Appends and waits until the batch is durable.
pub(crate) async fn append_durably(log: &Log, bytes: &[u8]) -> Appended {
    let appended = append(log, bytes).await.unwrap();
    log.durable_to(appended.end).await.unwrap();
    appended
}

/// Appends until a log acknowledges batches before their sync, which needs its first frame and the spool's file.
/// Those batches are durable on return.
pub(crate) async fn start_spooling(log: &Log) {
    for _ in 0..1_000 {
        let end = append(log, &batch(1, 10, 0)).await.unwrap().end;
        log.acknowledged_to(end).await.unwrap();
        if log.positions().durable < end {
            return log.durable_to(end).await.unwrap();
        }
    }
    panic!("{log:?} acknowledges nothing before its sync");
}

/// Flips one bit of the byte at `position`.
pub(crate) async fn flip(path: &Path, position: u64) {
    let file = File::open(path, OpenMode::Existing).await.unwrap();
    let floor = position / 4096 * 4096;
    let block = file.read_at(floor, 4096).await.unwrap();
    let mut buffer = AlignedBuffer::zeroed(4096);
    buffer[..block.len()].copy_from_slice(&block);
    buffer[usize::try_from(position - floor).unwrap()] ^= 0x40;
    let size = file.size().await.unwrap();
    file.write_at_synced(buffer, floor).await.unwrap();
    file.set_len(size).await.unwrap();
    file.sync_data().await.unwrap();
    file.close().await.unwrap();
}

pub(crate) async fn bytes_of(chunks: Vec<Chunk>) -> Vec<u8> {
    let mut all = Vec::new();
    for chunk in chunks {
        match chunk {
            Chunk::Memory(bytes) => all.extend_from_slice(&bytes),
            Chunk::File {
                reader,
                position,
                length,
            } => {
                let length = usize::try_from(length).unwrap();
                let bytes = reader.read_at(position, length).await.unwrap();
                assert_eq!(bytes.len(), length);
                all.extend_from_slice(&bytes);
            }
        }
    }
    all
}

/// The parts of a stored batch that tests compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) first: Offset,
    pub(crate) end: Offset,
    pub(crate) epoch: i32,
    pub(crate) crc: u32,
    pub(crate) body: Vec<u8>,
}

pub(crate) fn stored(bytes: &[u8]) -> Vec<Stored> {
    let mut batches = Batches::new(bytes);
    let mut all = Vec::new();
    for batch in &mut batches {
        let checked = record::check_stored(batch.unwrap()).unwrap();
        all.push(Stored {
            first: checked.base_offset(),
            end: checked.end_offset(),
            epoch: checked.header().leader_epoch().unwrap().get(),
            crc: checked.header().crc(),
            body: checked.body().to_vec(),
        });
    }
    assert!(
        batches.remainder().is_empty(),
        "a read returns whole batches"
    );
    all
}

/// Reads from `from` to the durable end, `size` bytes at a time.
pub(crate) async fn read_from(
    log: &Log,
    from: Offset,
    size: u64,
) -> Result<Vec<Stored>, ReadError> {
    let until = log.positions().durable;
    let mut all = Vec::new();
    let mut next = from;
    while next < until {
        let limits = ReadLimits {
            size_max: ByteCount(size),
            until,
            first_batch: FirstBatch::Whole,
        };
        let result = log.read(next, limits).await?;
        let end = result.end.expect("a read below the end returns something");
        let bytes = bytes_of(result.chunks).await;
        assert_eq!(ByteCount::of(&bytes), result.size);
        let batches = stored(&bytes);
        assert_eq!(batches.last().unwrap().end, end);
        assert!(batches.first().unwrap().first <= next);
        all.extend(batches);
        next = end;
    }
    Ok(all)
}

pub(crate) async fn read_all(log: &Log) -> Vec<Stored> {
    let start = log.positions().start;
    let all = read_from(log, start, 64 * 1024).await.unwrap();
    for pair in all.windows(2) {
        assert_eq!(pair[0].end, pair[1].first, "no gap, no overlap");
    }
    all
}

pub(crate) fn offset(offset: i64) -> Offset {
    Offset::new(offset).unwrap()
}

pub(crate) fn epoch(epoch: i32) -> LeaderEpoch {
    LeaderEpoch::new(epoch).unwrap()
}

/// Polls `work` up to `waits` times, and returns its output if it completes.
pub(crate) async fn run_for<F: Future>(mut work: Pin<&mut F>, waits: u64) -> Option<F::Output> {
    for _ in 0..waits {
        let mut polled = false;
        let woken = std::future::poll_fn(|context| {
            if std::mem::replace(&mut polled, true) {
                return Poll::Ready(None);
            }
            work.as_mut().poll(context).map(Some)
        });
        let result = woken.await;
        if result.is_some() {
            return result;
        }
    }
    None
}
