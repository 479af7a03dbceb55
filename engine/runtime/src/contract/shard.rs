//! Types that tasks use to interact with their shard.

use std::time::Duration;

/// The scheduling class of a task, which determines its share of the shard's CPU time.
///
/// Shares only matter when the core is saturated. No queue starves another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    /// Work that a client is waiting for, such as connections and commit rounds.
    Latency,
    /// Bulk transfers, such as cold reads and replica catch-up.
    Throughput,
    /// Maintenance work, such as checkpoints and retention.
    Background,
}

/// The target shard has stopped, or dropped the request without responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the shard has stopped")]
pub struct PeerGone;

/// A signal that the process handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM, usually a stop request from a service manager.
    Terminate,
    /// SIGINT, usually Ctrl-C at a terminal.
    Interrupt,
    /// SIGHUP: the terminal was closed, or a configuration reload was requested.
    HangUp,
}

/// A shard's stall statistics since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// The number of turns that exceeded the watchdog's stall threshold.
    pub count: u64,
    /// The duration of the longest stall.
    pub longest: Duration,
}

/// A connection's byte counters since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transferred {
    /// Bytes received from the peer.
    pub received: u64,
    /// Bytes acknowledged by the peer. This shows progress sooner than writability, which only
    /// returns once much of the send buffer has drained.
    pub taken: u64,
}
