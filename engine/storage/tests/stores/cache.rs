//! The cache of written batches: what it serves, what it evicts, and the memory that it takes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use runtime::sim::this_node;
use runtime::{Chunk, Queue, Task, both_backends};
use storage::{CacheBudget, CacheShares, FirstBatch, Log, LogConfig, ReadLimits, StoreOptions};
use types::{ByteCount, Offset, TimestampMs, TransactionResult};

use crate::compaction::{compact, compacted, fill};
use crate::faults::on_node;
use crate::support::*;
use crate::transactions::{end, keys, write};

async fn open(dir: &Path, size: ByteCount, config: LogConfig) -> Node {
    let options = StoreOptions {
        cache_size: size,
        cache_size_max: size,
        ..tiny_options()
    };
    Node::open_with(dir, options, 2, config).await.unwrap()
}

/// Sets the limit of the node's cache until the task is dropped.
fn share(node: &Node, size_max: ByteCount) -> Task<()> {
    let budget = CacheBudget {
        size_max,
        stores: 1,
        process_max: None,
    };
    let shares = Arc::new(CacheShares::default());
    let sharing = storage::share_cache(node.store.clone(), 0, shares, budget);
    runtime::spawn(Queue::Background, sharing)
}

/// Writes the whole tail to its segment.
async fn write_out(log: &Log) {
    let end = log.positions().end;
    let limits = limits(1, end);
    while log.positions().written < end {
        let last = offset(end.get() - 1);
        // A consumer without memory gets its batches from the file.
        drop(
            log.read_within(last, limits, ByteCount::ZERO)
                .await
                .unwrap(),
        );
    }
}

fn limits(size: u64, until: Offset) -> ReadLimits {
    ReadLimits {
        size_max: ByteCount(size),
        until,
        first_batch: FirstBatch::Whole,
    }
}

/// Appends batches of one record, whose timestamps rise with their offsets.
async fn produce(log: &Log, sizes: &[usize]) {
    for &size in sizes {
        let next = log.positions().end.get();
        let bytes = batch_of(&[NOW.0 + next], size, runtime::random_u64() >> 1, None);
        append_durably(log, &bytes).await;
    }
    write_out(log).await;
}

async fn on_disk(log: &Log) -> Vec<Stored> {
    let positions = log.positions();
    let read = log.read_for_repair(positions.start, limits(u64::MAX, positions.end));
    stored(&bytes_of(read.await.unwrap().chunks).await)
}

async fn cached(log: &Log) -> Vec<Stored> {
    read_from(log, log.positions().start, 30_000).await.unwrap()
}

both_backends!(
    written_batches_are_served_from_memory_within_any_limits,
    |dir| async move {
        let node = open(
            &dir,
            ByteCount::mib(16),
            small_segments(ByteCount::kib(300)),
        )
        .await;
        let log = node.log(0);
        produce(
            &log,
            &[10, 700, 30, 5_000, 90, 40_000, 20, 140_000].repeat(6),
        )
        .await;
        let (all, before) = (on_disk(&log).await, node.store.metrics().cache);
        for (from, until, size) in
            (0..47).flat_map(|it| [(it, 48, 1), (it, it + 3, 900), (it, 48, 50_000)])
        {
            let read = log.read(offset(from), limits(size, offset(until))).await;
            let found = stored(&bytes_of(read.unwrap().chunks).await);
            let mut total = 0;
            let wanted = all
                .iter()
                .filter(|it| (from..until).contains(&it.first.get()));
            let fitting = wanted.take_while(|it| {
                total += ByteCount::from(it.body.len() + record::BATCH_HEADER_SIZE).0;
                total <= size || it.first == offset(from)
            });
            assert!(
                found.iter().eq(fitting),
                "{size} bytes from {from} to {until}"
            );
            let at = log.offset_for_timestamp(TimestampMs(NOW.0 + from), offset(48));
            assert_eq!(at.await.unwrap().unwrap().offset, offset(from));
        }
        let after = node.store.metrics().cache;
        assert_eq!(
            (after.misses, after.hits),
            (before.misses, before.hits + 3 * 47)
        );
        node.close().await;
    }
);

