//! The simulated clock and network, and the events that they deliver.

use std::collections::BTreeMap;
use std::time::Duration;

use rng::Rng;
use transaction::{Claim, Now, Producer, Request, Response, TransactionError, TransactionalId};
use types::{EpochOffset, Marker, Monotonic, ProducerId, Sequence, TimestampMs};

pub(super) type Outcome = Result<Response, TransactionError>;

/// One attempt of a client to send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) client: usize,
    pub(super) number: u64,
}

/// A batch, and those that are pipelined behind it on its connection.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) attempt: Attempt,
    pub(super) claim: Claim,
    /// The index of the transaction in the history.
    pub(super) transaction: usize,
    pub(super) partition: usize,
    /// Each batch has one record.
    pub(super) sequence: u32,
    /// The sequence after the last batch of the pipeline.
    pub(super) end: u32,
}

impl Batch {
    pub(super) fn identity(&self) -> (Producer, Sequence) {
        let producer = Producer::new(self.claim.producer.0, self.claim.epoch.0);
        (producer, Sequence::ZERO.after(self.sequence))
    }
}

/// The reason why a leader did not append a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Unconfirmed(TransactionError),
    OutOfOrder,
}

/// A partition in one of its leader epochs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leader {
    pub(super) partition: usize,
    pub(super) epoch: u32,
}

/// The sender of a request to a coordinator.
#[derive(Clone, Debug)]
pub(super) enum Caller {
    Client(Attempt),
    /// A leader, and the number of its request.
    Confirming(Leader, u64),
    /// A leader with an open transaction that starts at the given index of its log.
    Resolving(Leader, Producer, usize),
}

/// A marker that a coordinator writes to one partition.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    /// The coordinator's leader epoch.
    pub(super) coordinator: i32,
    pub(super) id: TransactionalId,
    pub(super) marker: Marker,
    pub(super) partition: usize,
}

impl Delivery {
    pub(super) fn key(&self) -> (ProducerId, Option<EpochOffset>, usize) {
        (self.marker.producer, self.marker.decision, self.partition)
    }
}

#[derive(Clone, Debug)]
pub(super) enum Event {
    /// A client sends its next request, or repeats it if this attempt is still the current one.
    Wake(Attempt),
    Request(usize, Request, Caller),
    Response(Caller, Outcome),
    /// A node that doubts the connection of an EndTxn has waited for its end.
    Doubted(usize, Request, Attempt),
    Produce(Batch),
    /// The result for the batch with this sequence.
    Produced(Attempt, u32, Result<(), Refusal>),
    /// The coordinator with this leader epoch commits its oldest uncommitted record.
    CommitRecord(i32),
    Allocated(i32),
    Timer(i32),
    /// A replaced coordinator notices it.
    Resign(i32),
    SendMarker(Delivery),
    Marker(Leader, Delivery),
    Marked(Delivery),
    /// A partition's high watermark reaches the given end.
    Replicated(Leader, usize),
    /// An offline partition gets a leader.
    Online(usize),
    Fault,
}

pub(super) struct Network {
    pub(super) rng: Rng,
    pub(super) now_ms: u64,
    pub(super) is_reliable: bool,
    /// The chance that a message is lost, and that it is slow, in percent.
    unreliability: u64,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            unreliability: rng.choose(&[1, 4, 12]),
            rng,
            now_ms: 1,
            is_reliable: false,
            events: BTreeMap::new(),
            scheduled: 0,
        }
    }

    pub(super) fn now(&self) -> Now {
        Now::new(
            Monotonic::from_start(Duration::from_millis(self.now_ms)),
            TimestampMs(self.now_ms.cast_signed()),
        )
    }

    pub(super) fn after(&mut self, delay_ms: u64, event: Event) {
        self.scheduled += 1;
        let key = (self.now_ms + delay_ms, self.scheduled);
        self.events.insert(key, event);
    }

    /// Schedules an event after the usual latency, or sometimes much later.
    pub(super) fn soon(&mut self, event: Event) {
        let most = if self.misbehaves() { 500 } else { 4 };
        let delay = self.rng.between(1, most);
        self.after(delay, event);
    }

    /// Sends a message on a client's connection, which delivers it at most once.
    pub(super) fn send(&mut self, event: Event) {
        if !self.misbehaves() {
            self.soon(event);
        }
    }

    /// Sends a message between nodes, which may arrive twice.
    pub(super) fn send_internal(&mut self, event: Event) {
        if self.misbehaves() {
            let delay = self.rng.between(1, 500);
            self.after(delay, event.clone());
        }
        self.send(event);
    }

    fn misbehaves(&mut self) -> bool {
        !self.is_reliable && self.rng.percent(self.unreliability)
    }

    pub(super) fn next_before(&mut self, end_ms: u64) -> Option<Event> {
        let first = self.events.first_entry().filter(|it| it.key().0 < end_ms)?;
        self.now_ms = first.key().0;
        Some(first.remove())
    }
}
