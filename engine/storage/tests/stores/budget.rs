//! Memory use and files stay within their limits, and lookup results do not depend on the cache.

use std::path::Path;
use std::time::Duration;

use runtime::testing::time_limit;
use runtime::{Chunk, both_backends};
use storage::{FirstBatch, Log, LogConfig, ReadLimits, StoreOptions};
use types::{ByteCount, TimestampMs};

use crate::support::*;

const BATCHES: i64 = 3_000;

const CACHE_SIZE: ByteCount = ByteCount::kib(16);

/// Opens a log with one index entry per batch and about 1,000 batches per segment.
async fn with_large_indexes(dir: &Path) -> Node {
    let options = StoreOptions {
        index_cache_size_max: CACHE_SIZE,
        ..tiny_options()
    };
    let config = LogConfig {
        index_interval: ByteCount(1),
        ..small_segments(ByteCount::kib(90))
    };
    Node::open_with(dir, options, 1, config).await.unwrap()
}

/// Writes one record per offset, with timestamp [`NOW`] plus the offset.
async fn fill(dir: &Path) {
    let node = with_large_indexes(dir).await;
    for number in 0..BATCHES {
        let batch = batch_of(&[NOW.0 + number], 10, 0, None);
        append(&node.log(0), &batch).await.unwrap();
    }
    node.close().await;
}

fn up_to(log: &Log, size: u64) -> ReadLimits {
    ReadLimits {
        size_max: ByteCount(size),
        until: log.positions().end,
        first_batch: FirstBatch::Whole,
    }
}

async fn assert_finds(log: &Log, number: i64) {
    let read = log.read(offset(number), up_to(log, 1)).await.unwrap();
    assert_eq!(read.end, Some(offset(number + 1)));
    assert_eq!(stored(&bytes_of(read.chunks).await).len(), 1);
    let found = log.offset_for_timestamp(TimestampMs(NOW.0 + number), offset(BATCHES));
    assert_eq!(found.await.unwrap().unwrap().offset, offset(number));
}

both_backends!(
    searching_large_indexes_stays_within_the_cache_limit,
    |dir| async move {
        fill(&dir).await;
        let node = with_large_indexes(&dir).await;
        let scattered = (0..100).map(|step| step * 1_237 % BATCHES);
        for number in scattered.chain([0, 126, 127, 128, BATCHES - 1]) {
            assert_finds(&node.log(0), number).await;
            // Right after loading, the whole index of the last segment is in memory.
            let cached = node.store.metrics().index_cache_bytes;
            assert!(number == 0 || cached <= CACHE_SIZE.0, "{cached}");
        }
        assert_eq!(read_all(&node.log(0)).await.len(), 3_000);
        node.close().await;
    }
);

both_backends!(
    an_index_corrupted_in_the_middle_is_rebuilt,
    |dir| async move {
        fill(&dir).await;
        let logs = dir.join("data/logs");
        let log = logs.join(&runtime::list_dir(&logs).await.unwrap()[0].name);
        let index = log.join(format!("{:020}.index", 0));
        let read = async || runtime::read_file(&index, ByteCount::mib(1)).await.unwrap();
        let intact = read().await;
        flip(&index, 3 * 4096 + 100).await;
        let node = with_large_indexes(&dir).await;
        assert_finds(&node.log(0), 400).await;
        node.close().await;
        assert_eq!(read().await, intact);
    }
);

both_backends!(
    a_read_without_memory_returns_a_file_range,
    |dir| async move {
        fill(&dir).await;
        let node = with_large_indexes(&dir).await;
        let log = node.log(0);
        let read = log.read_within(offset(0), up_to(&log, 1 << 20), ByteCount(10));
        let read = read.await.unwrap();
        assert!(matches!(read.chunks[..], [Chunk::File { .. }]));
        let next = read.end.unwrap();
        assert_eq!(
            stored(&bytes_of(read.chunks).await).len(),
            usize::try_from(next.get()).unwrap()
        );
        let read = log.read_within(next, up_to(&log, 40 << 10), ByteCount::kib(50));
        let read = read.await.unwrap();
        assert!(matches!(read.chunks[0], Chunk::Memory(_)));
        let read = log.read_within(offset(0), up_to(&log, 1 << 20), ByteCount::kib(50));
        let chunks = read.await.unwrap().chunks;
        let in_memory = chunks.iter().filter(|it| matches!(it, Chunk::Memory(_)));
        assert!(in_memory.map(|it| it.size().0).sum::<u64>() <= 50 << 10);
        node.close().await;
    }
);

both_backends!(
    the_largest_timestamp_is_found_after_its_record_was_deleted,
    |dir| async move {
        for is_restarted in [false, true] {
            let dir = dir.join(is_restarted.to_string());
            let mut node = Node::open(&dir, 1).await;
            for timestamps in [[10, 90], [20, 30]] {
                let timestamps = timestamps.map(|it| NOW.0 + it);
                append_durably(&node.log(0), &batch_of(&timestamps, 10, 0, None)).await;
            }
            node.log(0).delete_prefix(offset(2)).await.unwrap();
            if is_restarted {
                node.close().await;
                node = Node::open(&dir, 1).await;
            }
            let log = node.log(0);
            let newest = log.max_timestamp(offset(4)).await.unwrap().unwrap();
            assert_eq!((newest.offset, newest.timestamp.0), (offset(1), NOW.0 + 90));
            let first = log.offset_for_timestamp(NOW, offset(4)).await.unwrap();
            assert_eq!(first.unwrap().offset, offset(2));
            node.close().await;
        }
    }
);

async fn size_of_journal_files(dir: &Path) -> u64 {
    let shard = dir.join("data/shard-0");
    let mut size = 0;
    for entry in runtime::list_dir(&shard).await.unwrap() {
        if entry.name.starts_with("journal-") {
            let read = runtime::read_file(&shard.join(&entry.name), ByteCount::mib(64)).await;
            size += read.map_or(0, |bytes| ByteCount::of(&bytes).0);
        }
    }
    size
}

both_backends!(
    journal_files_that_became_too_small_are_deleted,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        for step in 0..4 {
            for number in 1..=600 {
                node.store.create_log(log_id(step * 600 + number), config());
            }
            for seed in 0..60 {
                append_durably(&node.log(0), &batch(1, 20_000, seed)).await;
            }
        }
        let settled = async {
            while size_of_journal_files(&dir).await != node.store.metrics().journal_size_bytes {
                runtime::sleep(Duration::from_millis(10)).await;
            }
        };
        runtime::timeout(time_limit(Duration::from_secs(30)), settled)
            .await
            .unwrap();
        node.kill();
        let node = Node::open(&dir, 2_401).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 240);
        node.close().await;
    }
);

both_backends!(
    a_read_with_no_memory_at_all_writes_the_tail_out,
    |dir| async move {
        let node = with_large_indexes(&dir).await;
        let log = node.log(0);
        append_durably(&log, &batch(1, 100, 1)).await;
        assert!(log.is_in_memory(offset(0)));
        let read = log.read_within(offset(0), up_to(&log, 1 << 20), ByteCount::ZERO);
        let read = read.await.unwrap();
        assert!(matches!(read.chunks[..], [Chunk::File { .. }]));
        assert_eq!(stored(&bytes_of(read.chunks).await).len(), 1);
        node.close().await;
    }
);
