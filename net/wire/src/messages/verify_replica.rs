//! VerifyReplica (20001) checks a piece of one replica on its disk, and lists its batches.
//!
//! This API is riverrun's own, and ApiVersions does not list it. It is sent to any broker that has a
//! replica, and needs `Alter` on the cluster and `Read` on the topic. A request that only lists
//! lost records needs `Delete` on the topic instead, like the recovery that it prepares.

use crate::schema::{call, message};

call!(VerifyReplica);

/// The checksum of a batch that compaction has rewritten, which each replica does on its own.
pub const REWRITTEN: i64 = -1;

message! {
    pub struct Request {
        pub topic: String [0+],
        pub partition_index: i32 [0+],
        /// The first offset to check. The broker chooses the end of the piece.
        pub offset: i64 [0+],
        /// Checks only damaged segments, and lists the offsets that no other replica can supply. The
        /// response then has only `next_offset`, which is -1 at the end, and the tagged fields.
        pub lists_lost: bool [0+ tag 0],
    }
}

message! {
    pub struct Response {
        pub throttle_time_ms: i32 [0+],
        /// Damage is not an error of the request.
        pub error_code: i16 [0+],
        /// The cause of the error or of the damage.
        pub error_message: Option<String> [0+] null [0+],
        pub high_watermark: i64 [0+],
        /// This replica has compacted nothing from this offset on.
        pub uncompacted_start_offset: i64 [0+],
        /// The requested offset, or the replica's local start offset if that is higher.
        pub first_offset: i64 [0+],
        /// The offsets from this one up to `next_offset` are damaged.
        pub intact_end_offset: i64 [0+],
        /// The offset at which to continue. It equals `first_offset` only at the end of the log.
        pub next_offset: i64 [0+],
        /// The intact batches that have records, in offset order.
        pub batches: Vec<Batch> [0+],
        /// Whether the broker has understood `lists_lost`, which releases up to 0.6.0 ignore.
        pub lists_lost: bool [0+ tag 0],
        pub lost: Vec<LostRange> [0+ tag 1],
        /// The offset with which DeleteRecords accepts this list. It is the same for all its parts.
        pub list_id: i64 [0+ tag 2],
        /// Whether the log is compacted, so that its recovery can also bring removed records back.
        pub may_revert_keys: bool [0+ tag 3],
    }
}

message! {
    pub struct LostRange {
        pub first_offset: i64 [0+],
        pub end_offset: i64 [0+],
    }
}

message! {
    pub struct Batch {
        pub base_offset: i64 [0+],
        pub end_offset: i64 [0+],
        pub leader_epoch: i32 [0+],
        /// The batch's CRC-32C, or [`REWRITTEN`].
        pub crc: i64 [0+],
    }
}
