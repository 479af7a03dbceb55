//! The head of a journal file, which holds the end of every log of the shard at the time the file
//! came into use.
//!
//! Everything is stored twice, so that damage to one block loses nothing: two header blocks come
//! first, then two copies of the end table, each padded to whole blocks. Each header block also says
//! how far the directory's journals were synced. See docs/formats/journal.md.

use std::ops::Range;

use types::limits::SHARDS_MAX;
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount, Incarnation, LeaderEpoch, Offset, ShardId};
use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::error::DecodeError;
use crate::format::{LogEnd, Run, Secret, Sequence, checksum};

const JOURNAL_VERSION: u32 = 2;

pub(super) const MAGIC: [u8; 8] = *b"rrjourn\n";

/// The number of bytes that a reader needs to determine the size of the head.
pub(crate) const HEADERS_SIZE: u64 = 2 * BLOCK_SIZE;

const FLAG_PRODUCERS: u32 = 1;
const FLAG_TRANSACTIONS: u32 = 1 << 1;
const FLAG_GAPS: u32 = 1 << 3;
const FLAG_UNSYNCED: u32 = 1 << 5;

/// The first 64 bytes are laid out like a version 1 head without a table, so that a release that
/// only reads version 1 rejects the file by its version number.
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
    synced_count: U32,
    synced_crc: U32,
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
    /// -1 if the log is not replicated.
    high_watermark: I64,
    /// Reserved, and always zero.
    last_stable: I64,
    tombstones_removed: I64,
    flags: U32,
    reserved: U32,
}

/// The decoded head of a journal file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The head's sequence number. The file's first chunk has the next one. A counter of 0 marks a
    /// file that was never used.
    pub(crate) sequence: Sequence,
    /// The oldest counter of this run that a replay needs.
    pub(crate) live_from: u64,
    /// The end of every log of the shard, as of the last chunk before this head.
    pub(crate) ends: Vec<LogEnd>,
    /// For each shard, a counter that was synced in its own journal before this head, or 0. A journal
    /// that ends earlier is damaged. In a sealed file, the shard's own counter is that of the next head.
    pub(crate) synced: Vec<u64>,
}

/// Returns the size of a head in bytes, rounded up to whole blocks.
pub(crate) fn head_size(entry_count: usize) -> u64 {
    HEADERS_SIZE + 2 * block_ceil(table_size(entry_count))
}

fn table_size(entry_count: usize) -> u64 {
    ByteCount::from(entry_count * size_of::<RawEnd>()).0
}

/// Returns the byte range of one of the two copies of the table.
fn table_range(entry_count: usize, copy: u64) -> Range<usize> {
    let size = table_size(entry_count);
    let start = HEADERS_SIZE + copy * block_ceil(size);
    ByteCount(start).as_usize()..ByteCount(start + size).as_usize()
}

/// Reads the size of a head from its first [`HEADERS_SIZE`] bytes. Returns `None` if they contain
/// no valid header.
pub(crate) fn announced_size(bytes: &[u8]) -> Option<u64> {
    let sizes = headers(bytes).map(|(raw, _)| head_size(raw.rows()));
    sizes.max()
}

