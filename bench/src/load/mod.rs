//! The workload engine, which runs any number of producers and consumers on a few threads.
//!
//! Start at `session`, which sets up the `sender` and `tail` threads. `batching` and `dispatcher`
//! decide what to send and when. They use no sockets and no clock, so tests can simulate a stalled
//! broker.

mod channel;
mod cluster;
mod dispatcher;
mod guide;
mod meter;
mod parcel;
mod rhythm;
mod sender;
mod session;
#[cfg(test)]
mod stall_tests;
mod tail;

pub(crate) use cluster::{Cluster, Layout, ensure};
pub(crate) use meter::{Counts, INTERVAL, Second};
pub(crate) use session::{Job, Outcome};
