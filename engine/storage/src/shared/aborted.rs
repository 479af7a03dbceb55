//! The memory that the logs of one store use for aborted transactions.
//!
//! A quarter caches the summaries that have a file. The rest is for *pending* transactions, which
//! are in no file yet. When it is used up, the log with the most closes its active segment.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use runtime::Watch;
use types::{ByteCount, Incarnation};

use super::log_counts::LogCounts;
use crate::transactions::{Aborted, Summaries, Summary};

/// The memory of a pending transaction: its entry, the spare capacity of its list, and its copy in
/// a snapshot that waits to be written.
const PENDING_SIZE: usize = 3 * size_of::<Aborted>();

#[derive(Debug)]
pub(crate) struct AbortedMemory {
    size_max: usize,
    pending: RefCell<LogCounts>,
    is_exceeded: Watch<bool>,
    /// The cached summaries, oldest first.
    cached: RefCell<VecDeque<Rc<Summary>>>,
    cached_size: Cell<usize>,
}

impl AbortedMemory {
    pub(crate) fn new(size_max: ByteCount) -> Self {
        Self {
            size_max: size_max.as_usize(),
            pending: RefCell::default(),
            is_exceeded: Watch::new(false),
            cached: RefCell::default(),
            cached_size: Cell::new(0),
        }
    }

    pub(crate) fn size(&self) -> ByteCount {
        ByteCount::from(self.pending.borrow().total() * PENDING_SIZE + self.cached_size.get())
    }

    /// Sets the number of a log's pending transactions.
    pub(crate) fn set_pending(&self, log: Incarnation, count: usize) {
        let pending = &mut *self.pending.borrow_mut();
        pending.set(log, count);
        let is_exceeded = pending.total() * PENDING_SIZE > self.size_max / 4 * 3;
        if is_exceeded != self.is_exceeded.get() {
            self.is_exceeded.set(is_exceeded);
        }
    }

    /// Waits until there are too many pending transactions, and returns the log with the most.
    pub(crate) async fn until_exceeded(&self) -> Option<Incarnation> {
        self.is_exceeded.wait_until(|&it| it).await;
        self.pending.borrow().largest()
    }

    /// Caches a log's summary that needs no write. The newest summary is kept even if it exceeds
    /// the limit, because every fetch from its segment would otherwise read it again.
    pub(crate) fn cache(&self, of_log: &mut Summaries, summary: Rc<Summary>) {
        let cached = &mut *self.cached.borrow_mut();
        let mut size = self.cached_size.get() + memory_of(&summary);
        while size > self.size_max / 4
            && let Some(oldest) = cached.pop_front()
        {
            size -= memory_of(&oldest);
        }
        self.cached_size.set(size);
        of_log.cache(&summary);
        cached.push_back(summary);
    }
}

fn memory_of(summary: &Summary) -> usize {
    // Twice the summary itself covers its reference counts and the entries that point to it.
    2 * size_of::<Summary>() + summary.aborted.capacity() * size_of::<Aborted>()
}
