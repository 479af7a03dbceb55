//! The RPCs between nodes, and the encoding of inter-node messages.
//!
//! A request starts with an int8 kind, and a response starts with an int8 status. The response
//! message follows only if the request succeeded.

use bytes::Bytes;
use types::TopicId;
use types::limits::REQUEST_DECODED_SIZE_MAX;

use crate::primitive::{Layout, Reader, Writer};
use crate::schema::{Structure, message};
use crate::{Malformed, Unencodable};

/// The error for an empty frame, or for a status that no release sends.
const NO_KIND: Malformed = Malformed {
    at_bytes: 0,
    want: "a request kind or response status",
};

/// A request from one node to another.
pub trait NodeCall: Structure {
    /// The first byte of the request frame.
    const KIND: i8;

    type Response: Structure;
}

/// The status byte of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Done,
    /// The receiving node is not the leader of the controller quorum.
    NotController,
    /// The request was rejected permanently. A [`Refusal`] with the reason follows.
    Refused,
}

impl Status {
    const ALL: [(i8, Self); 3] = [
        (0, Self::Done),
        (1, Self::NotController),
        (2, Self::Refused),
    ];

    fn code(self) -> i8 {
        let row = Self::ALL.iter().find(|(_, status)| *status == self);
        row.map_or(-1, |(code, _)| *code)
    }
}

/// The reason that a node did not execute a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallRejection {
    NotController,
    Refused(String),
}

/// Encodes an inter-node message. Fails if the version cannot represent it.
pub fn encode<M: Structure>(message: &M, version: i16) -> Result<Writer, Unencodable> {
    let mut writer = Writer::new();
    write(&mut writer, message, version)?;
    Ok(writer)
}

/// Appends an encoded message to `writer`.
fn write<M: Structure>(writer: &mut Writer, message: &M, version: i16) -> Result<(), Unencodable> {
    message.encode_fields(writer, layout(version))
}

/// Decodes an inter-node message and also returns the bytes that follow it.
pub fn decode<M: Structure>(body: &Bytes, version: i16) -> Result<(M, Bytes), Malformed> {
    let mut reader = Reader::new(body, REQUEST_DECODED_SIZE_MAX);
    let message = M::decode_fields(&mut reader, layout(version))?;
    Ok((message, body.slice(reader.at_bytes()..)))
}

fn layout(version: i16) -> Layout {
    Layout {
        version,
        flexible: true,
    }
}

/// Encodes a request, prefixed with its kind.
pub fn encode_call<C: NodeCall>(call: &C, version: i16) -> Result<Bytes, Unencodable> {
    let mut writer = Writer::new();
    writer.int8(C::KIND);
    write(&mut writer, call, version)?;
    Ok(writer.into_bytes())
}

/// Splits a request frame into its kind and its body.
pub fn kind_of(frame: &Bytes) -> Result<(i8, Bytes), Malformed> {
    let &kind = frame.first().ok_or(NO_KIND)?;
    Ok((kind.cast_signed(), frame.slice(1..)))
}

/// Encodes a response, prefixed with its status.
pub fn encode_response<M: Structure>(
    response: &Result<M, CallRejection>,
    version: i16,
) -> Result<Bytes, Unencodable> {
    let mut writer = Writer::new();
    match response {
        Ok(message) => {
            writer.int8(Status::Done.code());
            write(&mut writer, message, version)?;
        }
        Err(CallRejection::NotController) => writer.int8(Status::NotController.code()),
        Err(CallRejection::Refused(reason)) => {
            writer.int8(Status::Refused.code());
            let reason = reason.clone();
            write(&mut writer, &Refusal { reason }, version)?;
        }
    }
    Ok(writer.into_bytes())
}

/// Decodes a response. The inner result is the status returned by the remote node.
pub fn decode_response<M: Structure>(
    frame: &Bytes,
    version: i16,
) -> Result<Result<M, CallRejection>, Malformed> {
    let (code, body) = kind_of(frame)?;
    let row = Status::ALL.iter().find(|(known, _)| *known == code);
    Ok(match row.map(|(_, status)| *status) {
        Some(Status::Done) => Ok(decode(&body, version)?.0),
        Some(Status::NotController) => Err(CallRejection::NotController),
        Some(Status::Refused) => {
            let (Refusal { reason }, _) = decode(&body, version)?;
            Err(CallRejection::Refused(reason))
        }
        None => return Err(NO_KIND),
    })
}

