//! What is known of the bytes of a file that its owner has checked.
//!
//! A check holds for one copy of the bytes. [`Trusted`] names the pages of the page cache that are
//! that copy, and [`Checksums`] recognize the bytes if they must be read from the disk again.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use types::ByteCount;

use crate::ranges::Ranges;

/// No checksum covers bytes on both sides of a multiple of this position.
pub(crate) const PIECE_SIZE: u64 = 64 * 1024;

/// A read that more withdrawals than this have overtaken is not trusted.
const WITHDRAWALS_MAX: usize = 64;

type Checksum = fn(&[u8]) -> u32;

/// Whether a read may use the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caching {
    Never,
    /// The range is read into the cache unless it is there, so that later readers find it.
    Always,
}

/// Bytes of a file that have yet to be checked.
#[derive(Debug)]
pub struct Unchecked {
    pub bytes: Bytes,
    pub(crate) position: u64,
    /// The file's generation of trust before the read, if the bytes are those of the page cache.
    pub(crate) cached_in: Option<u64>,
}

impl Unchecked {
    /// Wraps bytes that were read with direct I/O.
    pub fn direct(bytes: Bytes, position: u64) -> Self {
        Self {
            bytes,
            position,
            cached_in: None,
        }
    }

    pub fn is_cached(&self) -> bool {
        self.cached_in.is_some()
    }

    /// Describes the bytes for [`crate::File::trust`], at the cost of a pass over them.
    pub fn digest(&self, checksum: fn(&[u8]) -> u32) -> Digest {
        let mut pieces = Vec::new();
        let mut start = self.position;
        let mut rest = &self.bytes[..];
        while !rest.is_empty() {
            let room = ByteCount(PIECE_SIZE - start % PIECE_SIZE).as_usize();
            let (bytes, after) = rest.split_at(room.min(rest.len()));
            let end = start + ByteCount::of(bytes).0;
            pieces.push(Piece {
                start,
                end,
                sum: checksum(bytes),
                checksum,
            });
            (start, rest) = (end, after);
        }
        Digest {
            range: self.position..start,
            cached_in: self.cached_in,
            pieces,
        }
    }
}

/// The checksums of the bytes of one read.
#[derive(Debug)]
pub struct Digest {
    range: Range<u64>,
    cached_in: Option<u64>,
    pieces: Vec<Piece>,
}

impl Digest {
    /// Returns the number of checksums that the file keeps once it trusts the bytes.
    pub fn kept_count(&self) -> usize {
        self.cached_in.map_or(0, |_| self.pieces.len())
    }
}

#[derive(Clone, Copy, Debug)]
struct Piece {
    start: u64,
    end: u64,
    sum: u32,
    checksum: Checksum,
}

/// The checksums of checked bytes by their start. Pieces may overlap, and none is ever removed.
#[derive(Debug, Default)]
pub(crate) struct Checksums(Mutex<BTreeMap<u64, Piece>>);

impl Checksums {
    pub(crate) fn add(&self, digest: &Digest) {
        let mut pieces = lock(&self.0);
        for &piece in &digest.pieces {
            let known = pieces.entry(piece.start).or_insert(piece);
            if known.end <= piece.end {
                *known = piece;
            }
        }
    }

    fn containing(&self, position: u64) -> Option<Piece> {
        let pieces = lock(&self.0);
        let mut near = pieces.range(position - position % PIECE_SIZE..=position);
        near.rfind(|(_, it)| position < it.end).map(|(_, &it)| it)
    }
}

/// A read of checked bytes that are no longer in memory, widened to whole pieces.
#[derive(Debug)]
pub(crate) struct Reread {
    wanted: Range<u64>,
    whole: Range<u64>,
    pieces: Vec<Piece>,
}

impl Reread {
    /// Plans a read, which accepts any bytes if there are no checksums at all. Fails if a part of
    /// the range was never checked.
    pub(crate) fn of(checksums: Option<&Checksums>, wanted: Range<u64>) -> io::Result<Self> {
        let mut whole = wanted.clone();
        let mut pieces = Vec::new();
        let mut next = wanted.start;
        while let Some(checksums) = checksums.filter(|_| next < wanted.end) {
            let piece = checksums.containing(next);
            let piece = piece.ok_or(io::ErrorKind::InvalidInput)?;
            whole = whole.start.min(piece.start)..whole.end.max(piece.end);
            next = piece.end;
            pieces.push(piece);
        }
        Ok(Self {
            wanted,
            whole,
            pieces,
        })
    }

