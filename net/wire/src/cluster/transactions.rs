//! The RPCs between transaction coordinators and partition leaders.
//!
//! They are sent only at a metadata level that allows transactions, so every node knows them. All
//! partitions in one request belong to the shard that the connection leads to.

use types::TopicId;

use super::calls::NodeCall;
use crate::schema::message;

impl NodeCall for Confirm {
    const KIND: i8 = 64;
    type Response = Confirmed;
}

impl NodeCall for WriteMarkers {
    const KIND: i8 = 65;
    type Response = MarkersWritten;
}

impl NodeCall for Resolve {
    const KIND: i8 = 66;
    type Response = Resolved;
}

message! {
    /// Asks a coordinator whether partitions belong to a producer's open transaction.
    pub struct Confirm {
        pub transactional_id: String [0+],
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        /// Whether the partitions are added if they are missing, as in transaction version 2.
        pub adds: bool [0+],
        pub partitions: Vec<NamedPartition> [0+],
    }
}

message! {
    pub struct NamedPartition {
        pub topic: String [0+],
        pub partition: i32 [0+],
    }
}

message! {
    pub struct Confirmed {
        /// The error for the whole request, in which case there are no results.
        pub error: i16 [0+],
        /// The results, in request order.
        pub results: Vec<Confirmation> [0+],
    }
}

message! {
    pub struct Confirmation {
        pub error: i16 [0+],
        /// The leader epoch of the coordinator's record that names the partition.
        pub record_epoch: i32 [0+],
        pub record_offset: i64 [0+],
        /// Ignored. Earlier releases send the marker of the producer's previous transaction.
        pub previous: Vec<Marker> [0+],
    }
}

message! {
    pub struct Marker {
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        pub committed: bool [0+],
        /// The leader epoch of the coordinator's record that decided the result.
        pub decision_epoch: i32 [0+],
        pub decision_offset: i64 [0+],
    }
}

message! {
    /// Asks a leader to end a transaction in some of its partitions.
    pub struct WriteMarkers {
        pub marker: Marker [0+],
        pub partitions: Vec<LedPartition> [0+],
    }
}

message! {
    pub struct LedPartition {
        pub topic_id: TopicId [0+] default (TopicId::ZERO),
        pub partition: i32 [0+],
        /// The leader epoch in the sender's metadata.
        pub leader_epoch: i32 [0+],
    }
}

message! {
    pub struct MarkersWritten {
        /// One code for each partition, in request order. Zero means that the marker is committed.
        pub errors: Vec<i16> [0+],
    }
}

message! {
    /// Asks a coordinator what it knows of a transaction that is open in a partition.
    pub struct Resolve {
        /// The coordinator's partition of `__transaction_state`.
        pub coordinator: i32 [0+],
        pub producer_id: i64 [0+],
        pub producer_epoch: i16 [0+],
        pub partition: NamedPartition [0+],
        /// Whether the coordinator should abort the transaction if it is still open.
        pub aborts: bool [0+],
    }
}

message! {
    pub struct Resolved {
        pub error: i16 [0+],
        /// Whether the coordinator has an open transaction of the producer with this partition.
        pub is_open: bool [0+],
        /// The producer's latest marker for this partition, if the coordinator still knows it.
        pub decided: Vec<Marker> [0+],
    }
}
