//! A small Kafka client for the command line and the tests, with a producer, a consumer and an
//! admin client. It works with any Kafka broker.
//!
//! The protocol logic is sans-IO. It uses no clocks, sockets or threads, so it runs unchanged in
//! the simulator. The [`blocking`] module drives it over `std::net` and is the place to start
//! reading.

pub mod admin;
pub mod blocking;
pub mod connection;
pub mod consumer;
mod error;
pub mod group;
pub mod login;
pub mod metadata;
pub mod mutants;
mod partitioner;
pub mod producer;
pub mod properties;
pub mod request;
pub mod security;
pub mod share;

pub use error::{BrokerError, Error, RecordsFault};
pub use partitioner::{Partitioner, murmur2};
pub use properties::ConfigError;
