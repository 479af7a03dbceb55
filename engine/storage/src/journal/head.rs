//! The head of a journal file: where every log of the shard stood when the file was begun.
//!
//! *Layout*: docs/formats/journal.md. Everything stands there twice, so that one damaged place costs
//! nothing: two blocks with the header, then the end table and its copy, each in whole blocks.

use std::ops::Range;

use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount, Incarnation, LeaderEpoch, Offset};
use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::log_end::LogEnd;
use crate::run::{Run, Secret, Sequence};

/// The version of the journal's format.
pub(crate) const JOURNAL_VERSION: u32 = 2;

pub(super) const MAGIC: [u8; 8] = *b"rrjourn\n";

/// What a reader needs to learn how large the head is.
pub(crate) const HEADERS_SIZE: u64 = 2 * BLOCK_SIZE;

const FLAG_PRODUCERS: u32 = 1;
/// Bits 1 and 2 are for transactions.
const FLAG_GAPS: u32 = 1 << 3;

/// The first 64 bytes are those of a head of version 1 without a table, so that a release that knows
/// no other refuses them by their version.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHead {
    magic: [u8; 8],
    version: U32,
    reserved_1: U32,
    generation: U32,
    entry_count: U32,
    counter: U64,
    live_from: U64,
    reserved_2: [u8; 20],
    version_crc: U32,
    secret: [u8; 16],
    reserved_3: [u8; 8],
    table_crc: U32,
    crc: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawEnd {
    incarnation: U64,
    start: I64,
    first_segment: I64,
    segment: I64,
    position: U64,
    next: I64,
    epoch_start: I64,
    epoch: I32,
    truncations: U32,
    /// -1: the log was not told of one.
    high_watermark: I64,
    /// For transactions: zero.
    last_stable: I64,
    tombstones_removed: I64,
    flags: U32,
    reserved: U32,
}

/// What stands at the start of a journal file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The head's own place; the file's first chunk has the next one. With the counter 0 the file was
    /// made and never used.
    pub(crate) sequence: Sequence,
    /// The oldest counter of this run that a replay needs.
    pub(crate) live_from: u64,
    /// Every log of the shard as of the last chunk placed before.
    pub(crate) ends: Vec<LogEnd>,
}

/// Why the start of a file is no head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoHead {
    /// A newer release wrote it.
    NewerFormat {
        /// Its version.
        found: u32,
    },
    /// It is torn, or damaged.
    Invalid,
}

/// Returns the bytes a head takes, in whole blocks.
pub(crate) fn head_size(entry_count: usize) -> u64 {
    HEADERS_SIZE + 2 * block_ceil(table_size(entry_count))
}

fn table_size(entry_count: usize) -> u64 {
    ByteCount::from(entry_count * size_of::<RawEnd>()).0
}

/// Returns where one of the two copies of the table stands.
fn table_place(entry_count: usize, copy: u64) -> Range<usize> {
    let size = table_size(entry_count);
    let start = HEADERS_SIZE + copy * block_ceil(size);
    ByteCount(start).as_usize()..ByteCount(start + size).as_usize()
}

/// Reads how large the head is that starts with these [`HEADERS_SIZE`] bytes; `None` if none does.
pub(crate) fn announced_size(bytes: &[u8]) -> Option<u64> {
    let sizes = headers(bytes).map(|raw| head_size(raw.rows()));
    sizes.max()
}

/// Returns the headers that are whole.
///
/// They differ if a crash came between their blocks: then one of an earlier lap is left.
fn headers(bytes: &[u8]) -> impl Iterator<Item = RawHead> {
    let block = ByteCount(BLOCK_SIZE).as_usize();
    let copies = bytes.chunks(block).take(2);
    copies.filter_map(|copy| {
        let (raw, _) = RawHead::read_from_prefix(copy).ok()?;
        let is_head = raw.magic == MAGIC && raw.version.get() == JOURNAL_VERSION;
        (is_head && raw.crc.get() == raw.checksum()).then_some(raw)
    })
}

impl RawHead {
    fn sequence(&self) -> Sequence {
        Sequence {
            run: Run {
                generation: self.generation.get(),
                secret: Some(Secret(self.secret)),
            },
            counter: self.counter.get(),
        }
    }

    fn rows(&self) -> usize {
        ByteCount(self.entry_count.get().into()).as_usize()
    }

    fn version_checksum(&self) -> u32 {
        let (covered, _) = self.as_bytes().split_at(60);
        crc32c::crc32c(covered)
    }

    fn checksum(&self) -> u32 {
        let (covered, _) = self
            .as_bytes()
            .split_at(size_of::<Self>() - size_of::<U32>());
        crc32c::crc32c_append(self.sequence().crc_seed(), covered)
    }
}

