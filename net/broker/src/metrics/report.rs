//! Snapshots of shard and node state, from which the metrics and health pages are built.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{AddAssign, Deref};
use std::path::PathBuf;
use std::time::Duration;

use config::Pool;
use controller::quota::QuotaKind;
use coordinator::GroupId;
use runtime::{DiskSpace, ProcessUsage};
use storage::StoreMetrics;
use types::{ByteCount, ErrorCode, Latencies, NodeId, Offset, PartitionIndex, ShardId, TopicId};
use wire::api::ApiKey;
use wire::cluster::calls::NodeFault;

use crate::partition::Traffic;

/// One shard's counters since it started, and the current state of its partitions.
#[derive(Clone, Debug)]
pub struct ShardReport {
    pub(crate) shard: ShardId,
    /// Whether the shard is serving its partitions.
    pub(crate) ready: bool,
    /// Connection and request metrics.
    pub(crate) server: server::Metrics,
    pub(crate) rejections: Vec<RejectionReport>,
    /// The metrics of each store, in data directory order. Empty until the stores are open.
    pub(crate) stores: Vec<StoreMetrics>,
    pub(crate) fetch_sessions: usize,
    pub(crate) shares: ShareReport,
    /// `None` if the node has no object store.
    pub(crate) tiering: Option<TieringReport>,
    pub(crate) memory: MemoryReport,
    /// The throttle times of clients that exceeded a quota.
    pub(crate) quota_waits: BTreeMap<QuotaKind, Latencies>,
    /// The times that a task blocked the shard.
    pub(crate) stalls: runtime::Stalls,
    pub(crate) turns: runtime::Turns,
    /// The number of requests received from other shards.
    pub(crate) mesh_requests: u64,
    /// The listener, the kind of store, and the Unix time at which its first certificate expires.
    /// Only shard 0 has these.
    pub(crate) expiries: Vec<(String, &'static str, i64)>,
    /// The partitions that are online.
    pub(crate) partitions: Vec<PartitionReport>,
    pub(crate) led: LedCounts,
    /// The faults of partitions, both online and offline.
    pub(crate) faults: Vec<PartitionFault>,
    /// The topic of each led partition that is a mirror and that no copier keeps up to date.
    pub(crate) stale_mirrors: Vec<TopicId>,
    /// For each led partition of a mirror, its topic and the time since it was last up to date.
    pub(crate) mirror_lags: Vec<(TopicId, Option<Duration>)>,
    /// The number of leader changes of replicated partitions that have a replica on this shard.
    pub(crate) leader_changes: u64,
    pub(crate) isr: IsrCounts,
}

/// The replicas that have left an ISR, by their reason, and those that have joined one.
#[derive(Clone, Debug, Default)]
pub(crate) struct IsrCounts {
    pub(crate) shrinks: BTreeMap<&'static str, u64>,
    pub(crate) expands: u64,
}

/// Reports of more partitions than this are freed on a helper thread.
const ROWS_FREED_INLINE_MAX: usize = 4_000;

/// The reports of all shards.
#[derive(Debug, Default)]
pub(crate) struct Reports(pub(crate) Vec<ShardReport>);

impl Deref for Reports {
    type Target = [ShardReport];

    fn deref(&self) -> &[ShardReport] {
        &self.0
    }
}

impl Drop for Reports {
    fn drop(&mut self) {
        if self.iter().map(|it| it.partitions.len()).sum::<usize>() > ROWS_FREED_INLINE_MAX {
            runtime::drop_on_helper(std::mem::take(&mut self.0));
        }
    }
}

/// The numbers of online partitions that this node leads on one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LedCounts {
    pub(crate) all: usize,
    pub(crate) under_replicated: usize,
    pub(crate) under_min_isr: usize,
}

impl LedCounts {
    pub(crate) fn add(&mut self, partition: &PartitionReport) {
        if partition.leads {
            self.all += 1;
            self.under_replicated += usize::from(partition.replicas.is_under_replicated());
            self.under_min_isr += usize::from(partition.replicas.is_under_min_isr());
        }
    }
}

/// The number of a topic's partitions that an API has refused with one error.
#[derive(Clone, Debug)]
pub(crate) struct RejectionReport {
    /// Empty for topics that do not exist.
    pub(crate) topic: String,
    pub(crate) api: ApiKey,
    pub(crate) error: ErrorCode,
    pub(crate) count: u64,
    /// The time since the latest one.
    pub(crate) age: Duration,
}

