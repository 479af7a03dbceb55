//! What one node asks of another, and the responses.
//!
//! A request begins with its kind, an int8. A response begins with its status, an int8; its message
//! follows only if the request was done.

use bytes::Bytes;
use types::TopicId;

use super::codec::{decode, write};
use crate::primitive::Writer;
use crate::schema::{Structure, message};
use crate::{Malformed, Unencodable};

/// A frame without anything in it, or with something that no release sends.
const NO_KIND: Malformed = Malformed {
    at_bytes: 0,
    want: "the kind of a request or the status of a response",
};

/// A request of one node to another.
pub trait NodeCall: Structure {
    /// What the frame begins with.
    const KIND: i8;

    /// What answers it.
    type Response: Structure;
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Done,
    /// The node that was asked is not the leader of the controller quorum.
    NotController,
    /// It stays refused; the text says why.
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

/// Why a request was not done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotDone {
    NotController,
    Refused(String),
}

/// Writes a request.
pub fn encode_call<C: NodeCall>(call: &C, version: i16) -> Result<Bytes, Unencodable> {
    let mut writer = Writer::new();
    writer.int8(C::KIND);
    write(&mut writer, call, version)?;
    Ok(writer.into_bytes())
}

/// Reads the kind of a request, and returns what follows it.
pub fn kind_of(frame: &Bytes) -> Result<(i8, Bytes), Malformed> {
    let &kind = frame.first().ok_or(NO_KIND)?;
    Ok((kind.cast_signed(), frame.slice(1..)))
}

/// Writes a response.
pub fn encode_response<M: Structure>(
    response: &Result<M, NotDone>,
    version: i16,
) -> Result<Bytes, Unencodable> {
    let mut writer = Writer::new();
    match response {
        Ok(message) => {
            writer.int8(Status::Done.code());
            write(&mut writer, message, version)?;
        }
        Err(NotDone::NotController) => writer.int8(Status::NotController.code()),
        Err(NotDone::Refused(reason)) => {
            writer.int8(Status::Refused.code());
            let reason = reason.clone();
            write(&mut writer, &Refusal { reason }, version)?;
        }
    }
    Ok(writer.into_bytes())
}

/// Reads a response.
pub fn decode_response<M: Structure>(
    frame: &Bytes,
    version: i16,
) -> Result<Result<M, NotDone>, Malformed> {
    let (code, body) = kind_of(frame)?;
    let row = Status::ALL.iter().find(|(known, _)| *known == code);
    Ok(match row.map(|(_, status)| *status) {
        Some(Status::Done) => Ok(decode(&body, version)?.0),
        Some(Status::NotController) => Err(NotDone::NotController),
        Some(Status::Refused) => {
            let (Refusal { reason }, _) = decode(&body, version)?;
            Err(NotDone::Refused(reason))
        }
        None => return Err(NO_KIND),
    })
}

message! {
    /// Why a request was refused.
    pub struct Refusal {
        pub reason: String [0+],
    }
}

/// Declares which message answers which.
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
    2 Heartbeat => HeartbeatAnswer,
    3 AlterPartitions => Applied,
    4 TakeOffline => Applied,
    5 AllocateProducerIds => ProducerIds,
    6 Forward => Forwarded,
    7 ReadBatches => FoundBatches,
    8 TellLogEnds => Applied,
    9 Resign => Applied,
    10 NodeStatus => NodeStatus,
    11 PassOn => PassedOn,
    12 ReadTimestamps => FoundTimestamps,
    13 TellLeader => KnownLeader,
}

message! {
    /// A request was done.
    pub struct Applied {
        /// The metadata that has what came of it.
        pub revision: i64 [0+],
    }
}

