//! The inputs and outputs of leaders and followers: fetches, log offsets, partition metadata and
//! ISR proposals.

use types::{BrokerEpoch, Incarnation, LeaderEpoch, NodeId, Offset, PartitionEpoch};

use crate::mutants::{self, Mutant};
use crate::peers::PeerLatency;

/// A follower's fetch request for one partition.
///
/// The driver keeps it until the response arrives, and then passes both to the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// A sequence number, incremented for each fetch that requests records.
    pub number: u64,
    /// The current leader epoch in the follower's metadata.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub offset: Offset,
    /// The epoch of the record before `offset`, or `None` if the log has never had a record.
    pub last_epoch: Option<LeaderEpoch>,
    /// The checksum of the batch before `offset`, which the driver adds while
    /// [`crate::Follower::needs_checksum`]. It is `None` if that batch is compacted or unreadable.
    pub last_checksum: Option<u32>,
    pub persisted_end: Offset,
    pub log_start: Offset,
    /// If `false`, this fetch only reports progress, because an earlier one is still waiting for
    /// records.
    pub wants_records: bool,
}

impl Fetch {
    /// Returns whether the follower has restarted its log, and reports no progress until a response
    /// has confirmed that start. The leader must then respond even if it has nothing new.
    pub fn withholds_progress(&self) -> bool {
        self.persisted_end == Offset::ZERO && self.log_start > Offset::ZERO
    }
}

/// The result of comparing a follower's log with the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The logs are identical up to the fetch offset.
    Matches,
    /// The follower's last epoch ends earlier in the leader's log, or is missing from it.
    Diverges(EpochEnd),
    /// The epochs agree, but the leader has another batch before the fetch offset. Two leaders must
    /// have used the same epoch.
    Conflicts,
    /// The leader's log start offset is above the fetch offset.
    StartsLater,
}

/// The leader's response for one partition. The records are passed separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchResponse {
    pub relation: Relation,
    pub leader: LeaderMarks,
    /// The offset after the records in the leader's log. It is `None` if there are no records, or
    /// if the leader runs an older release.
    pub records_end: Option<Offset>,
    /// Whether further responses to the same fetch follow, which makes it a *stream*.
    pub stays_open: bool,
}

impl FetchResponse {
    /// Returns the offset at which the next response continues, if the fetch stays open.
    pub fn stream_end(&self) -> Option<Offset> {
        self.records_end
            .filter(|_| self.stays_open && self.relation == Relation::Matches)
    }

    /// Returns whether the leader can have the last batch of this response to `fetch`, given the
    /// epoch and the end offset in its header.
    ///
    /// No checksum covers those fields. No later batch can contradict them, so a wrong one would
    /// pass for a gap or a new epoch.
    pub fn may_end_with(&self, fetch: &Fetch, last: EpochEnd) -> bool {
        let is_in_place = self.records_end.is_none_or(|end| end == last.end)
            || mutants::is_on(Mutant::FalseGapCopied);
        is_in_place && last.epoch <= fetch.leader_epoch
    }
}

/// The leader's offsets at the time that it sends a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderMarks {
    /// The start offset of the leader's epoch.
    pub epoch_start: Offset,
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub tombstones_removed_to: Offset,
}

/// The offsets and epochs of the local log.
///
/// Invariant: `start <= end` and `persisted_end <= end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogMarks {
    pub start: Offset,
    pub end: Offset,
    /// The offset below which all records meet the topic's [`Durability`]. A log recovered after a
    /// process crash must be synced first, because recovery may have read unsynced data from the
    /// page cache.
    pub persisted_end: Offset,
    /// The epoch of the last record, or `None` if the log has never had a record.
    pub record_epoch: Option<LeaderEpoch>,
    /// The latest leader epoch whose start offset the log has reached, even if the epoch has no
    /// records.
    pub reached_epoch: Option<LeaderEpoch>,
    /// Compaction may have removed tombstones below this offset.
    pub tombstones_removed_to: Offset,
    /// Whether compaction may have removed records, here or on a replica that supplied them.
    pub is_compacted: bool,
}

impl LogMarks {
    /// Returns the position that the controller compares when committed records may have been lost.
    /// The replica with the greatest one is elected.
    pub fn position(&self) -> LogPosition {
        let last_epoch = if mutants::is_on(Mutant::EmptyEpochIgnored) {
            self.record_epoch
        } else {
            self.record_epoch.max(self.reached_epoch)
        };
        let end = self.end;
        LogPosition { last_epoch, end }
    }

    pub(crate) fn check(&self) {
        assert!(
            self.start <= self.end,
            "the log start is not above the log end"
        );
        assert!(
            self.persisted_end <= self.end,
            "the persisted end is not above the log end"
        );
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start == self.end
    }
}

/// The end of a log, ordered first by epoch and then by offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub last_epoch: Option<LeaderEpoch>,
    pub end: Offset,
}

/// The start offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    pub epoch: LeaderEpoch,
    pub start: Offset,
}

/// The result of an epoch lookup (KIP-101, KIP-279): the log's greatest epoch at or below the
/// requested one, and the offset at which the next epoch starts or the log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub epoch: LeaderEpoch,
    pub end: Offset,
}

/// A broker and the epoch of its registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broker {
    pub node: NodeId,
    pub epoch: BrokerEpoch,
}

/// The point at which a replica counts a record as persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After a sync. Used by topics with durability `group` or `strict`.
    Synced,
    /// After a write to the page cache, which a power failure can undo. Used by topics with
    /// durability `os`.
    Written,
}

/// The state of a partition at some offset of the metadata log.
///
/// It changes with the partition itself, the registrations of its brokers and the topic's
/// configuration. Brokers build it only from committed records, never from a response.
#[derive(Clone, Copy, Debug)]
pub struct Partition<'a> {
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The ISR size required to commit records: `min.insync.replicas`, capped at the number of
    /// replicas. The controller uses the same value.
    pub min_isr: usize,
    pub durability: Durability,
    /// The latest leader epoch that began with an unclean election, which may have lost committed
    /// records.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// Whether an election may assume that the local replica has all committed records.
    pub is_electable: bool,
    /// Whether the local replica is in sync or eligible, so that it can be elected without a
    /// comparison of logs.
    pub is_eligible: bool,
    pub replicas: &'a [Replica],
    /// `None` if the topic is not tiered. A partition whose tier is unverified has no leader or
    /// follower yet.
    pub tier: Option<TierMarks>,
}

/// The committed part of a tiered partition that is in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierMarks {
    /// The tiered end, which is zero before the first commit.
    pub end: Offset,
    /// The epoch of the record before `end`, or `None` if all tiered records are deleted.
    pub last_epoch: Option<LeaderEpoch>,
}

/// One replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The latest registration of the replica's broker.
    pub broker: Broker,
    /// Identifies the replica's log. It changes if the replica is removed and added again.
    pub incarnation: Incarnation,
    pub is_in_sync: bool,
    /// Whether the broker is active and its data directory is online. The controller rejects any
    /// other replica, so the leader would keep proposing it in vain.
    pub may_join: bool,
    /// Whether a reassignment is removing the replica.
    pub is_leaving: bool,
    /// This node's measure of the replica's node.
    pub latency: PeerLatency,
}

/// A proposed ISR change, which is sent in an AlterPartition request.
///
/// The controller accepts it if both epochs are current and every broker in `isr` is registered
/// with the given epoch and is neither fenced nor shutting down. The controller increments the
/// partition epoch even if it rejects the proposal, because that is the leader's only signal that
/// the proposal is resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The complete new ISR, with the leader first.
    pub isr: Vec<Broker>,
}