impl Head {
    /// Writes the head over the start of `bytes`, which are zero.
    ///
    /// *Panics*: if there are fewer than [`head_size`], or the run is that of an earlier release.
    pub(crate) fn write(&self, bytes: &mut [u8]) {
        let rows: Vec<RawEnd> = self.ends.iter().map(raw_end).collect();
        let table = rows.as_bytes();
        let Secret(secret) = self.sequence.run.secret.expect("runs begin with a secret");
        let mut raw = RawHead::new_zeroed();
        raw.magic = MAGIC;
        raw.version = JOURNAL_VERSION.into();
        raw.generation = self.sequence.run.generation.into();
        raw.entry_count = u32::try_from(self.ends.len())
            .expect("a shard has fewer logs than 2^32")
            .into();
        raw.counter = self.sequence.counter.into();
        raw.live_from = self.live_from.into();
        raw.version_crc = raw.version_checksum().into();
        raw.secret = secret;
        raw.table_crc = crc32c::crc32c_append(self.sequence.crc_seed(), table).into();
        raw.crc = raw.checksum().into();
        for copy in 0..2 {
            let start = ByteCount(copy * BLOCK_SIZE).as_usize();
            let header = bytes.get_mut(start..start + size_of::<RawHead>());
            let header = header.expect("a head has room for its headers");
            header.copy_from_slice(raw.as_bytes());
            let place = bytes.get_mut(table_place(self.ends.len(), copy));
            let place = place.expect("a head has room for its tables");
            place.copy_from_slice(table);
        }
    }

    /// Reads the head at the start of `bytes`, out of whatever of its copies is whole.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, NoHead> {
        if let Some(found) = version(bytes).filter(|&found| found > JOURNAL_VERSION) {
            return Err(NoHead::NewerFormat { found });
        }
        let mut headers: Vec<RawHead> = headers(bytes).collect();
        headers.sort_by_key(|raw| std::cmp::Reverse((raw.generation.get(), raw.counter.get())));
        let found = headers.iter().find_map(|raw| {
            let copies = (0..2).filter_map(|copy| bytes.get(table_place(raw.rows(), copy)));
            let mut tables = copies.filter_map(|table| read_table(raw, table));
            Some((raw, tables.next()?))
        });
        let (raw, ends) = found.ok_or(NoHead::Invalid)?;
        Ok(Self {
            sequence: raw.sequence(),
            live_from: raw.live_from.get(),
            ends,
        })
    }
}

/// Returns the version that the start of a head names, whichever release wrote it; `None` if it is
/// damaged.
pub(super) fn version(bytes: &[u8]) -> Option<u32> {
    let (raw, _) = RawHead::read_from_prefix(bytes).ok()?;
    let is_whole = raw.magic == MAGIC && raw.version_crc.get() == raw.version_checksum();
    is_whole.then(|| raw.version.get())
}

fn read_table(raw: &RawHead, table: &[u8]) -> Option<Vec<LogEnd>> {
    if raw.table_crc.get() != crc32c::crc32c_append(raw.sequence().crc_seed(), table) {
        return None;
    }
    let rows = table.chunks_exact(size_of::<RawEnd>());
    rows.map(|row| end(&RawEnd::read_from_bytes(row).ok()?))
        .collect()
}

fn raw_end(end: &LogEnd) -> RawEnd {
    let mut raw = RawEnd::new_zeroed();
    raw.incarnation = end.incarnation.0.into();
    raw.start = end.start.get().into();
    raw.first_segment = end.first_segment.get().into();
    raw.segment = end.segment.get().into();
    raw.position = end.position.into();
    raw.next = end.next.get().into();
    raw.epoch_start = end.epoch_start.get().into();
    raw.epoch = end.epoch.get().into();
    raw.truncations = end.truncations.into();
    raw.high_watermark = end.told_watermark.map_or(-1, Offset::get).into();
    raw.tombstones_removed = end.tombstones_removed.get().into();
    let producers = if end.has_producers { FLAG_PRODUCERS } else { 0 };
    let gaps = if end.has_gaps { FLAG_GAPS } else { 0 };
    raw.flags = (producers | gaps).into();
    raw
}

fn end(raw: &RawEnd) -> Option<LogEnd> {
    Some(LogEnd {
        incarnation: Incarnation(raw.incarnation.get()),
        start: Offset::new(raw.start.get())?,
        first_segment: Offset::new(raw.first_segment.get())?,
        segment: Offset::new(raw.segment.get())?,
        position: raw.position.get(),
        next: Offset::new(raw.next.get())?,
        epoch: LeaderEpoch::new(raw.epoch.get())?,
        epoch_start: Offset::new(raw.epoch_start.get())?,
        truncations: raw.truncations.get(),
        has_producers: raw.flags.get() & FLAG_PRODUCERS != 0,
        has_gaps: raw.flags.get() & FLAG_GAPS != 0,
        tombstones_removed: Offset::new(raw.tombstones_removed.get())?,
        told_watermark: Offset::new(raw.high_watermark.get()),
    })
}

