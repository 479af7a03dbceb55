//! A partition's leader, and the workers that have a session with it.

use std::collections::BTreeMap;
use std::time::Duration;

use rng::Rng;
use share::{
    Acknowledgement, AcquireMode, Batch, Limits, Open, Opened, Outcome, Read, Refusal,
    SharePartition, Store, Ticket, Want,
};
use types::{LeaderEpoch, Monotonic, Offset, OffsetRange};

use super::checks::{Checks, DELIVERY_LIMIT, Entry};

pub(super) const WORKERS: [&str; 3] = ["a", "b", "c"];
pub(super) const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
pub(super) const ANY_TYPE: &[i8] = &[ACCEPT, ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT, RENEW];

const CALL_TIMEOUT: Duration = Duration::from_millis(150);
const LIMITS: Limits = Limits {
    lock_duration: Duration::from_millis(300),
    delivery_limit: DELIVERY_LIMIT,
    locks_max: 6,
    may_renew: true,
    has_dead_letter_topic: false,
};

/// The replica of one leader.
#[derive(Clone, Default)]
pub(super) struct Replica {
    pub(super) epoch: LeaderEpoch,
    pub(super) entries: Vec<Entry>,
    pub(super) start: usize,
    pub(super) durable: usize,
}

/// Identifies a call of one leader.
pub(super) type Call = u64;

#[derive(Clone)]
pub(super) enum Body {
    Open(Open),
    Store(Store),
}

pub(super) struct Leader {
    /// Differs after each restart.
    pub(super) id: u64,
    pub(super) replica: Replica,
    pub(super) partition: SharePartition,
    era: usize,
    /// The call that waits for the log to be durable.
    unsent: Option<(Offset, Body)>,
    call_count: Call,
    sent: Option<(Call, Monotonic)>,
    sessions: BTreeMap<&'static str, Session>,
    /// The holder, deadline and delivery count of each locked offset.
    locks: BTreeMap<usize, (&'static str, Monotonic, u8)>,
    waiting: Vec<(Option<Ticket>, RuledOut)>,
}

/// The records of an acknowledgement, each with the delivery count that it rules out.
type RuledOut = Vec<(u64, u8)>;

struct Session {
    barrier: Ticket,
    era: usize,
    /// Where the worker's fetch has begun to read.
    read_from: Option<Offset>,
    /// The offsets that the worker believes it holds.
    held: Vec<usize>,
    last_acks: Vec<(usize, i8)>,
}

pub(super) fn offset(index: usize) -> Offset {
    Offset::new(index.try_into().unwrap()).unwrap()
}

fn index(offset: Offset) -> usize {
    offset.get().try_into().unwrap()
}

impl Leader {
    pub(super) fn new(id: u64, replica: Replica) -> Self {
        Self {
            id,
            partition: SharePartition::new(replica.epoch),
            replica,
            era: 0,
            unsent: None,
            call_count: 0,
            sent: None,
            sessions: BTreeMap::new(),
            locks: BTreeMap::new(),
            waiting: Vec::new(),
        }
    }

    /// Runs the timers, and returns the call to send. A leader without sessions opens nothing.
    pub(super) fn poll(&mut self, now: Monotonic, is_latest: bool) -> Option<(Call, Body)> {
        self.partition.expire(now, &LIMITS);
        self.locks.retain(|_, it| it.1 > now);
        (self.partition).set_log_start(now, offset(self.replica.start));
        if self
            .sent
            .take_if(|it| now.since(it.1) > CALL_TIMEOUT)
            .is_some()
        {
            self.partition.failed(Refusal::Unavailable);
        }
        let start = if is_latest {
            self.replica.entries.len()
        } else {
            self.replica.start
        };
        if let Some((end, store)) = self.partition.start_store() {
            self.unsent = Some((end, Body::Store(store)));
        } else if !self.sessions.is_empty()
            && let Some((end, open)) = self.partition.start_open(Some(offset(start)))
        {
            self.unsent = Some((end, Body::Open(open)));
        }
        let (_, body) = (self.unsent).take_if(|it| index(it.0) <= self.replica.durable)?;
        self.call_count += 1;
        self.sent = Some((self.call_count, now));
        Some((self.call_count, body))
    }

    /// Handles a response that the coordinator has sent in `era`.
    pub(super) fn respond(
        &mut self,
        now: Monotonic,
        (call, era): (Call, usize),
        result: Result<Option<Opened>, Refusal>,
        checks: &mut Checks,
    ) {
        // The call may have been given up, or the network may have repeated the response.
        if self.sent.take_if(|it| it.0 == call).is_none() {
            return;
        }
        let was_open = self.partition.is_open();
        match result {
            Ok(Some(opened)) => {
                let entries = &self.replica.entries;
                let end_of = |epoch| offset(entries.partition_point(|it| it.epoch <= epoch));
                let epoch_end = opened.snapshot.epoch().map(end_of);
                let is_cut = epoch_end.is_some_and(|it| it < opened.snapshot.end());
                assert!(!is_cut || checks.has_lost_records); // guarantee 6
                self.partition.opened(now, &opened, epoch_end);
            }
            Ok(None) => self.partition.stored(),
            Err(refusal) => self.partition.failed(refusal),
        }
        self.confirm(checks);
        if self.partition.is_open() != was_open {
            self.era = era;
            self.locks.clear();
        }
    }

