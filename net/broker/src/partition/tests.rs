//! Tests of role changes while a partition is in use.

use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use config::{NodeConfig, TopicConfig};
use controller::Image;
use controller::image::{self, Configs, PartitionEpoch, Replica, ReplicaState, Topic};
use record::{BatchBuilder, Compression, NewRecord};
use runtime::BlockingWork;
use runtime::testing::on_uring;
use storage::{DataDir, FirstSequence, LogId, OpenLog, Replayed, ShardStore, StoreOptions};
use types::{
    ByteCount, Incarnation, LeaderEpoch, NodeId, Offset, PartitionIndex, ShardId, TimestampMs,
    TopicId, TopicPartition,
};

use super::handle::{Acks, AppendRejection, Partition, PartitionError};
use super::operations::PartitionOp;
use super::role::Role;
use super::signals::{Bell, SharedSlot, Wants};
use super::watchers::{Subscriber, Subscription, WatchlistId};

const NOW: TimestampMs = TimestampMs(1_000);

fn entry(leader: Option<i32>, epoch: i32, nodes: &[i32]) -> image::Partition {
    let replica = |&node: &i32| Replica {
        node: NodeId(node),
        incarnation: Incarnation(1),
        state: ReplicaState::InSync,
        is_offline: false,
        reassignment: None,
    };
    image::Partition {
        leader: leader.map(NodeId),
        leader_epoch: LeaderEpoch::new(epoch).unwrap(),
        partition_epoch: PartitionEpoch(epoch),
        unclean_epoch: None,
        replicas: nodes.iter().map(replica).collect(),
    }
}

fn batch() -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: NOW,
        key: None,
        value: Some(b"value"),
        headers: &[],
    };
    batch.push(&record).unwrap();
    batch.build().unwrap()
}

/// Opens a partition with an empty log.
pub(crate) async fn open(path: PathBuf) -> (DataDir, ShardStore, Partition) {
    let directory = DataDir::open(&path, NodeId(1)).await.unwrap();
    directory.persist_ends(&Replayed::default()).await.unwrap();
    let id = LogId {
        partition: TopicPartition {
            topic: TopicId([1; 16]),
            partition: PartitionIndex::new(0).unwrap(),
        },
        incarnation: Incarnation(1),
    };
    let topic = Topic {
        id: id.partition.topic,
        name: "t".parse().unwrap(),
        created_at: NOW,
        partitions: Vec::new(),
        configs: Configs::new(),
    };
    let config = TopicConfig::effective(&NodeConfig::default(), &Image::empty(), &topic);
    let logs = vec![OpenLog {
        id,
        config: config.log(),
        end: None,
    }];
    let options = StoreOptions::default();
    let layout = directory.layout();
    let store = ShardStore::open(layout, ShardId(0), options, logs, BlockingWork::new()).await;
    let store = store.unwrap();
    let log = store.log(id.incarnation).unwrap();
    let partition = Partition::new(log, Rc::new(config), BlockingWork::new());
    (directory, store, partition)
}

#[test]
fn only_the_leader_accepts_appends() {
    on_uring("roles", |path| async {
        let (_directory, store, partition) = open(path).await;
        let node = NodeId(1);
        let result = partition.append(&batch(), NOW, FirstSequence::Any).await;
        assert!(matches!(result, Err(AppendRejection::NotLeader)));

        for epoch in [0, 3] {
            partition.follow(&entry(Some(1), epoch, &[1]), node);
            let appended = partition
                .append(&batch(), NOW, FirstSequence::Any)
                .await
                .unwrap();
            partition
                .acknowledged(appended, Acks::InSync)
                .await
                .unwrap();
            assert_eq!(partition.high_watermark(), appended.end);
            assert_eq!(partition.log().latest_epoch().get(), epoch);
        }

        partition.follow(&entry(Some(2), 4, &[1, 2]), node);
        assert_eq!(partition.role(), Role::Follower);
        let result = partition.append(&batch(), NOW, FirstSequence::Any).await;
        assert!(matches!(result, Err(AppendRejection::NotLeader)));
        let result = partition.execute(PartitionOp::DeleteBelow(None)).await;
        assert!(matches!(result, Err(PartitionError::NotLeader)));
        store.close().await.unwrap();
    });
}

