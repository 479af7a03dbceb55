//! Follower logs: copying batches, truncating to older epochs, resetting the log, and the high
//! watermark.

use std::path::Path;

use bytes::{Bytes, BytesMut};
use record::{Producer, stamp};
use runtime::both_backends;
use storage::{
    CopyError, Duplicate, Durability, EpochEnd, FirstBatch, Log, LogConfig, ReadLimits, Watermark,
};
use types::{ByteCount, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::support::*;

/// Returns a batch that a leader has stamped with its offset and epoch.
fn leader_batch(first: i64, count: usize, leader_epoch: i32, seed: u64) -> Bytes {
    stamped(&batch(count, 60, seed), first, leader_epoch)
}

pub(crate) fn stamped(batch: &[u8], first: i64, leader_epoch: i32) -> Bytes {
    let mut bytes = BytesMut::from(batch);
    stamp(&mut bytes, offset(first), epoch(leader_epoch));
    bytes.freeze()
}

fn concat_batches(batches: &[Bytes]) -> Bytes {
    batches.concat().into()
}

/// Copies batches into the log like a follower, waiting while the log is busy.
pub(crate) async fn copy(log: &Log, bytes: &Bytes) -> Result<Offset, CopyError> {
    loop {
        match log.copy(bytes, NOW) {
            Err(CopyError::Busy) => log.until_writable().await?,
            other => return other,
        }
    }
}

pub(crate) async fn copy_durably(log: &Log, batches: &[Bytes]) {
    let end = copy(log, &concat_batches(batches)).await.unwrap();
    log.durable_to(end).await.unwrap();
}

/// Reads from `from` to the log end offset, including unsynced data.
async fn read_to_end(log: &Log, from: Offset, size_max: u64) -> Bytes {
    let mut all = Vec::new();
    let mut next = from;
    while next < log.positions().end {
        let limits = ReadLimits {
            size_max: ByteCount(size_max),
            until: log.positions().end,
            first_batch: FirstBatch::Whole,
        };
        let read = log.read(next, limits).await.unwrap();
        let Some(end) = read.end else {
            // The log was truncated inside an offset gap.
            break;
        };
        all.extend(bytes_of(read.chunks).await);
        next = end;
    }
    all.into()
}

async fn all_of(log: &Log) -> Vec<Stored> {
    stored(&read_to_end(log, log.positions().start, 10_000).await)
}

async fn reopen(node: Node, dir: &Path, logs: u64) -> Node {
    node.kill();
    let config = small_segments(ByteCount::kib(16));
    let opened = Node::open_with(dir, with_cache(tiny_options()), logs, config).await;
    opened.unwrap()
}

async fn open(dir: &Path, logs: u64) -> Node {
    let config = small_segments(ByteCount::kib(16));
    let opened = Node::open_with(dir, with_cache(tiny_options()), logs, config).await;
    opened.unwrap()
}

fn producer(sequence: i32) -> Producer {
    Producer {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::new(sequence).unwrap(),
    }
}

both_backends!(
    a_follower_log_is_identical_to_the_leaders_after_a_kill,
    |dir| async move {
        let node = open(&dir, 2).await;
        let (leader, follower) = (node.log(0), node.log(1));
        // The follower's own timestamp type must not affect the copy.
        follower.set_config(LogConfig {
            timestamp_type: record::TimestampType::LogAppendTime,
            ..follower.config()
        });
        for number in 0..60 {
            if number % 25 == 24 {
                let next = leader.latest_epoch().next();
                leader.start_epoch(next).await.unwrap();
            }
            let sequence = producer(i32::try_from(number).unwrap());
            // Some batches are too large for the journal.
            let size = if number % 20 == 7 { 200_000 } else { 900 };
            let bytes = batch_of(&[NOW.0 + 5], size, number, Some(sequence));
            append(&leader, &bytes).await.unwrap();
            // The follower can fetch the batch before the leader has synced it.
            let new_batches = read_to_end(&leader, follower.positions().end, 100_000).await;
            assert!(!new_batches.is_empty());
            copy(&follower, &new_batches).await.unwrap();
        }
        for log in [&leader, &follower] {
            log.durable_to(offset(60)).await.unwrap();
        }
        let node = reopen(node, &dir, 2).await;
        let (leader, follower) = (node.log(0), node.log(1));
        assert!(all_of(&leader).await == all_of(&follower).await);
        assert_eq!(follower.latest_epoch(), epoch(2));
        for requested in 0..3 {
            let ends = [&leader, &follower].map(|log| log.epoch_end(epoch(requested)));
            let [of_leader, of_follower] = ends;
            assert_eq!(of_leader.await.unwrap(), of_follower.await.unwrap());
        }
        // If the follower becomes the leader, it detects duplicates.
        let again = batch_of(&[NOW.0 + 5], 900, 59, Some(producer(59)));
        let again = append(&follower, &again).await.unwrap();
        assert_eq!((again.first, again.duplicate), (offset(59), Duplicate::Yes));
        node.close().await;
    }
);

both_backends!(an_invalid_copy_is_rejected_as_a_whole, |dir| async move {
    let node = open(&dir, 1).await;
    let log = node.log(0);
    copy_durably(&log, &[leader_batch(0, 3, 2, 1)]).await;
    let before = (log.positions(), log.latest_epoch());
    let good = leader_batch(3, 2, 2, 2);
    for (second, case) in [
        (leader_batch(4, 1, 2, 3), "overlaps the previous batch"),
        (leader_batch(0, 1, 2, 3), "is already in the log"),
        (leader_batch(5, 1, 1, 3), "has an older epoch"),
        (batch(1, 10, 3), "has no leader epoch"),
        (Bytes::from_static(b"no batch"), "is not a batch"),
    ] {
        let rejected = copy(&log, &concat_batches(&[good.clone(), second])).await;
        assert!(rejected.is_err(), "{case}");
        assert_eq!((log.positions(), log.latest_epoch()), before, "{case}");
    }
    for length in 1..good.len() {
        let rejected = copy(&log, &good.slice(..length)).await;
        assert!(
            matches!(rejected, Err(CopyError::Damaged(_))),
            "{length} bytes"
        );
    }
    // Skip the first 16 bytes, because the CRC does not cover the base offset and the leader
    // epoch.
    for bit in 16 * 8..good.len() * 8 {
        let mut bytes = good.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let rejected = copy(&log, &bytes.into()).await;
        assert!(matches!(rejected, Err(CopyError::Damaged(_))), "bit {bit}");
    }
    assert_eq!((log.positions(), log.latest_epoch()), before);
    assert_eq!(copy(&log, &good).await, Ok(offset(5)));
    assert_eq!(copy(&log, &Bytes::new()).await, Ok(offset(5)));
    node.close().await;
});

both_backends!(
    the_latest_epoch_can_decrease_after_two_failovers,
    |dir| async move {
        let mut node = open(&dir, 1).await;
        let log = node.log(0);
        copy_durably(&log, &[leader_batch(0, 10, 1, 1)]).await;
        // This replica led in epoch 5, but the new leader has records from epoch 3 at the same
        // offsets.
        log.start_epoch(epoch(5)).await.unwrap();
        append_durably(&log, &batch(10, 60, 2)).await;
        log.truncate(offset(10)).await.unwrap();
        let older = [leader_batch(10, 2, 3, 3), leader_batch(12, 3, 3, 4)];
        for is_copied in [false, true] {
            if is_copied {
                copy_durably(&node.log(0), &older).await;
            }
            node = reopen(node, &dir, 1).await;
            let log = node.log(0);
            let (latest, of_record) = if is_copied { (3, 3) } else { (5, 1) };
            assert_eq!(log.latest_epoch(), epoch(latest));
            let last = log.last_record_epoch().await.unwrap();
            assert_eq!(last, Some(epoch(of_record)));
        }
        let log = node.log(0);
        let stored = all_of(&log).await;
        let epochs: Vec<_> = stored.iter().map(|it| (it.first.get(), it.epoch)).collect();
        assert_eq!(epochs, [(0, 1), (10, 3), (12, 3)]);
        let end = |e, o| {
            Some(EpochEnd {
                epoch: epoch(e),
                end: offset(o),
            })
        };
        assert_eq!(log.epoch_end(epoch(1)).await.unwrap(), end(1, 10));
        assert_eq!(log.epoch_end(epoch(3)).await.unwrap(), end(3, 15));
        assert_eq!(log.epoch_end(epoch(5)).await.unwrap(), None);
        node.close().await;
    }
);

both_backends!(
    an_epoch_is_recorded_at_its_start_offset_and_kept_until_that_is_truncated,
    |dir| async move {
        let node = open(&dir, 1).await;
        let log = node.log(0);
        copy_durably(&log, &[leader_batch(0, 5, 2, 1)]).await;
        for (reported, start, why) in [
            (6, 8, "the start is past the log end offset"),
            (6, 4, "another epoch has a record there"),
            (1, 5, "the epoch is older than the latest"),
        ] {
            log.assign_epoch(epoch(reported), offset(start));
            assert_eq!(log.latest_epoch(), epoch(2), "{why}");
        }
        log.assign_epoch(epoch(6), offset(5));
        assert_eq!(log.latest_epoch(), epoch(6));
        // Recording an epoch does not wait for a sync, but any later sync makes it durable.
        copy_durably(&log, &[leader_batch(5, 1, 6, 2)]).await;
        log.truncate(offset(5)).await.unwrap();
        let node = reopen(node, &dir, 1).await;
        assert_eq!(node.log(0).latest_epoch(), epoch(6));
        let log = node.log(0);
        let last = log.last_record_epoch().await.unwrap();
        assert_eq!(last, Some(epoch(2)), "the record of epoch 6 was truncated");
        // Another leader has a record from epoch 4 at this offset, which overrides an epoch with no
        // records.
        copy_durably(&log, &[leader_batch(5, 1, 4, 3)]).await;
        assert_eq!(log.latest_epoch(), epoch(4));
        log.assign_epoch(epoch(7), offset(6));
        log.truncate(offset(5)).await.unwrap();
        assert_eq!(log.latest_epoch(), epoch(4));
        log.truncate(offset(4)).await.unwrap();
        assert_eq!(
            (log.latest_epoch(), log.positions().end),
            (epoch(2), offset(0))
        );
        node.close().await;
    }
);

both_backends!(
    a_log_can_have_offset_gaps_and_be_truncated_inside_them,
    |dir| async move {
        let mut node = open(&dir, 1).await;
        let large = |first| stamped(&batch(1, 200_000, 9), first, 1);
        // There are gaps before the first batch and on both sides of a batch too large for the
        // journal.
        let sent = [
            leader_batch(7, 3, 0, 1),
            leader_batch(20, 1, 1, 2),
            large(30),
            leader_batch(40, 2, 1, 3),
            leader_batch(50, 1, 1, 4),
        ];
        copy_durably(&node.log(0), &sent).await;
        let all = stored(&concat_batches(&sent));
        for _run in 0..2 {
            let log = node.log(0);
            assert!(all_of(&log).await == all);
            for (from, want) in [(0, 0), (8, 0), (10, 1), (21, 2), (31, 3), (49, 4)] {
                let found = stored(&read_to_end(&log, offset(from), 1).await);
                assert!(found == all[want..], "from {from}");
            }
            node = reopen(node, &dir, 1).await;
        }
        // Truncate both in memory and in the segment. The log must end exactly at the requested
        // offset.
        for (to, left) in [(45, 4), (35, 3), (25, 2), (15, 1)] {
            for is_in_memory in [true, false] {
                let log = node.log(0);
                let end = log.positions().end.get();
                let more = [
                    leader_batch(end + 5, 1, 1, 7),
                    leader_batch(end + 10, 1, 2, 8),
                ];
                copy_durably(&log, &more).await;
                if !is_in_memory {
                    node = reopen(node, &dir, 1).await;
                }
                let log = node.log(0);
                log.truncate(offset(end + 7)).await.unwrap();
                assert_eq!(log.positions().end, offset(end + 7));
                log.truncate(offset(end + 3)).await.unwrap();
                assert_eq!(log.positions().end, offset(end + 3));
                log.truncate(offset(to)).await.unwrap();
                assert_eq!(log.positions().end, offset(to));
                node = reopen(node, &dir, 1).await;
                assert_eq!(node.log(0).positions().end, offset(to));
                assert!(
                    all_of(&node.log(0)).await == all[..left],
                    "truncated to {to}"
                );
            }
        }
        copy_durably(&node.log(0), &[leader_batch(15, 1, 1, 5)]).await;
        assert_eq!(all_of(&node.log(0)).await.len(), 2);
        node.close().await;
    }
);

both_backends!(a_log_can_be_reset_to_any_start_offset, |dir| async move {
    let mut node = open(&dir, 2).await;
    let filled = node.log(0);
    filled.set_watermark(Watermark::Replicated);
    let fill = |first: i64, epoch: i32| -> Vec<Bytes> {
        let leader_batch = |number: i64| {
            let bytes = batch(2, 1_000, number.unsigned_abs());
            stamped(&bytes, first + number * 2, epoch)
        };
        (0..40).map(leader_batch).collect()
    };
    copy_durably(&filled, &fill(0, 9)).await;
    filled.advance_high_watermark(offset(70));
    // Reset the log past its end, before its start, in the middle and at its end. The last case
    // is a log that never had a file.
    let begun = [(0, 500), (0, 20), (0, 60), (0, 143), (0, 0), (1, 99)];
    for ((number, first), older) in begun.into_iter().zip((0..9).rev()) {
        let log = node.log(number);
        log.truncate_fully_and_start_at(offset(first))
            .await
            .unwrap();
        for is_reopened in [false, true] {
            if is_reopened {
                node = reopen(node, &dir, 2).await;
            }
            let log = node.log(number);
            let positions = log.positions();
            let marks = [positions.start, positions.high_watermark, positions.end];
            assert_eq!(marks, [offset(first); 3]);
            assert_eq!(all_of(&log).await, []);
            assert_eq!(log.last_record_epoch().await.unwrap(), None);
        }
        let log = node.log(number);
        log.truncate_fully_and_start_at(offset(first))
            .await
            .unwrap();
        // Copy different batches with an older epoch.
        let sent = fill(first + 3, older);
        copy_durably(&log, &sent).await;
        node = reopen(node, &dir, 2).await;
        assert!(all_of(&node.log(number)).await == stored(&concat_batches(&sent)));
    }
    node.close().await;
});

both_backends!(
    a_follower_adopts_a_log_start_offset_inside_a_batch,
    |dir| async move {
        let node = open(&dir, 2).await;
        let (leader, follower) = (node.log(0), node.log(1));
        append_durably(&leader, &batch(10, 60, 1)).await;
        let start = leader.delete_prefix(offset(4)).await.unwrap();
        let bytes = read_to_end(&leader, start, 1_000).await;
        follower.truncate_fully_and_start_at(start).await.unwrap();
        let rejected = copy(&follower, &bytes).await;
        let Err(CopyError::Offset { first, end }) = rejected else {
            panic!("{rejected:?}");
        };
        assert_eq!((first, end), (offset(0), start));
        follower.truncate_fully_and_start_at(first).await.unwrap();
        let end = copy(&follower, &bytes).await.unwrap();
        follower.durable_to(end).await.unwrap();
        follower.delete_prefix(start).await.unwrap();
        assert_eq!(follower.positions().start, start);
        assert!(all_of(&leader).await == all_of(&follower).await);
        node.close().await;
    }
);

both_backends!(
    the_high_watermark_of_a_single_replica_is_the_acknowledged_offset,
    |dir| async move {
        let node = open(&dir, 2).await;
        node.log(1).set_config(LogConfig {
            durability: Durability::Os,
            ..config()
        });
        for number in 0..2 {
            let log = node.log(number);
            for seed in 0..20 {
                let appended = append(&log, &batch(1, 100, seed)).await.unwrap();
                assert!(log.positions().high_watermark < appended.end);
                let reached = |end| {
                    log.progress()
                        .wait_until(move |it| it.high_watermark >= end)
                };
                let progress = reached(appended.end).await;
                assert_eq!(progress.high_watermark, progress.acknowledged);
                assert!(number == 1 || progress.durable >= appended.end);
                // Callers cannot advance the high watermark of a single replica.
                log.advance_high_watermark(offset(1_000));
                assert_eq!(log.positions().high_watermark, appended.end);
            }
        }
        let node = reopen(node, &dir, 2).await;
        assert_eq!(node.log(0).positions().high_watermark, offset(20));
        node.close().await;
    }
);

both_backends!(
    a_replica_counts_as_unsynced_until_it_syncs_an_append_in_the_isr,
    |dir| async move {
        let mut node = open(&dir, 1).await;
        let steps = [
            (Durability::Group, true, false),
            (Durability::Os, false, true),
            (Durability::Group, true, true),
            (Durability::Group, false, false),
        ];
        for (durability, is_catching_up, was_unsynced) in steps {
            let log = node.log(0);
            log.set_watermark(Watermark::Replicated);
            log.set_catching_up(is_catching_up);
            log.set_config(LogConfig {
                durability,
                ..config()
            });
            let appended = append(&log, &batch(1, 100, 0)).await.unwrap();
            log.acknowledged_to(appended.end).await.unwrap();
            assert_eq!(log.positions().durable, appended.end);
            // The flag is read from a frame first, and then from an end table.
            for _ in 0..2 {
                node.kill();
                node = open(&dir, 1).await;
                assert_eq!(node.log(0).was_unsynced(), was_unsynced);
            }
        }
        node.close().await;
    }
);

both_backends!(
    a_replicated_high_watermark_is_persisted_and_capped_at_the_log_end,
    |dir| async move {
        let node = open(&dir, 1).await;
        let log = node.log(0);
        log.set_watermark(Watermark::Replicated);
        copy_durably(&log, &[leader_batch(0, 10, 0, 1)]).await;
        assert_eq!(log.positions().high_watermark, offset(0));
        let watched = {
            let log = node.log(0);
            runtime::spawn(runtime::Queue::Latency, async move {
                let moved = |it: &storage::Progress| it.high_watermark > offset(0);
                log.progress().wait_until(moved).await.high_watermark
            })
        };
        for (reported, found) in [(7, 7), (3, 7), (900, 10)] {
            log.advance_high_watermark(offset(reported));
            assert_eq!(log.positions().high_watermark, offset(found));
        }
        assert!(watched.await >= offset(7));
        // The next journal frame persists the high watermark.
        copy_durably(&log, &[leader_batch(10, 10, 0, 2)]).await;
        let node = reopen(node, &dir, 1).await;
        let log = node.log(0);
        assert_eq!(log.positions().high_watermark, offset(10));
        log.advance_high_watermark(offset(18));
        log.truncate(offset(10)).await.unwrap();
        assert_eq!(log.positions().high_watermark, offset(10));
        copy_durably(&log, &[leader_batch(10, 3, 0, 3)]).await;
        log.advance_high_watermark(offset(12));
        node.close().await;
        // A clean shutdown persists it too.
        let node = open(&dir, 1).await;
        let log = node.log(0);
        assert_eq!(log.positions().high_watermark, offset(12));
        log.set_watermark(Watermark::Local);
        assert_eq!(log.positions().high_watermark, offset(13));
        append_durably(&log, &batch(1, 10, 4)).await;
        let node = reopen(node, &dir, 1).await;
        assert_eq!(node.log(0).positions().high_watermark, offset(14));
        node.close().await;
    }
);

both_backends!(retention_stops_at_the_high_watermark, |dir| async move {
    let node = open(&dir, 1).await;
    let log = node.log(0);
    log.set_watermark(Watermark::Replicated);
    log.set_config(LogConfig {
        retention_size: Some(ByteCount(1)),
        ..log.config()
    });
    let batches: Vec<Bytes> = (0..60)
        .map(|number: i64| stamped(&batch(1, 1_000, number.unsigned_abs()), number, 0))
        .collect();
    copy_durably(&log, &batches).await;
    let later = TimestampMs(NOW.0 + 1_000_000_000);
    log.apply_retention(later).await.unwrap();
    assert_eq!(log.positions().start, offset(0));
    log.advance_high_watermark(offset(40));
    log.apply_retention(later).await.unwrap();
    let start = log.positions().start;
    assert!(offset(20) < start && start <= offset(40), "{start}");
    node.close().await;
});

both_backends!(
    a_follower_persists_the_leaders_tombstone_removal_offset,
    |dir| async move {
        let node = open(&dir, 1).await;
        let log = node.log(0);
        assert_eq!(log.tombstones_removed(), offset(0));
        log.set_tombstones_removed(offset(90));
        copy_durably(&log, &[leader_batch(0, 50, 0, 1)]).await;
        log.set_tombstones_removed(offset(80));
        let node = reopen(node, &dir, 1).await;
        let log = node.log(0);
        assert_eq!(log.tombstones_removed(), offset(90));
        // Truncation resets the offset, because the log may diverge from here on.
        log.truncate(offset(0)).await.unwrap();
        assert_eq!(log.tombstones_removed(), offset(0));
        node.close().await;
    }
);

both_backends!(
    removing_a_log_during_a_truncation_does_not_block_the_journal,
    |dir| async move {
        let mut was_interrupted = false;
        for waits in 1..6 {
            let node = Node::open(&dir.join(waits.to_string()), 2).await;
            let (removed, other) = (node.log(0), node.log(1));
            append_durably(&removed, &batch(1, 100, 1)).await;
            let _dropped = run_for(Box::pin(removed.truncate(offset(0))).as_mut(), waits).await;
            was_interrupted |= removed.check_online().is_err();
            node.store
                .remove_log(removed.id().incarnation)
                .await
                .unwrap();
            // Write enough to wrap around the journal twice.
            for seed in 0..100 {
                append_durably(&other, &batch(1, 20_000, seed)).await;
            }
            node.close().await;
        }
        assert!(was_interrupted);
    }
);

both_backends!(
    a_log_that_was_elected_during_its_copy_does_not_pass_for_compacted,
    |dir| async move {
        let node = open(&dir, 2).await;
        let log = node.log(0);
        log.set_tombstones_removed(offset(90));
        copy_durably(&log, &[leader_batch(0, 50, 0, 1)]).await;
        for (limit, wanted) in [(95, 90), (70, 70), (0, 50)] {
            log.limit_tombstones_removed(offset(limit));
            assert_eq!(log.tombstones_removed(), offset(wanted));
        }
        copy_durably(&log, &[leader_batch(50, 5, 1, 2)]).await;
        // The other replica has removed a tombstone that may have deleted one of those values.
        node.log(1).set_tombstones_removed(offset(60));
        copy_durably(&node.log(1), &[leader_batch(0, 50, 0, 1)]).await;
        let node = reopen(node, &dir, 2).await;
        let (from, until) = (offset(50), offset(55));
        let found = crate::damage::found_in(&node.log(0), from, until).await;
        let found = found.unwrap();
        assert_eq!(found.tombstones_removed, from);
        assert!(!node.log(1).is_compacted_alike(&found, from, until));
        node.close().await;
    }
);
