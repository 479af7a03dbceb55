//! The stores of one shard, one per data directory, and the assignment of logs to them.
//!
//! A log's directory is not recorded anywhere, but discovered at startup. A directory's journals
//! and its list of log ends cover every log in it, except an empty one that was created just before
//! a crash.
//!
//! Invariants:
//! 1. A log never moves to another directory.
//! 2. A log that is in no directory is empty if all directories could be searched. Otherwise it is
//!    lost: it stays offline until it is found, and is never recreated.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::{BlockingWork, Semaphore};
use storage::{
    CacheShares, Error, Layout, Log, LogConfig, LogEnd, LogId, Offline, OpenLog, Replayed,
    SavedAppendTimes, SavedScrubs, ShardStore, StoreMetrics, StoreOptions,
};
use types::{Incarnation, ShardId};

use super::faults::{MISSING_DIRECTORY, OfflineDirectory};
use crate::causes::with_causes;

/// The maximum number of logs that a shard deletes concurrently in one directory.
const REMOVALS_MAX: u64 = 16;

/// New logs avoid a directory whose writes have been stalled for this long.
const PLACEMENT_STALL_MAX: Duration = Duration::from_secs(2);

/// The node's data directories after journal replay. Each shard gets its own clone.
#[derive(Clone, Debug)]
pub(crate) struct Directories {
    /// The directories in configuration order. The first is always online.
    pub(crate) list: Vec<Directory>,
    /// Whether `list` has all of the node's directories, and all are online.
    pub(crate) is_complete: bool,
    pub(crate) cache_shares: Arc<CacheShares>,
    pub(crate) append_times: Arc<SavedAppendTimes>,
}

impl Directories {
    /// Returns the highest log incarnation in any directory's journals.
    pub(crate) fn newest_log(&self) -> Option<Incarnation> {
        let found = self.list.iter().filter_map(|it| it.found.as_ref().ok());
        found.filter_map(|(_, replayed)| replayed.newest()).max()
    }

    /// Returns a log's end, and whether its directory may have lost power since it was written.
    /// Returns `None` if no directory has the log.
    pub(crate) fn end_of(&self, log: Incarnation) -> Option<(LogEnd, bool)> {
        let mut ends = self.list.iter();
        ends.find_map(|it| Some((it.end_of(log)?, it.has_lost_power)))
    }

    /// Returns whether unsynced data may have been lost in any directory.
    pub(crate) fn have_lost_power(&self) -> bool {
        self.list.iter().any(|it| it.has_lost_power)
    }

    /// Returns whether two directories have the same log, in which case neither copy can be
    /// trusted.
    pub(crate) fn is_duplicated(&self, log: Incarnation) -> bool {
        let known = self.list.iter().filter(|it| it.end_of(log).is_some());
        known.count() > 1
    }

    /// Returns whether a log's own directory is missing.
    pub(crate) fn has_lost(&self, log: Incarnation) -> bool {
        self.list.iter().any(|it| it.has_lost(log))
    }
}

/// One data directory.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    /// Whether unsynced data may have been lost.
    pub(crate) has_lost_power: bool,
    /// The directory's layout and log ends, or the reason why it is offline.
    pub(crate) found: Result<(Layout, Arc<Replayed>), String>,
    pub(crate) scrubs: Arc<SavedScrubs>,
}

impl Directory {
    fn end_of(&self, incarnation: Incarnation) -> Option<LogEnd> {
        let (_, replayed) = self.found.as_ref().ok()?;
        replayed.end_of(incarnation)
    }

    fn has_lost(&self, incarnation: Incarnation) -> bool {
        let found = self.found.as_ref();
        found.is_ok_and(|(_, replayed)| replayed.is_lost(incarnation))
    }
}

/// Logs grouped by data directory.
struct LogPlacement {
    by_directory: Vec<Vec<OpenLog>>,
    lost: Vec<OpenLog>,
    /// The reasons why logs are lost.
    causes: BTreeSet<&'static str>,
}

