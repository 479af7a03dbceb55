//! After a truncation, a log has the same producer state as a log that never had the removed
//! batches.

use std::path::Path;

use bytes::Bytes;
use record::{Producer, stamp};
use runtime::random_u64;
use storage::{CopyError, Duplicate, Log, Watermark};
use types::{ByteCount, ProducerEpoch, ProducerId, Sequence};

use crate::damage::only_segment;
use crate::support::*;

const PRODUCERS: usize = 4;

/// The epoch and the next sequence of each producer.
type Next = [(i16, i32); PRODUCERS];

fn below(bound: usize) -> usize {
    usize::try_from(random_u64() % u64::try_from(bound).unwrap()).unwrap()
}

/// Generates the next batch of a random producer. Low producer IDs are much more likely than high
/// ones.
fn random_batch(next: &mut Next) -> Bytes {
    let id = below(PRODUCERS).min(below(PRODUCERS + 1));
    let (epoch, sequence) = &mut next[id];
    if below(15) == 0 {
        (*epoch, *sequence) = (*epoch + 1, 0);
    }
    let producer = Producer {
        id: ProducerId(i64::try_from(id).unwrap()),
        epoch: ProducerEpoch(*epoch),
        base_sequence: Sequence::new(*sequence).unwrap(),
    };
    let count = 1 + below(3);
    *sequence += i32::try_from(count).unwrap();
    batch_of(&vec![NOW.0; count], 100, random_u64(), Some(producer))
}

async fn open(dir: &Path) -> Node {
    let config = small_segments(ByteCount::kib(4));
    let node = Node::open_with(dir, tiny_options(), 2, config).await;
    node.unwrap()
}

/// Compares the producer state of the two logs, and the result of resending every earlier batch.
async fn assert_alike(truncated: &Log, twin: &Log, sent: &[Bytes]) {
    assert_eq!(truncated.positions().end, twin.positions().end);
    let want = twin.producers().await.unwrap();
    assert_eq!(truncated.producers().await.unwrap(), want);
    for bytes in sent {
        assert_eq!(append(truncated, bytes).await, append(twin, bytes).await);
    }
}

/// With `deletes`, all committed records are deleted before each truncation, so their producer
/// state exists only in memory.
async fn truncate_and_compare(dir: &Path, watermark: Watermark, deletes: bool) {
    let mut node = open(dir).await;
    let (mut next, mut sent) = (Next::default(), Vec::new());
    for _ in 0..8 {
        node.log(0).set_watermark(watermark);
        for _ in 0..below(25) {
            let bytes = random_batch(&mut next);
            for number in 0..2 {
                append_durably(&node.log(number), &bytes).await;
            }
            sent.push(bytes);
        }
        let end = node.log(1).positions().end;
        node.log(0).advance_high_watermark(end);
        let mut lost = next;
        for _ in 0..below(40) {
            append_durably(&node.log(0), &random_batch(&mut lost)).await;
        }
        if deletes {
            node.log(0).delete_prefix(end).await.unwrap();
        } else if below(3) == 0 {
            node.close().await;
            node = open(dir).await;
        }
        let log = node.log(0);
        if below(2) == 0 {
            let between = end.get().midpoint(log.positions().end.get());
            log.truncate(offset(between)).await.unwrap();
        }
        log.truncate(end).await.unwrap();
        assert_alike(&log, &node.log(1), &sent).await;
        if !deletes && below(4) == 0 {
            node.kill();
            node = open(dir).await;
            assert_alike(&node.log(0), &node.log(1), &sent).await;
        }
    }
    node.close().await;
}

#[test]
fn producer_state_is_rebuilt_from_the_log() {
    runtime::testing::on_sim("own", |dir| async move {
        truncate_and_compare(&dir, Watermark::Local, false).await;
    });
}

#[test]
fn producer_state_of_a_replica_is_restored_across_restarts() {
    runtime::testing::on_sim("replica", |dir| async move {
        truncate_and_compare(&dir, Watermark::Replicated, false).await;
    });
}

#[test]
fn producer_state_of_a_replica_is_restored_although_its_batches_were_deleted() {
    runtime::testing::on_sim("deleted", |dir| async move {
        truncate_and_compare(&dir, Watermark::Replicated, true).await;
    });
}

/// Returns a batch of one record from producer 1.
fn numbered(sequence: i32) -> Bytes {
    let producer = Producer {
        id: ProducerId(1),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::new(sequence).unwrap(),
    };
    batch_of(&[NOW.0], 100, 0, Some(producer))
}

async fn copy_at(log: &Log, first: i64, batch: &[u8]) {
    let mut bytes = batch.to_vec();
    stamp(&mut bytes, offset(first), epoch(0));
    let bytes = Bytes::from(bytes);
    let end = loop {
        match log.copy(&bytes, NOW) {
            Err(CopyError::Busy) => log.until_writable().await.unwrap(),
            other => break other.unwrap(),
        }
    };
    log.durable_to(end).await.unwrap();
}

/// Checks that a truncation finds a producer's only remaining batch across a gap up to `far`.
async fn truncate_after_gap(dir: &Path, far: i64, is_damaged: bool) {
    let (node, near) = (Node::open(dir, 1).await, 200_000);
    for seed in 0..60 {
        append_durably(&node.log(0), &batch(1, 4_000, seed)).await;
    }
    copy_at(&node.log(0), near, &numbered(0)).await;
    copy_at(&node.log(0), far, &batch(1, 100, 0)).await;
    for sequence in 1..10 {
        copy_at(&node.log(0), far + i64::from(sequence), &numbered(sequence)).await;
    }
    node.close().await;
    if is_damaged {
        flip(&only_segment(dir, 0), 100_000).await;
    }
    let node = Node::open(dir, 1).await;
    let log = node.log(0);
    log.truncate(offset(far + 1)).await.unwrap();
    let retried = append(&log, &numbered(0)).await.unwrap();
    assert_eq!(retried.duplicate, Duplicate::Yes);
    assert_eq!(retried.first, offset(near));
    node.close().await;
}

#[test]
fn producer_state_is_rebuilt_across_a_gap_of_any_length() {
    runtime::testing::on_sim("gap", |dir| async move {
        truncate_after_gap(&dir, 1 << 40, false).await;
    });
}

#[test]
fn damage_long_before_a_producers_batch_does_not_hide_it() {
    runtime::testing::on_sim("damaged-gap", |dir| async move {
        truncate_after_gap(&dir, 3 << 20, true).await;
    });
}
