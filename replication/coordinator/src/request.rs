//! Requests to the coordinator.
//!
//! The caller parses names and other strings, but passes numbers on unvalidated. It must also split
//! a request that names several groups, because each group may have a different coordinator.

use std::collections::BTreeSet;

use share::{Open, Store};
use types::{
    LeaderEpoch, Offset, PartitionIndex, Principal, ProducerEpoch, ProducerId, TopicId, TopicName,
    TopicPartition,
};

use crate::catalog::Subscriber;
use crate::deleted::TopicsDeleted;
pub use crate::text::Protocol;
use crate::text::{Blob, GroupId, InstanceId, MemberId, Text};

/// Identifies a request. The caller chooses it, and it is returned with exactly one response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// A request. Its response is the [`Response`](crate::Response) variant of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// JoinGroup.
    Join(Box<Join>),
    /// SyncGroup.
    Sync(Sync),
    Heartbeat(Heartbeat),
    /// LeaveGroup.
    Leave(Leave),
    OffsetCommit(OffsetCommit),
    /// OffsetFetch for one group.
    OffsetFetch(OffsetFetch),
    OffsetDelete(OffsetDelete),
    DeleteGroup(GroupId),
    Describe(GroupId),
    /// ConsumerGroupHeartbeat or ShareGroupHeartbeat.
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// ConsumerGroupDescribe for one group.
    ConsumerDescribe(GroupId),
    /// ShareGroupDescribe for one group. Its response is a `ConsumerDescribe`.
    ShareDescribe(GroupId),
    /// DescribeShareGroupOffsets for one group.
    ShareOffsets(GroupId),
    /// Its response is a `ShareReset`.
    ShareStart(ShareStart),
    ShareOpen(ShareOpen),
    ShareStore(ShareStore),
    ShareReset(ShareReset),
    ShareDelete(ShareDelete),
    /// ListGroups.
    List(List),
    /// Deletes the offsets of topics that have been deleted.
    TopicsDeleted(TopicsDeleted),
}

/// Whether the JoinGroup version requires a member ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownMember {
    /// Version 4 and later: a new member receives an ID and must rejoin with it (KIP-394).
    Required,
    /// Earlier versions: a new member joins immediately.
    Optional,
}

/// Whether the JoinGroup version can instruct a leader to skip computing the assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipAssignment {
    /// Version 9 and later.
    Supported,
    Unsupported,
}

/// A JoinGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    pub group: GroupId,
    /// Empty if the client has no member ID yet.
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    pub client_id: Text,
    pub client_host: Text,
    pub user: Principal,
    pub session_timeout_ms: i32,
    /// The time that the member may take to rejoin. In version 0 it equals the session timeout.
    pub rebalance_timeout_ms: i32,
    /// For example `consumer`. It must be the same for all members.
    pub protocol_type: Text,
    /// The supported protocols in order of preference. Later duplicates of a name are ignored.
    pub protocols: Vec<Protocol>,
    pub known_member: KnownMember,
    pub skip_assignment: SkipAssignment,
    /// The client's reason for joining (KIP-800).
    pub reason: Option<Text>,
    /// Random bytes for generating a member ID, if one is needed.
    pub random: [u8; 16],
}

/// The identity and generation that the sender of a request claims to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// Negative if the sender is not part of a generation.
    pub generation: i32,
}

/// A SyncGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    pub group: GroupId,
    pub claim: Claim,
    /// Present in version 5 and later.
    pub protocol_type: Option<Text>,
    /// Present in version 5 and later.
    pub protocol: Option<Text>,
    /// The assignments of all members. Only the leader sends them.
    pub assignments: Vec<(MemberId, Blob)>,
}

/// A Heartbeat request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub group: GroupId,
    pub claim: Claim,
}

