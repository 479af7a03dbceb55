//! Serves the connections of followers, and relays their fetches between shards (decision 0064).
//!
//! ```text
//! follower ◄─ TCP ─► connection's shard ── fetches ─► partition's shard
//!                      mailbox ◄───────── frames ──── responder
//! ```
//!
//! The mesh keeps the order of messages in each direction, so a partition's shard sees a relayed
//! connection exactly like one of its own. Records cross as references.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use peer::{Connected, queue_frame};
use runtime::{Chunk, ChunkWriter, FrameReader, Permit, Queue, Semaphore, Task, race};
use types::{BrokerEpoch, ByteCount, NodeId, ShardId};
use wire::cluster::replication::Fetches;
use wire::cluster::{decode, encode};

use super::messages::{FetchRequest, Frame, Mailbox, Ready, read_fetch};
use super::replicas::Replicas;
use super::responder::{DiskReads, Follower, RESPONSE_SIZE_MAX, Responder};
use crate::shard::{Shard, Sharded};

/// A response frame is sent once it holds this many bytes of records.
const FRAME_SIZE: ByteCount = ByteCount::mib(4);

/// The size limit of a request frame.
const FETCHES_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// All relays from one shard to one node share the memory of a single [`FRAME_SIZE`].
const RELAYED_FRAME_SIZE: ByteCount = ByteCount::mib(1);
const RELAYED_FRAMES_MAX: u64 = FRAME_SIZE.0 / RELAYED_FRAME_SIZE.0;

/// The size of a relay's frames and disk reads while others hold all of the shared memory. It must
/// not wait for them, because their connections may have stalled.
const RELAY_RESERVE: ByteCount = ByteCount::kib(64);

/// A relay waits for its frames to be sent only after this much, because the confirmation costs
/// another wake-up. Each message counts as [`MESSAGE_SIZE`] in addition to its records.
const UNCONFIRMED_SIZE_MAX: u64 = 64 * 1024;
const MESSAGE_SIZE: u64 = 1024;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ConnectionId {
    shard: ShardId,
    number: u64,
}

/// This shard's part in a connection of another shard.
struct Relay {
    responder: Rc<Responder>,
    _sending: Task<()>,
}

/// The limits that the relays to one node share, so that they do not grow with its shards.
#[derive(Clone)]
struct RelayLimits {
    frames: Semaphore,
    reads: Semaphore,
}

pub(crate) struct FollowerConnections {
    shard: Rc<Shard>,
    sharded: Sharded<Self>,
    replicas: Rc<Replicas>,
    accepted: Cell<u64>,
    mailboxes: RefCell<BTreeMap<ConnectionId, Rc<Mailbox>>>,
    relays: RefCell<BTreeMap<ConnectionId, Relay>>,
    limits: RefCell<BTreeMap<NodeId, RelayLimits>>,
}

impl FollowerConnections {
    pub(crate) fn new(shard: &Rc<Shard>, sharded: Sharded<Self>, replicas: &Rc<Replicas>) -> Self {
        Self {
            shard: Rc::clone(shard),
            sharded,
            replicas: Rc::clone(replicas),
            accepted: Cell::new(0),
            mailboxes: RefCell::default(),
            relays: RefCell::default(),
            limits: RefCell::default(),
        }
    }

    /// Serves the connection from one follower shard until it closes.
    pub(crate) async fn serve(&self, connected: Connected) {
        let follower = Follower {
            node: connected.peer.node,
            version: connected.version,
        };
        let id = ConnectionId {
            shard: self.shard.id(),
            number: self.accepted.replace(self.accepted.get() + 1),
        };
        let reads = DiskReads::new(DiskReads::slots(), RESPONSE_SIZE_MAX);
        let responder = Responder::open(&self.replicas, follower, reads);
        let mailbox = Rc::clone(&responder.mailbox);
        self.mailboxes.borrow_mut().insert(id, mailbox);
        let mut owners = BTreeSet::new();
        race(
            self.receive(id, follower, connected.reader, &responder, &mut owners),
            Box::pin(send(&responder, connected.writer, follower.version)),
        )
        .await;
        self.mailboxes.borrow_mut().remove(&id);
        responder.close();
        // Relays wait for the frames that are still here.
        while responder.mailbox.pop().is_some() {}
        for owner in owners {
            self.sharded
                .notify(owner, move |it| it.close_relay(id))
                .await;
        }
    }

