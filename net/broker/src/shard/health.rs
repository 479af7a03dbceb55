//! The health of the node, in memory that all shards and the supervisor share.
//!
//! Messages would not do, because the shard that has to send or forward one may be the one that
//! hangs. Each value has one writer, and readers poll it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use replica::{DiskCondition, LinkCondition, PeerLatency, Work};
use storage::{LogId, RefetchNote};
use types::{ByteCount, NodeId, ShardId, TopicPartition};
use wire::cluster::calls::NodeFault;

/// The kind of a [`NodeFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    HungShard,
    HungDisk,
    SlowDisk,
    /// All data directories are full. This and the next only inform the other nodes. Operators see
    /// the state of each data directory instead.
    FullDisk,
    /// Some data directories are full, and other nodes do not know which partitions they have.
    PartlyFull,
    /// The node reaches the controller, but the controller does not reach it.
    NoMetadata,
    /// The node reaches no controller. Only the node itself knows this.
    NoController,
    /// The controller has fenced the node, and has no report from it.
    NoHeartbeat,
    /// The node and some other brokers cannot reach each other, although the controller hears from
    /// all of them.
    BrokenLink,
    /// Some leaders keep the node's replicas out of the ISR for their latency.
    SlowFollower,
    /// The object store lacks the cluster's claim. Only the node itself knows this.
    MissingClaim,
    /// The cluster has ACLs, which the node would not enforce.
    NoAuthorizer,
    /// The node has started together with others that have a protection which it lacks.
    Unprotected,
    /// The node keeps the log of a replica that a move has dropped. Only `cluster health` gets this
    /// as a fault of the node, because it cannot ask for one of the replica.
    KeptLog,
    /// The listener for other nodes refuses connections. This too is only for `cluster health`.
    FullListener,
    /// The files from before a rebuild are still needed, or records that a follower has removed may
    /// be lost. This too is only for `cluster health`.
    OldLogs,
}

impl Cause {
    /// Returns the name that messages, metrics and JSON documents use.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::HungShard => "hung_shard",
            Self::HungDisk => "hung_disk",
            Self::SlowDisk => "slow_disk",
            Self::FullDisk => "full_disk",
            Self::PartlyFull => "partly_full",
            Self::NoMetadata => "no_metadata",
            Self::NoController => "no_controller",
            Self::NoHeartbeat => "no_heartbeat",
            Self::BrokenLink => "broken_link",
            Self::SlowFollower => "slow_follower",
            Self::MissingClaim => "missing_claim",
            Self::NoAuthorizer => "no_authorizer",
            Self::Unprotected => "unprotected",
            Self::KeptLog => "kept_log",
            Self::FullListener => "full_listener",
            Self::OldLogs => "old_logs",
        }
    }

    /// Returns whether a fault says that at least one data directory is full.
    pub(crate) fn is_lack_of_space(fault: &NodeFault) -> bool {
        fault.cause == Self::FullDisk.name() || fault.cause == Self::PartlyFull.name()
    }

    pub(crate) fn of(self, node: NodeId, reason: impl Into<String>) -> NodeFault {
        NodeFault {
            node_id: node.0,
            cause: self.name().to_owned(),
            reason: reason.into(),
            peers: Vec::new(),
        }
    }
}

/// The known free space for a replica on another node, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Space {
    Full,
    Unknown,
    Free,
}

/// The node's relation to the controller, which decides whether its replicas serve clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ControllerContact {
    /// The time since the node last knew that its metadata was current.
    pub(crate) staleness: Duration,
    /// Whether the controller has fenced the node for a fault that also keeps it from learning the
    /// new leaders.
    pub(crate) is_withdrawn: bool,
}

impl ControllerContact {
    /// Returns whether replicas must watch their contact with each other.
    pub(crate) fn is_doubtful(self, session_timeout: Duration) -> bool {
        self.is_withdrawn || self.staleness >= session_timeout / 4
    }
}

/// The replicas that a move has dropped, which are no longer in their shard's table but still have
/// their logs. Each has a fault, unless its first check is still running.
type KeptLogs = BTreeMap<LogId, Option<String>>;

/// The latencies of the other nodes that can matter to an ISR. In a healthy cluster, there are none.
pub(crate) type PeerLatencies = Arc<BTreeMap<NodeId, PeerLatency>>;

#[derive(Debug, Default)]
struct ShardHealth {
    ticks: AtomicU64,
    /// The partitions that the metadata assigns to this node as the leader, but that it refuses.
    refused: Mutex<BTreeSet<TopicPartition>>,
    has_refused: AtomicBool,
    kept_logs: Mutex<KeptLogs>,
    /// The state of this shard's store in each data directory.
    stores: Vec<StoreHealth>,
}

