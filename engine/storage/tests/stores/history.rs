//! Leader epochs, truncation, prefix deletion, retention and timestamp lookups, before and after a
//! restart.

use std::time::Duration;

use runtime::testing::on_uring;
use runtime::{Either, Queue, both_backends, race};
use storage::{Durability, EpochEnd, FirstBatch, Log, LogConfig, ReadError, ReadLimits};
use types::{ByteCount, Offset, TimestampMs};

use crate::support::*;

fn until() -> Offset {
    offset(i64::MAX)
}

both_backends!(
    an_epoch_ends_where_the_next_starts_even_after_a_kill,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        append_durably(&log, &batch(3, 10, 1)).await;
        log.start_epoch(epoch(2)).await.unwrap();
        append_durably(&log, &batch(2, 10, 2)).await;
        log.start_epoch(epoch(5)).await.unwrap();
        let end = |e, o| {
            Some(EpochEnd {
                epoch: epoch(e),
                end: offset(o),
            })
        };
        assert_eq!(log.epoch_end(epoch(1)).await.unwrap(), end(0, 3));
        assert_eq!(log.epoch_end(epoch(2)).await.unwrap(), end(2, 5));
        node.kill();
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        assert_eq!(log.latest_epoch(), epoch(5));
        assert_eq!(log.epoch_end(epoch(0)).await.unwrap(), end(0, 3));
        assert_eq!(log.epoch_end(epoch(4)).await.unwrap(), end(2, 5));
        assert_eq!(log.epoch_end(epoch(5)).await.unwrap(), end(5, 5));
        let stored = read_all(&log).await;
        assert_eq!(
            stored.iter().map(|batch| batch.epoch).collect::<Vec<_>>(),
            vec![0, 2]
        );
        node.close().await;
    }
);

both_backends!(
    a_log_can_be_truncated_in_the_tail_and_in_its_segments,
    |dir| async move {
        let config = small_segments(ByteCount::kib(32));
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let log = node.log(0);
        for seed in 0..40 {
            append_durably(&log, &batch(2, 2_000, seed)).await;
        }
        // Truncating inside a batch in the tail removes the whole batch.
        log.truncate(offset(77)).await.unwrap();
        assert_eq!(log.positions().end, offset(76));
        log.start_epoch(epoch(1)).await.unwrap();
        append_durably(&log, &batch(1, 10, 100)).await;
        // Truncate into a closed segment.
        log.truncate(offset(10)).await.unwrap();
        assert_eq!(log.positions().end, offset(10));
        assert_eq!(log.latest_epoch(), epoch(0));
        log.start_epoch(epoch(2)).await.unwrap();
        assert_eq!(read_all(&log).await.len(), 5);
        append_durably(&log, &batch(1, 10, 101)).await;
        let before = read_all(&log).await;
        node.kill();
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let log = node.log(0);
        assert_eq!(read_all(&log).await, before);
        assert_eq!(
            log.epoch_end(epoch(1)).await.unwrap().unwrap().end,
            offset(10)
        );
        node.close().await;
    }
);

both_backends!(
    truncation_leaves_earlier_indexes_unchanged,
    |dir| async move {
        let config = small_segments(ByteCount::kib(32));
        let open = async || {
            let node = Node::open_with(&dir, tiny_options(), 1, config).await;
            node.unwrap()
        };
        let indexes = async || {
            let directory = dir.join("data/logs").join(log_id(0).directory_name());
            let mut found = Vec::new();
            for entry in runtime::list_dir(&directory).await.unwrap() {
                if entry.name.contains(".index") {
                    let path = directory.join(&entry.name);
                    let bytes = runtime::read_file(&path, ByteCount::mib(1)).await.unwrap();
                    found.push((entry.name, bytes));
                }
            }
            found
        };
        let node = open().await;
        for seed in 0..60 {
            append_durably(&node.log(0), &batch(2, 2_000, seed)).await;
        }
        node.close().await;
        let before = indexes().await;
        assert!(before.len() > 5);
        // Truncate within the last segment. Rebuilding the earlier indexes would mean reading those
        // segments in full.
        let mut node = open().await;
        for to in [117, 115] {
            node.log(0).truncate(offset(to)).await.unwrap();
            append_durably(&node.log(0), &batch(1, 10, 1)).await;
            assert!(!read_all(&node.log(0)).await.is_empty());
            node.kill();
            node = open().await;
            assert!(!read_all(&node.log(0)).await.is_empty());
        }
        node.close().await;
        let after = indexes().await;
        let closed = before.len() - 1;
        assert!(before[..closed] == after[..closed]);
        assert!(before[closed] != after[closed]);
    }
);