/// The share groups of one shard.
#[derive(Clone, Debug)]
pub(crate) struct ShareReport {
    pub(crate) sessions: usize,
    /// The group, topic, partition and number of locked records of each share-partition.
    pub(crate) locked: Vec<(GroupId, String, PartitionIndex, u32)>,
    /// The same for the dead letters of each share-partition that cannot copy them all.
    pub(crate) blocked: Vec<(GroupId, String, PartitionIndex, u32)>,
    pub(crate) counts: Vec<(GroupId, GroupCounts)>,
    pub(crate) store_times: Latencies,
}

/// The counters of one share group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupCounts {
    pub(crate) records: share::Counts,
    /// The batches that were sent to the dead-letter topic, including those that have failed.
    pub(crate) writes: u64,
    pub(crate) failed_writes: u64,
}

/// The tiered storage of one shard.
#[derive(Clone, Debug)]
pub(crate) struct TieringReport {
    pub(crate) requests: object_store::Metrics,
    pub(crate) damaged_reads: u64,
    pub(crate) topics: Vec<(String, TierReport)>,
}

/// The bytes of a topic's tiered partitions that this node leads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TierReport {
    pub(crate) tiered: u64,
    pub(crate) pending: u64,
    pub(crate) pending_age: Duration,
}

impl AddAssign for TierReport {
    fn add_assign(&mut self, other: Self) {
        self.tiered += other.tiered;
        self.pending += other.pending;
        self.pending_age = self.pending_age.max(other.pending_age);
    }
}

/// The memory pools of one shard.
#[derive(Clone, Debug)]
pub(crate) struct MemoryReport {
    /// The memory budget of the whole node.
    pub(crate) budget: Option<ByteCount>,
    pub(crate) pools: [PoolReport; Pool::ALL.len()],
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolReport {
    pub(crate) pool: Pool,
    pub(crate) used: ByteCount,
    pub(crate) size: ByteCount,
}

/// The state of the node that is not specific to a shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeReport {
    pub(crate) memory_budget: Option<ByteCount>,
    /// The committed offsets for whose lag the page has no room.
    pub(crate) omitted_offsets: usize,
    /// The resident memory of the process.
    pub(crate) memory_bytes: u64,
    /// CPU time and file descriptor usage, if the kernel provides them.
    pub(crate) usage: Option<ProcessUsage>,
    /// The number of log lines that could not be written.
    pub(crate) log_lines_lost: u64,
    /// The disk space of each data directory whose file system could be queried.
    pub(crate) disks: Vec<(PathBuf, DiskSpace)>,
    pub(crate) cluster: ClusterReport,
    /// The faults of all nodes, as far as this one knows.
    pub(crate) faults: Vec<NodeFault>,
}

/// This node's view of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterReport {
    /// Whether this node is the active controller.
    pub(crate) is_active_controller: bool,
    pub(crate) brokers_up: usize,
    pub(crate) brokers_down: usize,
    pub(crate) partitions_without_leader: usize,
}

/// A problem that makes all or part of a partition unavailable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionFault {
    pub(crate) topic: String,
    pub(crate) partition: PartitionIndex,
    /// The affected file and the cause.
    pub(crate) reason: String,
}

impl fmt::Display for PartitionFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition, reason) = (&self.topic, self.partition, &self.reason);
        write!(f, "{topic} partition {partition}: {reason}")
    }
}

/// The current state of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionReport {
    pub(crate) topic: String,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionIndex,
    /// The log start offset.
    pub(crate) start: Offset,
    pub(crate) high_watermark: Offset,
    /// The last stable offset, if the partition has had transactions and they are loaded.
    pub(crate) last_stable: Option<Offset>,
    /// The log end offset.
    pub(crate) end: Offset,
    /// Whether this node is the leader.
    pub(crate) leads: bool,
    pub(crate) replicas: ReplicaCounts,
    pub(crate) traffic: Traffic,
}

/// A summary of a partition's replicas, taken from the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaCounts {
    pub(crate) count: usize,
    pub(crate) in_sync: usize,
    /// The partition's effective `min.insync.replicas`.
    pub(crate) in_sync_min: usize,
    pub(crate) leader: Option<NodeId>,
    /// The preferred leader.
    pub(crate) preferred: Option<NodeId>,
}

impl ReplicaCounts {
    /// Returns whether any replica is outside the ISR.
    pub(crate) fn is_under_replicated(self) -> bool {
        self.in_sync < self.count
    }

    /// Returns whether the ISR is too small for writes with `acks=all`.
    pub(crate) fn is_under_min_isr(self) -> bool {
        self.in_sync < self.in_sync_min.min(self.count)
    }
}
