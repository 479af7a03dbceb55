//! Divides one limit of a disk among the journal, other writes, reads and background work.
//!
//! Journal writes never wait here. Each piece of other work gets a start time. No start depends on
//! the end of another operation, so one that hangs blocks nothing.

use std::time::Duration;

use types::Monotonic;

use super::limits::earlier;
use crate::mutants::{self, Mutant};

/// Unused time is kept for this long, so that a writer can make up for its syncs.
const BURST_TIME: Duration = Duration::from_millis(5);

/// Unless the queue is longer, its pieces make up for at most this much of more urgent work.
const DEBT_MAX: Duration = Duration::from_millis(200);

/// A piece pays for at most this many times its cost in more urgent work. The journal thus leaves a
/// quarter of the limit, which it needs for its own checkpoints. Clients leave a quarter of the rest,
/// and their writes leave a quarter of that to their reads.
const DEBT_FACTOR: u32 = 3;

/// The urgency of work other than the journal's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// A producer waits for it, or will once the tails or the journal are full.
    Write,
    /// A consumer or follower waits for it.
    Read,
    /// Compaction and the scrubber.
    Background,
}

/// The schedule of one limit. A cost is the time that an operation takes at that limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bucket {
    writes: Queue,
    reads: Queue,
    background: Queue,
}

impl Bucket {
    /// Returns the time at which a piece may start.
    pub(super) fn admit(&mut self, now: Monotonic, class: Class, cost: Duration) -> Monotonic {
        match class {
            Class::Write => self.reads.owe(now, cost, |it| &mut it.peer_debt),
            Class::Read => self.writes.owe(now, cost, |it| &mut it.peer_debt),
            Class::Background => {
                self.writes.owe(now, cost, |it| &mut it.class_debt);
                self.reads.owe(now, cost, |it| &mut it.class_debt);
            }
        }
        if class != Class::Background {
            self.background.owe(now, cost, |it| &mut it.class_debt);
        }
        let yielded_max = |cost: Duration, is_first: bool| {
            if is_first {
                cost / DEBT_FACTOR
            } else {
                cost * DEBT_FACTOR
            }
        };
        let own = self.queue(class);
        own.settle(now);
        let start = own.free_at.max(now);
        let cost = cost + pay(&mut own.peer_debt, yielded_max(cost, class == Class::Write));
        let cost = cost
            + pay(
                &mut own.class_debt,
                yielded_max(cost, class != Class::Background),
            );
        let cost = cost + pay(&mut own.journal_debt, cost * DEBT_FACTOR);
        own.free_at = own.free_at.after(cost);
        if mutants::is_on(Mutant::LongQueueExceedsLimit) {
            own.free_at = own.free_at.min(now.after(DEBT_MAX));
        }
        start
    }

    /// Takes back the cost of a piece that no longer waits, so that only waiting tasks form the queue.
    pub(super) fn cancel(&mut self, class: Class, cost: Duration) {
        let own = self.queue(class);
        own.free_at = earlier(own.free_at, cost);
    }

    pub(super) fn add_journal_write(&mut self, now: Monotonic, cost: Duration) {
        for queue in [&mut self.writes, &mut self.reads, &mut self.background] {
            queue.owe(now, cost, |it| &mut it.journal_debt);
        }
    }

    fn queue(&mut self, class: Class) -> &mut Queue {
        match class {
            Class::Write => &mut self.writes,
            Class::Read => &mut self.reads,
            Class::Background => &mut self.background,
        }
    }
}

/// The pieces of one class, which start in order of arrival.
#[derive(Clone, Copy, Debug, Default)]
struct Queue {
    /// The time up to which the limit has been given away.
    free_at: Monotonic,
    /// The journal's use of the disk that has not been charged to a piece yet.
    journal_debt: Duration,
    /// The same between clients and background work, and between reads and writes.
    class_debt: Duration,
    peer_debt: Duration,
}

impl Queue {
    fn owe(&mut self, now: Monotonic, cost: Duration, debt: fn(&mut Self) -> &mut Duration) {
        self.settle(now);
        let debt_max = DEBT_MAX.max(self.free_at.since(now));
        let debt = debt(self);
        *debt = (*debt + cost).min(debt_max);
    }

    /// Pays the debts from the time that no piece has used.
    fn settle(&mut self, now: Monotonic) {
        for debt in [
            &mut self.journal_debt,
            &mut self.class_debt,
            &mut self.peer_debt,
        ] {
            self.free_at = self.free_at.after(pay(debt, now.since(self.free_at)));
        }
        self.free_at = self.free_at.max(earlier(now, BURST_TIME));
    }
}

fn pay(debt: &mut Duration, most: Duration) -> Duration {
    let paid = most.min(*debt);
    *debt -= paid;
    paid
}
