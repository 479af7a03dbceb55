//! Records with keys, of which compaction keeps the last of each.

use record::{CheckedBatch, Records, decompress};
use storage::Compaction;
use types::{ByteCount, Offset, TimestampMs};

use crate::rng::Rng;

/// A record as a compacted log holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Keyed {
    pub(super) offset: Offset,
    key: u8,
    /// The checksum of its value; a tombstone has none.
    value: Option<u32>,
    timestamp: TimestampMs,
}

impl Keyed {
    /// Returns whether another record need not stay beside this one.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        self.key == other.key && self.offset > other.offset
    }

    /// Returns whether the record may be a tombstone whose time has come.
    pub(super) fn is_expired(&self, compaction: &Compaction, now: TimestampMs) -> bool {
        let age = u128::try_from(now.0 - self.timestamp.0).unwrap_or(0);
        self.value.is_none() && age >= compaction.delete_retention.as_millis()
    }
}

/// Draws one of a few keys.
pub(super) fn draw_key(rng: &mut Rng) -> [u8; 2] {
    [
        b'k',
        rng.pick(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]),
    ]
}

/// Reads the records of a stored batch; none if they have no keys.
pub(super) fn read(batch: &CheckedBatch<'_>) -> Vec<Keyed> {
    sent(batch, batch.base_offset())
}

/// Reads the records of a batch that was stored from an offset on.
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
