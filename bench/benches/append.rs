//! Durable appends on the real kernel, with one shard and 256 outstanding appends. Each append is
//! acknowledged after the journal sync. The single-partition result is the baseline for 1,000
//! partitions.
//!
//! Data is written to `RIVERRUN_TEST_DIR` or the system's temporary directory, so the results
//! depend on that file system. Inputs are named by batch size in bytes and partition count.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use record::{Batch, BatchBuilder, Compression, NewRecord};
use runtime::{BlockingWork, LaunchOptions, Mesh, Queue, TaskGroup};
use storage::{
    AppendContext, AppendError, DataDir, FirstBatch, FirstSequence, KnownLogs, Log, LogConfig,
    LogId, OpenLog, ReadLimits, ShardStore, StoreOptions, replay_journals,
};
use types::{
    ByteCount, Incarnation, LeaderEpoch, NodeId, Offset, PartitionIndex, ShardId, TimestampMs,
    TopicId, TopicPartition,
};

const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// The number of concurrent appends.
const OUTSTANDING: u64 = 256;

/// Appends per iteration. This is enough to wrap the ring and to trigger checkpoints.
const ITERATION: u64 = 16_384;

/// Batch size in bytes, and number of partitions.
const SHAPES: [(usize, u32); 5] = [
    (1 << 10, 1),
    (1 << 10, 16),
    (1 << 10, 1_000),
    (16 << 10, 1),
    (16 << 10, 1_000),
];

fn batch(size: usize) -> Bytes {
    let value = vec![b'x'; size - 61 - 10];
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: NOW,
        key: None,
        value: Some(&value),
        headers: &[],
    };
    builder.push(&record).expect("one record fits a batch");
    builder.build().expect("a batch of one record can be built")
}

fn log_id(number: u32) -> LogId {
    let partition = i32::try_from(number).ok().and_then(PartitionIndex::new);
    LogId {
        partition: TopicPartition {
            topic: TopicId([1; 16]),
            partition: partition.expect("the partition index is in range"),
        },
        incarnation: Incarnation(u64::from(number) + 1),
    }
}

async fn open(path: &Path, partitions: u32) -> (DataDir, ShardStore, Vec<Rc<Log>>) {
    let dir = DataDir::open(path, NodeId(1))
        .await
        .expect("a new directory opens");
    let logs = (0..partitions).map(|number| OpenLog {
        id: log_id(number),
        config: LogConfig::default(),
        end: None,
    });
    let logs: Vec<OpenLog> = logs.collect();
    let ids: Vec<Incarnation> = logs.iter().map(|log| log.id.incarnation).collect();
    let options = StoreOptions::default();
    let store = ShardStore::open(dir.layout(), ShardId(0), options, logs, BlockingWork::new())
        .await
        .expect("a new store opens");
    let handles = ids
        .iter()
        .map(|id| store.log(*id).expect("the log is open"));
    let handles = handles.collect();
    (dir, store, handles)
}

/// Appends one batch at a time and waits for each acknowledgement, until `left` reaches zero.
async fn append_loop(logs: Rc<Vec<Rc<Log>>>, bytes: Bytes, left: Rc<Cell<u64>>) {
    let batch = Batch::parse(&bytes).expect("the batch is valid");
    let checked = record::check_stored(batch).expect("the batch is valid");
    let context = AppendContext {
        now: NOW,
        leader_epoch: LeaderEpoch::ZERO,
        first_sequence: FirstSequence::Any,
    };
    loop {
        let number = left.get();
        if number == 0 {
            return;
        }
        left.set(number - 1);
        let index = usize::try_from(number).expect("usize has 64 bits") % logs.len();
        let log = &logs[index];
        let appended = loop {
            match log.append(&checked, context) {
                Err(AppendError::Busy) => log.until_writable().await.expect("the store is online"),
                other => break other.expect("the batch is accepted"),
            }
        };
        let acknowledged = log.acknowledged_to(appended.end).await;
        acknowledged.expect("the store is online");
    }
}

/// Runs `count` appends on a fresh store and returns the time they took.
fn appends(path: PathBuf, size: usize, partitions: u32, count: u64) -> Duration {
    let elapsed = Arc::new(Mutex::new(Duration::ZERO));
    let result = Arc::clone(&elapsed);
    let main = move |_mesh: Mesh<(), ()>| {
        let (path, result) = (path.clone(), Arc::clone(&result));
        async move {
            let (_dir, store, logs) = open(&path, partitions).await;
            let logs = Rc::new(logs);
            let bytes = batch(size);
            // Append to every partition once, so that file creation is not measured.
            let warm = Rc::new(Cell::new(u64::from(partitions)));
            append_loop(Rc::clone(&logs), bytes.clone(), warm).await;
            let left = Rc::new(Cell::new(count));
            let group = TaskGroup::new();
            let began = runtime::now();
            for _ in 0..OUTSTANDING {
                let append_loop = append_loop(Rc::clone(&logs), bytes.clone(), Rc::clone(&left));
                group.spawn(Queue::Latency, append_loop);
            }
            group.join_all().await;
            let elapsed = runtime::now().since(began);
            *result.lock().expect("the mutex is not poisoned") = elapsed;
            if std::env::var_os("RIVERRUN_BENCH_METRICS").is_some() {
                let metrics = store.metrics();
                eprintln!("{count} appends in {elapsed:?}: {metrics:?}");
            }
            store.close().await.expect("the store is online");
        }
    };
    runtime::launch(&LaunchOptions::default(), main).expect("the shard runs to completion");
    *elapsed.lock().expect("the mutex is not poisoned")
}