#[derive(Debug, Default)]
struct StoreHealth {
    progress: AtomicU64,
    written: AtomicU64,
    is_slow: AtomicBool,
    cannot_read: AtomicBool,
    is_hung: AtomicBool,
    is_outlier: AtomicBool,
    is_full: AtomicBool,
}

#[derive(Debug)]
pub(crate) struct NodeHealth {
    shards: Vec<ShardHealth>,
    /// The device of each data directory, from the first shard that has looked it up.
    devices: Vec<OnceLock<u64>>,
    /// The ID of the hung shard, or a number that is none.
    hung_shard: AtomicU32,
    partition_count: AtomicU64,
    staleness_ms: AtomicU64,
    is_withdrawn: AtomicBool,
    is_listener_full: AtomicBool,
    /// The reason why the files from before a rebuild are needed.
    old_logs: Mutex<Option<String>>,
    refetches: Mutex<BTreeMap<RefetchNote, Option<String>>>,
    /// The faults of this node and those that the controller has reported of others.
    faults: Mutex<Vec<NodeFault>>,
    /// What the leaders of all shards have seen of each other node, until shard 0 takes it.
    peer_work: Mutex<BTreeMap<NodeId, Work>>,
    peer_latencies: Mutex<PeerLatencies>,
    /// The other nodes whose delays come from a backlog.
    busy_peers: Mutex<Vec<NodeId>>,
    link: Mutex<LinkCondition>,
    /// Whether a leader has been slow for all of its followers, until shard 0 takes it.
    has_waiting_followers: AtomicBool,
    /// The bytes that consumers have read while the link was suspect, until shard 0 takes them.
    consumed: AtomicU64,
}

/// The tick count of a shard that has ended.
const ENDED: u64 = u64::MAX;

impl NodeHealth {
    pub(crate) fn new(shards: u16, directories: usize) -> Self {
        let shard = |_| ShardHealth {
            stores: (0..directories).map(|_| StoreHealth::default()).collect(),
            ..ShardHealth::default()
        };
        Self {
            shards: (0..shards).map(shard).collect(),
            devices: vec![OnceLock::new(); directories],
            hung_shard: AtomicU32::new(u32::MAX),
            partition_count: AtomicU64::new(0),
            staleness_ms: AtomicU64::new(0),
            is_withdrawn: AtomicBool::new(false),
            is_listener_full: AtomicBool::new(false),
            old_logs: Mutex::default(),
            refetches: Mutex::default(),
            faults: Mutex::default(),
            peer_work: Mutex::default(),
            peer_latencies: Mutex::default(),
            busy_peers: Mutex::default(),
            link: Mutex::default(),
            has_waiting_followers: AtomicBool::new(false),
            consumed: AtomicU64::new(0),
        }
    }

    /// Records that a shard is running, and the number of partitions in its metadata.
    pub(crate) fn tick(&self, shard: ShardId, partition_count: usize) {
        self.shards[shard.index()].ticks.fetch_add(1, Relaxed);
        let count = ByteCount::from(partition_count).0;
        if shard == ShardId(0) {
            self.partition_count.store(count, Relaxed);
        }
    }

    pub(crate) fn end_ticks(&self, shard: ShardId) {
        self.shards[shard.index()].ticks.store(ENDED, Relaxed);
    }

    /// Returns the tick count of each shard, or `None` for one that has ended.
    pub(crate) fn ticks(&self) -> impl Iterator<Item = Option<u64>> {
        let counts = self.shards.iter().map(|it| it.ticks.load(Relaxed));
        counts.map(|count| (count != ENDED).then_some(count))
    }

    pub(crate) fn partition_count(&self) -> u64 {
        self.partition_count.load(Relaxed)
    }

    pub(crate) fn hung_shard(&self) -> Option<ShardId> {
        let id = u16::try_from(self.hung_shard.load(Relaxed));
        id.ok().map(ShardId)
    }

    pub(crate) fn set_hung_shard(&self, shard: Option<ShardId>) {
        let id = shard.map_or(u32::MAX, |it| it.0.into());
        self.hung_shard.store(id, Relaxed);
    }

    fn stores(&self, directory: usize) -> impl Iterator<Item = &StoreHealth> {
        (self.shards.iter()).filter_map(move |it| it.stores.get(directory))
    }

    /// Records a store's counters of completed writes and of written bytes.
    pub(crate) fn set_writes(&self, store: (ShardId, usize), progress: u64, written: ByteCount) {
        let store = &self.shards[store.0.index()].stores[store.1];
        store.progress.store(progress, Relaxed);
        store.written.store(written.0, Relaxed);
    }

    pub(crate) fn set_device(&self, directory: usize, device: u64) {
        self.devices[directory].get_or_init(|| device);
    }

