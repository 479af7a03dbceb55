//! When corruption hides epochs or producer state, a replica returns an error rather than a
//! possibly wrong result.

use std::path::Path;

use runtime::both_backends;
use storage::{AppendError, Duplicate, EpochEnd, Log, ReadError, Watermark};
use types::ByteCount;

use crate::damage::{found_in, numbered, only_segment, read, send};
use crate::support::*;

/// Byte positions within a batch of the fields that the tests corrupt.
const LENGTH: u64 = 10;
const EPOCH: u64 = 12;
const VALUE: u64 = 500;

/// Creates two replicas of twelve batches with no snapshot or index, and corrupts one byte of one
/// batch in log 0. Epoch 1 contains only the eighth batch, and epoch 2 the next two.
async fn replicas(dir: &Path, damaged: u64, field: u64) -> Node {
    let node = Node::open(dir, 2).await;
    for log in [node.log(0), node.log(1)] {
        log.set_watermark(Watermark::Replicated);
        for sequence in 0..12 {
            if [7, 8, 10].contains(&sequence) {
                log.start_epoch(log.latest_epoch().next()).await.unwrap();
            }
            assert_eq!(send(&log, sequence).await, Ok(Duplicate::No));
        }
    }
    node.kill();
    // This restart replays the batches into the segment.
    Node::open(dir, 2).await.kill();
    let size = ByteCount::of(&numbered(0)).0;
    flip(&only_segment(dir, 0), damaged * size + field).await;
    open(dir).await
}

async fn open(dir: &Path) -> Node {
    let node = Node::open(dir, 2).await;
    for log in [node.log(0), node.log(1)] {
        // The first epoch lookup loads the log.
        log.epoch_end(epoch(3)).await.unwrap();
        log.advance_high_watermark(offset(12));
    }
    node
}

async fn repair(node: &Node) {
    let (log, other) = (node.log(0), node.log(1));
    let segment = log.damaged_segment().expect("found without a read");
    let find = async |from, until| found_in(&other, from, until).await;
    log.repair(segment, find).await.unwrap();
    assert_eq!((log.fault(), log.damaged_segment()), (None, None));
}

async fn end_of(log: &Log, requested: i32) -> Result<(i32, i64), ReadError> {
    let found = log.epoch_end(epoch(requested)).await;
    let known = log.known_epoch_end(epoch(requested));
    assert_eq!(known, found.as_ref().ok().copied());
    let EpochEnd { epoch, end } = found?.unwrap();
    Ok((epoch.get(), end.get()))
}

both_backends!(
    a_retry_of_a_damaged_batch_waits_for_the_repair,
    |dir| async move {
        let mut node = replicas(&dir, 11, VALUE).await;
        // A clean shutdown must not write a snapshot that hides the hole.
        for _ in 0..2 {
            assert_eq!(send(&node.log(0), 11).await, Err(AppendError::Repairing));
            node.close().await;
            node = open(&dir).await;
        }
        repair(&node).await;
        assert_eq!(send(&node.log(0), 11).await, Ok(Duplicate::Yes));
        assert_eq!(send(&node.log(0), 9).await, Ok(Duplicate::Yes));
        assert_eq!(send(&node.log(0), 12).await, Ok(Duplicate::No));
        node.close().await;
    }
);

both_backends!(
    an_epoch_that_may_end_in_damage_has_no_end_until_the_repair,
    |dir| async move {
        let node = replicas(&dir, 7, VALUE).await;
        let log = node.log(0);
        for requested in [0, 1] {
            let end = end_of(&log, requested).await;
            assert!(matches!(end, Err(ReadError::Corrupt { .. })), "{end:?}");
        }
        assert_eq!(end_of(&log, 2).await.unwrap(), (2, 10));
        repair(&node).await;
        for (requested, end) in [(0, 7), (1, 8), (2, 10), (3, 12)] {
            assert_eq!(end_of(&log, requested).await.unwrap(), (requested, end));
        }
        node.close().await;
    }
);

both_backends!(
    an_epoch_beyond_the_latest_is_treated_as_damage,
    |dir| async move {
        let node = replicas(&dir, 11, EPOCH).await;
        let log = node.log(0);
        assert_eq!(log.latest_epoch(), epoch(3));
        let last = read(&log, 11, 12).await.map(|read| read.end);
        assert!(matches!(last, Err(ReadError::Corrupt { .. })), "{last:?}");
        repair(&node).await;
        assert_eq!(read_all(&log).await, read_all(&node.log(1)).await);
        node.close().await;
    }
);

