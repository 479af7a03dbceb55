//! Sets of byte ranges.

/// The maximum number of ranges. Beyond it, the shortest one is dropped.
const RANGES_MAX: usize = 64;

/// A set of byte positions, stored as sorted half-open ranges that neither touch nor overlap.
///
/// The set is lossy: it contains only positions that were added, but may drop some of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranges {
    ranges: Vec<(u64, u64)>,
}

impl Ranges {
    pub(crate) fn add(&mut self, start: u64, end: u64) {
        let (mut start, mut end) = (start, end);
        self.ranges.retain(|&(from, to)| {
            let touches = from <= end && start <= to;
            if touches {
                start = start.min(from);
                end = end.max(to);
            }
            !touches
        });
        let index = self.ranges.partition_point(|&(from, _)| from < start);
        self.ranges.insert(index, (start, end));
        if self.ranges.len() > RANGES_MAX {
            let lengths = self.ranges.iter().enumerate();
            let shortest = lengths.min_by_key(|(_, (from, to))| to - from);
            if let Some((index, _)) = shortest {
                self.ranges.remove(index);
            }
        }
    }

    /// Returns the end of the range that contains `start`, or `start` if there is none.
    pub(crate) fn end_from(&self, start: u64) -> u64 {
        let containing = self
            .ranges
            .iter()
            .find(|&&(from, to)| from <= start && start < to);
        containing.map_or(start, |&(_, to)| to)
    }

    pub(crate) fn remove(&mut self, start: u64, end: u64) {
        let rest = self.end_from(end);
        self.ranges.retain_mut(|(from, to)| {
            if *from < end {
                *to = (*to).min(start);
            }
            *from < *to
        });
        if rest > end {
            self.add(end, rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_become_one() {
        let mut ranges = Ranges::default();
        ranges.add(10, 20);
        ranges.add(30, 40);
        assert_eq!((ranges.end_from(10), ranges.end_from(20)), (20, 20));
        ranges.add(20, 30);
        assert_eq!(ranges.end_from(15), 40);
        ranges.remove(35, 38);
        assert_eq!((ranges.end_from(37), ranges.end_from(38)), (37, 40));
        assert_eq!((ranges.end_from(34), ranges.end_from(35)), (35, 35));
    }

    #[test]
    fn a_full_set_drops_its_shortest_range() {
        let mut ranges = Ranges::default();
        for index in 0..=64 {
            ranges.add(index * 10, index * 10 + if index == 7 { 1 } else { 5 });
        }
        assert_eq!(ranges.end_from(70), 70);
        assert_eq!(ranges.end_from(80), 85);
    }
}
