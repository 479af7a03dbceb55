//! Summaries: the aborted transactions of one segment, and their `.aborted` file.
//!
//! The file is a cache. It is written once, without a sync, and is rebuilt from the segments if it
//! is missing or invalid. The format is described in docs/formats/segment.md.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::{Rc, Weak};

use types::{Offset, ProducerId};
use zerocopy::little_endian::{I64, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::error::ReadError;
use crate::format::checksum;

const MAGIC: [u8; 8] = *b"rrabort\n";
const VERSION: u32 = 1;

/// The number of summaries that a log can find in the store's cache.
const CACHED_MAX: usize = 4;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHeader {
    magic: [u8; 8],
    version: U32,
    count: U32,
    segment: I64,
    next: I64,
    open_from: I64,
    reserved: U32,
    crc: U32,
}

/// The producer, the first offset, the marker's offset and the lowest open offset.
type RawEntry = [I64; 4];

/// An aborted transaction as a fetch response lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer: ProducerId,
    /// The offset of its first batch.
    pub first: Offset,
}

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Aborted {
    pub(crate) producer: ProducerId,
    pub(crate) first: Offset,
    /// The offset of its marker.
    pub(crate) marker: Offset,
    /// No transaction with a later marker has a batch below this offset.
    pub(crate) open_from: Offset,
}

/// A range of offsets with transactions whose marker may be among damaged batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Doubt {
    pub(crate) from: Offset,
    /// The end of the damage.
    pub(crate) until: Offset,
    /// The segment and position of the damage.
    pub(crate) segment: Offset,
    pub(crate) position: u64,
}

impl Doubt {
    pub(crate) fn error(&self) -> ReadError {
        ReadError::Corrupt {
            segment: self.segment,
            position: self.position,
        }
    }
}

/// The transactions whose abort marker is in one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) segment: Offset,
    /// The base offset of the next segment.
    pub(crate) next: Offset,
    /// No transaction with a marker in a later segment has a batch below this offset.
    pub(crate) open_from: Offset,
    /// In the order of the markers.
    pub(crate) aborted: Vec<Aborted>,
    /// The damage that rebuilding this summary ran into. Such a summary is never written.
    pub(crate) doubts: Vec<Doubt>,
}

impl Summary {
    /// Returns the summary of a segment from before the log's first transaction.
    pub(crate) fn empty(segment: Offset, next: Offset) -> Self {
        Self {
            segment,
            next,
            open_from: next,
            aborted: Vec::new(),
            doubts: Vec::new(),
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let raw = |it: &Aborted| {
            let [first, marker, open] = [it.first, it.marker, it.open_from].map(Offset::get);
            [it.producer.0, first, marker, open].map(I64::new)
        };
        let entries: Vec<RawEntry> = self.aborted.iter().map(raw).collect();
        let count = u32::try_from(entries.len()).expect("a segment has fewer than 2^32 batches");
        let mut header = RawHeader {
            magic: MAGIC,
            version: VERSION.into(),
            count: count.into(),
            segment: self.segment.get().into(),
            next: self.next.get().into(),
            open_from: self.open_from.get().into(),
            reserved: 0.into(),
            crc: 0.into(),
        };
        header.crc = checksum(0, &header, entries.as_bytes());
        [header.as_bytes(), entries.as_bytes()].concat()
    }

    /// Decodes a file. Returns `None` if it is torn, damaged or has another version.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (header, rest) = RawHeader::read_from_prefix(bytes).ok()?;
        let count = usize::try_from(header.count.get()).ok()?;
        let (entries, _) = <[RawEntry]>::ref_from_prefix_with_elems(rest, count).ok()?;
        let is_ours = header.magic == MAGIC && header.version.get() == VERSION;
        if !is_ours || header.crc != checksum(0, &header, entries.as_bytes()) {
            return None;
        }
        let entry = |&[producer, first, marker, open_from]: &RawEntry| {
            Some(Aborted {
                producer: ProducerId(producer.get()),
                first: Offset::new(first.get())?,
                marker: Offset::new(marker.get())?,
                open_from: Offset::new(open_from.get())?,
            })
        };
        Some(Self {
            segment: Offset::new(header.segment.get())?,
            next: Offset::new(header.next.get())?,
            open_from: Offset::new(header.open_from.get())?,
            aborted: entries.iter().map(entry).collect::<Option<_>>()?,
            doubts: Vec::new(),
        })
    }
}