    /// Adds each shard that may have opened a relay to `owners`.
    async fn receive(
        &self,
        id: ConnectionId,
        follower: Follower,
        mut reader: FrameReader,
        responder: &Responder,
        owners: &mut BTreeSet<ShardId>,
    ) {
        while let Ok(Some(frame)) = reader.frame(FETCHES_SIZE_MAX).await {
            let Ok((fetches, _)) = decode::<Fetches>(&frame, follower.version) else {
                return;
            };
            let epoch = BrokerEpoch(fetches.broker_epoch);
            let mut relayed: BTreeMap<ShardId, Vec<FetchRequest>> = BTreeMap::new();
            for message in &fetches.partitions {
                let Some(request) = read_fetch(message) else {
                    return;
                };
                let owner = self.shard.router.owner(request.id);
                if owner == id.shard {
                    responder.fetched(epoch, &request);
                } else {
                    relayed.entry(owner).or_default().push(request);
                }
            }
            for (owner, requests) in relayed {
                owners.insert(owner);
                let fetch = move |it: Rc<Self>| {
                    let responder = it.relay(id, follower);
                    for request in &requests {
                        responder.fetched(epoch, request);
                    }
                };
                self.sharded.notify(owner, fetch).await;
            }
            runtime::yield_briefly_if_due().await;
        }
    }

    /// Returns the responder for a connection of another shard, which its first fetch opens.
    fn relay(self: &Rc<Self>, id: ConnectionId, follower: Follower) -> Rc<Responder> {
        let mut relays = self.relays.borrow_mut();
        let relay = relays.entry(id).or_insert_with(|| {
            let mut limits = self.limits.borrow_mut();
            let limits = limits.entry(follower.node).or_insert_with(|| RelayLimits {
                frames: Semaphore::new(RELAYED_FRAMES_MAX),
                reads: DiskReads::slots(),
            });
            let RelayLimits { frames, reads } = limits.clone();
            let reads = DiskReads::new(reads, RELAY_RESERVE);
            let responder = Rc::new(Responder::open(&self.replicas, follower, reads));
            let sending = Rc::clone(self).relay_frames(id, Rc::clone(&responder), frames);
            Relay {
                responder,
                _sending: runtime::spawn(Queue::Latency, sending),
            }
        });
        Rc::clone(&relay.responder)
    }

    fn close_relay(&self, id: ConnectionId) {
        let relay = self.relays.borrow_mut().remove(&id);
        if let Some(relay) = relay {
            relay.responder.close();
        }
    }

    async fn relay_frames(
        self: Rc<Self>,
        id: ConnectionId,
        responder: Rc<Responder>,
        frames: Semaphore,
    ) {
        let mut unconfirmed = 0;
        loop {
            responder.mailbox.wait().await;
            let slot = frames.try_acquire(1);
            let size = slot.as_ref().map_or(RELAY_RESERVE, |_| RELAYED_FRAME_SIZE);
            let (frame, held) = responder.take_frame(size).await;
            if frame.message_count() == 0 {
                continue;
            }
            unconfirmed += frame.size + MESSAGE_SIZE * ByteCount::from(frame.message_count()).0;
            if held.is_empty() && unconfirmed < UNCONFIRMED_SIZE_MAX {
                let queue = move |it: Rc<Self>| it.queue(id, frame, None);
                self.sharded.notify(id.shard, queue).await;
                continue;
            }
            let send = move |_, it: Rc<Self>| {
                let unsent = Semaphore::new(1);
                it.queue(id, frame, unsent.try_acquire(1));
                async move { drop(unsent.acquire(1).await) }
            };
            let sent = self.sharded.run_on(id.shard, Queue::Latency, send).await;
            if sent.await.is_err() {
                return;
            }
            unconfirmed = 0;
        }
    }

    /// Queues another shard's frame, unless the connection has closed.
    fn queue(&self, id: ConnectionId, frame: Frame, unsent: Option<Permit>) {
        if let Some(mailbox) = self.mailboxes.borrow().get(&id) {
            mailbox.push(Ready::Relayed(frame, unsent));
        }
    }
}

async fn send(responder: &Responder, mut writer: ChunkWriter, version: i16) {
    loop {
        responder.mailbox.wait().await;
        let (frame, _held) = responder.take_frame(FRAME_SIZE).await;
        if frame.message_count() == 0 {
            continue;
        }
        let Ok(head) = encode(&frame.responses, version) else {
            return;
        };
        let head = Chunk::Memory(head.into_bytes());
        queue_frame(&mut writer, std::iter::once(head).chain(frame.records));
        if writer.flush().await.is_err() {
            return;
        }
        runtime::yield_briefly_if_due().await;
    }
}