both_backends!(
    a_log_that_diverges_within_damage_is_truncated_before_it,
    |dir| async move {
        let node = replicas(&dir, 7, LENGTH).await;
        let log = node.log(0);
        let within = log.truncate(offset(9)).await;
        let Err(storage::Error::Read(ReadError::Corrupt { segment, position })) = within else {
            panic!("{within:?}");
        };
        let from = log.start_of_damage(segment, position).await.unwrap();
        assert_eq!(from, Some(offset(7)));

        let size = ByteCount::of(&numbered(0)).0;
        let copy = log.set_aside(offset(7)).await.unwrap();
        let copy = copy.join(format!("00000000000000000000.log.{}.damaged", 7 * size));
        let copy = runtime::read_file(&copy, ByteCount::mib(1)).await.unwrap();
        assert_eq!(ByteCount::of(&copy).0, 5 * size);
        assert!(copy.ends_with(&numbered(11)[16..]));

        log.truncate(offset(7)).await.unwrap();
        assert_eq!((log.fault(), log.damaged_segment()), (None, None));
        assert_eq!(send(&log, 6).await, Ok(Duplicate::Yes));
        assert_eq!(send(&log, 7).await, Ok(Duplicate::No));
        node.close().await;
    }
);

both_backends!(
    the_damaged_rest_of_a_segment_is_set_aside_once_for_all_its_ranges,
    |dir| async move {
        let node = replicas(&dir, 7, LENGTH).await;
        let log = node.log(0);
        let mut saved_to = offset(0);
        for (first, is_copied, end) in [(2, true, 3), (7, true, 12), (9, false, 12)] {
            let copy = log.set_aside_next(offset(first)..offset(first + 1), &mut saved_to);
            assert_eq!(copy.await.unwrap().is_some(), is_copied);
            assert_eq!(saved_to, offset(end));
        }
        node.close().await;
    }
);

both_backends!(
    a_copy_replaces_no_earlier_one_of_other_bytes,
    |dir| async move {
        let node = replicas(&dir, 7, LENGTH).await;
        let log = node.log(0);
        let directory = log.set_aside(offset(7)).await.unwrap();
        let name = runtime::list_dir(&directory).await.unwrap().remove(0).name;
        let content = async |folder: &Path| {
            let path = folder.join(&name);
            runtime::read_file(&path, ByteCount::mib(1)).await.unwrap()
        };
        let first = content(&directory).await;
        let size = ByteCount::of(&numbered(0)).0;
        flip(&only_segment(&dir, 0), 7 * size + VALUE).await;
        for _ in 0..2 {
            assert_eq!(log.set_aside(offset(7)).await.unwrap(), directory);
        }
        assert_eq!(content(&directory).await, first);
        let mut others = runtime::list_dir(&directory).await.unwrap();
        others.retain(|it| it.name != name);
        assert_eq!(others.len(), 1);
        assert_ne!(content(&directory.join(&others[0].name)).await, first);
        node.close().await;
    }
);

both_backends!(
    a_log_can_be_truncated_after_damage_and_repaired_later,
    |dir| async move {
        let node = replicas(&dir, 8, VALUE).await;
        let log = node.log(0);
        log.truncate(offset(10)).await.unwrap();
        repair(&node).await;
        let want = read_all(&node.log(1)).await;
        assert_eq!(read_all(&log).await, want[..10]);
        node.close().await;
    }
);

both_backends!(
    a_damaged_log_that_is_cut_remembers_the_producers_of_deleted_batches,
    |dir| async move {
        for truncates in [false, true] {
            let dir = dir.join(truncates.to_string());
            let node = replicas(&dir, 3, VALUE).await;
            let log = node.log(0);
            // The damage makes these start a new segment, which gets a hole of its own.
            for seed in 0..3 {
                append_durably(&log, &batch(1, 1_000, seed)).await;
            }
            node.close().await;
            flip(
                &only_segment(&dir, 0).with_file_name("00000000000000000012.log"),
                VALUE,
            )
            .await;
            let node = open(&dir).await;
            assert_eq!(
                node.log(0).delete_prefix(offset(12)).await.unwrap(),
                offset(12)
            );
            if truncates {
                node.log(0).truncate(offset(14)).await.unwrap();
            }
            node.kill();
            let node = open(&dir).await;
            // Removing the hole lets the producer write again.
            node.log(0).truncate(offset(12)).await.unwrap();
            assert_eq!(send(&node.log(0), 11).await, Ok(Duplicate::Yes));
            node.close().await;
        }
    }
);
