//! Frames. A frame holds one entry of one log within a chunk.
//!
//! It consists of an 80-byte header, the payload, and zero padding to a multiple of 8 bytes. Redo
//! is physical: a data frame specifies the bytes at a position of a segment. See
//! docs/formats/journal.md.

use types::{ByteCount, Incarnation, LeaderEpoch, Offset};
use zerocopy::little_endian::{I32, I64, U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::checksum::checksum;
use super::run::Sequence;

/// The size of a frame's header, in bytes.
pub(crate) const FRAME_HEADER_SIZE: usize = size_of::<RawFrame>();

/// Frames start at multiples of this within their chunk.
const FRAME_ALIGNMENT: usize = 8;

const KIND_DATA: u8 = 1;
const KIND_TRUNCATE: u8 = 2;
const KIND_START: u8 = 3;
const KIND_EPOCH: u8 = 4;
const KIND_DIRECT: u8 = 5;
const KIND_SEGMENT: u8 = 6;
const KIND_COMPACT: u8 = 7;
const KIND_BEGIN: u8 = 8;
const KIND_TOMBSTONES: u8 = 9;

/// At least one batch is from an idempotent producer.
const FLAG_PRODUCERS: u8 = 1;
/// The log has had a transactional batch or a marker, in this frame or before it.
const FLAG_TRANSACTIONS: u8 = 1 << 1;
/// There is an offset gap before at least one batch.
const FLAG_GAPS: u8 = 1 << 3;
/// Set on a compact frame whose file has no gaps. Without it, a compact frame implies gaps.
const FLAG_GAPLESS: u8 = 1 << 4;
/// Later batches may have been acknowledged without a sync.
const FLAG_UNSYNCED: u8 = 1 << 5;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawFrame {
    kind: u8,
    flags: u8,
    reserved: U16,
    epoch: I32,
    incarnation: U64,
    segment: I64,
    position: U64,
    first: I64,
    next: I64,
    /// -1 if the log is not replicated.
    high_watermark: I64,
    /// Reserved, and always zero.
    last_stable: I64,
    length: U32,
    truncations: U32,
    payload_crc: U32,
    crc: U32,
}

/// Consecutive whole batches of one leader epoch in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Extent {
    /// The segment's base offset.
    pub(crate) segment: Offset,
    /// The position of the first byte in the segment.
    pub(crate) position: u64,
    /// The size in bytes.
    pub(crate) size: u32,
    /// The first batch's base offset.
    pub(crate) first: Offset,
    /// The offset after the last batch.
    pub(crate) next: Offset,
    pub(crate) epoch: LeaderEpoch,
    /// Whether any batch is from an idempotent producer.
    pub(crate) has_producers: bool,
    /// Whether any batch, or an earlier one, is transactional.
    pub(crate) has_transactions: bool,
    /// Whether there is an offset gap before any batch.
    pub(crate) has_gaps: bool,
    /// See [`crate::LogEnd::was_unsynced`].
    pub(crate) was_unsynced: bool,
    /// The replicated high watermark, capped at `next`.
    pub(crate) replicated_watermark: Option<Offset>,
}

impl Extent {
    pub(crate) fn size_of(size: usize) -> u32 {
        u32::try_from(size).expect("neither a chunk nor a batch is that large")
    }

    /// Returns the position after the last byte.
    pub(crate) fn end(&self) -> u64 {
        self.position + u64::from(self.size)
    }
}

/// The state that a reset log inherits from its tier. Such a log counts as having producers, so that
/// loading it reads its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Inherited {
    /// The latest epoch.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) epoch_start: Offset,
    pub(crate) has_transactions: bool,
}

