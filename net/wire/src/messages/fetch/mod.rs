//! Fetch (1) reads record batches.
//!
//! The broker parses a request as a [`RequestView`], which does not allocate. It responds with a
//! [`ResponseWriter`], which leaves the records in the caller's payloads. Clients use the owned
//! [`Request`] and [`Response`], whose records share the memory of the frame.
//!
//! See KIP-74 (size limits), KIP-227 (sessions), KIP-320 (epochs), KIP-392 (racks), KIP-516 (topic
//! IDs) and KIP-951 (leader discovery).

mod message;
mod response_writer;
mod view;

pub use message::{
    AbortedTransaction, EpochEndOffset, ForgottenTopic, Partition, PartitionResponse, ReplicaState,
    Request, Response, SnapshotId, Topic, TopicResponse,
};
pub use response_writer::{PartitionHead, ResponseHead, ResponseWriter};
pub use view::RequestView;
