//! After a truncation, a log has the same producer state as a log that never had the removed
//! batches.

use std::path::Path;

use bytes::Bytes;
use record::Producer;
use runtime::random_u64;
use storage::{Log, Watermark};
use types::{ByteCount, ProducerEpoch, ProducerId, Sequence};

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
