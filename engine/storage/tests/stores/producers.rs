//! A duplicate from an idempotent producer gets the original offset, also after a restart.

use record::Producer;
use runtime::both_backends;
use storage::{AppendError, CopyError, Duplicate, Log, StoreOptions};
use types::{ByteCount, ProducerEpoch, ProducerId, Sequence};

use crate::follow::copy;
use crate::support::*;
use crate::transactions::remove_files;

fn producer(sequence: i32) -> Producer {
    Producer {
        id: ProducerId(77),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::new(sequence).unwrap(),
    }
}

fn with_producers_max(producers_max: usize) -> StoreOptions {
    StoreOptions {
        producers_max,
        ..tiny_options()
    }
}

/// Sends the first batch of producer `id`, and returns whether the log saw it as a duplicate.
async fn send_first_batch(log: &Log, id: i64) -> Duplicate {
    let producer = Producer {
        id: ProducerId(id),
        ..producer(0)
    };
    let bytes = batch_of(&[NOW.0], 100, 1, Some(producer));
    append(log, &bytes).await.unwrap().duplicate
}

async fn producer_ids(log: &Log) -> Vec<i64> {
    let active = log.producers().await.unwrap();
    active.into_iter().map(|active| active.id.0).collect()
}

async fn send(log: &Log, sequence: i32) -> Result<(i64, Duplicate), AppendError> {
    let bytes = batch_of(&[NOW.0; 2], 3_000, 1, Some(producer(sequence)));
    let appended = append(log, &bytes).await?;
    log.durable_to(appended.end).await?;
    Ok((appended.first.get(), appended.duplicate))
}

both_backends!(a_duplicate_gets_its_original_offset, |dir| async move {
    let node = Node::open(&dir, 1).await;
    let log = node.log(0);
    for number in 0..8 {
        assert_eq!(
            send(&log, number * 2).await,
            Ok((i64::from(number) * 2, Duplicate::No))
        );
    }
    assert_eq!(send(&log, 14).await, Ok((14, Duplicate::Yes)));
    assert_eq!(send(&log, 6).await, Ok((6, Duplicate::Yes)));
    assert!(matches!(
        send(&log, 4).await,
        Err(AppendError::OutOfOrderSequence { .. })
    ));
    assert!(matches!(
        send(&log, 18).await,
        Err(AppendError::OutOfOrderSequence { .. })
    ));
    let active = log.producers().await.unwrap();
    assert_eq!(
        (active.len(), active[0].last_sequence.unwrap().get()),
        (1, 15)
    );
    node.close().await;
});

both_backends!(
    producers_are_known_after_a_kill_and_after_a_clean_stop,
    |dir| async move {
        let config = small_segments(ByteCount::kib(64));
        let mut next = 0;
        for run in 0..4 {
            let node = Node::open_with(&dir, tiny_options(), 1, config)
                .await
                .unwrap();
            let log = node.log(0);
            if next > 0 {
                // Batches from before the restart are recognized even on the first access to the
                // log.
                let repeat = send(&log, next - 2).await;
                assert_eq!(
                    repeat,
                    Ok((i64::from(next) - 2, Duplicate::Yes)),
                    "run {run}"
                );
                let gap = send(&log, next + 2).await;
                assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { .. })));
            }
            // Write enough to cause snapshots, checkpoints and segment rolls.
            for _ in 0..50 {
                assert_eq!(send(&log, next).await, Ok((i64::from(next), Duplicate::No)));
                next += 2;
            }
            if run % 2 == 0 {
                node.kill();
            } else {
                node.close().await;
            }
        }
    }
);

both_backends!(
    truncation_discards_the_state_of_truncated_batches,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for number in 0..4 {
            send(&log, number * 2).await.unwrap();
        }
        log.truncate(offset(4)).await.unwrap();
        assert_eq!(send(&log, 4).await, Ok((4, Duplicate::No)));
        assert_eq!(send(&log, 2).await, Ok((2, Duplicate::Yes)));
        node.kill();
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        assert_eq!(send(&log, 4).await, Ok((4, Duplicate::Yes)));
        assert_eq!(send(&log, 6).await, Ok((6, Duplicate::No)));
        node.close().await;
    }
);