/// The summaries of one log that are in memory, by segment.
#[derive(Debug, Default)]
pub(crate) struct Summaries {
    unwritten: BTreeMap<Offset, Rc<Summary>>,
    /// The store's cache owns these, and may have dropped them.
    cached: BTreeMap<Offset, Weak<Summary>>,
    /// Repaired offsets whose batches the transaction state does not reflect yet.
    pub(crate) unscanned: Option<Range<Offset>>,
    /// The end of the last damage that a rebuild ran into. Later summaries may depend on it.
    pub(crate) damaged_until: Option<Offset>,
}

impl Summaries {
    pub(crate) fn get(&self, segment: Offset, next: Offset) -> Option<Rc<Summary>> {
        let found = self.unwritten.get(&segment).cloned();
        let found = found.or_else(|| self.cached.get(&segment)?.upgrade());
        found.filter(|found| found.next == next)
    }

    /// Extends `unscanned` to cover `range`.
    pub(crate) fn add_unscanned(&mut self, range: Range<Offset>) {
        let known = self.unscanned.get_or_insert_with(|| range.clone());
        *known = known.start.min(range.start)..known.end.max(range.end);
    }

    /// Adds a summary that has no file yet.
    pub(crate) fn add_unwritten(&mut self, summary: Rc<Summary>) {
        let damaged_until = summary.doubts.iter().map(|doubt| doubt.until).max();
        self.damaged_until = self.damaged_until.max(damaged_until);
        self.cached.remove(&summary.segment);
        self.unwritten.insert(summary.segment, summary);
    }

    /// Iterates over the summaries that have no file yet, oldest first.
    pub(crate) fn unwritten(&self) -> impl Iterator<Item = &Rc<Summary>> {
        self.unwritten.values()
    }

    /// Adds a summary that needs no write, and evicts the one that is furthest from it.
    pub(crate) fn cache(&mut self, summary: &Rc<Summary>) {
        let segment = summary.segment;
        self.unwritten.remove(&segment);
        self.cached.retain(|_, it| it.strong_count() > 0);
        self.cached.insert(segment, Rc::downgrade(summary));
        if self.cached.len() > CACHED_MAX {
            if self.cached.range(..segment).count() >= CACHED_MAX / 2 {
                self.cached.pop_first();
            } else {
                self.cached.pop_last();
            }
        }
    }

    /// Keeps the summaries of the segments for which `is_kept` returns true.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(Offset) -> bool) {
        self.unwritten.retain(|&segment, _| is_kept(segment));
        self.cached.retain(|&segment, _| is_kept(segment));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary() -> Summary {
        let offset = |offset| Offset::new(offset).unwrap();
        let aborted = |producer, first, marker| Aborted {
            producer: ProducerId(producer),
            first: offset(first),
            marker: offset(marker),
            open_from: offset(95),
        };
        Summary {
            open_from: offset(180),
            aborted: vec![aborted(7, 90, 110), aborted(8, 120, 130)],
            ..Summary::empty(offset(100), offset(200))
        }
    }

    #[test]
    fn the_golden_summary_is_read_with_padding() {
        let mut bytes = crate::golden::golden("aborted_v1.bin", &summary().to_bytes());
        bytes.resize(4096, 0);
        assert_eq!(Summary::from_bytes(&bytes), Some(summary()));
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_rejected() {
        let mut bytes = summary().to_bytes();
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Summary::from_bytes(&bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert_eq!(Summary::from_bytes(&bytes[..length]), None);
        }
    }
}
