//! The format of a segment's index: a 32-byte header followed by sorted 32-byte entries.
//!
//! See docs/formats/index.md.

use types::{LeaderEpoch, Offset, TimestampMs};
use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::span::Span;
use crate::format::checksum;

pub(crate) const INDEX_VERSION: u32 = 1;

/// The size of an entry, and of the header, in bytes.
pub(crate) const ENTRY_SIZE: usize = 32;

const MAGIC: [u8; 8] = *b"rrindex\n";

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHeader {
    magic: [u8; 8],
    version: U32,
    truncations: U32,
    segment: I64,
    reserved: U32,
    crc: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawEntry {
    offset: I64,
    position: U64,
    max_timestamp: I64,
    epoch: I32,
    crc: U32,
}

const _: () = assert!(size_of::<RawHeader>() == ENTRY_SIZE);
const _: () = assert!(size_of::<RawEntry>() == ENTRY_SIZE);

/// Identifies an index file. It is mixed into the checksum of every entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexKey {
    /// The segment's base offset.
    pub(crate) segment: Offset,
    /// The log's truncation count when the file was created.
    pub(crate) truncations: u32,
}

/// A place in a segment between two batches, or at either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Boundary {
    /// The batches before the boundary end at or below this offset, and no later one starts below it.
    pub(crate) offset: Offset,
    pub(crate) position: u64,
}

impl Boundary {
    pub(crate) fn new(offset: Offset, position: u64) -> Self {
        Self { offset, position }
    }
}

/// The position of one batch, and the largest timestamp before it.
///
/// The last entry of a closed segment points at the segment's end instead of a batch, and has the
/// largest timestamp of the whole segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The batch's base offset.
    pub(crate) offset: Offset,
    /// The batch's position in the segment, in bytes.
    pub(crate) position: u64,
    /// The largest timestamp of the earlier batches in the segment, or [`TimestampMs::NONE`].
    pub(crate) max_timestamp: TimestampMs,
    /// The batch's leader epoch. Every change of epoch has an entry.
    pub(crate) epoch: LeaderEpoch,
    /// The batches since the previous entry. It is empty unless there is a gap since that entry.
    pub(crate) span: Span,
}

impl Entry {
    pub(crate) fn boundary(self) -> Boundary {
        Boundary::new(self.offset, self.position)
    }
}

impl IndexKey {
    fn crc_seed(self) -> u32 {
        let seed = crc32c::crc32c(&self.segment.get().to_le_bytes());
        crc32c::crc32c_append(seed, &self.truncations.to_le_bytes())
    }

    /// Encodes the file header.
    pub(crate) fn header(self) -> [u8; ENTRY_SIZE] {
        let mut raw = RawHeader {
            magic: MAGIC,
            version: INDEX_VERSION.into(),
            truncations: self.truncations.into(),
            segment: self.segment.get().into(),
            reserved: 0.into(),
            crc: 0.into(),
        };
        raw.crc = checksum(self.crc_seed(), &raw, &[]);
        zerocopy::transmute!(raw)
    }

    /// Reads the key from a file's header. Returns `None` if the file is not an index of `segment`.
    pub(crate) fn of_file(segment: Offset, bytes: &[u8]) -> Option<Self> {
        let (raw, _) = RawHeader::read_from_prefix(bytes).ok()?;
        let key = Self {
            segment,
            truncations: raw.truncations.get(),
        };
        bytes.starts_with(&key.header()).then_some(key)
    }

    /// Reads the entries of an index file up to the first invalid one.
    ///
    /// Returns `None` if the header has a different key or version, in which case the index must be
    /// rebuilt.
    pub(crate) fn read(self, bytes: &[u8]) -> Option<Vec<Entry>> {
        let (header, rest) = bytes.split_at_checked(ENTRY_SIZE)?;
        if header != self.header() {
            return None;
        }
        Some(self.read_entries(rest))
    }

    /// Reads consecutive entries up to the first invalid one.
    pub(crate) fn read_entries(self, rest: &[u8]) -> Vec<Entry> {
        let mut entries: Vec<Entry> = Vec::with_capacity(rest.len() / ENTRY_SIZE);
        for bytes in rest.as_chunks::<ENTRY_SIZE>().0 {
            let Some(entry) = self.read_entry(bytes) else {
                break;
            };
            let follows = entries.last().is_none_or(|last| {
                last.offset < entry.offset
                    && last.position < entry.position
                    && last.max_timestamp <= entry.max_timestamp
                    && last.epoch <= entry.epoch
            });
            if !follows {
                break;
            }
            entries.push(entry);
        }
        entries
    }

