//! Builds one shard's responses to the fetches that arrive on one connection.

use std::rc::Rc;

use replica::{Broker, Linger};
use runtime::{Chunk, Permit, Queue, Semaphore, TaskGroup};
use types::{BrokerEpoch, ByteCount, NodeId, Offset, TopicPartition};
use wire::cluster::replication::{PartitionFetchResponse, STREAMS_VERSION};

use super::messages::{FetchRequest, Frame, Mailbox, Ready, response_message};
use super::replica::{NextRead, ReplicaDriver};
use super::replicas::Replicas;
use super::throttle::Rates;
use crate::mutants;
use crate::mutants::streams::{Mutant, is_on};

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
    /// Replicas that catch up take turns at their window.
    catch_up_turns: Semaphore,
    /// Those with records in memory have their own turn, because a disk may hang.
    memory_turn: Semaphore,
    reading: TaskGroup,
}

impl Responder {
    pub(super) fn open(replicas: &Rc<Replicas>, follower: Follower, reads: DiskReads) -> Self {
        replicas.on_connect(follower.node);
        let window = (follower.version >= STREAMS_VERSION).then_some(replicas.window);
        Self {
            replicas: Rc::clone(replicas),
            follower,
            mailbox: Rc::new(Mailbox::new(window, replicas.progress_of(follower.node))),
            reads,
            catch_up_turns: DiskReads::slots(),
            memory_turn: Semaphore::new(1),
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
        let clocks = || (runtime::now(), runtime::busy_time());
        self.mailbox
            .update_linger(|it| it.persisted(request.id, request.fetch.persisted_end, clocks));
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
        let mut streamed = None;
        // A stream with more records queues again, and must not enlarge this frame.
        for _ in 0..self.mailbox.ready_count() {
            let Some(ready) = (frame.size < size.0).then(|| self.mailbox.pop()).flatten() else {
                break;
            };
            match ready {
                Ready::FetchResponse(message, chunks) => frame.push(message, chunks),
                Ready::Read(id, message, chunks, memory) => {
                    if let Some(driver) = self.replicas.driver(id) {
                        driver.continue_stream(node, &self.mailbox, &message);
                    }
                    held.push(memory);
                    frame.push(message, chunks);
                }
                Ready::Parked(id) => {
                    if let Some(end) = self.respond(id, &mut frame, size).await {
                        streamed = Some((id, end));
                    }
                }
                Ready::Relayed(other, unsent) => {
                    held.extend(unsent);
                    frame.append(other);
                }
            }
        }
        (self.mailbox.progress.borrow_mut()).frame_sent(ByteCount(frame.size));
        if let Some((id, end)) = streamed {
            self.mailbox
                .update_linger(|it| it.sent(id, end, ByteCount(frame.size), runtime::now()));
        }
        if self.mailbox.ready_count() > 0 {
            // The frame was too small for all that is ready.
            self.mailbox.update_linger(Linger::cancel);
        }
        (frame, held)
    }

    /// Adds the response to a parked fetch to `frame`, unless it has to wait. Returns the end of its
    /// records if they belong to a stream that producers wait for, and will thus be reported soon.
    async fn respond(
        &self,
        id: TopicPartition,
        frame: &mut Frame,
        frame_size: ByteCount,
    ) -> Option<Offset> {
        let node = self.follower.node;
        let driver = self.replicas.driver(id)?;
        let mut next = driver.next_read(node, &self.mailbox, RESPONSE_SIZE_MAX)?;
        let rates = (next.may_be_throttled)
            .then(|| self.replicas.rates(node, id))
            .flatten();
        let skips = next.is_in_memory && mutants::is_on(mutants::Mutant::ThrottleSkipsMemory);
        let rates = rates.filter(|_| !skips);
        next.is_in_memory &= rates.is_none();
        if !next.is_in_memory || next.is_catching_up {
            self.respond_later(driver, next, rates);
            return None;
        }
        next.size_max = next.size_max.min(frame_size);
        let (message, chunks) = driver.read_response(node, &self.mailbox, next).await?;
        driver.continue_stream(node, &self.mailbox, &message);
        let end =
            Offset::new(message.records_end).filter(|_| message.stays_open && next.is_awaited);
        frame.push(message, chunks);
        end
    }

    /// Waits for the throttle, the window and the disk in a separate task, which delays no other
    /// partition.
    fn respond_later(&self, driver: Rc<ReplicaDriver>, mut next: NextRead, rates: Option<Rates>) {
        let node = self.follower.node;
        let id = driver.partition().id();
        let replicas = Rc::clone(&self.replicas);
        let mailbox = Rc::clone(&self.mailbox);
        // The throttle's waits would pass for a queue on the link.
        next.is_catching_up &= rates.is_none();
        if next.is_catching_up {
            driver.defer(node);
        }
        let reads = self.reads.clone();
        let catch_up_turn = self.catch_up_turns.acquire(1);
        let memory_turn = (next.is_in_memory && !is_on(Mutant::MemoryWaitsForDisk))
            .then(|| self.memory_turn.acquire(1));
        self.reading.spawn(Queue::Throughput, async move {
            if let Some(turn) = memory_turn {
                let _turn = turn.await;
                let size_max = mailbox.wait_to_catch_up().await.min(next.size_max);
                let mut memory = replicas.buffers.reserve_read(&reads.memory, size_max).await;
                if driver.has_in_memory(node) {
                    if let Some((message, chunks)) =
                        read(&driver, node, &mailbox, next, &mut memory).await
                    {
                        mailbox.push(Ready::Read(id, message, chunks, memory));
                    }
                    return;
                }
            }
            let (_permit, size_max) = match rates {
                Some(rates) => (
                    Some(replicas.throttle.acquire(node).await),
                    rates.size_max(),
                ),
                None if next.is_catching_up => {
                    (Some(catch_up_turn.await), mailbox.wait_to_catch_up().await)
                }
                None => (None, next.size_max),
            };
            let size_max = size_max.min(next.size_max);
            let turn = reads.turns.acquire(1).await;
            let mut memory = replicas.buffers.reserve_read(&reads.memory, size_max).await;
            let slot = reads.slots.acquire(1).await;
            let response = read(&driver, node, &mailbox, next, &mut memory).await;
            drop((slot, turn));
            if let Some((message, chunks)) = response {
                // The replica may have joined the ISR meanwhile.
                let current = || rates.and_then(|_| replicas.rates(node, id));
                replicas
                    .throttle
                    .wait(node, total_size(&chunks), current)
                    .await;
                mailbox.push(Ready::Read(id, message, chunks, memory));
            }
        });
    }
}

/// Reads a response within `memory`, and releases the rest of that.
async fn read(
    driver: &ReplicaDriver,
    node: NodeId,
    mailbox: &Rc<Mailbox>,
    mut next: NextRead,
    memory: &mut Permit,
) -> Option<(PartitionFetchResponse, Vec<Chunk>)> {
    next.size_max = ByteCount(memory.permits());
    // Thousands of tasks may be waiting for this, so they do not hold the read's state.
    let (message, chunks) = Box::pin(driver.read_response(node, mailbox, next)).await?;
    memory.shrink_to(memory.permits().min(total_size(&chunks).0));
    if is_on(Mutant::ReadsNotCharged) {
        memory.shrink_to(0);
    }
    Some((message, chunks))
}

fn total_size(chunks: &[Chunk]) -> ByteCount {
    ByteCount(chunks.iter().map(|chunk| chunk.size().0).sum())
}
