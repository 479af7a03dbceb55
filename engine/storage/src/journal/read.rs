//! Reads journals of either format version. The version follows from whether the run has a secret.

use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount};

use super::chunk::{CHUNK_ALIGNMENT, CHUNK_HEADER_SIZE, ChunkHeader};
use super::head::{self, Head};
use super::version_1;
use crate::error::DecodeError;
use crate::format::{Frame, Run};

/// Returns the size of the head whose first [`head::HEADERS_SIZE`] bytes are given.
pub(crate) fn announced_head_size(bytes: &[u8]) -> Option<u64> {
    head::announced_size(bytes).or_else(|| version_1::announced_size(bytes))
}

/// Reads the head at the start of `bytes`.
pub(crate) fn read_head(bytes: &[u8]) -> Result<Head, DecodeError> {
    match Head::read(bytes) {
        Err(DecodeError::INVALID) => version_1::read_head(bytes),
        other => other,
    }
}

/// Returns the position of the first chunk after a head.
pub(crate) fn first_chunk(head: &Head) -> u64 {
    match head.sequence.run.secret {
        Some(_) => head::head_size(head.ends.len()),
        None => block_ceil(version_1::head_size(head.ends.len())),
    }
}

/// Returns the two possible positions of the chunk after `end`: directly after it, or at the next
/// block.
pub(crate) fn next_positions(end: u64) -> [u64; 2] {
    [end.next_multiple_of(CHUNK_ALIGNMENT), block_ceil(end)]
}

/// Returns the alignment of a run's chunks.
pub(crate) fn chunk_alignment(run: Run) -> u64 {
    match run.secret {
        Some(_) => CHUNK_ALIGNMENT,
        None => BLOCK_SIZE,
    }
}

/// Reads a chunk header from the first [`CHUNK_HEADER_SIZE`] bytes. Returns `None` unless it is a
/// valid header of this run.
pub(crate) fn read_chunk_header(run: Run, bytes: &[u8]) -> Option<ChunkHeader> {
    match run.secret {
        Some(_) => ChunkHeader::read(run, bytes),
        None => version_1::read_chunk_header(run, bytes),
    }
}

/// Reads the frames of a chunk. `chunk` includes the header.
///
/// Returns `None` unless every frame is valid, and their number and total length match the header.
pub(crate) fn read_frames<'a>(
    header: &ChunkHeader,
    chunk: &'a [u8],
) -> Option<Vec<(Frame, &'a [u8])>> {
    let sequence = header.sequence;
    let (start, read) = match sequence.run.secret {
        Some(_) => (CHUNK_HEADER_SIZE, Frame::read as fn(_, &'a [u8]) -> _),
        None => (version_1::CHUNK_HEADER_SIZE, version_1::read_frame as _),
    };
    let length = ByteCount(header.length.into()).as_usize();
    let mut rest = chunk.get(start..length)?;
    let mut frames = Vec::new();
    for _ in 0..header.frame_count {
        let (frame, payload, after) = read(sequence, rest)?;
        frames.push((frame, payload));
        rest = after;
    }
    rest.is_empty().then_some(frames)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::{Incarnation, LeaderEpoch, Offset};

    use super::*;
    use crate::format::{Entry, Extent, frame_size};
    use crate::format::{Secret, Sequence};

    fn run(secret: u8) -> Run {
        Run {
            generation: 1,
            secret: Some(Secret([secret; 16])),
        }
    }

    /// Builds a chunk with one data frame for each payload.
    fn chunk(run: Run, counter: u64, payloads: &[Vec<u8>]) -> Vec<u8> {
        let sequence = Sequence { run, counter };
        let sizes = payloads.iter().map(|payload| frame_size(payload.len()));
        let mut bytes = vec![0; CHUNK_HEADER_SIZE + sizes.sum::<usize>()];
        let length = u32::try_from(bytes.len()).unwrap();
        let mut rest = &mut bytes[CHUNK_HEADER_SIZE..];
        for (number, payload) in (0..).zip(payloads) {
            let extent = Extent {
                segment: Offset::ZERO,
                position: 0,
                size: u32::try_from(payload.len()).unwrap(),
                first: Offset::new(number).unwrap(),
                next: Offset::new(number + 1).unwrap(),
                epoch: LeaderEpoch::ZERO,
                has_producers: false,
                has_transactions: false,
                has_gaps: false,
                was_unsynced: false,
                replicated_watermark: None,
            };
            let frame = Frame {
                incarnation: Incarnation(1),
                entry: Entry::Data(extent),
            };
            rest = frame.write(sequence, std::iter::once(&payload[..]), rest);
        }
        let header = ChunkHeader {
            sequence,
            length,
            frame_count: u32::try_from(payloads.len()).unwrap(),
            live_from: 1,
            durable_through: 1,
        };
        header.write(&mut bytes);
        bytes
    }

    fn read(run: Run, bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
        let header = read_chunk_header(run, bytes)?;
        let frames = read_frames(&header, bytes)?;
        Some(frames.iter().map(|(_, payload)| payload.to_vec()).collect())
    }

    /// Generates bytes that a recycled file may contain in place of part of a chunk.
    fn other_bytes() -> impl Strategy<Value = Vec<u8>> {
        let payloads = || prop::collection::vec(prop::collection::vec(any::<u8>(), 1..90), 1..4);
        prop_oneof![
            prop::collection::vec(any::<u8>(), 1..200),
            // An earlier chunk of this run, and a chunk forged without the secret.
            (1_u64..9, payloads()).prop_map(|(counter, payloads)| chunk(
                run(7),
                counter,
                &payloads
            )),
            payloads().prop_map(|payloads| chunk(run(0), 9, &payloads)),
        ]
    }

    proptest! {
        #[test]
        fn a_chunk_is_read_as_it_was_written_or_not_at_all(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..200), 1..5),
            other in other_bytes(),
            index in any::<prop::sample::Index>(),
        ) {
            let written = chunk(run(7), 9, &payloads);
            prop_assert_eq!(read(run(7), &written), Some(payloads.clone()));
            prop_assert_eq!(read(run(0), &written), None);
            let mut mixed = written;
            let start = index.index(mixed.len());
            let end = mixed.len().min(start + other.len());
            mixed[start..end].copy_from_slice(&other[..end - start]);
            let header = read_chunk_header(run(7), &mixed);
            if header.is_some_and(|header| header.sequence.counter == 9) {
                let found = read(run(7), &mixed);
                prop_assert!(found.is_none() || found == Some(payloads));
            }
        }

        #[test]
        fn bytes_without_the_secret_are_never_a_chunk_or_head(bytes in other_bytes()) {
            prop_assert_eq!(read_chunk_header(run(9), &bytes), None);
            prop_assert!(read_head(&bytes).is_err());
            prop_assert_eq!(announced_head_size(&bytes), None);
        }
    }
}
