//! What one shard reports.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use controller::quota::QuotaKind;
use runtime::{DiskSpace, ProcessUsage};
use storage::StoreMetrics;
use types::{ByteCount, Latencies, NodeId, Offset, PartitionIndex, ShardId, TopicId};

use crate::config::Pool;
use crate::partition::Traffic;

/// What one shard counted since it started, and where its partitions stand.
#[derive(Clone, Debug)]
pub struct ShardReport {
    pub(crate) shard: ShardId,
    /// Whether it serves its partitions.
    pub(crate) ready: bool,
    /// Its connections.
    pub(crate) server: server::Metrics,
    /// Its stores, once they are open, in the order of the data directories.
    pub(crate) stores: Vec<StoreMetrics>,
    pub(crate) fetch_sessions: usize,
    pub(crate) memory: MemoryReport,
    /// How long clients with quotas were told to wait.
    pub(crate) quota_waits: BTreeMap<QuotaKind, Latencies>,
    /// How often it stopped turning.
    pub(crate) stalls: runtime::Stalls,
    /// Its partitions in service.
    pub(crate) partitions: Vec<PartitionReport>,
    /// What is wrong with partitions, in service or not.
    pub(crate) faults: Vec<PartitionFault>,
    /// How often a partition with several replicas got another leader, as far as it has one here.
    pub(crate) leader_changes: u64,
}

impl ShardReport {
    /// Returns the partitions that this node leads.
    pub(crate) fn led(&self) -> impl Iterator<Item = &PartitionReport> {
        self.partitions.iter().filter(|partition| partition.leads)
    }
}

/// The memory pools of one shard.
#[derive(Clone, Debug)]
pub(crate) struct MemoryReport {
    /// The budget of the whole node, of which they are a part.
    pub(crate) budget: Option<ByteCount>,
    pub(crate) pools: [PoolReport; Pool::ALL.len()],
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolReport {
    pub(crate) pool: Pool,
    pub(crate) used: ByteCount,
    pub(crate) size: ByteCount,
}

/// What a node tells as a whole.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeReport {
    /// Its resident memory.
    pub(crate) memory_bytes: u64,
    /// What else the process takes, if the kernel tells.
    pub(crate) usage: Option<ProcessUsage>,
    /// Lines of the log that could not be written.
    pub(crate) log_lines_lost: u64,
    /// The file systems of its data directories, as far as they answer.
    pub(crate) disks: Vec<(PathBuf, DiskSpace)>,
    pub(crate) cluster: ClusterReport,
}

/// What a node knows of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterReport {
    /// Whether the controller of this node decides.
    pub(crate) controls: bool,
    pub(crate) brokers_up: usize,
    pub(crate) brokers_down: usize,
    pub(crate) partitions_without_leader: usize,
}

/// Something that keeps a partition, or some of it, from being served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionFault {
    /// The topic's name.
    pub(crate) topic: String,
    pub(crate) partition: PartitionIndex,
    /// The file and the cause.
    pub(crate) reason: String,
}

impl fmt::Display for PartitionFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition, reason) = (&self.topic, self.partition, &self.reason);
        write!(f, "{topic} partition {partition}: {reason}")
    }
}

/// Where one partition stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionReport {
    /// The topic's name.
    pub(crate) topic: String,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionIndex,
    /// The first offset.
    pub(crate) start: Offset,
    /// Below it consumers may read.
    pub(crate) high_watermark: Offset,
    /// The offset of the next record.
    pub(crate) end: Offset,
    /// Whether this node leads it.
    pub(crate) leads: bool,
    pub(crate) replicas: ReplicaCounts,
    pub(crate) traffic: Traffic,
}

/// What metadata says of the replicas of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaCounts {
    pub(crate) count: usize,
    pub(crate) in_sync: usize,
    /// How many must be in sync for writes with acks=all.
    pub(crate) in_sync_min: usize,
    pub(crate) leader: Option<NodeId>,
    /// The one that leads if nothing is wrong.
    pub(crate) preferred: Option<NodeId>,
}

impl ReplicaCounts {
    /// Returns whether some are not in sync.
    pub(crate) fn is_incomplete(self) -> bool {
        self.in_sync < self.count
    }

    /// Returns whether too few are in sync for writes with acks=all.
    pub(crate) fn are_too_few(self) -> bool {
        self.in_sync < self.in_sync_min.min(self.count)
    }
}
