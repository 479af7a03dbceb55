//! The topic settings that produced batches are validated against.

use types::{ByteCount, TimestampMs};

use crate::header::TimestampType;

/// A topic's requirements for a produced batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The maximum batch size, including the header (`max.message.bytes`).
    pub batch_size_max: ByteCount,
    /// The maximum size of a record in a compressed batch, without its length field
    /// (`max.decompressed.message.bytes`).
    pub record_size_max: ByteCount,
    /// The topic's timestamp type. With log append time, `timestamp_window` is ignored.
    pub timestamp_type: TimestampType,
    pub timestamp_window: TimestampWindow,
    pub keys: Keys,
}

impl Rules {
    /// The `record_size_max` that accepts every record.
    pub const ANY_RECORD_SIZE: ByteCount = ByteCount(u64::MAX);
}

/// Whether records must have a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    Optional,
    /// The topic is compacted, and a record without a key could never be superseded.
    Required,
}

/// The inclusive range of record timestamps that a topic accepts. [`TimestampMs::NONE`] is always
/// accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampWindow {
    pub earliest: TimestampMs,
    pub latest: TimestampMs,
}

impl TimestampWindow {
    /// Accepts every timestamp.
    pub const UNBOUNDED: Self = Self {
        earliest: TimestampMs(i64::MIN),
        latest: TimestampMs(i64::MAX),
    };

    /// Accepts timestamps from `now - before_ms` to `now + after_ms`.
    ///
    /// The bounds come from `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.
    pub fn around(now: TimestampMs, before_ms: u64, after_ms: u64) -> Self {
        Self {
            earliest: TimestampMs(now.0.saturating_sub_unsigned(before_ms)),
            latest: TimestampMs(now.0.saturating_add_unsigned(after_ms)),
        }
    }

    #[inline]
    pub(crate) fn accepts(&self, timestamp: TimestampMs) -> bool {
        (self.earliest <= timestamp && timestamp <= self.latest) || timestamp == TimestampMs::NONE
    }
}
