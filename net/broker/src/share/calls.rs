//! Sends Open and Store to a group's coordinator, on any shard or node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use coordinator::{GroupId, Request, Response, ShareOpen, ShareStore};
use runtime::{Queue, Sender, oneshot};
use share::{Open, Opened, Refusal, Snapshot, Store, Token};
use types::{NodeId, TopicPartition};
use wire::cluster::calls::NodeCall;
use wire::cluster::shares as calls;

use crate::coordinators::{ConnectionKind, Peers};
use crate::groups::{Coordinators, partition_of, submit_unchecked};
use crate::shard::Shard;

/// The size of the snapshots in one call, which must fit in one batch of the coordinator's log.
const CALL_SIZE_MAX: usize = 512 << 10;

/// The size of a snapshot's record without the snapshot and the group ID.
const RECORD_OVERHEAD: usize = 96;

/// The codes of the refusals between nodes. Zero is success.
const REFUSALS: [(i8, Refusal); 5] = [
    (1, Refusal::Unavailable),
    (2, Refusal::Fenced),
    (3, Refusal::StaleLeader),
    (4, Refusal::NotSubscribed),
    (5, Refusal::Full),
];

type Stores = Vec<(TopicPartition, Store)>;

/// The Stores of one group that leave in the same call.
#[derive(Default)]
struct Gathered {
    stores: Stores,
    senders: Vec<Sender<Result<(), Refusal>>>,
    size: usize,
}

pub(super) struct Calls {
    pub(super) shard: Rc<Shard>,
    pub(super) coordinators: Rc<Coordinators>,
    peers: Peers,
    /// Each share-partition has at most one Store here.
    gathered: RefCell<BTreeMap<GroupId, Rc<RefCell<Gathered>>>>,
}

impl Calls {
    pub(super) fn new(shard: &Rc<Shard>, coordinators: &Rc<Coordinators>) -> Self {
        Self {
            shard: Rc::clone(shard),
            coordinators: Rc::clone(coordinators),
            peers: Peers::default(),
            gathered: RefCell::default(),
        }
    }

    pub(super) async fn open(
        &self,
        group: &GroupId,
        id: TopicPartition,
        open: Open,
    ) -> Result<Opened, Refusal> {
        let Some(coordinator) = self.remote_coordinator(group) else {
            return self.open_here(group, id, open).await;
        };
        let request = calls::Open {
            group: group.as_str().to_owned(),
            partition: partition_to_wire(id),
            leader_epoch: open.leader_epoch.get(),
            start: open.start.get(),
        };
        let response = self.call_leader(coordinator, &request).await;
        let response = response.ok_or(Refusal::Unavailable)?;
        check_refusal(response.refusal)?;
        Ok(Opened {
            token: Token(response.token),
            snapshot: Snapshot::from_bytes(&response.snapshot).or(Err(Refusal::Unavailable))?,
        })
    }

    /// Submits an Open to a coordinator on this node, which draws the token (D4).
    pub(super) async fn open_here(
        &self,
        group: &GroupId,
        id: TopicPartition,
        open: Open,
    ) -> Result<Opened, Refusal> {
        let request = Request::ShareOpen(ShareOpen {
            group: group.clone(),
            opens: vec![(id, open)],
            random: i64::from_be_bytes(runtime::random_bytes()),
        });
        let pending = submit_unchecked(&self.shard, &self.coordinators, group, request).await;
        match pending.committed().await {
            Ok(Response::ShareOpen(Ok(mut all))) => all.pop().unwrap_or(Err(Refusal::Unavailable)),
            _ => Err(Refusal::Unavailable),
        }
    }

    /// Sends a Store together with those of the group's other partitions that are ready now (D2).
    pub(super) async fn store(
        self: &Rc<Self>,
        group: &GroupId,
        id: TopicPartition,
        store: Store,
    ) -> Result<(), Refusal> {
        let size = RECORD_OVERHEAD + group.as_str().len() + store.snapshot.as_bytes().len();
        let (sender, receiver) = oneshot();
        {
            let open = self.gathered.borrow().get(group).map(Rc::clone);
            let open = open.filter(|it| it.borrow().size + size <= CALL_SIZE_MAX);
            let shared = open.unwrap_or_else(|| self.gather(group));
            let mut gathered = shared.borrow_mut();
            gathered.stores.push((id, store));
            gathered.senders.push(sender);
            gathered.size += size;
        }
        receiver.await.unwrap_or(Err(Refusal::Unavailable))
    }

