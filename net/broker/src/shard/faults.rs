//! Logs storage faults, with one line per kind of fault and data directory however many partitions
//! are affected. Each shard finds its own faults, and shard 0 aggregates and logs them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::Watch;
use storage::{FaultKind, LogFault};
use types::{CollectMap, TopicPartition};

/// The time for which faults are collected before they are logged. A failed disk shows up one
/// partition at a time.
pub(crate) const GATHER_TIME: Duration = Duration::from_secs(1);

/// The placeholder directory of logs that are not in any data directory.
pub(super) const MISSING_DIRECTORY: &str = "missing";

/// Faults of one kind in one data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    /// The number of affected partitions. Zero for an offline directory without partitions.
    partitions: usize,
    /// One of these partitions.
    example: Option<String>,
    /// The file and the cause of the example's fault.
    reason: String,
}

impl Faults {
    /// Adds newer faults, and adopts their example.
    fn add(&mut self, newer: Self) {
        let partitions = self.partitions + newer.partitions;
        if newer.example.is_some() {
            *self = newer;
        }
        self.partitions = partitions;
    }
}

/// Faults by data directory and kind.
pub(crate) type FaultGroups = BTreeMap<(PathBuf, FaultKind), Faults>;

/// A partition with a fault.
#[derive(Clone, Debug)]
pub(crate) struct FaultyPartition {
    pub(crate) id: TopicPartition,
    /// The topic's name.
    pub(crate) topic: String,
    /// The partition's data directory.
    pub(crate) directory: PathBuf,
    pub(crate) fault: LogFault,
}

/// A data directory that is offline.
#[derive(Clone, Debug)]
pub(crate) struct OfflineDirectory {
    pub(crate) path: PathBuf,
    pub(crate) reason: String,
}

/// The faults that a shard found in its last check.
#[derive(Debug, Default)]
pub(crate) struct KnownFaults {
    partitions: BTreeMap<TopicPartition, LogFault>,
    directories: BTreeSet<PathBuf>,
}

impl KnownFaults {
    /// Replaces the known faults with the current ones, and returns those that are new.
    pub(crate) fn update(
        &mut self,
        partitions: Vec<FaultyPartition>,
        directories: Vec<OfflineDirectory>,
    ) -> FaultGroups {
        let known = std::mem::take(&mut self.partitions);
        let mut new = FaultGroups::new();
        for FaultyPartition {
            id,
            topic,
            directory,
            fault,
        } in partitions
        {
            if known.get(&id) != Some(&fault) {
                let (partition, reason) = (id.partition, &*fault.text);
                tracing::debug!(topic, %partition, reason, "a partition has a fault");
                let group = new.entry((directory, fault.kind)).or_default();
                group.partitions += 1;
                if group.example.is_none() {
                    group.example = Some(format!("{topic} partition {partition}"));
                    reason.clone_into(&mut group.reason);
                }
            }
            self.partitions.insert(id, fault);
        }
        for OfflineDirectory { path, reason } in directories {
            if self.directories.insert(path.clone()) {
                new.entry((path, FaultKind::Directory)).or_default().reason = reason;
            }
        }
        new
    }
}

/// The faults of all shards, kept on shard 0.
#[derive(Debug)]
pub(crate) struct FaultLog {
    groups: RefCell<BTreeMap<(PathBuf, FaultKind), Logged>>,
    /// Whether there are new faults to log.
    is_due: Watch<bool>,
}

#[derive(Debug)]
struct Logged {
    faults: Faults,
    /// The partition count in the last log line, or `None` before the first.
    count: Option<usize>,
}

impl Logged {
    /// Returns whether the count has doubled since the last line. A thousand faults that arrive one
    /// by one produce ten lines.
    fn is_due(&self) -> bool {
        let partitions = self.faults.partitions;
        self.count
            .is_none_or(|logged| partitions > logged && partitions >= 2 * logged)
    }
}

impl Default for FaultLog {
    fn default() -> Self {
        Self {
            groups: RefCell::default(),
            is_due: Watch::new(false),
        }
    }
}

impl FaultLog {
    /// Adds the new faults of a shard.
    pub(crate) fn record(&self, new: FaultGroups) {
        for (key, faults) in new {
            match self.groups.borrow_mut().entry(key) {
                Entry::Occupied(mut known) => known.get_mut().faults.add(faults),
                Entry::Vacant(entry) => {
                    let count = None;
                    entry.insert(Logged { faults, count });
                }
            }
        }
        self.is_due.set(true);
    }

    /// Returns whether a data directory is known to be offline.
    pub(crate) fn has_offline(&self, directory: &Path) -> bool {
        let key = (directory.to_path_buf(), FaultKind::Directory);
        self.groups.borrow().contains_key(&key)
    }

