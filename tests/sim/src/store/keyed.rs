//! Keyed records, of which compaction keeps the last one for each key.

use record::{CheckedBatch, Records, decompress};
use storage::Compaction;
use types::{ByteCount, Offset, TimestampMs};

use crate::rng::Rng;

/// A record of a compacted log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Keyed {
    pub(super) offset: Offset,
    key: u8,
    /// The CRC of the value, or `None` for a tombstone.
    value: Option<u32>,
    timestamp: TimestampMs,
}

impl Keyed {
    /// Returns whether this record supersedes `other`.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        self.key == other.key && self.offset > other.offset
    }

    /// Returns whether this record is a tombstone that compaction may remove.
    pub(super) fn is_expired(&self, compaction: &Compaction, now: TimestampMs) -> bool {
        let age = u128::try_from(now.0 - self.timestamp.0).unwrap_or(0);
        self.value.is_none() && age >= compaction.delete_retention.as_millis()
    }
}

/// Draws one of 16 keys.
pub(super) fn draw_key(rng: &mut Rng) -> [u8; 2] {
    [
        b'k',
        rng.pick(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]),
    ]
}

/// Returns the keyed records of a stored batch.
pub(super) fn read(batch: &CheckedBatch<'_>) -> Vec<Keyed> {
    sent(batch, batch.base_offset())
}

/// Returns the keyed records of a batch that was appended at offset `first`.
pub(super) fn sent(batch: &CheckedBatch<'_>, first: Offset) -> Vec<Keyed> {
    let base = batch.base_offset();
    let body = decompress(&batch.batch(), ByteCount::mib(1));
    let body = body.expect("batches are small and well-formed");
    let keyed = |record: record::Record<'_>| {
        let delta = record.offset.since(base)?;
        Some(Keyed {
            offset: first.advance(u32::try_from(delta).ok()?),
            key: *record.key?.last()?,
            value: record.value.map(crc32c::crc32c),
            timestamp: record.timestamp,
        })
    };
    let records = Records::new(batch.header(), &body);
    records.filter_map(|record| keyed(record.ok()?)).collect()
}
