//! The RPCs between partition leaders and the coordinators of share groups.
//!
//! They are sent only at a metadata level that allows share groups, so every node knows them.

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
