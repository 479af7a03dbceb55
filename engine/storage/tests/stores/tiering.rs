//! Objects have exactly the log's stable batches, and a log that restarts with an object's state
//! knows the epochs and producers before it.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use record::{Compression, Producer};
use runtime::both_backends;
use storage::{
    Duplicate, FaultKind, Footer, Log, ObjectLimits, ReadError, TimeSearch, search_block,
};
use types::TransactionResult::{Abort, Commit};
use types::{ByteCount, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::compaction;
use crate::damage::only_segment;
use crate::support::*;
use crate::transactions::{end, write};

const LIMITS: ObjectLimits = ObjectLimits {
    size_max: ByteCount::kib(20),
    block_size_max: ByteCount::kib(4),
};

struct Object {
    footer: Footer,
    batches: Vec<u8>,
    state: Vec<u8>,
}

/// Builds an object, and reads it as a consumer and a new replica would.
async fn upload(log: &Log, from: Offset, until: Offset) -> Result<Object, ReadError> {
    let object = log.read_object(from, until, LIMITS).await?;
    let summary = (object.size(), object.max_timestamp());
    let bytes = object.finish("key", Offset::ZERO, b"").0.concat();
    let footer = Footer::decode("key", &bytes).unwrap();
    assert_eq!((footer.size(), footer.max_timestamp()), summary);
    let part = |section: storage::Section| {
        let start = usize::try_from(section.position).unwrap();
        let part = &bytes[start..][..usize::try_from(section.size).unwrap()];
        assert!(section.is_intact(part));
        part
    };
    let blocks: Vec<&[u8]> = footer.blocks.iter().map(|it| part(it.section)).collect();
    Ok(Object {
        batches: blocks.concat(),
        state: part(footer.state).to_vec(),
        footer,
    })
}

async fn open(dir: &Path) -> Node {
    let config = small_segments(ByteCount::kib(16));
    let node = Node::open_with(dir, with_cache(tiny_options()), 2, config).await;
    node.unwrap()
}

fn idempotent(sequence: i32) -> Bytes {
    let producer = Producer {
        id: ProducerId(9),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::new(sequence).unwrap(),
    };
    batch_of(&[NOW.0], 100, 1, Some(producer))
}

both_backends!(
    objects_cover_the_log_within_their_limits,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        for (size, seed) in [300, 900, 5_000, 40, 30_000].repeat(6).into_iter().zip(0..) {
            append_durably(&log, &batch(2, size, seed)).await;
        }
        let (all, until) = (read_all(&log).await, log.positions().end);
        // The first object starts inside a batch.
        let (mut next, mut found, mut left) = (offset(1), Vec::new(), log.size().await.unwrap());
        while next < until {
            assert_eq!(log.size_from(next).await.unwrap(), left);
            let Object {
                footer, batches, ..
            } = upload(&log, next, until).await.unwrap();
            let batches = stored(&batches);
            assert!(footer.size() <= LIMITS.size_max || batches.len() == 1);
            for block in &footer.blocks {
                let count = block.end.since(block.first).unwrap();
                assert!(block.section.size <= LIMITS.block_size_max.0 || count <= 2);
            }
            assert_eq!(
                footer.last_batch,
                log.batch_before(footer.end).await.unwrap()
            );
            assert_eq!(footer.last_batch.unwrap().crc, batches.last().unwrap().crc);
            (next, left) = (footer.end, ByteCount(left.0 - footer.size().0));
            found.extend(batches);
        }
        assert!(found == all);
        assert_eq!(log.size_from(until).await.unwrap(), ByteCount::ZERO);
        let before = async |end| log.batch_before(offset(end)).await.unwrap().unwrap();
        assert_eq!(before(3).await, before(4).await);
        assert_ne!(before(3).await, before(2).await);
        let empty = upload(&log, until, until).await.unwrap().footer;
        assert_eq!((empty.end, empty.blocks.len()), (until, 0));

        let kept = log.segment_start(offset(31)).await.unwrap();
        assert!(Offset::ZERO < kept && kept <= offset(30));
        log.delete_prefix(kept).await.unwrap();
        let deleted = upload(&log, Offset::ZERO, until).await.err();
        assert!(matches!(deleted, Some(ReadError::OutOfRange { .. })));
        node.close().await;
    }
);

