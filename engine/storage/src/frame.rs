//! A frame: what one log has in one chunk.
//!
//! *Layout*: docs/formats/journal.md. A header of 80 bytes, the payload, and zeros up to a multiple
//! of 8. Redo is physical: "these bytes at this position of this segment".

use types::{ByteCount, Incarnation, LeaderEpoch, Offset};
use zerocopy::little_endian::{I32, I64, U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::run::Sequence;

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

/// Batches of an idempotent producer are among them.
const FLAG_PRODUCERS: u8 = 1;
/// Offsets are missing in front of a batch. Bits 1 and 2 are for transactions.
const FLAG_GAPS: u8 = 1 << 3;
/// Of a compact frame, which stands for gaps unless it says otherwise.
const FLAG_GAPLESS: u8 = 1 << 4;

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
    /// -1: the log was not told of one.
    high_watermark: I64,
    /// For transactions: zero.
    last_stable: I64,
    length: U32,
    truncations: U32,
    payload_crc: U32,
    crc: U32,
}

/// Whole batches of one leader epoch that stand one behind the other in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The segment's base offset.
    pub(crate) segment: Offset,
    /// Where the first byte goes, in bytes from the segment's start.
    pub(crate) position: u64,
    /// How many bytes they have.
    pub(crate) size: u32,
    /// The first batch's base offset.
    pub(crate) first: Offset,
    /// The offset behind the last batch.
    pub(crate) next: Offset,
    pub(crate) epoch: LeaderEpoch,
    /// Whether an idempotent producer wrote any of them.
    pub(crate) has_producers: bool,
    /// Whether one of them starts behind the end of the batch before it.
    pub(crate) has_gaps: bool,
    /// The high watermark that the log was told of, at most `next`.
    pub(crate) told_watermark: Option<Offset>,
}

impl Extent {
    /// Returns the position behind the last byte.
    pub(crate) fn end(&self) -> u64 {
        self.position + u64::from(self.size)
    }
}

/// What a frame says about its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// The payload belongs there.
    Data(Extent),
    /// The batches stand there already, synced; the frame has no payload.
    Direct {
        extent: Extent,
        /// The checksum of their bytes.
        crc: u32,
    },
    /// The log ends at `next`, at `position` of `segment`.
    Truncate {
        /// The segment that becomes the last.
        segment: Offset,
        /// Its length in bytes.
        position: u64,
        /// The new end.
        next: Offset,
        /// The latest epoch that stays.
        epoch: LeaderEpoch,
        epoch_start: Offset,
        /// How often the log has been cut or begun anew, this time included.
        truncations: u32,
    },
    /// The log is empty and begins at `first`: every file it had is gone.
    Begin {
        first: Offset,
        /// As for [`Entry::Truncate`].
        truncations: u32,
    },
    /// The log starts at `first`; segments below `segment` are gone.
    Start {
        /// The first segment that stays.
        segment: Offset,
        /// The new start.
        first: Offset,
    },
    /// A segment starts at `first`, the end of the log.
    ///
    /// A batch that goes straight to a segment says so later; until then the file is no part of the log.
    Segment {
        /// Its base offset.
        first: Offset,
    },
    /// Another file takes the place of the segments from `segment` to `next`: what compaction left.
    Compact {
        /// The first of them; the file is named for it.
        segment: Offset,
        /// The first segment that stays as it is.
        next: Offset,
        /// Tombstones below it may be gone.
        tombstones: Offset,
        /// The number that the file has in its name until it is in its place.
        number: u64,
        /// Whether offsets may be missing from the file; none are after most repairs.
        has_gaps: bool,
    },
    /// `epoch` is the latest and starts at `first`, at or below the end of the log.
    Epoch { epoch: LeaderEpoch, first: Offset },
    /// Tombstones below `removed` may be gone from what is copied.
    Tombstones { removed: Offset },
}

impl Entry {
    /// Returns up to where the journal has to have the log before this is true.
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
    /// What it says.
    pub(crate) entry: Entry,
}

/// Returns what a frame takes in its chunk, padding included.
pub(crate) const fn frame_size(payload: usize) -> usize {
    (FRAME_HEADER_SIZE + payload).next_multiple_of(FRAME_ALIGNMENT)
}