    /// Returns the sums of [`Self::set_writes`]: the progress of a data directory, and the bytes
    /// written to its device. Directories on one device share its bandwidth, but each can hang alone.
    pub(crate) fn writes(&self, directory: usize) -> (u64, ByteCount) {
        let device = |index: usize| self.devices.get(index).and_then(OnceLock::get);
        let own = device(directory);
        let written = (0..self.devices.len())
            .filter(|&it| it == directory || (own.is_some() && device(it) == own))
            .flat_map(|it| self.stores(it))
            .map(|it| it.written.load(Relaxed));
        let progress = self.stores(directory).map(|it| it.progress.load(Relaxed));
        (progress.sum(), ByteCount(written.sum()))
    }

    /// Returns the bytes written to all data directories.
    pub(crate) fn written(&self) -> ByteCount {
        let stores = self.shards.iter().flat_map(|it| &it.stores);
        ByteCount(stores.map(|it| it.written.load(Relaxed)).sum())
    }

    pub(crate) fn set_disk(&self, store: (ShardId, usize), condition: DiskCondition) {
        let store = &self.shards[store.0.index()].stores[store.1];
        (store.is_slow).store(condition == DiskCondition::Slow, Relaxed);
        (store.cannot_read).store(condition == DiskCondition::CannotRead, Relaxed);
        (store.is_hung).store(condition == DiskCondition::Hung, Relaxed);
    }

    pub(crate) fn set_outlier(&self, store: (ShardId, usize), is_outlier: bool) {
        let store = &self.shards[store.0.index()].stores[store.1];
        store.is_outlier.store(is_outlier, Relaxed);
    }

    /// Returns whether a data directory is known to be worse than those of other nodes.
    pub(crate) fn is_outlier(&self, directory: usize) -> bool {
        self.stores(directory).any(|it| it.is_outlier.load(Relaxed))
    }

    pub(crate) fn set_full(&self, store: (ShardId, usize), is_full: bool) {
        let store = &self.shards[store.0.index()].stores[store.1];
        store.is_full.store(is_full, Relaxed);
    }

    /// Returns whether any shard has found a data directory full. One that does not write never
    /// finds that out by itself.
    pub(crate) fn is_full(&self, directory: usize) -> bool {
        self.stores(directory).any(|it| it.is_full.load(Relaxed))
    }

    pub(crate) fn has_full_disk(&self) -> bool {
        let mut stores = self.shards.iter().flat_map(|it| &it.stores);
        stores.any(|it| it.is_full.load(Relaxed))
    }

    /// Returns the other nodes that have reported a full data directory to the controller.
    pub(crate) fn full_nodes(&self) -> Vec<NodeId> {
        let faults = lock(&self.faults);
        let full = faults.iter().filter(|it| Cause::is_lack_of_space(it));
        full.map(|it| NodeId(it.node_id)).collect()
    }

    /// A node reports only its most serious fault, so any other one may hide a full disk.
    pub(crate) fn space_of(&self, node: NodeId) -> Space {
        match lock(&self.faults).iter().find(|it| it.node_id == node.0) {
            Some(fault) if fault.cause == Cause::FullDisk.name() => Space::Full,
            Some(_) => Space::Unknown,
            None => Space::Free,
        }
    }

    /// Returns the worst condition that any shard sees in a data directory.
    pub(crate) fn disk(&self, directory: usize) -> DiskCondition {
        if self.stores(directory).any(|it| it.is_hung.load(Relaxed)) {
            DiskCondition::Hung
        } else if self
            .stores(directory)
            .any(|it| it.cannot_read.load(Relaxed))
        {
            DiskCondition::CannotRead
        } else if self.stores(directory).any(|it| it.is_slow.load(Relaxed)) {
            DiskCondition::Slow
        } else {
            DiskCondition::Healthy
        }
    }

    pub(crate) fn contact(&self) -> ControllerContact {
        ControllerContact {
            staleness: Duration::from_millis(self.staleness_ms.load(Relaxed)),
            is_withdrawn: self.is_withdrawn.load(Relaxed),
        }
    }

    pub(crate) fn set_contact(&self, contact: ControllerContact) {
        let staleness_ms = u64::try_from(contact.staleness.as_millis()).unwrap_or(u64::MAX);
        self.staleness_ms.store(staleness_ms, Relaxed);
        self.is_withdrawn.store(contact.is_withdrawn, Relaxed);
    }

    pub(crate) fn add_peer_work(&self, work: BTreeMap<NodeId, Work>) {
        for (node, work) in work {
            lock(&self.peer_work).entry(node).or_default().merge(work);
        }
    }

    pub(crate) fn take_peer_work(&self) -> BTreeMap<NodeId, Work> {
        std::mem::take(&mut lock(&self.peer_work))
    }

