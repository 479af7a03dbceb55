//! The times at which a log's records were appended, from which retention counts unless their
//! timestamps are later.
//!
//! The times belong to ranges of offsets, so compaction, repair and tiering leave them valid. Each
//! is an upper bound. A follower takes the times of the records that it lacks from its leader.

use std::ops::Range;
use std::time::Duration;

use types::{LeaderEpoch, Offset, TimestampMs};

use crate::config::{before, millis};
use crate::mutants::append_times::{Mutant, is_on};

/// The limit on a log's ranges. Beyond it, two of them are merged.
const RANGES_MAX: usize = 256;

/// A range ends with its segment, or after one part in this many of the retention time. The objects
/// of a tiered log expire separately, although they may be from one segment.
const RANGES_PER_RETENTION: u32 = 16;

/// A merge is judged by the delay that it adds relative to the age, which counts as at least this.
const AGE_MIN_MS: u64 = 3_600_000;

/// The records from the previous entry's end up to `end` were appended no later than `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppendTime {
    pub(crate) end: Offset,
    /// [`TimestampMs::NONE`] if a release without these times has appended the records.
    pub(crate) time: TimestampMs,
    /// While `time` is in the future, the time at which that was noticed. Otherwise equal to `time`.
    pub(crate) noticed: TimestampMs,
}