    fn confirm(&mut self, checks: &mut Checks) {
        for (ticket, records) in std::mem::take(&mut self.waiting) {
            match ticket.map_or(Outcome::Stored, |it| self.partition.outcome(it)) {
                Outcome::Pending => self.waiting.push((ticket, records)),
                Outcome::Lost => {}
                Outcome::Stored => {
                    for (id, count) in records {
                        let confirmed = checks.eras[self.era].confirmed.entry(id).or_default();
                        confirmed.push((count, self.replica.epoch));
                    }
                }
            }
        }
    }

    /// Ends a fetch whose read began with the previous call, and begins the next.
    pub(super) fn fetch(&mut self, now: Monotonic, worker: &'static str, checks: &mut Checks) {
        let (partition, entries) = (&mut self.partition, &self.replica.entries);
        let session = self.sessions.entry(worker).or_insert_with(|| Session {
            barrier: partition.barrier(now),
            era: checks.era(),
            read_from: None,
            held: Vec::new(),
            last_acks: Vec::new(),
        });
        let gate = (session.barrier, u32::MAX);
        partition.set_log_start(now, offset(self.replica.start));
        let from = session
            .read_from
            .or_else(|| partition.next_offset(now, &LIMITS, gate));
        let start = from.map_or(0, index).min(entries.len());
        let end = entries.len().min(start + 8);
        let range = |start, end| OffsetRange {
            start: offset(start),
            end: offset(end),
        };
        let batch = |at: usize| Batch {
            offsets: range(at, at + 1),
            size: 1,
            is_skipped: entries[at].is_marker,
        };
        let batches: Vec<Batch> = (start..end).map(batch).collect();
        let read = Read {
            offsets: range(start, end),
            batches: &batches,
        };
        let mut want = Want {
            member: worker.into(),
            mode: AcquireMode::RecordLimit,
            records: 2,
            bytes: 100,
            is_empty: true,
        };
        for delivery in partition
            .acquire(now, &LIMITS, gate, &mut want, &read)
            .deliveries
        {
            assert!(session.era <= self.era, "a reset was missed"); // guarantee 5
            let era = &mut checks.eras[self.era];
            let delivered = index(delivery.offsets.start)..index(delivery.offsets.end);
            for (at, entry) in delivered.map(|it| (it, entries[it])) {
                era.delivered(entry, delivery.count, self.replica.epoch);
                let lock = (worker, now.after(LIMITS.lock_duration), delivery.count);
                assert_eq!(self.locks.insert(at, lock), None); // guarantee 2
                session.held.push(at);
            }
            let lower = self.replica.start..index(delivery.offsets.start);
            for at in lower.filter(|it| !self.locks.contains_key(it)) {
                era.passed(offset(at), entries[at]);
            }
        }
        session.read_from = partition.next_offset(now, &LIMITS, gate);
    }

    /// Acknowledges all that a worker believes it holds, or else repeats its last request.
    pub(super) fn acknowledge(
        &mut self,
        now: Monotonic,
        worker: &'static str,
        (rng, types): (&mut Rng, &[i8]),
        checks: &mut Checks,
    ) {
        let Some(session) = self.sessions.get_mut(worker) else {
            return;
        };
        if !session.held.is_empty() {
            session.held.sort_unstable();
            session.held.dedup();
            session.last_acks =
                (session.held.drain(..).map(|it| (it, rng.choose(types)))).collect();
        } else if session.last_acks.is_empty() || types.len() == 1 || rng.percent(70) {
            return;
        }
        let acks = session.last_acks.iter().map(|(at, kind)| Acknowledgement {
            first: offset(*at).get(),
            last: offset(*at).get(),
            types: std::slice::from_ref(kind),
        });
        let acks: Vec<_> = acks.collect();
        let Ok(ticket) = self.partition.acknowledge(now, &LIMITS, worker, &acks) else {
            return;
        };
        let mut records = Vec::new();
        for &(at, kind) in &session.last_acks {
            let id = self.replica.entries[at].id;
            // Without a lock, the offset is below the start offset.
            let lock = self.locks.remove(&at);
            match (kind, lock) {
                (RENEW, Some((holder, _, count))) => {
                    let deadline = now.after(LIMITS.lock_duration);
                    self.locks.insert(at, (holder, deadline, count));
                    session.held.push(at);
                }
                (RELEASE, Some((.., count))) => records.push((id, count)),
                (RENEW | RELEASE, None) => {}
                _ => {
                    records.push((id, u8::MAX));
                    checks.eras[self.era].settled.extend(lock.map(|_| id));
                }
            }
        }
        self.waiting.push((ticket, records));
        self.confirm(checks);
    }

    pub(super) fn end_session(&mut self, now: Monotonic, worker: &str) {
        self.sessions.remove(worker);
        self.partition.end_session(now, &LIMITS, worker);
        self.locks.retain(|_, it| it.0 != worker);
    }
}
