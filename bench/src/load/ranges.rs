//! A set of sequence numbers whose size grows only with the number of its gaps.

use std::ops::Range;

/// Sorted ranges that are not empty and do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranges(Vec<Range<u64>>);

impl Ranges {
    pub(crate) fn insert(&mut self, new: Range<u64>) {
        if new.is_empty() {
            return;
        }
        if let Some(last) = self.0.last_mut().filter(|it| it.end == new.start) {
            last.end = new.end;
            return;
        }
        let first = self.0.partition_point(|it| it.end < new.start);
        let after = self.0.partition_point(|it| it.start <= new.end);
        let touched = self.0[first..after].iter();
        let merged = touched.fold(new, |sum, it| sum.start.min(it.start)..sum.end.max(it.end));
        self.0.splice(first..after, [merged]);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.iter().map(|it| it.end - it.start).sum()
    }

    /// Returns the number after the highest one in the set.
    pub(crate) fn end(&self) -> u64 {
        self.0.last().map_or(0, |it| it.end)
    }

    /// Returns the parts of `range` that are in the set.
    pub(crate) fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let Range { start, end } = range;
        let from = self.0[self.0.partition_point(|it| it.end <= start)..].iter();
        from.take_while(move |it| it.start < end)
            .map(move |it| it.start.max(start)..it.end.min(end))
    }

    /// Adds the parts of `range` that are not in `other`.
    pub(super) fn insert_except(&mut self, range: Range<u64>, other: &Self) {
        let mut start = range.start;
        for part in other.within(range.clone()) {
            self.insert(start..part.start);
            start = part.end;
        }
        self.insert(start..range.end);
    }

    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        for range in &self.0 {
            rest.insert_except(range.clone(), other);
        }
        rest
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use perf::statistics::Random;

    use super::*;

    #[test]
    fn ranges_behave_like_sets_of_numbers() {
        let mut random = Random(1);
        let mut both = || {
            let (mut ranges, mut set) = (Ranges::default(), BTreeSet::new());
            for _ in 0..8 {
                let start = random.bits() % 40;
                let range = start..start + random.bits() % 6;
                ranges.insert(range.clone());
                set.extend(range);
            }
            (ranges, set)
        };
        for _ in 0..500 {
            let ((one, one_set), (other, other_set)) = (both(), both());
            assert!(one.0.windows(2).all(|it| it[0].end < it[1].start));
            assert!(one.within(0..99).flatten().eq(one_set.iter().copied()));
            let rest = one.without(&other);
            let wanted = one_set.difference(&other_set).copied();
            assert!(rest.within(0..99).flatten().eq(wanted));
        }
    }
}
