//! A shard's connections for transaction RPCs, and the conversions of their fields.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use peer::{Caller, Purpose};
use runtime::{Either, Semaphore};
use transaction::PartitionName;
use types::{
    EpochOffset, LeaderEpoch, Marker, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId,
    ShardId, TopicPartition, TransactionResult,
};
use wire::cluster::calls::{NodeCall, decode_response, encode_call};
use wire::cluster::transactions as calls;

use crate::shard::{Router, Shard};

/// Longer than a coordinator lets a request wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

/// The kind of calls on a connection. Confirmations wait for markers, so they must not use up the
/// connection that markers need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectionKind {
    Coordinator,
    Markers,
}

type Link = (NodeId, ShardId, ConnectionKind);

/// A partition and the leader epoch in the sender's metadata.
pub(super) type Target = (TopicPartition, LeaderEpoch);

#[derive(Default)]
pub(crate) struct Peers {
    callers: RefCell<BTreeMap<Link, Rc<Caller>>>,
    /// Lets concurrent calls share one new connection.
    dialing: RefCell<BTreeMap<Link, Rc<Semaphore>>>,
    routers: RefCell<BTreeMap<NodeId, Router>>,
}

impl Peers {
    /// Returns the shard that probably owns a partition on another node. A wrong guess costs that
    /// node one message between shards.
    pub(super) fn owner(&self, node: NodeId, partition: TopicPartition) -> ShardId {
        let router = self.routers.borrow().get(&node).copied();
        router.map_or(ShardId(0), |router| router.owner(partition))
    }

    /// Returns `None` if there is no response, in which case the call may have been executed. Stops
    /// waiting when the leader epoch of a target changes, since its node may never respond.
    pub(super) async fn call<C: NodeCall>(
        &self,
        shard: &Shard,
        to: Link,
        targets: &[Target],
        call: &C,
    ) -> Option<C::Response> {
        let attempt = async {
            let caller = self.caller(shard, to).await?;
            let version = caller.version();
            let response = caller.call(encode_call(call, version).ok()?).await.ok()?;
            decode_response(&response, version).ok()?.ok()
        };
        let attempt = runtime::timeout(CALL_TIMEOUT, attempt);
        let response = match runtime::race(attempt, leader_changed(shard, targets)).await {
            Either::Left(response) => response.ok().flatten(),
            Either::Right(()) => return None,
        };
        if response.is_none() {
            // The node may come back with another address or number of shards.
            self.callers.borrow_mut().remove(&to);
            self.routers.borrow_mut().remove(&to.0);
        }
        response
    }

    async fn caller(&self, shard: &Shard, to: Link) -> Option<Rc<Caller>> {
        let cached = || {
            let cached = self.callers.borrow().get(&to).map(Rc::clone);
            cached.filter(|cached| !cached.is_lost())
        };
        if let Some(cached) = cached() {
            return Some(cached);
        }
        let one = || Rc::new(Semaphore::new(1));
        let dialing = Rc::clone(self.dialing.borrow_mut().entry(to).or_insert_with(one));
        let _permit = dialing.acquire(1).await;
        if let Some(cached) = cached() {
            return Some(cached);
        }
        let dialed = shard.dialer()?.dial(to.0, Purpose::Transactions, to.1);
        let connected = dialed.await.ok()?;
        let router = Router::new(connected.peer.shards.max(1));
        self.routers.borrow_mut().insert(to.0, router);
        let caller = Rc::new(Caller::new(connected));
        self.callers.borrow_mut().insert(to, Rc::clone(&caller));
        Some(caller)
    }
}

async fn leader_changed(shard: &Shard, targets: &[Target]) {
    let is_current = |&(id, epoch): &Target| {
        let image = shard.image();
        image
            .partition(id)
            .is_some_and(|it| it.leader_epoch == epoch)
    };
    loop {
        let changed = shard.metadata_changed();
        if !targets.iter().all(is_current) {
            return;
        }
        changed.await;
    }
}

pub(super) fn marker_to_wire(marker: Marker) -> calls::Marker {
    calls::Marker {
        producer_id: marker.producer.0,
        producer_epoch: marker.epoch.0,
        committed: marker.result == TransactionResult::Commit,
        decision_epoch: marker.decision.map_or(-1, |at| at.epoch.get()),
        decision_offset: marker.decision.map_or(-1, |at| at.offset.get()),
    }
}

pub(super) fn marker_from_wire(marker: &calls::Marker) -> Option<Marker> {
    Some(Marker {
        producer: ProducerId(marker.producer_id),
        epoch: ProducerEpoch(marker.producer_epoch),
        result: result_of(marker.committed),
        decision: Some(location(marker.decision_epoch, marker.decision_offset)?),
    })
}

pub(super) fn result_of(is_committed: bool) -> TransactionResult {
    if is_committed {
        TransactionResult::Commit
    } else {
        TransactionResult::Abort
    }
}

pub(super) fn location(epoch: i32, offset: i64) -> Option<EpochOffset> {
    Some(EpochOffset {
        epoch: LeaderEpoch::new(epoch)?,
        offset: Offset::new(offset)?,
    })
}

pub(super) fn name_to_wire(name: &PartitionName) -> calls::NamedPartition {
    calls::NamedPartition {
        topic: name.topic.as_str().to_owned(),
        partition: name.index.get(),
    }
}

pub(super) fn name_from_wire(name: &calls::NamedPartition) -> Option<PartitionName> {
    Some(PartitionName {
        topic: name.topic.parse().ok()?,
        index: PartitionIndex::new(name.partition)?,
    })
}
