//! The state that all tasks of a shard's store share: limits, work queues, open files and counters.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::rc::Rc;

use runtime::{BlockingWork, Receiver, Semaphore, Watch, oneshot};
use types::{ByteCount, Incarnation, Monotonic, ShardId};

use crate::config::StoreOptions;
use crate::error::Offline;
use crate::files::OpenFiles;
use crate::frame::Entry;
use crate::index::IndexCache;
use crate::layout::Layout;
use crate::log_core::{Control, LogCore};
use crate::log_counts::LogCounts;
use crate::metrics::Counters;
use crate::pace::{Backlog, LINGER_BYTES_MAX};
use crate::read_buffers::ReadBuffers;
use crate::space::Space;
use crate::tail::{Content, Recent, TailBatch, TailSize};
use crate::transactions::AbortedMemory;
use crate::write_path::{Pass, WritePath};

/// A log is written out once its tail reaches this size, because a large write costs little more
/// than a small one.
pub(crate) const WRITE_OUT_SIZE: u64 = 1024 * 1024;

/// The number of logs with idempotent producers that are loaded concurrently. Each load holds two
/// copies of the log's producers before they count towards the store's limit.
const PRODUCER_LOADS_MAX: u64 = 4;

/// The state of a shard's store, except for its tasks and its journal.
pub(crate) struct Shared {
    pub(crate) layout: Layout,
    pub(crate) shard: ShardId,
    pub(crate) options: StoreOptions,
    pub(crate) counters: Counters,
    pub(crate) files: OpenFiles,
    pub(crate) indexes: IndexCache,
    pub(crate) space: Space,
    /// The start time of the journal write in flight.
    pub(crate) writing_since: Cell<Option<Monotonic>>,
    write_path: RefCell<WritePath>,
    pub(crate) blocking_work: BlockingWork,
    pub(crate) reads: ReadBuffers,
    pub(crate) recent: RefCell<Recent>,
    producer_counts: RefCell<LogCounts>,
    pub(crate) aborted: AbortedMemory,
    /// Limits concurrent loads of logs with idempotent producers.
    pub(crate) producer_loads: Semaphore,
    /// One permit for each producer in a pending snapshot.
    pub(crate) snapshot_budget: Semaphore,
    /// Logs with data for the next round.
    pub(crate) pending: WorkQueue<Rc<LogCore>>,
    /// The amount of data waiting for the next round.
    pub(crate) backlog: Backlog,
    /// Logs to write out to their segments.
    pub(crate) write_outs: WorkQueue<Rc<LogCore>>,
    /// Logs whose next batch needs a direct write.
    pub(crate) direct_writes: WorkQueue<Rc<LogCore>>,
    /// The number of direct writes that are queued or in progress.
    direct_count: Cell<usize>,
    /// The last time that any direct write made progress.
    direct_moved_at: Cell<Monotonic>,
    /// Logs with a non-empty tail, ordered by the age of its first batch.
    oldest: RefCell<VecDeque<Rc<LogCore>>>,
    logs: RefCell<BTreeMap<Incarnation, Rc<LogCore>>>,
    tail_size: Cell<TailSize>,
    /// Changes whenever an append that failed as busy may succeed.
    pub(crate) unblocked: Watch<u64>,
    /// Changes whenever a log has a new fault, and when the store goes offline.
    pub(crate) faults: Watch<u64>,
    /// The number of files that compaction has created in this run.
    files_made: Cell<u32>,
    offline: RefCell<Option<(Offline, String)>>,
    /// Whether `offline` is set.
    is_offline: Watch<bool>,
    is_closing: Cell<bool>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("shard", &self.shard)
            .finish_non_exhaustive()
    }
}

impl Shared {
    /// Creates the state of a store that is offline from the start.
    pub(crate) fn new_offline(
        layout: Layout,
        shard: ShardId,
        options: StoreOptions,
        reason: String,
    ) -> Self {
        Self {
            offline: RefCell::new(Some((Offline::Failed, reason))),
            is_offline: Watch::new(true),
            // Offline logs never run blocking work.
            ..Self::new(layout, shard, options, BlockingWork::new())
        }
    }