both_backends!(
    a_flood_of_producers_does_not_evict_those_of_another_user,
    |dir| async move {
        let node = Node::open_with(&dir, with_producers_max(12), 8, config())
            .await
            .unwrap();
        let send = async |user: &str, log: &Log, id: i64| {
            let payer = runtime::Payer::of(types::Principal::user(user));
            payer.scope(Box::pin(send_first_batch(log, id))).await
        };
        for id in 1..=4 {
            assert_eq!(send("bob", &node.log(0), id).await, Duplicate::No);
        }
        // The flood shares that log, and has fewer producers in each of the others.
        for (id, number) in (100..300).zip((0..8).cycle()) {
            send("alice", &node.log(number), id).await;
            assert!(node.store.metrics().producers <= 12);
        }
        assert_eq!(node.store.metrics().producers, 12);
        for id in 1..=4 {
            assert_eq!(send("bob", &node.log(0), id).await, Duplicate::Yes);
        }
        assert_eq!(send("alice", &node.log(7), 299).await, Duplicate::Yes);
        node.close().await;
    }
);

both_backends!(
    a_flood_of_producers_does_not_evict_those_of_a_quiet_log,
    |dir| async move {
        let node = Node::open_with(&dir, with_producers_max(20), 4, config())
            .await
            .unwrap();
        let quiet = node.log(0);
        for id in 1..=4 {
            assert_eq!(send_first_batch(&quiet, id).await, Duplicate::No);
        }
        let mut next_id = 100;
        for _ in 0..50 {
            for number in 1..4 {
                send_first_batch(&node.log(number), next_id).await;
                next_id += 1;
                assert!(node.store.metrics().producers <= 20);
            }
        }
        assert_eq!(node.store.metrics().producers, 20);
        for id in 1..=4 {
            assert_eq!(send_first_batch(&quiet, id).await, Duplicate::Yes);
        }
        // The other logs share the remaining entries and keep their newest producers.
        let mut newest = vec![];
        for number in 1..4 {
            newest.extend(producer_ids(&node.log(number)).await);
        }
        newest.sort_unstable();
        assert_eq!(newest, (next_id - 16..next_id).collect::<Vec<_>>());
        node.close().await;
    }
);

both_backends!(
    logs_with_one_producer_each_evict_each_other_at_the_limit,
    |dir| async move {
        let node = Node::open_with(&dir, with_producers_max(3), 6, config())
            .await
            .unwrap();
        for _ in 0..2 {
            for number in 0..6 {
                let log = node.log(number);
                assert_eq!(send_first_batch(&log, 1).await, Duplicate::No);
                assert_eq!(
                    send_first_batch(&log, 1).await,
                    Duplicate::Yes,
                    "the newest is kept"
                );
                assert!(node.store.metrics().producers <= 3);
            }
        }
        node.close().await;
    }
);

both_backends!(
    producers_loaded_at_startup_count_against_the_limit,
    |dir| async move {
        for run in 0..2 {
            let node = Node::open_with(&dir, with_producers_max(1_000), 3, config())
                .await
                .unwrap();
            for number in 0..3 {
                let log = node.log(number);
                for id in 0..10 {
                    send_first_batch(&log, 100 * run + id).await;
                }
                log.durable_to(log.positions().end).await.unwrap();
            }
            assert_eq!(
                node.store.metrics().producers,
                30 * (run + 1).unsigned_abs()
            );
            if run == 0 {
                node.close().await;
            } else {
                node.kill();
            }
        }
        // Some producers are in snapshots, and some only in later batches.
        let node = Node::open_with(&dir, with_producers_max(8), 3, config())
            .await
            .unwrap();
        assert_eq!(node.store.metrics().producers, 0);
        let mut remaining = vec![];
        for number in 0..3 {
            producer_ids(&node.log(number)).await;
            assert_eq!(node.store.metrics().producers, 8);
        }
        for number in 0..3 {
            remaining.extend(producer_ids(&node.log(number)).await);
        }
        assert_eq!(remaining.len(), 8);
        assert!(
            remaining.iter().all(|id| (107..110).contains(id)),
            "{remaining:?}"
        );
        node.close().await;
    }
);

