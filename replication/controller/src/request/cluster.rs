//! What is asked about brokers, and about who holds and leads partitions.

use std::collections::{BTreeMap, BTreeSet};

use types::{Incarnation, LeaderEpoch, NodeId, TopicName, TopicPartition};

use crate::image::{Broker, BrokerEpoch, DirectoryId, Endpoint, LEVEL_NEWEST, PartitionEpoch, Run};
use crate::log_ends::LogEnds;

/// A broker that has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub node: NodeId,
    pub run: Run,
    /// The registration of this node that it takes over from, as the broker knows it; `None`: it is
    /// the first. Another one than the present is refused.
    pub replaces: Option<BrokerEpoch>,
    /// Where it stands, if it says so.
    pub rack: Option<String>,
    /// Its addresses for clients; none means: the one that the client dialled.
    pub endpoints: Vec<Endpoint>,
    /// Its addresses for other nodes.
    pub internal_endpoints: Vec<Endpoint>,
    /// Its data directories that are there, the first one first.
    pub directories: Vec<DirectoryId>,
    pub logs: FoundLogs,
    /// For each data directory, the ID of the run that shut it down cleanly; zeros if none did. Empty from a
    /// release that does not record it.
    pub stopped_runs: Vec<[u8; 16]>,
    /// Logs that lack nothing that another replica has, even if their directory is an older copy: the directory was
    /// written after the others had left the ISR, and none has returned.
    pub recent_logs: BTreeSet<Incarnation>,
    /// Other brokers that wait to register after an unclean shutdown, though the image still has them active.
    pub restarting: BTreeSet<NodeId>,
    /// The highest incarnation of any log on its disks.
    pub newest_log: Option<Incarnation>,
    /// The highest metadata level that it reads.
    pub level_max: u16,
    /// Whether it waits for a heartbeat to unfence it. A broker may do without if it has the present
    /// image and its logs are open.
    pub is_fenced: bool,
}

impl Registration {
    /// Makes the first registration of a broker that is ready, has all its logs and says no more of
    /// itself.
    pub fn new(node: NodeId, run: Run) -> Self {
        Self {
            node,
            run,
            replaces: None,
            rack: None,
            endpoints: Vec::new(),
            internal_endpoints: Vec::new(),
            directories: Vec::new(),
            logs: FoundLogs::ALL_INTACT,
            stopped_runs: Vec::new(),
            recent_logs: BTreeSet::new(),
            restarting: BTreeSet::new(),
            newest_log: None,
            level_max: LEVEL_NEWEST,
            is_fenced: false,
        }
    }

    /// Returns whether a data directory may be an older copy: it was not shut down cleanly by the run that
    /// registered last. A copy of a running node cannot be told from a disk after a crash.
    pub fn may_be_restored(&self, present: Option<&Broker>) -> bool {
        present.is_some_and(|present| self.stopped_runs.iter().any(|run| *run != present.run.id))
    }
}

/// In what condition a broker found its logs, compared with how its last registration left them.
///
/// A log counts as intact only if it lies in a directory of that registration, nothing in it is
/// damaged and it reaches its persisted high watermark; with `durability=os` also only if the machine
/// has not lost power.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundLogs {
    pub listed: BTreeMap<Incarnation, LogCondition>,
    /// What holds for all that are not listed. Intact is believed only if the broker's data
    /// directories are the same as before.
    pub others: LogCondition,
}

impl FoundLogs {
    pub const ALL_INTACT: Self = Self {
        listed: BTreeMap::new(),
        others: LogCondition::Intact,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogCondition {
    /// It has all that it had.
    Intact,
    /// Its directory is missing or fails, and may come back.
    Offline,
    /// It may lack records that it had.
    Lost,
    /// It shows no loss, but may lack its last records: a power failure may have taken those that were not synced,
    /// or its directory may be an older copy. Only a comparison with other replicas can tell.
    Unsynced,
}

/// What becomes of a broker between its registrations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerStep {
    /// It is silent, or asks for it: others take over.
    Fence,
    /// It is ready.
    Unfence,
    /// It is about to stop: others take over first.
    ShutDown,
}

/// An in-sync set that a leader proposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    pub partition: TopicPartition,
    /// The leader's epoch, as it knows it.
    pub leader_epoch: LeaderEpoch,
    /// The state that the proposal is a change of.
    pub partition_epoch: PartitionEpoch,
    /// The members, each with the broker epoch by which it was found to be in sync (KIP-903). What a
    /// leader knows of a follower is void once the replica has another incarnation.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
}

/// A partition by name, as clients say it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionName {
    pub topic: TopicName,
    pub index: i32,
}

/// Who may be elected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Election {
    /// The first replica, if it is in sync.
    Preferred,
    /// Where there is no leader: the replica with the greatest log, though committed records may be
    /// lost. Every replica on an active broker must have told its end.
    Unclean(LogEnds),
}

/// Where a partition is to go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaAssignment {
    pub partition: PartitionName,
    /// The brokers, the preferred leader first; `None` calls off the reassignment under way.
    pub replicas: Option<Vec<NodeId>>,
}

/// What a replica gives up, because its disk is full, stuck or damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resignation {
    /// Another in-sync replica is to lead.
    Leadership {
        /// An eligible replica that leads if there is none: it cannot get in sync with this leader.
        successor: Option<NodeId>,
    },
    /// An eligible follower has to remove records that may be committed, so no election may count on it.
    Eligibility,
}
