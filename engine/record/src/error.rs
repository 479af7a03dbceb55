//! Errors that apply to any batch, produced or stored.
//!
//! Errors specific to Produce requests are in `invalid.rs`, and codec errors are in `compression`.

use thiserror::Error;

/// The bytes are not one complete v2 batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Malformed {
    #[error("{available} bytes are too short for a batch header")]
    HeaderTruncated { available: usize },
    /// The length field is too small to cover the rest of the header.
    #[error("batch length {length} is shorter than a header")]
    LengthTooSmall { length: i32 },
    /// The input ends before the batch does.
    #[error("batch of {size} bytes is truncated after {available} bytes")]
    Truncated {
        /// The size in bytes according to the length field.
        size: usize,
        available: usize,
    },
    /// Exactly one batch was expected, but more bytes follow it.
    #[error("{count} bytes follow the batch")]
    TrailingBytes { count: usize },
    /// The data is in another format version, or is not a batch at all.
    #[error("batch format version {magic} is not 2")]
    UnknownMagic { magic: u8 },
    #[error("base offset {base_offset} is negative")]
    NegativeBaseOffset { base_offset: i64 },
}

/// The CRC in the header does not match the batch's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("checksum of the batch is {got:#010x}, but its header has {want:#010x}")]
pub struct ChecksumMismatch {
    /// The CRC in the header.
    pub want: u32,
    /// The CRC computed from the bytes.
    pub got: u32,
}

/// Corruption in a batch that was read from disk or fetched from a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Damaged {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(transparent)]
    Checksum(#[from] ChecksumMismatch),
    /// The CRC matches, but the offsets and the record count are inconsistent.
    #[error(
        "base offset {base_offset}, last offset delta {last_offset_delta} and record count {record_count} are inconsistent"
    )]
    Offsets {
        base_offset: i64,
        last_offset_delta: i32,
        record_count: i32,
    },
}

/// A syntax error in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RecordFault {
    /// A field extends past the end of its record, or a record past the end of the body.
    #[error("record is truncated")]
    Truncated,
    /// A varint or varlong has more bits than its type.
    #[error("variable-length number is too long")]
    VarintTooLong,
    /// A length is less than -1, or is -1 for a field that is not nullable.
    #[error("length {length} is negative")]
    NegativeLength { length: i32 },
    /// The record declares more bytes than its reader allows.
    #[error("record of {size} bytes is larger than {max} bytes")]
    TooLarge { size: u32, max: u32 },
    #[error("header count {count} is negative")]
    NegativeHeaderCount { count: i32 },
    /// The record's fields are shorter than its declared length.
    #[error("bytes follow the last field of the record")]
    TrailingBytes,
    /// The body continues after the number of records given in the header.
    #[error("bytes follow the last record of the batch")]
    TrailingRecords,
    /// Adding the delta to the base timestamp overflows.
    #[error("timestamp delta {delta} overflows")]
    TimestampOverflow {
        /// The timestamp delta in milliseconds.
        delta: i64,
    },
    /// The offset is outside the range given in the batch header.
    #[error("offset delta {delta} is outside the batch")]
    OffsetOutOfRange { delta: i32 },
}
