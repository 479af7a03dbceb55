//! Chunks. A chunk holds the frames of one write to the journal.
//!
//! It consists of a 64-byte header, the frames, and zero padding. See docs/formats/journal.md.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::format::{Run, Secret, Sequence, checksum};
use crate::mutants::{self, Mutant};

/// The size of a chunk's header, in bytes.
pub(crate) const CHUNK_HEADER_SIZE: usize = size_of::<RawChunk>();

/// Chunks start at multiples of this within their file.
pub(crate) const CHUNK_ALIGNMENT: u64 = 64;

const MAGIC: [u8; 4] = *b"rrch";

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawChunk {
    magic: [u8; 4],
    length: U32,
    generation: U32,
    frame_count: U32,
    secret: [u8; 16],
    counter: U64,
    live_from: U64,
    durable_through: U64,
    reserved: U32,
    crc: U32,
}

const _: () = assert!(CHUNK_HEADER_SIZE as u64 == CHUNK_ALIGNMENT);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkHeader {
    pub(crate) sequence: Sequence,
    /// The length in bytes from the start of the header to the end of the last frame, excluding
    /// padding.
    pub(crate) length: u32,
    pub(crate) frame_count: u32,
    /// The oldest counter of this run that a replay needs.
    pub(crate) live_from: u64,
    /// The newest counter that was synced when this chunk was built. A missing chunk at or below it
    /// is damage. A missing chunk above it is a torn tail.
    pub(crate) durable_through: u64,
}

impl ChunkHeader {
    /// Writes the header at the start of `chunk`.
    ///
    /// Panics if `chunk` is shorter than a header, or if the run has no secret.
    pub(crate) fn write(&self, chunk: &mut [u8]) {
        let Secret(secret) = self.sequence.run.secret.expect("new runs have a secret");
        let mut raw = RawChunk {
            magic: MAGIC,
            length: self.length.into(),
            generation: self.sequence.run.generation.into(),
            frame_count: self.frame_count.into(),
            secret,
            counter: self.sequence.counter.into(),
            live_from: self.live_from.into(),
            durable_through: self.durable_through.into(),
            reserved: 0.into(),
            crc: 0.into(),
        };
        raw.crc = checksum(self.sequence.crc_seed(), &raw, &[]);
        let (head, _) = chunk
            .split_at_mut_checked(CHUNK_HEADER_SIZE)
            .expect("a chunk is at least one block");
        head.copy_from_slice(raw.as_bytes());
    }

    /// Returns whether an invalid header still has the secret, or else the magic and sequence number,
    /// of the chunk `expected`. It is then no leftover of other data.
    pub(crate) fn resembles(expected: Sequence, bytes: &[u8]) -> bool {
        RawChunk::read_from_prefix(bytes).is_ok_and(|(raw, _)| {
            let has_number = raw.generation.get() == expected.run.generation
                && raw.counter.get() == expected.counter;
            Some(Secret(raw.secret)) == expected.run.secret || (raw.magic == MAGIC && has_number)
        })
    }

    /// Reads a header. Returns `None` unless the bytes are a valid header of this run.
    pub(crate) fn read(run: Run, bytes: &[u8]) -> Option<Self> {
        if !bytes.starts_with(&MAGIC) {
            return None;
        }
        let (raw, _) = RawChunk::read_from_prefix(bytes).ok()?;
        let sequence = Sequence {
            run,
            counter: raw.counter.get(),
        };
        let is_secret = Some(Secret(raw.secret)) == run.secret
            || mutants::is_on(Mutant::ChecksumsWithoutSecret);
        let is_ours = is_secret && raw.generation.get() == run.generation;
        if !is_ours || raw.crc != checksum(sequence.crc_seed(), &raw, &[]) {
            return None;
        }
        let length = raw.length.get();
        if usize::try_from(length).ok()? < CHUNK_HEADER_SIZE {
            return None;
        }
        Some(Self {
            sequence,
            length,
            frame_count: raw.frame_count.get(),
            live_from: raw.live_from.get(),
            durable_through: raw.durable_through.get(),
        })
    }
}

#[cfg(test)]
mod tests {
    use types::{Incarnation, LeaderEpoch, Offset};

    use super::super::read::read_frames;
    use super::*;
    use crate::format::{Entry, Extent, Frame, frame_size};

    const RUN: Run = Run {
        generation: 1,
        secret: Some(Secret(*b"never told anyon")),
    };