    pub(crate) fn position(&self) -> u64 {
        self.whole.start
    }

    pub(crate) fn size(&self) -> usize {
        self.index(self.whole.end)
    }

    /// Returns the place of the wanted bytes within those that were read.
    ///
    /// Fails with `UnexpectedEof` if some are missing, and with `InvalidData` if they have changed.
    pub(crate) fn verify(&self, bytes: &[u8]) -> io::Result<Range<usize>> {
        if bytes.len() < self.size() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for piece in &self.pieces {
            let part = bytes.get(self.index(piece.start)..self.index(piece.end));
            if part.map(piece.checksum) != Some(piece.sum) {
                let text = "a file has changed since it was checked";
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
        }
        Ok(self.index(self.wanted.start)..self.index(self.wanted.end))
    }

    fn index(&self, position: u64) -> usize {
        ByteCount(position - self.whole.start).as_usize()
    }
}

/// The ranges of a file whose pages, if they are still in the page cache, have been checked there.
///
/// Whoever reads a range into the page cache must withdraw it first.
#[derive(Debug, Default)]
pub(crate) struct Trusted(Mutex<TrustState>);

#[derive(Debug, Default)]
struct TrustState {
    ranges: Ranges,
    /// The number of withdrawals, none of which an earlier read may undo.
    generation: u64,
    /// The latest withdrawals, newest first. Read-ahead causes them while a read is being checked.
    withdrawn: VecDeque<Range<u64>>,
}

impl TrustState {
    /// Returns whether no part of a range has been withdrawn since a generation.
    fn is_untouched(&self, range: &Range<u64>, since: u64) -> bool {
        let count = ByteCount(self.generation - since).as_usize();
        let is_apart = |other: &Range<u64>| other.end <= range.start || range.end <= other.start;
        count <= self.withdrawn.len() && self.withdrawn.iter().take(count).all(is_apart)
    }
}

impl Trusted {
    pub(crate) fn generation(&self) -> u64 {
        lock(&self.0).generation
    }

    /// Trusts a read if it was from the page cache and is still current. Returns whether it was.
    pub(crate) fn add(&self, digest: &Digest) -> bool {
        let mut state = lock(&self.0);
        let is_current = (digest.cached_in).is_some_and(|it| state.is_untouched(&digest.range, it));
        if is_current {
            state.ranges.add(digest.range.start, digest.range.end);
        }
        is_current
    }

    pub(crate) fn withdraw(&self, range: Range<u64>) {
        let mut state = lock(&self.0);
        state.generation += 1;
        state.ranges.remove(range.start, range.end);
        state.withdrawn.truncate(WITHDRAWALS_MAX - 1);
        state.withdrawn.push_front(range);
    }

    /// Returns the end of the range that contains `position`, or `position` if there is none.
    pub(crate) fn end_from(&self, position: u64) -> u64 {
        lock(&self.0).ranges.end_from(position)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_trusted_unless_its_range_may_have_been_withdrawn_meanwhile() {
        let is_trusted = |withdrawn: Range<u64>, count: usize| {
            let trusted = Trusted::default();
            trusted.withdraw(0..u64::MAX);
            let read = Unchecked {
                bytes: Bytes::from_static(&[0; 10]),
                position: 10,
                cached_in: Some(trusted.generation()),
            };
            trusted.withdraw(withdrawn);
            (1..count).for_each(|_| trusted.withdraw(90..99));
            trusted.add(&read.digest(|_| 0))
        };
        assert!(is_trusted(0..10, 1) && is_trusted(20..30, WITHDRAWALS_MAX));
        assert!(!is_trusted(0..11, 1) && !is_trusted(19..30, WITHDRAWALS_MAX));
        assert!(!is_trusted(0..11, WITHDRAWALS_MAX + 1));
    }
}
