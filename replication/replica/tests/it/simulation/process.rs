//! The in-memory state of a broker process, which is lost when the process exits.

use replica::{Follower, Leader, LeaderMarks, Shutdown, Step};
use types::{LeaderEpoch, Monotonic, Offset};

use crate::simulation::disk::{Log, offset};
use crate::simulation::messages::{Metadata, NODES_MAX, SentFetch};

#[derive(Default)]
pub(crate) enum Role {
    /// No metadata has been received yet.
    #[default]
    None,
    Leader(Leader),
    Follower(Follower),
}

/// A fetch that is waiting for new data.
#[derive(Clone, Copy)]
pub(crate) struct Parked {
    pub(crate) sent: SentFetch,
    pub(crate) until: u64,
}

pub(crate) struct Process {
    pub(crate) log: Log,
    pub(crate) synced_end: usize,
    pub(crate) truncations: u64,
    pub(crate) is_syncing: bool,
    pub(crate) shutdown: Shutdown,
    pub(crate) recovered_high_watermark: usize,
    pub(crate) broker_epoch: Option<i64>,
    /// The broker epoch that the registration will supersede.
    pub(crate) replaces: i64,
    pub(crate) metadata: Option<Metadata>,
    pub(crate) min_in_file: usize,
    pub(crate) role: Role,
    /// The step in progress. Role changes wait until it completes.
    pub(crate) step: Option<Step>,
    /// The high watermark last exposed to consumers.
    pub(crate) visible: usize,
    /// The latest epoch in which this replica was the leader or its log matched the leader's.
    pub(crate) matched_epoch: LeaderEpoch,
    /// The end offset and value of each unacknowledged produce request.
    pub(crate) produces: Vec<(usize, u64)>,
    pub(crate) parked: [Option<Parked>; NODES_MAX],
    /// The marks last sent to each follower.
    pub(crate) sent_marks: [Option<LeaderMarks>; NODES_MAX],
    pub(crate) heartbeat_at: u64,
    pub(crate) wake_at: u64,
}

impl Default for Process {
    fn default() -> Self {
        let shutdown = Shutdown::Unclean { is_same_boot: true };
        Self::recovered(Log::default(), shutdown, 0)
    }
}

impl Process {
    pub(crate) fn recovered(mut log: Log, shutdown: Shutdown, min_in_file: usize) -> Self {
        let recovered_high_watermark = log.high_watermark;
        log.high_watermark = log.high_watermark.min(log.end());
        let replaces = match shutdown {
            Shutdown::Clean(epoch) => epoch.0,
            Shutdown::Unclean { .. } => -1,
        };
        Self {
            synced_end: log.end(),
            visible: log.high_watermark,
            log,
            truncations: 0,
            is_syncing: false,
            shutdown,
            recovered_high_watermark,
            broker_epoch: None,
            replaces,
            metadata: None,
            min_in_file,
            role: Role::None,
            step: None,
            matched_epoch: LeaderEpoch::ZERO,
            produces: Vec::new(),
            parked: [None; NODES_MAX],
            sent_marks: [None; NODES_MAX],
            heartbeat_at: 0,
            wake_at: u64::MAX,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        match &self.role {
            Role::None => offset(self.log.high_watermark),
            Role::Leader(leader) => leader.high_watermark(),
            Role::Follower(follower) => follower.high_watermark(),
        }
    }

    pub(crate) fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        match &self.role {
            Role::None => None,
            Role::Leader(leader) => leader.deadline(now),
            Role::Follower(follower) => follower.deadline(),
        }
    }
}
