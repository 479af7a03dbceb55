//! Tells the operator whether the files from before a rebuild are still needed.
//!
//! The replicas that vouched for a log may turn out to be damaged, short or lost. Instead of
//! guarding each way in which that ends, the node reports a fault unless its new replica is in sync
//! and continues the old log. It stores nothing, so the fault ends when the folder is gone.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use controller::Image;
use runtime::{Queue, race};
use storage::{DataDirs, EpochEnd, LogEnd, LogId, OldFiles, find_old_logs};
use types::{CollectMap, Incarnation, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicPartition};

use crate::causes::with_causes;
use crate::mutants::{Mutant, is_on};
use crate::shard::Shard;

/// The longest and the shortest pause between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// The pause after an error, because the next attempt may read the journals again.
const ERROR_BACKOFF: Duration = Duration::from_secs(5);

/// The beginning of the fault until all old files have been read.
const UNREAD: &str = "its files from before a rebuild have not been checked yet";

/// What has become of an old log's records, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    /// They were copied, or their topic was deleted.
    Superseded,
    /// The partition lacks those from this offset on, which the old log had not seen committed.
    Uncommitted(Offset),
    Unchecked,
    /// Their replica was removed from the node.
    Moved,
    /// The partition may lack committed ones, from this offset on if it is known.
    Dropped(Option<Offset>),
}

struct Watched {
    id: LogId,
    end: LogEnd,
    verdict: Verdict,
    /// The leader epoch in which the verdict was reached. Only an election can change it.
    judged_in: Option<LeaderEpoch>,
}

type OwnLogs = BTreeMap<Incarnation, LogId>;

type Folders = BTreeMap<PathBuf, Vec<Watched>>;

/// Maintains the node's fault for as long as it has old files. Call this on shard 0 before the node
/// is ready, so that `cluster health` cannot succeed before the first check.
pub(crate) async fn watch_old_logs(shard: &Rc<Shard>, data: &DataDirs) {
    let online = data.all().flat_map(|it| it.1);
    let used = online.filter(|it| it.has_removed_files());
    let roots: Vec<PathBuf> = used.map(|it| it.layout().path().to_path_buf()).collect();
    if list(&roots).await.is_ok_and(|it| it.is_empty()) {
        return;
    }
    shard.health().set_old_logs(Some(UNREAD.to_owned()));
    // Only the metadata shows the partition of a log without a directory, and a reassignment may
    // remove its replica while the journals are being read.
    let own = own_logs(&shard.image(), shard.node());
    shard
        .tasks
        .spawn(Queue::Background, watch(Rc::clone(shard), roots, own));
}

async fn watch(shard: Rc<Shard>, roots: Vec<PathBuf>, mut own: OwnLogs) {
    shard.ready().await;
    own.extend(own_logs(&shard.image(), shard.node()));
    let mut folders = Folders::new();
    loop {
        let changed = shard.metadata_changed();
        let fault = Box::pin(check(&shard, &roots, &own, &mut folders)).await;
        let pause = fault.as_ref().map_or(ERROR_BACKOFF, |_| CHECK_PAUSE);
        let fault = fault.unwrap_or_else(|error| {
            let reason = with_causes(&error);
            Some(format!("{UNREAD}: {reason}"))
        });
        let is_done = fault.is_none() && folders.is_empty();
        shard.health().set_old_logs(fault);
        if is_done {
            return;
        }
        runtime::sleep(pause).await;
        race(changed, runtime::sleep(CHECK_INTERVAL)).await;
    }
}

async fn list(roots: &[PathBuf]) -> Result<Vec<PathBuf>, storage::Error> {
    let mut folders = Vec::new();
    for root in roots {
        folders.extend(find_old_logs(root).await?);
    }
    Ok(folders)
}

/// Judges all old logs, and describes the worst of those that are still needed.
async fn check(
    shard: &Shard,
    roots: &[PathBuf],
    own: &OwnLogs,
    folders: &mut Folders,
) -> Result<Option<String>, storage::Error> {
    let mut found = list(roots).await?;
    folders.retain(|it, _| found.contains(it));
    found.retain(|it| !folders.contains_key(it));
    for folder in found {
        let logs = Box::pin(load(&folder, own)).await?;
        folders.insert(folder, logs);
    }
    let mut needed = Vec::new();
    for (folder, logs) in folders {
        for log in logs {
            let verdict = log.judge(shard).await;
            let is_new = std::mem::replace(&mut log.verdict, verdict) != verdict;
            if is_new && !matches!(verdict, Verdict::Superseded | Verdict::Unchecked) {
                tracing::warn!("{}", log.describe(shard, folder));
            }
            if verdict >= Verdict::Unchecked {
                needed.push((folder, &*log));
            }
            runtime::yield_if_due().await;
        }
    }
    let worst = needed.iter().max_by_key(|it| it.1.verdict);
    Ok(worst.map(|(folder, log)| {
        let reason = log.describe(shard, folder);
        let count = needed.len();
        format!("{reason} (old logs to keep: {count}; see docs/recovery.md)")
    }))
}

async fn load(folder: &Path, own: &OwnLogs) -> Result<Vec<Watched>, storage::Error> {
    let files = OldFiles::open(folder).await?;
    let mut logs = Vec::new();
    for log in files.logs() {
        // A journal also has the frames of deleted logs.
        let Some(id) = log.id.or_else(|| own.get(&log.end.incarnation()).copied()) else {
            continue;
        };
        if log.id.is_none() {
            files.name_log(id).await?;
        }
        logs.push(Watched {
            id,
            end: log.end,
            verdict: Verdict::Unchecked,
            judged_in: None,
        });
    }
    Ok(logs)
}

