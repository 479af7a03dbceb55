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
        let contains = |free: &Range<usize>| free.start <= range.start && range.end <= free.end;
        let Some(index) = self.0.iter().position(contains) else {
            return false;
        };
        let free = self.0.remove(index);
        for rest in [free.start..range.start, range.end..free.end] {
            if !rest.is_empty() {
                self.add(rest);
            }
        }
        true
    }
}

/// The state of one huge page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Page {
    Absent,
    /// Resident, and nothing was claimed from it since the last trim.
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
    states: Vec<Page>,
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
            states: vec![Page::Absent; size / page_size],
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
        if self.resident() + self.page_size > resident_max {
            return None;
        }
        let mut pages = self.states.iter_mut().enumerate();
        let (index, page) = pages.find(|(_, page)| **page == Page::Absent)?;
        let range = index * self.page_size..(index + 1) * self.page_size;
        if !populate(range.clone()) {
            self.skipped_growths = SKIPPED_GROWTHS;
            return None;
        }
        *page = Page::Busy;
        self.free.add(range);
        Some(())
    }

    /// Discards the free pages from which nothing was claimed since the last call.
    pub(crate) fn trim(&mut self, mut discard: impl FnMut(Range<usize>)) {
        self.collect();
        for (index, page) in self.states.iter_mut().enumerate() {
            let range = index * self.page_size..(index + 1) * self.page_size;
            match page {
                Page::Busy => *page = Page::Quiet,
                Page::Quiet if self.free.remove(&range) => {
                    discard(range);
                    *page = Page::Absent;
                }
                Page::Quiet | Page::Absent => {}
            }
        }
    }

    /// Returns the size of the resident pages, in bytes.
    pub(crate) fn resident(&self) -> usize {
        let resident = self.states.iter().filter(|page| **page != Page::Absent);
        resident.count() * self.page_size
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
        let mut discarded = Vec::new();
        pages.trim(|range| discarded.push(range.start / PAGE));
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
        assert_eq!(trimmed(&mut pages), [0, 2]);
        drop(second);
        assert_eq!(trimmed(&mut pages), [1]);
        assert_eq!(pages.free, FreeRanges::default());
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
                    Some(claim) => *claim = pages.claim(len, 6 * PAGE, |_| true),
                    None => pages.trim(drop),
                }
                pages.collect();
                let mut owners = [0; 8 * PAGE];
                let claimed = claims.iter().flatten().map(Claim::range);
                for byte in claimed.chain(pages.free.0.iter().cloned()).flatten() {
                    owners[byte] += 1;
                }
                for (byte, count) in owners.into_iter().enumerate() {
                    prop_assert_eq!(count, u8::from(pages.states[byte / PAGE] != Page::Absent));
                }
                prop_assert!(pages.free.0.is_sorted_by(|a, b| a.end < b.start));
                prop_assert!(pages.resident() <= 6 * PAGE);
            }
        }
    }
}