both_backends!(
    truncation_and_prefix_deletion_are_serialized,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for seed in 0..20 {
            append_durably(&log, &batch(5, 100, seed)).await;
        }
        let other = node.log(0);
        let deletion = runtime::spawn(Queue::Latency, async move {
            other.delete_prefix(offset(88)).await.unwrap();
        });
        log.truncate(offset(60)).await.unwrap();
        deletion.await;
        let positions = log.positions();
        assert!(positions.start <= positions.end);
        append_durably(&log, &batch(1, 10, 1)).await;
        node.kill();
        let node = Node::open(&dir, 1).await;
        assert_eq!(node.log(0).positions().start, positions.start);
        node.close().await;
    }
);

both_backends!(
    a_superseded_deletion_or_epoch_change_still_waits_for_the_sync,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for seed in 0..50 {
            append_durably(&log, &batch(1, 1_000, seed)).await;
        }
        log.size().await.unwrap();
        // Poll each operation once, so that it queues its journal entry but does not complete.
        let (mut first, mut leader) = (
            std::pin::pin!(log.delete_prefix(offset(30))),
            std::pin::pin!(log.start_epoch(epoch(3))),
        );
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(first.as_mut().poll(&mut context).is_pending());
        assert!(leader.as_mut().poll(&mut context).is_pending());
        assert_eq!(
            log.positions().start,
            offset(0),
            "the new start is not visible before it is durable"
        );
        assert_eq!(read_all(&log).await.len(), 50);
        let syncs = node.store.metrics().syncs;
        assert_eq!(log.delete_prefix(offset(20)).await.unwrap(), offset(30));
        log.start_epoch(epoch(2)).await.unwrap();
        assert!(
            node.store.metrics().syncs > syncs,
            "returned without a sync"
        );
        node.kill();
        let node = Node::open(&dir, 1).await;
        assert_eq!(node.log(0).positions().start, offset(30));
        assert_eq!(node.log(0).latest_epoch(), epoch(3));
        node.close().await;
    }
);

both_backends!(
    a_read_ends_where_a_deletion_overtakes_it,
    |dir| async move {
        const LOGS: u64 = 24;
        let config = small_segments(ByteCount::kib(16));
        let open = async || {
            let node = Node::open_with(&dir, tiny_options(), LOGS, config).await;
            node.unwrap()
        };
        let node = open().await;
        for index in 0..LOGS {
            for seed in 0..60 {
                append_durably(&node.log(index), &batch(2, 1_000, seed)).await;
            }
        }
        node.close().await;
        // Nothing is cached after the restart, so a read opens one file after another, and the
        // deletion can overtake it at any of them.
        let node = open().await;
        let mut ends = std::collections::BTreeSet::new();
        for index in 0..LOGS {
            // Read the last segment first. Data that has been verified once is served without
            // another check.
            let last = read_from(&node.log(index), offset(112), 64 * 1024).await;
            assert_eq!(last.unwrap().len(), 4);
            let (reader, log) = (node.log(index), node.log(index));
            let limits = ReadLimits {
                size_max: ByteCount::mib(1),
                until: offset(120),
                first_batch: FirstBatch::Whole,
            };
            let mut read = Box::pin(reader.read(offset(0), limits));
            let early = run_for(read.as_mut(), index).await;
            log.delete_prefix(offset(117)).await.unwrap();
            let result = match early {
                Some(result) => result,
                None => read.await,
            };
            let Ok(result) = result else {
                continue;
            };
            let read = stored(&bytes_of(result.chunks).await);
            for pair in read.windows(2) {
                assert_eq!(pair[0].end, pair[1].first, "a gap in log {index}");
            }
            assert_eq!(read[0].first, offset(0), "wrong first batch in log {index}");
            ends.insert(result.end);
        }
        assert!(ends.len() > 1, "no read was overtaken: {ends:?}");
        node.close().await;
    }
);

