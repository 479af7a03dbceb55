//! A tombstone is kept as long as a record that it deletes may still exist or be restored.

use std::path::Path;

use record::Compression;
use runtime::{File, OpenMode, both_backends};
use storage::{CompactionLimits, Compactor, Log};
use types::{ByteCount, TimestampMs};

use crate::compaction::{compact, compacted, consume, fill, keyed, open};
use crate::damage::{found_in, only_segment};
use crate::support::*;

/// A time after every delete horizon in these tests.
const LATER: i64 = NOW.0 + 1_000_000;

async fn open_two(dir: &Path) -> Node {
    let config = compacted(ByteCount::kib(16));
    let node = Node::open_with(dir, tiny_options(), 2, config).await;
    let node = node.unwrap();
    // The second replica is not compacted.
    node.log(1).set_config(small_segments(ByteCount::kib(16)));
    node
}

/// Writes a value for the key `gone`, and a tombstone for it a few segments later. Returns the
/// tombstone's offset.
async fn write_and_delete(log: &Log) -> i64 {
    let record = |key, value| keyed(&[(key, value)], Compression::None, NOW.0);
    append_durably(log, &record("gone", Some("old"))).await;
    append_durably(log, &record("stays", Some("value"))).await;
    fill(log, 0, 40, 5).await;
    let tombstone = append_durably(log, &record("gone", None)).await;
    fill(log, 40, 40, 5).await;
    tombstone.first.get()
}

async fn values_of_gone(log: &Log, from: i64) -> Vec<Option<String>> {
    let records = consume(log, from, 10_000).await.into_iter();
    let gone = records.filter(|record| record.1 == "gone");
    gone.map(|record| record.2).collect()
}

async fn write_and_compact(log: &Log, compactor: &Compactor, now: i64) {
    fill(log, 100, 40, 5).await;
    for _ in 0..10 {
        if compactor
            .run_next(TimestampMs(now))
            .await
            .unwrap()
            .is_none()
        {
            return;
        }
    }
    panic!("compaction does not terminate");
}

fn compactor(node: &Node) -> Compactor {
    let limits = CompactionLimits {
        keys_size_max: ByteCount::kib(64),
        bytes_per_second: None,
    };
    Compactor::new(node.store.clone(), limits)
}

/// Corrupts the batch that has the key `stays`.
async fn damage(dir: &Path) {
    let first = keyed(&[("gone", Some("old"))], Compression::None, NOW.0);
    flip(&only_segment(dir, 0), ByteCount::of(&first).0 + 66).await;
}

both_backends!(
    a_tombstone_stays_until_the_damaged_segment_before_it_is_compacted,
    |dir| async move {
        for (case, is_repaired, restarts) in
            [("a", true, false), ("b", true, true), ("c", false, true)]
        {
            let dir = dir.join(case);
            let node = open_two(&dir).await;
            let tombstone = write_and_delete(&node.log(0)).await;
            write_and_delete(&node.log(1)).await;
            node.close().await;
            open_two(&dir).await.close().await;
            damage(&dir).await;

            let mut node = open_two(&dir).await;
            let mut compacting = compactor(&node);
            for now in [NOW.0, LATER] {
                write_and_compact(&node.log(0), &compacting, now).await;
            }
            assert_eq!(values_of_gone(&node.log(0), tombstone).await, [None]);
            if is_repaired {
                let other = node.log(1);
                let find = async |from, until| found_in(&other, from, until).await;
                node.log(0).repair(offset(0), find).await.unwrap();
            }
            if restarts {
                drop(compacting);
                node.close().await;
                if !is_repaired {
                    // Flip the byte back, as if the file had been restored from a backup.
                    damage(&dir).await;
                }
                node = open_two(&dir).await;
                compacting = compactor(&node);
            }
            write_and_compact(&node.log(0), &compacting, LATER).await;
            assert_eq!(values_of_gone(&node.log(0), 0).await, [], "case {case}");
            node.close().await;
        }
    }
);