    pub(crate) fn new(
        layout: Layout,
        shard: ShardId,
        options: StoreOptions,
        blocking_work: BlockingWork,
    ) -> Self {
        Self {
            counters: Counters::default(),
            files: OpenFiles::new(options.open_files_max),
            indexes: IndexCache::new(options.index_cache_size_max),
            space: Space::new(layout.reserve(shard), options.reserve_size),
            writing_since: Cell::new(None),
            write_path: RefCell::new(WritePath::new(options.write_path_window)),
            blocking_work,
            reads: ReadBuffers::new(options.read_buffers_max),
            recent: RefCell::default(),
            producer_counts: RefCell::default(),
            aborted: AbortedMemory::new(options.aborted_size_max),
            producer_loads: Semaphore::new(PRODUCER_LOADS_MAX),
            snapshot_budget: Semaphore::new(ByteCount::from(options.producers_max).0),
            pending: WorkQueue::new(),
            backlog: Backlog::new(),
            write_outs: WorkQueue::new(),
            direct_writes: WorkQueue::new(),
            direct_count: Cell::new(0),
            direct_moved_at: Cell::new(Monotonic::ZERO),
            oldest: RefCell::default(),
            logs: RefCell::default(),
            tail_size: Cell::default(),
            unblocked: Watch::new(0),
            faults: Watch::new(0),
            files_made: Cell::new(0),
            offline: RefCell::new(None),
            is_offline: Watch::new(false),
            is_closing: Cell::new(false),
            layout,
            shard,
            options,
        }
    }

    /// Adds a log. If the store is offline, the log goes offline too.
    pub(crate) fn add_log(&self, core: &Rc<LogCore>) {
        let known = self
            .logs
            .borrow_mut()
            .insert(core.id.incarnation, Rc::clone(core));
        assert!(known.is_none(), "an incarnation is never used twice");
        if let Err(why) = self.check_online() {
            core.take_offline(why);
        }
    }

    pub(crate) fn remove_log(&self, incarnation: Incarnation) -> Option<Rc<LogCore>> {
        self.producer_counts.borrow_mut().set(incarnation, 0);
        self.aborted.set_pending(incarnation, 0);
        self.logs.borrow_mut().remove(&incarnation)
    }

    pub(crate) fn log(&self, incarnation: Incarnation) -> Option<Rc<LogCore>> {
        self.logs.borrow().get(&incarnation).cloned()
    }

    /// Returns the logs in incarnation order.
    pub(crate) fn logs(&self) -> Vec<Rc<LogCore>> {
        self.logs.borrow().values().map(Rc::clone).collect()
    }

    pub(crate) fn log_count(&self) -> usize {
        self.logs.borrow().len()
    }

    /// Fails if the store is offline.
    pub(crate) fn check_online(&self) -> Result<(), Offline> {
        match &*self.offline.borrow() {
            Some((why, _)) => Err(*why),
            None => Ok(()),
        }
    }

    /// Waits until the store is offline, and returns the reason.
    pub(crate) async fn until_offline(&self) -> Offline {
        self.is_offline.wait_until(|&is_offline| is_offline).await;
        let why = self.check_online().err();
        why.expect("a store never comes back online")
    }

    /// Returns a human-readable reason why the store is offline.
    pub(crate) fn offline_reason(&self) -> Option<String> {
        let offline = self.offline.borrow();
        offline.as_ref().map(|(_, reason)| reason.clone())
    }

    /// Runs file operations for a log, and retries while the disk is full. Accepted batches are
    /// safe in the journal meanwhile.
    ///
    /// Fails if the log is offline. Any other error takes the log or the store offline, and so does
    /// a disk that is still full when the store closes.
    pub(crate) async fn retry_while_full<T>(
        &self,
        core: &LogCore,
        what: &str,
        work: impl AsyncFn() -> io::Result<T>,
    ) -> Result<T, Offline> {
        let done = self
            .space
            .retry_while_full(|| self.should_abort(core), work)
            .await;
        self.map_io_error(core, what, done)
    }