#[test]
fn an_unreplicated_batch_is_not_committed() {
    on_uring("committed", |path| async {
        let (_directory, store, partition) = open(path).await;
        let node = NodeId(1);
        partition.follow(&entry(Some(1), 0, &[1, 2]), node);
        let appended = partition
            .append(&batch(), NOW, FirstSequence::Any)
            .await
            .unwrap();
        partition
            .acknowledged(appended, Acks::Leader)
            .await
            .unwrap();
        assert_eq!(partition.high_watermark(), Offset::ZERO);

        // A pending acknowledgement fails when another node becomes the leader.
        let waiting = partition.acknowledged(appended, Acks::InSync);
        let elected = async { partition.follow(&entry(Some(2), 1, &[1, 2]), node) };
        let both: Vec<std::pin::Pin<Box<dyn Future<Output = bool> + '_>>> = vec![
            Box::pin(async { matches!(waiting.await, Err(AppendRejection::NotLeader)) }),
            Box::pin(async {
                elected.await;
                true
            }),
        ];
        assert_eq!(runtime::join_all(both).await, [true, true]);

        store.close().await.unwrap();
    });
}

#[test]
fn a_committed_batch_is_acknowledged_after_its_epoch_ends() {
    on_uring("committed-before", |path| async {
        let (_directory, store, partition) = open(path).await;
        let node = NodeId(1);
        partition.follow(&entry(Some(1), 0, &[1, 2]), node);
        let records = batch();
        let appended = partition.append(&records, NOW, FirstSequence::Any).await;
        let appended = appended.unwrap();
        partition.log().advance_high_watermark(appended.end);
        partition.follow(&entry(Some(2), 1, &[1, 2]), node);
        let acknowledged = partition.acknowledged(appended, Acks::InSync).await;
        assert_eq!(acknowledged.unwrap(), appended);
        store.close().await.unwrap();
    });
}

#[test]
fn a_batch_not_committed_in_its_epoch_is_never_acknowledged() {
    on_uring("deposed", |path| async {
        let (_directory, store, partition) = open(path).await;
        let node = NodeId(1);
        partition.follow(&entry(Some(1), 0, &[1, 2]), node);
        let appended = partition
            .append(&batch(), NOW, FirstSequence::Any)
            .await
            .unwrap();

        // Before the acknowledgement, later leaders commit up to the same offset.
        for (leader, epoch) in [(2, 1), (1, 2)] {
            partition.follow(&entry(Some(leader), epoch, &[1, 2]), node);
            partition.log().advance_high_watermark(appended.end);
            for acks in [Acks::Leader, Acks::InSync] {
                let result = partition.acknowledged(appended, acks).await;
                assert!(
                    matches!(result, Err(AppendRejection::NotLeader)),
                    "{acks:?}"
                );
            }
        }
        let again = partition
            .append(&batch(), NOW, FirstSequence::Any)
            .await
            .unwrap();
        partition.log().advance_high_watermark(again.end);
        partition.acknowledged(again, Acks::InSync).await.unwrap();
        store.close().await.unwrap();
    });
}

#[test]
fn the_latest_offset_is_unavailable_until_the_replica_leads() {
    on_uring("ends", |path| async move {
        let (_directory, store, partition) = open(path).await;
        partition.replicate(|| {});
        assert!(partition.execute(PartitionOp::Start).await.is_ok());
        let result = partition
            .execute(PartitionOp::End(super::Isolation::ReadUncommitted))
            .await;
        assert!(
            matches!(result, Err(PartitionError::NotAvailable)),
            "{result:?}"
        );
        partition.set_role(Role::Leader(LeaderEpoch::ZERO));
        assert!(
            partition
                .execute(PartitionOp::End(super::Isolation::ReadUncommitted))
                .await
                .is_ok()
        );
        store.close().await.unwrap();
    });
}

