//! One shard's store: its logs, its journal, and the tasks that serve them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::{BlockingWork, Queue, Task, Walk};
use types::{ByteCount, CollectMap, Incarnation, ShardId};

use crate::config::{BackgroundRates, LogConfig, StoreOptions};
use crate::disk::{Layout, check_disk, fs};
use crate::error::{Error, Offline, ReadError};
use crate::format::LogEnd;
use crate::journal::{
    Journal, checkpoint_logs, close_journal, fail_journal, has_failed_before_checkpoint, head_size,
    run_checkpoints, run_erasures, run_growth, run_rounds, watch_pauses,
};
use crate::log::{Log, limit_aborted, load};
use crate::log_id::LogId;
use crate::metrics::{CompactionMetrics, StoreMetrics};
use crate::recovery;
use crate::recovery::{Replayed, with_reserves};
use crate::segment::{self, Haste};
use crate::shared::{Shared, WHOLE_LOG, health};
use crate::spool::{remove_spool, run_spool};
use crate::state::{LogCore, SegmentPosition};

/// The number of logs that are written out concurrently for each [`Haste`], in addition to those of a checkpoint.
const WRITE_OUT_TASKS: usize = 4;

#[derive(Clone, Copy, Debug)]
pub struct OpenLog {
    pub id: LogId,
    pub config: LogConfig,
    /// The end found by replay, or `None` if the log is in no journal and therefore empty.
    pub end: Option<LogEnd>,
}

/// One shard's logs and their journal. Cheap to clone.
///
/// Dropping the last clone cancels its tasks, as a crash would. Use [`ShardStore::close`] for a
/// clean shutdown.
#[derive(Clone)]
pub struct ShardStore(Rc<Inner>);

struct Inner {
    shared: Rc<Shared>,
    /// `None` if the store has been offline from the start.
    journal: Option<Rc<Journal>>,
    logs: RefCell<BTreeMap<Incarnation, Rc<Log>>>,
    rounds: RefCell<Option<Task<Result<(), Offline>>>>,
    /// The tasks that end by themselves when the store closes, because their writes must not be cancelled.
    writers: RefCell<Vec<Task<()>>>,
    tasks: RefCell<Vec<Task<()>>>,
}

impl fmt::Debug for ShardStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ShardStore")
            .field(&self.0.shared.shard)
            .finish()
    }
}

impl ShardStore {
    /// Opens a shard's store with all its logs. Every journal must have been replayed first.
    ///
    /// No log is read. The first head of the new journal records the end of each log, and until it
    /// is written the `ends` file does ([`crate::DataDir::persist_ends`]). Large batches are
    /// decompressed through `blocking_work`, which all stores of a shard share.
    pub async fn open(
        layout: &Layout,
        id: ShardId,
        options: StoreOptions,
        logs: Vec<OpenLog>,
        blocking_work: BlockingWork,
    ) -> Result<Self, Error> {
        runtime::isolate_directory(layout.path());
        let directory = layout.journal(id);
        let create = async || fs::create_dir_all(&directory).await;
        with_reserves(layout.path(), create).await?;
        // A run that was killed may have left directory entries that are not durable yet.
        fs::sync_dir(&directory).await?;
        let shared = Rc::new(Shared::new(layout.clone(), id, options, blocking_work));
        let handles = add_logs(&shared, logs);
        let is_space_short = recovery::is_space_short(&shared).await;
        let journal = Rc::new(Box::pin(recovery::open_ring(&shared, is_space_short)).await?);
        let store = Self::new(shared, Some(Rc::clone(&journal)), handles);
        store.start_tasks(&journal, is_space_short);
        Ok(store)
    }

    /// Takes over the reserve of disk space, which the start of the node may use until then. Call this
    /// once the start has written its last file. Otherwise the first append does it.
    pub async fn claim_reserve(&self) {
        let shared = &self.0.shared;
        runtime::race(shared.space.claim(), shared.until_offline()).await;
    }

    /// Creates the store for an unusable data directory, with all its logs offline. Nothing is read
    /// or written at `path`.
    pub fn new_offline(
        path: &Path,
        id: ShardId,
        options: StoreOptions,
        logs: Vec<OpenLog>,
        reason: String,
    ) -> Self {
        let layout = Layout::new(path.to_path_buf(), 0);
        // Offline logs never run blocking work.
        let shared = Rc::new(Shared::new(layout, id, options, BlockingWork::new()));
        shared.take_offline(Offline::Failed, reason);
        let handles = add_logs(&shared, logs);
        Self::new(shared, None, handles)
    }

