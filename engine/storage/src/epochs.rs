//! Leader epochs: where each one starts.

use types::{LeaderEpoch, Offset};

/// The start offsets of a log's leader epochs, oldest first.
///
/// The last one may have no record: its leader has sent none yet, or they were cut off. It says all the
/// same that the log has everything that was there when the epoch started.
///
/// Invariant: epochs and start offsets rise strictly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    starts: Vec<(LeaderEpoch, Offset)>,
}

/// The epoch that answers a question, and where it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch of the log that is not above the one asked for; the one asked for if all of
    /// the log's are above it.
    pub epoch: LeaderEpoch,
    /// Where the next epoch starts, or the end of the log.
    pub end: Offset,
}

impl Epochs {
    /// Begins with the latest epoch; older ones may be noted in front of it later.
    pub(crate) fn of(latest: LeaderEpoch, start: Offset) -> Self {
        Self {
            starts: vec![(latest, start)],
        }
    }

    /// Notes that `epoch` has its first record, or its leader, at `start`.
    ///
    /// Epochs that begin at or behind `start` had no record and are forgotten. A known or older
    /// epoch changes nothing.
    pub(crate) fn note(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.starts.last().is_some_and(|&(last, _)| last >= epoch) {
            return;
        }
        self.starts.retain(|&(_, offset)| offset < start);
        self.starts.push((epoch, start));
    }

    /// Notes a batch of `epoch` behind a log that ended at `end`.
    ///
    /// The epoch may be older than the latest one if that has no record: the log goes on without it.
    pub(crate) fn append(&mut self, epoch: LeaderEpoch, first: Offset, end: Offset) {
        if self.latest().0 != epoch {
            self.forget_empty(end);
            self.note(epoch, first);
        }
    }

    /// Takes in batches that were missed: each has an epoch and a first offset.
    pub(crate) fn merge(&mut self, missed: impl Iterator<Item = (LeaderEpoch, Offset)>) {
        let mut all = std::mem::take(&mut self.starts);
        all.extend(missed);
        all.sort_unstable_by_key(|&(epoch, start)| (start, epoch));
        for (epoch, start) in all {
            self.note(epoch, start);
        }
    }

    /// Forgets the latest epoch if it has no record in a log that ends at `end`.
    pub(crate) fn forget_empty(&mut self, end: Offset) {
        self.starts.retain(|&(_, start)| start < end);
    }

    /// Returns the latest epoch and its start.
    pub(crate) fn latest(&self) -> (LeaderEpoch, Offset) {
        let latest = self.starts.last();
        latest.copied().unwrap_or((LeaderEpoch::ZERO, Offset::ZERO))
    }

    /// Returns the epoch of the last record of a log that ends at `end`; `None` if no record is known.
    pub(crate) fn of_last_record(&self, end: Offset) -> Option<LeaderEpoch> {
        let with_record = self.starts.iter().rfind(|&&(_, start)| start < end);
        with_record.map(|&(epoch, _)| epoch)
    }

    /// Returns the largest epoch at or below `epoch` and its end.
    ///
    /// `None` for an epoch above all that the log knows: who asks has seen a leader that this one
    /// has not. An epoch below all of them ends where the log's first one starts.
    /// *Source*: OffsetForLeaderEpoch, KIP-101 and KIP-320; the edges are Kafka 4.3's.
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

    /// Forgets the epochs that start behind a cut; one that starts right there has no record any more.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.starts.retain(|&(_, start)| start <= end);
        if self.starts.is_empty() {
            self.starts.push((LeaderEpoch::ZERO, end));
        }
    }

    /// Walks the epochs, oldest first.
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
        epochs.note(epoch(1), offset(0));
        epochs.note(epoch(3), offset(10));
        epochs.note(epoch(2), offset(12));
        let end = |asked| epochs.end_of(epoch(asked), offset(15));
        let answer = |e, o| {
            Some(EpochEnd {
                epoch: epoch(e),
                end: offset(o),
            })
        };
        assert_eq!(end(0), answer(0, 0));
        assert_eq!(end(1), answer(1, 10));
        assert_eq!(end(2), answer(1, 10));
        assert_eq!(end(3), answer(3, 15));
        assert_eq!(end(9), None);
    }

    fn starts(epochs: &Epochs) -> Vec<(i32, i64)> {
        let starts = epochs
            .iter()
            .map(|(epoch, start)| (epoch.get(), start.get()));
        starts.collect()
    }

    #[test]
    fn an_epoch_without_a_record_stays_until_the_log_goes_on_in_another() {
        let mut epochs = Epochs::of(epoch(0), offset(0));
        epochs.append(epoch(1), offset(5), offset(5));
        epochs.note(epoch(4), offset(9));
        assert_eq!(starts(&epochs), [(0, 0), (1, 5), (4, 9)]);
        assert_eq!(epochs.of_last_record(offset(9)), Some(epoch(1)));
        // Its own first record may stand behind a gap.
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
    fn a_cut_keeps_the_epochs_that_the_log_has_come_to() {
        let mut epochs = Epochs::of(epoch(2), offset(3));
        epochs.append(epoch(5), offset(8), offset(8));
        let cut = |end| {
            let mut cut = epochs.clone();
            cut.truncate(offset(end));
            starts(&cut)
        };
        assert_eq!(cut(9), [(2, 3), (5, 8)]);
        assert_eq!(cut(8), [(2, 3), (5, 8)]);
        assert_eq!(cut(7), [(2, 3)]);
        // Nothing is known of what was before.
        assert_eq!(cut(2), [(0, 2)]);
    }
}
