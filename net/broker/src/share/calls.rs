//! Sends Open and Store to a group's coordinator on any shard or node, and serves the calls of
//! other nodes.

use std::rc::Rc;

use bytes::Bytes;
use coordinator::{GroupId, Request, Response, ShareOpen, ShareStore};
use peer::{Connected, Identity};
use runtime::{Chunk, Queue, oneshot};
use share::{Open, Opened, Refusal, Snapshot, Store, Token};
use types::{LeaderEpoch, Offset, TopicPartition};
use wire::cluster::calls::{NodeCall, kind_of};
use wire::cluster::shares as calls;

use super::service::Shares;
use crate::api::partition_id;
use crate::coordinators::{CallKind, serve_call};
use crate::groups::{partition_of, submit_unchecked};

impl Shares {
    pub(super) async fn open(
        &self,
        group: &GroupId,
        id: TopicPartition,
        open: Open,
    ) -> Result<Opened, Refusal> {
        let request = calls::Open {
            group: group.as_str().to_owned(),
            topic_id: id.topic,
            partition: id.partition.get(),
            leader_epoch: open.leader_epoch.get(),
            start: open.start.map_or(-1, Offset::get),
        };
        let response = self.send(group, request, async |it| self.open_here(it).await);
        let response = response.await.ok_or(Refusal::Unavailable)?;
        check_refusal(response.refusal)?;
        Ok(Opened {
            token: Token(response.token),
            snapshot: Snapshot::from_bytes(&response.snapshot).or(Err(Refusal::Unavailable))?,
        })
    }

    /// Sends a Store together with those of the group's other partitions that are ready now (D2).
    pub(super) async fn store(
        self: &Rc<Self>,
        group: &GroupId,
        id: TopicPartition,
        store: Store,
    ) -> Result<(), Refusal> {
        let snapshot = calls::Snapshot {
            topic_id: id.topic,
            partition: id.partition.get(),
            token: store.token.0,
            sequence: store.sequence,
            bytes: Bytes::copy_from_slice(store.snapshot.as_bytes()),
        };
        if !self.gathered.borrow().contains_key(group) {
            // The task runs after those that are ready now, which may add their Stores.
            let sending = Rc::clone(self).send_gathered(group.clone());
            self.shard.tasks.spawn(Queue::Latency, sending);
        }
        let (sender, code) = oneshot();
        (self.gathered.borrow_mut().entry(group.clone()).or_default()).push((snapshot, sender));
        check_refusal(code.await.or(Err(Refusal::Unavailable))?)
    }

    async fn send_gathered(self: Rc<Self>, group: GroupId) {
        let gathered = self.gathered.borrow_mut().remove(&group);
        let (snapshots, senders): (_, Vec<_>) = gathered.into_iter().flatten().unzip();
        let request = calls::Store {
            group: group.as_str().to_owned(),
            snapshots,
        };
        let response = self.send(&group, request, async |it| self.store_here(it).await);
        let codes = response.await.unwrap_or_default().refusals;
        for (sender, code) in senders.into_iter().zip(codes) {
            let _gone = sender.send(code);
        }
    }

    /// Calls a group's coordinator, through `here` if it is on this node.
    async fn send<C: NodeCall>(
        &self,
        group: &GroupId,
        request: C,
        here: impl AsyncFnOnce(C) -> Option<C::Response>,
    ) -> Option<C::Response> {
        let id = partition_of(&self.shard.image(), group)?;
        let leader = (self.shard.image().partition(id)).map(|it| (it.leader, it.leader_epoch));
        let (node, epoch) = (leader?.0?, leader?.1);
        if node == self.shard.node() {
            return here(request).await;
        }
        let to = (node, CallKind::Shares);
        Box::pin(self.peers.call(&self.shard, to, &[(id, epoch)], &request)).await
    }

    /// Draws the token, which must happen on the coordinator's node (D4).
    async fn open_here(&self, call: calls::Open) -> Option<calls::Opened> {
        let request = Request::ShareOpen(ShareOpen {
            group: call.group.parse().ok()?,
            partition: partition_id(call.topic_id, call.partition)?,
            open: Open {
                leader_epoch: LeaderEpoch::new(call.leader_epoch)?,
                start: Offset::new(call.start),
            },
            random: i64::from_be_bytes(runtime::random_bytes()),
        });
        let mut response = calls::Opened::default();
        match self.submit(request).await {
            Some(Response::ShareOpen(Ok(Ok(opened)))) => {
                response.token = opened.token.0;
                response.snapshot = Bytes::copy_from_slice(opened.snapshot.as_bytes());
            }
            Some(Response::ShareOpen(Ok(Err(refusal)))) => response.refusal = refusal as i8,
            _ => response.refusal = Refusal::Unavailable as i8,
        }
        Some(response)
    }

    async fn store_here(&self, call: calls::Store) -> Option<calls::Stored> {
        let stores = call.snapshots.iter().map(|it| {
            let store = Store {
                token: Token(it.token),
                sequence: it.sequence,
                snapshot: Snapshot::from_bytes(&it.bytes).ok()?,
            };
            Some((partition_id(it.topic_id, it.partition)?, store))
        });
        let (group, stores) = (call.group.parse().ok()?, stores.collect::<Option<_>>()?);
        let request = Request::ShareStore(ShareStore { group, stores });
        let Some(Response::ShareStore(Ok(results))) = self.submit(request).await else {
            return Some(calls::Stored::default());
        };
        let code = |it: Result<(), Refusal>| it.err().map_or(0, |refusal| refusal as i8);
        let refusals = results.into_iter().map(code).collect();
        Some(calls::Stored { refusals })
    }

    pub(super) async fn submit(&self, request: Request) -> Option<Response> {
        let group = request.group()?.clone();
        let pending = submit_unchecked(&self.shard, &self.coordinators, &group, request).await;
        pending.committed().await.ok()
    }
}

/// Serves the calls of another node until its connection closes.
pub(crate) async fn serve_peer(shares: Rc<Shares>, connected: Connected) {
    shares.shard.ready().await;
    peer::serve_calls(connected, shares).await;
}

impl peer::Service for Shares {
    async fn call(&self, _: &Identity, version: i16, request: Bytes) -> Vec<Chunk> {
        let (kind, body) = kind_of(&request).unwrap_or_default();
        let response = match kind {
            calls::Open::KIND => {
                serve_call(&body, version, async |it| self.open_here(it).await).await
            }
            calls::Store::KIND => {
                serve_call(&body, version, async |it| self.store_here(it).await).await
            }
            calls::FindStarts::KIND => {
                serve_call(&body, version, async |it| Some(self.find_starts(&it).await)).await
            }
            calls::AppendDeadLetters::KIND => {
                serve_call(&body, version, async |it| self.append_here(it).await).await
            }
            calls::Resume::KIND => {
                serve_call(&body, version, async |it| Some(self.resume_here(it).await)).await
            }
            calls::FindDeadLetters::KIND => {
                let find = async |it| Some(self.find_dead_letters(&it).await);
                serve_call(&body, version, find).await
            }
            _ => serve_call(&body, version, async |_: calls::Open| None).await,
        };
        vec![Chunk::Memory(response)]
    }
}

fn check_refusal(code: i8) -> Result<(), Refusal> {
    use Refusal::{Fenced, Full, NotSubscribed, StaleLeader, Unavailable};
    let mut known = [Fenced, StaleLeader, NotSubscribed, Full].into_iter();
    match code {
        0 => Ok(()),
        _ => Err(known.find(|it| *it as i8 == code).unwrap_or(Unavailable)),
    }
}