async fn check_damage(dir: PathBuf) {
    let node = Node::open(&dir, 1).await;
    for seed in 0..10 {
        append_durably(&node.log(0), &batch(1, 1_000, seed)).await;
    }
    node.close().await;
    let size = ByteCount::of(&batch(1, 1_000, 0)).0;
    // These are in the records, the base offset and the leader epoch of the sixth batch.
    for position in [500, 7, 15].map(|at| 5 * size + at) {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        assert_eq!(read_all(&log).await.len(), 10);
        flip(&only_segment(&dir, 0), position).await;
        let failed = upload(&log, offset(0), offset(10)).await.err();
        assert!(
            matches!(failed, Some(ReadError::Corrupt { .. })),
            "{failed:?}"
        );
        assert_eq!(log.fault().unwrap().kind, FaultKind::Damaged);
        flip(&only_segment(&dir, 0), position).await;
        node.close().await;
    }
}

both_backends!(
    damage_in_a_range_that_was_verified_stops_the_upload,
    check_damage
);

async fn check_transactions(dir: PathBuf) {
    let node = open(&dir).await;
    let (leader, follower) = (node.log(0), node.log(1));
    write(&leader, 1, "committed").await;
    end(&leader, 1, 0, Commit).await;
    let first = offset(write(&leader, 2, "aborted").await);
    let later = append_durably(&leader, &batch(1, 10, 0)).await.end;
    let stable = upload(&leader, offset(0), later).await.unwrap();
    assert_eq!(stable.footer.end, first);

    end(&leader, 2, 0, Abort).await;
    write(&leader, 3, "open").await;
    let object = upload(&leader, first, later).await.unwrap();
    let aborted = object.footer.aborted(first, later);
    let aborted: Vec<_> = aborted.iter().map(|it| (it.producer.0, it.first)).collect();
    assert_eq!(aborted, [(2, first)]);

    follower
        .restart_with_state(later, &object.state)
        .await
        .unwrap();
    node.kill();
    drop((leader, follower));
    let node = open(&dir).await;
    let follower = node.log(1);
    follower.load_producers().await.unwrap();
    assert_eq!(follower.open_transactions(), []);
    let committed = follower.producer_transactions(ProducerId(1)).unwrap();
    assert_eq!(committed.last_decision.map(|it| it.offset), Some(offset(1)));
    let end = append_durably(&follower, &batch(1, 10, 0)).await.end;
    assert_eq!(follower.positions().last_stable, end);
    node.close().await;
}

both_backends!(
    an_object_is_stable_and_lists_aborts_whose_markers_come_later,
    check_transactions
);

both_backends!(
    a_restarted_log_knows_earlier_epochs_and_retries_also_after_a_crash,
    |dir| async move {
        let mut node = open(&dir).await;
        let state = {
            let leader = node.log(0);
            for (sequence, leader_epoch) in (0..4).zip([2, 2, 5, 7]) {
                leader.start_epoch(epoch(leader_epoch)).await.unwrap();
                append_durably(&leader, &idempotent(sequence)).await;
            }
            upload(&leader, offset(0), offset(3)).await.unwrap().state
        };
        append_durably(&node.log(1), &batch(9, 10, 0)).await;
        node.log(1)
            .restart_with_state(offset(3), &state)
            .await
            .unwrap();
        for round in 0..3 {
            let log = node.log(1);
            assert_eq!(log.latest_epoch(), epoch(5));
            assert_eq!(log.epoch_before(offset(3)).await.unwrap(), Some(epoch(5)));
            let first_end = log.epoch_end(epoch(2)).await.unwrap();
            assert_eq!(first_end.map(|it| it.end), Some(offset(2)));
            let retry = append(&log, &idempotent(1)).await.unwrap();
            assert_eq!((retry.first, retry.duplicate), (offset(1), Duplicate::Yes));
            if round == 1 {
                let next = append_durably(&log, &idempotent(3)).await;
                assert_eq!((next.first, next.duplicate), (offset(3), Duplicate::No));
            }
            drop(log);
            node.kill();
            node = open(&dir).await;
        }

        // Records after the object have been deleted, with whatever epochs and sequences they had.
        let log = node.log(1);
        log.restart_with_state(offset(50), &state).await.unwrap();
        assert_eq!(log.epoch_before(offset(50)).await.unwrap(), None);
        assert_eq!(
            append_durably(&log, &idempotent(40)).await.first,
            offset(50)
        );
        assert!(
            log.restart_with_state(offset(60), b"nonsense")
                .await
                .is_err()
        );
        assert_eq!(log.positions().end, offset(51));
        node.close().await;
    }
);

