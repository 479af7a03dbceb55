//! The workload engine, which runs any number of producers and consumers on a few threads.
//!
//! Start at `session`, which sets up the `sender` and `tail` threads. `batching` and `dispatcher`
//! decide what to send and when. They use no sockets and no clock, so tests can simulate a stalled
//! broker.

mod batching;
mod channel;
mod cluster;
mod connector;
mod dispatcher;
mod meter;
mod sender;
mod session;
#[cfg(test)]
mod stall_tests;
mod tail;
mod template;

pub(crate) use cluster::{Cluster, Topology, ensure};
pub(crate) use meter::{Counts, INTERVAL, Second};
pub(crate) use session::{Job, Outcome};