#[test]
fn reads_and_lookups_of_cached_batches_do_not_touch_the_disk() {
    on_node(|_| async {
        let node = open(Path::new("/disk"), ByteCount::mib(16), config()).await;
        let log = node.log(0);
        produce(&log, &[3_000; 300]).await;
        runtime::sleep(Duration::from_mins(5)).await;
        let before = this_node().disk_operations();
        assert_eq!(cached(&log).await.len(), 300);
        let found = log.offset_for_timestamp(TimestampMs(NOW.0 + 200), offset(300));
        assert_eq!(found.await.unwrap().unwrap().offset, offset(200));
        assert_eq!(this_node().disk_operations(), before);
    });
}

#[test]
fn the_oldest_batches_leave_first_and_a_replay_evicts_nothing() {
    on_node(|_| async {
        let limit = ByteCount::mib(1);
        let node = open(Path::new("/disk"), limit, config()).await;
        let (old, new) = (node.log(0), node.log(1));
        produce(&old, &[500, 9_000].repeat(300)).await;
        produce(&new, &[500, 9_000].repeat(50)).await;
        let kept = (old.cached_offsets().unwrap(), new.cached_offsets().unwrap());
        assert!((400..590).contains(&kept.0.start.get()), "{kept:?}");
        assert_eq!(kept.1, offset(0)..offset(100));
        assert_eq!(cached(&old).await, on_disk(&old).await);
        assert_eq!(
            (old.cached_offsets(), new.cached_offsets()),
            (Some(kept.0), Some(kept.1))
        );
        let cache = node.store.metrics().cache;
        assert!(cache.size.max(cache.memory) <= limit.0, "{cache:?}");
    });
}

#[test]
fn a_replica_that_catches_up_does_not_displace_new_batches() {
    on_node(|_| async {
        let node = open(Path::new("/disk"), ByteCount::mib(1), config()).await;
        let (current, moved) = (node.log(0), node.log(1));
        produce(&current, &[9_000; 20]).await;
        moved.set_catching_up(true);
        produce(&moved, &[9_000; 200]).await;
        assert_eq!(current.cached_offsets(), Some(offset(0)..offset(20)));
        moved.set_catching_up(false);
        produce(&moved, &[9_000]).await;
        assert_eq!(moved.cached_offsets(), Some(offset(200)..offset(201)));
    });
}

#[test]
fn no_change_of_a_log_leaves_a_stale_batch() {
    on_node(|_| async {
        let config = compacted(ByteCount::kib(16));
        let node = open(Path::new("/disk"), ByteCount::mib(16), config).await;
        let log = node.log(0);
        let refill = async |from| {
            fill(&log, from, 100, 20).await;
            write_out(&log).await;
            assert_eq!(cached(&log).await, on_disk(&log).await);
        };
        refill(0).await;
        log.truncate(offset(150)).await.unwrap();
        refill(1_000).await;
        let (newest, reads) = (
            log.cached_offsets().unwrap().end,
            node.store.metrics().cache,
        );
        assert!(compact(&node, NOW.0).await > 0);
        assert_eq!(node.store.metrics().cache.from_disk, reads.from_disk);
        assert!(log.is_in_memory(offset(newest.get() - 1)) && !log.is_in_memory(offset(0)));
        refill(2_000).await;
        log.truncate_fully_and_start_at(offset(600)).await.unwrap();
        refill(3_000).await;
        log.delete_prefix(log.positions().end).await.unwrap();
        assert_eq!(log.cached_offsets(), None);
    });
}