    /// Logs faults shortly after they are recorded. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            self.is_due.wait_until(|&is_due| is_due).await;
            runtime::sleep(GATHER_TIME).await;
            self.flush();
        }
    }

    /// Logs the groups that are due.
    pub(crate) fn flush(&self) {
        self.is_due.set(false);
        for ((directory, kind), faults) in self.take_due() {
            let Faults {
                partitions,
                example,
                reason,
            } = faults;
            let partitions = (partitions > 0).then_some(partitions);
            if directory == Path::new(MISSING_DIRECTORY) {
                tracing::error!(reason, partitions, example, "partitions are offline");
            } else {
                let (directory, text) = (directory.display(), text(kind));
                tracing::error!(%directory, reason, partitions, example, "{text}");
            }
        }
    }

    fn take_due(&self) -> FaultGroups {
        let mut groups = self.groups.borrow_mut();
        let due = groups.iter_mut().filter(|(_, group)| group.is_due());
        let take = |(key, group): (&(PathBuf, FaultKind), &mut Logged)| {
            group.count = Some(group.faults.partitions);
            (key.clone(), group.faults.clone())
        };
        due.map(take).collect_map()
    }
}

fn text(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Directory => "a data directory is offline",
        FaultKind::Denied => "partitions are offline: their files cannot be accessed",
        FaultKind::Failed => "partitions are offline until a restart: their files cannot be used",
        FaultKind::Damaged => "partitions have damaged data, which cannot be read",
        FaultKind::Missing => "partitions have missing files, whose records cannot be read",
        FaultKind::Unreadable => "partitions cannot be read",
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use types::{PartitionIndex, TopicId};

    use super::*;

    fn faulty(index: i32, kind: FaultKind) -> FaultyPartition {
        FaultyPartition {
            id: TopicPartition {
                topic: TopicId([1; 16]),
                partition: PartitionIndex::new(index).unwrap(),
            },
            topic: "t".to_owned(),
            directory: "/b".into(),
            fault: LogFault {
                kind,
                text: format!("/b/logs/{index}: Permission denied").into(),
            },
        }
    }

    /// Reports a fault in each of these partitions, as a shard would.
    fn found(known: &mut KnownFaults, partitions: Range<i32>, kind: FaultKind) -> FaultGroups {
        let faulty = partitions.map(|index| faulty(index, kind));
        known.update(faulty.collect(), Vec::new())
    }

    fn counts(due: &FaultGroups) -> Vec<(FaultKind, usize)> {
        let counts = due
            .iter()
            .map(|((_, kind), group)| (*kind, group.partitions));
        counts.collect()
    }

    #[test]
    fn faults_of_one_kind_are_one_line_with_a_count_and_an_example() {
        let (log, mut known) = (
            FaultLog::default(),
            [(); 2].map(|()| KnownFaults::default()),
        );
        log.record(found(&mut known[0], 0..70, FaultKind::Denied));
        log.record(found(&mut known[1], 70..100, FaultKind::Denied));
        log.record(found(
            &mut KnownFaults::default(),
            100..101,
            FaultKind::Damaged,
        ));
        let due = log.take_due();
        assert_eq!(
            counts(&due),
            [(FaultKind::Denied, 100), (FaultKind::Damaged, 1)]
        );
        let denied = &due[&(PathBuf::from("/b"), FaultKind::Denied)];
        assert_eq!(denied.example.as_deref(), Some("t partition 70"));
        assert_eq!(denied.reason, "/b/logs/70: Permission denied");
        assert_eq!(log.take_due(), FaultGroups::new());
    }

    #[test]
    fn a_fault_is_counted_once_and_logged_again_when_the_count_doubles() {
        let (log, mut known) = (FaultLog::default(), KnownFaults::default());
        let mut lines = Vec::new();
        for end in 1..=9 {
            log.record(found(&mut known, 0..end, FaultKind::Damaged));
            lines.extend(counts(&log.take_due()).iter().map(|&(_, count)| count));
        }
        assert_eq!(lines, [1, 2, 4, 8]);
    }

    #[test]
    fn an_offline_directory_is_logged_with_its_own_reason() {
        let log = FaultLog::default();
        let offline = OfflineDirectory {
            path: "/b".into(),
            reason: "gone".to_owned(),
        };
        let mut lines = Vec::new();
        for partitions in [0..0, 0..3] {
            let mut known = KnownFaults::default();
            for _ in 0..2 {
                let faulty = partitions
                    .clone()
                    .map(|index| faulty(index, FaultKind::Directory));
                log.record(known.update(faulty.collect(), vec![offline.clone()]));
                lines.extend(log.take_due().into_values());
            }
        }
        let logged = lines.iter().map(|it| (it.partitions, it.reason.as_str()));
        assert_eq!(logged.collect::<Vec<_>>(), [(0, "gone"), (3, "gone")]);
    }
}