message! {
    /// A node that starts says who it is; one that belongs to no cluster yet asks to be taken in.
    pub struct Introduction {
        /// Its member of the controller quorum.
        pub member: i64 [0+],
        /// Where it is reached.
        pub host: String [0+],
        pub port: u16 [0+],
        /// The nodes that are to vote, by its configuration, in order.
        pub voters: Vec<i32> [0+],
    }
}

message! {
    pub struct Welcome {
        /// Whether this node belongs to no cluster either.
        pub is_blank: bool [0+],
        /// Whether the quorum knows the node now.
        pub is_known: bool [0+],
        /// The cluster, unless it is blank.
        pub cluster_id: [u8; 16] [0+],
        /// The nodes that are to vote, by the configuration of this one, in order.
        pub voters: Vec<i32> [0+],
    }
}

message! {
    /// A broker has started.
    pub struct RegisterBroker {
        pub run_generation: i32 [0+],
        pub run_id: [u8; 16] [0+],
        /// The registration that it takes over from; -1 for none.
        pub replaces: i64 [0+] default (-1),
        pub rack: Option<String> [0+] null [0+],
        /// Its addresses for clients.
        pub endpoints: Vec<Endpoint> [0+],
        /// Its addresses for other nodes.
        pub internal_endpoints: Vec<Endpoint> [0+],
        /// Its data directories.
        pub directories: Vec<[u8; 16]> [0+],
        /// The logs that are whole, if the data directories are not those of the last registration.
        pub intact_logs: Vec<i64> [0+],
        /// The logs that may lack records.
        pub lost_logs: Vec<i64> [0+],
        /// The logs whose directory is missing.
        pub offline_logs: Vec<i64> [0+],
        /// The newest log on its disks; -1 for none.
        pub newest_log: i64 [0+] default (-1),
        pub level_max: i16 [0+],
        /// The logs that may lack what was not synced before a power failure.
        pub unsynced_logs: Vec<i64> [0+ tag 0],
        /// For each data directory, the ID of the run that shut it down cleanly; zeros if none did.
        pub stopped_runs: Vec<[u8; 16]> [0+ tag 1],
        /// The logs that lack nothing that another replica has, even if their directory is an older copy.
        pub recent_logs: Vec<i64> [0+ tag 2],
    }
}

message! {
    /// An address of one listener.
    pub struct Endpoint {
        pub listener: String [0+],
        pub host: String [0+],
        pub port: u16 [0+],
    }
}

message! {
    pub struct Registered {
        pub broker_epoch: i64 [0+],
        /// The metadata that has the registration.
        pub revision: i64 [0+],
    }
}

message! {
    /// A broker runs.
    pub struct Heartbeat {
        pub broker_epoch: i64 [0+],
        /// How many records of metadata it has applied.
        pub revision: i64 [0+],
        pub wants_shutdown: bool [0+],
        /// Its clock, in milliseconds since 1970.
        pub clock: i64 [0+],
        /// How long it may be silent before it is fenced; 0: the controller's default.
        pub session_timeout_ms: i32 [0+ tag 0],
    }
}

message! {
    pub struct HeartbeatAnswer {
        pub is_fenced: bool [0+],
        /// Whether it may stop now.
        pub should_shut_down: bool [0+],
        /// The clock of the controller's node, in milliseconds since 1970.
        pub clock: i64 [0+],
    }
}

message! {
    /// Leaders propose in-sync replicas.
    pub struct AlterPartitions {
        pub broker_epoch: i64 [0+],
        pub proposals: Vec<Proposal> [0+],
    }
}

message! {
    /// The in-sync replicas that one leader proposes.
    pub struct Proposal {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        pub leader_epoch: i32 [0+],
        pub partition_epoch: i32 [0+],
        pub in_sync: Vec<Member> [0+],
    }
}

message! {
    /// A broker in one of its registrations.
    pub struct Member {
        pub node_id: i32 [0+],
        pub broker_epoch: i64 [0+],
    }
}

