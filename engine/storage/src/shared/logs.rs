//! The logs of a store, and the limits on producers and aborted transactions that they share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use runtime::Semaphore;
use types::{ByteCount, Incarnation, Offset, Principal, ProducerId};

use super::aborted::AbortedMemory;
use super::claims::Claims;
use super::log_counts::LogCounts;
use crate::config::StoreOptions;
use crate::producers::LOG_PRODUCERS_MAX;
use crate::state::LogCore;

/// The number of logs with idempotent producers that are loaded concurrently. Each load holds two
/// copies of the log's producers before they count towards the store's limit.
const PRODUCER_LOADS_MAX: u64 = 4;

/// The logs of a store. Only `store.rs` adds and removes them.
pub(crate) struct Logs {
    by_incarnation: RefCell<BTreeMap<Incarnation, Rc<LogCore>>>,
    producers_max: usize,
    producer_counts: RefCell<LogCounts>,
    claims: RefCell<Claims>,
    pub(crate) aborted: AbortedMemory,
    /// Limits concurrent loads of logs with idempotent producers.
    pub(crate) producer_loads: Semaphore,
    /// One permit for each producer in a pending snapshot.
    pub(crate) snapshot_budget: Semaphore,
}

impl Logs {
    pub(super) fn new(options: &StoreOptions) -> Self {
        Self {
            by_incarnation: RefCell::default(),
            producers_max: options.producers_max,
            producer_counts: RefCell::default(),
            claims: RefCell::default(),
            aborted: AbortedMemory::new(options.aborted_size_max),
            producer_loads: Semaphore::new(PRODUCER_LOADS_MAX),
            snapshot_budget: Semaphore::new(ByteCount::from(options.producers_max).0),
        }
    }

    pub(crate) fn add(&self, core: &Rc<LogCore>) {
        let mut logs = self.by_incarnation.borrow_mut();
        let known = logs.insert(core.id.incarnation, Rc::clone(core));
        assert!(known.is_none(), "an incarnation is never used twice");
    }

    pub(crate) fn remove(&self, incarnation: Incarnation) -> Option<Rc<LogCore>> {
        self.producer_counts.borrow_mut().set(incarnation, 0);
        self.claims.borrow_mut().remove_log(incarnation);
        self.aborted.set_pending(incarnation, 0);
        self.by_incarnation.borrow_mut().remove(&incarnation)
    }

    pub(crate) fn get(&self, incarnation: Incarnation) -> Option<Rc<LogCore>> {
        self.by_incarnation.borrow().get(&incarnation).cloned()
    }

    /// Returns the logs in incarnation order.
    pub(crate) fn all(&self) -> Vec<Rc<LogCore>> {
        self.by_incarnation
            .borrow()
            .values()
            .map(Rc::clone)
            .collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.by_incarnation.borrow().len()
    }

    /// Returns the number of producers across all logs.
    pub(crate) fn producer_count(&self) -> usize {
        self.producer_counts.borrow().total()
    }

    /// Updates the number of aborted transactions that a log has yet to write. An offline log
    /// cannot write any, and must not keep the others from doing so.
    pub(crate) fn recount_aborted(&self, core: &LogCore) {
        let count = match core.check_online() {
            Ok(()) => core.state.borrow().pending_aborted(),
            Err(_) => 0,
        };
        self.aborted.set_pending(core.id.incarnation, count);
    }

    /// Records the user of a producer that a log is about to add at `end`. If the log is full, the
    /// user with the most producers in it makes room.
    pub(crate) fn claim(&self, core: &LogCore, user: &Principal, id: ProducerId, end: Offset) {
        let (logs, log) = (self.by_incarnation.borrow(), core.id.incarnation);
        if !logs.contains_key(&log) {
            return;
        }
        let claims = &mut *self.claims.borrow_mut();
        // Claims outlast the producers that expire, so they need a limit of their own.
        if claims.total() >= self.producers_max + self.producers_max.div_ceil(4)
            && let Some((user, log)) = claims.largest(0)
            && let Some(other) = logs.get(&log)
        {
            claims.pop(&user, log, &other.state.borrow().producers);
        }
        let state = &mut *core.state.borrow_mut();
        while state.producers.count() >= LOG_PRODUCERS_MAX
            && let Some(user) = claims.largest_in(log, state.producers.count())
        {
            if let Some(id) = claims.pop(&user, log, &state.producers) {
                state.evict(id);
            }
        }
        claims.add(user, log, (end, id));
    }

    /// Updates a log's producer count. While the store is over its limit, the user with the most
    /// producers loses the least recently active one, in the log in which it has the most.
    ///
    /// A client that floods logs with producer IDs therefore evicts its own, and affects other users
    /// or logs only if they have at least as many (decision 0019).
    pub(crate) fn recount_producers(&self, core: &LogCore) {
        let logs = self.by_incarnation.borrow();
        if !logs.contains_key(&core.id.incarnation) {
            return;
        }
        // Whatever changes a log's aborted transactions also changes its producers.
        self.recount_aborted(core);
        let counts = &mut *self.producer_counts.borrow_mut();
        let count = core.state.borrow().evictable_producers();
        counts.set(core.id.incarnation, count);
        while counts.total() > self.producers_max {
            let claims = &mut *self.claims.borrow_mut();
            let (user, log) = claims.largest(counts.total()).unzip();
            let largest = log
                .or_else(|| counts.largest())
                .and_then(|log| logs.get(&log));
            let largest = largest.expect("every counted log exists");
            let state = &mut *largest.state.borrow_mut();
            match user.map(|it| claims.pop(&it, largest.id.incarnation, &state.producers)) {
                Some(Some(id)) => {
                    state.evict(id);
                    // The log has more markers than producers.
                    if state.evictable_producers() > state.producers.evictable() {
                        state.evict_producer();
                    }
                }
                Some(None) => {}
                None => state.evict_producer(),
            }
            counts.set(largest.id.incarnation, state.evictable_producers());
        }
    }
}