    /// Measures a write of `size` bytes of batches.
    pub(crate) fn measure_write(&self, pass: Pass, size: u64) -> MeasuredWrite<'_> {
        self.write_path.borrow_mut().begin(runtime::now());
        MeasuredWrite {
            path: &self.write_path,
            pass,
            size,
        }
    }

    /// Returns the size from which a log's pending batches are written directly to its segment.
    pub(crate) fn direct_size_min(&self) -> u64 {
        let path = self.write_path.borrow();
        path.direct_size_min(self.options.journal_file_size)
    }

    /// Returns whether to stop waiting for disk space for a log.
    fn should_abort(&self, core: &LogCore) -> bool {
        self.is_closing() || core.check_online().is_err()
    }

    fn map_io_error<T>(
        &self,
        core: &LogCore,
        what: &str,
        done: io::Result<T>,
    ) -> Result<T, Offline> {
        done.map_err(|error| match core.check_online() {
            Err(why) => why,
            Ok(()) => self.fail_log(core, what, &error),
        })
    }

    /// Takes the whole store offline after a failed write or sync, which is never retried.
    pub(crate) fn fail(&self, what: &str, error: &io::Error) -> Offline {
        self.take_offline(Offline::Failed, format!("{what}: {error}"))
    }

    /// Takes the whole store offline permanently.
    pub(crate) fn take_offline(&self, why: Offline, reason: String) -> Offline {
        if let Err(known) = self.check_online() {
            return known;
        }
        if why == Offline::Failed {
            let directory = self.layout.path().display();
            tracing::debug!(shard = %self.shard, %directory, reason, "the data directory is offline");
        }
        *self.offline.borrow_mut() = Some((why, reason));
        self.is_offline.set(true);
        for log in self.logs() {
            log.take_offline(why);
        }
        self.faults.update(|count| *count += 1);
        self.pending.wake();
        self.backlog.wake();
        self.write_outs.wake();
        self.direct_writes.wake();
        self.notify_unblocked();
        why
    }

    /// Rejects further appends and lets the tasks drain.
    pub(crate) fn begin_close(&self) {
        self.is_closing.set(true);
        self.pending.wake();
        self.backlog.wake();
        self.write_outs.wake();
        self.notify_unblocked();
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.get()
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

    /// Puts a control entry into the next round. The receiver completes when the entry is synced.
    pub(crate) fn enqueue_entry(&self, core: &Rc<LogCore>, entry: Entry) -> Receiver<()> {
        let (done, synced) = oneshot();
        let control = Control { entry, done };
        core.state.borrow_mut().controls.push_back(control);
        self.enqueue_pending(core, 0);
        synced
    }

    /// Queues a log's next batch for a direct write.
    pub(crate) fn enqueue_direct(&self, core: &Rc<LogCore>) {
        let queued = std::mem::replace(&mut core.state.borrow_mut().direct.is_writing, true);
        if !queued {
            if self.direct_count.replace(self.direct_count.get() + 1) == 0 {
                self.record_direct_progress();
            }
            self.direct_writes.push(Rc::clone(core));
        }
    }

    /// Ends a direct write, and queues the log so that the next round journals it.
    pub(crate) fn end_direct(&self, core: &Rc<LogCore>) {
        core.state.borrow_mut().direct.is_writing = false;
        self.direct_count.set(self.direct_count.get() - 1);
        self.record_direct_progress();
        let urgency = if self.expects_direct_frames() {
            0
        } else {
            LINGER_BYTES_MAX
        };
        self.enqueue_pending(core, urgency);
    }

    /// Returns whether a saturated disk is about to complete further direct writes. Their frames
    /// should share a round, because such a disk has few operations to spare.
    pub(crate) fn expects_direct_frames(&self) -> bool {
        self.direct_count.get() > 0 && self.write_path.borrow().is_lowered()
    }

    pub(crate) fn record_direct_progress(&self) {
        self.direct_moved_at.set(runtime::now());
    }

    /// Returns the time since which acknowledgements have been waiting for the disk without
    /// progress.
    pub(crate) fn waiting_since(&self) -> Option<Monotonic> {
        let direct = (self.direct_count.get() > 0).then(|| self.direct_moved_at.get());
        self.writing_since.get().into_iter().chain(direct).min()
    }

    /// Caches batches for readers after they leave the tail.
    pub(crate) fn keep_recent(&self, content: Content, run: Vec<TailBatch>) {
        let size_max = self.options.tail_size_max.0 / 4;
        self.recent.borrow_mut().push(content, run, size_max);
    }

    /// Returns whether the store is closing and has nothing left to journal.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_closing() && self.pending.is_empty() && self.direct_count.get() == 0
    }

    /// Returns whether the tails have memory for another batch that goes through the journal.
    pub(crate) fn has_tail_memory(&self) -> bool {
        self.tail_size.get().journalled_memory() < self.options.tail_size_max.0
    }

    /// Returns whether the tails have memory for another directly written batch.
    pub(crate) fn has_direct_memory(&self) -> bool {
        self.tail_size.get().direct < self.options.tail_size_max.0
    }

    /// Returns the total size of all tails, in bytes.
    pub(crate) fn tail_size(&self) -> u64 {
        self.tail_size.get().total()
    }

    /// Returns the memory of all tails and of the recent batches kept for readers.
    pub(crate) fn tail_memory(&self) -> u64 {
        self.tail_size.get().memory() + self.recent.borrow().memory()
    }

    /// Accounts for a batch added to a log's tail, and adds the log to `oldest` unless it is
    /// already `queued`.
    pub(crate) fn charge_tail(&self, core: &Rc<LogCore>, size: TailSize, queued: bool) {
        self.tail_size.set(self.tail_size.get().plus(size));
        if !queued {
            self.oldest.borrow_mut().push_back(Rc::clone(core));
        }
    }

    /// Accounts for batches removed from a log's tail.
    pub(crate) fn release_tail(&self, size: TailSize) {
        let left = self.tail_size.get().minus(size);
        self.tail_size
            .set(left.expect("no more is released than was charged"));
        self.notify_unblocked();
    }

    /// Returns a number for a compacted file that is unique across all runs.
    pub(crate) fn next_file_number(&self) -> u64 {
        self.files_made.set(self.files_made.get() + 1);
        u64::from(self.layout.run().generation) << 32 | u64::from(self.files_made.get())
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
        let logs = self.logs.borrow();
        if !logs.contains_key(&core.id.incarnation) {
            return;
        }
        // Whatever changes a log's aborted transactions also changes its producers.
        self.recount_aborted(core);
        let counts = &mut *self.producer_counts.borrow_mut();
        let count = core.state.borrow().evictable_producers();
        counts.set(core.id.incarnation, count);
        while counts.total() > self.options.producers_max {
            let largest = counts.largest().and_then(|log| logs.get(&log));
            let largest = largest.expect("every counted log exists");
            let state = &mut *largest.state.borrow_mut();
            state.evict_producer();
            counts.set(largest.id.incarnation, state.evictable_producers());
        }
    }

    /// Wakes the tasks that are waiting to retry an append.
    pub(crate) fn notify_unblocked(&self) {
        self.unblocked.update(|changes| *changes += 1);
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

    /// Once three quarters of the tail memory are in use, queues the logs with the oldest tails for
    /// write-out, a quarter of the memory at a time.
    ///
    /// This is called after each round, which makes more of the tails durable, and after each
    /// write-out, because all appends may be blocked by then.
    pub(crate) fn relieve_pressure(&self) {
        let spent_max = self.options.tail_size_max.0;
        if self.tail_size.get().journalled_memory() <= spent_max / 4 * 3
            || !self.write_outs.is_empty()
        {
            return;
        }
        let count = self.oldest.borrow().len();
        let mut queued_bytes = 0;
        for _ in 0..count {
            let Some(oldest) = self.oldest.borrow_mut().pop_front() else {
                return;
            };
            let (size, is_durable) = {
                let state = oldest.state.borrow();
                (state.tail.memory(), state.durable > state.written)
            };
            if is_durable {
                oldest.state.borrow_mut().queued.oldest = false;
                queued_bytes += size;
                self.enqueue_write_out(&oldest);
            } else if size > 0 {
                // The tail is not durable yet, but may be after the next round.
                self.oldest.borrow_mut().push_back(oldest);
            } else {
                oldest.state.borrow_mut().queued.oldest = false;
            }
            if queued_bytes >= spent_max / 4 {
                return;
            }
        }
    }

    /// Puts a log that still has a tail back into `oldest`.
    pub(crate) fn requeue_oldest(&self, core: &Rc<LogCore>) {
        let mut state = core.state.borrow_mut();
        if state.tail.size() > 0 && !state.queued.oldest {
            state.queued.oldest = true;
            self.oldest.borrow_mut().push_back(Rc::clone(core));
        }
    }
}