message! {
    /// The body of a response with the status [`Status::Refused`].
    pub struct Refusal {
        pub reason: String [0+],
    }
}

/// Declares the kind and the response type of each request.
macro_rules! node_calls {
    ($($kind:literal $request:ident => $response:ident,)+) => {
        $(impl NodeCall for $request {
            const KIND: i8 = $kind;
            type Response = $response;
        })+
    };
}

node_calls! {
    0 Introduction => Welcome,
    1 RegisterBroker => Registered,
    2 Heartbeat => HeartbeatResponse,
    3 AlterPartitions => Applied,
    4 TakeOffline => Applied,
    5 AllocateProducerIds => ProducerIds,
    6 Forward => Forwarded,
    7 ReadBatches => FoundBatches,
    8 ReportLogEnds => Applied,
    9 Resign => Applied,
    10 NodeStatus => NodeStatus,
    11 ForwardToLeader => ForwardedToLeader,
    12 ReadTimestamps => FoundTimestamps,
    13 QueryLeader => KnownLeader,
    14 ReadMetrics => FoundMetrics,
    15 AdvanceTiers => Applied,
    20 QueryHoldings => Holdings,
    21 Probe => Probe,
}

message! {
    /// The response to a request that changes metadata.
    pub struct Applied {
        /// The metadata revision that includes the change.
        pub revision: i64 [0+],
    }
}

message! {
    /// Sent by a starting node to identify itself. A node without a cluster also uses it to request
    /// admission.
    pub struct Introduction {
        /// The sender's member ID in the controller quorum.
        pub member: i64 [0+],
        /// The host at which other nodes can reach the sender.
        pub host: String [0+],
        pub port: u16 [0+],
        /// The voters in the sender's configuration, in order.
        pub voters: Vec<i32> [0+],
        /// A bit for each protection that every node must have, or 0 if they are not reported.
        pub safeguards: i32 [0+ tag 0],
    }
}

message! {
    pub struct Welcome {
        /// Whether the responding node does not belong to a cluster yet.
        pub is_blank: bool [0+],
        /// Whether the quorum now knows the requesting node.
        pub is_known: bool [0+],
        /// The cluster ID, unless `is_blank` is set.
        pub cluster_id: [u8; 16] [0+],
        /// The voters in the responding node's configuration, in order.
        pub voters: Vec<i32> [0+],
        /// A bit for each protection that every node must have, or 0 if they are not reported.
        pub safeguards: i32 [0+ tag 0],
    }
}

message! {
    /// Registers a broker with the controller at startup.
    pub struct RegisterBroker {
        pub run_generation: i32 [0+],
        pub run_id: [u8; 16] [0+],
        /// The registration that this one replaces, or -1 for none.
        pub replaces: i64 [0+] default (-1),
        pub rack: Option<String> [0+] null [0+],
        /// The listeners for clients.
        pub endpoints: Vec<Endpoint> [0+],
        /// The listeners for other nodes.
        pub internal_endpoints: Vec<Endpoint> [0+],
        /// The IDs of the broker's data directories.
        pub directories: Vec<[u8; 16]> [0+],
        /// The logs that are intact. Used if the data directories have changed since the last
        /// registration.
        pub intact_logs: Vec<i64> [0+],
        /// The logs that may be missing records.
        pub lost_logs: Vec<i64> [0+],
        /// The logs whose directory is missing.
        pub offline_logs: Vec<i64> [0+],
        /// The newest log on the broker's disks, or -1 for none.
        pub newest_log: i64 [0+] default (-1),
        pub level_max: i16 [0+],
        /// The logs that may have lost unsynced records in a power failure.
        pub unsynced_logs: Vec<i64> [0+ tag 0],
        /// For each data directory, the ID of the run that shut it down cleanly, or all zeros if
        /// none did.
        pub stopped_runs: Vec<[u8; 16]> [0+ tag 1],
        /// The logs that are as complete as any other replica, even if their directory is an older
        /// copy.
        pub recent_logs: Vec<i64> [0+ tag 2],
        /// The highest leader epoch in the logs that undone changes to the metadata may have handed
        /// out, or -1 for none.
        pub undone_epoch: i32 [0+ tag 3] default (-1),
        /// The keys of the node's file that the cluster stores.
        pub defaults: Vec<FileDefault> [0+ tag 4],
        /// The voters in the node's file.
        pub voters: Vec<i32> [0+ tag 5],
        /// Whether a data directory is known to be a copy.
        pub is_copy: bool [0+ tag 7],
    }
}

