//! Encoding and decoding of the Kafka protocol: frames, headers, messages and the table of
//! supported APIs.
//!
//! This crate does no I/O and does not interpret messages. It implements both directions of every
//! message, because the broker decodes requests and the client decodes responses. Start with
//! [`schema`] for the notation, then see [`messages`] for the individual APIs.
//!
//! Invariants:
//! 1. Every length or count in the input is checked against the remaining bytes before anything is
//!    allocated for it.
//! 2. Any input that Kafka accepts is accepted with the same meaning, including trailing bytes,
//!    invalid UTF-8 and unordered tags. Any input that Kafka rejects is [`Malformed`].
//! 3. Null is encoded and decoded only where the version allows it.
//! 4. A tagged field with its default value is never written, because librdkafka before 2.2.0 skips
//!    one byte too few for a tagged field.
//! 5. Decoding never copies byte strings such as records. They are shared slices of the frame.
//!
//! The message definitions follow `org.apache.kafka:kafka-clients:4.4.0`. A test compares every
//! field with the extract of those definitions in `tests/golden/schema.txt`.

#![deny(clippy::indexing_slicing)]

pub mod api;
pub mod cluster;
pub mod consumer_protocol;
mod error;
mod error_codes;
pub mod frame;
pub mod header;
pub mod messages;
pub mod primitive;
pub mod proxy;
pub mod schema;

pub use error::Unencodable;
pub use schema::{Call, Message};
pub use types::primitive::Malformed;