    fn new(
        shared: Rc<Shared>,
        journal: Option<Rc<Journal>>,
        logs: BTreeMap<Incarnation, Rc<Log>>,
    ) -> Self {
        Self(Rc::new(Inner {
            rounds: RefCell::new(None),
            writers: RefCell::new(Vec::new()),
            tasks: RefCell::new(Vec::new()),
            logs: RefCell::new(logs),
            shared,
            journal,
        }))
    }

    /// Records the damage that replay has left in this store's logs, which starts their repair.
    pub fn report_damage(&self, replayed: &Replayed) {
        for &(incarnation, SegmentPosition { segment, position }) in &replayed.unreadable {
            if let Some(log) = self.log(incarnation) {
                log.record_error(ReadError::Corrupt { segment, position });
            }
        }
    }

    /// Returns one of the shard's logs.
    pub fn log(&self, incarnation: Incarnation) -> Option<Rc<Log>> {
        self.0.logs.borrow().get(&incarnation).map(Rc::clone)
    }

    pub(crate) fn logs(&self) -> Vec<Rc<Log>> {
        self.0.logs.borrow().values().map(Rc::clone).collect()
    }

    pub(crate) fn walk(&self) -> Walk<'_, Incarnation, Rc<Log>> {
        Walk::new(&self.0.logs)
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// Updates the compaction metrics.
    pub(crate) fn count_compaction(&self, change: impl FnOnce(&mut CompactionMetrics)) {
        self.0
            .shared
            .count(|counters| change(&mut counters.compaction));
    }

    /// Creates an empty log without any I/O. Its files are created by its first write-out. If the
    /// store is offline, so is the log.
    ///
    /// Panics if the incarnation is already in use.
    pub fn create_log(&self, id: LogId, config: LogConfig) -> Rc<Log> {
        let end = LogEnd::empty(id.incarnation);
        let log = add_log(&self.0.shared, id, config, end);
        self.0
            .logs
            .borrow_mut()
            .insert(id.incarnation, Rc::clone(&log));
        log
    }

    /// Deletes a log and its files. The deletion must already be durable in the metadata.
    ///
    /// The log's waiters fail with [`Offline::Removed`]. After an I/O error, the remaining files
    /// are removed at the next start.
    pub async fn remove_log(&self, incarnation: Incarnation) -> Result<(), Error> {
        let shared = &self.0.shared;
        self.0.logs.borrow_mut().remove(&incarnation);
        let Some(core) = shared.logs.remove(incarnation) else {
            return Ok(());
        };
        core.take_offline(Offline::Removed);
        shared.queues.spool.settle(&core);
        shared.space.set_table_size(head_size(shared.logs.count()));
        // Wait for operations in progress, so that none of them recreates a file.
        let segments_lock = core.locks.replace_segments().await;
        let loading = core.locks.loading().await;
        let io = core.locks.io().await;
        let syncing = core.locks.syncing().await;
        let released = core.state.borrow_mut().tail.truncate(types::Offset::ZERO);
        shared.release_tail(released);
        shared.cache.forget(&core, WHOLE_LOG);
        shared.space.settle(core.offline_debt.take());
        shared.files.evict(incarnation, None);
        shared.indexes.remove_all(incarnation);
        drop((io, segments_lock, syncing, loading));
        let Some(journal) = &self.0.journal else {
            return Ok(());
        };
        if core.has_kept_frames.get() {
            journal.notify_changed();
        }
        let directory = shared.layout.log(&core.id);
        if !fs::exists(&directory).await? {
            return Ok(());
        }
        let remove = async || runtime::remove_dir_all(&directory).await;
        let removed = shared.space.try_with_reserve(remove).await;
        removed.map_err(Error::io("removal", &directory))?;
        let logs = shared.layout.logs();
        fs::sync_dir(&logs).await
    }

    /// Checkpoints all logs, so that the next start has nothing to replay.
    ///
    /// Appends are rejected from the start of this call, and those already accepted become durable.
    /// Fails if the store is offline or goes offline.
    pub async fn close(&self) -> Result<(), Error> {
        let Inner {
            shared,
            journal,
            rounds,
            writers,
            tasks,
            logs,
        } = &*self.0;
        let Some(journal) = journal else {
            return Ok(shared.check_online()?);
        };
        shared.begin_close();
        let running = rounds.borrow_mut().take();
        if let Some(running) = running {
            running.await?;
        }
        journal.notify_changed();
        for writer in writers.take() {
            writer.await;
        }
        let cores = shared.logs.all();
        checkpoint_logs(shared, cores.clone()).await?;
        if cores.iter().any(has_failed_before_checkpoint) {
            // The next start needs the journal.
            return Err(fail_journal(shared).into());
        }
        let removed = Box::pin(remove_spool(shared)).await;
        removed.map_err(|error| shared.fail("removing the spool", &error))?;
        Box::pin(segment::close_logs(shared, &cores)).await?;
        tasks.borrow_mut().clear();
        Box::pin(close_journal(shared, journal)).await?;
        shared.take_offline(Offline::Closed, "closed".to_owned());
        logs.borrow_mut().clear();
        Ok(())
    }