const _: () = assert!(size_of::<RawHead>() as u64 <= BLOCK_SIZE);

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Run = Run {
        generation: 4,
        secret: Some(Secret(*b"never told anyon")),
    };

    fn head() -> Head {
        let mut end = LogEnd::empty(Incarnation(9));
        end.position = 77;
        end.next = Offset::new(5).unwrap();
        end.told_watermark = Offset::new(3);
        end.has_producers = true;
        Head {
            sequence: Sequence {
                run: RUN,
                counter: 10,
            },
            live_from: 8,
            ends: vec![LogEnd::empty(Incarnation(1)), end],
        }
    }

    fn written(head: &Head) -> Vec<u8> {
        let mut bytes = vec![0; usize::try_from(head_size(head.ends.len())).unwrap()];
        head.write(&mut bytes);
        bytes
    }

    #[test]
    fn a_head_is_read_back() {
        let bytes = written(&head());
        assert_eq!(announced_size(&bytes[..8192]), Some(4 * 4096));
        assert_eq!(Head::read(&bytes), Ok(head()));
    }

    #[test]
    fn the_golden_head_is_read() {
        let then = crate::golden::golden("journal_head_v2.bin", &written(&head()));
        assert_eq!(Head::read(&then), Ok(head()));
    }

    #[test]
    fn what_compaction_removed_is_read_back() {
        let mut compacted = head();
        compacted.ends[1].has_gaps = true;
        compacted.ends[1].tombstones_removed = Offset::new(4).unwrap();
        assert_eq!(Head::read(&written(&compacted)), Ok(compacted));
    }

    #[test]
    fn one_damaged_place_costs_nothing() {
        let mut bytes = written(&head());
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Head::read(&bytes), Ok(head()), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for block in 0..4 {
            let mut damaged = bytes.clone();
            damaged[block * 4096..(block + 1) * 4096].fill(0xEE);
            assert_eq!(Head::read(&damaged), Ok(head()), "block {block}");
        }
    }

    #[test]
    fn a_head_without_a_whole_header_or_table_is_refused() {
        for (first, second) in [(0, 4096), (2 * 4096, 3 * 4096)] {
            let length = if first == 0 {
                size_of::<RawHead>()
            } else {
                2 * size_of::<RawEnd>()
            };
            for bit in 0..length * 8 {
                let mut bytes = written(&head());
                bytes[first + bit / 8] ^= 1 << (bit % 8);
                bytes[second + bit / 8] ^= 1 << (bit % 8);
                assert_eq!(Head::read(&bytes), Err(NoHead::Invalid), "bit {bit}");
            }
        }
        let bytes = written(&head());
        for length in 0..bytes.len() {
            let read = Head::read(&bytes[..length]);
            assert!(read == Err(NoHead::Invalid) || read == Ok(head()));
        }
    }

    #[test]
    fn a_head_that_a_crash_tore_is_the_new_or_the_old_one() {
        let old = written(&head());
        let mut newer = head();
        newer.sequence.counter = 50;
        newer.ends[0].position = 3_000;
        let new = written(&newer);
        for sectors in 0..1_u32 << 8 {
            // Each of the pages that changed is there or not, in halves.
            let mut torn = old.clone();
            for half in (0..8).filter(|half| sectors & (1 << half) != 0) {
                let place = half * 2048..(half + 1) * 2048;
                torn[place.clone()].copy_from_slice(&new[place]);
            }
            let read = Head::read(&torn);
            assert!(
                read == Ok(head()) || read == Ok(newer.clone()) || read == Err(NoHead::Invalid),
                "{sectors:b}: {read:?}"
            );
        }
    }

    #[test]
    fn a_newer_format_is_named() {
        let mut bytes = written(&head());
        let (mut raw, _) = RawHead::read_from_prefix(&bytes).unwrap();
        raw.version = 3.into();
        raw.version_crc = raw.version_checksum().into();
        bytes[..size_of::<RawHead>()].copy_from_slice(raw.as_bytes());
        assert_eq!(Head::read(&bytes), Err(NoHead::NewerFormat { found: 3 }));
    }

    #[test]
    fn large_tables_take_more_blocks() {
        assert_eq!(head_size(0), 2 * 4096);
        assert_eq!(head_size(1_000), 2 * 4096 + 2 * 98_304);
    }
}
