//! Segment writes flow evenly, and every log gets its turn in the journal and in the tails.

use std::path::Path;
use std::time::Duration;

use runtime::sim::DiskPlan;
use runtime::{Queue, TaskGroup};
use storage::{Durability, LogConfig, StoreOptions};
use types::ByteCount;

use crate::full_disk::on_node;
use crate::support::*;

const MS: Duration = Duration::from_millis(1);

#[test]
fn an_even_stream_causes_no_burst_of_writes() {
    on_node(|_| async move {
        let node = Node::open_with(Path::new("/disk"), StoreOptions::default(), 16, config());
        let node = node.await.unwrap();
        let bytes = batch(1, 32 * 1024, 0);
        let mut written = Vec::new();
        for number in 0..800 {
            let next = runtime::now().after(MS * 6);
            append_durably(&node.log(number % 16), &bytes).await;
            runtime::sleep_until(next).await;
            let metrics = node.store.metrics();
            written.push(metrics.segment_written_bytes + metrics.other_written_bytes);
        }
        let most = written[100..].windows(9).map(|it| it[8] - it[0]).max();
        assert!(
            most < Some(1_400_000),
            "{most:?} bytes while 256 KiB arrived"
        );
        let metrics = node.store.metrics();
        assert!(metrics.checkpoints >= 3 && metrics.journal_stalls == 0);
    });
}

#[test]
fn a_quiet_journal_is_checkpointed_and_then_not_needed_for_a_start() {
    on_node(|handle| async move {
        let dir = Path::new("/disk");
        let node = Node::open(dir, 1).await;
        append_durably(&node.log(0), &batch(1, 100, 0)).await;
        runtime::sleep(MS * 59_000).await;
        assert_eq!(node.log(0).positions().synced, offset(0));
        runtime::sleep(MS * 2_000).await;
        assert_eq!(node.log(0).positions().synced, offset(1));
        runtime::sleep(MS * 60_000).await;
        let operations = handle.disk_operations();
        runtime::sleep(MS * 600_000).await;
        assert_eq!(handle.disk_operations(), operations);
        node.kill();
        handle.make_unreadable(&dir.join("data/shard-0/journal-0"), 12_288..200_000);
        let node = Node::open(dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 1);
    });
}

#[test]
fn a_quiet_ring_without_a_free_file_is_checkpointed() {
    for batches in (60..300).step_by(23) {
        on_node(move |_| async move {
            let options = StoreOptions {
                journal_file_size: ByteCount::kib(64),
                journal_file_size_max: ByteCount::kib(64),
                journal_size_max: ByteCount::kib(256),
                journal_size_extra: Some(ByteCount(0)),
                ..tiny_options()
            };
            let node = Node::open_with(Path::new("/disk"), options, 100, config());
            let node = node.await.unwrap();
            // The ring grows to its limit, and then fills faster than it is checkpointed.
            let bytes = batch(1, 3_000, 0);
            for pause in [MS * 3_000, MS * 3_000, MS * 3_000, MS * 75_000] {
                for number in 0..batches {
                    append(&node.log(number % 100), &bytes).await.unwrap();
                }
                runtime::sleep(pause).await;
            }
            for positions in (0..100).map(|it| node.log(it).positions()) {
                assert_eq!(positions.synced, positions.end);
            }
        });
    }
}