    pub fn log_count(&self) -> usize {
        self.0.shared.logs.count()
    }

    /// Changes the rates of background work, also for a pass that is running.
    pub fn set_rates(&self, rates: BackgroundRates) {
        if self.0.shared.rates.get() != Some(rates) {
            self.0.shared.rates.set(Some(rates));
        }
    }

    /// Returns the reason why the store is offline, if it is.
    pub fn offline(&self) -> Option<Offline> {
        self.0.shared.check_online().err()
    }

    pub fn is_full(&self) -> bool {
        self.0.shared.space.is_full()
    }

    /// Waits for the first change of [`Self::is_full`] after this call.
    pub fn space_changed(&self) -> impl Future<Output = bool> {
        self.0.shared.space.changed()
    }

    /// Returns how long acknowledgements have been waiting for the current disk write, or zero if
    /// there is none.
    pub fn pending_write_age(&self) -> Duration {
        let since = self.0.shared.waiting_since();
        since.map_or(Duration::ZERO, |since| runtime::now().since(since))
    }

    /// Waits until a log has a new fault ([`Log::fault`]) or the store goes offline.
    pub fn faults_changed(&self) -> impl Future<Output = u64> {
        self.0.shared.faults_changed()
    }

    /// Returns whether the disk fails even the read of a file that belongs to no log.
    pub async fn fails_reads(&self) -> bool {
        let read = check_disk(self.0.shared.layout.path()).await;
        read.is_err_and(|error| runtime::is_unreadable(&error))
    }

    /// Returns [`StoreMetrics::shared_chunks`] without the cost of all metrics.
    pub fn shared_chunks(&self) -> u64 {
        self.0.shared.counters.borrow().shared_chunks
    }

    /// Returns [`StoreMetrics::syncs`] without the cost of all metrics.
    pub fn syncs(&self) -> u64 {
        self.0.shared.counters.borrow().syncs
    }

    /// Returns a snapshot of the store's metrics.
    pub fn metrics(&self) -> StoreMetrics {
        let Inner {
            shared, journal, ..
        } = &*self.0;
        let mut metrics = shared.counters.borrow().clone();
        metrics.directory = shared.layout.path().to_path_buf();
        if let Some(journal) = journal {
            metrics.journal_size_bytes = journal.sizes().0;
            metrics.journal_live_bytes = journal.live_size();
        }
        metrics.direct_size_min = shared.writes.direct_size_min(&shared.options);
        shared.writes.report_budget(&mut metrics);
        metrics.tail_bytes = shared.tails.size();
        metrics.tail_memory_bytes = shared.tails.memory(&shared.cache);
        shared.cache.report(&mut metrics.cache);
        metrics.index_cache_bytes = shared.indexes.size();
        metrics.read_buffer_bytes = shared.reads.reserved();
        metrics.aborted_bytes = shared.logs.aborted.size().0;
        metrics.open_files = ByteCount::from(shared.files.count()).0;
        metrics.producers = ByteCount::from(shared.logs.producer_count()).0;
        metrics.logs = ByteCount::from(shared.logs.count()).0;
        metrics.is_full = shared.space.is_full();
        metrics.offline = shared.offline_reason();
        metrics
    }