    fn read_entry(self, bytes: &[u8]) -> Option<Entry> {
        let raw = RawEntry::read_from_bytes(bytes).ok()?;
        let crc = checksum(self.crc_seed(), &raw, &[]).get();
        let field = raw.position.get();
        let (position, span) = if raw.crc.get() == crc {
            (field, Span::EMPTY)
        } else if raw.crc.get() == !crc {
            (
                field & u64::from(u32::MAX),
                Span(u32::try_from(field >> 32).ok()?),
            )
        } else {
            return None;
        };
        Some(Entry {
            offset: Offset::new(raw.offset.get())?,
            position,
            max_timestamp: TimestampMs(raw.max_timestamp.get()),
            epoch: LeaderEpoch::new(raw.epoch.get())?,
            span,
        })
    }

    /// Encodes one entry.
    pub(crate) fn entry(self, entry: &Entry) -> [u8; ENTRY_SIZE] {
        let has_span = entry.span != Span::EMPTY && u32::try_from(entry.position).is_ok();
        let span = if has_span { entry.span } else { Span::EMPTY };
        let mut raw = RawEntry {
            offset: entry.offset.get().into(),
            position: (entry.position | (u64::from(span.0) << 32)).into(),
            max_timestamp: entry.max_timestamp.0.into(),
            epoch: entry.epoch.get().into(),
            crc: 0.into(),
        };
        raw.crc = checksum(self.crc_seed(), &raw, &[]);
        if has_span {
            // Earlier releases would take the span for a position, so they must reject the entry.
            raw.crc = (!raw.crc.get()).into();
        }
        zerocopy::transmute!(raw)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> IndexKey {
        IndexKey {
            segment: Offset::new(100).unwrap(),
            truncations: 2,
        }
    }

    fn entry(offset: i64) -> Entry {
        Entry {
            offset: Offset::new(offset).unwrap(),
            position: u64::try_from(offset - 100).unwrap() * 50,
            max_timestamp: TimestampMs(offset),
            epoch: LeaderEpoch::new(1).unwrap(),
            span: Span::EMPTY,
        }
    }

    fn file() -> Vec<u8> {
        let mut bytes = key().header().to_vec();
        for offset in [100, 101, 110] {
            bytes.extend_from_slice(&key().entry(&entry(offset)));
        }
        bytes
    }

    #[test]
    fn an_index_is_read_up_to_its_padding() {
        let mut bytes = file();
        bytes.resize(4096, 0);
        assert_eq!(
            key().read(&bytes),
            Some(vec![entry(100), entry(101), entry(110)])
        );
    }

    #[test]
    fn the_golden_index_is_read() {
        let golden_bytes = crate::golden::golden("index_v1.bin", &file());
        assert_eq!(
            key().read(&golden_bytes),
            Some(vec![entry(100), entry(101), entry(110)])
        );
    }

    #[test]
    fn a_flipped_bit_ends_the_index_before_its_entry() {
        let good = file();
        for bit in 0..good.len() * 8 {
            let mut bytes = good.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let whole = (bit / 8 / ENTRY_SIZE).checked_sub(1);
            assert_eq!(
                key().read(&bytes).map(|entries| entries.len()),
                whole,
                "bit {bit}"
            );
        }
    }

    #[test]
    fn an_entry_with_a_span_round_trips_and_is_invalid_for_earlier_releases() {
        let entry = Entry {
            span: Span(0x0102_0304),
            ..entry(101)
        };
        let good = key().entry(&entry);
        assert_eq!(good[8..16], [50, 0, 0, 0, 4, 3, 2, 1]);
        assert_eq!(key().read_entry(&good), Some(entry));
        let crc = crc32c::crc32c_append(key().crc_seed(), &good[..28]);
        assert_eq!(good[28..], (!crc).to_le_bytes());
        for bit in 0..ENTRY_SIZE * 8 {
            let mut bytes = good;
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key().read_entry(&bytes), None);
        }
    }

    #[test]
    fn an_index_from_before_a_truncation_is_rejected() {
        let other = IndexKey {
            truncations: 3,
            ..key()
        };
        assert_eq!(other.read(&file()), None);
        assert_eq!(IndexKey::of_file(key().segment, &file()), Some(key()));
        assert_eq!(IndexKey::of_file(Offset::ZERO, &file()), None);
        assert_eq!(IndexKey::of_file(key().segment, &file()[..31]), None);
    }
}