/// Returns the valid headers, with the synced counters that follow them.
///
/// The two differ if a crash happened between their writes, which leaves one from the file's
/// previous use.
fn headers(bytes: &[u8]) -> impl Iterator<Item = (RawHead, &[U64])> {
    let block = ByteCount(BLOCK_SIZE).as_usize();
    let copies = bytes.chunks(block).take(2);
    copies.filter_map(|copy| {
        let (raw, rest) = RawHead::read_from_prefix(copy).ok()?;
        let count = ByteCount(raw.synced_count.get().into()).as_usize();
        let (synced, _) = <[U64]>::ref_from_prefix_with_elems(rest, count).ok()?;
        let is_head = raw.magic == MAGIC && raw.version.get() == JOURNAL_VERSION;
        let is_intact = raw.crc == checksum(raw.sequence().crc_seed(), &raw, &[])
            && raw.synced_crc.get() == crc32c::crc32c(synced.as_bytes());
        (is_head && is_intact).then_some((raw, synced))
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

    /// Returns the header with its last checksums, followed by the synced counters.
    fn encode(mut self, synced: &[U64]) -> Vec<u8> {
        assert!(synced.len() <= usize::from(SHARDS_MAX));
        self.synced_count = u32::try_from(synced.len())
            .expect("there are few shards")
            .into();
        self.synced_crc = crc32c::crc32c(synced.as_bytes()).into();
        self.crc = checksum(self.sequence().crc_seed(), &self, &[]);
        [self.as_bytes(), synced.as_bytes()].concat()
    }

    fn version_checksum(&self) -> u32 {
        let (covered, _) = self.as_bytes().split_at(60);
        crc32c::crc32c(covered)
    }
}

impl Head {
    /// Returns the head of a file that has only zeros after it.
    pub(super) fn unused(run: Run) -> Self {
        Self {
            sequence: Sequence { run, counter: 0 },
            live_from: 0,
            ends: Vec::new(),
            synced: Vec::new(),
        }
    }

    /// Writes the head at the start of `bytes`, which must be zeroed.
    ///
    /// Panics if `bytes` is shorter than [`head_size`], or if the run has no secret.
    pub(crate) fn write(&self, bytes: &mut [u8]) {
        let rows: Vec<RawEnd> = self.ends.iter().map(raw_end).collect();
        let table = rows.as_bytes();
        let Secret(secret) = self.sequence.run.secret.expect("new runs have a secret");
        let mut raw = RawHead::new_zeroed();
        raw.magic = MAGIC;
        raw.version = JOURNAL_VERSION.into();
        raw.generation = self.sequence.run.generation.into();
        raw.entry_count = u32::try_from(self.ends.len())
            .expect("a shard has fewer than 2^32 logs")
            .into();
        raw.counter = self.sequence.counter.into();
        raw.live_from = self.live_from.into();
        raw.version_crc = raw.version_checksum().into();
        raw.secret = secret;
        raw.table_crc = crc32c::crc32c_append(self.sequence.crc_seed(), table).into();
        let synced: Vec<U64> = self.synced.iter().map(|&it| it.into()).collect();
        let encoded = raw.encode(&synced);
        for copy in 0..2 {
            let start = ByteCount(copy * BLOCK_SIZE).as_usize();
            let header = bytes.get_mut(start..start + encoded.len());
            let header = header.expect("the buffer fits the headers");
            header.copy_from_slice(&encoded);
            let dest = bytes.get_mut(table_range(self.ends.len(), copy));
            let dest = dest.expect("the buffer fits the tables");
            dest.copy_from_slice(table);
        }
    }

    /// Reads the head at the start of `bytes` from whichever copies are intact.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        if let Some(found) = version(bytes).filter(|&found| found > JOURNAL_VERSION) {
            let supported = JOURNAL_VERSION;
            return Err(DecodeError::NewerFormat { found, supported });
        }
        let mut headers: Vec<_> = headers(bytes).collect();
        headers
            .sort_by_key(|(raw, _)| std::cmp::Reverse((raw.generation.get(), raw.counter.get())));
        let found = headers.iter().find_map(|(raw, synced)| {
            let copies = (0..2).filter_map(|copy| bytes.get(table_range(raw.rows(), copy)));
            let mut tables = copies.filter_map(|table| read_table(raw, table));
            Some((raw, synced, tables.next()?))
        });
        let (raw, synced, ends) = found.ok_or(DecodeError::INVALID)?;
        Ok(Self {
            sequence: raw.sequence(),
            live_from: raw.live_from.get(),
            ends,
            synced: synced.iter().map(|it| it.get()).collect(),
        })
    }
}

/// Returns the header in `block` with `next` as the synced counter of its own `shard`.
///
/// Panics if the header is not valid.
pub(super) fn sealed_header(block: &[u8], shard: ShardId, next: u64) -> Vec<u8> {
    let (raw, synced) = headers(block).next().expect("this run has encoded it");
    let index = usize::from(shard.0);
    let mut synced = synced.to_vec();
    synced.resize(synced.len().max(index + 1), U64::new(0));
    *synced.get_mut(index).expect("the list has been extended") = U64::new(next);
    raw.encode(&synced)
}

/// Returns the content of a file that every reader of journal files refuses as too new.
pub(crate) fn refused_head() -> Vec<u8> {
    let mut raw = RawHead::new_zeroed();
    raw.magic = MAGIC;
    raw.version = (JOURNAL_VERSION + 1).into();
    raw.version_crc = raw.version_checksum().into();
    raw.as_bytes().to_vec()
}

/// Returns the format version of a head from any release, or `None` if it is damaged.
pub(super) fn version(bytes: &[u8]) -> Option<u32> {
    let (raw, _) = RawHead::read_from_prefix(bytes).ok()?;
    let is_whole = raw.magic == MAGIC && raw.version_crc.get() == raw.version_checksum();
    is_whole.then(|| raw.version.get())
}