message! {
    pub struct FileDefault {
        pub key: String [0+],
        /// `unset` if the file lacks the key.
        pub value: String [0+],
    }
}

message! {
    /// The address of one listener.
    pub struct Endpoint {
        pub listener: String [0+],
        pub host: String [0+],
        pub port: u16 [0+],
    }
}

message! {
    pub struct Registered {
        pub broker_epoch: i64 [0+],
        /// The metadata revision that includes the registration.
        pub revision: i64 [0+],
    }
}

message! {
    /// A broker's periodic heartbeat to the controller.
    pub struct Heartbeat {
        pub broker_epoch: i64 [0+],
        /// The number of metadata records that the broker has applied.
        pub revision: i64 [0+],
        pub wants_shutdown: bool [0+],
        /// The broker's wall clock, in milliseconds since the Unix epoch.
        pub clock: i64 [0+],
        /// The broker is fenced after this long without a heartbeat. 0 selects the controller's
        /// default.
        pub session_timeout_ms: i32 [0+ tag 0],
        /// Whether the broker asks to be fenced because it cannot work.
        pub wants_fence: bool [0+ tag 1],
        /// Whether the disk with the broker's metadata log hangs.
        pub cannot_persist: bool [0+ tag 2],
        /// The broker's most serious fault, if it has one.
        pub faults: Vec<NodeFault> [0+ tag 3],
        /// The brokers that do not respond to this one's probes.
        pub unreachable: Vec<i32> [0+ tag 4],
        /// The followers that this broker keeps out of an ISR for their latency.
        pub slow_peers: Vec<SlowPeer> [0+ tag 5],
        /// Those of the registration, while the metadata lacks them.
        pub defaults: Vec<FileDefault> [0+ tag 12],
    }
}

message! {
    pub struct SlowPeer {
        pub node_id: i32 [0+],
        pub latency_ms: i32 [0+],
        /// Whether the probes are slow, and not only the writes.
        pub is_distant: bool [0+],
    }
}

message! {
    /// Tests the link between two brokers. The refusal of an earlier release serves as well as the
    /// response, which has no padding.
    pub struct Probe {
        pub padding: Bytes [0+],
        /// At most one broker, to which the receiver sends a test before it responds.
        pub test_targets: Vec<i32> [0+ tag 0],
        /// In a response, the microseconds that this test took, or 0 if there was none.
        pub test_time_us: i64 [0+ tag 1],
        /// In a response, the bytes that the broker has written to its disks since its start.
        pub written_bytes: i64 [0+ tag 2],
    }
}

message! {
    pub struct HeartbeatResponse {
        pub is_fenced: bool [0+],
        /// Whether controlled shutdown is complete and the broker may stop.
        pub should_shut_down: bool [0+],
        /// The controller's wall clock, in milliseconds since the Unix epoch.
        pub clock: i64 [0+],
        /// Whether the controller understands the tags 1 to 3 of the request.
        pub knows_faults: bool [0+ tag 0],
        /// The faults that brokers have reported.
        pub faults: Vec<NodeFault> [0+ tag 1],
    }
}

message! {
    /// The reason why a running node cannot do all of its work.
    pub struct NodeFault {
        pub node_id: i32 [0+],
        /// The kind of fault, such as `hung_disk`.
        pub cause: String [0+],
        /// A description for operators.
        pub reason: String [0+],
        /// The nodes at the other end, if the fault is one between nodes.
        pub peers: Vec<i32> [0+ tag 0],
    }
}

message! {
    /// Proposes ISR changes for partitions that the broker leads.
    pub struct AlterPartitions {
        pub broker_epoch: i64 [0+],
        pub proposals: Vec<Proposal> [0+],
    }
}

message! {
    /// The proposed ISR of one partition.
    pub struct Proposal {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        pub leader_epoch: i32 [0+],
        pub partition_epoch: i32 [0+],
        pub in_sync: Vec<Member> [0+],
    }
}

message! {
    /// An ISR member, with the epoch of its broker registration.
    pub struct Member {
        pub node_id: i32 [0+],
        pub broker_epoch: i64 [0+],
    }
}

