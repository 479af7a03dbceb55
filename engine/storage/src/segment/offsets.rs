//! Checks base offsets against the index. In a log with gaps, a damaged one can still fit between
//! its neighbors, and a batch's checksum does not cover it.

use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use record::{BATCH_HEADER_SIZE, BatchHeader};
use runtime::File;
use types::{ByteCount, Offset};

use super::continuity::Continuity;
use crate::disk::read_prefix;
use crate::index::{Around, Entry, Span};
use crate::mutants::{self, Mutant};

/// The read size for headers that the caller does not have. It covers a default index interval.
const PIECE_SIZE: usize = 8 * 1024;

pub(super) type Lookup<'a> = Pin<Box<dyn Future<Output = io::Result<Around>> + 'a>>;

/// The index of a segment.
pub(crate) trait KnownOffsets {
    /// Returns the last entry at or below a position, and the one after it.
    fn entries_around(&self, position: u64) -> Lookup<'_>;

    /// Lists the segment's batches below a position that have not reached its file.
    fn unwritten_below(&self, position: u64) -> Vec<Located>;
}

impl KnownOffsets for &[Entry] {
    fn entries_around(&self, position: u64) -> Lookup<'_> {
        let around = Around::of(self, |entry| entry.position <= position);
        Box::pin(std::future::ready(Ok(around)))
    }

    fn unwritten_below(&self, _position: u64) -> Vec<Located> {
        Vec::new()
    }
}

/// The place of a batch in its segment, and its base offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Located {
    pub(super) position: u64,
    pub(super) size: u64,
    pub(super) first: Offset,
}

/// Checks the batches of one segment. In order, that costs one lookup per index entry.
pub(super) struct OffsetCheck<'a> {
    file: &'a File,
    index: &'a dyn KnownOffsets,
    current: RefCell<Interval>,
}

/// The batches from one index entry to the next.
#[derive(Default)]
struct Interval {
    positions: Range<u64>,
    entry: Option<Entry>,
    verdict: Verdict,
}

/// The index's description of the batches after an entry.
#[derive(Default)]
enum Verdict {
    /// There is no checksum, or other damage hides some of the batches that it covers.
    #[default]
    Unknown,
    Confirmed(Vec<Located>),
    /// Any of them may be the damaged one.
    Refuted,
}

impl<'a> OffsetCheck<'a> {
    /// Returns `None` for a log without gaps, where each offset follows from the one before it.
    pub(super) fn new(
        file: &'a File,
        index: &'a dyn KnownOffsets,
        continuity: Continuity,
    ) -> Option<Self> {
        let is_needed =
            continuity != Continuity::Gapless && !mutants::is_on(Mutant::MovedOffsetAccepted);
        is_needed.then(|| Self {
            file,
            index,
            current: RefCell::default(),
        })
    }

    /// Returns whether the index contradicts the batch at `position`. `held` has its header, and
    /// any following bytes of the segment.
    pub(super) async fn refutes(&self, position: u64, held: &[u8]) -> io::Result<bool> {
        let is_loaded = self.current.borrow().positions.contains(&position);
        if !is_loaded {
            let interval = Box::pin(self.load(position, held)).await?;
            self.current.replace(interval);
        }
        let Ok(header) = BatchHeader::read(held) else {
            return Ok(true);
        };
        let first = header.base_offset();
        let current = self.current.borrow();
        if let Some(entry) = current.entry.filter(|it| it.position == position) {
            return Ok(entry.offset != first || Some(entry.epoch) != header.leader_epoch());
        }
        Ok(match &current.verdict {
            Verdict::Unknown => false,
            // The checksum may have been compared with another read of the header.
            Verdict::Confirmed(batches) => {
                let found =
                    batches.binary_search_by_key(&(position, first), |it| (it.position, it.first));
                found.is_err()
            }
            Verdict::Refuted => true,
        })
    }

    /// Returns whether the checksum did not match around the last batch checked.
    pub(super) fn is_span_refuted(&self) -> bool {
        matches!(self.current.borrow().verdict, Verdict::Refuted)
    }

    async fn load(&self, position: u64, held: &[u8]) -> io::Result<Interval> {
        let Around { last, next } = self.index.entries_around(position).await?;
        let positions = last.map_or(0, |it| it.position)..next.map_or(u64::MAX, |it| it.position);
        let verdict = match next.filter(|it| it.span != Span::EMPTY) {
            Some(next) => self.compare(positions.start, &next, position, held).await?,
            None => Verdict::Unknown,
        };
        Ok(Interval {
            positions,
            entry: last,
            verdict,
        })
    }

    /// Follows the headers from the entry at `position` to the `next` one.
    async fn compare(
        &self,
        mut position: u64,
        next: &Entry,
        held_at: u64,
        held: &[u8],
    ) -> io::Result<Verdict> {
        let unwritten = self.index.unwritten_below(next.position);
        let mut piece = Bytes::new();
        let mut piece_at = 0;
        let mut batches = Vec::new();
        for _ in 0..=next.span.count() {
            if position >= next.position {
                return Ok(Verdict::Unknown);
            }
            let in_tail = unwritten.iter().find(|it| it.position == position).copied();
            let mut found = in_tail
                .or_else(|| locate(position, held_at, held))
                .or_else(|| locate(position, piece_at, &piece));
            if found.is_none() {
                piece = read_prefix(self.file, position, PIECE_SIZE)
                    .await?
                    .into_bytes();
                piece_at = position;
                found = locate(position, piece_at, &piece);
            }
            let Some(batch) = found else {
                return Ok(Verdict::Unknown);
            };
            batches.push(batch);
            position += batch.size;
        }
        let offsets = batches.iter().skip(1).map(|it| it.first);
        let span = offsets.fold(Span::EMPTY, Span::with);
        Ok(if position != next.position {
            Verdict::Unknown
        } else if span == next.span {
            Verdict::Confirmed(batches)
        } else {
            Verdict::Refuted
        })
    }
}

/// Reads the header at `position` from bytes that begin at `start`, if they have it.
fn locate(position: u64, start: u64, bytes: &[u8]) -> Option<Located> {
    let skipped = ByteCount(position.checked_sub(start)?).as_usize();
    let header = BatchHeader::read(bytes.get(skipped..skipped + BATCH_HEADER_SIZE)?).ok()?;
    Some(Located {
        position,
        size: ByteCount::from(header.total_size()).0,
        first: header.base_offset(),
    })
}
