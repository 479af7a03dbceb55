//! The leader epoch cache: the start offset of each epoch.

use types::{LeaderEpoch, Offset};

/// The start offsets of a log's leader epochs, oldest first.
///
/// The last epoch may be empty, because its leader has not written yet or its records were
/// truncated. It still shows that the log has everything that existed when the epoch started.
///
/// Both epochs and start offsets are strictly increasing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    starts: Vec<(LeaderEpoch, Offset)>,
}

/// The result of an epoch lookup: an epoch and its end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The log's largest epoch at or below the requested one, or the requested epoch if all of the
    /// log's are higher.
    pub epoch: LeaderEpoch,
    /// The start of the next epoch, or the log end offset.
    pub end: Offset,
}

impl Epochs {
    /// Creates a list with only the latest epoch. Older ones are added when the log is loaded.
    pub(crate) fn of(latest: LeaderEpoch, start: Offset) -> Self {
        Self {
            starts: vec![(latest, start)],
        }
    }

    /// Records that `epoch` starts at `start`.
    ///
    /// Epochs that start at or after `start` were empty and are dropped. Does nothing unless
    /// `epoch` is newer than the latest one.
    pub(crate) fn record(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.starts.last().is_some_and(|&(last, _)| last >= epoch) {
            return;
        }
        self.starts.retain(|&(_, offset)| offset < start);
        self.starts.push((epoch, start));
    }

    /// Records a batch of `epoch` that is appended to a log ending at `end`.
    ///
    /// The epoch may be older than the latest one if that is empty, in which case the empty epoch
    /// is dropped.
    pub(crate) fn append(&mut self, epoch: LeaderEpoch, first: Offset, end: Offset) {
        if self.latest().0 != epoch {
            self.drop_empty(end);
            self.record(epoch, first);
        }
    }

    /// Merges in the epochs and base offsets of batches that loading missed.
    pub(crate) fn merge(&mut self, missed: impl Iterator<Item = (LeaderEpoch, Offset)>) {
        let mut all = std::mem::take(&mut self.starts);
        all.extend(missed);
        all.sort_unstable_by_key(|&(epoch, start)| (start, epoch));
        for (epoch, start) in all {
            self.record(epoch, start);
        }
    }

    /// Drops the latest epoch if it is empty in a log that ends at `end`.
    pub(crate) fn drop_empty(&mut self, end: Offset) {
        self.starts.retain(|&(_, start)| start < end);
    }

    /// Returns the latest epoch and its start.
    pub(crate) fn latest(&self) -> (LeaderEpoch, Offset) {
        let latest = self.starts.last();
        latest.copied().unwrap_or((LeaderEpoch::ZERO, Offset::ZERO))
    }

    /// Returns the epoch of the last record in a log that ends at `end`, or `None` if no record is
    /// known.
    pub(crate) fn of_last_record(&self, end: Offset) -> Option<LeaderEpoch> {
        let after = self.starts.partition_point(|&(_, start)| start < end);
        self.starts.get(after.checked_sub(1)?).map(|it| it.0)
    }

    /// Returns the largest epoch at or below `epoch`, with its end offset.
    ///
    /// Returns `None` for an epoch above all known ones, since the requester has seen a leader that
    /// this log has not. An epoch below all known ones ends where the first one starts. This
    /// implements OffsetForLeaderEpoch (KIP-101 and KIP-320), with the edge cases of Kafka 4.3.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<EpochEnd> {
        let above = self.starts.partition_point(|&(known, _)| known <= epoch);
        let known = above.checked_sub(1).and_then(|at| self.starts.get(at));
        let known = known.map_or(epoch, |&(known, _)| known);
        match self.starts.get(above) {
            Some(&(_, end)) => Some(EpochEnd { epoch: known, end }),
            None if known == epoch && above > 0 => Some(EpochEnd {
                epoch,
                end: log_end,
            }),
            None => None,
        }
    }

    /// Drops the epochs that start after `end`. An epoch that starts exactly there becomes empty.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.starts.retain(|&(_, start)| start <= end);
        if self.starts.is_empty() {
            self.starts.push((LeaderEpoch::ZERO, end));
        }
    }

    /// Iterates over the epochs and their start offsets, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LeaderEpoch, Offset)> {
        self.starts.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epoch(epoch: i32) -> LeaderEpoch {
        LeaderEpoch::new(epoch).unwrap()
    }

    fn offset(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    #[test]
    fn an_epoch_ends_where_the_next_starts() {
        let mut epochs = Epochs::default();
        epochs.record(epoch(1), offset(0));
        epochs.record(epoch(3), offset(10));
        epochs.record(epoch(2), offset(12));
        let end = |requested| epochs.end_of(epoch(requested), offset(15));
        let found = |e, o| {
            Some(EpochEnd {
                epoch: epoch(e),
                end: offset(o),
            })
        };
        assert_eq!(end(0), found(0, 0));
        assert_eq!(end(1), found(1, 10));
        assert_eq!(end(2), found(1, 10));
        assert_eq!(end(3), found(3, 15));
        assert_eq!(end(9), None);
    }

    fn starts(epochs: &Epochs) -> Vec<(i32, i64)> {
        let starts = epochs
            .iter()
            .map(|(epoch, start)| (epoch.get(), start.get()));
        starts.collect()
    }

    #[test]
    fn an_empty_epoch_is_kept_until_another_epoch_is_appended() {
        let mut epochs = Epochs::of(epoch(0), offset(0));
        epochs.append(epoch(1), offset(5), offset(5));
        epochs.record(epoch(4), offset(9));
        assert_eq!(starts(&epochs), [(0, 0), (1, 5), (4, 9)]);
        assert_eq!(epochs.of_last_record(offset(9)), Some(epoch(1)));
        // The epoch's first record may come after a gap.
        let mut own = epochs.clone();
        own.append(epoch(4), offset(12), offset(9));
        assert_eq!(starts(&own), [(0, 0), (1, 5), (4, 9)]);
        for (next, want) in [
            (1, vec![(0, 0), (1, 5)]),
            (3, vec![(0, 0), (1, 5), (3, 9)]),
            (6, vec![(0, 0), (1, 5), (6, 9)]),
        ] {
            let mut other = epochs.clone();
            other.append(epoch(next), offset(9), offset(9));
            assert_eq!(starts(&other), want);
        }
    }

    #[test]
    fn truncation_keeps_the_epochs_that_start_at_or_before_the_new_end() {
        let mut epochs = Epochs::of(epoch(2), offset(3));
        epochs.append(epoch(5), offset(8), offset(8));
        let truncated = |end| {
            let mut truncated = epochs.clone();
            truncated.truncate(offset(end));
            starts(&truncated)
        };
        assert_eq!(truncated(9), [(2, 3), (5, 8)]);
        assert_eq!(truncated(8), [(2, 3), (5, 8)]);
        assert_eq!(truncated(7), [(2, 3)]);
        // Earlier epochs are unknown.
        assert_eq!(truncated(2), [(0, 2)]);
    }
}