/// The change that a frame makes to its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// The payload is written to this extent.
    Data(Extent),
    /// The batches are already synced in their segment, and the frame has no payload.
    Direct {
        extent: Extent,
        /// The checksum of the batches.
        crc: u32,
    },
    /// The log is truncated to `next`, at `position` in `segment`.
    Truncate {
        /// The new last segment.
        segment: Offset,
        /// The new length of that segment, in bytes.
        position: u64,
        /// The new log end offset.
        next: Offset,
        /// The latest epoch that remains.
        epoch: LeaderEpoch,
        epoch_start: Offset,
        /// The log's count of truncations and resets, including this one.
        truncations: u32,
    },
    /// The log is reset: all its files are removed, and it restarts empty at `first`.
    Begin {
        first: Offset,
        /// As for [`Entry::Truncate`].
        truncations: u32,
        inherited: Option<Inherited>,
    },
    /// The log start offset moves to `first`, and the segments below `segment` are deleted.
    Start {
        /// The first segment that remains.
        segment: Offset,
        /// The new log start offset.
        first: Offset,
    },
    /// A new segment starts at `first`, the log end offset.
    ///
    /// A direct write is journaled only after it completes, so without this entry its file would
    /// not yet be part of the log.
    Segment { first: Offset },
    /// A compacted file replaces the segments from `segment` to `next`.
    Compact {
        /// The first replaced segment, whose name the file takes.
        segment: Offset,
        /// The first segment that is not replaced.
        next: Offset,
        /// Tombstones below this offset may have been removed.
        tombstones: Offset,
        /// The number in the file's temporary name.
        number: u64,
        /// Whether the file may have offset gaps. Most repairs leave none.
        has_gaps: bool,
    },
    /// `epoch` becomes the latest epoch and starts at `first`, which is at or below the log end
    /// offset.
    Epoch { epoch: LeaderEpoch, first: Offset },
    /// Tombstones below `removed` may be missing from the batches copied from the leader.
    /// The log's mark rises to that offset, or falls to it if `lowers` is set.
    Tombstones { removed: Offset, lowers: bool },
}

impl Entry {
    /// Returns whether the entry says how to understand the batches after it.
    pub(crate) fn is_barrier(&self) -> bool {
        matches!(self, Self::Epoch { .. } | Self::Tombstones { .. })
    }

    /// Returns the offset up to which the log must be in the journal before this entry can be
    /// staged.
    pub(crate) fn needs(&self) -> Offset {
        match *self {
            Self::Epoch { first, .. } => first,
            _ => Offset::ZERO,
        }
    }
}

/// One frame without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) incarnation: Incarnation,
    pub(crate) entry: Entry,
}

/// Returns the size of a frame in its chunk, including padding.
pub(crate) const fn frame_size(payload: usize) -> usize {
    (FRAME_HEADER_SIZE + payload).next_multiple_of(FRAME_ALIGNMENT)
}

/// Returns the zeros that follow a frame's payload.
pub(crate) fn frame_padding(payload: usize) -> &'static [u8] {
    let zeros: &[u8] = &[0; FRAME_ALIGNMENT];
    zeros
        .split_at(frame_size(payload) - FRAME_HEADER_SIZE - payload)
        .0
}

impl RawFrame {
    fn set_extent(&mut self, extent: &Extent) {
        let producers = if extent.has_producers {
            FLAG_PRODUCERS
        } else {
            0
        };
        let gaps = if extent.has_gaps { FLAG_GAPS } else { 0 };
        let transactions = u8::from(extent.has_transactions) * FLAG_TRANSACTIONS;
        let unsynced = u8::from(extent.was_unsynced) * FLAG_UNSYNCED;
        self.flags = producers | transactions | gaps | unsynced;
        self.segment = extent.segment.get().into();
        self.position = extent.position.into();
        self.length = extent.size.into();
        self.first = extent.first.get().into();
        self.next = extent.next.get().into();
        self.epoch = extent.epoch.get().into();
        self.high_watermark = extent.replicated_watermark.map_or(-1, Offset::get).into();
    }

    fn extent(&self) -> Option<Extent> {
        let extent = Extent {
            segment: Offset::new(self.segment.get())?,
            position: self.position.get(),
            size: self.length.get(),
            first: Offset::new(self.first.get())?,
            next: Offset::new(self.next.get())?,
            epoch: LeaderEpoch::new(self.epoch.get())?,
            has_producers: self.flags & FLAG_PRODUCERS != 0,
            has_transactions: self.flags & FLAG_TRANSACTIONS != 0,
            has_gaps: self.flags & FLAG_GAPS != 0,
            was_unsynced: self.flags & FLAG_UNSYNCED != 0,
            replicated_watermark: Offset::new(self.high_watermark.get()),
        };
        (extent.first < extent.next && extent.size > 0).then_some(extent)
    }

    fn set_begin(&mut self, first: Offset, truncations: u32, inherited: Option<Inherited>) {
        self.kind = KIND_BEGIN;
        self.first = first.get().into();
        self.truncations = truncations.into();
        if let Some(inherited) = inherited {
            self.flags =
                FLAG_PRODUCERS | (u8::from(inherited.has_transactions) * FLAG_TRANSACTIONS);
            self.epoch = inherited.epoch.get().into();
            self.next = inherited.epoch_start.get().into();
        }
    }