#[test]
fn the_memory_of_a_removed_log_goes_back_to_the_kernel() {
    on_node(|_| async {
        let node = open(Path::new("/disk"), ByteCount::mib(16), config()).await;
        produce(&node.log(0), &[500, 9_000].repeat(300)).await;
        assert!(node.store.metrics().cache.memory > 2_800_000);
        node.store.remove_log(log_id(0).incarnation).await.unwrap();
        runtime::sleep(Duration::from_secs(130)).await;
        assert_eq!(node.store.metrics().cache.memory, 0);
    });
}

#[test]
fn a_lower_limit_frees_memory_although_a_reader_holds_some() {
    on_node(|_| async {
        let node = open(Path::new("/disk"), ByteCount::mib(16), config()).await;
        let log = node.log(0);
        produce(&log, &[500, 9_000].repeat(600)).await;
        let (all, size_max) = (on_disk(&log).await, ByteCount::mib(1));
        let held: Vec<Chunk> =
            (log.read(offset(300), limits(1, offset(301))).await.unwrap()).chunks;
        let _sharing = share(&node, size_max);
        runtime::sleep(Duration::from_millis(100)).await;
        let metrics = node.store.metrics();
        assert!(metrics.cache.memory <= size_max.0, "{metrics:?}");
        assert!(log.is_in_memory(offset(1_150)));
        assert_eq!(stored(&bytes_of(held).await), all[300..301]);
    });
}

#[test]
fn a_cache_that_had_to_shrink_to_its_least_size_grows_again() {
    on_node(|_| async {
        let node = open(Path::new("/disk"), ByteCount::mib(16), config()).await;
        for (size_max, limit) in [(0, 256), (4_096, 4_096)] {
            let _sharing = share(&node, ByteCount::kib(size_max));
            produce(&node.log(0), &[500, 9_000].repeat(100)).await;
            runtime::sleep(Duration::from_secs(1)).await;
            assert_eq!(node.store.metrics().cache.limit, limit * 1024);
        }
    });
}

#[test]
fn pages_that_a_reader_holds_leave_less_room_for_batches_on_the_heap() {
    on_node(|_| async {
        let limit = ByteCount::mib(4);
        let node = open(Path::new("/disk"), limit, config()).await;
        let log = node.log(0);
        produce(&log, &[9_000; 300]).await;
        let _held = log.read(offset(0), limits(u64::MAX, offset(300))).await;
        produce(&log, &[140_000; 40]).await;
        runtime::sleep(Duration::from_millis(100)).await;
        let cache = node.store.metrics().cache;
        assert!(cache.memory <= limit.0 && cache.size > 1 << 19, "{cache:?}");
    });
}

#[test]
fn a_read_that_begins_in_the_cache_ends_at_a_hole() {
    on_node(|_| async {
        let node = open(Path::new("/disk"), ByteCount::mib(4), config()).await;
        let log = node.log(0);
        for is_catching_up in [false, true, false] {
            log.set_catching_up(is_catching_up);
            produce(&log, &[900; 10]).await;
        }
        let read = log.read(offset(0), limits(u64::MAX, offset(30))).await;
        assert_eq!(read.unwrap().end, Some(offset(10)));
        assert_eq!(cached(&log).await, on_disk(&log).await);
    });
}

#[test]
fn a_segment_that_is_being_deleted_shows_no_aborted_record() {
    on_node(|_| async {
        let config = small_segments(ByteCount(1_000));
        let node = open(Path::new("/disk"), ByteCount::mib(4), config).await;
        let log = node.log(0);
        for producer in 1..10 {
            write(&log, producer, "aborted").await;
            end(&log, producer, 0, TransactionResult::Abort).await;
        }
        write_out(&log).await;
        this_node().hang_directory(Path::new("/disk/data/shard-0"));
        let deleting = node.log(0);
        let delete = async move { deleting.delete_prefix(offset(16)).await };
        let _deletion = runtime::spawn(Queue::Latency, delete);
        runtime::sleep(Duration::from_millis(500)).await;
        assert!(log.is_deleted(offset(0)) && log.is_in_memory(offset(0)));
        assert_eq!(keys(&log, 0).await, [""; 0]);
    });
}