/// A ConsumerGroupHeartbeat request. A field that is `None` has not changed since the last one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    pub group: GroupId,
    pub member: MemberId,
    /// 0 joins, -1 leaves, and -2 leaves but keeps the partitions of a static member.
    pub epoch: i32,
    pub instance: Option<InstanceId>,
    pub rack: Option<Text>,
    pub client_id: Text,
    pub client_host: Text,
    pub user: Principal,
    pub subscriber: Subscriber,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<BTreeSet<Text>>,
    /// An empty pattern removes the previous one. The caller has checked that it is valid.
    pub pattern: Option<Text>,
    pub assignor: Option<Text>,
    pub owned: Option<BTreeSet<TopicPartition>>,
    /// Whether the client also uses the heartbeat interval as the timeout of its heartbeats.
    pub is_interval_timeout: bool,
    /// Set for ShareGroupHeartbeat, which has no epoch -2, instance, rebalance timeout, pattern,
    /// assignor or owned partitions.
    pub is_share: bool,
    /// Whether a member of a share group gets only the partitions whose start is stored.
    pub awaits_starts: bool,
}

/// The start offsets that leaders propose for the partitions that wait to be assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareStart {
    pub group: GroupId,
    pub opens: Vec<ShareOpen>,
}

/// A leader's Open of one share-partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOpen {
    pub group: GroupId,
    pub partition: TopicPartition,
    pub open: Open,
    /// The source of the token. It must be drawn when the request arrives, and not by its sender,
    /// or a repeated request would make old Stores valid again.
    pub random: i64,
}

/// The Stores of one leader for a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareStore {
    pub group: GroupId,
    pub stores: Vec<(TopicPartition, Store)>,
}

/// An AlterShareGroupOffsets request. It creates a missing group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareReset {
    pub group: GroupId,
    /// The caller has checked that the partitions exist.
    pub starts: Vec<(TopicPartition, Offset)>,
}

/// A DeleteShareGroupOffsets request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareDelete {
    pub group: GroupId,
    pub topics: Vec<TopicId>,
}

/// The producer in whose transaction offsets are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// A LeaveGroup request, sent by a member or an administrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leave {
    pub group: GroupId,
    pub members: Vec<LeavingMember>,
    /// The client's explanation, for the log.
    pub reason: Option<Text>,
}

/// A member to remove, identified by member ID or only by instance ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    /// If empty, the current owner of `instance` is removed.
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
}

/// An OffsetCommit or TxnOffsetCommit request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommit {
    pub group: GroupId,
    /// A consumer that is not a member sends an empty ID and a negative generation.
    pub claim: Claim,
    /// If set, the offsets are pending until this producer's transaction ends.
    pub producer: Option<Producer>,
    pub missing_group: MissingGroup,
    /// The client's retention time for these offsets (versions 2 to 4).
    pub retention_ms: Option<i64>,
    /// The caller has checked that the topics exist.
    pub offsets: Vec<NewOffset>,
}

/// The error for a member's commit to a group that does not exist. The request versions that know
/// `GROUP_ID_NOT_FOUND` also know `STALE_MEMBER_EPOCH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingGroup {
    /// `GROUP_ID_NOT_FOUND`, from version 9 of OffsetCommit and version 6 of TxnOffsetCommit.
    NotFound,
    /// `ILLEGAL_GENERATION`, in earlier versions.
    IllegalGeneration,
}

/// One offset to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewOffset {
    pub topic: TopicName,
    /// [`TopicId::ZERO`] unless the request identified the topic by ID (version 10 and later).
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch of the last consumed record, if the client sent it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The partition's current leader epoch.
    pub committed_in: Option<LeaderEpoch>,
    /// An arbitrary string supplied by the client.
    pub metadata: Text,
}

/// The offsets to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// All offsets of the group.
    All,
    /// The offsets of specific partitions.
    Topics(Vec<WantedTopic>),
}

/// The requested partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WantedTopic {
    pub topic: TopicName,
    /// [`TopicId::ZERO`] unless the request identified the topic by ID (version 10 and later). If
    /// set, offsets committed for another topic with the same name are ignored.
    pub topic_id: TopicId,
    pub partitions: Vec<PartitionIndex>,
}

/// Whether OffsetFetch waits for commits in flight and, briefly, for open transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stability {
    /// Wait for them (`require_stable`).
    Required,
    /// Return the durable offsets immediately.
    Optional,
}

