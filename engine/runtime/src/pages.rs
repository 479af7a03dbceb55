//! The bookkeeping of the allocators for write buffers, which both backends share. It deals in
//! byte ranges and touches no memory.

use std::ops::Range;
use std::sync::mpsc::{self, Receiver, Sender};

/// After the kernel has refused a huge page, this many attempts to grow fail without asking again.
const SKIPPED_GROWTHS: u32 = 4_096;

/// The free ranges of a first-fit allocator. They are sorted and never adjacent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FreeRanges(Vec<Range<usize>>);

impl FreeRanges {
    /// Removes `len` bytes from the first range that is long enough.
    pub(crate) fn take(&mut self, len: usize) -> Option<Range<usize>> {
        let index = self.0.iter().position(|range| range.len() >= len)?;
        let range = self.0.get_mut(index)?;
        let taken = range.start..range.start + len;
        range.start = taken.end;
        if range.start == range.end {
            self.0.remove(index);
        }
        Some(taken)
    }

    /// Adds a range, no part of which may be free already.
    pub(crate) fn add(&mut self, mut range: Range<usize>) {
        let free = &mut self.0;
        let index = free.partition_point(|other| other.start < range.start);
        if let Some(next) = free.get(index) {
            assert!(range.end <= next.start);
            if next.start == range.end {
                range.end = free.remove(index).end;
            }
        }
        match index.checked_sub(1).and_then(|before| free.get_mut(before)) {
            Some(before) if before.end >= range.start => {
                assert_eq!(before.end, range.start);
                before.end = range.end;
            }
            _ => free.insert(index, range),
        }
    }

    /// Removes a range if all of it is free, and returns whether it was.
    fn remove(&mut self, range: &Range<usize>) -> bool {
        let index = self.0.partition_point(|free| free.end < range.end);
        if (self.0.get(index)).is_none_or(|free| free.start > range.start) {
            return false;
        }
        let free = self.0.remove(index);
        for rest in [free.start..range.start, range.end..free.end] {
            if !rest.is_empty() {
                self.add(rest);
            }
        }
        true
    }

    /// Iterates over the starts of the aligned ranges of `len` bytes that are free, highest first.
    fn aligned(&self, len: usize) -> impl Iterator<Item = usize> {
        let indexes = move |free: &Range<usize>| (free.start.div_ceil(len)..free.end / len).rev();
        (self.0.iter().rev().flat_map(indexes)).map(move |index| index * len)
    }
}

/// The free pages that may go back to the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discard {
    AnyFree,
    /// Those that have not been used since [`crate::PagePool::mark_quiet`].
    Quiet,
}

/// The state of one huge page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Page {
    Absent,
    /// Resident, and nothing was claimed from it in this interval.
    Quiet,
    Busy,
}

/// The huge pages of one pool, which become resident on demand.
///
/// 1. Every byte of a resident page is free, or belongs to exactly one [`Claim`], or is on its way
///    back from a dropped one.
/// 2. No byte of an absent page is free or claimed.
#[derive(Debug)]
pub(crate) struct Pages {
    page_size: usize,
    /// The pages up to the highest one that has been resident.
    states: Vec<Page>,
    count_max: usize,
    resident: usize,
    free: FreeRanges,
    claimed: usize,
    skipped_growths: u32,
    /// Claims come back through a channel, because any shard may drop the last reference to a batch.
    returns: Sender<Range<usize>>,
    returned: Receiver<Range<usize>>,
}

/// The exclusive right to a range of a pool, until it is dropped on any thread.
#[derive(Debug)]
pub(crate) struct Claim {
    range: Range<usize>,
    returns: Sender<Range<usize>>,
}

impl Claim {
    pub(crate) fn range(&self) -> Range<usize> {
        self.range.clone()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let _pool_is_gone = self.returns.send(self.range()).is_err();
    }
}

