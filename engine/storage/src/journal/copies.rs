//! The format of the chunks that a journal holds for other shards.
//!
//! They are the payload of one frame that belongs to no log, so a release that does not know them
//! skips them. A copy has a header of its own, or the search for damage would take it for a chunk of
//! the journal that it is in. See docs/formats/journal.md.

use std::sync::Arc;

use bytes::Bytes;
use types::size::block_ceil;
use types::{ByteCount, LeaderEpoch, Offset, ShardId};
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::align::{NO_LOG, data};
use super::chunk::CHUNK_HEADER_SIZE;
use super::draft::{Draft, Payload};
use crate::disk::Offer;
use crate::format::{Extent, Frame, Run, Sequence, frame_size};

const MAGIC: [u8; 4] = *b"rrcp";

/// The size of a chunk with copies, apart from them and from its other frames.
pub(super) const OVERHEAD: u64 = (CHUNK_HEADER_SIZE + frame_size(0)) as u64;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawCopy {
    magic: [u8; 4],
    length: U32,
    owner: U16,
    reserved: [u8; 6],
    counter: U64,
    acknowledged: U64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CopyHeader {
    pub(crate) owner: ShardId,
    /// The chunk's counter in the journal of its owner.
    pub(crate) counter: u64,
    /// The owner's newest counter that was synced in any journal before this copy was written.
    pub(crate) acknowledged: u64,
}

impl CopyHeader {
    /// Returns the copy of a chunk with these encoded frames.
    pub(super) fn encode(self, frames: &[u8]) -> Arc<[u8]> {
        let raw = RawCopy {
            magic: MAGIC,
            length: Extent::size_of(frames.len()).into(),
            owner: self.owner.0.into(),
            reserved: [0; 6],
            counter: self.counter.into(),
            acknowledged: self.acknowledged.into(),
        };
        [raw.as_bytes(), frames].concat().into()
    }
}

/// A decoded copy, with the payload of each frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChunkCopy {
    pub(crate) header: CopyHeader,
    pub(crate) frames: Vec<(Frame, Bytes)>,
}

/// Returns the frame that holds some copies, if there are any.
pub(super) fn frame_of(copies: &[Offer]) -> Option<Draft> {
    if copies.is_empty() {
        return None;
    }
    let mut payload: Vec<u8> = Vec::with_capacity(copies.iter().map(|it| it.bytes.len()).sum());
    for copy in copies {
        let (mut raw, frames) =
            RawCopy::read_from_prefix(&copy.bytes).expect("a copy has a header");
        // More may have been synced while the copy waited for this write.
        raw.acknowledged = copy.acknowledged.into();
        payload.extend_from_slice(raw.as_bytes());
        payload.extend_from_slice(frames);
    }
    Some(frame_without_log(payload.into()))
}

/// Returns a frame that a replay skips.
pub(super) fn blank_frame() -> Draft {
    frame_without_log(Bytes::from_static(&[0]))
}

fn frame_without_log(payload: Bytes) -> Draft {
    let extent = Extent {
        segment: Offset::ZERO,
        position: 0,
        size: 0,
        first: Offset::ZERO,
        next: Offset::new(1).expect("the offset is positive"),
        epoch: LeaderEpoch::ZERO,
        has_producers: false,
        has_transactions: false,
        has_gaps: false,
        was_unsynced: false,
        replicated_watermark: None,
    };
    data(NO_LOG, extent, Payload::from([payload.into()]))
}

/// Returns the space that a chunk with only these copies takes in its file.
pub(super) fn room_for(copies: &[Offer]) -> u64 {
    match copies.iter().map(Offer::size).sum::<u64>() {
        0 => 0,
        size => block_ceil(size + OVERHEAD),
    }
}

