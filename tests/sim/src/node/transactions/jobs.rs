//! What the workers of the share group have acknowledged, against which deliveries are checked.

use std::collections::{BTreeMap, BTreeSet};

use types::{Monotonic, TopicId};

use super::topics::Partition;

/// The offset of a record in its partition.
pub(super) type Job = (Partition, i64);

#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// The topics of the share group. Empty in a run without one.
    pub(super) topics: BTreeMap<&'static str, TopicId>,
    /// The records for which an Accept or a Reject was sent, whatever became of it.
    pub(super) settled: BTreeSet<Job>,
    /// The delivery count that each successful acknowledgement has ruled out, and its time.
    ruled_out: BTreeMap<Job, Vec<(i16, Monotonic)>>,
}

impl Jobs {
    /// Notes that a record must not be delivered again with a count up to `count`.
    pub(super) fn rule_out(&mut self, job: Job, count: i16, now: Monotonic) {
        self.ruled_out.entry(job).or_default().push((count, now));
    }

    /// Checks a delivery by a leader that must know of all acknowledgements before `known_since`.
    pub(super) fn check_delivery(
        &self,
        job: Job,
        count: i16,
        known_since: Monotonic,
    ) -> Result<(), String> {
        let mut ruled_out = self.ruled_out.get(&job).into_iter().flatten();
        match ruled_out.find(|it| count <= it.0 && it.1 < known_since) {
            Some((_, at)) => Err(format!(
                "offset {} has the delivery count {count}, despite its acknowledgement at {:.3?}",
                job.1,
                at.since_start()
            )),
            None => Ok(()),
        }
    }

    /// Checks the committed records of a partition in which the group has no lag.
    pub(super) fn check_settled(
        &self,
        partition: Partition,
        mut offsets: impl Iterator<Item = i64>,
    ) -> Result<(), String> {
        let is_shared = self.topics.contains_key(partition.0);
        match offsets.find(|it| is_shared && !self.settled.contains(&(partition, *it))) {
            Some(offset) => Err(format!(
                "the share group has skipped offset {offset} of {partition:?}"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const PARTITION: Partition = ("t", 0);

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn a_released_record_needs_a_higher_count_from_a_leader_that_must_know() {
        let (mut jobs, job) = (Jobs::default(), (PARTITION, 7));
        jobs.rule_out(job, 2, at(5));
        assert!(jobs.check_delivery(job, 2, at(6)).is_err());
        assert_eq!(jobs.check_delivery(job, 3, at(6)), Ok(()));
        assert_eq!(jobs.check_delivery(job, 2, at(4)), Ok(()));
    }

    #[test]
    fn a_record_that_no_worker_has_finished_was_skipped() {
        let mut jobs = Jobs::default();
        jobs.topics.insert(PARTITION.0, TopicId::ZERO);
        jobs.settled.insert((PARTITION, 0));
        assert_eq!(jobs.check_settled(PARTITION, 0..1), Ok(()));
        assert!(jobs.check_settled(PARTITION, 0..2).is_err());
    }
}
