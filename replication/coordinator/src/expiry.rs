//! The state of the passes in which the coordinator looks for expired offsets.
//!
//! An offset expires by default only if its partition has no record at it, which only the partition's
//! leader knows. A regular pass therefore collects the logs in question, the caller looks them up,
//! and a second pass deletes the offsets.

use std::collections::{BTreeMap, BTreeSet};

use types::{OffsetRange, PartitionIndex, TimestampMs, TopicName};

use crate::text::GroupId;

/// A partition, with the name of its topic.
pub type LogName = (TopicName, PartitionIndex);

/// The offsets of the committed records in each log.
pub type LogRanges = BTreeMap<LogName, OffsetRange>;

/// Which offsets of a group to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// Those that nobody can need any more.
    Regular,
    /// Also those that are kept beyond the retention time.
    ForOffsets,
    /// Like `ForOffsets`, but only if the group goes with them.
    ForGroups,
}

/// The progress of the lookup between two passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Lookup {
    #[default]
    None,
    /// A regular pass has ended, and wants logs.
    Wanted,
    Running,
    /// The second pass is due or in progress.
    Found,
}

/// The current or latest pass. Each set has at most one entry for each offset or group.
#[derive(Debug, Default)]
pub(crate) struct RetentionPass {
    /// The last group that was checked, while the pass is in progress.
    pub(crate) cursor: Option<GroupId>,
    pub(crate) lookup: Lookup,
    pub(crate) wanted: BTreeSet<LogName>,
    /// Empty from the start of a regular pass, so that an old range deletes nothing.
    pub(crate) ranges: LogRanges,
    /// The groups with offsets that are kept beyond the retention time, longest unused first.
    pub(crate) overdue: BTreeSet<(TimestampMs, GroupId)>,
    /// The group that has last been asked to make room.
    pub(crate) evicted: Option<GroupId>,
}

impl RetentionPass {
    /// Returns `false` only if the log is known to have no record at `offset`.
    pub(crate) fn may_have_record(&mut self, log: LogName, offset: i64) -> bool {
        if let Some(range) = self.ranges.get(&log) {
            return (range.start.get()..range.end.get()).contains(&offset);
        }
        self.wanted.insert(log);
        true
    }

    pub(crate) fn note_overdue(&mut self, group: &GroupId, unused_since: TimestampMs) {
        self.overdue.insert((unused_since, group.clone()));
    }
}
