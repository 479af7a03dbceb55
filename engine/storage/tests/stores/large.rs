//! Batches that are too large for the journal are written directly to their segment.

use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use runtime::{Queue, both_backends};
use storage::{AppendError, StoreOptions};
use types::ByteCount;
use types::limits::FRAME_SIZE_MAX;

use crate::support::*;

/// Returns a one-record batch whose value has `size` bytes.
fn large(size: usize, seed: u8) -> Bytes {
    let mut value = vec![seed; size];
    // Make every block of the value different.
    for (number, block) in value.chunks_mut(4096).enumerate() {
        let number = number.to_le_bytes();
        let length = block.len().min(number.len());
        block[..length].copy_from_slice(&number[..length]);
    }
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: NOW,
        key: None,
        value: Some(&value),
        headers: &[],
    };
    builder.push(&record).unwrap();
    builder.build().unwrap()
}

async fn check(dir: &Path, sent: &[Bytes], segments: ByteCount) -> Node {
    let config = small_segments(segments);
    let node = Node::open_with(dir, with_cache(tiny_options()), 2, config).await;
    let node = node.unwrap();
    let found = read_all(&node.log(0)).await;
    assert_eq!(found.len(), sent.len());
    for (found, sent) in found.iter().zip(sent) {
        assert!(found.body == checked(sent).body(), "at {}", found.first);
    }
    node
}

both_backends!(
    batches_too_large_for_the_journal_survive_among_small_ones,
    |dir| async move {
        // Test with a single segment, and with a new segment for nearly every batch.
        for segments in [ByteCount::mib(1024), ByteCount::kib(400)] {
            let dir = dir.join(segments.0.to_string());
            let mut sent: Vec<Bytes> = Vec::new();
            for run in 0..4_u8 {
                let node = check(&dir, &sent, segments).await;
                let log = node.log(0);
                for size in [100, 300_000, 1_100_000, 5_000, 262_144, 200_000, 90] {
                    let batch = large(size, run);
                    // Wait for only some of the batches, so that the others overlap.
                    let appended = append(&log, &batch).await.unwrap();
                    if size % 100 == 0 {
                        log.durable_to(appended.end).await.unwrap();
                    }
                    sent.push(batch);
                }
                log.durable_to(log.positions().end).await.unwrap();
                assert_eq!(read_all(&log).await.len(), sent.len());
                if run == 2 {
                    node.close().await;
                } else {
                    node.kill();
                }
            }
            check(&dir, &sent, segments).await.close().await;
        }
    }
);

/// Runs only on the real kernel, because the simulated disk keeps every version of every page in
/// memory.
#[test]
fn a_batch_may_fill_a_whole_request() {
    runtime::testing::on_uring("a_batch_may_fill_a_whole_request", |dir| async move {
        let overhead = large(0, 0).len() + 16;
        let largest = large(FRAME_SIZE_MAX.as_usize() - overhead, 3);
        let node = Node::open(&dir, 1).await;
        append_durably(&node.log(0), &largest).await;
        node.kill();
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        let found = read_from(&log, offset(0), 1).await.unwrap();
        assert!(found[0].body == checked(&largest).body());
        let beyond = large(FRAME_SIZE_MAX.as_usize(), 3);
        let rejected = append(&log, &beyond).await;
        assert!(matches!(rejected, Err(AppendError::TooLarge { .. })));
        node.close().await;
    });
}

both_backends!(
    closing_a_store_waits_for_direct_segment_writes,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let sent = [large(3_000_000, 1), large(10, 2), large(500_000, 3)];
        for batch in &sent {
            append(&node.log(0), batch).await.unwrap();
        }
        node.close().await;
        let node = check(&dir, &sent, ByteCount::mib(1024)).await;
        node.close().await;
    }
);

both_backends!(
    truncation_and_prefix_deletion_work_around_large_batches,
    |dir| async move {
        let sent = [300_000, 50, 1_000_000, 400_000].map(|size| large(size, 9));
        for keeps in 0..4 {
            let dir = dir.join(keeps.to_string());
            let node = check(&dir, &[], ByteCount::mib(2)).await;
            let log = node.log(0);
            for batch in &sent {
                append(&log, batch).await.unwrap();
            }
            let end = offset(i64::try_from(keeps).unwrap());
            log.truncate(end).await.unwrap();
            append_durably(&log, &sent[keeps]).await;
            node.kill();
            let node = check(&dir, &sent[..=keeps], ByteCount::mib(2)).await;
            let log = node.log(0);
            log.delete_prefix(end).await.unwrap();
            append_durably(&log, &sent[0]).await;
            node.kill();
            let node = check(
                &dir,
                &[sent[keeps].clone(), sent[0].clone()],
                ByteCount::mib(2),
            )
            .await;
            assert_eq!(node.log(0).positions().start, end);
            node.close().await;
        }
    }
);

both_backends!(
    a_log_may_be_removed_while_its_large_batch_is_written,
    |dir| async move {
        let node = Rc::new(check(&dir, &[], ByteCount::mib(1024)).await);
        let log = node.log(0);
        let appended = append(&log, &large(5_000_000, 1)).await.unwrap();
        let waiting = runtime::spawn(
            Queue::Latency,
            async move { log.durable_to(appended.end).await },
        );
        append_durably(&node.log(1), &batch(1, 100, 1)).await;
        node.store.remove_log(log_id(0).incarnation).await.unwrap();
        let _gone_or_durable = waiting.await;
        append_durably(&node.log(1), &large(200_000, 1)).await;
        node.store.close().await.unwrap();
    }
);

both_backends!(
    batches_appended_together_bypass_the_journal_and_can_be_truncated_individually,
    |dir| async move {
        let segments = ByteCount::mib(1024);
        // A cache below one huge page has no pool, and each large append then evicts from it.
        let options = StoreOptions {
            cache_size: ByteCount::mib(8),
            ..roomy_reserve()
        };
        let node = Node::open_with(&dir, options, 2, small_segments(segments));
        let node = node.await.unwrap();
        let log = node.log(0);
        let mut sent: Vec<Bytes> = (0..6).map(|seed| large(10_000, seed)).collect();
        for batch in &sent {
            log.append(&checked(batch), context(&log)).unwrap();
        }
        log.durable_to(offset(6)).await.unwrap();
        assert_eq!(node.store.metrics().journal_payload_bytes, 0);
        // The next batch is only written after these have left the tail.
        append_durably(&log, &large(40_000, 6)).await;
        assert!(log.positions().written >= offset(6));
        assert!(log.is_in_memory(offset(2)));
        assert_eq!(read_all(&log).await.len(), 7);

        log.truncate(offset(3)).await.unwrap();
        sent.truncate(3);
        for seed in [7, 8] {
            sent.push(large(40_000, seed));
            append_durably(&log, sent.last().unwrap()).await;
        }
        let found = read_all(&log).await;
        assert_eq!(found.len(), 5);
        assert!(found[3].body == checked(&sent[3]).body());
        node.kill();
        check(&dir, &sent, segments).await.close().await;
    }
);