both_backends!(a_deleted_prefix_stays_deleted, |dir| async move {
    let config = small_segments(ByteCount::kib(16));
    let node = Node::open_with(&dir, tiny_options(), 1, config)
        .await
        .unwrap();
    let log = node.log(0);
    for seed in 0..50 {
        append_durably(&log, &batch(2, 1_000, seed)).await;
    }
    let before = log.size().await.unwrap();
    assert_eq!(log.delete_prefix(offset(51)).await.unwrap(), offset(51));
    assert!(log.size().await.unwrap() < before);
    let below = read_from(&log, offset(50), 1000).await;
    assert!(matches!(below, Err(ReadError::OutOfRange { .. })));
    // The log start offset is inside a batch, which is returned whole.
    assert_eq!(
        read_from(&log, offset(51), 1000).await.unwrap()[0].first,
        offset(50)
    );
    assert_eq!(log.delete_prefix(offset(3)).await.unwrap(), offset(51));
    node.kill();
    let node = Node::open_with(&dir, tiny_options(), 1, config)
        .await
        .unwrap();
    let log = node.log(0);
    assert_eq!(log.positions().start, offset(51));
    assert_eq!(log.delete_prefix(until()).await.unwrap(), offset(100));
    assert_eq!(read_all(&log).await, vec![]);
    append_durably(&log, &batch(1, 10, 7)).await;
    assert_eq!(read_all(&log).await[0].first, offset(100));
    node.close().await;
});

both_backends!(retention_deletes_by_size_and_by_age, |dir| async move {
    let by_size = LogConfig {
        retention_size: Some(ByteCount::kib(40)),
        retention_age: None,
        ..small_segments(ByteCount::kib(16))
    };
    let node = Node::open_with(&dir, tiny_options(), 1, by_size)
        .await
        .unwrap();
    let log = node.log(0);
    for number in 0..60 {
        let bytes = batch_of(&[NOW.0 + number * 1_000], 2_000, 1, None);
        append_durably(&log, &bytes).await;
    }
    log.apply_retention(NOW).await.unwrap();
    let size = log.size().await.unwrap();
    assert!(
        (ByteCount::kib(40)..ByteCount::kib(60)).contains(&size),
        "{size}"
    );
    let by_age = LogConfig {
        retention_size: None,
        retention_age: Some(Duration::from_secs(100)),
        ..by_size
    };
    log.set_config(by_age);
    // At first no record is older than 100 s. Later all of them are.
    let start = log.positions().start;
    log.apply_retention(TimestampMs(NOW.0 + 60_000))
        .await
        .unwrap();
    assert_eq!(log.positions().start, start);
    log.apply_retention(TimestampMs(NOW.0 + 1_000_000))
        .await
        .unwrap();
    assert_eq!(log.positions().start, offset(60));
    append_durably(&log, &batch(1, 10, 7)).await;
    node.kill();
    let node = Node::open_with(&dir, tiny_options(), 1, by_age)
        .await
        .unwrap();
    let all = read_all(&node.log(0)).await;
    assert_eq!(
        all.iter().map(|batch| batch.first).collect::<Vec<_>>(),
        vec![offset(60)]
    );
    node.close().await;
});

both_backends!(
    records_without_timestamps_expire_with_later_records,
    |dir| async move {
        let by_age = LogConfig {
            retention_age: Some(Duration::from_secs(100)),
            ..small_segments(ByteCount::kib(16))
        };
        let node = Node::open_with(&dir, tiny_options(), 1, by_age)
            .await
            .unwrap();
        let log = node.log(0);
        for number in 0..20 {
            append_durably(&log, &batch_of(&[-1], 2_000, number, None)).await;
        }
        let later = TimestampMs(NOW.0 + 1_000_000);
        log.apply_retention(later).await.unwrap();
        assert_eq!(log.positions().start, offset(0));
        for number in 0..20 {
            append_durably(&log, &batch_of(&[NOW.0], 2_000, number, None)).await;
        }
        log.apply_retention(NOW).await.unwrap();
        assert_eq!(log.positions().start, offset(0));
        log.apply_retention(later).await.unwrap();
        assert_eq!(log.positions().start, offset(40));
        node.close().await;
    }
);

