//! Tests of the protocol codec.
//!
//! The references are Kafka's message definitions (`golden/schema.txt`), bodies encoded by Kafka's
//! own library (`golden/frames.txt`), and the `kafka-protocol` crate, which serves as an oracle.
//! Other tests cover malformed and non-canonical input.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a panic in a test helper fails the test"
)]

mod consumer_protocol;
mod debug_tree;
mod frames;
mod headers;
mod hostile;
mod lenient;
mod oracle;
mod protocol_doc;
mod sample;
mod schema;
mod served;
mod views;