message! {
    /// Reports that a data directory has failed.
    pub struct TakeOffline {
        pub broker_epoch: i64 [0+],
        /// The logs in the failed directory.
        pub logs: Vec<i64> [0+],
    }
}

message! {
    /// Requests a block of producer IDs for the broker to hand out.
    pub struct AllocateProducerIds {
        pub broker_epoch: i64 [0+],
    }
}

message! {
    pub struct ProducerIds {
        pub first: i64 [0+],
        pub count: i32 [0+],
    }
}

message! {
    /// Forwards a client request that only the controller can execute.
    pub struct Forward {
        pub api_key: i16 [0+],
        pub api_version: i16 [0+],
        pub client_id: String [0+],
        /// The request without its header.
        pub body: Bytes [0+],
        /// The name of the client's principal.
        pub principal: String [1+ ignorable],
        /// The client's IP address.
        pub address: String [1+ ignorable],
        /// Whether the client is a super user, or the forwarding node has no authorizer.
        pub is_trusted: bool [1+ ignorable],
        /// Whether the ACLs must decide. A node that speaks version 0 would not check them, so such
        /// a request cannot be encoded for it.
        pub is_checked: bool [1+],
        /// The forwarding node's `allow.everyone.if.no.acl.found`.
        pub allows_without_acls: bool [1+],
    }
}

message! {
    pub struct Forwarded {
        /// The metadata revision that the response is based on. The forwarding broker applies it
        /// before it responds to the client.
        pub revision: i64 [0+],
        /// The response without its header.
        pub body: Bytes [0+],
    }
}

message! {
    /// Forwards a client request to the node that now leads its partitions.
    pub struct ForwardToLeader {
        pub request: Forward [0+],
    }
}

message! {
    pub struct ForwardedToLeader {
        /// The response without its header.
        pub body: Bytes [0+],
    }
}

message! {
    /// Reads a node's metrics on behalf of a user of the console.
    pub struct ReadMetrics {
        /// Identifies the user. Its body is empty.
        pub request: Forward [0+],
        /// The names of the samples to return.
        pub names: Vec<String> [0+],
    }
}

message! {
    pub struct FoundMetrics {
        /// Whether the user may read the metrics of this node. If not, `page` is empty.
        pub is_allowed: bool [0+],
        /// The samples in Prometheus's text format.
        pub page: Bytes [0+],
    }
}

message! {
    /// Reads batches from another replica in order to repair a damaged log.
    pub struct ReadBatches {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// The lowest base offset to return.
        pub from: i64 [0+],
        /// The exclusive upper bound on base offsets.
        pub until: i64 [0+],
        /// Whether the sender understands `FoundBatches::outcome`. Otherwise, and by releases up
        /// to 0.6.0, the request is refused unless the whole range is committed.
        pub accepts_part: bool [0+ tag 0],
        /// Whether blocks that have recently been unreadable must be tried again.
        pub reads_again: bool [0+ tag 1],
        /// Whether a batch counts as absent if its blocks have a bad sector anywhere. It is set by
        /// a sender that is about to discard its own copy. Releases up to 0.6.0 ignore it.
        pub whole_blocks: bool [0+ tag 2],
    }
}

impl FoundBatches {
    /// The batches are below the replica's high watermark.
    pub const COMMITTED: i8 = 0;
    /// The replica does not know whether the batches are committed.
    pub const UNCONFIRMED: i8 = 1;
    /// The replica cannot read any of the requested offsets below `next`.
    pub const ABSENT: i8 = 2;
}

message! {
    pub struct FoundBatches {
        /// Complete batches in their stored form. A large range is returned only in part.
        pub batches: Bytes [0+],
        /// The offset at which to continue reading.
        pub next: i64 [0+],
        /// Tombstones below this offset may have been removed.
        pub tombstones_removed: i64 [0+],
        /// One of the constants of this type.
        pub outcome: i8 [0+ tag 0],
        /// The latest leader epoch that the replica's log has reached, or -1 if it is not reported.
        pub reached_epoch: i32 [0+ tag 1] default (-1),
        /// The lowest leader epoch that the absent records may have had.
        pub absent_epoch: i32 [0+ tag 2],
    }
}

message! {
    /// Reads record timestamps, so that a node can report the time lag of groups on partitions that
    /// it has no replica of.
    pub struct ReadTimestamps {
        pub offsets: Vec<RecordOffset> [0+],
    }
}

message! {
    /// Sent by a leader to check whether another replica knows of a newer leader epoch.
    pub struct QueryLeader {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
    }
}