/// An OffsetFetch request for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetFetch {
    pub group: GroupId,
    pub wanted: Wanted,
    pub stability: Stability,
    /// The sender, if it names itself (version 9 and later).
    pub claim: Option<Claim>,
}

/// An OffsetDelete request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetDelete {
    pub group: GroupId,
    /// The caller has checked that the topics exist.
    pub partitions: Vec<(TopicName, PartitionIndex)>,
}

/// A ListGroups request. Filters are case-insensitive, and an empty filter matches every group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    /// State names, such as `Stable`.
    pub states: Vec<String>,
    /// Group types: `classic`, `consumer` or `share`.
    pub types: Vec<String>,
}

impl Request {
    /// Returns the request's group, or `None` if the request applies to all groups.
    pub fn group(&self) -> Option<&GroupId> {
        match self {
            Self::Join(join) => Some(&join.group),
            Self::Sync(sync) => Some(&sync.group),
            Self::Heartbeat(heartbeat) => Some(&heartbeat.group),
            Self::Leave(leave) => Some(&leave.group),
            Self::OffsetCommit(commit) => Some(&commit.group),
            Self::OffsetFetch(fetch) => Some(&fetch.group),
            Self::OffsetDelete(delete) => Some(&delete.group),
            Self::ConsumerHeartbeat(beat) => Some(&beat.group),
            Self::ConsumerDescribe(group)
            | Self::DeleteGroup(group)
            | Self::Describe(group)
            | Self::ShareDescribe(group)
            | Self::ShareOffsets(group)
            | Self::ShareStart(ShareStart { group, .. })
            | Self::ShareOpen(ShareOpen { group, .. })
            | Self::ShareStore(ShareStore { group, .. })
            | Self::ShareReset(ShareReset { group, .. })
            | Self::ShareDelete(ShareDelete { group, .. }) => Some(group),
            Self::List(_) | Self::TopicsDeleted(_) => None,
        }
    }

    /// Returns the member ID with which the sender names itself.
    pub(crate) fn member(&self) -> Option<&MemberId> {
        match self {
            Self::Join(join) => Some(&join.member),
            Self::Sync(sync) => Some(&sync.claim.member),
            Self::Heartbeat(heartbeat) => Some(&heartbeat.claim.member),
            Self::OffsetCommit(commit) => Some(&commit.claim.member),
            Self::OffsetFetch(fetch) => Some(&fetch.claim.as_ref()?.member),
            Self::ConsumerHeartbeat(beat) => Some(&beat.member),
            Self::Leave(_)
            | Self::OffsetDelete(_)
            | Self::DeleteGroup(_)
            | Self::Describe(_)
            | Self::ConsumerDescribe(_)
            | Self::ShareDescribe(_)
            | Self::ShareOffsets(_)
            | Self::ShareStart(_)
            | Self::ShareOpen(_)
            | Self::ShareStore(_)
            | Self::ShareReset(_)
            | Self::ShareDelete(_)
            | Self::List(_)
            | Self::TopicsDeleted(_) => None,
        }
    }

    /// Returns the instance ID of a static sender, which its successor shares.
    pub(crate) fn instance(&self) -> Option<&InstanceId> {
        match self {
            Self::Join(join) => join.instance.as_ref(),
            Self::Sync(sync) => sync.claim.instance.as_ref(),
            Self::Heartbeat(heartbeat) => heartbeat.claim.instance.as_ref(),
            Self::OffsetCommit(commit) => commit.claim.instance.as_ref(),
            Self::ConsumerHeartbeat(beat) => beat.instance.as_ref(),
            Self::OffsetFetch(_)
            | Self::Leave(_)
            | Self::OffsetDelete(_)
            | Self::DeleteGroup(_)
            | Self::Describe(_)
            | Self::ConsumerDescribe(_)
            | Self::ShareDescribe(_)
            | Self::ShareOffsets(_)
            | Self::ShareStart(_)
            | Self::ShareOpen(_)
            | Self::ShareStore(_)
            | Self::ShareReset(_)
            | Self::ShareDelete(_)
            | Self::List(_)
            | Self::TopicsDeleted(_) => None,
        }
    }
}
