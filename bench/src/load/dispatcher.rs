//! Chooses the next batch to send and its connection. This module uses no sockets and no clock.
//!
//! ```text
//! open loop    due ──► queued on its connection ──► in flight ──► acknowledged
//! closed loop  a connection sends the next batch when one in flight is acknowledged
//! ```
//!
//! If a broker rejects a batch or its connection breaks, the batch is unrouted until its partition
//! has a connection again. Its latency is still measured from the original due time.
//!
//! Invariants:
//! 1. Every batch that was due is either acknowledged or reported by [`Dispatcher::abandon`].
//! 2. Time spent waiting for a broker that accepts no data does not count as generator slip.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::mem;
use std::time::Duration;

use types::Monotonic;

use super::rhythm::{Beat, Rhythm};
use crate::pacer::Slips;
use crate::units;

/// The maximum number of batches queued on one connection. At the limit the schedule stalls, but
/// latencies are still measured from the original due times.
const WAITING_MAX: usize = 1 << 16;

/// The maximum number of requests in flight per connection in an open loop.
const IN_FLIGHT_MAX: usize = 1 << 13;

/// A batch that is due but not yet acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    /// The index of its flow, which is a pair of a producer and a partition.
    pub(crate) flow: usize,
    /// The index of the batch within the flow.
    pub(crate) batch: u64,
    pub(crate) records: u64,
    /// Set if a broker, rather than the generator, delayed the batch.
    held: bool,
}

/// A batch in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    pub(crate) item: Item,
    /// The time at which it was sent.
    pub(crate) at: Monotonic,
}

/// The rule that decides when a batch is sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Drive {
    /// Batches follow a fixed schedule.
    Open(Beat),
    /// Each acknowledgement allows another batch.
    Closed(Closed),
}

/// The parameters of a closed loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Closed {
    /// The limit per connection.
    pub(crate) in_flight_max: usize,
    /// No new batch is sent at or after this time.
    pub(crate) end: Monotonic,
    /// Records per batch.
    pub(crate) batch_records: u64,
    /// The number of records that may still be sent.
    pub(crate) records_left: u64,
}

impl Drive {
    /// Returns the number of records in a full batch.
    pub(crate) fn batch_records(&self) -> u64 {
        match self {
            Self::Open(beat) => beat.batch_records,
            Self::Closed(closed) => closed.batch_records,
        }
    }

    /// Passes the latencies of an acknowledged batch to `report`, each with a record count. `first`
    /// is the schedule index of the batch's first record.
    pub(crate) fn latencies(
        &self,
        first: u64,
        sent: &Sent,
        now: Monotonic,
        mut tell: impl FnMut(Duration, u64),
    ) {
        match self {
            Self::Open(beat) => {
                for record in 0..sent.item.records {
                    tell(now.since(beat.due(first, record)), 1);
                }
            }
            Self::Closed(_) => tell(now.since(sent.at), sent.item.records),
        }
    }

    /// Returns the mode for one thread. A closed loop splits its record limit among the threads,
    /// whereas a schedule is already split by flow.
    pub(crate) fn part(&self, thread: usize, threads: usize) -> Self {
        match *self {
            Self::Open(beat) => Self::Open(beat),
            Self::Closed(closed) => {
                let (thread, threads) = (units::count(thread), units::count(threads));
                let rest = u64::from(thread < closed.records_left % threads);
                Self::Closed(Closed {
                    records_left: closed.records_left / threads + rest,
                    ..closed
                })
            }
        }
    }
}

#[derive(Debug)]
struct Flow {
    rhythm: Rhythm,
    next_batch: u64,
    link: Option<usize>,
    /// Batches that are waiting for the flow to get a connection.
    strays: Vec<Item>,
}

/// Whether a connection can accept requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Closed connections are never reopened.
    #[default]
    Closed,
    Open,
    /// The socket's send buffer is full.
    Blocked,
}

#[derive(Debug, Default)]
struct Link {
    state: State,
    /// Set from the time the connection stops accepting requests until its backlog has been sent.
    is_behind: bool,
    is_queued: bool,
    waiting: VecDeque<Item>,
    in_flight: VecDeque<Sent>,
    /// The flows on this connection, in the round-robin order of a closed loop.
    turns: VecDeque<usize>,
}

/// The state of one thread's producers.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    drive: Drive,
    measured_from: Monotonic,
    flows: Vec<Flow>,
    links: Vec<Link>,
    /// The send time of each flow's next batch, earliest first.
    due: BinaryHeap<Reverse<(Monotonic, usize)>>,
    /// Connections that may have a batch to send.
    able: VecDeque<usize>,
    stray_count: usize,
    in_flight_count: usize,
    waiting_count: usize,
    pub(crate) slips: Slips,
}