/// Returns the copies in any frame of `run`, or `None` if they are malformed.
pub(crate) fn read_copies(run: Run, frame: &Frame, payload: &Bytes) -> Option<Vec<ChunkCopy>> {
    let mut copies = Vec::new();
    if frame.incarnation != NO_LOG || !payload.starts_with(&MAGIC) {
        return Some(copies);
    }
    let mut rest: &[u8] = payload;
    while !rest.is_empty() {
        let (raw, after) = RawCopy::read_from_prefix(rest).ok()?;
        let length = ByteCount(raw.length.get().into()).as_usize();
        let (mut encoded, after) = after
            .split_at_checked(length)
            .filter(|_| raw.magic == MAGIC)?;
        let counter = raw.counter.get();
        let mut frames = Vec::new();
        while !encoded.is_empty() {
            let (frame, bytes, next) = Frame::read(Sequence { run, counter }, encoded)?;
            frames.push((frame, payload.slice_ref(bytes)));
            encoded = next;
        }
        let header = CopyHeader {
            owner: ShardId(raw.owner.get()),
            counter,
            acknowledged: raw.acknowledged.get(),
        };
        copies.push(ChunkCopy { header, frames });
        rest = after;
    }
    Some(copies)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::Incarnation;

    use super::*;
    use crate::disk::Load;
    use crate::format::{Entry, Secret};

    const RUN: Run = Run {
        generation: 1,
        secret: Some(Secret(*b"never told anyon")),
    };

    const HERE: Sequence = Sequence {
        run: RUN,
        counter: 5,
    };

    fn copies() -> Vec<ChunkCopy> {
        let copy = |owner: u16| {
            let first = Offset::new(owner.into()).unwrap();
            let frame = Frame {
                incarnation: Incarnation(owner.into()),
                entry: Entry::Segment { first },
            };
            ChunkCopy {
                header: CopyHeader {
                    owner: ShardId(owner),
                    counter: 10 + u64::from(owner),
                    acknowledged: 9,
                },
                frames: vec![(frame, Bytes::new()); owner.into()],
            }
        };
        vec![copy(2), copy(1)]
    }

    fn draft() -> Draft {
        let offer = |ChunkCopy { header, frames }| {
            let CopyHeader { owner, counter, .. } = header;
            let sequence = Sequence { run: RUN, counter };
            let frames = frames
                .iter()
                .flat_map(|it| it.0.header(sequence.crc_seed(), 0, 0));
            let offered = CopyHeader {
                acknowledged: 8,
                ..header
            };
            Offer {
                owner,
                counter,
                acknowledged: header.acknowledged,
                bytes: offered.encode(&frames.collect::<Vec<u8>>()),
                load: Load::default(),
            }
        };
        frame_of(&copies().into_iter().map(offer).collect::<Vec<_>>()).unwrap()
    }

    fn written() -> Vec<u8> {
        let draft = draft();
        let header = draft
            .frame
            .header(HERE.crc_seed(), draft.payload_size(), draft.crc);
        [&header[..], &draft.payload[0][..]].concat()
    }

    fn read(bytes: &[u8]) -> Option<Vec<ChunkCopy>> {
        let (frame, payload, _) = Frame::read(HERE, bytes)?;
        read_copies(RUN, &frame, &Bytes::copy_from_slice(payload))
    }

    #[test]
    fn the_golden_copies_are_read() {
        let golden_bytes = crate::golden::golden("journal_copies_v2.bin", &written());
        assert_eq!(read(&golden_bytes), Some(copies()));
    }

    #[test]
    fn every_truncation_and_flipped_bit_is_rejected() {
        let mut bytes = written();
        for bit in 0..bytes.len() * 8 {
            assert_eq!(read(&bytes[..bit / 8]), None);
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn neither_padding_nor_the_batches_of_a_log_are_copies() {
        let mut draft = draft();
        let padding = Bytes::from_static(&[0; 64]);
        assert_eq!(read_copies(RUN, &draft.frame, &padding), Some(Vec::new()));
        draft.frame.incarnation = Incarnation(1);
        let batches = Bytes::copy_from_slice(&draft.payload[0]);
        assert_eq!(read_copies(RUN, &draft.frame, &batches), Some(Vec::new()));
    }

    proptest! {
        #[test]
        fn a_changed_payload_yields_only_frames_that_were_written(
            index in any::<prop::sample::Index>(),
            other in prop::collection::vec(any::<u8>(), 0..8),
        ) {
            let draft = draft();
            let mut payload = draft.payload[0].to_vec();
            let at = index.index(payload.len());
            payload.splice(at..=at, other);
            let found = read_copies(RUN, &draft.frame, &payload.into()).unwrap_or_default();
            for frame in found.iter().flat_map(|it| &it.frames) {
                prop_assert!(copies().iter().any(|it| it.frames.contains(frame)));
            }
        }
    }
}
