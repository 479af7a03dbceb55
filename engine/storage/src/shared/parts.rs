//! The parts that all tasks of a store share, and the operations that span several of them.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use runtime::{BlockingWork, Watch};
use types::{Monotonic, Offset, ShardId};

use super::cache::BatchCache;
use super::logs::Logs;
use super::queues::Queues;
use super::tails::Tails;
use super::writes::Writes;
use crate::config::{BackgroundRates, StoreOptions};
use crate::disk::{Layout, OpenFiles, ReadBuffers, SegmentFile, Space};
use crate::error::Offline;
use crate::index::IndexCache;
use crate::metrics::StoreMetrics;
use crate::mutants::{self, Mutant};
use crate::scheduling::{Class, Patience};
use crate::sizing::first_reserve_size;
use crate::state::{LogCore, TailSize};

/// The interval at which a task checks whether it still has to wait for the disk's budget.
const QUEUE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A read starts after this time even if that exceeds a limit, because its fetch would soon fail.
const READ_WAIT_MAX: Duration = Duration::from_secs(2);

/// The shard and the disk count as needed for this long after a client has used them.
const NEEDED_FOR: Duration = Duration::from_millis(200);

/// The state of a shard's store, except for its tasks and its journal.
pub(crate) struct Shared {
    pub(crate) layout: Layout,
    pub(crate) shard: ShardId,
    pub(crate) options: StoreOptions,
    pub(crate) counters: RefCell<StoreMetrics>,
    pub(crate) blocking_work: BlockingWork,
    pub(crate) files: OpenFiles,
    pub(crate) indexes: IndexCache,
    pub(crate) reads: ReadBuffers,
    pub(crate) space: Space,
    pub(crate) logs: Logs,
    pub(crate) tails: Tails,
    pub(crate) cache: BatchCache,
    /// The time of the last read that has returned batches.
    pub(crate) read_at: Cell<Option<Monotonic>>,
    pub(crate) queues: Queues,
    pub(crate) writes: Writes,
    /// Once set, these replace the rates that compaction and the scrubber were started with.
    pub(crate) rates: Watch<Option<BackgroundRates>>,
    status: Status,
}

/// Whether the store accepts work, and the signals for tasks that wait for that to change.
struct Status {
    offline: Watch<Option<Offline>>,
    /// A human-readable reason why the store is offline.
    reason: OnceCell<String>,
    is_closing: Cell<bool>,
    unblocked: Watch<u64>,
    faults: Watch<u64>,
}

/// A place in the queue of the disk's budget, which a cancelled task gives back.
struct Place<'a> {
    layout: &'a Layout,
    /// The class and the size of the piece, until it starts.
    waiting: Option<(Class, u64)>,
}

impl Place<'_> {
    fn keep(&mut self) {
        self.waiting = None;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some((class, size)) = self.waiting {
            self.layout.budget().cancel(class, size);
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("shard", &self.shard)
            .finish_non_exhaustive()
    }
}

impl Shared {
    pub(crate) fn new(
        layout: Layout,
        shard: ShardId,
        options: StoreOptions,
        blocking_work: BlockingWork,
    ) -> Self {
        layout.budget().configure(options.budget_settings());
        Self {
            counters: RefCell::default(),
            files: OpenFiles::new(options.open_files_max),
            indexes: IndexCache::new(options.index_cache_size_max),
            space: Space::new(
                layout.reserve(shard),
                first_reserve_size(&options),
                options.reserve_size,
            ),
            blocking_work,
            reads: ReadBuffers::new(options.read_buffers_max),
            logs: Logs::new(&options),
            tails: Tails::new(&options),
            cache: BatchCache::new(&options),
            read_at: Cell::new(None),
            queues: Queues::new(&options),
            writes: Writes::new(layout.clone()),
            rates: Watch::new(None),
            status: Status {
                offline: Watch::new(None),
                reason: OnceCell::new(),
                is_closing: Cell::new(false),
                unblocked: Watch::new(0),
                faults: Watch::new(0),
            },
            layout,
            shard,
            options,
        }
    }

    /// Fails if the store is offline.
    pub(crate) fn check_online(&self) -> Result<(), Offline> {
        self.status.offline.get().map_or(Ok(()), Err)
    }

