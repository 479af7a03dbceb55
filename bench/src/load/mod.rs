//! The workload engine, which runs any number of producers and consumers on a few threads.
//!
//! Start at `session`, which sets up the `sender` and `tail` threads. `plan`, `batching` and
//! `dispatcher` decide what to send and when. They use no sockets, so tests can simulate a stalled
//! broker. `template` derives a batch from its `stamp`, `checker` compares what is read with that,
//! and `audit` completes the check after the run.

mod accumulator;
mod audit;
mod barrier;
mod batching;
mod bounds;
mod channel;
mod checker;
#[cfg(test)]
mod checker_tests;
mod cluster;
mod compaction;
mod connector;
mod control;
mod dispatcher;
mod envelope;
mod fetch_session;
mod keys;
mod ledger;
mod marks;
mod meter;
mod numbers;
mod overhang;
mod pace;
mod payload;
mod plan;
#[cfg(test)]
mod plan_tests;
mod preset;
mod queues;
mod ranges;
mod reader;
mod sender;
mod session;
mod shape;
mod singles;
#[cfg(test)]
mod stall_tests;
mod stamp;
mod subscriptions;
mod tail;
mod template;

pub(crate) use audit::SentAs;
pub(crate) use barrier::Barrier;
pub(crate) use cluster::Cluster;
pub(crate) use control::Drained;
pub(crate) use meter::{INTERVAL, Second};
pub(crate) use payload::Payload;
pub(crate) use preset::Preset;
pub(crate) use ranges::Ranges;
pub(crate) use reader::Reader;
pub(crate) use session::{Job, Outcome};
pub(crate) use singles::Singles;
pub(crate) use stamp::Layout;