    /// Begins a call. Its task runs after those that are ready now, which may add their Stores.
    fn gather(self: &Rc<Self>, group: &GroupId) -> Rc<RefCell<Gathered>> {
        let gathered: Rc<RefCell<Gathered>> = Rc::default();
        (self.gathered.borrow_mut()).insert(group.clone(), Rc::clone(&gathered));
        let (this, group, own) = (Rc::clone(self), group.clone(), Rc::clone(&gathered));
        self.shard.tasks.spawn(Queue::Latency, async move {
            this.gathered.borrow_mut().remove(&group);
            let gathered = own.take();
            let results = match this.remote_coordinator(&group) {
                Some(to) => Box::pin(this.store_at(to, &group, &gathered.stores)).await,
                None => this.store_here(&group, gathered.stores).await,
            };
            for (sender, result) in gathered.senders.into_iter().zip(results) {
                let _gone = sender.send(result);
            }
        });
        gathered
    }

    /// Returns one result for each Store, or none if the outcome is unknown.
    pub(super) async fn store_here(
        &self,
        group: &GroupId,
        stores: Stores,
    ) -> Vec<Result<(), Refusal>> {
        let request = Request::ShareStore(ShareStore {
            group: group.clone(),
            stores,
        });
        let pending = submit_unchecked(&self.shard, &self.coordinators, group, request).await;
        match pending.committed().await {
            Ok(Response::ShareStore(Ok(results))) => results,
            _ => Vec::new(),
        }
    }

    /// Like [`Self::store_here`], for a coordinator on another node.
    async fn store_at(
        &self,
        coordinator: (NodeId, TopicPartition),
        group: &GroupId,
        stores: &[(TopicPartition, Store)],
    ) -> Vec<Result<(), Refusal>> {
        let snapshots = stores.iter().map(|(id, store)| calls::Snapshot {
            partition: partition_to_wire(*id),
            token: store.token.0,
            sequence: store.sequence,
            bytes: Bytes::copy_from_slice(store.snapshot.as_bytes()),
        });
        let request = calls::Store {
            group: group.as_str().to_owned(),
            snapshots: snapshots.collect(),
        };
        let response = self.call_leader(coordinator, &request).await;
        let refusals = response.unwrap_or_default().refusals;
        refusals.into_iter().map(check_refusal).collect()
    }

    /// Returns a group's coordinator and its partition, if it is on another node.
    fn remote_coordinator(&self, group: &GroupId) -> Option<(NodeId, TopicPartition)> {
        let image = self.shard.image();
        let id = partition_of(&image, group)?;
        let leader = image.partition(id)?.leader?;
        (leader != self.shard.node()).then_some((leader, id))
    }

    /// Calls the leader of a partition. Gives up when its leader epoch changes.
    pub(super) async fn call_leader<C: NodeCall>(
        &self,
        (node, id): (NodeId, TopicPartition),
        request: &C,
    ) -> Option<C::Response> {
        let epoch = self.shard.image().partition(id)?.leader_epoch;
        let to = (node, self.peers.owner(node, id), ConnectionKind::Shares);
        Box::pin(self.peers.call(&self.shard, to, &[(id, epoch)], request)).await
    }
}

pub(super) fn partition_to_wire(id: TopicPartition) -> calls::Partition {
    calls::Partition {
        topic_id: id.topic,
        index: id.partition.get(),
    }
}

pub(super) fn refusal_code(refusal: Refusal) -> i8 {
    let row = REFUSALS.iter().find(|it| it.1 == refusal);
    row.map_or(REFUSALS[0].0, |it| it.0)
}

fn check_refusal(code: i8) -> Result<(), Refusal> {
    if code == 0 {
        return Ok(());
    }
    let row = REFUSALS.iter().find(|it| it.0 == code);
    Err(row.map_or(Refusal::Unavailable, |it| it.1))
}
