//! An object's footer, which locates and verifies everything else in the object.

use record::BATCH_HEADER_SIZE;
use types::limits::FRAME_SIZE_MAX;
use types::{ByteCount, LeaderEpoch, Offset, ProducerId, TimestampMs};
use zerocopy::little_endian::{I32, I64, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::format::checksum;
use crate::transactions::AbortedTransaction;

pub(super) const MAGIC: [u8; 8] = *b"rrobject";
pub(super) const VERSION: u32 = 1;

/// The number of last bytes to download first. They hold the whole footer, unless the object has
/// more than a thousand aborted transactions.
pub const FOOTER_READ_SIZE: u64 = 64 * 1024;

/// The largest footer that is read, not counting the state. An object of nothing but aborted
/// transactions needs a quarter of this.
const FOOTER_SIZE_MAX: ByteCount = ByteCount::mib(32);

/// The largest state that is read.
const STATE_SIZE_MAX: ByteCount = ByteCount::mib(32);

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct RawTrailer {
    pub(super) log_start: I64,
    pub(super) first: I64,
    pub(super) end: I64,
    /// -1 if the last batch is unknown.
    pub(super) last_epoch: I32,
    pub(super) last_crc: U32,
    /// The state, the blocks, the aborted transactions, the directory and the key.
    pub(super) sections: [RawSection; 5],
    pub(super) magic: [u8; 8],
    pub(super) version: U32,
    pub(super) crc: U32,
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct RawSection {
    pub(super) size: U32,
    pub(super) crc: U32,
}

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct RawBlock {
    pub(super) end: I64,
    pub(super) max_timestamp: I64,
    pub(super) section: RawSection,
}

/// The producer, the first offset and the marker's offset.
pub(super) type RawAborted = [I64; 3];

/// The identity of the batch at which a tier ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastBatch {
    pub epoch: LeaderEpoch,
    /// The checksum in the batch's header, or zero if compaction or a repair has rewritten the
    /// batch. Each replica does that at its own time.
    pub crc: u32,
}

/// A range of an object's bytes, with their checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Section {
    pub position: u64,
    pub size: u64,
    crc: u32,
}

/// Whole batches that are downloaded and verified together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The end of the previous block. The first batch may start later, if the log has a gap.
    pub first: Offset,
    /// The end of the last batch.
    pub end: Offset,
    pub max_timestamp: TimestampMs,
    pub section: Section,
}

/// The decoded footer of an object.
///
/// The blocks are contiguous, both in their positions and in the offsets from `first` to `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Footer {
    /// The log start offset at the time of the upload.
    pub log_start: Offset,
    /// The offset at which the upload began, which may be inside the first batch.
    pub first: Offset,
    pub end: Offset,
    /// An empty object repeats that of its parent.
    pub last_batch: Option<LastBatch>,
    pub blocks: Vec<Block>,
    /// The input of [`crate::Log::restart_with_state`]. It may be empty.
    pub state: Section,
    /// The list of earlier objects, which is opaque to this crate.
    pub directory: Vec<u8>,
    /// Each with the offset of its marker, and in that order.
    aborted: Vec<(AbortedTransaction, Offset)>,
}

/// The reason why a footer could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FooterError {
    /// The footer takes this many of the object's last bytes, and fewer were given.
    #[error("the footer of {0} bytes is incomplete")]
    Short(u64),
    #[error("the footer is damaged, or belongs to another object")]
    Damaged,
    #[error("the object has format version {0}; this release supports versions up to {VERSION}")]
    NewerFormat(u32),
}

impl Section {
    /// Returns whether these are the section's bytes. This takes about 30 us per MiB.
    pub fn is_intact(&self, bytes: &[u8]) -> bool {
        ByteCount::of(bytes).0 == self.size && crc32c::crc32c(bytes) == self.crc
    }
}

impl RawSection {
    fn at(self, position: u64) -> Section {
        Section {
            position,
            size: self.size.get().into(),
            crc: self.crc.get(),
        }
    }

    /// Removes the section from the end of `bytes`, and returns it if it is intact.
    fn split_off<'a>(self, bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
        let start = bytes.len().checked_sub(self.size.get().try_into().ok()?)?;
        let section = bytes.split_off(start..)?;
        self.at(0).is_intact(section).then_some(section)
    }
}