    const HERE: Sequence = Sequence {
        run: RUN,
        counter: 5,
    };

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Returns one frame of each kind.
    fn frames() -> Vec<(Frame, &'static [u8])> {
        let epoch = LeaderEpoch::new(4).unwrap();
        let extent = Extent {
            segment: offset(100),
            position: 4_000,
            size: 13,
            first: offset(120),
            next: offset(123),
            epoch,
            has_producers: true,
            has_transactions: false,
            has_gaps: false,
            was_unsynced: false,
            replicated_watermark: Some(offset(118)),
        };
        let entries = [
            Entry::Data(extent),
            Entry::Direct {
                extent: Extent {
                    position: 4_013,
                    size: 5_000_000,
                    first: offset(123),
                    next: offset(124),
                    has_gaps: true,
                    replicated_watermark: None,
                    ..extent
                },
                crc: 0x1234_5678,
            },
            Entry::Truncate {
                segment: offset(100),
                position: 3_000,
                next: offset(119),
                epoch,
                epoch_start: offset(118),
                truncations: 2,
            },
            Entry::Start {
                segment: offset(100),
                first: offset(110),
            },
            Entry::Epoch {
                epoch,
                first: offset(119),
            },
            Entry::Segment { first: offset(119) },
            Entry::Compact {
                segment: offset(10),
                next: offset(90),
                tombstones: offset(33),
                number: 3 << 32 | 5,
                has_gaps: true,
            },
            Entry::Begin {
                first: offset(200),
                truncations: 3,
                inherited: None,
            },
            Entry::Tombstones {
                removed: offset(34),
                lowers: false,
            },
        ];
        let frame = |entry| Frame {
            incarnation: Incarnation(3),
            entry,
        };
        let empty = std::iter::repeat(&b""[..]);
        let payloads = std::iter::once(&b"whole batches"[..]).chain(empty);
        entries.into_iter().map(frame).zip(payloads).collect()
    }

    /// The number of frames without a payload.
    const EMPTY: usize = 8;

    const LENGTH: usize = CHUNK_HEADER_SIZE + frame_size(13) + EMPTY * frame_size(0);

    fn chunk() -> Vec<u8> {
        let mut bytes = vec![0; 4096];
        let mut rest = &mut bytes[CHUNK_HEADER_SIZE..];
        for (frame, payload) in frames() {
            rest = frame.write(HERE, std::iter::once(payload), rest);
        }
        let header = ChunkHeader {
            sequence: HERE,
            length: u32::try_from(LENGTH).unwrap(),
            frame_count: 9,
            live_from: 1,
            durable_through: 4,
        };
        header.write(&mut bytes);
        bytes
    }

    #[test]
    fn the_golden_chunk_is_read() {
        let golden_bytes = crate::golden::golden("journal_chunk_v2.bin", &chunk()[..LENGTH]);
        let header = ChunkHeader::read(RUN, &golden_bytes).unwrap();
        assert_eq!(read_frames(&header, &golden_bytes), Some(frames()));
    }

    #[test]
    fn a_chunk_is_read_back() {
        let bytes = chunk();
        let header = ChunkHeader::read(RUN, &bytes).unwrap();
        assert_eq!((header.sequence.counter, header.durable_through), (5, 4));
        assert_eq!(read_frames(&header, &bytes), Some(frames()));
    }

    #[test]
    fn a_lowered_tombstone_mark_is_read_back() {
        let frame = Frame {
            incarnation: Incarnation(3),
            entry: Entry::Tombstones {
                removed: offset(34),
                lowers: true,
            },
        };
        let payload = &b""[..];
        let mut bytes = chunk();
        let last = &mut bytes[LENGTH - frame_size(0)..];
        let _rest = frame.write(HERE, std::iter::once(payload), last);
        let header = ChunkHeader::read(RUN, &bytes).unwrap();
        let read = read_frames(&header, &bytes).unwrap();
        assert_eq!(read.last(), Some(&(frame, payload)));
    }

    #[test]
    fn every_flipped_bit_of_a_chunk_is_rejected() {
        let mut bytes = chunk();
        let after = LENGTH - EMPTY * frame_size(0);
        let padding = after - 3..after;
        for bit in (0..LENGTH * 8).filter(|bit| !padding.contains(&(bit / 8))) {
            bytes[bit / 8] ^= 1 << (bit % 8);
            let read =
                ChunkHeader::read(RUN, &bytes).and_then(|h| read_frames(&h, &bytes).map(|_| ()));
            assert!(read.is_none(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn arbitrary_bytes_are_not_a_chunk() {
        assert_eq!(ChunkHeader::read(RUN, &[]), None);
        assert_eq!(ChunkHeader::read(RUN, &[0xff; 64]), None);
        assert_eq!(ChunkHeader::read(RUN, &[0; 4096]), None);
    }

    #[test]
    fn a_chunk_of_another_run_is_rejected() {
        let bytes = chunk();
        let others = [
            Run {
                generation: 2,
                ..RUN
            },
            Run {
                secret: Some(Secret([0; 16])),
                ..RUN
            },
            Run::of_version_1(1),
        ];
        for run in others {
            assert_eq!(ChunkHeader::read(run, &bytes), None);
        }
    }
}