/// One shard's stores. Cheap to clone.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_field_names,
    reason = "the other fields describe the stores"
)]
pub(crate) struct Stores {
    shard: ShardId,
    /// The stores in directory order, followed by one for lost logs if there are any.
    stores: Vec<ShardStore>,
    /// For each store, limits how many logs are deleted at a time.
    removals: Vec<Semaphore>,
    scrubs: Vec<Arc<SavedScrubs>>,
    pub(crate) cache_shares: Arc<CacheShares>,
}

impl Stores {
    /// Opens a store in each directory, with the shard's logs.
    ///
    /// Fails if the first directory fails. Any other directory that fails is taken offline.
    pub(crate) async fn open(
        shard: ShardId,
        options: StoreOptions,
        directories: &Directories,
        logs: Vec<(LogId, LogConfig)>,
        blocking_work: &BlockingWork,
    ) -> Result<Self, Error> {
        let LogPlacement {
            by_directory,
            lost,
            causes,
        } = LogPlacement::new(shard, directories, logs);
        let mut stores = Vec::with_capacity(by_directory.len() + 1);
        let mut limits = Vec::new();
        for directory in &directories.list {
            limits.push(match directory.found {
                Ok(_) => runtime::write_limits(&directory.path).await,
                Err(_) => runtime::WriteLimits::default(),
            });
        }
        for ((directory, logs), own) in directories.list.iter().zip(by_directory).zip(&limits) {
            let sharing = limits.iter().filter(|it| it.disk == own.disk);
            let options = options.within(own, sharing.map(|_| 1).sum());
            let opened = match &directory.found {
                Ok((layout, replayed)) => {
                    let (logs, work) = (logs.clone(), blocking_work.clone());
                    let opened = ShardStore::open(layout, shard, options, logs, work).await;
                    let opened = opened.inspect(|store| store.report_damage(replayed));
                    if let Ok(store) = &opened {
                        store.restore_append_times(&directories.append_times).await;
                    }
                    if stores.is_empty() {
                        Ok(opened?)
                    } else {
                        opened.map_err(|error| with_causes(&error))
                    }
                }
                Err(reason) => Err(reason.clone()),
            };
            stores.push(opened.unwrap_or_else(|reason| {
                ShardStore::new_offline(&directory.path, shard, options, logs, reason)
            }));
        }
        if !lost.is_empty() {
            let reason = Vec::from_iter(causes).join("; ");
            let path = Path::new(MISSING_DIRECTORY);
            let store = ShardStore::new_offline(path, shard, options, lost, reason);
            stores.push(store);
        }
        let removals = stores
            .iter()
            .map(|_| Semaphore::new(REMOVALS_MAX))
            .collect();
        let scrubs = directories.list.iter().map(|it| Arc::clone(&it.scrubs));
        Ok(Self {
            shard,
            stores,
            removals,
            scrubs: scrubs.collect(),
            cache_shares: Arc::clone(&directories.cache_shares),
        })
    }

    /// Returns one of the shard's logs.
    pub(crate) fn log(&self, incarnation: Incarnation) -> Option<Rc<Log>> {
        self.stores.iter().find_map(|store| store.log(incarnation))
    }

    /// Returns the position of a log's store in [`Self::each`].
    pub(crate) fn index_of(&self, log: &Log) -> Option<usize> {
        self.position(log.id().incarnation)
    }

    /// Returns what the last run's scrubbers have saved, for a position in [`Self::each`].
    pub(crate) fn saved_scrubs(&self, index: usize) -> Arc<SavedScrubs> {
        self.scrubs.get(index).cloned().unwrap_or_default()
    }

    fn position(&self, incarnation: Incarnation) -> Option<usize> {
        let has_it = |store: &ShardStore| store.log(incarnation).is_some();
        self.stores.iter().position(has_it)
    }

    /// Creates an empty log in the online directory that has the fewest of this shard's logs. A hung
    /// directory is the last choice.
    ///
    /// Panics if the incarnation was used before.
    pub(crate) fn create_log(&self, id: LogId, config: LogConfig) -> Rc<Log> {
        let online = self.stores.iter().enumerate();
        let online = online.filter(|(_, store)| store.offline().is_none());
        let counts = online.map(|(index, store)| {
            let is_hung = store.pending_write_age() > PLACEMENT_STALL_MAX;
            (
                index,
                if is_hung {
                    usize::MAX
                } else {
                    store.log_count()
                },
            )
        });
        // If no directory is online, the new log is offline like all the others.
        let index = least_loaded(self.shard, self.stores.len(), counts).unwrap_or(0);
        let log = self.stores[index].create_log(id, config);
        if self.stores.len() > 1 && log.check_online().is_ok() {
            log.register_in_journal();
        }
        log
    }

