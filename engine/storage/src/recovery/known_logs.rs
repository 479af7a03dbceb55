//! The logs that the metadata lists, and the handling of any other log that is found at startup.
//!
//! | incarnation | its log |
//! |---|---|
//! | belongs to a partition | is opened |
//! | was allocated, but no longer has a partition | was deleted, and its remaining files are removed |
//! | is like that, but its topic is tiered | is *dropped*. It is opened, because it may have the last copy of an object |
//! | was never allocated according to the metadata | is *unknown*, because the metadata lost it. It is replayed like any other log, moved to `unknown/`, and never deleted |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use types::{CollectMap, Incarnation, PartitionIndex, TopicId, TopicPartition};

use crate::log_id::LogId;
use crate::mutants::{self, Mutant};

/// The action to take for a log that is found at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disposition {
    /// The metadata lists the log, or it is a dropped one.
    Keep,
    /// The log was deleted.
    Removed,
    /// The metadata has no record of the log.
    SetAside,
}

/// The logs that the metadata lists, and the unknown logs found on disk. It is `Send`, so that all
/// shards can share it.
#[derive(Clone, Debug, Default)]
pub struct KnownLogs {
    logs: BTreeMap<Incarnation, LogId>,
    /// Incarnations that were never allocated.
    unused: Vec<Range<Incarnation>>,
    /// The unknown logs, identified by their directory names.
    unknown: BTreeMap<Incarnation, LogId>,
    tiered: BTreeSet<TopicId>,
    /// The logs of those topics that a move has dropped.
    dropped: BTreeMap<Incarnation, LogId>,
}

impl KnownLogs {
    /// Creates the set from the logs in the metadata and the incarnations that were never
    /// allocated.
    pub fn new(logs: impl IntoIterator<Item = LogId>, unused: Vec<Range<Incarnation>>) -> Self {
        let logs = logs.into_iter().map(|id| (id.incarnation, id));
        Self {
            logs: logs.collect_map(),
            unused,
            unknown: BTreeMap::new(),
            tiered: BTreeSet::new(),
            dropped: BTreeMap::new(),
        }
    }

    /// Names the tiered topics, whose dropped logs the caller must open and delete.
    #[must_use]
    pub fn with_tiered(mut self, topics: impl IntoIterator<Item = TopicId>) -> Self {
        self.tiered.extend(topics);
        self
    }

    /// Returns the dropped logs that can be opened. The others count as deleted from now on.
    pub fn retain_dropped(&mut self, can_open: impl Fn(Incarnation) -> bool) -> Vec<LogId> {
        self.dropped.retain(|&log, _| can_open(log));
        self.dropped.values().copied().collect()
    }

    /// Records the full ID of an unlisted log, since the journal has only its incarnation.
    pub(crate) fn record(&mut self, id: LogId) {
        let disposition = self.disposition(&id);
        if disposition == Disposition::SetAside {
            self.unknown.insert(id.incarnation, id);
        } else if disposition == Disposition::Removed && self.tiered.contains(&id.partition.topic) {
            self.dropped.insert(id.incarnation, id);
        }
    }

    /// Returns the log with this incarnation, or `None` if it was deleted.
    pub(crate) fn find(&self, incarnation: Incarnation) -> Option<LogId> {
        let named = self.opened(incarnation);
        let named = named.or_else(|| self.unknown.get(&incarnation)).copied();
        named.or_else(|| self.is_unused(incarnation).then(|| anonymous(incarnation)))
    }

    /// Decides what to do with a log's directory.
    ///
    /// If the incarnation belongs to a different partition, it cannot have been allocated to this
    /// log, so the log is unknown.
    pub(crate) fn disposition(&self, id: &LogId) -> Disposition {
        match self.opened(id.incarnation) {
            Some(known) if known == id => Disposition::Keep,
            _ if mutants::is_on(Mutant::UnknownLogRemoved) => Disposition::Removed,
            None if !self.is_unused(id.incarnation) => Disposition::Removed,
            Some(_) | None => Disposition::SetAside,
        }
    }

    fn opened(&self, incarnation: Incarnation) -> Option<&LogId> {
        let listed = self.logs.get(&incarnation);
        listed.or_else(|| self.dropped.get(&incarnation))
    }

    fn is_unused(&self, incarnation: Incarnation) -> bool {
        self.unused.iter().any(|range| range.contains(&incarnation))
    }
}

/// Returns a dummy ID for an unknown log that was never written out, and so has no directory name
/// to identify its partition.
fn anonymous(incarnation: Incarnation) -> LogId {
    LogId {
        partition: TopicPartition {
            topic: TopicId([0; 16]),
            partition: PartitionIndex::new(0).expect("zero is an index"),
        },
        incarnation,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(topic: u8, incarnation: u64) -> LogId {
        let mut id = anonymous(Incarnation(incarnation));
        id.partition.topic = TopicId([topic; 16]);
        id
    }

    #[test]
    fn a_dropped_log_is_kept_if_its_topic_is_tiered_and_it_can_be_opened() {
        let mut known = KnownLogs::new([id(1, 4)], Vec::new()).with_tiered([TopicId([1; 16])]);
        let logs = [id(1, 1), id(1, 2), id(2, 3), id(1, 4)];
        for log in logs {
            known.record(log);
        }
        assert_eq!(known.find(Incarnation(2)), Some(id(1, 2)));
        assert_eq!(known.retain_dropped(|it| it.0 != 2), [id(1, 1)]);
        let kept = logs.map(|it| known.disposition(&it) == Disposition::Keep);
        assert_eq!(kept, [true, false, false, true]);
    }

    #[test]
    fn a_log_is_deleted_only_if_its_incarnation_was_allocated_and_has_no_partition() {
        let unused =
            [3..5, 9..u64::MAX].map(|range| Incarnation(range.start)..Incarnation(range.end));
        let mut known = KnownLogs::new([id(1, 1), id(1, 8)], unused.to_vec());
        let dispositions = [
            (id(1, 1), Disposition::Keep),
            (id(2, 1), Disposition::SetAside),
            (id(1, 2), Disposition::Removed),
            (id(1, 4), Disposition::SetAside),
            (id(1, 7), Disposition::Removed),
            (id(1, 8), Disposition::Keep),
            (id(1, 9), Disposition::SetAside),
        ];
        for (log, disposition) in dispositions {
            assert_eq!(known.disposition(&log), disposition, "{log}");
            known.record(log);
        }
        let found = [1, 2, 4, 8, 9, 10].map(|incarnation| known.find(Incarnation(incarnation)));
        let anonymous = anonymous(Incarnation(10));
        let want = [
            Some(id(1, 1)),
            None,
            Some(id(1, 4)),
            Some(id(1, 8)),
            Some(id(1, 9)),
            Some(anonymous),
        ];
        assert_eq!(found, want);
    }
}