message! {
    /// A data directory has failed.
    pub struct TakeOffline {
        pub broker_epoch: i64 [0+],
        /// The logs in it.
        pub logs: Vec<i64> [0+],
    }
}

message! {
    /// A broker needs producer ids to give out.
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
    /// A client's request that only the controller can carry out.
    pub struct Forward {
        /// The request's API and version.
        pub api_key: i16 [0+],
        pub api_version: i16 [0+],
        pub client_id: String [0+],
        /// What followed the request's header.
        pub body: Bytes [0+],
    }
}

message! {
    pub struct Forwarded {
        /// The metadata that the response is based on: whoever passes the response on has it first.
        pub revision: i64 [0+],
        /// What follows the response's header.
        pub body: Bytes [0+],
    }
}

message! {
    /// A client's request for partitions that the node which is asked leads now.
    pub struct PassOn {
        pub request: Forward [0+],
    }
}

message! {
    pub struct PassedOn {
        /// The body of the answer.
        pub body: Bytes [0+],
    }
}

message! {
    /// A node whose log is damaged needs what was there.
    pub struct ReadBatches {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// Batches are wanted that begin here or behind.
        pub from: i64 [0+],
        /// And before this offset.
        pub until: i64 [0+],
    }
}

message! {
    pub struct FoundBatches {
        /// Whole batches as they are stored, not all of them if they are many.
        pub batches: Bytes [0+],
        /// The offset from which on more may follow.
        pub next: i64 [0+],
        /// Below this offset the log may lack tombstones.
        pub tombstones_removed: i64 [0+],
    }
}

message! {
    /// A node tells how long groups have had records to read, also in partitions that it has no replica of.
    pub struct ReadTimestamps {
        pub places: Vec<RecordPlace> [0+],
    }
}

message! {
    /// A leader asks another replica whether it knows a newer one.
    pub struct TellLeader {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
    }
}

message! {
    pub struct KnownLeader {
        /// -1 for a partition that the node does not know.
        pub leader_epoch: i32 [0+] default (-1),
    }
}

message! {
    /// The first record at or behind an offset.
    pub struct RecordPlace {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        pub offset: i64 [0+],
    }
}

message! {
    pub struct FoundTimestamps {
        /// Without the places where nothing could be read.
        pub found: Vec<StampedPlace> [0+],
    }
}

message! {
    pub struct StampedPlace {
        pub place: RecordPlace [0+],
        /// In milliseconds since 1970; -1 for a record that has none.
        pub timestamp: i64 [0+],
    }
}

message! {
    /// A broker says how far its logs reach whose partitions have no leader.
    pub struct TellLogEnds {
        pub broker_epoch: i64 [0+],
        pub logs: Vec<LogEnd> [0+],
    }
}

message! {
    pub struct LogEnd {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// Which log of the partition it is.
        pub incarnation: i64 [0+],
        /// The epoch in which the partition has no leader.
        pub leader_epoch: i32 [0+],
        /// The last epoch that the log has reached.
        pub last_epoch: i32 [0+],
        pub end: i64 [0+],
        /// 1 if this replica syncs records before it acknowledges them, 0 if not, -1 if it does not say.
        pub is_synced: i8 [0+ tag 0] default (-1),
    }
}

message! {
    /// A node says how it is, and is told the same.
    pub struct NodeStatus {
        /// Its clock, in milliseconds since 1970.
        pub clock: i64 [0+],
        /// The release that it runs.
        pub release: String [0+],
    }
}

message! {
    /// A node gives up its part in partitions, because of its disk.
    pub struct Resign {
        pub broker_epoch: i64 [0+],
        pub partitions: Vec<ResignedPartition> [0+],
    }
}

message! {
    pub struct ResignedPartition {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// An eligible replica that is to lead if no other is in sync; -1: none.
        pub successor: i32 [0+ tag 0] default (-1),
        /// The node does not lead, and gives up being eligible.
        pub is_follower: bool [0+ tag 1],
    }
}
