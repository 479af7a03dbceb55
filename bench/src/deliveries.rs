//! Compares the records that a share group has delivered with those that were produced.

use std::collections::BTreeMap;

use crate::load::Ranges;
use crate::topic::OffsetRange;
use crate::verification::Verification;

/// The records that one or more threads have produced and accepted, as offsets by partition.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    produced: BTreeMap<i32, Ranges>,
    /// The number of produced records whose offsets the broker did not report.
    unplaced: u64,
    accepted: BTreeMap<i32, Ranges>,
    acceptances: u64,
    pub(crate) changed: u64,
}

impl Deliveries {
    pub(crate) fn produce(&mut self, partition: i32, base_offset: Option<i64>, count: u64) {
        match base_offset.and_then(|it| u64::try_from(it).ok()) {
            Some(base) => self
                .produced
                .entry(partition)
                .or_default()
                .insert(base..base + count),
            None => self.unplaced += count,
        }
    }

    pub(crate) fn accept(&mut self, partition: i32, offset: u64) {
        self.accepted
            .entry(partition)
            .or_default()
            .insert(offset..offset + 1);
        self.acceptances += 1;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (own, other) in [
            (&mut self.produced, &other.produced),
            (&mut self.accepted, &other.accepted),
        ] {
            for (&partition, offsets) in other {
                let all = own.entry(partition).or_default();
                offsets.within(0..u64::MAX).for_each(|it| all.insert(it));
            }
        }
        self.unplaced += other.unplaced;
        self.acceptances += other.acceptances;
        self.changed += other.changed;
    }

    /// Counts the produced records that are in the `logs` and that no worker has accepted. The check
    /// of the logs judges those that are gone.
    pub(crate) fn outstanding(&self, logs: &[OffsetRange]) -> u64 {
        let none = Ranges::default();
        let count = |log: &OffsetRange| {
            let [produced, accepted] =
                [&self.produced, &self.accepted].map(|it| it.get(&log.partition).unwrap_or(&none));
            let kept = log.start.max(0).unsigned_abs()..u64::MAX;
            produced
                .without(accepted)
                .within(kept)
                .map(|it| it.end - it.start)
                .sum::<u64>()
        };
        logs.iter().map(count).sum()
    }

    /// Adds the faults of the deliveries to those of the log. A failed acknowledgement ends the run,
    /// so no record may be accepted twice.
    pub(crate) fn judge(&self, log: &mut Verification) {
        log.repeated += self.acceptances - self.accepted.values().map(Ranges::count).sum::<u64>();
        log.changed = log.changed.max(self.changed);
        log.unchecked = log.unchecked.max(self.unplaced);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn accepted_by(workers: &[(i32, Range<u64>)]) -> Deliveries {
        let mut all = Deliveries::default();
        for (partition, offsets) in workers {
            let mut worker = Deliveries::default();
            offsets.clone().for_each(|it| worker.accept(*partition, it));
            all.add(&worker);
        }
        all
    }

    #[test]
    fn a_record_that_two_workers_accept_is_repeated() {
        let mut verification = Verification::default();
        accepted_by(&[(0, 0..10), (1, 0..10), (0, 7..20)]).judge(&mut verification);
        assert_eq!(verification.repeated, 3);
    }

    #[test]
    fn a_skipped_record_is_outstanding_while_the_log_has_it() {
        let mut it = accepted_by(&[(0, 0..4), (0, 6..30)]);
        it.produce(0, Some(0), 10);
        it.produce(1, Some(20), 7);
        let logs = |start| {
            [0, 1].map(|partition| OffsetRange {
                partition,
                start,
                end: 30,
            })
        };
        assert_eq!(
            [0, 5, 30].map(|start| it.outstanding(&logs(start))),
            [9, 8, 0]
        );
    }
}