    pub(crate) fn peer_latencies(&self) -> PeerLatencies {
        Arc::clone(&lock(&self.peer_latencies))
    }

    pub(crate) fn set_peer_latencies(&self, latencies: PeerLatencies) {
        *lock(&self.peer_latencies) = latencies;
    }

    pub(crate) fn is_busy(&self, node: NodeId) -> bool {
        lock(&self.busy_peers).contains(&node)
    }

    pub(crate) fn set_busy_peers(&self, nodes: Vec<NodeId>) {
        *lock(&self.busy_peers) = nodes;
    }

    /// Returns the condition of this node's own link.
    pub(crate) fn link(&self) -> LinkCondition {
        *lock(&self.link)
    }

    pub(crate) fn set_link(&self, condition: LinkCondition) {
        *lock(&self.link) = condition;
    }

    pub(crate) fn add_consumed(&self, size: ByteCount) {
        self.consumed.fetch_add(size.0, Relaxed);
    }

    pub(crate) fn take_consumed(&self) -> ByteCount {
        ByteCount(self.consumed.swap(0, Relaxed))
    }

    pub(crate) fn report_waiting_followers(&self) {
        self.has_waiting_followers.store(true, Relaxed);
    }

    pub(crate) fn take_waiting_followers(&self) -> bool {
        self.has_waiting_followers.swap(false, Relaxed)
    }

    pub(crate) fn is_listener_full(&self) -> bool {
        self.is_listener_full.load(Relaxed)
    }

    pub(crate) fn set_listener_full(&self, is_full: bool) {
        self.is_listener_full.store(is_full, Relaxed);
    }

    pub(crate) fn old_logs(&self) -> Option<String> {
        lock(&self.old_logs).clone()
    }

    pub(crate) fn set_old_logs(&self, reason: Option<String>) {
        *lock(&self.old_logs) = reason;
    }

    /// Locks the notes that are being watched, each with its fault.
    pub(crate) fn refetches(&self) -> MutexGuard<'_, BTreeMap<RefetchNote, Option<String>>> {
        lock(&self.refetches)
    }

    /// Returns the reason for [`Cause::OldLogs`].
    pub(crate) fn old_logs_fault(&self) -> Option<String> {
        let mut reasons = Vec::from_iter(self.old_logs());
        let notes = self.refetches();
        let count = notes.values().flatten().count();
        // The last note of a log has its highest offset.
        if let Some(reason) = notes.values().flatten().next_back() {
            reasons.push(format!(
                "{reason} (such notes: {count}; see docs/repair.md)"
            ));
        }
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    pub(crate) fn set_refused(&self, shard: ShardId, refused: BTreeSet<TopicPartition>) {
        let shard = &self.shards[shard.index()];
        shard.has_refused.store(!refused.is_empty(), Relaxed);
        *lock(&shard.refused) = refused;
    }

    pub(crate) fn refuses(&self, owner: ShardId, partition: TopicPartition) -> bool {
        let shard = &self.shards[owner.index()];
        shard.has_refused.load(Relaxed) && lock(&shard.refused).contains(&partition)
    }

    pub(crate) fn kept_logs(&self, shard: ShardId) -> MutexGuard<'_, KeptLogs> {
        lock(&self.shards[shard.index()].kept_logs)
    }

    /// Returns whether clients must ask another node to find the leaders of some partitions.
    pub(crate) fn turns_clients_away(&self) -> bool {
        self.is_withdrawn.load(Relaxed) || self.shards.iter().any(|it| it.has_refused.load(Relaxed))
    }

    pub(crate) fn faults(&self) -> Vec<NodeFault> {
        let mut faults = lock(&self.faults).clone();
        faults.retain(|it| !Cause::is_lack_of_space(it));
        faults
    }

    pub(crate) fn set_faults(&self, faults: Vec<NodeFault>) {
        *lock(&self.faults) = faults;
    }
}

/// Describes a hung shard for operators.
pub(crate) fn hung_shard_reason(shard: ShardId) -> String {
    format!("shard {shard} does not run")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_on_one_device_share_their_written_bytes() {
        let health = NodeHealth::new(2, 5);
        for (directory, bytes) in [1, 10, 100, 1_000, 10_000].into_iter().enumerate() {
            health.set_writes((ShardId(0), directory), 1, ByteCount(bytes));
            health.set_writes((ShardId(1), directory), 1, ByteCount(bytes));
        }
        // The devices of the last two directories are unknown.
        for (directory, device) in [(0, 7), (1, 8), (2, 7)] {
            health.set_device(directory, device);
        }
        for (directory, bytes) in [202, 20, 202, 2_000, 20_000].into_iter().enumerate() {
            assert_eq!(health.writes(directory), (2, ByteCount(bytes)));
        }
    }
}