    /// Waits until the store is offline, and returns the reason.
    pub(crate) async fn until_offline(&self) -> Offline {
        let why = self.status.offline.wait_until(Option::is_some).await;
        why.expect("a store never comes back online")
    }

    /// Returns a human-readable reason why the store is offline.
    pub(crate) fn offline_reason(&self) -> Option<String> {
        self.status.reason.get().cloned()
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
        let should_abort = || self.is_closing() || core.check_online().is_err();
        let done = self.space.retry_while_full(should_abort, work).await;
        done.map_err(|error| match core.check_online() {
            Err(why) => why,
            Ok(()) => self.fail_log(core, what, &error),
        })
    }

    /// Waits until the disk's budget allows a write of `size` bytes. A sync has size zero.
    pub(crate) async fn admit(&self, size: u64) {
        let keeps_waiting = |_| {
            // A long queue must not look like a hung disk.
            self.writes.record_direct_progress();
            true
        };
        self.admit_as(Class::Write, size, keeps_waiting).await;
    }

    /// Like [`Self::admit`], for a read that a request waits for.
    pub(crate) async fn admit_read(&self, size: u64) {
        self.admit_as(Class::Read, size, |waited| waited < READ_WAIT_MAX)
            .await;
    }

    /// Like [`Self::admit`], for work that no client waits for.
    pub(crate) async fn admit_background(&self, size: u64) {
        self.admit_as(Class::Background, size, |_| true).await;
    }

    async fn admit_as(&self, class: Class, size: u64, keeps_waiting: impl Fn(Duration) -> bool) {
        let now = runtime::now();
        let start = self.layout.budget().admit(now, class, size);
        if start <= now || self.is_closing() {
            return;
        }
        let mut place = Place {
            layout: &self.layout,
            waiting: Some((class, size)),
        };
        while start > runtime::now().after(QUEUE_CHECK_INTERVAL) {
            runtime::sleep(QUEUE_CHECK_INTERVAL).await;
            self.count(|counters| counters.bandwidth_wait_time += QUEUE_CHECK_INTERVAL);
            let is_stopping = self.is_closing() || self.check_online().is_err();
            let is_over = is_stopping || !keeps_waiting(runtime::now().since(now));
            if is_over || !self.layout.budget().limits_work() {
                return;
            }
        }
        let rest = start.since(runtime::now());
        runtime::sleep_until(start).await;
        place.keep();
        self.count(|counters| counters.bandwidth_wait_time += rest);
    }

    /// Runs a write of `size` bytes for which nobody waits, when it is its turn. A sync has size zero.
    pub(crate) async fn lazily<T>(&self, size: u64, work: impl Future<Output = T>) -> T {
        let turn = self.writes.lazy_turn.acquire(1).await;
        loop {
            let (now, patience) = (runtime::now(), self.patience());
            let admitted = self.layout.budget().admit_lazy(now, size, patience);
            let (Ok(until) | Err(until)) = admitted;
            if until > now {
                let pressed = self.writes.is_pressed.wait_until(|it| *it);
                runtime::race(pressed, runtime::sleep_until(until)).await;
            }
            if admitted.is_ok() {
                break;
            }
        }
        drop(turn);
        let began = runtime::now();
        let result = work.await;
        (self.layout.budget()).record_lazy_piece(runtime::now().since(began));
        result
    }

    /// Returns the size of a piece for [`Self::lazily`].
    pub(crate) fn lazy_piece_size(&self, size_max: u64) -> u64 {
        let patience = self.patience();
        (self.layout.budget()).lazy_piece_size(runtime::now(), size_max, patience)
    }

    /// Records how long the ring lets lazy work pause.
    pub(crate) fn set_ring_patience(&self, patience: Patience) {
        self.writes.ring_patience.set(patience);
        self.patience();
    }

    /// Returns how long lazy work may pause, and ends the current pause if it may not.
    pub(crate) fn patience(&self) -> Patience {
        let is_pressed =
            self.is_closing() || self.space.is_full() || mutants::is_on(Mutant::LazyWorkNotPaced);
        let patience = (self.writes.ring_patience.get()).min(self.tails.patience());
        let patience = if is_pressed { Patience::NONE } else { patience };
        if self.writes.is_pressed.get() != (patience == Patience::NONE) {
            self.writes.is_pressed.set(patience == Patience::NONE);
        }
        patience
    }