fn own_logs(image: &Image, node: NodeId) -> OwnLogs {
    let logs = image.topics().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .zip(0..)
            .filter_map(move |(entry, index)| {
                Some(LogId {
                    incarnation: entry.replica(node)?.incarnation,
                    partition: TopicPartition {
                        topic: topic.id,
                        partition: PartitionIndex::new(index)?,
                    },
                })
            })
    });
    logs.map(|it| (it.incarnation, it)).collect_map()
}

impl Watched {
    async fn judge(&mut self, shard: &Shard) -> Verdict {
        let id = self.id.partition;
        let old_epoch = self.end.epoch();
        let judged_in = self.judged_in.take();
        let entry = shard.image().partition(id).cloned();
        let Some(entry) = entry else {
            return if is_undone(shard, self.id.incarnation) {
                Verdict::Dropped(None)
            } else {
                Verdict::Superseded
            };
        };
        // A recovery may have dropped records before a replica was added here again.
        let own = entry.replica(shard.node());
        if own.is_none_or(|it| it.incarnation != self.id.incarnation) {
            return Verdict::Moved;
        }
        if entry.isr().all(|it| it != shard.node()) {
            return Verdict::Unchecked;
        }
        let mut verdict = self.verdict;
        if judged_in != Some(entry.leader_epoch) {
            let Some(new) = epoch_end(shard, id, old_epoch).await else {
                return Verdict::Unchecked;
            };
            verdict = self.compare(new, entry.unclean_epoch);
        }
        self.judged_in = Some(entry.leader_epoch);
        verdict
    }

    /// Judges the old log by where its last epoch ends in an in-sync replica.
    fn compare(&self, new: EpochEnd, unclean_epoch: Option<LeaderEpoch>) -> Verdict {
        let old = &self.end;
        // An unclean election always counts, because damage may hide the end of the old log.
        let is_dropped = unclean_epoch > Some(old.epoch()) || new.end < old.high_watermark();
        if is_dropped && !is_on(Mutant::InSyncSupersedesOldLogs) {
            Verdict::Dropped((new.epoch == old.epoch()).then_some(new.end))
        } else if new.end < old.end() {
            Verdict::Uncommitted(new.end)
        } else {
            Verdict::Superseded
        }
    }

    fn describe(&self, shard: &Shard, folder: &Path) -> String {
        let state = match self.verdict {
            Verdict::Superseded | Verdict::Unchecked => "has yet to catch up with",
            Verdict::Uncommitted(_) => "lacks records, not known to be committed, of",
            Verdict::Moved => "has left this node, and cannot be compared with",
            Verdict::Dropped(_) => "may lack acknowledged records of",
        };
        let from = match self.verdict {
            Verdict::Uncommitted(from) | Verdict::Dropped(Some(from)) => format!(" --from {from}"),
            _ => String::new(),
        };
        format!(
            "{} partition {} {state} its log from before a rebuild, which `riverrun salvage {} {}{from}` prints",
            topic_label(shard, self.id.partition),
            self.id.partition.partition,
            folder.display(),
            self.id.incarnation,
        )
    }
}

/// Returns whether a quorum recovery has undone the creation of a log.
pub(super) fn is_undone(shard: &Shard, log: Incarnation) -> bool {
    shard
        .image()
        .unused_incarnations()
        .any(|it| it.contains(&log))
}

/// Returns the name of a partition's topic, or its ID if the metadata lacks the topic.
pub(super) fn topic_label(shard: &Shard, id: TopicPartition) -> String {
    let name = shard.topic_name(id.topic);
    if name.is_empty() {
        id.topic.to_string()
    } else {
        name
    }
}

/// Returns the end of an epoch in the local replica, or `None` if that cannot be read.
pub(super) async fn epoch_end(
    shard: &Shard,
    id: TopicPartition,
    epoch: LeaderEpoch,
) -> Option<EpochEnd> {
    let read = move |shard: Rc<Shard>| async move {
        let partition = shard.partition(id)?;
        let found = Box::pin(partition.log().epoch_end(epoch)).await.ok()?;
        let end = partition.log().positions().end;
        Some(found.unwrap_or(EpochEnd { epoch, end }))
    };
    let pending = shard.run_on(shard.router.owner(id), Queue::Background, read);
    pending.await.await.ok()?
}

/// Fails with advice for the operator if the files from before a rebuild may have records that a
/// recovery would drop. Its gap would go unnoticed afterwards, because it changes no epoch.
pub(crate) async fn check_old_logs(shard: &Shard, id: TopicPartition) -> Result<(), String> {
    if is_on(Mutant::RecoveryIgnoresOldLogs) {
        return Ok(());
    }
    // Before the first check, a log may have no directory yet.
    let is_unread = shard
        .health()
        .old_logs()
        .is_some_and(|it| it.starts_with(UNREAD));
    for root in &shard.config.data_dirs {
        let found = match find_old_logs(root).await {
            Err(error) if is_unread => return Err(with_causes(&error)),
            // An offline directory must not prevent the recovery of partitions in the others.
            found => found.unwrap_or_default(),
        };
        for folder in found {
            if is_unread || storage::has_old_log(&folder, id).await.unwrap_or(true) {
                return Err(format!(
                    "its files from before a rebuild are in {}: save the records with `riverrun \
                     salvage`, and then move that folder out of the data directory (see \
                     docs/recovery.md)",
                    folder.display()
                ));
            }
        }
    }
    Ok(())
}