#[test]
fn a_change_of_the_role_or_of_contact_wakes_a_parked_fetch() {
    on_uring("wakes", |path| async move {
        let (_directory, store, partition) = open(path).await;
        let (shard, number) = (ShardId(0), 0);
        let subscription = Arc::new(Subscription {
            subscriber: Arc::new(Subscriber {
                id: WatchlistId { shard, number },
                isolation: super::Isolation::ReadUncommitted,
                bell: Bell::default(),
            }),
            slot: SharedSlot::default(),
        });
        subscription.slot.set_wanted(true);
        let wakeups = Rc::new(Cell::new(0));
        let changes: [fn(&Partition); 3] = [
            |it| it.set_role(Role::Leader(LeaderEpoch::ZERO)),
            |it| it.set_cut_off(true),
            |it| it.set_role(Role::Follower),
        ];
        for change in changes {
            let count = Rc::clone(&wakeups);
            let wake = move |_| count.update(|count| count + 1);
            partition.subscribe(&subscription, ByteCount(1), || Box::new(wake));
            subscription.subscriber.bell.clear();
            assert!(subscription.subscriber.bell.park(Wants::Wakeup));
            change(&partition);
            assert_eq!(wakeups.take(), 1);
        }
        store.close().await.unwrap();
    });
}

#[test]
fn a_fetch_of_a_segment_that_is_being_deleted_gets_records_or_an_error() {
    runtime::testing::on_sim("fetch-deleting", |path| async {
        let (_directory, _store, partition) = open(path).await;
        partition.follow(&entry(Some(1), 0, &[1]), NodeId(1));
        let appended = partition.append(&batch(), NOW, FirstSequence::Any).await;
        let end = appended.unwrap().end;
        partition.log().durable_to(end).await.unwrap();
        // A read without memory moves the batch to its segment.
        let from = (Offset::ZERO, super::Isolation::ReadUncommitted);
        let read = partition.read(from, ByteCount(1), ByteCount::ZERO, 0).await;
        assert_eq!(read.unwrap().end, Some(end));
        let log = Rc::clone(partition.log());
        let deletion = runtime::spawn(runtime::Queue::Latency, async move {
            log.delete_prefix(end).await.unwrap();
        });
        while !partition.log().is_deleted(Offset::ZERO) {
            runtime::sleep(std::time::Duration::from_micros(10)).await;
        }
        match partition
            .read(from, ByteCount(1), ByteCount::mib(1), 0)
            .await
        {
            Ok(read) => assert_eq!(read.end, Some(end)),
            Err(PartitionError::Read(storage::ReadError::OutOfRange { .. })) => {}
            Err(error) => panic!("{error:?}"),
        }
        deletion.await;
    });
}

#[test]
fn a_repair_gets_no_empty_range_while_its_records_are_being_deleted() {
    on_uring("deleting", |path| async {
        let (_directory, store, partition) = open(path).await;
        partition.follow(&entry(Some(1), 0, &[1]), NodeId(1));
        let appended = partition.append(&batch(), NOW, FirstSequence::Any).await;
        let (from, until) = (Offset::ZERO, appended.unwrap().end);
        partition.log().durable_to(until).await.unwrap();
        let mut deletion = Box::pin(partition.log().delete_prefix(until));
        // The deletion is suspended while it waits for the journal.
        let begun = std::future::poll_fn(|context| {
            assert!(deletion.as_mut().poll(context).is_pending());
            if partition.log().is_deleted(from) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        begun.await;
        let read = partition
            .execute(PartitionOp::Batches { from, until })
            .await;
        assert!(
            matches!(read, Err(PartitionError::NotAvailable)),
            "{read:?}"
        );
        deletion.await.unwrap();
        store.close().await.unwrap();
    });
}