/// Checks the longest wait of the appends to a log, while some others append batches of `bulk_size` bytes as fast as a
/// slow disk allows. Every one of those must get its share.
fn check_beside_bulk(
    bulk_logs: u64,
    bulk_size: usize,
    small: (usize, LogConfig),
    wait_max: Duration,
) {
    on_node(move |handle| async move {
        let options = StoreOptions {
            tail_size_max: ByteCount::mib(8),
            journal_file_size: ByteCount::mib(2),
            journal_file_size_max: ByteCount::mib(2),
            journal_size_max: ByteCount::mib(8),
            bytes_per_second_max: Some(36 << 20),
            write_path_window: None,
            ..StoreOptions::default()
        };
        let node = Node::open_with(Path::new("/disk"), options, bulk_logs + 1, config());
        let node = node.await.unwrap();
        runtime::sleep(MS * 1_000).await;
        handle.set_disk(DiskPlan {
            bandwidth: Some(ByteCount::mib(40)),
            ..DiskPlan::default()
        });
        let bytes = batch(1, bulk_size, 0);
        let floods = TaskGroup::new();
        for number in 1..=bulk_logs {
            let (log, bytes) = (node.log(number), bytes.clone());
            floods.spawn(Queue::Latency, async move {
                loop {
                    append(&log, &bytes).await.unwrap();
                    runtime::sleep(MS / 10).await;
                }
            });
        }
        node.log(0).set_config(small.1);
        runtime::sleep(MS * 500).await;
        let mut longest = Duration::ZERO;
        for _ in 0..15 {
            let began = runtime::now();
            append_durably(&node.log(0), &batch(1, small.0, 0)).await;
            longest = longest.max(runtime::now().since(began));
        }
        // A batch that was acknowledged before its sync must not wait for the ring either.
        runtime::sleep(wait_max + MS * 50).await;
        let positions = node.log(0).positions();
        assert_eq!(positions.durable, positions.end);
        assert!(node.store.metrics().tail_bytes > 5 << 20);
        assert!(longest < wait_max, "{longest:?}");
        let ends: Vec<_> = (1..=bulk_logs)
            .map(|it| node.log(it).positions().end.get())
            .collect();
        assert!(ends.iter().all(|&it| it > 0), "{ends:?}");
    });
}

#[test]
fn a_small_append_waits_for_two_rounds_beside_bulk_that_fills_the_tails() {
    check_beside_bulk(16, 900_000, (100, config()), MS * 60);
    check_beside_bulk(40, 100_000, (2_000, config()), MS * 120);
}

#[test]
fn a_coordinator_gets_memory_before_producers_of_small_batches() {
    let internal = LogConfig {
        is_internal: true,
        ..config()
    };
    check_beside_bulk(100, 6_000, (3_000, internal), MS * 120);
}

#[test]
fn a_small_append_goes_on_while_many_small_batches_fill_the_ring() {
    check_beside_bulk(600, 3_000, (100, config()), MS * 120);
    let unsynced = LogConfig {
        durability: Durability::Os,
        ..config()
    };
    check_beside_bulk(600, 3_000, (100, unsynced), MS * 170);
}

#[test]
fn a_small_append_wakes_a_ring_that_waits_for_its_checkpoint() {
    for durability in [Durability::Group, Durability::Os] {
        on_node(move |handle| async move {
            let options = StoreOptions {
                journal_file_size: ByteCount::mib(1),
                journal_file_size_max: ByteCount::mib(1),
                journal_size_max: ByteCount::mib(4),
                write_path_window: None,
                ..StoreOptions::default()
            };
            let node = Node::open_with(Path::new("/disk"), options, 101, config());
            let node = node.await.unwrap();
            let (small, bytes) = (node.log(0), batch(1, 100, 0));
            small.set_config(LogConfig {
                durability,
                ..config()
            });
            append_durably(&small, &bytes).await;
            runtime::sleep(MS * 1_000).await;
            handle.hang_directory(Path::new("/disk/data/logs"));
            let bulk = batch(1, 60_000, 0);
            for number in (1..=100).cycle().take(100) {
                append(&node.log(number), &bulk).await.unwrap();
                runtime::sleep(MS).await;
            }
            // Nothing else happens from here on, so only the append itself can start a round.
            runtime::sleep(MS * 1_000).await;
            assert!(node.store.metrics().journal_stalls > 0);
            let end = append(&small, &bytes).await.unwrap().end;
            runtime::sleep(MS * 100).await;
            assert_eq!(small.positions().durable, end, "{durability:?}");
        });
    }
}