impl Pages {
    /// Describes as many absent pages as fit into `size` bytes.
    pub(crate) fn new(page_size: usize, size: usize) -> Self {
        let (returns, returned) = mpsc::channel();
        Self {
            page_size,
            states: Vec::new(),
            count_max: size / page_size,
            resident: 0,
            free: FreeRanges::default(),
            claimed: 0,
            skipped_growths: 0,
            returns,
            returned,
        }
    }

    /// Claims `len` bytes at the lowest address, which keeps the higher pages free. Adds pages up to
    /// `resident_max` bytes if necessary, for which `populate` must find a huge page.
    pub(crate) fn claim(
        &mut self,
        len: usize,
        resident_max: usize,
        mut populate: impl FnMut(Range<usize>) -> bool,
    ) -> Option<Claim> {
        self.collect();
        let range = loop {
            if let Some(range) = self.free.take(len) {
                break range;
            }
            self.grow(resident_max, &mut populate)?;
        };
        let touched = range.start / self.page_size..range.end.div_ceil(self.page_size);
        let touched = self.states.get_mut(touched);
        touched.expect("free bytes are in a page").fill(Page::Busy);
        self.claimed += len;
        let returns = self.returns.clone();
        Some(Claim { range, returns })
    }

    fn grow(
        &mut self,
        resident_max: usize,
        populate: impl FnOnce(Range<usize>) -> bool,
    ) -> Option<()> {
        if self.skipped_growths > 0 {
            self.skipped_growths -= 1;
            return None;
        }
        let range = self.first_absent(resident_max)?;
        if !populate(range.clone()) {
            self.skipped_growths = SKIPPED_GROWTHS;
            return None;
        }
        self.set_resident(&range, true);
        self.free.add(range);
        Some(())
    }

    /// Claims an absent page, if that stays within `resident_max`. It counts as resident, so the
    /// caller must touch it.
    pub(crate) fn claim_absent(&mut self, resident_max: usize) -> Option<Claim> {
        let range = self.first_absent(resident_max)?;
        self.set_resident(&range, true);
        self.claimed += range.len();
        let returns = self.returns.clone();
        Some(Claim { range, returns })
    }

    pub(crate) fn first_absent(&self, resident_max: usize) -> Option<Range<usize>> {
        if self.resident + self.page_size > resident_max {
            return None;
        }
        let has_hole = self.resident < self.states.len() * self.page_size;
        let absent = has_hole.then(|| self.states.iter().position(|page| *page == Page::Absent));
        let absent = absent.flatten();
        let index = absent.unwrap_or(self.states.len());
        (index < self.count_max).then(|| index * self.page_size..(index + 1) * self.page_size)
    }

    fn set_resident(&mut self, page: &Range<usize>, is_resident: bool) {
        let index = page.start / self.page_size;
        if index == self.states.len() {
            self.states.push(Page::Absent);
        }
        (self.states[index], self.resident) = if is_resident {
            (Page::Busy, self.resident + self.page_size)
        } else {
            (Page::Absent, self.resident - self.page_size)
        };
    }

    /// Begins a new interval for [`Self::discard`].
    pub(crate) fn mark_quiet(&mut self) {
        for page in self.states.iter_mut().filter(|page| **page == Page::Busy) {
            *page = Page::Quiet;
        }
    }

    /// Makes one free page absent, and returns it for the caller to discard.
    pub(crate) fn discard(&mut self, which: Discard) -> Option<Range<usize>> {
        self.collect();
        let size = self.page_size;
        let is_wanted = |start: &usize| {
            which == Discard::AnyFree || self.states.get(start / size) == Some(&Page::Quiet)
        };
        let start = self.free.aligned(size).find(is_wanted)?;
        let page = start..start + size;
        self.free.remove(&page);
        self.set_resident(&page, false);
        Some(page)
    }

    /// Returns the size of the resident pages, in bytes.
    pub(crate) fn resident(&self) -> usize {
        self.resident
    }

    /// Returns the number of resident bytes that are not claimed.
    pub(crate) fn unclaimed(&mut self) -> usize {
        self.collect();
        self.resident() - self.claimed
    }

