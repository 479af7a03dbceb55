//! The queues through which logs reach the tasks of their store.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use runtime::{Watch, oneshot};
use types::ByteCount;

use super::backlog::Backlog;
use super::spool::Spool;
use crate::config::StoreOptions;
use crate::error::Offline;
use crate::format::Entry;
use crate::state::{Control, LogCore};

/// A log is written out once its tail reaches this size, because a large write costs little more
/// than a small one.
const WRITE_OUT_SIZE: u64 = 1024 * 1024;

/// Sizes count in steps of this, so that similar appends stay in order.
const SIZE_STEP: u64 = 512;

/// The logs that are waiting for a task. A log is in each queue at most once.
pub(crate) struct Queues {
    /// Logs with data for the next round (`journal/round.rs`).
    pub(crate) pending: WorkQueue,
    /// The amount of data waiting for the next round.
    pub(crate) backlog: Backlog,
    /// Logs whose batches are acknowledged before their sync (`spool/writer.rs`).
    pub(crate) spool: Spool,
    /// Logs to write out to their segments at once, and as the disk has time (`store.rs`).
    pub(crate) write_outs: WorkQueue,
    pub(crate) lazy_write_outs: WorkQueue,
    /// Logs whose next batch needs a direct write (`segment/direct.rs`). Unsynced logs have a queue of their
    /// own, because their producers are not held back by it.
    pub(crate) direct_writes: WorkQueue,
    pub(crate) unsynced_direct_writes: WorkQueue,
}

impl Queues {
    pub(super) fn new(options: &StoreOptions) -> Self {
        Self {
            pending: WorkQueue::new(),
            backlog: Backlog::new(),
            spool: Spool::new(options),
            write_outs: WorkQueue::new(),
            lazy_write_outs: WorkQueue::new(),
            direct_writes: WorkQueue::new(),
            unsynced_direct_writes: WorkQueue::new(),
        }
    }

    /// Wakes all tasks, so that they notice a change of the store's status.
    pub(super) fn wake_all(&self) {
        self.pending.wake();
        self.backlog.wake();
        self.spool.wake();
        self.write_outs.wake();
        self.lazy_write_outs.wake();
        self.direct_writes.wake();
        self.unsynced_direct_writes.wake();
    }

    /// Queues all batches of a log for the next rounds, for an append with `size` bytes.
    pub(crate) fn enqueue_pending(&self, core: &Rc<LogCore>, size: u64) {
        if size > 0 && core.state.borrow().direct.is_writing {
            // No round can take them before that write ends, which queues the log.
            return self.mark_due(core);
        }
        self.backlog.record(size);
        self.make_due(core, size);
    }

    pub(super) fn make_due(&self, core: &Rc<LogCore>, size: u64) {
        self.mark_due(core);
        self.join_pending(core, size);
    }

    fn mark_due(&self, core: &LogCore) {
        let state = &mut *core.state.borrow_mut();
        state.due_to = state.offsets.end();
        self.spool.stop_holding(state);
    }

    pub(super) fn join_pending(&self, core: &Rc<LogCore>, size: u64) {
        let queued = std::mem::replace(&mut core.state.borrow_mut().queued.pending, true);
        if !queued {
            let debt = self.pending.debt_of(core.state.borrow().queued.served_to);
            self.pending.push_sized(Rc::clone(core), debt + size);
        }
    }

    /// Queues a log to be written out to its segments at once.
    pub(crate) fn enqueue_write_out(&self, core: &Rc<LogCore>) {
        let queued = std::mem::replace(&mut core.state.borrow_mut().queued.write_out, true);
        if !queued {
            self.write_outs.push(Rc::clone(core));
        }
    }

    pub(super) fn enqueue_lazy_write_out(&self, core: &Rc<LogCore>) {
        let queued = std::mem::replace(&mut core.state.borrow_mut().queued.lazy_write_out, true);
        if !queued {
            self.lazy_write_outs.push(Rc::clone(core));
        }
    }

