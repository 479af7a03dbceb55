//! The clients of the modelled loads. Their latencies count from the time at which a record, a
//! commit or a transaction was due, so a stall counts in full.

mod accumulator;
mod arrivals;
mod commits;
mod consumer;
mod producer;
mod rebuild;
mod share;
mod start;
mod target;
mod transactions;

pub(super) use rebuild::REBUILT_TOPIC;
pub(super) use start::connect;
pub(super) use target::{Client, Tally};
