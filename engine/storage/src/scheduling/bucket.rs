//! Divides one limit of a disk among the journal, clients and background work.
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
/// quarter of the limit, which it needs for its own checkpoints. Clients leave a quarter of the rest.
const DEBT_FACTOR: u32 = 3;

/// The urgency of work other than the journal's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// A client or follower waits for it, or will once the tails or the journal are full.
    Foreground,
    /// Compaction and the scrubber.
    Background,
}

/// The schedule of one limit. A cost is the time that an operation takes at that limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bucket {
    foreground: Queue,
    background: Queue,
}

impl Bucket {
    /// Returns the time at which a piece may start.
    pub(super) fn admit(&mut self, now: Monotonic, class: Class, cost: Duration) -> Monotonic {
        let (own, other, yielded_max) = match class {
            Class::Foreground => (
                &mut self.foreground,
                &mut self.background,
                cost / DEBT_FACTOR,
            ),
            Class::Background => (
                &mut self.background,
                &mut self.foreground,
                cost * DEBT_FACTOR,
            ),
        };
        other.settle(now);
        other.class_debt = (other.class_debt + cost).min(other.debt_max(now));
        own.settle(now);
        let start = own.free_at.max(now);
        let cost = cost + pay(&mut own.class_debt, yielded_max);
        let cost = cost + pay(&mut own.journal_debt, cost * DEBT_FACTOR);
        own.free_at = own.free_at.after(cost);
        if mutants::is_on(Mutant::LongQueueExceedsLimit) {
            own.free_at = own.free_at.min(now.after(DEBT_MAX));
        }
        start
    }

    /// Takes back the cost of a piece that no longer waits, so that only waiting tasks form the queue.
    pub(super) fn cancel(&mut self, class: Class, cost: Duration) {
        let own = match class {
            Class::Foreground => &mut self.foreground,
            Class::Background => &mut self.background,
        };
        own.free_at = earlier(own.free_at, cost);
    }

    pub(super) fn add_journal_write(&mut self, now: Monotonic, cost: Duration) {
        for queue in [&mut self.foreground, &mut self.background] {
            queue.settle(now);
            queue.journal_debt = (queue.journal_debt + cost).min(queue.debt_max(now));
        }
    }
}

/// The pieces of one class, which start in order of arrival.
#[derive(Clone, Copy, Debug, Default)]
struct Queue {
    /// The time up to which the limit has been given away.
    free_at: Monotonic,
    /// What the journal and the other class have used, and no piece has paid for yet.
    journal_debt: Duration,
    class_debt: Duration,
}

impl Queue {
    fn debt_max(&self, now: Monotonic) -> Duration {
        DEBT_MAX.max(self.free_at.since(now))
    }

    /// Pays the debts from the time that no piece has used.
    fn settle(&mut self, now: Monotonic) {
        for debt in [&mut self.journal_debt, &mut self.class_debt] {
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