both_backends!(
    a_value_that_a_repair_brings_back_is_removed_with_its_tombstone,
    |dir| async move {
        let node = open_two(&dir).await;
        write_and_delete(&node.log(0)).await;
        write_and_delete(&node.log(1)).await;
        compact(&node, NOW.0).await;
        assert_eq!(values_of_gone(&node.log(0), 0).await, [None]);
        node.close().await;
        // Corrupt the length of the first batch, so that the whole segment is fetched again.
        flip(&only_segment(&dir, 0), 8).await;

        let node = open_two(&dir).await;
        let (log, other) = (node.log(0), node.log(1));
        let find = async |from, until| found_in(&other, from, until).await;
        log.repair(offset(0), find).await.unwrap();
        assert_eq!(values_of_gone(&log, 0).await, [Some("old".into()), None]);
        write_and_compact(&log, &compactor(&node), LATER).await;
        assert_eq!(values_of_gone(&log, 0).await, []);
        node.close().await;
    }
);

both_backends!(tombstones_are_kept_for_a_follower, |dir| async move {
    let node = open(&dir).await;
    let log = node.log(0);
    let tombstone = write_and_delete(&log).await;
    log.keep_tombstones_from(Some(offset(tombstone)));
    for now in [NOW.0, LATER] {
        write_and_compact(&log, &compactor(&node), now).await;
    }
    assert_eq!(values_of_gone(&log, 0).await, [None]);
    log.keep_tombstones_from(Some(offset(tombstone + 1)));
    write_and_compact(&log, &compactor(&node), LATER).await;
    assert_eq!(values_of_gone(&log, 0).await, []);
    node.close().await;
});

both_backends!(
    damage_is_repaired_from_a_replica_that_has_removed_a_tombstone_in_it,
    |dir| async move {
        let node = open_two(&dir).await;
        let tombstone = write_and_delete(&node.log(0)).await;
        write_and_delete(&node.log(1)).await;
        node.close().await;
        open_two(&dir).await.close().await;
        let folder = only_segment(&dir, 0).parent().unwrap().to_owned();
        let path = |base: i64| folder.join(format!("{base:020}.log"));
        let mut base = tombstone;
        while File::open(&path(base), OpenMode::Existing).await.is_err() {
            base -= 1;
        }
        assert!(base > 0);
        // Corrupt the length of the first batch, so that the tombstone cannot be read.
        flip(&path(base), 8).await;

        let node = open_two(&dir).await;
        let (log, other) = (node.log(0), node.log(1));
        log.set_config(small_segments(ByteCount::kib(16)));
        other.set_config(compacted(ByteCount::kib(16)));
        for now in [NOW.0, LATER] {
            write_and_compact(&other, &compactor(&node), now).await;
        }
        assert_eq!(values_of_gone(&other, 0).await, []);
        log.set_config(compacted(ByteCount::kib(16)));
        // A recovery does not give up the tombstone because the other replica misses one request.
        log.accept_loss();
        let find = async |from, until| {
            if from < offset(base) {
                log.refuse_loss();
                return None;
            }
            found_in(&other, from, until).await
        };
        log.repair(offset(base), find).await.unwrap_err();
        let find = async |from, until| found_in(&other, from, until).await;
        log.repair(offset(base), find).await.unwrap();
        assert_eq!(values_of_gone(&log, 0).await, []);
        node.close().await;

        let node = open_two(&dir).await;
        assert_eq!(values_of_gone(&node.log(0), 0).await, []);
        let records = consume(&node.log(0), 0, 10_000).await;
        assert!(records.iter().any(|record| record.1 == "stays"));
        node.close().await;
    }
);

both_backends!(
    a_key_stays_deleted_if_a_segment_is_deleted_while_it_is_merged,
    |dir| async move {
        let node = open(&dir).await;
        let (log, compactor) = (node.log(0), compactor(&node));
        log.set_config(compacted(ByteCount(1_000)));
        let padding = "x".repeat(600);
        let records = [
            ("first", Some("1")),
            ("gone", Some("old")),
            ("gone", None),
            ("last", None),
        ];
        for (number, record) in records.into_iter().enumerate() {
            let records = [record, (&number.to_string(), Some(&padding))];
            append_durably(&log, &keyed(&records, Compression::None, NOW.0)).await;
        }
        // The first two segments now form a group.
        log.set_config(compacted(ByteCount(1_500)));
        {
            let mut pass = Box::pin(compactor.run_next(NOW));
            while node.store.metrics().compaction.written_bytes == 0 {
                assert!(run_for(pass.as_mut(), 1).await.is_none());
            }
            log.delete_prefix(offset(2)).await.unwrap();
            assert_eq!(pass.await, Ok(None), "the pass has stopped");
        }
        for now in [NOW.0, LATER] {
            write_and_compact(&log, &compactor, now).await;
        }
        assert_eq!(values_of_gone(&log, 2).await, []);
        node.close().await;
    }
);