    /// Returns the size of the payload that follows the header.
    fn payload_size(&self) -> usize {
        if self.kind == KIND_DATA {
            ByteCount(self.length.get().into()).as_usize()
        } else {
            0
        }
    }
}

impl Frame {
    fn raw(&self) -> RawFrame {
        let mut raw = RawFrame::new_zeroed();
        raw.incarnation = self.incarnation.0.into();
        match self.entry {
            Entry::Data(extent) => {
                raw.kind = KIND_DATA;
                raw.set_extent(&extent);
            }
            Entry::Direct { extent, crc } => {
                raw.kind = KIND_DIRECT;
                raw.set_extent(&extent);
                raw.payload_crc = crc.into();
            }
            Entry::Truncate {
                segment,
                position,
                next,
                epoch,
                epoch_start,
                truncations,
            } => {
                raw.kind = KIND_TRUNCATE;
                raw.segment = segment.get().into();
                raw.position = position.into();
                raw.first = epoch_start.get().into();
                raw.next = next.get().into();
                raw.epoch = epoch.get().into();
                raw.truncations = truncations.into();
            }
            Entry::Begin {
                first,
                truncations,
                inherited,
            } => raw.set_begin(first, truncations, inherited),
            Entry::Start { segment, first } => {
                raw.kind = KIND_START;
                raw.segment = segment.get().into();
                raw.first = first.get().into();
            }
            Entry::Segment { first } => {
                raw.kind = KIND_SEGMENT;
                raw.first = first.get().into();
            }
            Entry::Compact {
                segment,
                next,
                tombstones,
                number,
                has_gaps,
            } => {
                raw.kind = KIND_COMPACT;
                raw.flags = if has_gaps { 0 } else { FLAG_GAPLESS };
                raw.segment = segment.get().into();
                raw.position = number.into();
                raw.first = tombstones.get().into();
                raw.next = next.get().into();
            }
            Entry::Epoch { epoch, first } => {
                raw.kind = KIND_EPOCH;
                raw.epoch = epoch.get().into();
                raw.first = first.get().into();
            }
            Entry::Tombstones { removed, lowers } => {
                raw.kind = KIND_TOMBSTONES;
                raw.position = u64::from(lowers).into();
                raw.first = removed.get().into();
            }
        }
        raw
    }

    fn from_raw(raw: &RawFrame) -> Option<Self> {
        let first = Offset::new(raw.first.get())?;
        let epoch = LeaderEpoch::new(raw.epoch.get())?;
        let entry = match raw.kind {
            KIND_DATA => Entry::Data(raw.extent()?),
            KIND_DIRECT => Entry::Direct {
                extent: raw.extent()?,
                crc: raw.payload_crc.get(),
            },
            KIND_TRUNCATE => Entry::Truncate {
                segment: Offset::new(raw.segment.get())?,
                position: raw.position.get(),
                next: Offset::new(raw.next.get())?,
                epoch,
                epoch_start: first,
                truncations: raw.truncations.get(),
            },
            KIND_BEGIN => Entry::Begin {
                first,
                truncations: raw.truncations.get(),
                inherited: (raw.flags & FLAG_PRODUCERS != 0).then_some(Inherited {
                    epoch,
                    epoch_start: Offset::new(raw.next.get())?,
                    has_transactions: raw.flags & FLAG_TRANSACTIONS != 0,
                }),
            },
            KIND_START => Entry::Start {
                segment: Offset::new(raw.segment.get())?,
                first,
            },
            KIND_SEGMENT => Entry::Segment { first },
            KIND_COMPACT => Entry::Compact {
                segment: Offset::new(raw.segment.get())?,
                next: Offset::new(raw.next.get())?,
                tombstones: first,
                number: raw.position.get(),
                has_gaps: raw.flags & FLAG_GAPLESS == 0,
            },
            KIND_EPOCH => Entry::Epoch { epoch, first },
            KIND_TOMBSTONES => Entry::Tombstones {
                removed: first,
                lowers: raw.position.get() == 1,
            },
            _ => return None,
        };
        Some(Self {
            incarnation: Incarnation(raw.incarnation.get()),
            entry,
        })
    }

