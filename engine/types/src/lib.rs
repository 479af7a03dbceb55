//! Basic types shared by all of riverrun: identifiers, offsets, times, sizes, limits and error
//! codes. It also has the two encodings that several layers read: Kafka's primitive types and Java's
//! properties files.
//!
//! The crate has no `unsafe`, no clock and no I/O. Numbers with different meanings get different
//! types, so the compiler catches mix-ups.

pub mod cipher;
pub mod collect;
pub mod error_code;
pub mod identity;
pub mod ids;
pub mod latencies;
pub mod limits;
pub mod marker;
pub mod mirror;
pub mod mutants;
pub mod name;
pub mod offset;
pub mod primitive;
pub mod properties;
pub mod quantity;
pub mod quorum;
pub mod shares;
pub mod size;
pub mod time;

pub use collect::CollectMap;
pub use error_code::ErrorCode;
pub use identity::{Principal, Secret};
pub use ids::{
    BrokerEpoch, Incarnation, NodeId, PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId,
    Sequence, ShardId, TopicId, TopicPartition,
};
pub use latencies::Latencies;
pub use marker::{EpochOffset, Marker, TransactionResult};
pub use name::{ClientId, InvalidTopicName, TopicName};
pub use offset::{LeaderEpoch, Offset, OffsetRange};
pub use quorum::VoterId;
pub use shares::Shares;
pub use size::{BLOCK_SIZE, ByteCount};
pub use time::{Monotonic, TimestampMs};
