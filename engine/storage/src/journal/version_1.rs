//! Reads version 1 of heads, chunks and frames, as written by release 0.1.
//!
//! That version has no secret and only one copy of each head. It is no longer written.

use types::{ByteCount, Incarnation, LeaderEpoch, Offset};
use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::chunk::ChunkHeader;
use super::head::{Head, MAGIC as HEAD_MAGIC};
use crate::error::DecodeError;
use crate::format::{Entry, Extent, Frame, LogEnd, Run, Sequence, checksum};

const CHUNK_MAGIC: [u8; 4] = *b"rrch";
const FRAME_ALIGNMENT: usize = 8;
const FLAG_PRODUCERS: u8 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHead {
    magic: [u8; 8],
    version: U32,
    entry_count: U32,
    generation: U32,
    reserved_1: U32,
    counter: U64,
    live_from: U64,
    reserved_2: [u8; 20],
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
    flags: U32,
    reserved: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawChunk {
    magic: [u8; 4],
    length: U32,
    generation: U32,
    frame_count: U32,
    counter: U64,
    live_from: U64,
    durable_through: U64,
    reserved: U32,
    crc: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawFrame {
    kind: u8,
    flags: u8,
    reserved: [u8; 2],
    epoch: I32,
    incarnation: U64,
    segment: I64,
    position: U64,
    first: I64,
    next: I64,
    length: U32,
    truncations: U32,
    payload_crc: U32,
    crc: U32,
}

/// The size of a chunk's header, in bytes.
pub(super) const CHUNK_HEADER_SIZE: usize = size_of::<RawChunk>();

/// Returns the unpadded size of the head that starts with `bytes`.
pub(super) fn announced_size(bytes: &[u8]) -> Option<u64> {
    let (raw, _) = RawHead::read_from_prefix(bytes).ok()?;
    let is_ours = raw.magic == HEAD_MAGIC && raw.version.get() == 1;
    is_ours.then(|| head_size(ByteCount(raw.entry_count.get().into()).as_usize()))
}

/// Returns the unpadded size of a head with `entry_count` rows.
pub(super) fn head_size(entry_count: usize) -> u64 {
    ByteCount::from(size_of::<RawHead>() + entry_count * size_of::<RawEnd>()).0
}

/// Reads the head at the start of `bytes`.
pub(super) fn read_head(bytes: &[u8]) -> Result<Head, DecodeError> {
    let (raw, rest) = RawHead::read_from_prefix(bytes).map_err(|_| DecodeError::INVALID)?;
    let table = usize::try_from(raw.entry_count.get())
        .ok()
        .and_then(|count| rest.get(..count.checked_mul(size_of::<RawEnd>())?))
        .ok_or(DecodeError::INVALID)?;
    if raw.magic != HEAD_MAGIC || raw.version.get() != 1 || raw.crc != checksum(0, &raw, table) {
        return Err(DecodeError::INVALID);
    }
    let rows = table.as_chunks::<{ size_of::<RawEnd>() }>().0.iter();
    let ends = rows.map(|row| end(&RawEnd::read_from_bytes(row).ok()?));
    Ok(Head {
        sequence: Sequence {
            run: Run::of_version_1(raw.generation.get()),
            counter: raw.counter.get(),
        },
        live_from: raw.live_from.get(),
        ends: ends
            .collect::<Option<Vec<_>>>()
            .ok_or(DecodeError::INVALID)?,
        synced: Vec::new(),
    })
}

fn end(raw: &RawEnd) -> Option<LogEnd> {
    Some(LogEnd {
        start: Offset::new(raw.start.get())?,
        first_segment: Offset::new(raw.first_segment.get())?,
        segment: Offset::new(raw.segment.get())?,
        position: raw.position.get(),
        next: Offset::new(raw.next.get())?,
        epoch: LeaderEpoch::new(raw.epoch.get())?,
        epoch_start: Offset::new(raw.epoch_start.get())?,
        truncations: raw.truncations.get(),
        has_producers: raw.flags.get() & u32::from(FLAG_PRODUCERS) != 0,
        ..LogEnd::empty(Incarnation(raw.incarnation.get()))
    })
}

pub(super) fn read_chunk_header(run: Run, bytes: &[u8]) -> Option<ChunkHeader> {
    if !bytes.starts_with(&CHUNK_MAGIC) {
        return None;
    }
    let (raw, _) = RawChunk::read_from_prefix(bytes).ok()?;
    if raw.generation.get() != run.generation || raw.crc != checksum(0, &raw, &[]) {
        return None;
    }
    if usize::try_from(raw.length.get()).ok()? < CHUNK_HEADER_SIZE {
        return None;
    }
    Some(ChunkHeader {
        sequence: Sequence {
            run,
            counter: raw.counter.get(),
        },
        length: raw.length.get(),
        frame_count: raw.frame_count.get(),
        live_from: raw.live_from.get(),
        durable_through: raw.durable_through.get(),
    })
}

/// Reads the frame at the start of `bytes`, and returns it with its payload and the remaining
/// bytes.
pub(super) fn read_frame(sequence: Sequence, bytes: &[u8]) -> Option<(Frame, &[u8], &[u8])> {
    let (raw, rest) = RawFrame::read_from_prefix(bytes).ok()?;
    let length = usize::try_from(raw.length.get()).ok()?;
    let (payload, _) = rest.split_at_checked(length)?;
    let size = (size_of::<RawFrame>() + length).next_multiple_of(FRAME_ALIGNMENT);
    let (_, after) = bytes.split_at_checked(size)?;
    let is_whole = raw.crc == checksum(sequence.crc_seed(), &raw, &[])
        && raw.payload_crc.get() == crc32c::crc32c(payload);
    if !is_whole {
        return None;
    }
    let frame = Frame {
        incarnation: Incarnation(raw.incarnation.get()),
        entry: entry(&raw)?,
    };
    Some((frame, payload, after))
}

fn entry(raw: &RawFrame) -> Option<Entry> {
    let segment = Offset::new(raw.segment.get())?;
    let first = Offset::new(raw.first.get())?;
    let next = Offset::new(raw.next.get())?;
    let epoch = LeaderEpoch::new(raw.epoch.get())?;
    let position = raw.position.get();
    let entry = match raw.kind {
        1 if first < next && raw.length.get() > 0 => Entry::Data(Extent {
            segment,
            position,
            size: raw.length.get(),
            first,
            next,
            epoch,
            has_producers: raw.flags & FLAG_PRODUCERS != 0,
            has_transactions: false,
            has_gaps: false,
            was_unsynced: false,
            replicated_watermark: None,
        }),
        2 => Entry::Truncate {
            segment,
            position,
            next,
            epoch,
            // In version 1 the epoch started at the truncation point.
            epoch_start: next,
            truncations: raw.truncations.get(),
        },
        3 => Entry::Start { segment, first },
        4 => Entry::Epoch { epoch, first },
        _ => return None,
    };
    Some(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn head() -> Head {
        let mut end = LogEnd::empty(Incarnation(9));
        end.position = 77;
        end.next = offset(5);
        end.has_producers = true;
        Head {
            sequence: Sequence {
                run: Run::of_version_1(4),
                counter: 10,
            },
            live_from: 8,
            ends: vec![LogEnd::empty(Incarnation(1)), end],
            synced: Vec::new(),
        }
    }

    /// Flips each bit in turn, and returns the byte positions at which the result is still
    /// accepted.
    fn survivors(mut bytes: Vec<u8>, is_read: impl Fn(&[u8]) -> bool) -> Vec<usize> {
        let mut survivors = Vec::new();
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            if is_read(&bytes) {
                survivors.push(bit / 8);
            }
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        survivors
    }

    #[test]
    fn the_golden_head_is_read_and_every_flipped_bit_rejected() {
        let golden_bytes = crate::golden::of_earlier_release("journal_head_v1.bin");
        assert_eq!(read_head(&golden_bytes), Ok(head()));
        let used = golden_bytes[..208].to_vec();
        assert_eq!(survivors(used, |bytes| read_head(bytes).is_ok()), []);
        for length in 0..208 {
            assert_eq!(
                read_head(&golden_bytes[..length]),
                Err(DecodeError::INVALID)
            );
        }
    }

    #[test]
    fn the_golden_chunk_is_read_and_every_flipped_bit_rejected() {
        let run = Run::of_version_1(1);
        let golden_bytes = crate::golden::of_earlier_release("journal_chunk_v1.bin");
        let read = |bytes: &[u8]| {
            let header = read_chunk_header(run, bytes)?;
            let mut rest = bytes.get(CHUNK_HEADER_SIZE..header.length.try_into().ok()?)?;
            let mut entries = Vec::new();
            for _ in 0..header.frame_count {
                let (frame, payload, after) = read_frame(header.sequence, rest)?;
                assert_eq!(frame.incarnation, Incarnation(3));
                entries.push((frame.entry, payload.to_vec()));
                rest = after;
            }
            rest.is_empty().then_some(entries)
        };
        let epoch = LeaderEpoch::new(4).unwrap();
        let data = Extent {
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
            replicated_watermark: None,
        };
        let truncate = Entry::Truncate {
            segment: offset(100),
            position: 3_000,
            next: offset(119),
            epoch,
            epoch_start: offset(119),
            truncations: 2,
        };
        let (segment, first) = (offset(100), offset(110));
        let start = Entry::Start { segment, first };
        let first = offset(119);
        let wanted = vec![
            (Entry::Data(data), b"whole batches".to_vec()),
            (truncate, vec![]),
            (start, vec![]),
            (Entry::Epoch { epoch, first }, vec![]),
        ];
        assert_eq!(read(&golden_bytes), Some(wanted));
        // The padding between frames is not checked.
        let padding = 48 + 64 + 13..48 + 80;
        let survivors = survivors(golden_bytes, |bytes| read(bytes).is_some());
        assert!(survivors.iter().all(|byte| padding.contains(byte)));
    }
}
