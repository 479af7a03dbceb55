//! Builds one shard's responses to the fetches that arrive on one connection.

use std::rc::Rc;

use replica::Broker;
use runtime::{Chunk, Permit, Queue, Semaphore, TaskGroup};
use types::{BrokerEpoch, ByteCount, NodeId, TopicPartition};
use wire::cluster::replication::PartitionFetchResponse;

use super::messages::{FetchRequest, Frame, Mailbox, Ready, response_message};
use super::replicas::Replicas;
use super::throttle::Throttle;

/// The size limit of one partition's response. At least one batch is returned.
pub(super) const RESPONSE_SIZE_MAX: ByteCount = ByteCount::mib(1);

const DISK_READS_MAX: u64 = 2;

/// The limits on one responder's reads from the disk. Clones share them.
#[derive(Clone)]
pub(super) struct DiskReads {
    /// Held from the wait for memory on, which may depend on the connection.
    turns: Semaphore,
    /// Held only during the read, so responders can share them.
    slots: Semaphore,
    /// The memory that no other connection can take.
    memory: Semaphore,
}

impl DiskReads {
    pub(super) fn slots() -> Semaphore {
        Semaphore::new(DISK_READS_MAX)
    }

    pub(super) fn new(slots: Semaphore, reserve: ByteCount) -> Self {
        Self {
            turns: Self::slots(),
            slots,
            memory: Semaphore::new(reserve.0),
        }
    }
}

/// The node at the other end of a connection.
#[derive(Clone, Copy)]
pub(super) struct Follower {
    pub(super) node: NodeId,
    /// The protocol version of the connection.
    pub(super) version: i16,
}

pub(super) struct Responder {
    replicas: Rc<Replicas>,
    follower: Follower,
    pub(super) mailbox: Rc<Mailbox>,
    reads: DiskReads,
    reading: TaskGroup,
}

impl Responder {
    pub(super) fn open(replicas: &Rc<Replicas>, follower: Follower, reads: DiskReads) -> Self {
        replicas.on_connect(follower.node);
        Self {
            replicas: Rc::clone(replicas),
            follower,
            mailbox: Rc::new(Mailbox::new()),
            reads,
            reading: TaskGroup::new(),
        }
    }

    /// Forgets the waiting fetches, once the connection has closed.
    pub(super) fn close(&self) {
        self.reading.cancel_all();
        self.replicas
            .on_disconnect(self.follower.node, &self.mailbox);
    }

    pub(super) fn fetched(&self, epoch: BrokerEpoch, request: &FetchRequest) {
        if let Some(driver) = self.replicas.driver(request.id) {
            let node = self.follower.node;
            driver.fetched(Broker { node, epoch }, *request, &self.mailbox);
        } else {
            let rejection = response_message(request.id, &request.fetch, None);
            self.mailbox
                .push(Ready::FetchResponse(rejection, Vec::new()));
        }
    }

    /// Takes responses from the mailbox until their records reach `size`. The permits must be held
    /// until the frame has been sent.
    pub(super) async fn take_frame(&self, size: ByteCount) -> (Frame, Vec<Permit>) {
        let Follower { node, version } = self.follower;
        let announce = |id| {
            let driver = self.replicas.driver(id)?;
            driver.announce_high_watermark(node, &self.mailbox, version)
        };
        let mut frame = Frame::default();
        let committed = self.mailbox.begin_frame().into_iter();
        frame.responses.high_watermarks = committed.filter_map(announce).collect();
        let mut held = Vec::new();
        while frame.size < size.0
            && let Some(ready) = self.mailbox.pop()
        {
            match ready {
                Ready::FetchResponse(message, chunks) => frame.push(message, chunks),
                Ready::Read(message, chunks, memory) => {
                    held.push(memory);
                    frame.push(message, chunks);
                }
                Ready::Parked(id) => {
                    if let Some((message, chunks)) = self.complete_fetch(id, size).await {
                        frame.push(message, chunks);
                    }
                }
                Ready::Relayed(other, unsent) => {
                    held.extend(unsent);
                    frame.append(other);
                }
            }
        }
        (frame, held)
    }

    /// Completes a parked fetch from memory. A disk read runs in a separate task that queues the
    /// response later, so it does not delay other partitions.
    async fn complete_fetch(
        &self,
        id: TopicPartition,
        frame_size: ByteCount,
    ) -> Option<(PartitionFetchResponse, Vec<Chunk>)> {
        let driver = self.replicas.driver(id)?;
        let node = self.follower.node;
        if driver.is_in_memory(node) {
            return driver
                .complete_fetch(node, RESPONSE_SIZE_MAX.min(frame_size))
                .await;
        }
        let replicas = Rc::clone(&self.replicas);
        let mailbox = Rc::clone(&self.mailbox);
        let rate = replicas.rate(node, id);
        let reads = self.reads.clone();
        self.reading.spawn(Queue::Throughput, async move {
            let permit = match rate {
                Some(_) => Some(replicas.throttle.acquire().await),
                None => None,
            };
            let size_max = rate
                .map_or(RESPONSE_SIZE_MAX, Throttle::size_max)
                .min(RESPONSE_SIZE_MAX);
            let turn = reads.turns.acquire(1).await;
            let mut memory = replicas.buffers.reserve_read(&reads.memory, size_max).await;
            let slot = reads.slots.acquire(1).await;
            let response = driver
                .complete_fetch(node, ByteCount(memory.permits()))
                .await;
            drop((slot, turn));
            if let Some((message, chunks)) = response {
                let size: u64 = chunks.iter().map(|chunk| chunk.size().0).sum();
                memory.shrink_to(memory.permits().min(size));
                if let Some(rate) = rate {
                    replicas.throttle.wait(ByteCount(size), rate).await;
                }
                mailbox.push(Ready::Read(message, chunks, memory));
            }
            drop(permit);
        });
        None
    }
}