impl Dispatcher {
    /// Creates one flow per schedule. No flow has a connection yet.
    pub(crate) fn new(drive: Drive, measured_from: Monotonic, rhythms: Vec<Rhythm>) -> Self {
        let mut dispatcher = Self {
            drive,
            measured_from,
            flows: Vec::with_capacity(rhythms.len()),
            links: Vec::new(),
            due: BinaryHeap::new(),
            able: VecDeque::new(),
            stray_count: 0,
            in_flight_count: 0,
            waiting_count: 0,
            slips: Slips::new(),
        };
        for (flow, rhythm) in rhythms.into_iter().enumerate() {
            dispatcher.flows.push(Flow {
                rhythm,
                next_batch: 0,
                link: None,
                strays: Vec::new(),
            });
            dispatcher.schedule(flow);
        }
        dispatcher
    }

    /// Adds a connection and returns its index.
    pub(crate) fn add_link(&mut self) -> usize {
        self.links.push(Link {
            state: State::Open,
            ..Link::default()
        });
        self.links.len() - 1
    }

    /// Routes a flow to a connection and queues the flow's unrouted batches on it.
    pub(crate) fn attach(&mut self, flow: usize, link: usize) {
        assert!(
            self.links[link].state != State::Closed,
            "a flow goes to an open connection"
        );
        self.flows[flow].link = Some(link);
        let strays = mem::take(&mut self.flows[flow].strays);
        self.stray_count -= strays.len();
        self.waiting_count += strays.len();
        self.links[link].waiting.extend(strays);
        self.links[link].turns.push_back(flow);
        self.queue(link);
    }

    /// Detaches a flow from its connection after a leader change. Returns whether the flow was
    /// attached.
    pub(crate) fn detach(&mut self, flow: usize) -> bool {
        let Some(link) = self.flows[flow].link.take() else {
            return false;
        };
        self.links[link].turns.retain(|&it| it != flow);
        for item in mem::take(&mut self.links[link].waiting) {
            if item.flow == flow {
                self.waiting_count -= 1;
                self.stray(item);
            } else {
                self.links[link].waiting.push_back(item);
            }
        }
        true
    }

    /// Closes a connection. Returns the flows that need a new one, and the number of batches that
    /// were in flight and will be resent.
    pub(crate) fn close_link(&mut self, link: usize) -> (Vec<usize>, u64) {
        let closed = mem::take(&mut self.links[link]);
        let in_flight_count = closed.in_flight.len();
        self.in_flight_count -= in_flight_count;
        self.waiting_count -= closed.waiting.len();
        let sent = closed.in_flight.into_iter().map(|sent| sent.item);
        for item in sent.chain(closed.waiting) {
            self.stray(item);
        }
        let mut flows = Vec::new();
        for (index, flow) in self.flows.iter_mut().enumerate() {
            if flow.link == Some(link) {
                flow.link = None;
                flows.push(index);
            }
        }
        (flows, units::count(in_flight_count))
    }

    /// Returns the time at which the next batch is due, if there is one.
    pub(crate) fn wake_at(&self) -> Option<Monotonic> {
        self.due.peek().map(|Reverse((at, _))| *at)
    }

    /// Returns the next batch to send and its connection.
    ///
    /// The batch is removed from its queue, so the caller must call [`Self::sent`].
    pub(crate) fn next(&mut self, now: Monotonic) -> Option<(usize, Item)> {
        self.let_due_ones_wait(now);
        while let Some(link) = self.able.pop_front() {
            self.links[link].is_queued = false;
            if let Some(item) = self.take(link, now) {
                self.queue(link);
                return Some((link, item));
            }
        }
        None
    }

    /// Records that a batch was sent. `is_blocked` is set if the socket accepted only part of it.
    pub(crate) fn sent(&mut self, link: usize, item: Item, now: Monotonic, is_blocked: bool) {
        if !item.held
            && let Drive::Open(beat) = &self.drive
            && let Some(due) = beat.send_at(self.flows[item.flow].rhythm, item.batch)
            && due >= self.measured_from
        {
            self.slips.record(due, now);
        }
        let link = &mut self.links[link];
        link.in_flight.push_back(Sent { item, at: now });
        self.in_flight_count += 1;
        if is_blocked {
            link.state = State::Blocked;
            link.is_behind = true;
        }
    }

    /// Returns whether a connection's send buffer is full.
    pub(crate) fn is_blocked(&self, link: usize) -> bool {
        self.links[link].state == State::Blocked
    }

    /// Records that a connection's socket is writable again.
    pub(crate) fn unblocked(&mut self, link: usize) {
        self.links[link].state = State::Open;
        self.queue(link);
    }

    /// Removes and returns the oldest batch in flight on a connection.
    pub(crate) fn answered(&mut self, link: usize) -> Option<Sent> {
        let sent = self.links[link].in_flight.pop_front()?;
        self.in_flight_count -= 1;
        self.queue(link);
        Some(sent)
    }

