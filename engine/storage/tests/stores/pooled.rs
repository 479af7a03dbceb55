//! Large batches are kept in huge pages, and written to the journal and the segments from there.

use bytes::{Bytes, BytesMut};
use runtime::both_backends;
use storage::{CopyError, Durability, Log, LogConfig, StoreOptions};
use types::ByteCount;

use crate::support::*;

/// Adds a batch as the leader or as a follower.
async fn add(log: &Log, bytes: &Bytes, is_follower: bool) {
    if !is_follower {
        append(log, bytes).await.unwrap();
        return;
    }
    let mut stamped = BytesMut::from(&bytes[..]);
    record::stamp(&mut stamped, log.positions().end, log.latest_epoch());
    let stamped = stamped.freeze();
    while let Err(error) = log.copy(&stamped, NOW) {
        assert!(matches!(error, CopyError::Busy), "{error}");
        log.until_writable().await.unwrap();
    }
}

both_backends!(
    batches_at_any_position_are_recovered_from_the_journal,
    |dir| async move {
        for durability in [Durability::Group, Durability::Os] {
            let dir = dir.join(format!("{durability:?}"));
            let config = LogConfig {
                durability,
                ..small_segments(ByteCount::kib(200))
            };
            // Real huge pages need a larger pool.
            let options = StoreOptions {
                tail_size_max: ByteCount::mib(4),
                ..tiny_options()
            };
            let open = async || Node::open_with(&dir, options, 2, config).await;
            let (mut node, mut sent) = (open().await.unwrap(), Vec::new());
            for run in 0..3 {
                for (step, size) in [9_001, 30, 12_288, 14_003, 4_100, 13_007]
                    .repeat(2)
                    .iter()
                    .enumerate()
                {
                    let bytes = batch(1, size + run, runtime::random_u64() >> 1);
                    for number in 0..2 {
                        add(&node.log(number), &bytes, number == 1).await;
                    }
                    sent.push(bytes);
                    for log in [node.log(0), node.log(1)].iter().filter(|_| step % 2 == 1) {
                        log.acknowledged_to(log.positions().end).await.unwrap();
                    }
                }
                node.kill();
                node = open().await.unwrap();
                for number in 0..2 {
                    let found = read_all(&node.log(number)).await;
                    let found = found.iter().map(|it| &it.body[..]);
                    assert!(found.eq(sent.iter().map(|it| checked(it).body())));
                }
            }
            node.close().await;
        }
    }
);

/// These need huge pages, which the first seeds of the simulator always have.
mod with_huge_pages {
    use std::path::Path;
    use std::time::Duration;

    use storage::{FirstBatch, ReadLimits};

    use super::*;
    use crate::faults::on_node;

    #[test]
    fn the_writes_of_64_kib_batches_copy_a_tenth_of_them() {
        on_node(|_| async {
            // With a fixed threshold, the runs of ten batches are written directly.
            let options = StoreOptions {
                write_path_window: None,
                ..StoreOptions::default()
            };
            let node = Node::open_with(Path::new("/disk"), options, 2, config());
            let node = node.await.unwrap();
            let (bytes, mut count) = (batch(1, 65_000, 1), 0);
            for at_once in [1, 2, 3, 10].repeat(3) {
                for (number, log) in [node.log(0), node.log(1)].iter().enumerate() {
                    for _ in 0..at_once {
                        add(log, &bytes, number == 1).await;
                    }
                    log.durable_to(log.positions().end).await.unwrap();
                    count += at_once;
                }
            }
            node.store.close().await.unwrap();
            let (metrics, size) = (node.store.metrics(), count * ByteCount::of(&bytes).0);
            assert!((1..size).contains(&metrics.journal_payload_bytes));
            assert!(metrics.copied_bytes < size / 10, "{metrics:?}");
        });
    }

    #[test]
    fn slow_consumers_neither_stop_appends_nor_exceed_the_budget() {
        const LOGS: u64 = 100;
        on_node(|_| async {
            let node = Node::open(Path::new("/disk"), LOGS).await;
            let budget = tiny_options().tail_size_max.0 * 9 / 4;
            let (bytes, huge) = (batch(1, 10_000, 1), batch(1, 140_000, 2));
            let mut held = Vec::new();
            for step in 0..3 * LOGS {
                let log = node.log(step % LOGS);
                let appended = append_durably(&log, &bytes).await;
                let limits = ReadLimits {
                    size_max: ByteCount(1),
                    until: appended.end,
                    first_batch: FirstBatch::Whole,
                };
                let read = log.read(appended.first, limits).await.unwrap();
                held.extend((step % 3 == 0).then_some(read.chunks));
                if step % 50 == 49 {
                    append_durably(&log, &huge).await;
                }
                assert!(node.store.metrics().tail_memory_bytes <= budget);
            }
            for chunks in held {
                assert!(stored(&bytes_of(chunks).await)[0].body == checked(&bytes).body());
            }
            for number in 0..LOGS {
                let removed = node.store.remove_log(log_id(number).incarnation);
                removed.await.unwrap();
            }
            assert!(node.store.metrics().tail_memory_bytes > 0);
            let trimmed = async {
                while node.store.metrics().tail_memory_bytes > 0 {
                    runtime::sleep(Duration::from_secs(1)).await;
                }
            };
            let trimmed = runtime::timeout(Duration::from_secs(15), trimmed);
            trimmed.await.unwrap();
        });
    }
}