    fn collect(&mut self) {
        for range in self.returned.try_iter() {
            self.claimed -= range.len();
            self.free.add(range);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PAGE: usize = 32;

    fn trimmed(pages: &mut Pages) -> Vec<usize> {
        let discarded = std::iter::from_fn(|| pages.discard(Discard::Quiet));
        let discarded = discarded.map(|range| range.start / PAGE).collect();
        pages.mark_quiet();
        discarded
    }

    #[test]
    fn a_pool_grows_to_its_limit_and_shrinks_around_what_is_claimed() {
        let mut pages = Pages::new(PAGE, 8 * PAGE);
        let mut claim = |len| pages.claim(len, 3 * PAGE, |_| true);
        let (first, second, third) = (claim(40), claim(8), claim(48));
        assert!(third.is_some() && claim(1).is_none());
        drop((first, third));
        assert_eq!((pages.resident(), pages.unclaimed()), (3 * PAGE, 88));
        assert_eq!(trimmed(&mut pages), [0_usize; 0]);
        assert_eq!(trimmed(&mut pages), [2, 0]);
        drop(second);
        assert_eq!(trimmed(&mut pages), [1]);
        assert_eq!(pages.free, FreeRanges::default());
    }

    #[test]
    fn a_page_that_is_touched_elsewhere_is_free_only_afterwards() {
        let mut pages = Pages::new(PAGE, 8 * PAGE);
        let new = pages.claim_absent(PAGE);
        assert!(new.is_some() && pages.claim_absent(PAGE).is_none());
        assert!(pages.claim(1, 0, |_| true).is_none());
        assert_eq!(pages.discard(Discard::AnyFree), None);
        drop(new);
        assert!(pages.claim(PAGE, 0, |_| true).is_some());
        assert_eq!(pages.discard(Discard::Quiet), None);
        assert_eq!(pages.discard(Discard::AnyFree), Some(0..PAGE));
    }

    #[test]
    fn a_refused_huge_page_is_rarely_requested_again() {
        let (mut pages, mut requests) = (Pages::new(PAGE, 8 * PAGE), 0);
        for _ in 0..2 * SKIPPED_GROWTHS {
            let refuse = |_| {
                requests += 1;
                false
            };
            assert!(pages.claim(1, usize::MAX, refuse).is_none());
        }
        assert_eq!((requests, pages.resident()), (2, 0));
    }

    proptest! {
        #[test]
        fn every_resident_byte_has_one_owner(
            steps in prop::collection::vec((0_usize..10, 1_usize..50), 1..200),
        ) {
            let mut pages = Pages::new(PAGE, 8 * PAGE);
            let mut claims: Vec<Option<Claim>> = (0..8).map(|_| None).collect();
            for (slot, len) in steps {
                match claims.get_mut(slot) {
                    Some(claim @ Some(_)) => *claim = None,
                    Some(claim) if len % 7 == 0 => *claim = pages.claim_absent(6 * PAGE),
                    Some(claim) => *claim = pages.claim(len, 6 * PAGE, |_| true),
                    None if len % 2 == 0 => drop(pages.discard(Discard::AnyFree)),
                    None => drop(trimmed(&mut pages)),
                }
                pages.collect();
                let mut owners = [0; 8 * PAGE];
                let claimed = claims.iter().flatten().map(Claim::range);
                for byte in claimed.chain(pages.free.0.iter().cloned()).flatten() {
                    owners[byte] += 1;
                }
                for (byte, count) in owners.into_iter().enumerate() {
                    let page = pages.states.get(byte / PAGE);
                    prop_assert_eq!(count, u8::from(page.is_some_and(|it| *it != Page::Absent)));
                }
                prop_assert!(pages.free.0.is_sorted_by(|a, b| a.end < b.start));
                prop_assert!(pages.resident() <= 6 * PAGE);
            }
        }
    }
}
