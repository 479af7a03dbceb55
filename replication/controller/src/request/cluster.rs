//! The request types for broker registration, ISR changes, elections and reassignments.

use std::collections::{BTreeMap, BTreeSet};

use types::{Incarnation, LeaderEpoch, NodeId, TopicName, TopicPartition};

use crate::image::{
    Broker, BrokerEpoch, Configs, DirectoryId, Endpoint, LEVEL_NEWEST, PartitionEpoch, Run,
};
use crate::log_ends::LogEnds;

/// The registration request of a starting broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub node: NodeId,
    pub run: Run,
    /// The epoch of the registration that this one replaces, or `None` for the first. The request
    /// is rejected unless this matches the current registration.
    pub replaces: Option<BrokerEpoch>,
    pub rack: Option<String>,
    /// The endpoints for clients. If empty, the broker advertises the address that the client
    /// connected to.
    pub endpoints: Vec<Endpoint>,
    /// The endpoints for other nodes.
    pub internal_endpoints: Vec<Endpoint>,
    /// The data directories that are present, in configured order.
    pub directories: Vec<DirectoryId>,
    pub logs: ReportedLogs,
    /// For each data directory, the ID of the run that shut it down cleanly, or zeros if none did.
    /// Empty for releases that do not record it.
    pub stopped_runs: Vec<[u8; 16]>,
    /// Whether a data directory is known to be a copy, which may lack acknowledged records.
    pub is_copy: bool,
    /// Logs that are known to be at least as complete as every other replica, even if their
    /// directory is an older copy. The directory was written after all other replicas had left the
    /// ISR, and none has rejoined.
    pub recent_logs: BTreeSet<Incarnation>,
    /// Other brokers that are waiting to register after an unclean shutdown, although the image
    /// still shows them as active.
    pub restarting: BTreeSet<NodeId>,
    /// The highest incarnation of any log on the broker's disks.
    pub newest_log: Option<Incarnation>,
    /// The highest leader epoch in the broker's logs that undone changes may have handed out. That
    /// is any epoch if the broker has lost its metadata, and otherwise one ahead of its partition's.
    pub undone_epoch: Option<LeaderEpoch>,
    /// Set by a node that is not in a cluster, and so has nobody to reveal a restore to it.
    pub standalone: Option<Standalone>,
    /// The keys of the node's file that the cluster stores, with [`crate::image::UNSET`] for a missing
    /// line.
    pub defaults: Configs,
    /// The `quorum.voters` of the node's file.
    pub voters: Vec<NodeId>,
    /// The highest metadata level that the broker supports.
    pub level_max: u16,
    /// Whether the broker starts fenced, until a heartbeat unfences it. A broker with a current
    /// image and open logs can skip this.
    pub is_fenced: bool,
}

impl Registration {
    /// Creates a minimal first registration for a broker that is ready and whose logs are intact.
    pub fn new(node: NodeId, run: Run) -> Self {
        Self {
            node,
            run,
            replaces: None,
            rack: None,
            endpoints: Vec::new(),
            internal_endpoints: Vec::new(),
            directories: Vec::new(),
            logs: ReportedLogs::ALL_INTACT,
            stopped_runs: Vec::new(),
            is_copy: false,
            recent_logs: BTreeSet::new(),
            restarting: BTreeSet::new(),
            newest_log: None,
            undone_epoch: None,
            standalone: None,
            defaults: Configs::new(),
            voters: Vec::new(),
            level_max: LEVEL_NEWEST,
            is_fenced: false,
        }
    }

    /// Returns whether a data directory may be an older copy, because the last registered run did
    /// not shut it down cleanly. A copy taken from a running node is indistinguishable from a disk
    /// after a crash.
    pub fn may_be_restored(&self, current: Option<&Broker>) -> bool {
        current.is_some_and(|current| self.stopped_runs.iter().any(|run| *run != current.run.id))
    }
}

/// The inputs with which a standalone node skips counters that undone changes may have issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standalone {
    pub random: u32,
    /// The highest leader epoch in the node's logs. `None` leaves every partition in its epoch.
    pub epochs_above: Option<LeaderEpoch>,
}

/// The condition of a broker's logs at startup, relative to its previous registration.
///
/// A log is intact only if it is in a directory of that registration, is not corrupt, and reaches
/// its persisted high watermark. With `durability=os`, the machine must also not have lost power.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedLogs {
    pub listed: BTreeMap<Incarnation, LogCondition>,
    /// The condition of all unlisted logs. `Intact` is accepted only if the broker's data
    /// directories have not changed.
    pub others: LogCondition,
}

impl ReportedLogs {
    pub const ALL_INTACT: Self = Self {
        listed: BTreeMap::new(),
        others: LogCondition::Intact,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCondition {
    /// The log has lost no records.
    Intact,
    /// The log's directory is missing or has failed, and may come back.
    Offline,
    /// The log may have lost records.
    Lost,
    /// The log shows no damage but may lack its last records, because a power failure dropped
    /// unsynced writes or its directory is an older copy. Only a comparison with other replicas can
    /// detect this.
    Unsynced,
}

/// A state transition of a registered broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerStep {
    /// The broker's lease expired, or it requested to be fenced. Other brokers take over.
    Fence,
    /// The broker has caught up and is ready.
    Unfence,
    /// The broker is about to stop, and other brokers take over first.
    ShutDown,
}

/// An ISR change that a leader proposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: PartitionEpoch,
    /// The proposed members, each with the broker epoch in which it was seen to be in sync
    /// (KIP-903). The leader must discard a follower's progress when the replica's incarnation
    /// changes.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
}

/// A partition identified by topic name, as in client requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionName {
    pub topic: TopicName,
    pub index: i32,
}

/// The type of a leader election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Election {
    /// Elects the first replica if it is in sync.
    Preferred,
    /// Elects the replica with the longest log for a leaderless partition, even if committed
    /// records are lost. Every replica on an active broker must have reported its log end.
    Unclean(LogEnds),
}

/// The target of a partition reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaAssignment {
    pub partition: PartitionName,
    /// The target brokers, preferred leader first. `None` cancels the ongoing reassignment.
    pub replicas: Option<Vec<NodeId>>,
}

/// The role that a replica gives up because its disk is full, stalled or corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resignation {
    /// The leader hands over to another in-sync replica.
    Leadership {
        /// The in-sync replica to prefer, or an eligible one to elect if no other is in sync,
        /// because it cannot catch up with this leader.
        successor: Option<NodeId>,
    },
    /// Like `Leadership`, but `preferred` counts only while it is in sync. The leader's metadata may
    /// be too old to show that this replica has lost records.
    Handover { preferred: NodeId },
    /// An eligible follower has to truncate records that may be committed, so elections must not
    /// rely on it.
    Eligibility,
}
