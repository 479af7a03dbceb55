//! The queues through which logs reach the tasks of their store.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use runtime::{Watch, oneshot};

use super::backlog::Backlog;
use crate::error::Offline;
use crate::format::Entry;
use crate::state::{Control, LogCore};

/// A log is written out once its tail reaches this size, because a large write costs little more
/// than a small one.
const WRITE_OUT_SIZE: u64 = 1024 * 1024;

/// The logs that are waiting for a task. A log is in each queue at most once.
pub(crate) struct Queues {
    /// Logs with data for the next round (`journal/round.rs`).
    pub(crate) pending: WorkQueue,
    /// The amount of data waiting for the next round.
    pub(crate) backlog: Backlog,
    /// Logs to write out to their segments (`store.rs`).
    pub(crate) write_outs: WorkQueue,
    /// Logs whose next batch needs a direct write (`segment/direct.rs`).
    pub(crate) direct_writes: WorkQueue,
}

impl Queues {
    pub(super) fn new() -> Self {
        Self {
            pending: WorkQueue::new(),
            backlog: Backlog::new(),
            write_outs: WorkQueue::new(),
            direct_writes: WorkQueue::new(),
        }
    }

    /// Queues a log for the next round, with `size` more bytes.
    pub(crate) fn enqueue_pending(&self, core: &Rc<LogCore>, size: u64) {
        self.backlog.record(size);
        let queued = std::mem::replace(&mut core.state.borrow_mut().queued.pending, true);
        if !queued {
            self.pending.push(Rc::clone(core));
        }
    }

    /// Queues a log to be written out to its segments.
    pub(crate) fn enqueue_write_out(&self, core: &Rc<LogCore>) {
        let queued = std::mem::replace(&mut core.state.borrow_mut().queued.write_out, true);
        if !queued {
            self.write_outs.push(Rc::clone(core));
        }
    }

    /// Queues a log for write-out if its tail is large enough or has a completed direct write.
    pub(crate) fn enqueue_by_size(&self, core: &Rc<LogCore>) {
        let is_due = {
            let state = core.state.borrow();
            state.tail.size() >= WRITE_OUT_SIZE || state.direct.written.is_some()
        };
        if is_due {
            self.enqueue_write_out(core);
        }
    }

    /// Puts a control entry into the next round. The entry is journaled even if the result is
    /// dropped. Awaiting it waits for the sync, and fails if the log goes offline first.
    pub(crate) fn enqueue_entry(
        &self,
        core: &Rc<LogCore>,
        entry: Entry,
    ) -> impl Future<Output = Result<(), Offline>> {
        let (done, synced) = oneshot();
        let control = Control { entry, done };
        core.state.borrow_mut().controls.push_back(control);
        self.enqueue_pending(core, 0);
        let why = |_| core.check_online().err().unwrap_or(Offline::Closed);
        async move { synced.await.map_err(why) }
    }
}

/// A FIFO queue of logs that a task can wait on.
#[derive(Debug)]
pub(crate) struct WorkQueue {
    items: RefCell<VecDeque<Rc<LogCore>>>,
    has_work: Watch<bool>,
}

impl WorkQueue {
    fn new() -> Self {
        Self {
            items: RefCell::default(),
            has_work: Watch::new(false),
        }
    }

    pub(super) fn push(&self, item: Rc<LogCore>) {
        self.items.borrow_mut().push_back(item);
        self.wake();
    }

    pub(crate) fn push_front(&self, item: Rc<LogCore>) {
        self.items.borrow_mut().push_front(item);
        self.wake();
    }

    pub(crate) fn take(&self) -> Option<Rc<LogCore>> {
        let item = self.items.borrow_mut().pop_front();
        if item.is_none() && self.has_work.get() {
            self.has_work.set(false);
        }
        item
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.borrow().is_empty()
    }

    /// Returns whether any of the logs has work that waits for a sync.
    pub(crate) fn needs_sync(&self) -> bool {
        self.items.borrow().iter().any(|core| {
            let state = core.state.borrow();
            state.needs_sync() || !state.controls.is_empty()
        })
    }

    /// Waits until the queue has an item or [`WorkQueue::wake`] is called.
    pub(crate) async fn wait(&self) {
        if self.is_empty() {
            self.has_work.set(false);
            self.has_work.wait_until(|has_work| *has_work).await;
        }
    }

    /// Wakes the waiters, so that they recheck their conditions.
    pub(crate) fn wake(&self) {
        if !self.has_work.get() {
            self.has_work.set(true);
        }
    }
}