    /// Queues a rejected batch to be sent again.
    pub(crate) fn again(&mut self, item: Item) {
        match self.flows[item.flow].link {
            Some(link) => {
                self.waiting_count += 1;
                let item = Item { held: true, ..item };
                self.links[link].waiting.push_front(item);
                self.queue(link);
            }
            None => self.stray(item),
        }
    }

    /// Returns the send time of the oldest batch in flight on a connection.
    pub(crate) fn oldest(&self, link: usize) -> Option<Monotonic> {
        self.links[link].in_flight.front().map(|sent| sent.at)
    }

    /// Returns the schedule index of a batch's first record.
    pub(crate) fn place(&self, item: Item) -> u64 {
        self.flows[item.flow].rhythm.place(item.batch)
    }

    /// Returns whether every batch has been sent and acknowledged.
    pub(crate) fn is_done(&self, now: Monotonic) -> bool {
        let is_over = match &self.drive {
            Drive::Open(_) => self.due.is_empty(),
            Drive::Closed(closed) => now >= closed.end || closed.records_left == 0,
        };
        is_over && self.in_flight_count + self.waiting_count + self.stray_count == 0
    }

    /// Closes all connections and reports every unacknowledged batch that was due by `now`.
    pub(crate) fn abandon(&mut self, now: Monotonic, mut hand_over: impl FnMut(&Self, Item)) {
        for link in 0..self.links.len() {
            drop(self.close_link(link));
        }
        for flow in 0..self.flows.len() {
            for item in mem::take(&mut self.flows[flow].strays) {
                self.stray_count -= 1;
                hand_over(self, item);
            }
        }
        while let Some(Reverse((at, flow))) = self.due.pop() {
            if at > now {
                break;
            }
            let item = self.begin(flow);
            hand_over(self, item);
        }
    }

    fn let_due_ones_wait(&mut self, now: Monotonic) {
        while let Some(&Reverse((at, flow))) = self.due.peek()
            && at <= now
        {
            let link = self.flows[flow].link;
            if link.is_some_and(|link| self.links[link].waiting.len() >= WAITING_MAX)
                || self.stray_count >= WAITING_MAX
            {
                return;
            }
            self.due.pop();
            let item = self.begin(flow);
            match link {
                Some(link) => {
                    self.waiting_count += 1;
                    self.links[link].waiting.push_back(item);
                    self.queue(link);
                }
                None => self.stray(item),
            }
        }
    }

    /// Holds a batch until its flow has a connection.
    fn stray(&mut self, item: Item) {
        self.stray_count += 1;
        let item = Item { held: true, ..item };
        self.flows[item.flow].strays.push(item);
    }

    /// Takes a flow's next batch and schedules the one after it.
    fn begin(&mut self, flow: usize) -> Item {
        let Flow {
            rhythm,
            next_batch: batch,
            ..
        } = self.flows[flow];
        self.flows[flow].next_batch += 1;
        self.schedule(flow);
        let records = match &mut self.drive {
            Drive::Open(beat) => beat.records(rhythm, batch),
            Drive::Closed(closed) => {
                let records = closed.batch_records.min(closed.records_left);
                closed.records_left -= records;
                records
            }
        };
        Item {
            flow,
            batch,
            records,
            held: false,
        }
    }

    fn schedule(&mut self, flow: usize) {
        let Drive::Open(beat) = &self.drive else {
            return;
        };
        let it = &self.flows[flow];
        if let Some(at) = beat.send_at(it.rhythm, it.next_batch) {
            self.due.push(Reverse((at, flow)));
        }
    }

    fn take(&mut self, link: usize, now: Monotonic) -> Option<Item> {
        let in_flight_max = match &self.drive {
            Drive::Open(_) => IN_FLIGHT_MAX,
            Drive::Closed(closed) => closed.in_flight_max,
        };
        let it = &mut self.links[link];
        if it.state != State::Open {
            return None;
        }
        if it.in_flight.len() >= in_flight_max {
            it.is_behind = true;
            return None;
        }
        if let Some(mut item) = it.waiting.pop_front() {
            self.waiting_count -= 1;
            item.held |= it.is_behind;
            return Some(item);
        }
        it.is_behind = false;
        let Drive::Closed(closed) = &mut self.drive else {
            return None;
        };
        if now >= closed.end || closed.records_left == 0 {
            return None;
        }
        let flow = it.turns.pop_front()?;
        it.turns.push_back(flow);
        Some(self.begin(flow))
    }

    fn queue(&mut self, link: usize) {
        let it = &mut self.links[link];
        if it.state == State::Open && !it.is_queued {
            it.is_queued = true;
            self.able.push_back(link);
        }
    }
}