/// A write that is in flight.
pub(crate) struct MeasuredWrite<'a> {
    path: &'a RefCell<WritePath>,
    pass: Pass,
    size: u64,
}

impl MeasuredWrite<'_> {
    /// Records that the write has succeeded.
    pub(crate) fn finish(self) {
        let mut path = self.path.borrow_mut();
        path.add(runtime::now(), self.pass, self.size);
    }
}

impl Drop for MeasuredWrite<'_> {
    // A cancelled task may be dropped without a clock.
    fn drop(&mut self) {
        self.path.borrow_mut().end();
    }
}

/// A FIFO queue of logs that a task can wait on. It is bounded because callers add each log at most
/// once.
#[derive(Debug)]
pub(crate) struct WorkQueue<T> {
    items: RefCell<VecDeque<T>>,
    has_work: Watch<bool>,
}

impl<T> WorkQueue<T> {
    pub(crate) fn new() -> Self {
        Self {
            items: RefCell::default(),
            has_work: Watch::new(false),
        }
    }

    pub(crate) fn push(&self, item: T) {
        self.items.borrow_mut().push_back(item);
        self.wake();
    }

    pub(crate) fn push_front(&self, item: T) {
        self.items.borrow_mut().push_front(item);
        self.wake();
    }

    pub(crate) fn take(&self) -> Option<T> {
        let item = self.items.borrow_mut().pop_front();
        if item.is_none() && self.has_work.get() {
            self.has_work.set(false);
        }
        item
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