both_backends!(
    truncation_expiry_and_log_removal_free_producer_entries,
    |dir| async move {
        let mut options = with_producers_max(1_000);
        options.producer_expiry = std::time::Duration::from_secs(1);
        let node = Node::open_with(&dir, options, 2, config()).await.unwrap();
        let (first, second) = (node.log(0), node.log(1));
        for id in 0..10 {
            send_first_batch(&first, id).await;
            send_first_batch(&second, id).await;
        }
        assert_eq!(node.store.metrics().producers, 20);
        first.truncate(offset(4)).await.unwrap();
        assert_eq!(node.store.metrics().producers, 14);
        let mut context = context(&second);
        context.now.0 += 1_001;
        let bytes = batch_of(&[NOW.0], 100, 1, Some(producer(0)));
        while let Err(error) = second.append(&checked(&bytes), context) {
            assert_eq!(error, AppendError::Busy);
            second.until_writable().await.unwrap();
        }
        assert_eq!(producer_ids(&second).await, [77]);
        assert_eq!(node.store.metrics().producers, 5);
        node.store.remove_log(log_id(0).incarnation).await.unwrap();
        assert_eq!(node.store.metrics().producers, 1);
        node.close().await;
    }
);

both_backends!(
    a_producer_whose_last_batch_may_be_gone_continues_at_a_later_sequence,
    |dir| async move {
        for (restarts, keeps_snapshots) in [(false, true), (true, true), (true, false)] {
            let dir = dir.join(format!("{restarts}-{keeps_snapshots}"));
            let mut node = Node::open(&dir, 1).await;
            for (id, at) in [(77, 0), (1, 1), (2, 5)] {
                let producer = Producer {
                    id: ProducerId(id),
                    ..producer(0)
                };
                let mut bytes = batch_of(&[NOW.0], 100, 1, Some(producer)).to_vec();
                record::stamp(&mut bytes, offset(at), epoch(0));
                copy(&node.log(0), &bytes.into()).await.unwrap();
            }
            if restarts {
                node.close().await;
                remove_files(&dir, |name| !keeps_snapshots && name.contains("snapshot")).await;
                node = Node::open(&dir, 1).await;
            }
            let log = node.log(0);
            assert_eq!(send_first_batch(&log, 1).await, Duplicate::Yes);
            let after_gap = Producer {
                id: ProducerId(2),
                ..producer(4)
            };
            let refused = append(&log, &batch_of(&[NOW.0], 100, 1, Some(after_gap))).await;
            assert!(matches!(
                refused,
                Err(AppendError::OutOfOrderSequence { want: 1, .. })
            ));
            assert_eq!(send(&log, 4).await, Ok((6, Duplicate::No)));
            let refused = send(&log, 8).await;
            assert!(matches!(
                refused,
                Err(AppendError::OutOfOrderSequence { want: 6, .. })
            ));
            node.close().await;
        }
    }
);

both_backends!(
    a_gap_that_is_copied_just_after_a_restart_is_not_forgotten,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        assert_eq!(send(&node.log(0), 0).await, Ok((0, Duplicate::No)));
        node.close().await;
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        let mut bytes = batch_of(&[NOW.0], 100, 1, None).to_vec();
        record::stamp(&mut bytes, offset(4), epoch(0));
        let bytes = bytes.into();
        while let Err(error) = log.copy(&bytes, NOW) {
            assert!(matches!(error, CopyError::Busy), "{error}");
            log.until_writable().await.unwrap();
        }
        assert_eq!(send(&log, 4).await, Ok((5, Duplicate::No)));
        node.close().await;
    }
);
