//! Times the silence between the replicas of a partition.

use std::time::Duration;

use types::{LeaderEpoch, Monotonic};

/// The least time between two handovers for a lack of followers. If no two brokers reach each
/// other, they would pass the partition around forever.
const HANDOVER_INTERVAL_MIN: Duration = Duration::from_mins(1);

/// The last contact of a leader with any follower, or of a follower with its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    at: Monotonic,
    /// The first check since then that found the silence too long.
    probed_at: Option<Monotonic>,
}

impl Contact {
    pub(super) fn at(at: Monotonic) -> Self {
        let probed_at = None;
        Self { at, probed_at }
    }

    /// Forgets a probe, because the node's metadata is current again.
    pub(super) fn forget_probe(&mut self) {
        self.probed_at = None;
    }

    /// Returns whether a probe is due, and records it.
    pub(super) fn probe(&mut self, timeout: Duration, now: Monotonic) -> bool {
        let is_due = self.probed_at.is_none() && now.since(self.at) >= timeout / 4;
        if is_due {
            self.probed_at = Some(now);
        }
        is_due
    }

    pub(super) fn silence(self, now: Monotonic) -> Duration {
        now.since(self.at)
    }

    /// Returns whether the silence has lasted for `timeout`, and a probe has had its time.
    pub(super) fn is_lost(self, timeout: Duration, now: Monotonic) -> bool {
        let is_unanswered = |at| now.since(at) >= timeout / 2;
        now.since(self.at) >= timeout && self.probed_at.is_some_and(is_unanswered)
    }
}

/// The last time that a replica handed over because no follower was connected to it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Handover(Option<(LeaderEpoch, Monotonic)>);

impl Handover {
    /// Returns whether the leader of `epoch` may hand over, and records that it does.
    pub(super) fn begin(&mut self, epoch: LeaderEpoch, now: Monotonic) -> bool {
        let is_due = |(last, at)| last == epoch || now.since(at) >= HANDOVER_INTERVAL_MIN;
        let is_due = self.0.is_none_or(is_due);
        if is_due {
            self.0 = Some((epoch, now));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn contact_is_lost_a_timeout_after_the_last_message() {
        let mut contact = Contact::at(at(0));
        let probes = [499, 500, 750].map(|ms| contact.probe(TIMEOUT, at(ms)));
        assert_eq!(probes, [false, true, false]);
        assert!(!contact.is_lost(TIMEOUT, at(1_999)) && contact.is_lost(TIMEOUT, at(2_000)));
    }

    #[test]
    fn a_handover_is_retried_but_not_repeated_within_a_minute() {
        let mut handover = Handover::default();
        let attempts = [(1, 0), (1, 1_000), (4, 60_999), (4, 61_000)];
        let begin = |(epoch, ms)| handover.begin(LeaderEpoch::new(epoch).unwrap(), at(ms));
        assert_eq!(attempts.map(begin), [true, true, false, true]);
    }

    #[test]
    fn the_followers_of_an_idle_partition_get_time_to_respond() {
        let mut contact = Contact::at(at(0));
        assert!(!contact.is_lost(TIMEOUT, at(50_000)));
        assert!(contact.probe(TIMEOUT, at(50_000)));
        assert!(!contact.is_lost(TIMEOUT, at(50_999)) && contact.is_lost(TIMEOUT, at(51_000)));
    }
}
