//! Decides where in a spool the next write goes.
//!
//! Linux writes every dirty page to the disk twice a minute, however often it was overwritten. So the lowest
//! free space is always used first, and a spool touches little more than it holds.
//!
//! Old records would stay wherever the later ones do not reach. So the areas with records are retired from
//! time to time, and are used again only after they have been erased.

use std::ops::Range;

use types::{BLOCK_SIZE, ByteCount};

/// Space is reused in areas of this size. They follow the file's header, which has one block.
const AREA_SIZE: u64 = 64 * 1024;

/// The most areas that are erased at once, because appends wait meanwhile.
const ERASED_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    Zeros,
    Records,
    Retired,
}

#[derive(Debug)]
pub(crate) struct Areas {
    /// The number of records that need each area.
    users: Vec<u32>,
    contents: Vec<Content>,
    retired_count: usize,
    count_max: usize,
    /// The end of the last write, if the next one may follow it.
    position: Option<u64>,
}

fn areas_of(range: &Range<u64>) -> Range<usize> {
    let index = |count: u64| ByteCount(count).as_usize();
    let (start, end) = (range.start - BLOCK_SIZE, range.end - BLOCK_SIZE);
    index(start / AREA_SIZE)..index(end.div_ceil(AREA_SIZE))
}

impl Areas {
    pub(crate) fn new(size_max: u64) -> Self {
        Self {
            users: Vec::new(),
            contents: Vec::new(),
            retired_count: 0,
            count_max: ByteCount(size_max / AREA_SIZE).as_usize(),
            position: None,
        }
    }

    /// Returns the position for `size` bytes: the end of the last write, or the start of an area.
    pub(crate) fn find(&self, size: u64) -> Option<u64> {
        let following = self.position.filter(|&at| {
            let added = areas_of(&(at - 1..at)).end..areas_of(&(at..at + size)).end;
            self.are_free(added)
        });
        let fits_area = |&at: &u64| areas_of(&(at - 1..at + size)).len() == 1;
        following.filter(fits_area).or_else(|| {
            let count = ByteCount(size.div_ceil(AREA_SIZE)).as_usize();
            let first = (0..=self.users.len().max(self.contents.len()))
                .find(|&it| self.are_free(it..it + count));
            let lowest = first.map(|it| BLOCK_SIZE + ByteCount::from(it).0 * AREA_SIZE);
            following.into_iter().chain(lowest).min()
        })
    }

    fn are_free(&self, mut areas: Range<usize>) -> bool {
        let is_free = |it| !self.is_needed(it) && self.contents.get(it) != Some(&Content::Retired);
        areas.end <= self.count_max && areas.all(is_free)
    }

    fn is_needed(&self, area: usize) -> bool {
        self.users.get(area).is_some_and(|&it| it > 0)
    }

    /// Notes that records are about to be written to a range from [`Self::find`].
    pub(crate) fn fill(&mut self, range: &Range<u64>) {
        let areas = areas_of(range);
        (self.contents).resize(self.contents.len().max(areas.end), Content::Zeros);
        let filled = self.contents.iter_mut().take(areas.end).skip(areas.start);
        filled.for_each(|it| *it = Content::Records);
    }

    /// Stops the use of all areas with records.
    pub(crate) fn retire(&mut self) {
        self.position = None;
        for content in &mut self.contents {
            if *content == Content::Records {
                *content = Content::Retired;
                self.retired_count += 1;
            }
        }
    }

    /// Returns retired space that no record needs. The caller must erase it before its next write.
    pub(crate) fn take_retired(&mut self) -> Option<Range<u64>> {
        if self.retired_count == 0 {
            return None;
        }
        let is_ready =
            |&it: &usize| self.contents.get(it) == Some(&Content::Retired) && !self.is_needed(it);
        let first = (0..self.contents.len()).find(is_ready)?;
        let count = (first..first + ERASED_MAX).take_while(is_ready).count();
        let taken = self.contents.iter_mut().skip(first).take(count);
        taken.for_each(|it| *it = Content::Zeros);
        self.retired_count -= count;
        let start = |area: usize| BLOCK_SIZE + ByteCount::from(area).0 * AREA_SIZE;
        Some(start(first)..start(first + count))
    }

    /// Notes that the file has been emptied.
    pub(crate) fn clear(&mut self) {
        self.contents.clear();
        self.retired_count = 0;
    }

    pub(crate) fn set_position(&mut self, position: Option<u64>) {
        self.position = position;
    }

    /// Keeps a range from being reused until a matching call of [`Self::release`].
    pub(crate) fn keep(&mut self, range: &Range<u64>) {
        let areas = areas_of(range);
        self.users.resize(self.users.len().max(areas.end), 0);
        self.users_of(areas).for_each(|users| *users += 1);
    }

    pub(crate) fn release(&mut self, range: &Range<u64>) {
        self.users_of(areas_of(range)).for_each(|users| *users -= 1);
    }

    fn users_of(&mut self, areas: Range<usize>) -> impl Iterator<Item = &mut u32> {
        let users = self.users.get_mut(areas);
        users.expect("the range has been kept").iter_mut()
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.users.iter().all(|&it| it == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;
    use types::size::block_ceil;

    use super::*;

    fn write(areas: &mut Areas, size: u64) -> Option<Range<u64>> {
        let start = areas.find(size)?;
        areas.keep(&(start..start + size));
        areas.set_position(Some(start + size));
        Some(start..start + size)
    }

    #[test]
    fn a_steady_load_touches_little_more_than_it_holds() {
        for size in [300, 5_000, 70_000, 1 << 20] {
            let (mut areas, mut kept) = (Areas::new(64 << 20), VecDeque::new());
            for _ in 0..2_000 {
                kept.extend(write(&mut areas, size));
                if kept.len() > 10 {
                    areas.release(&kept.pop_front().unwrap());
                }
            }
            let touched = ByteCount::from(areas.users.len()).0 * AREA_SIZE;
            assert!(touched <= 22 * size + 2 * AREA_SIZE, "{size}: {touched}");
        }
    }

    proptest! {
        #[test]
        fn no_write_overlaps_a_kept_range_or_exceeds_the_limit(
            steps in prop::collection::vec((1..200_000_u64, any::<prop::sample::Index>(), any::<bool>()), 1..200),
        ) {
            let (mut areas, mut kept) = (Areas::new(1 << 20), Vec::<Range<u64>>::new());
            for (size, index, frees) in steps {
                if let Some(new) = write(&mut areas, size) {
                    // A write fills its last block with zeros.
                    let end = block_ceil(new.end);
                    prop_assert!(kept.iter().all(|it| it.end <= new.start || end <= it.start));
                    prop_assert!(new.start >= BLOCK_SIZE && end <= BLOCK_SIZE + (1 << 20));
                    kept.push(new);
                }
                prop_assert!(!kept.is_empty());
                if frees {
                    areas.release(&kept.swap_remove(index.index(kept.len())));
                }
                prop_assert_eq!(areas.is_unused(), kept.is_empty());
            }
        }
    }
}