impl Footer {
    /// Decodes the footer of the object `key` from any number of its last bytes.
    pub fn decode(key: &str, suffix: &[u8]) -> Result<Self, FooterError> {
        let (rest, raw) = RawTrailer::read_from_suffix(suffix).map_err(|_| FooterError::Damaged)?;
        if raw.magic == MAGIC && raw.version.get() > VERSION {
            return Err(FooterError::NewerFormat(raw.version.get()));
        }
        let [_state, needed @ ..] = raw.sections.map(|section| u64::from(section.size.get()));
        let size = needed.iter().sum::<u64>() + ByteCount::of(raw.as_bytes()).0;
        let is_known = raw.magic == MAGIC && raw.version.get() == VERSION;
        if !is_known || raw.crc != checksum(0, &raw, &[]) || size > FOOTER_SIZE_MAX.0 {
            return Err(FooterError::Damaged);
        }
        if ByteCount::of(suffix).0 < size {
            return Err(FooterError::Short(size));
        }
        Self::from_raw(key, &raw, rest).ok_or(FooterError::Damaged)
    }

    fn from_raw(key: &str, raw: &RawTrailer, mut rest: &[u8]) -> Option<Self> {
        let [state, blocks, aborted, directory, own_key] = raw.sections;
        let own_key = own_key.split_off(&mut rest)?;
        let directory = directory.split_off(&mut rest)?;
        let aborted = <[RawAborted]>::ref_from_bytes(aborted.split_off(&mut rest)?).ok()?;
        let blocks = <[RawBlock]>::ref_from_bytes(blocks.split_off(&mut rest)?).ok()?;
        let (first, end) = (Offset::new(raw.first.get())?, Offset::new(raw.end.get())?);
        let blocks = decode_blocks(blocks, first)?;
        let state = state.at(blocks.iter().map(|block| block.section.size).sum());
        let is_valid = own_key == key.as_bytes()
            && blocks.last().map_or(first, |block| block.end) == end
            && state.size <= STATE_SIZE_MAX.0;
        let crc = raw.last_crc.get();
        let last_epoch = LeaderEpoch::new(raw.last_epoch.get());
        is_valid.then_some(Self {
            log_start: Offset::new(raw.log_start.get())?,
            first,
            end,
            last_batch: last_epoch.map(|epoch| LastBatch { epoch, crc }),
            blocks,
            state,
            directory: directory.to_vec(),
            aborted: aborted.iter().map(decode_aborted).collect::<Option<_>>()?,
        })
    }

    /// Returns the size of the object's batches.
    pub fn size(&self) -> ByteCount {
        ByteCount(self.state.position)
    }

    /// Returns the largest timestamp, or [`TimestampMs::NONE`] if no record has one.
    pub fn max_timestamp(&self) -> TimestampMs {
        let timestamps = self.blocks.iter().map(|block| block.max_timestamp);
        timestamps.fold(TimestampMs::NONE, Ord::max)
    }

    /// Returns the memory that the footer occupies.
    pub fn memory(&self) -> ByteCount {
        let lists = size_of_val(&*self.blocks) + size_of_val(&*self.aborted);
        ByteCount::from(size_of::<Self>() + lists + self.directory.len())
    }

    /// Returns the index of the first block that ends after `offset`.
    pub fn block_at(&self, offset: Offset) -> Option<usize> {
        let index = self.blocks.partition_point(|block| block.end <= offset);
        (index < self.blocks.len()).then_some(index)
    }

    /// Lists the aborted transactions that overlap a range of this object's offsets, in the order
    /// of their markers.
    pub fn aborted(&self, from: Offset, until: Offset) -> Vec<AbortedTransaction> {
        let all = self.aborted.iter();
        let overlapping = all.filter(|(it, marker)| it.first < until && from <= *marker);
        overlapping.map(|&(it, _)| it).collect()
    }
}

fn decode_blocks(raw: &[RawBlock], mut first: Offset) -> Option<Vec<Block>> {
    let sizes = ByteCount::from(BATCH_HEADER_SIZE).0..=FRAME_SIZE_MAX.0;
    let mut blocks = Vec::with_capacity(raw.len());
    let mut position = 0;
    for raw in raw {
        let block = Block {
            first,
            end: Offset::new(raw.end.get())?,
            max_timestamp: TimestampMs(raw.max_timestamp.get()),
            section: raw.section.at(position),
        };
        if block.end <= first || !sizes.contains(&block.section.size) {
            return None;
        }
        (first, position) = (block.end, position + block.section.size);
        blocks.push(block);
    }
    Some(blocks)
}

fn decode_aborted(raw: &RawAborted) -> Option<(AbortedTransaction, Offset)> {
    let [producer, first, marker] = raw.map(I64::get);
    let (producer, first) = (ProducerId(producer), Offset::new(first)?);
    Some((AbortedTransaction { producer, first }, Offset::new(marker)?))
}