    /// Queues a log for write-out if its tail is large enough, has a completed direct write, or has
    /// `reserved_max` bytes from the reserve.
    pub(super) fn enqueue_by_size(&self, core: &Rc<LogCore>, reserved_max: u64) {
        let (is_urgent, is_large) = {
            let state = core.state.borrow();
            let is_writable = state.offsets.durable() > state.offsets.written();
            (
                state.direct.written.is_some()
                    || (is_writable && state.tail.reserved() >= reserved_max),
                is_writable && state.tail.size() >= WRITE_OUT_SIZE,
            )
        };
        if is_urgent {
            self.enqueue_write_out(core);
        } else if is_large {
            self.enqueue_lazy_write_out(core);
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
        {
            let state = &mut *core.state.borrow_mut();
            state.spooled.barriers += usize::from(entry.is_barrier());
            state.controls.push_back(Control { entry, done });
        }
        self.enqueue_pending(core, 0);
        let why = |_| core.check_online().err().unwrap_or(Offline::Closed);
        async move { synced.await.map_err(why) }
    }
}

/// A queue of logs that a task can wait on. Logs with a size are served as if all of them shared the task byte by
/// byte, so a small one goes ahead of large ones and none starves. The others are served in order.
#[derive(Debug)]
pub(crate) struct WorkQueue {
    /// The logs, in the order of the values of `served` at which they would be done.
    items: RefCell<VecDeque<(u64, Rc<LogCore>)>>,
    /// The bytes that a log would have received if it had always been waiting.
    served: Cell<u64>,
    has_work: Watch<bool>,
}

impl WorkQueue {
    fn new() -> Self {
        Self {
            items: RefCell::default(),
            served: Cell::new(0),
            has_work: Watch::new(false),
        }
    }

    pub(super) fn push(&self, item: Rc<LogCore>) {
        self.push_sized(item, 0);
    }

    pub(crate) fn push_sized(&self, item: Rc<LogCore>, size: u64) {
        let done_at = self.served.get() + size / SIZE_STEP * SIZE_STEP;
        {
            let items = &mut *self.items.borrow_mut();
            if items.back().is_none_or(|last| last.0 <= done_at) {
                items.push_back((done_at, item));
            } else {
                items.insert(items.partition_point(|it| it.0 <= done_at), (done_at, item));
            }
        }
        self.wake();
    }

    pub(crate) fn push_front(&self, item: Rc<LogCore>) {
        self.items.borrow_mut().push_front((0, item));
        self.wake();
    }

    /// Returns the value of `served` from which a log owes nothing, after a turn of `size` bytes. A turn may be much
    /// larger than the append with which the log joined the queue.
    pub(crate) fn charge(&self, served_to: u64, size: u64) -> u64 {
        served_to.max(self.served.get()) + size
    }

    pub(crate) fn debt_of(&self, served_to: u64) -> u64 {
        served_to.saturating_sub(self.served.get())
    }

    /// Records that the task has served `size` bytes while `waiting` logs were in the queue.
    pub(crate) fn record_served(&self, size: u64, waiting: usize) {
        let served = self.served.get();
        let next = self.items.borrow().iter().map(|it| it.0).find(|&it| it > 0);
        self.served.set(next.map_or(served + size, |next| {
            // A small append must still go ahead of the logs that are due, but not for ever.
            let share = size / ByteCount::from(waiting.max(1)).0;
            (served + share)
                .min(next.saturating_sub(SIZE_STEP))
                .max(served + 1)
        }));
    }

    /// Takes one of the first logs, if it is wanted.
    pub(crate) fn take_if(&self, is_wanted: impl Fn(&LogCore) -> bool) -> Option<Rc<LogCore>> {
        /// Small appends are near the front.
        const SEARCHED_MAX: usize = 64;
        let items = &mut *self.items.borrow_mut();
        let index = items
            .iter()
            .take(SEARCHED_MAX)
            .position(|it| is_wanted(&it.1))?;
        items.remove(index).map(|it| it.1)
    }

    pub(crate) fn take(&self) -> Option<Rc<LogCore>> {
        let item = self.items.borrow_mut().pop_front();
        if item.is_none() && self.has_work.get() {
            self.has_work.set(false);
        }
        item.map(|it| it.1)
    }

    pub(crate) fn len(&self) -> usize {
        self.items.borrow().len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.borrow().is_empty()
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