fn read_table(raw: &RawHead, table: &[u8]) -> Option<Vec<LogEnd>> {
    if raw.table_crc.get() != crc32c::crc32c_append(raw.sequence().crc_seed(), table) {
        return None;
    }
    let rows = table.as_chunks::<{ size_of::<RawEnd>() }>().0.iter();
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
    raw.high_watermark = end.replicated_watermark.map_or(-1, Offset::get).into();
    raw.tombstones_removed = end.tombstones_removed.get().into();
    let producers = if end.has_producers { FLAG_PRODUCERS } else { 0 };
    let gaps = if end.has_gaps { FLAG_GAPS } else { 0 };
    let transactions = u32::from(end.has_transactions) * FLAG_TRANSACTIONS;
    let unsynced = u32::from(end.was_unsynced) * FLAG_UNSYNCED;
    raw.flags = (producers | transactions | gaps | unsynced).into();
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
        has_transactions: raw.flags.get() & FLAG_TRANSACTIONS != 0,
        has_gaps: raw.flags.get() & FLAG_GAPS != 0,
        was_unsynced: raw.flags.get() & FLAG_UNSYNCED != 0,
        tombstones_removed: Offset::new(raw.tombstones_removed.get())?,
        replicated_watermark: Offset::new(raw.high_watermark.get()),
    })
}

const _: () = assert!(size_of::<RawHead>() as u64 + 8 * SHARDS_MAX as u64 <= BLOCK_SIZE);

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
        end.replicated_watermark = Offset::new(3);
        end.has_producers = true;
        Head {
            sequence: Sequence {
                run: RUN,
                counter: 10,
            },
            live_from: 8,
            ends: vec![LogEnd::empty(Incarnation(1)), end],
            synced: Vec::new(),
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
    fn the_synced_counters_of_all_shards_need_one_intact_copy() {
        let mut head = head();
        head.synced = (1..=u64::from(SHARDS_MAX)).collect();
        let intact = written(&head);
        assert_eq!(intact[80..84], [0, 1, 0, 0]);
        assert_eq!(intact[96..105], [1, 0, 0, 0, 0, 0, 0, 0, 2]);
        for at in 80..96 + 8 * head.synced.len() {
            let mut bytes = intact.clone();
            bytes[at] ^= 1 << (at % 8);
            assert_eq!(Head::read(&bytes).as_ref(), Ok(&head), "byte {at}");
            bytes[4096 + at] ^= 1 << (at % 8);
            assert_eq!(Head::read(&bytes), Err(DecodeError::INVALID), "byte {at}");
        }
    }

    #[test]
    fn a_torn_seal_leaves_the_head_as_it_was() {
        let mut bytes = written(&head());
        let header = sealed_header(&bytes[..4096], ShardId(200), 50);
        bytes[..512].copy_from_slice(&header[..512]);
        assert_eq!(Head::read(&bytes), Ok(head()));
        bytes[..header.len()].copy_from_slice(&header);
        let mut sealed = head();
        sealed.synced.resize(200, 0);
        sealed.synced.push(50);
        assert_eq!(Head::read(&bytes), Ok(sealed));
    }

    #[test]
    fn compaction_state_is_read_back() {
        let mut compacted = head();
        compacted.ends[1].has_gaps = true;
        compacted.ends[1].tombstones_removed = Offset::new(4).unwrap();
        assert_eq!(Head::read(&written(&compacted)), Ok(compacted));
    }

    #[test]
    fn a_head_survives_damage_to_any_one_block() {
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
    fn a_head_without_an_intact_header_or_table_is_rejected() {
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
                assert_eq!(Head::read(&bytes), Err(DecodeError::INVALID), "bit {bit}");
            }
        }
        let bytes = written(&head());
        for length in 0..bytes.len() {
            let read = Head::read(&bytes[..length]);
            assert!(read == Err(DecodeError::INVALID) || read == Ok(head()));
        }
    }

    #[test]
    fn a_torn_head_reads_as_new_or_old_or_invalid() {
        let old = written(&head());
        let mut newer = head();
        newer.sequence.counter = 50;
        newer.ends[0].position = 3_000;
        let new = written(&newer);
        for sectors in 0..1_u32 << 8 {
            // Each half of each block is either written or not.
            let mut torn = old.clone();
            for half in (0..8).filter(|half| sectors & (1 << half) != 0) {
                let range = half * 2048..(half + 1) * 2048;
                torn[range.clone()].copy_from_slice(&new[range]);
            }
            let read = Head::read(&torn);
            assert!(
                read == Ok(head())
                    || read == Ok(newer.clone())
                    || read == Err(DecodeError::INVALID),
                "{sectors:b}: {read:?}"
            );
        }
    }

    #[test]
    fn a_newer_format_is_reported() {
        let mut bytes = written(&head());
        let (mut raw, _) = RawHead::read_from_prefix(&bytes).unwrap();
        raw.version = 3.into();
        raw.version_crc = raw.version_checksum().into();
        bytes[..size_of::<RawHead>()].copy_from_slice(raw.as_bytes());
        assert_eq!(
            Head::read(&bytes),
            Err(DecodeError::NewerFormat {
                found: 3,
                supported: 2
            })
        );
    }

    #[test]
    fn large_tables_take_more_blocks() {
        assert_eq!(head_size(0), 2 * 4096);
        assert_eq!(head_size(1_000), 2 * 4096 + 2 * 98_304);
    }
}