    /// Deletes a log and its files. The deletion must already be durable in the metadata.
    ///
    /// After an error, any remaining files are removed at the next start.
    pub(super) async fn remove_log(&self, incarnation: Incarnation) -> Result<(), Error> {
        let Some(index) = self.position(incarnation) else {
            return Ok(());
        };
        let _permit = self.removals[index].acquire(1).await;
        self.stores[index].remove_log(incarnation).await
    }

    /// Flushes and closes the stores concurrently, so that a hung one leaves no other unflushed. The
    /// results are in directory order.
    pub(crate) async fn close(&self) -> Vec<Result<(), Error>> {
        runtime::join_all(self.stores.iter().map(ShardStore::close).collect()).await
    }

    pub(crate) fn each(&self) -> impl Iterator<Item = &ShardStore> {
        self.stores.iter()
    }

    /// Returns the data directories that are offline after a failure.
    pub(crate) fn offline(&self) -> Vec<OfflineDirectory> {
        let failed = |store: &&ShardStore| store.offline() == Some(Offline::Failed);
        let describe = |store: &ShardStore| {
            let metrics = store.metrics();
            Some(OfflineDirectory {
                path: metrics.directory,
                reason: metrics.offline?,
            })
        };
        self.stores
            .iter()
            .filter(failed)
            .filter_map(describe)
            .collect()
    }

    pub(crate) fn metrics(&self) -> Vec<StoreMetrics> {
        self.stores.iter().map(ShardStore::metrics).collect()
    }
}

impl LogPlacement {
    /// Finds the directory of each log. Empty logs that are in no directory are spread evenly.
    fn new(shard: ShardId, directories: &Directories, logs: Vec<(LogId, LogConfig)>) -> Self {
        let mut placement = Self {
            by_directory: directories.list.iter().map(|_| Vec::new()).collect(),
            lost: Vec::new(),
            causes: BTreeSet::new(),
        };
        let mut new = Vec::new();
        for (id, config) in logs {
            let ends = directories.list.iter().enumerate();
            let mut ends = ends.filter_map(|(index, it)| Some((index, it.end_of(id.incarnation)?)));
            match (ends.next(), ends.next()) {
                (Some((index, end)), None) => {
                    let end = Some(end);
                    placement.by_directory[index].push(OpenLog { id, config, end });
                }
                (None, _) if directories.is_complete => new.push((id, config)),
                (None, _) => {
                    let cause = "partitions are in none of the available data directories";
                    placement.mark_lost(id, config, cause);
                }
                (Some(_), Some(_)) => {
                    placement.mark_lost(id, config, "partitions are in two data directories");
                }
            }
        }
        for (id, config) in new {
            let counts = placement.by_directory.iter().map(Vec::len).enumerate();
            let index = least_loaded(shard, placement.by_directory.len(), counts).unwrap_or(0);
            let end = None;
            placement.by_directory[index].push(OpenLog { id, config, end });
        }
        placement
    }

    fn mark_lost(&mut self, id: LogId, config: LogConfig, cause: &'static str) {
        tracing::debug!(log = %id, cause, "a log is offline");
        let end = None;
        self.lost.push(OpenLog { id, config, end });
        self.causes.insert(cause);
    }
}

/// Finds the directory with the fewest logs. Each shard breaks ties starting from a different
/// directory.
fn least_loaded(
    shard: ShardId,
    directories: usize,
    counts: impl Iterator<Item = (usize, usize)>,
) -> Option<usize> {
    let start = usize::from(shard.0) % directories;
    let distance = |index: usize| (index + directories - start) % directories;
    let fewest = counts.min_by_key(|&(index, count)| (count, distance(index)));
    fewest.map(|(index, _)| index)
}
