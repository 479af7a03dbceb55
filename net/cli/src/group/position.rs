//! A group's position in a partition, and what follows from it: lag, lost records, or an offset
//! beyond the end of the log.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::{GroupMember, GroupOffset, PartitionKey};
use client::blocking::{Admin, Cluster};
use serde_json::Value;
use types::{Offset, OffsetRange};

use crate::output::{counted, line};

pub(super) type Rows = BTreeMap<PartitionKey, Row>;

/// The state of one partition. Unknown values are `None`.
#[derive(Debug, Default)]
pub(super) struct Row {
    /// In a share group, the start offset.
    pub(super) committed: Option<Offset>,
    /// In a share group, the unfinished records as the broker counts them.
    pub(super) unfinished: Option<u64>,
    pub(super) log: Option<OffsetRange>,
    pub(super) member: Option<GroupMember>,
    pub(super) age: Option<Duration>,
}

impl Row {
    /// Returns the first unread offset that is still in the log.
    pub(super) fn unread(&self) -> Option<Offset> {
        Some(self.committed?.max(self.log?.start))
    }

    /// Returns the number of unread offsets. An empty log has no lag, even without a committed
    /// offset.
    pub(super) fn lag(&self) -> Option<u64> {
        let log = self.log?;
        if log.start == log.end {
            return Some(0);
        }
        let unread = log.end.since(self.unread()?).unwrap_or(0);
        // The broker goes on counting deleted records until the group fetches again.
        Some(self.unfinished.map_or(unread, |it| it.min(unread)))
    }

    pub(super) fn lost(&self) -> Option<u64> {
        let offset = GroupOffset {
            start: self.committed?,
            lag: self.unfinished,
        };
        Some(lost_records(offset, self.log?))
    }

    /// Returns the distance by which the committed offset exceeds the high watermark.
    pub(super) fn beyond_end(&self) -> Option<u64> {
        Some(self.committed?.since(self.log?.end).unwrap_or(0))
    }
}

/// Returns the number of offsets that were deleted before the group had finished them. For a share
/// group that has finished records after the log start offset, this is a lower bound.
pub(crate) fn lost_records(offset: GroupOffset, log: OffsetRange) -> u64 {
    let Some(deleted @ 1..) = log.start.since(offset.start) else {
        return 0;
    };
    let kept = log.end.since(log.start).unwrap_or(0);
    // The group's start offset is unfinished in any case.
    (offset.lag).map_or(deleted, |it| it.saturating_sub(kept).clamp(1, deleted))
}

/// Reads the offsets again if they show a loss, because they are older than the log start offsets.
/// An application such as Kafka Streams deletes records right after it has committed them.
pub(super) fn confirm_losses(cluster: &mut Cluster, group: &str, is_share: bool, rows: &mut Rows) {
    if Anomalies::of(rows).lost == 0 {
        return;
    }
    let offsets = Admin::new(cluster).group_offsets(group, is_share);
    for (key, latest) in offsets.unwrap_or_default() {
        if let Some(row) = rows.get_mut(&key).filter(|it| it.lost() > Some(0))
            && let (Ok(latest), Some(log)) = (latest, row.log)
        {
            // The end of the log is now the older one.
            row.committed = Some(latest.start.min(log.end));
            row.unfinished = latest.lag;
        }
    }
}

/// How far a group's offsets lie outside their logs, in the partitions where that is known.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Anomalies {
    pub(crate) lost: u64,
    pub(crate) beyond_end: u64,
}

impl Anomalies {
    pub(super) fn of(rows: &Rows) -> Self {
        let sum = |of: fn(&Row) -> Option<u64>| {
            let known = rows.values().filter_map(of);
            known.fold(0, u64::saturating_add)
        };
        Self {
            lost: sum(Row::lost),
            beyond_end: sum(Row::beyond_end),
        }
    }

    /// Adds the two figures to a document, as `null` if they are unknown.
    pub(crate) fn add_to(known: Option<Self>, json: &mut Value) {
        json["lost_records"] = known.map(|it| it.lost).into();
        json["beyond_end_records"] = known.map(|it| it.beyond_end).into();
    }

    /// Returns a paragraph with the cause and the remedy for each figure that is not zero.
    pub(super) fn warnings(self) -> String {
        let mut text = String::new();
        if self.lost > 0 {
            let lost = counted(self.lost, "record");
            text += "\n";
            text += &line(&format!(
                "The group has lost {lost}, which retention or a trim deleted before the group read them."
            ));
            text += "To lose no more, start or add consumers, or raise the topic's retention.ms and retention.bytes.\n";
        }
        if self.beyond_end > 0 {
            let distance = counted(self.beyond_end, "record");
            text += "\n";
            text += &line(&format!(
                "The group is {distance} beyond the end of the log, which was truncated, or else a client committed a wrong offset."
            ));
            text += "It can miss the next records. Stop its consumers, and choose an offset with riverrun group reset.\n";
        }
        text
    }
}