fn durable_appends(criterion: &mut Criterion) {
    let base = std::env::var_os("RIVERRUN_TEST_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let path = base.join(format!("riverrun-bench-{}", std::process::id()));
    let mut group = criterion.benchmark_group("append_durably");
    group.sample_size(10);
    for (size, partitions) in SHAPES {
        group.throughput(Throughput::Elements(ITERATION));
        let id = BenchmarkId::new(format!("{size}"), partitions);
        group.bench_function(id, |bencher| {
            bencher.iter_custom(|count| {
                let elapsed = appends(path.clone(), size, partitions, count * ITERATION);
                if let Err(error) = std::fs::remove_dir_all(&path) {
                    eprintln!("cannot remove the directory: {error}");
                }
                elapsed
            });
        });
    }
    group.finish();
}

/// The number of consumers that read after a restart.
const CONSUMERS: usize = 16;

/// Reads the last batch of each log.
async fn read_last(logs: Vec<Rc<Log>>) {
    for log in logs {
        let end = log.positions().end;
        let last = Offset::new(end.get() - 1).expect("every log has a batch");
        let limits = ReadLimits {
            size_max: ByteCount::kib(64),
            until: end,
            first_batch: FirstBatch::Whole,
        };
        let read = log
            .read(last, limits)
            .await
            .expect("the last batch is readable");
        assert_eq!(read.end, Some(end));
    }
}

/// Kills a shard with 1,000 active partitions and times the restart, up to the point where every
/// log is open and its last batch has been read.
fn restart(criterion: &mut Criterion) {
    let base = std::env::var_os("RIVERRUN_TEST_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let path = base.join(format!("riverrun-bench-{}", std::process::id()));
    let mut group = criterion.benchmark_group("restart_after_kill");
    group.sample_size(10);
    group.bench_function(BenchmarkId::new("partitions", PARTITIONS), |bencher| {
        bencher.iter_custom(|count| {
            let mut sum = Duration::ZERO;
            for _ in 0..count {
                kill_after(path.clone(), RESTART_APPENDS);
                sum += start(path.clone());
            }
            sum
        });
    });
    group.finish();
    if let Err(error) = std::fs::remove_dir_all(&path) {
        eprintln!("cannot remove the directory: {error}");
    }
}

/// The number of partitions in the restart benchmark.
const PARTITIONS: u32 = 1_000;

/// The number of 1 KiB appends before each kill. Together they exceed the size of the ring.
const RESTART_APPENDS: u64 = 100_000;

async fn reopen(path: &Path) -> (DataDir, ShardStore, Vec<Rc<Log>>) {
    let dir = DataDir::open(path, NodeId(1))
        .await
        .expect("the directory opens");
    let ids = (0..PARTITIONS).map(log_id);
    let known = KnownLogs::new(ids.clone(), Vec::new());
    let journals = dir
        .read_journals()
        .await
        .expect("the directory can be listed");
    let replayed = replay_journals(dir.layout(), &journals, &known).await;
    let replayed = replayed.expect("nothing is damaged");
    let logs = ids.clone().map(|id| OpenLog {
        id,
        config: LogConfig::default(),
        end: replayed.end_of(id.incarnation),
    });
    let logs = logs.collect();
    let store = ShardStore::open(
        dir.layout(),
        ShardId(0),
        StoreOptions::default(),
        logs,
        BlockingWork::new(),
    )
    .await;
    let store = store.expect("the store opens");
    let handles = ids.map(|id| store.log(id.incarnation).expect("the log is open"));
    let handles = handles.collect();
    (dir, store, handles)
}

fn kill_after(path: PathBuf, count: u64) {
    let main = move |_mesh: Mesh<(), ()>| {
        let path = path.clone();
        async move {
            let (_dir, _store, logs) = reopen(&path).await;
            let (logs, bytes) = (Rc::new(logs), batch(1 << 10));
            let left = Rc::new(Cell::new(count));
            let group = TaskGroup::new();
            for _ in 0..OUTSTANDING {
                let append_loop = append_loop(Rc::clone(&logs), bytes.clone(), Rc::clone(&left));
                group.spawn(Queue::Latency, append_loop);
            }
            group.join_all().await;
        }
    };
    runtime::launch(&LaunchOptions::default(), main).expect("the shard runs to completion");
}

fn start(path: PathBuf) -> Duration {
    let elapsed = Arc::new(Mutex::new(Duration::ZERO));
    let result = Arc::clone(&elapsed);
    let main = move |_mesh: Mesh<(), ()>| {
        let (path, result) = (path.clone(), Arc::clone(&result));
        async move {
            let began = runtime::now();
            let (_dir, _store, logs) = reopen(&path).await;
            let open = runtime::now().since(began);
            let group = TaskGroup::new();
            for logs in logs.chunks(logs.len() / CONSUMERS) {
                group.spawn(Queue::Latency, read_last(logs.to_vec()));
            }
            group.join_all().await;
            let elapsed = runtime::now().since(began);
            if std::env::var_os("RIVERRUN_BENCH_METRICS").is_some() {
                eprintln!("open after {open:?}, all read after {elapsed:?}");
            }
            *result.lock().expect("the mutex is not poisoned") = elapsed;
        }
    };
    runtime::launch(&LaunchOptions::default(), main).expect("the shard runs to completion");
    *elapsed.lock().expect("the mutex is not poisoned")
}

criterion_group!(benches, durable_appends, restart);
criterion_main!(benches);
