//! The defects of the medium under one file: flipped bits and unreadable sectors.
//!
//! They lie on top of the file's content, so they make nothing durable and outlast every crash.
//! Like a real disk that remaps a sector, the file loses them where it is written or truncated.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use types::ByteCount;

const SECTOR_SIZE: u64 = 512;

#[derive(Debug, Default)]
pub(crate) struct Defects {
    /// The bits that are flipped in the byte at each position.
    flipped: BTreeMap<u64, u8>,
    /// The first position of each unreadable sector.
    unreadable: BTreeSet<u64>,
}

impl Defects {
    pub(crate) fn flip(&mut self, position: u64, mask: u8) {
        *self.flipped.entry(position).or_default() ^= mask;
        self.flipped.retain(|_, mask| *mask != 0);
    }

    pub(crate) fn make_unreadable(&mut self, range: Range<u64>) {
        let sectors = range.start / SECTOR_SIZE..range.end.div_ceil(SECTOR_SIZE);
        self.unreadable.extend(sectors.map(|it| it * SECTOR_SIZE));
    }

    pub(crate) fn make_readable(&mut self) {
        self.unreadable.clear();
    }

    pub(crate) fn is_readable(&self, range: Range<u64>) -> bool {
        let start = range.start - range.start % SECTOR_SIZE;
        range.is_empty() || self.unreadable.range(start..range.end).next().is_none()
    }

    pub(crate) fn affects(&self, range: Range<u64>) -> bool {
        self.flipped.range(range.clone()).next().is_some() || !self.is_readable(range)
    }

    /// Flips the bits in bytes that were read at `position`.
    pub(crate) fn apply(&self, position: u64, bytes: &mut [u8]) {
        let end = position + ByteCount::of(bytes).0;
        for (at, mask) in self.flipped.range(position..end) {
            bytes[ByteCount(at - position).as_usize()] ^= mask;
        }
    }

    /// Removes the defects that begin in a range, which has been written or truncated.
    pub(crate) fn clear(&mut self, range: Range<u64>) {
        self.flipped.retain(|at, _| !range.contains(at));
        self.unreadable.retain(|at| !range.contains(at));
    }

    /// Returns the position of the first defect.
    pub(crate) fn first(&self) -> Option<u64> {
        self.flipped.keys().chain(&self.unreadable).copied().min()
    }
}
