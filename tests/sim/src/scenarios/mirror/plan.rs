//! The topics of a mirror run, and the choices that hold for all of it. Each seed enables a random
//! subset of the operators' actions, so that rare combinations are common in some runs.

use std::time::Duration;

use crate::rng::Rng;

/// Keeps every record, and gets more partitions.
pub(super) const PLAIN: &str = "plain";

pub(super) const COMPACTED: &str = "compacted";

/// Loses records to retention and DeleteRecords.
pub(super) const TRIMMED: &str = "trimmed";

/// Is deleted and created again.
pub(super) const RECREATED: &str = "recreated";

/// Is created while the copiers are running.
pub(super) const LATE: &str = "late";

/// Is compacted with such a lag that it keeps every record.
pub(super) const LAGGED: &str = "lagged";

/// Is an ordinary topic in both clusters, so it is never copied.
pub(super) const TAKEN: &str = "taken";

pub(super) const GROUPS: [&str; 2] = ["exactly-once", "at-least-once"];

/// The config that the source's operator changes.
pub(super) const CHANGED_CONFIG: &str = "max.message.bytes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    DeleteRecords,
    AddPartition,
    CreateLate,
    Recreate,
    ChangeConfig,
    DeleteMirror,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The target stays a copy.
    Standby,
    Promote,
    Force,
}

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each one is a choice")]
pub(crate) struct Plan {
    pub(super) source_nodes: i32,
    pub(super) target_nodes: i32,
    pub(super) copiers: usize,
    pub(super) has_transactions: bool,
    pub(super) has_compaction: bool,
    /// The longest pause of a reader of the target.
    pub(super) reader_idle_max_ms: u64,
    pub(super) actions: Vec<Action>,
    /// Whether the source may lose committed records.
    pub(super) loses_records: bool,
    /// Whether compaction removes tombstones and markers so soon that a copier can miss them.
    pub(super) forgets_tombstones: bool,
    /// Whether [`TRIMMED`] has a short retention.
    pub(super) has_retention: bool,
    /// The longest pause of a writer.
    pub(super) idle_max_ms: u64,
    /// The share of writes after which a transaction stays open for a while.
    pub(super) linger_percent: u64,
    /// The share of the copiers' changes to the target that the network delays.
    pub(super) delay_percent: u64,
    pub(super) interval: Duration,
    pub(super) fetch_size_max: usize,
    /// Whether the copiers stay down until the target has swept for hanging transactions.
    pub(super) has_long_outage: bool,
    pub(super) ending: Ending,
}

impl Plan {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let mut actions = vec![
            Action::DeleteRecords,
            Action::DeleteRecords,
            Action::AddPartition,
            Action::CreateLate,
            Action::Recreate,
            Action::ChangeConfig,
            Action::DeleteMirror,
        ];
        actions.retain(|_| rng.percent(45));
        Self {
            source_nodes: rng.pick(&[1, 3]),
            target_nodes: rng.pick(&[1, 3]),
            copiers: 2,
            has_transactions: true,
            has_compaction: true,
            reader_idle_max_ms: 80,
            actions,
            loses_records: rng.percent(40),
            forgets_tombstones: rng.percent(30),
            has_retention: rng.percent(50),
            idle_max_ms: rng.pick(&[60, 200, 600]),
            linger_percent: rng.pick(&[5, 30]),
            delay_percent: rng.pick(&[0, 0, 5]),
            interval: Duration::from_millis(rng.pick(&[100, 300, 1_000])),
            fetch_size_max: rng.pick(&[300, 4_000, 1 << 20]),
            has_long_outage: rng.percent(6),
            ending: rng.pick(&[
                Ending::Standby,
                Ending::Promote,
                Ending::Promote,
                Ending::Force,
                Ending::Force,
            ]),
        }
    }

    /// Returns the configs of a topic in the source.
    pub(super) fn configs(&self, topic: &str) -> Vec<(&'static str, &'static str)> {
        let mut configs = vec![("segment.ms", "200")];
        if topic == LAGGED {
            configs.extend([
                ("cleanup.policy", "compact"),
                ("min.compaction.lag.ms", "86400000"),
            ]);
        }
        if topic == COMPACTED && self.has_compaction {
            let retention_ms = if self.forgets_tombstones {
                "300"
            } else {
                "86400000"
            };
            configs.extend([
                ("cleanup.policy", "compact"),
                ("delete.retention.ms", retention_ms),
            ]);
        }
        if topic == TRIMMED && self.has_retention {
            configs.push(("retention.ms", "400"));
        }
        // A single node has no unclean election, but can lose what it has not synced.
        if self.loses_records && self.source_nodes == 1 {
            configs.push(("durability", "os"));
        }
        configs
    }
}