    /// Charges the disk's budget for an index or a snapshot. The next piece waits in its place.
    pub(crate) fn add_small_write(&self) {
        (self.layout.budget()).admit(runtime::now(), Class::Write, 0);
    }

    /// Charges the disk's budget for an unsynced write that starts at once.
    pub(crate) fn add_journal_write(&self, now: Monotonic, size: u64) {
        self.layout.budget().add_journal_write(now, size);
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
        self.status.reason.get_or_init(|| reason);
        self.status.offline.set(Some(why));
        for log in self.logs.all() {
            log.take_offline(why);
        }
        self.notify_fault();
        self.queues.wake_all();
        self.notify_unblocked();
        why
    }

    /// Rejects further appends and lets the tasks drain.
    pub(crate) fn begin_close(&self) {
        self.status.is_closing.set(true);
        for core in self.logs.all() {
            self.queues.hurry(&core);
        }
        self.patience();
        self.queues.wake_all();
        self.notify_unblocked();
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.status.is_closing.get()
    }

    /// Queues a log's next batch for a direct write.
    pub(crate) fn enqueue_direct(&self, core: &Rc<LogCore>) {
        let queued = std::mem::replace(&mut core.state.borrow_mut().direct.is_writing, true);
        if !queued {
            self.writes.begin_direct();
            let queue = if core.state.borrow().needs_sync() {
                &self.queues.direct_writes
            } else {
                &self.queues.unsynced_direct_writes
            };
            queue.push_sized(Rc::clone(core), core.state.borrow().unstaged_size());
        }
    }

    /// Ends a direct write, and queues the log so that the next round journals it.
    pub(crate) fn end_direct(&self, core: &Rc<LogCore>) {
        core.state.borrow_mut().direct.is_writing = false;
        self.writes.end_direct();
        self.queues.backlog.record(0);
        self.queues.join_pending(core, 0);
        if !self.writes.expects_direct_frames() {
            self.queues.backlog.hurry();
        }
    }

    /// Returns whether the store is closing and has nothing left to journal.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_closing() && self.queues.pending.is_empty() && !self.writes.has_direct()
    }

    /// Returns whether the tails have memory for another batch that is too large for the journal.
    pub(crate) fn has_direct_memory(&self) -> bool {
        self.tails.has_direct_memory(&self.cache)
    }

    /// Returns whether clients have lately read from this store, or used its disk from any shard.
    pub(crate) fn is_needed(&self) -> bool {
        let last = self.read_at.get().max(self.layout.budget().used_at());
        last.is_some_and(|at| runtime::now().since(at) < NEEDED_FOR)
    }

    /// Accounts for batches removed from a log's tail.
    pub(crate) fn release_tail(&self, size: TailSize) {
        self.tails.release(size);
        self.space.settle(size.debt);
        self.notify_unblocked();
    }

    /// Returns the time since which appends or their acknowledgements have been waiting for the disk.
    pub(crate) fn waiting_since(&self) -> Option<Monotonic> {
        let since = self
            .writes
            .waiting_since(&self.tails, &self.cache)
            .into_iter();
        since.chain(self.space.growing_since()).min()
    }

    /// Wakes the tasks that are waiting to retry an append.
    pub(crate) fn notify_unblocked(&self) {
        self.status.unblocked.update(|changes| *changes += 1);
    }

    /// Completes once an append that failed as busy may succeed.
    pub(crate) fn unblocked(&self) -> impl Future<Output = u64> {
        self.status.unblocked.changed()
    }

    pub(crate) fn notify_fault(&self) {
        self.status.faults.update(|count| *count += 1);
    }

    /// Completes once a log has a new fault, or the store goes offline.
    pub(crate) fn faults_changed(&self) -> impl Future<Output = u64> {
        self.status.faults.changed()
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut StoreMetrics)) {
        change(&mut self.counters.borrow_mut());
    }

    /// Opens an existing segment of a log.
    pub(crate) async fn open_segment(
        &self,
        core: &LogCore,
        segment: Offset,
    ) -> io::Result<Rc<SegmentFile>> {
        self.files.open(&self.layout, &core.id, segment).await
    }

    /// Drops the cached file and index of a segment.
    pub(crate) fn evict_segment(&self, core: &LogCore, segment: Offset) {
        self.files.evict(core.id.incarnation, Some(segment));
        self.indexes.remove(core.id.incarnation, segment);
    }
}