message! {
    pub struct KnownLeader {
        /// The epoch is -1 if the node does not know the partition.
        pub leader_epoch: i32 [0+] default (-1),
    }
}

message! {
    /// Identifies the first record at or after an offset.
    pub struct RecordOffset {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        pub offset: i64 [0+],
    }
}

message! {
    pub struct FoundTimestamps {
        /// Offsets at which no record could be read are omitted.
        pub found: Vec<OffsetTimestamp> [0+],
    }
}

message! {
    pub struct OffsetTimestamp {
        pub record: RecordOffset [0+],
        /// Milliseconds since the Unix epoch, or -1 if the record has no timestamp.
        pub timestamp: i64 [0+],
    }
}

message! {
    /// Reports a broker's log end offsets for partitions that have no leader.
    pub struct ReportLogEnds {
        pub broker_epoch: i64 [0+],
        pub logs: Vec<LogEnd> [0+],
    }
}

message! {
    pub struct LogEnd {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// The incarnation of this replica's log.
        pub incarnation: i64 [0+],
        /// The leader epoch in which the partition has no leader.
        pub leader_epoch: i32 [0+],
        /// The last leader epoch in the log.
        pub last_epoch: i32 [0+],
        pub end: i64 [0+],
        /// 1 if this replica syncs records before it acknowledges them, 0 if it does not, and -1 if
        /// unknown.
        pub is_synced: i8 [0+ tag 0] default (-1),
        pub high_watermark: i64 [0+ tag 1],
        /// Whether the log may lack records that it acknowledged without a sync.
        pub was_unsynced: bool [0+ tag 2],
    }
}

message! {
    /// Sent by a node that has found damage at its start, to learn whether others have its data.
    pub struct QueryHoldings {
        /// Only a member of this cluster may respond.
        pub cluster_id: [u8; 16] [0+],
    }
}

message! {
    /// What the responding process has on its disks.
    pub struct Holdings {
        /// The registration whose replicas it has, or -1 if it cannot vouch for any.
        pub broker_epoch: i64 [0+] default (-1),
        /// The incarnations of the logs in which it knows of damage.
        pub damaged_logs: Vec<i64> [0+],
        /// Its member ID in the controller quorum.
        pub member: i64 [0+],
        pub term: i64 [0+],
        /// The last index of its metadata log that is both committed and synced.
        pub committed: i64 [0+],
        /// The last index of its metadata log if it leads, or -1 if not or while the voters change.
        pub leader_end: i64 [0+] default (-1),
        pub voters: Vec<VoterAddress> [0+],
    }
}

message! {
    pub struct VoterAddress {
        pub member: i64 [0+],
        /// Empty if the voter has not registered.
        pub host: String [0+],
        pub port: u16 [0+],
    }
}

message! {
    /// The status that two nodes exchange. It is both the request and the response.
    pub struct NodeStatus {
        /// The sender's wall clock, in milliseconds since the Unix epoch.
        pub clock: i64 [0+],
        /// The riverrun release that the sender runs.
        pub release: String [0+],
        /// The bounds of the time that the sender derives from its own clock, or -1 if it does not
        /// report them.
        pub earliest: i64 [0+ tag 0] default (-1),
        pub latest: i64 [0+ tag 1] default (-1),
    }
}

message! {
    /// Commits objects and log start offsets. It is sent only at a metadata level with tiers.
    pub struct AdvanceTiers {
        pub broker_epoch: i64 [0+],
        pub commits: Vec<TierCommit> [0+],
    }
}

message! {
    pub struct TierCommit {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// The commit, as `replication/tier` encodes it.
        pub commit: Bytes [0+],
    }
}

message! {
    /// Gives up a node's leadership or eligibility for partitions because of a disk problem.
    pub struct Resign {
        pub broker_epoch: i64 [0+],
        pub partitions: Vec<ResignedPartition> [0+],
    }
}

message! {
    pub struct ResignedPartition {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// An eligible replica that should become leader if no other replica is in sync, or -1 for
        /// none.
        pub successor: i32 [0+ tag 0] default (-1),
        /// Whether the node is a follower that is giving up its eligibility to lead.
        pub is_follower: bool [0+ tag 1],
        /// A replica that should become leader only if it is in sync, or -1 for none.
        pub preferred: i32 [0+ tag 2] default (-1),
    }
}
