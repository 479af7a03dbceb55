//! The offsets of a log, and the argument and result types of an append.

use types::{LeaderEpoch, Offset, TimestampMs};

use crate::error::Offline;

/// The offsets of one log.
///
/// Invariants:
/// 1. `synced <= written <= durable <= end`, each at the end of a batch or the beginning of the
///    log.
/// 2. `start <= durable`, and `durable <= acknowledged <= end`.
/// 3. `start <= last_stable <= high_watermark <= end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Positions {
    /// The durable log start offset. It may be inside a batch.
    pub start: Offset,
    /// Records below this offset are synced in the segment files.
    pub synced: Offset,
    /// Records below this offset are in the segment files. Later ones are in the tail.
    pub written: Offset,
    /// Records below this offset survive a power failure.
    pub durable: Offset,
    /// Records below this offset can be acknowledged under the log's durability setting.
    pub acknowledged: Offset,
    /// Records below this offset are visible to consumers.
    pub high_watermark: Offset,
    /// The last stable offset. Every transaction with a record below it has a committed marker.
    pub last_stable: Offset,
    /// The log end offset.
    pub end: Offset,
}

/// The source of a log's high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watermark {
    /// The log is the only replica, so the high watermark follows the acknowledged offset.
    Local,
    /// Only [`crate::Log::advance_high_watermark`] advances the high watermark.
    Replicated,
}

/// The state of a log that tasks can wait on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Records below this offset survive a power failure.
    pub durable: Offset,
    /// Records below this offset can be acknowledged under the log's durability setting.
    pub acknowledged: Offset,
    /// Records below this offset are visible to consumers.
    pub high_watermark: Offset,
    /// The last stable offset. Every transaction with a record below it has a committed marker.
    pub last_stable: Offset,
    /// Set when the log goes offline, and never cleared.
    pub offline: Option<Offline>,
}

/// The caller's parameters for an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendContext {
    /// The wall clock time, used for log append time, rolling by age and producer expiry.
    pub now: TimestampMs,
    /// The appending leader's epoch. See [`crate::Log::start_epoch`].
    pub leader_epoch: LeaderEpoch,
    pub first_sequence: FirstSequence,
}

/// The sequence numbers that are accepted from a producer that the log has no state for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstSequence {
    /// Any sequence is accepted, because the producer's state may have expired.
    Any,
    /// Only zero is accepted, because the caller knows that the producer's first batch is still to
    /// come.
    Zero,
    /// The batch is from a coordinator, so its sequence is never checked. Its epoch still is.
    Unchecked,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the batch's first record.
    pub first: Offset,
    /// The offset after the batch's last record.
    pub end: Offset,
    /// The assigned timestamp, if the log uses log append time.
    pub log_append_time: Option<TimestampMs>,
    pub duplicate: Duplicate,
}

/// Whether a batch was an idempotent producer's retry of one that the log already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duplicate {
    /// The batch was appended by this call.
    No,
    /// The batch was appended by an earlier attempt.
    Yes,
}
