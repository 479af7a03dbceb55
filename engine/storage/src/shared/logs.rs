//! The logs of a store, and the limits on producers and aborted transactions that they share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use runtime::Semaphore;
use types::{ByteCount, Incarnation};

use super::aborted::AbortedMemory;
use super::log_counts::LogCounts;
use crate::config::StoreOptions;
use crate::state::LogCore;

/// The number of logs with idempotent producers that are loaded concurrently. Each load holds two
/// copies of the log's producers before they count towards the store's limit.
const PRODUCER_LOADS_MAX: u64 = 4;

/// The logs of a store. Only `store.rs` adds and removes them.
pub(crate) struct Logs {
    by_incarnation: RefCell<BTreeMap<Incarnation, Rc<LogCore>>>,
    producers_max: usize,
    producer_counts: RefCell<LogCounts>,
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

    /// Updates a log's producer count. While the store is over its limit, the log with the most
    /// producers evicts its least recently active one.
    ///
    /// A client that floods a log with producer IDs therefore evicts its own, and affects other
    /// logs only if they have at least as many (decision 0019).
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
            let largest = counts.largest().and_then(|log| logs.get(&log));
            let largest = largest.expect("every counted log exists");
            let state = &mut *largest.state.borrow_mut();
            state.evict_producer();
            counts.set(largest.id.incarnation, state.evictable_producers());
        }
    }
}