impl AppendTime {
    pub(crate) fn new(end: Offset, time: TimestampMs) -> Self {
        let noticed = time;
        Self { end, time, noticed }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct AppendTimes {
    /// The ends increase. They may exceed the log's after a truncation, or if they are a leader's.
    ranges: Vec<AppendTime>,
    /// Appends extend the last range until this time.
    open_until: TimestampMs,
    /// The epoch of the leader whose times these are. Batches of later epochs are not among them.
    adopted_in: Option<LeaderEpoch>,
}

impl AppendTimes {
    /// Returns the times of a log that ends at `end`. `rest` applies to what `known` does not cover.
    pub(crate) fn new(known: Vec<AppendTime>, end: Offset, rest: TimestampMs) -> Self {
        let mut times = Self {
            ranges: known,
            open_until: TimestampMs::NONE,
            adopted_in: None,
        };
        times.truncate(end);
        times.cover(end, rest);
        times
    }

    /// Gives a time to the records below `end` that have none.
    pub(crate) fn cover(&mut self, end: Offset, time: TimestampMs) {
        if self.end() < end {
            self.ranges.push(AppendTime::new(end, time));
            self.close();
        }
    }

    /// Takes a leader's times, unless they are malformed.
    pub(crate) fn adopt(&mut self, ranges: Vec<AppendTime>, epoch: LeaderEpoch) {
        if ranges.len() <= 2 * RANGES_MAX && ranges.is_sorted_by(|a, b| a.end < b.end) {
            self.ranges = ranges;
            self.adopted_in = Some(epoch);
            self.close();
        }
    }

    pub(crate) fn ranges(&self) -> &[AppendTime] {
        &self.ranges
    }

    /// Makes the next append begin a range.
    pub(crate) fn close(&mut self) {
        self.open_until = TimestampMs::NONE;
    }

    pub(crate) fn is_open(&self, now: TimestampMs) -> bool {
        now < self.open_until
    }

    /// Adds a batch to the open range. Returns `false` if it needs [`Self::begin`] instead.
    #[inline]
    pub(crate) fn extend(&mut self, offsets: Range<Offset>, now: TimestampMs) -> bool {
        let is_open = self.is_open(now);
        match self.ranges.last_mut() {
            Some(last) if is_open && last.end <= offsets.start => {
                *last = AppendTime::new(offsets.end, last.time.max(now));
                true
            }
            _ => false,
        }
    }

    /// Begins a range with a batch of the active `segment`, unless a leader has told its time.
    #[cold]
    pub(crate) fn begin(
        &mut self,
        offsets: Range<Offset>,
        segment: Offset,
        epoch: LeaderEpoch,
        now: TimestampMs,
        retention: Option<Duration>,
    ) {
        if offsets.end <= self.end() && Some(epoch) <= self.adopted_in {
            return;
        }
        self.adopted_in = None;
        self.truncate(offsets.start);
        if let Some(oldest) = retention.map(|age| before(now, age)) {
            self.merge_expired(oldest, segment);
        }
        while self.ranges.len() >= RANGES_MAX {
            self.merge(self.cheapest_merge(now));
        }
        self.ranges.push(AppendTime::new(offsets.end, now));
        let length = retention.map_or(i64::MAX, |age| millis(age / RANGES_PER_RETENTION));
        self.open_until = TimestampMs(now.0.saturating_add(length.max(1)));
    }

    /// Notes the times that are in the future, which would stop retention for that long. They are
    /// kept, because it may be the present clock that is wrong.
    pub(crate) fn notice_future(&mut self, now: TimestampMs) {
        for range in &mut self.ranges {
            if range.time > now {
                range.noticed = range.noticed.min(now);
                self.open_until = TimestampMs::NONE;
            } else {
                range.noticed = range.time;
            }
            if is_on(Mutant::FutureTimesLowered) {
                range.time = range.noticed;
            }
        }
    }

    /// Returns the time of one record, or [`TimestampMs::NONE`] if it is unknown.
    pub(crate) fn at(&self, offset: Offset) -> TimestampMs {
        let range = self.from(offset).next();
        range.map_or(TimestampMs::NONE, |it| it.time)
    }

    /// Returns the first offset from `start` on that may have been appended at `time` or later.
    pub(crate) fn first_since(
        &self,
        start: Offset,
        time: TimestampMs,
        now: TimestampMs,
    ) -> Option<Offset> {
        let mut first = start;
        for range in self.from(start) {
            let is_future = range.time > now && !is_on(Mutant::FutureTimesBelieved);
            let appended = if is_future { range.noticed } else { range.time };
            if appended >= time && appended != TimestampMs::NONE {
                return Some(first);
            }
            first = range.end;
        }
        None
    }

    /// Returns the first known time of the last segment, unless the log is still copying records
    /// that its leader had before.
    pub(crate) fn first_of(&self, segment: Range<Offset>) -> Option<TimestampMs> {
        let mut times = self.from(segment.start).map(|it| it.noticed);
        let first = times.find(|&it| it != TimestampMs::NONE);
        first.filter(|_| self.end() <= segment.end)
    }

    fn from(&self, offset: Offset) -> impl Iterator<Item = &AppendTime> {
        let passed = self.ranges.partition_point(|it| it.end <= offset);
        self.ranges.iter().skip(passed)
    }

    fn end(&self) -> Offset {
        self.ranges.last().map_or(Offset::ZERO, |it| it.end)
    }

    fn truncate(&mut self, end: Offset) {
        let kept = self.ranges.partition_point(|it| it.end <= end);
        let cut = self.ranges.get(kept).copied();
        self.ranges.truncate(kept);
        if let Some(cut) = cut.filter(|_| self.end() < end) {
            self.ranges.push(AppendTime { end, ..cut });
        }
    }

    /// Expired records need only one range, but the first one of the active segment tells its age.
    fn merge_expired(&mut self, oldest: TimestampMs, segment: Offset) {
        loop {
            let index = usize::from(self.ranges.first().is_some_and(|it| it.end > segment));
            match self.ranges.get(index..index + 2) {
                Some(pair) if pair.iter().all(|it| it.time < oldest) => self.merge(index),
                _ => return,
            }
        }
    }

    /// Returns the range whose merge with the next one delays its oldest record the least.
    fn cheapest_merge(&self, now: TimestampMs) -> usize {
        let cost = |[previous, _, next]: &[AppendTime; 3]| {
            let delay = u128::from(next.time.0.abs_diff(previous.time.0));
            (delay << 32) / u128::from(now.0.abs_diff(next.time.0).max(AGE_MIN_MS))
        };
        let triples = self.ranges.array_windows().zip(1..);
        triples.min_by_key(|it| cost(it.0)).map_or(0, |it| it.1)
    }

    fn merge(&mut self, index: usize) {
        let earlier = self.ranges.remove(index);
        if let Some(later) = self.ranges.get_mut(index) {
            later.time = later.time.max(earlier.time);
            later.noticed = later.noticed.max(earlier.noticed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn offset(value: i64) -> Offset {
        Offset::new(value).unwrap()
    }

    fn empty() -> AppendTimes {
        AppendTimes::new(Vec::new(), Offset::ZERO, TimestampMs::NONE)
    }

    fn append(times: &mut AppendTimes, first: i64, epoch: i32, now: i64) {
        let (offsets, now) = (offset(first)..offset(first + 1), TimestampMs(now));
        if !times.extend(offsets.clone(), now) {
            let epoch = LeaderEpoch::new(epoch).unwrap();
            times.begin(offsets, Offset::ZERO, epoch, now, None);
        }
    }

    fn all(times: &AppendTimes) -> Vec<(i64, i64)> {
        let pair = |it: &AppendTime| (it.end.get(), it.time.0);
        times.ranges().iter().map(pair).collect()
    }

    /// Has the offsets 0 and 1 until time 20, and 2 and 3 until time 40.
    fn two_ranges() -> AppendTimes {
        let mut times = empty();
        for first in 0..4 {
            if first == 2 {
                times.close();
            }
            append(&mut times, first, 0, 10 * (first + 1));
        }
        times
    }

    #[test]
    fn a_range_has_the_time_of_its_last_append() {
        let times = two_ranges();
        assert_eq!(all(&times), [(2, 20), (4, 40)]);
        let since = |time| times.first_since(offset(1), TimestampMs(time), TimestampMs(50));
        let expected = [Some(offset(1)), Some(offset(2)), None];
        assert_eq!([20, 21, 41].map(since), expected);
    }

    #[test]
    fn records_that_replace_truncated_ones_get_their_own_time() {
        let mut times = two_ranges();
        append(&mut times, 1, 1, 90);
        assert_eq!(all(&times), [(1, 20), (2, 90)]);
    }

    #[test]
    fn a_follower_keeps_its_leaders_times_except_for_later_epochs() {
        let mut times = empty();
        times.adopt(two_ranges().ranges, LeaderEpoch::ZERO);
        (0..3).for_each(|first| append(&mut times, first, 0, 80));
        assert_eq!(times.first_of(offset(0)..offset(3)), None);
        append(&mut times, 3, 1, 90);
        assert_eq!(all(&times), [(2, 20), (3, 40), (4, 90)]);
    }

    #[test]
    fn a_start_fits_the_saved_times_to_the_log() {
        let start = |end| {
            all(&AppendTimes::new(
                two_ranges().ranges,
                offset(end),
                TimestampMs(70),
            ))
        };
        assert_eq!(start(2), [(2, 20)]);
        assert_eq!(start(3), [(2, 20), (3, 40)]);
        assert_eq!(start(9), [(2, 20), (4, 40), (9, 70)]);
    }

    #[test]
    fn expired_ranges_are_merged_except_for_the_first_of_the_active_segment() {
        let mut times = empty();
        for first in 0..7 {
            times.close();
            append(&mut times, first, 0, first);
        }
        times.merge_expired(TimestampMs(6), offset(2));
        assert_eq!(all(&times), [(3, 2), (6, 5), (7, 6)]);
    }

    #[test]
    fn a_time_counts_from_when_it_was_noticed_for_as_long_as_it_is_in_the_future() {
        let mut times = two_ranges();
        times.notice_future(TimestampMs(30));
        times.notice_future(TimestampMs(35));
        let since = |now| times.first_since(Offset::ZERO, TimestampMs(31), TimestampMs(now));
        assert_eq!([39, 40].map(since), [None, Some(offset(2))]);
    }

    #[test]
    fn merges_never_lower_a_time_and_add_at_most_a_tenth_of_the_age() {
        let (mut times, count, step) = (empty(), 5_000, DAY / 12);
        for first in 0..count {
            times.close();
            append(&mut times, first, 0, first * step);
        }
        assert_eq!(times.ranges.len(), RANGES_MAX);
        for first in 0..count {
            let delay = times.at(offset(first)).0 - first * step;
            assert!(
                (0..=(count - first) * step / 10).contains(&delay),
                "{first}"
            );
        }
    }
}
