//! Aligns large runs in a chunk, so that the journal can be written from the memory of the tail.
//!
//! A pooled batch has the alignment of its position in the segment, which can be any byte. A payload
//! in the journal starts at a multiple of 8. So the frame of a run is split where the segment's next
//! block begins, and padding moves the second part to a block of the journal:
//!
//! ```text
//!   | header | first bytes | header | zeros | header || whole blocks ... || last bytes | ...
//!   '------ data ----------'--- padding ----'-------------- data ----------------------'
//! ```
//!
//! Replay needs no rule for this. It accepts a chunk only as a whole, joins adjacent data frames, and
//! skips the frames of logs that do not exist.

use std::collections::VecDeque;

use bytes::Bytes;
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount, Incarnation};

use super::draft::{Draft, Payload};
use crate::format::{Entry, Extent, Frame, frame_size};
use crate::state::take_front;

/// The log of a padding frame. No release allocates it, or takes it for an unknown log, because the
/// ranges of unused incarnations exclude their end. The controller's placeholder of the same value
/// is replaced before it is stored.
pub(crate) const NO_LOG: Incarnation = Incarnation(u64::MAX);

/// The most that aligning one run adds to a chunk: a header, rounding, and the longest padding.
const OVERHEAD_MAX: usize = 2 * frame_size(1) + 4096;

static ZEROS: [u8; OVERHEAD_MAX] = [0; _];

/// Where a chunk's frames go.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// The distance of the first frame from the start of a block.
    pub(super) start: usize,
    /// The bytes that are available for frames.
    pub(super) size: usize,
}

/// Aligns the runs with at least `pooled_min` bytes in the pool, as long as the chunk has room.
pub(super) fn align(drafts: Vec<Draft>, room: Room, pooled_min: usize) -> Vec<Draft> {
    let is_worth_it = |draft: &Draft| {
        let pooled = draft.payload.iter().filter(|piece| piece.is_pooled());
        pooled.map(|piece| piece.len()).sum::<usize>() >= pooled_min
    };
    if drafts.iter().any(is_worth_it) {
        align_where(drafts, room, is_worth_it)
    } else {
        drafts
    }
}

fn align_where(drafts: Vec<Draft>, room: Room, is_wanted: impl Fn(&Draft) -> bool) -> Vec<Draft> {
    let mut spare = room.size - drafts.iter().map(Draft::size).sum::<usize>();
    let mut aligned = Vec::with_capacity(3 * drafts.len());
    let mut position = room.start;
    for draft in drafts {
        let (count, size) = (aligned.len(), draft.size());
        match draft.frame.entry {
            Entry::Data(extent) if spare >= OVERHEAD_MAX && is_wanted(&draft) => {
                aligned.extend(split(draft, extent, position).into_iter().flatten());
            }
            _ => aligned.push(draft),
        }
        let added: usize = aligned.iter().skip(count).map(Draft::size).sum();
        position += added;
        spare -= added - size;
    }
    aligned
}

/// Returns the frames that replace a data frame at `position`.
fn split(mut draft: Draft, extent: Extent, position: usize) -> [Option<Draft>; 3] {
    let boundary = block_ceil(extent.position);
    if boundary + BLOCK_SIZE > extent.end() {
        return [Some(draft), None, None];
    }
    let size = ByteCount(boundary - extent.position).as_usize();
    let first = (size > 0).then(|| {
        let mut rest: VecDeque<_> = std::mem::take(&mut draft.payload).into_iter().collect();
        let payload = take_front(&mut rest, size).into_iter().collect();
        draft.payload.extend(rest);
        data(draft.frame.incarnation, extent, payload)
    });
    if let Some(first) = &first {
        let rest = draft.payload_size() - size;
        // Addition and subtraction are the same for CRCs, so this removes the first bytes.
        draft.crc = record::crc_combine(first.crc, draft.crc, rest);
        draft.frame.entry = Entry::Data(Extent {
            position: boundary,
            size: Extent::size_of(rest),
            ..extent
        });
    }
    let padding = padding(extent, position + first.as_ref().map_or(0, Draft::size));
    [first, padding, Some(draft)]
}

/// Returns the frame for `position` after which the next payload starts a block, if one is needed.
fn padding(extent: Extent, position: usize) -> Option<Draft> {
    let (header, block) = (frame_size(0), ByteCount(BLOCK_SIZE).as_usize());
    if (position + header).is_multiple_of(block) {
        return None;
    }
    // A data frame cannot be empty.
    let headers_end = position + 2 * header;
    let size = (headers_end + 1).next_multiple_of(block) - headers_end;
    let zeros = Bytes::from_static(&ZEROS).slice(..size);
    Some(data(NO_LOG, extent, Payload::from([zeros.into()])))
}

