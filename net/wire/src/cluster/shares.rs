//! The RPCs between partition leaders and the coordinators of share groups.
//!
//! They are sent only at a metadata level that allows share groups, so every node knows them,
//! except that release 0.5.0 refuses [`FindStarts`]. [`AppendDeadLetters`] and [`Resume`] need the
//! level of dead-letter topics. Release 0.8.0 refuses [`FindDeadLetters`].

use bytes::Bytes;
use types::TopicId;

use super::calls::NodeCall;
use crate::schema::message;

impl NodeCall for Open {
    const KIND: i8 = 80;
    type Response = Opened;
}

impl NodeCall for Store {
    const KIND: i8 = 81;
    type Response = Stored;
}

impl NodeCall for FindStarts {
    const KIND: i8 = 82;
    type Response = FoundStarts;
}

impl NodeCall for AppendDeadLetters {
    const KIND: i8 = 83;
    type Response = AppendedDeadLetters;
}

impl NodeCall for Resume {
    const KIND: i8 = 84;
    type Response = Resumed;
}

impl NodeCall for FindDeadLetters {
    const KIND: i8 = 85;
    type Response = FoundDeadLetters;
}

message! {
    /// Asks for a group's snapshot of a partition, and for a token with which to replace it.
    pub struct Open {
        pub group: String [0+],
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        pub leader_epoch: i32 [0+],
        /// The offset at which the group starts if it has no snapshot.
        pub start: i64 [0+],
    }
}

message! {
    pub struct Opened {
        /// 0, or the reason why there is no token and no snapshot.
        pub refusal: i8 [0+],
        pub token: i64 [0+],
        pub snapshot: Bytes [0+],
    }
}

message! {
    /// Replaces some snapshots of a group.
    pub struct Store {
        pub group: String [0+],
        pub snapshots: Vec<Snapshot> [0+],
    }
}

message! {
    pub struct Snapshot {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        pub token: i64 [0+],
        pub sequence: i64 [0+],
        pub bytes: Bytes [0+],
    }
}

message! {
    pub struct Stored {
        /// One code for each snapshot, in request order. Zero means that it is committed.
        /// There are none if the outcome is unknown.
        pub refusals: Vec<i8> [0+],
    }
}

message! {
    /// Asks a leader where a group should start in some partitions of a topic.
    pub struct FindStarts {
        pub group: String [0+],
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partitions: Vec<i32> [0+],
        /// The time from which `by_duration` counts, in milliseconds since the Unix epoch.
        pub subscribed_at: i64 [0+],
    }
}

message! {
    pub struct FoundStarts {
        /// Partitions whose start cannot be found at present are omitted.
        pub starts: Vec<Start> [0+],
    }
}

message! {
    pub struct Start {
        pub partition: i32 [0+],
        pub leader_epoch: i32 [0+],
        /// The leader's log is durable up to this offset.
        pub offset: i64 [0+],
    }
}

message! {
    /// Appends one batch to a dead-letter topic, and waits until it is committed.
    pub struct AppendDeadLetters {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        pub batch: Bytes [0+],
    }
}

message! {
    pub struct AppendedDeadLetters {
        pub is_committed: bool [0+],
        /// Whether the batch was refused for its size.
        pub is_too_large: bool [0+],
        /// The reason why the batch is not committed.
        pub reason: String [0+],
    }
}

message! {
    /// Makes a leader open share-partitions that have dead letters, since no fetch may come.
    pub struct Resume {
        pub partitions: Vec<SharePartition> [0+],
    }
}

message! {
    pub struct SharePartition {
        pub group: String [0+],
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
    }
}

message! {
    pub struct Resumed {
        /// The number of share-partitions for which the leader has no memory.
        pub refused: i32 [0+],
    }
}

message! {
    /// Asks a group's coordinator in which topics dead letters wait for their copy.
    pub struct FindDeadLetters {
        pub group: String [0+],
    }
}

message! {
    pub struct FoundDeadLetters {
        /// False if the node is not the group's coordinator, or is still loading.
        pub is_known: bool [0+],
        pub topic_ids: Vec<TopicId> [0+],
    }
}