both_backends!(
    a_timestamp_lookup_finds_the_exact_record,
    |dir| async move {
        let config = small_segments(ByteCount::kib(24));
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let log = node.log(0);
        // Each batch has three records 10 ms apart. One record in the middle has a much later
        // timestamp.
        for number in 0..60_i64 {
            let base = 1_000 + number * 30;
            let late = if number == 30 { 90_000 } else { base + 20 };
            let bytes = batch_of(&[base, base + 10, late], 400, number.unsigned_abs(), None);
            append_durably(&log, &bytes).await;
        }
        for _run in 0..2 {
            let log = node.log(0);
            let find = |timestamp| {
                let log = log.clone();
                async move {
                    let found = log
                        .offset_for_timestamp(TimestampMs(timestamp), until())
                        .await;
                    found
                        .unwrap()
                        .map(|found| (found.timestamp.0, found.offset.get()))
                }
            };
            assert_eq!(find(0).await, Some((1_000, 0)));
            assert_eq!(find(1_011).await, Some((1_020, 2)));
            assert_eq!(find(1_030 + 300).await, Some((1_330, 33)));
            assert_eq!(find(2_780).await, Some((90_000, 92)));
            assert_eq!(find(90_001).await, None);
            let newest = log.max_timestamp(until()).await.unwrap().unwrap();
            assert_eq!((newest.timestamp.0, newest.offset.get()), (90_000, 92));
            let below = log
                .offset_for_timestamp(TimestampMs(1_020), offset(2))
                .await
                .unwrap();
            assert_eq!(below, None);
            for from in [0, 1, 2, 3, 91, 100, 179] {
                let offsets: Vec<_> = (from..from + 5).map(offset).collect();
                let found = log.timestamps_of(&offsets, until()).await.unwrap();
                let found = found.iter().map(|it| (it.timestamp.0, it.offset.get()));
                let rest_of_batch = from..from - from % 3 + 3;
                let time = |offset| {
                    if offset == 92 {
                        90_000
                    } else {
                        1_000 + 10 * offset
                    }
                };
                assert!(found.eq(rest_of_batch.map(|it| (time(it), it))), "{from}");
            }
            let twice = [offset(3), offset(3), offset(4)];
            let below = log.timestamps_of(&twice, offset(4)).await.unwrap();
            assert_eq!(below.len(), 2);
            for (from, until) in [(offset(2), offset(2)), (offset(180), until())] {
                assert_eq!(log.timestamps_of(&[from], until).await.unwrap(), []);
            }
        }
        node.kill();
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let newest = node.log(0).max_timestamp(until()).await.unwrap().unwrap();
        assert_eq!(newest.offset, offset(92));
        node.close().await;
    }
);

/// Appends a small batch at offset 0, one that decompresses to many MiB at offsets 1 to 3, and a
/// small one at offset 4.
async fn append_around_highly_compressed_batch(log: &Log) {
    append_durably(log, &batch_of(&[1_000], 10, 1, None)).await;
    append_durably(log, &highly_compressed(&[2_000, 3_000, 2_500])).await;
    append_durably(log, &batch_of(&[1_500], 10, 2, None)).await;
}

async fn find(log: &Log, timestamp: i64) -> Option<i64> {
    let timestamp = TimestampMs(timestamp);
    let found = log.offset_for_timestamp(timestamp, until()).await;
    found.unwrap().map(|found| found.offset.get())
}

both_backends!(
    a_timestamp_lookup_finds_the_exact_record_in_a_highly_compressed_batch,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        append_around_highly_compressed_batch(&log).await;
        assert_eq!(find(&log, 900).await, Some(0));
        // The batch is in memory, so the lookup can only be pending because it runs on a helper
        // thread.
        let looked = race(find(&log, 2_100), async {}).await;
        assert_eq!(looked, Either::Right(()));
        let found = (find(&log, 2_000).await, find(&log, 2_100).await);
        assert_eq!(found, (Some(1), Some(2)));
        node.close().await;
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        let found = (find(&log, 2_000).await, find(&log, 2_100).await);
        assert_eq!(found, (Some(1), Some(2)));
        assert_eq!(find(&log, 3_001).await, None);
        let newest = log.max_timestamp(until()).await.unwrap().unwrap();
        assert_eq!((newest.timestamp.0, newest.offset), (3_000, offset(2)));
        let offsets: Vec<_> = (0..5).map(offset).collect();
        let mut times = Vec::new();
        while times.len() < offsets.len() {
            let found = log.timestamps_of(&offsets[times.len()..], until()).await;
            times.extend(found.unwrap().iter().map(|found| found.timestamp.0));
        }
        assert_eq!(times, [1_000, 2_000, 3_000, 2_500, 1_500]);
        node.close().await;
    }
);