/// Returns a data frame with a short payload, and the other fields of `extent`.
pub(super) fn data(incarnation: Incarnation, extent: Extent, payload: Payload) -> Draft {
    let pieces = || payload.iter().map(|piece| &piece[..]);
    let size = Extent::size_of(pieces().map(<[u8]>::len).sum());
    let entry = Entry::Data(Extent { size, ..extent });
    Draft {
        frame: Frame { incarnation, entry },
        crc: pieces().fold(0, crc32c::crc32c_append),
        payload,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use types::{LeaderEpoch, Offset};

    use runtime::Piece;

    use super::*;
    use crate::format::{LogEnd, Run, Secret, Sequence, frame_padding};
    use crate::recovery::KnownLogs;

    /// Returns the frame of a run at `position` whose batches have these sizes.
    fn run(log: u64, position: u64, sizes: &[usize]) -> Draft {
        let extent = Extent {
            segment: Offset::new(5).unwrap(),
            position,
            size: 0,
            first: Offset::new(12).unwrap(),
            next: Offset::new(15).unwrap(),
            epoch: LeaderEpoch::new(3).unwrap(),
            has_producers: true,
            has_transactions: false,
            has_gaps: false,
            was_unsynced: false,
            replicated_watermark: Offset::new(11),
        };
        let batch = |&size: &usize| {
            let bytes: Bytes = (1..=251).cycle().skip(size % 251).take(size).collect();
            Piece::from(bytes)
        };
        data(Incarnation(log), extent, sizes.iter().map(batch).collect())
    }

    fn bytes_of(draft: &Draft) -> Vec<u8> {
        let pieces: Vec<&[u8]> = draft.payload.iter().map(|piece| &piece[..]).collect();
        pieces.concat()
    }

    /// Returns what a replay of the frames makes of a log: its end, its position and its bytes.
    fn replayed(drafts: &[Draft], log: u64) -> (LogEnd, Option<u64>, Vec<u8>) {
        let (mut end, mut start, mut bytes) = (LogEnd::empty(Incarnation(log)), None, Vec::new());
        for draft in drafts.iter().filter(|it| it.frame.incarnation.0 == log) {
            let Entry::Data(extent) = draft.frame.entry else {
                unreachable!("these are data frames");
            };
            let start = *start.get_or_insert(extent.position);
            assert_eq!(extent.position, start + ByteCount::of(&bytes).0);
            end.apply(&draft.frame.entry);
            bytes.extend(bytes_of(draft));
        }
        (end, start, bytes)
    }

    #[test]
    fn replay_skips_padding_whatever_the_metadata_has_allocated() {
        let known = KnownLogs::new([], vec![Incarnation(0)..Incarnation(u64::MAX)]);
        assert_eq!(known.find(NO_LOG), None);
    }

    /// Releases that write no such frames replay these, so their encoding must not change.
    #[test]
    fn the_golden_aligned_run_is_read() {
        let sequence = Sequence {
            run: Run {
                generation: 1,
                secret: Some(Secret(*b"never told anyon")),
            },
            counter: 5,
        };
        let draft = || vec![run(7, 4_001, &[4_200])];
        let (start, size) = (3_600, 16_384);
        let mut written = Vec::new();
        for draft in align_where(draft(), Room { start, size }, |_| true) {
            let size = draft.payload_size();
            written.extend(draft.frame.header(sequence.crc_seed(), size, draft.crc));
            written.extend([&bytes_of(&draft), frame_padding(size)].concat());
        }
        let golden_bytes = crate::golden::golden("journal_aligned_run_v2.bin", &written);
        let (mut rest, mut read) = (&golden_bytes[..], Vec::new());
        while !rest.is_empty() {
            let (frame, payload, after) = Frame::read(sequence, rest).unwrap();
            let payload = Payload::from([Bytes::copy_from_slice(payload).into()]);
            let crc = 0;
            read.push(Draft {
                frame,
                payload,
                crc,
            });
            rest = after;
        }
        let logs: Vec<u64> = read.iter().map(|it| it.frame.incarnation.0).collect();
        assert_eq!(logs, [7, u64::MAX, 7]);
        assert_eq!(replayed(&read, 7), replayed(&draft(), 7));
    }

    #[test]
    fn every_position_is_padded_to_a_block_within_the_overhead() {
        for start in (0..4096).step_by(8) {
            for position in [0, 1, 4_088, 4_095] {
                let draft = run(0, position, &[8_192]);
                let size = draft.size() + OVERHEAD_MAX;
                let aligned = align_where(vec![draft], Room { start, size }, |_| true);
                let used: usize = aligned.iter().map(Draft::size).sum();
                let last = aligned.last().unwrap();
                assert!(used <= size);
                assert_eq!((start + used - last.size() + frame_size(0)) % 4096, 0);
                assert!(matches!(last.frame.entry, Entry::Data(it) if it.position % 4096 == 0));
            }
        }
    }

    proptest! {
        #[test]
        fn aligned_frames_fit_and_replay_like_the_original_ones(
            runs in prop::collection::vec(
                (0_u64..9_000, prop::collection::vec(1_usize..7_000, 1..4)),
                1..4,
            ),
            start in 0_usize..512,
            spare in 0_usize..15_000,
        ) {
            let drafts = || -> Vec<Draft> {
                let runs = (0..).zip(&runs);
                runs.map(|(log, (position, sizes))| run(log, *position, sizes)).collect()
            };
            let size = drafts().iter().map(Draft::size).sum::<usize>() + spare;
            let aligned = align_where(drafts(), Room { start: 8 * start, size }, |_| true);
            prop_assert!(aligned.iter().map(Draft::size).sum::<usize>() <= size);
            for draft in &aligned {
                let bytes = bytes_of(draft);
                prop_assert!(!bytes.is_empty());
                prop_assert_eq!(draft.crc, crc32c::crc32c(&bytes));
            }
            for log in 0..3 {
                prop_assert_eq!(replayed(&aligned, log), replayed(&drafts(), log));
            }
        }
    }
}