    /// Returns the header for a payload of `size` bytes with the checksum `crc`. `seed` is the
    /// chunk's [`Sequence::crc_seed`].
    ///
    /// Panics if the size does not match the entry.
    pub(crate) fn header(&self, seed: u32, size: usize, crc: u32) -> [u8; FRAME_HEADER_SIZE] {
        let mut raw = self.raw();
        assert_eq!(size, raw.payload_size());
        if size > 0 {
            raw.payload_crc = crc.into();
        }
        // This also covers the payload checksum, and is only valid for this sequence number.
        raw.crc = checksum(seed, &raw, &[]);
        zerocopy::transmute!(raw)
    }

    /// Writes the frame at the start of `target` and returns the remaining bytes.
    #[cfg(test)]
    pub(crate) fn write<'a, 'p>(
        &self,
        sequence: Sequence,
        payload: impl Iterator<Item = &'p [u8]>,
        target: &'a mut [u8],
    ) -> &'a mut [u8] {
        let payload = payload.collect::<Vec<_>>().concat();
        let header = self.header(sequence.crc_seed(), payload.len(), crc32c::crc32c(&payload));
        let bytes = [&header, &payload[..], frame_padding(payload.len())].concat();
        let (frame, rest) = target.split_at_mut(bytes.len());
        frame.copy_from_slice(&bytes);
        rest
    }

    /// Reads the frame at the start of `bytes`, and returns it with its payload and the remaining
    /// bytes.
    ///
    /// Returns `None` unless it is a valid frame that was written with this `sequence`.
    pub(crate) fn read(sequence: Sequence, bytes: &[u8]) -> Option<(Self, &[u8], &[u8])> {
        let (raw, rest) = RawFrame::read_from_prefix(bytes).ok()?;
        if raw.crc != checksum(sequence.crc_seed(), &raw, &[]) {
            return None;
        }
        let length = raw.payload_size();
        let (payload, _) = rest.split_at_checked(length)?;
        let (_, after) = bytes.split_at_checked(frame_size(length))?;
        if length > 0 && raw.payload_crc.get() != crc32c::crc32c(payload) {
            return None;
        }
        Some((Self::from_raw(&raw)?, payload, after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::run::{Run, Secret};

    fn extent(size: u32) -> Extent {
        Extent {
            segment: Offset::new(10).unwrap(),
            position: 4_000,
            size,
            first: Offset::new(12).unwrap(),
            next: Offset::new(15).unwrap(),
            epoch: LeaderEpoch::new(3).unwrap(),
            has_producers: true,
            has_transactions: false,
            has_gaps: true,
            was_unsynced: false,
            replicated_watermark: Offset::new(11),
        }
    }

    fn frame(size: u32) -> Frame {
        Frame {
            incarnation: Incarnation(7),
            entry: Entry::Data(extent(size)),
        }
    }

    const HERE: Sequence = Sequence {
        run: Run {
            generation: 2,
            secret: Some(Secret([0xC5; 16])),
        },
        counter: 9,
    };

    #[test]
    fn a_frame_is_read_back() {
        // The buffer's previous content must not reach the disk.
        let mut bytes = vec![0xA5; frame_size(5) + 3];
        let rest = frame(5).write(HERE, [&b"ab"[..], b"cde"].into_iter(), &mut bytes);
        assert_eq!(rest.len(), 3);
        let (read, payload, after) = Frame::read(HERE, &bytes).unwrap();
        assert_eq!((read, payload, after.len()), (frame(5), &b"abcde"[..], 3));
        let padding = &bytes[FRAME_HEADER_SIZE + 5..frame_size(5)];
        assert!(!padding.is_empty() && padding.iter().all(|&byte| byte == 0));
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_rejected() {
        let mut bytes = vec![0; frame_size(16)];
        frame(16).write(HERE, [&[7_u8; 16][..]].into_iter(), &mut bytes);
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Frame::read(HERE, &bytes).is_none(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert!(
                Frame::read(HERE, &bytes[..length]).is_none(),
                "{length} bytes"
            );
        }
    }

    #[test]
    fn a_frame_is_only_valid_for_its_sequence_number() {
        let mut bytes = vec![0; frame_size(0)];
        let epoch = Frame {
            incarnation: Incarnation(1),
            entry: Entry::Epoch {
                epoch: LeaderEpoch::ZERO,
                first: Offset::ZERO,
            },
        };
        epoch.write(HERE, std::iter::empty(), &mut bytes);
        assert!(Frame::read(HERE, &bytes).is_some());
        assert!(Frame::read(HERE.next(), &bytes).is_none());
        let run = Run {
            secret: Some(Secret([0xC4; 16])),
            ..HERE.run
        };
        assert!(Frame::read(Sequence { run, ..HERE }, &bytes).is_none());
    }
}