#[test]
fn scanning_a_large_batch_waits_for_the_helper_thread_and_blocks_no_other_lookup() {
    on_uring("turn", |dir| async move {
        let node = Node::open(&dir, 1).await;
        append_around_highly_compressed_batch(&node.log(0)).await;
        node.close().await;
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        let (done, doing) = std::sync::mpsc::channel();
        let turn = node.blocking_work.clone();
        let before = runtime::spawn(Queue::Latency, async move {
            turn.run(move || doing.recv()).await.unwrap();
        });
        let mut looking = Box::pin(find(&log, 2_100));
        let others = async {
            for _ in 0..10 {
                assert_eq!(find(&log, 1_000).await, Some(0));
            }
        };
        assert_eq!(race(&mut looking, others).await, Either::Right(()));
        done.send(()).unwrap();
        before.await;
        assert_eq!(looking.await, Some(2));
        node.close().await;
    });
}

both_backends!(
    a_log_of_durability_os_is_acknowledged_before_it_is_durable,
    |dir| async move {
        let config = LogConfig {
            durability: Durability::Os,
            ..config()
        };
        let node = Node::open_with(&dir, tiny_options(), 2, config)
            .await
            .unwrap();
        let log = node.log(0);
        for seed in 0..50 {
            let appended = append(&log, &batch(1, 500, seed)).await.unwrap();
            log.acknowledged_to(appended.end).await.unwrap();
            let positions = log.positions();
            assert!(positions.acknowledged >= appended.end && positions.durable <= appended.end);
        }
        // The sync happens in the background.
        log.durable_to(offset(50)).await.unwrap();
        node.kill();
        let node = Node::open_with(&dir, tiny_options(), 2, config)
            .await
            .unwrap();
        assert_eq!(read_all(&node.log(0)).await.len(), 50);
        node.close().await;
    }
);

/// Opens a store whose second log acknowledges without waiting for a sync.
async fn open_mixed(dir: &std::path::Path) -> Node {
    let os = LogConfig {
        durability: Durability::Os,
        ..config()
    };
    let node = Node::open(dir, 2).await;
    node.log(1).set_config(os);
    node
}

both_backends!(
    unsynced_acknowledged_batches_survive_a_process_kill,
    |dir| async move {
        let node = open_mixed(&dir).await;
        let (synced, unsynced) = (node.log(0), node.log(1));
        let mut rounds = 0;
        // Mix small rounds that share a block, large rounds that fill blocks, and occasional synced
        // rounds.
        for seed in 0..120 {
            let size = [20, 300, 9_000][usize::try_from(seed % 3).unwrap()];
            let appended = append(&unsynced, &batch(1, size, seed)).await.unwrap();
            unsynced.acknowledged_to(appended.end).await.unwrap();
            if seed % 40 == 7 {
                append_durably(&synced, &batch(1, 100, seed)).await;
                rounds += 1;
            }
        }
        node.kill();
        let node = open_mixed(&dir).await;
        assert_eq!(read_all(&node.log(0)).await.len(), rounds);
        let found = read_all(&node.log(1)).await;
        assert_eq!(found.len(), 120);
        node.close().await;
    }
);

both_backends!(
    a_removed_log_is_gone_and_its_successor_is_empty,
    |dir| async move {
        let node = Node::open(&dir, 2).await;
        let log = node.log(1);
        for seed in 0..30 {
            append_durably(&log, &batch(1, 10_000, seed)).await;
        }
        node.store.remove_log(log_id(1).incarnation).await.unwrap();
        let waiting = log.durable_to(offset(1_000)).await;
        assert_eq!(waiting, Err(storage::Offline::Removed));
        append_durably(&node.log(0), &batch(1, 10, 0)).await;
        node.kill();
        // The metadata now has only the first log and a new incarnation of the second partition.
        let node = Node::open(&dir, 1).await;
        let mut later = log_id(1);
        later.incarnation = types::Incarnation(9);
        let log = node.store.create_log(later, config());
        append_durably(&log, &batch(1, 10, 1)).await;
        assert_eq!(read_all(&log).await[0].first, offset(0));
        assert_eq!(read_all(&node.log(0)).await.len(), 1);
        node.close().await;
    }
);