both_backends!(
    a_log_without_producers_keeps_the_epochs_of_its_deleted_segments,
    |dir| async move {
        let mut node = open(&dir).await;
        for leader_epoch in [2, 2, 5, 7] {
            let log = node.log(0);
            log.start_epoch(epoch(leader_epoch)).await.unwrap();
            append_durably(&log, &batch(1, 10_000, 0)).await;
        }
        // The first deletion leaves the active segment, and the second an empty one.
        for start in [3, 4] {
            node.log(0).delete_prefix(offset(start)).await.unwrap();
            node.close().await;
            node = open(&dir).await;
            let log = node.log(0);
            for (requested, end) in [(2, 2), (5, 3), (7, 4)] {
                let found = log.epoch_end(epoch(requested)).await.unwrap();
                assert_eq!(found.map(|it| it.end), Some(offset(end)), "from {start}");
            }
        }
        node.close().await;
    }
);

both_backends!(lookups_by_time_ignore_earlier_records, |dir| async move {
    let node = open(&dir).await;
    let log = node.log(0);
    let times: Vec<i64> = (0..36).map(|at| 1_000 - 20 * at + 50 * (at % 4)).collect();
    for times in times.chunks(3) {
        append_durably(&log, &batch_of(times, 1_500, 0, None)).await;
    }
    let (until, mut batches) = (log.positions().end, Vec::new());
    for from in [0, 12, 24] {
        let object = upload(&log, offset(from), offset(from + 12)).await.unwrap();
        batches.extend(object.batches);
    }
    for from in 0..36 {
        let records = || times.iter().copied().zip(0..).filter(|it| it.1 >= from);
        let search = |search| search_block(&batches, offset(from), search).unwrap();
        let largest = records().map(|it| it.0).max().unwrap();
        let found = log.max_timestamp_from(offset(from)).await.unwrap();
        let wanted = records().find(|it| it.0 == largest).map(|it| offset(it.1));
        assert_eq!(found.map(|it| it.offset), wanted, "from {from}");
        assert_eq!(search(TimeSearch::Largest), found);

        let time = TimestampMs(800);
        let found = log
            .offset_for_timestamp_from(offset(from), time, until)
            .await
            .unwrap();
        let wanted = records().find(|it| it.0 >= time.0).map(|it| offset(it.1));
        assert_eq!(found.map(|it| it.offset), wanted, "from {from}");
        assert_eq!(search(TimeSearch::AtLeast(time)), found);
    }
    node.close().await;
});

mod mutants {
    use runtime::testing::on_sim;
    use storage::mutants::{Mutant, choose};

    use super::*;

    /// The simulator's tiered runs catch the other mutants of tiering.
    #[test]
    fn each_is_caught() {
        let cases: [(Mutant, fn()); 2] = [
            (Mutant::UploadUnchecked, || on_sim("damage", check_damage)),
            (Mutant::StateKeepsOpenTransactions, || {
                on_sim("state", check_transactions);
            }),
        ];
        for (mutant, check) in cases {
            #[expect(clippy::disallowed_methods, reason = "a mutant is chosen for a thread")]
            let run = std::thread::spawn(move || {
                choose(Some(mutant));
                check();
            });
            assert!(run.join().is_err(), "{mutant:?} was not caught");
        }
    }
}

both_backends!(
    a_batch_that_compaction_has_rewritten_has_no_checksum_to_compare,
    |dir| async move {
        let node = compaction::open(&dir).await;
        let log = node.log(0);
        let records = [("key 0", Some("old")), ("other", Some("kept"))];
        append_durably(&log, &compaction::keyed(&records, Compression::None, NOW.0)).await;
        compaction::fill(&log, 0, 60, 5).await;
        let crc = async || log.batch_before(offset(2)).await.unwrap().unwrap().crc;
        assert_ne!(crc().await, 0);
        compaction::compact(&node, NOW.0 + 10_000).await;
        assert_eq!(crc().await, 0);
    }
);

both_backends!(
    the_batch_that_spans_an_offset_is_found_in_its_segment,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let spanning = batch(3, 100, 1);
        for bytes in [&batch(1, 100, 0), &spanning, &batch(1, 100, 2)] {
            append_durably(&node.log(0), bytes).await;
        }
        node.close().await;
        let node = Node::open(&dir, 1).await;
        for inside in 2..=4 {
            let found = node.log(0).batch_before(offset(inside)).await.unwrap();
            assert_eq!(found.unwrap().crc, checked(&spanning).header().crc());
        }
        node.close().await;
    }
);
