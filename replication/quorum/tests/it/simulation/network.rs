//! The simulated clock (in microseconds), the event queue, and a network that drops and delays
//! messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorum::WriteId;
use types::VoterId;

use rng::Rng;

pub(crate) const MILLISECOND: u64 = 1_000;
pub(crate) const SECOND: u64 = 1_000_000;

pub(crate) enum Event {
    Deliver {
        from: VoterId,
        to: VoterId,
        message: Vec<u8>,
    },
    /// Carries the node's generation, so that the timers of a dead process are ignored.
    Tick(VoterId, u32),
    Synced(VoterId, u32, usize, WriteId),
    Start(VoterId),
    /// The first member learns that the second member's host refuses connections.
    Refused(VoterId, VoterId),
    Clients,
    Operator,
    Faults,
}

pub(crate) struct Network {
    pub(crate) now: u64,
    sequence: u64,
    events: BTreeMap<(u64, u64), Event>,
    pub(crate) rng: Rng,
    /// The links that drop all messages, as pairs of sender and receiver.
    pub(crate) blocked: BTreeSet<(VoterId, VoterId)>,
    pub(crate) loss_percent: u64,
    /// The range of sync latencies.
    pub(crate) sync: Range<u64>,
}

pub(crate) const FAST_SYNC: Range<u64> = 500..5 * MILLISECOND;

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now: 0,
            sequence: 0,
            events: BTreeMap::new(),
            rng: Rng::new(seed),
            blocked: BTreeSet::new(),
            loss_percent: 0,
            sync: FAST_SYNC,
        }
    }

    pub(crate) fn at(&mut self, time: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((time, self.sequence), event);
    }

    pub(crate) fn after(&mut self, delay: u64, event: Event) {
        self.at(self.now + delay, event);
    }

    /// Advances the clock to the next event and returns it. Stops at `end` if no event is due by
    /// then.
    pub(crate) fn next(&mut self, end: u64) -> Option<Event> {
        let first = self.events.first_entry();
        let Some(first) = first.filter(|first| first.key().0 <= end) else {
            self.now = end;
            return None;
        };
        let ((time, _), event) = first.remove_entry();
        self.now = time;
        Some(event)
    }

    pub(crate) fn send(&mut self, from: VoterId, to: VoterId, message: Vec<u8>) {
        if self.blocked.contains(&(from, to)) || self.rng.percent(self.loss_percent) {
            return;
        }
        let delay = self.rng.within(100..2 * MILLISECOND);
        if self.loss_percent > 0 && self.rng.percent(5) {
            let message = message.clone();
            self.after(10 * delay, Event::Deliver { from, to, message });
        }
        self.after(delay, Event::Deliver { from, to, message });
    }

    /// Ends all faults and cancels the scheduled ones.
    pub(crate) fn heal(&mut self) {
        let is_fault = |event: &Event| matches!(event, Event::Faults | Event::Operator);
        self.events.retain(|_, event| !is_fault(event));
        self.blocked.clear();
        self.loss_percent = 0;
        self.sync = FAST_SYNC;
    }
}