impl RawFrame {
    fn set_extent(&mut self, extent: &Extent) {
        let producers = if extent.has_producers {
            FLAG_PRODUCERS
        } else {
            0
        };
        let gaps = if extent.has_gaps { FLAG_GAPS } else { 0 };
        self.flags = producers | gaps;
        self.segment = extent.segment.get().into();
        self.position = extent.position.into();
        self.length = extent.size.into();
        self.first = extent.first.get().into();
        self.next = extent.next.get().into();
        self.epoch = extent.epoch.get().into();
        self.high_watermark = extent.told_watermark.map_or(-1, Offset::get).into();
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
            has_gaps: self.flags & FLAG_GAPS != 0,
            told_watermark: Offset::new(self.high_watermark.get()),
        };
        (extent.first < extent.next && extent.size > 0).then_some(extent)
    }

    /// Returns how many bytes of payload stand behind the header.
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
            Entry::Begin { first, truncations } => {
                raw.kind = KIND_BEGIN;
                raw.first = first.get().into();
                raw.truncations = truncations.into();
            }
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
            Entry::Tombstones { removed } => {
                raw.kind = KIND_TOMBSTONES;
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
            KIND_TOMBSTONES => Entry::Tombstones { removed: first },
            _ => return None,
        };
        Some(Self {
            incarnation: Incarnation(raw.incarnation.get()),
            entry,
        })
    }

    /// Writes the frame at the start of `target` and returns the bytes behind it.
    ///
    /// *Panics*: if `target` is shorter than [`frame_size`], or the payload is not what the entry says.
    pub(crate) fn write<'a, 'p>(
        &self,
        sequence: Sequence,
        payload: impl Iterator<Item = &'p [u8]>,
        target: &'a mut [u8],
    ) -> &'a mut [u8] {
        let (head, mut body) = target
            .split_at_mut_checked(FRAME_HEADER_SIZE)
            .expect("a chunk has room for its frames");
        let mut raw = self.raw();
        let (mut length, mut crc) = (0, 0);
        for piece in payload {
            let (place, rest) = body
                .split_at_mut_checked(piece.len())
                .expect("a chunk has room for its frames");
            place.copy_from_slice(piece);
            crc = record::crc_append_batch(crc, piece);
            length += piece.len();
            body = rest;
        }
        assert_eq!(length, raw.payload_size());
        if length > 0 {
            raw.payload_crc = crc.into();
        }
        raw.crc = frame_crc(sequence, &raw).into();
        head.copy_from_slice(raw.as_bytes());
        let padding = frame_size(length) - FRAME_HEADER_SIZE - length;
        let (padding, rest) = body
            .split_at_mut_checked(padding)
            .expect("a chunk has room for its frames");
        padding.fill(0);
        rest
    }

    /// Reads the frame at the start of `bytes`: itself, its payload, and the bytes behind it.
    ///
    /// `None` if it is not a frame that was written at this place of the sequence.
    pub(crate) fn read(sequence: Sequence, bytes: &[u8]) -> Option<(Self, &[u8], &[u8])> {
        let (raw, rest) = RawFrame::read_from_prefix(bytes).ok()?;
        if raw.crc.get() != frame_crc(sequence, &raw) {
            return None;
        }
        let length = raw.payload_size();
        let (payload, _) = rest.split_at_checked(length)?;
        let (_, behind) = bytes.split_at_checked(frame_size(length))?;
        if length > 0 && raw.payload_crc.get() != crc32c::crc32c(payload) {
            return None;
        }
        Some((Self::from_raw(&raw)?, payload, behind))
    }
}

/// Checks the header, and through it the payload, for one place of the sequence alone.
fn frame_crc(sequence: Sequence, raw: &RawFrame) -> u32 {
    let (covered, _) = raw
        .as_bytes()
        .split_at_checked(FRAME_HEADER_SIZE - size_of::<U32>())
        .expect("the checksum is the last field");
    crc32c::crc32c_append(sequence.crc_seed(), covered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{Run, Secret};

    fn extent(size: u32) -> Extent {
        Extent {
            segment: Offset::new(10).unwrap(),
            position: 4_000,
            size,
            first: Offset::new(12).unwrap(),
            next: Offset::new(15).unwrap(),
            epoch: LeaderEpoch::new(3).unwrap(),
            has_producers: true,
            has_gaps: true,
            told_watermark: Offset::new(11),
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
        // What stood there before does not get to the disk.
        let mut bytes = vec![0xA5; frame_size(5) + 3];
        let rest = frame(5).write(HERE, [&b"ab"[..], b"cde"].into_iter(), &mut bytes);
        assert_eq!(rest.len(), 3);
        let (read, payload, behind) = Frame::read(HERE, &bytes).unwrap();
        assert_eq!((read, payload, behind.len()), (frame(5), &b"abcde"[..], 3));
        let padding = &bytes[FRAME_HEADER_SIZE + 5..frame_size(5)];
        assert!(!padding.is_empty() && padding.iter().all(|&byte| byte == 0));
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_refused() {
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
    fn a_frame_is_valid_at_its_place_of_the_sequence_alone() {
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