    fn start_tasks(&self, journal: &Rc<Journal>, is_space_short: bool) {
        let shared = &self.0.shared;
        let rounds = run_rounds(Rc::clone(shared), Rc::clone(journal));
        *self.0.rounds.borrow_mut() = Some(runtime::spawn(Queue::Latency, rounds));
        let mut tasks = self.0.tasks.borrow_mut();
        let checkpoints = run_checkpoints(Rc::clone(shared), Rc::clone(journal));
        tasks.push(runtime::spawn(Queue::Background, async move {
            let Err(why) = checkpoints.await;
            tracing::debug!(%why, "checkpoints stopped");
        }));
        self.0.writers.replace(start_writers(shared, journal));
        let (pausing, ring) = (Rc::clone(shared), Rc::clone(journal));
        tasks.push(runtime::spawn(Queue::Latency, async move {
            watch_pauses(&pausing, &ring).await;
        }));
        for haste in [Haste::Now, Haste::Lazy].repeat(WRITE_OUT_TASKS) {
            let write_outs = run_write_outs(Rc::clone(shared), haste);
            tasks.push(runtime::spawn(Queue::Throughput, write_outs));
        }
        let writing = Rc::clone(shared);
        tasks.push(runtime::spawn(Queue::Throughput, async move {
            let run = |queue| segment::run_direct_writes(&writing, queue);
            let queues = &writing.queues;
            runtime::race(
                run(&queues.direct_writes),
                run(&queues.unsynced_direct_writes),
            )
            .await;
        }));
        let (growing, ring) = (Rc::clone(shared), Rc::clone(journal));
        tasks.push(runtime::spawn(Queue::Background, async move {
            // The rest of the start and the reserve need the space more.
            growing.space.until_claimed().await;
            if is_space_short {
                growing.space.until_not_full().await;
            }
            let Err(error) = run_growth(&growing, &ring).await;
            growing.fail("journal growth", &error);
        }));
        let limited = Rc::clone(shared);
        tasks.push(runtime::spawn(Queue::Background, async move {
            // These are idle until their limit is reached, or until the pool is used.
            let files = limited.files.close_idle_on_exhaustion();
            let files = runtime::race(files, Box::pin(limited.cache.run()));
            let _never = runtime::race(files, limit_aborted(Rc::clone(&limited))).await;
        }));
        tasks.push(runtime::spawn(
            Queue::Latency,
            run_reserve(Rc::clone(shared)),
        ));
    }
}

fn start_writers(shared: &Rc<Shared>, journal: &Rc<Journal>) -> Vec<Task<()>> {
    let (spooling, ring) = (Rc::clone(shared), Rc::clone(journal));
    let spool = runtime::spawn(Queue::Latency, async move {
        if let Err(error) = run_spool(&spooling, &ring).await {
            spooling.fail("spool write", &error);
        }
    });
    let (erasing, ring) = (Rc::clone(shared), Rc::clone(journal));
    let erasures = runtime::spawn(Queue::Background, async move {
        if let Err(error) = run_erasures(&erasing, &ring).await {
            erasing.fail("erasing the journal", &error);
        }
    });
    vec![spool, erasures]
}

fn add_logs(shared: &Rc<Shared>, logs: Vec<OpenLog>) -> BTreeMap<Incarnation, Rc<Log>> {
    let add = |log: OpenLog| {
        let incarnation = log.id.incarnation;
        let end = log.end.unwrap_or_else(|| LogEnd::empty(incarnation));
        (incarnation, add_log(shared, log.id, log.config, end))
    };
    logs.into_iter().map(add).collect_map()
}

fn add_log(shared: &Rc<Shared>, id: LogId, config: LogConfig, end: LogEnd) -> Rc<Log> {
    let core = Rc::new(LogCore::new(id, config, end));
    shared.logs.add(&core);
    shared.space.set_table_size(head_size(shared.logs.count()));
    if let Err(why) = shared.check_online() {
        core.take_offline(why);
    }
    Rc::new(Log::new(core, Rc::clone(shared)))
}

/// Writes out the queued logs, one at a time.
async fn run_write_outs(shared: Rc<Shared>, haste: Haste) {
    let queue = match haste {
        Haste::Now => &shared.queues.write_outs,
        Haste::Lazy => &shared.queues.lazy_write_outs,
    };
    while shared.check_online().is_ok() {
        queue.wait().await;
        let Some(core) = queue.take() else {
            continue;
        };
        if haste == Haste::Now {
            core.state.borrow_mut().queued.write_out = false;
        }
        let until = core.state.borrow().offsets.durable();
        let written = segment::write_out(&shared, &core, until, haste).await;
        if haste == Haste::Lazy {
            core.state.borrow_mut().queued.lazy_write_out = false;
            if written.is_ok() {
                shared.tails.enqueue_by_size(&shared.queues, &core);
            }
        }
        if let Err(why) = written {
            // The log was removed, or the store is offline and the next iteration returns.
            tracing::debug!(log = %core.id, %why, "not written out");
        } else if segment::needs_load_to_flush(&core)
            && let Err(error) = load(&shared, &core).await
        {
            // The index stays in memory.
            health::record_read_error(&shared, &core, &error);
        }
        shared.tails.relieve_pressure(&shared.queues);
        runtime::yield_if_due().await;
    }
}

/// Keeps the reserve at its size. On a full disk, it also has the tails written out, so that they
/// hold neither the reserve nor the journal.
async fn run_reserve(shared: Rc<Shared>) {
    while shared.check_online().is_ok() {
        if let Err(error) = shared.space.adjust().await {
            shared.fail("reserve", &error);
        }
        if shared.space.is_full() {
            shared.patience();
            shared.tails.write_out_oldest(&shared.queues, u64::MAX);
        }
        shared.notify_unblocked();
    }
}
