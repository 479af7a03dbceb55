//! Decides when a damaged replica resigns, when its clients get the error, and when its repair is
//! tried again. This module does no I/O.

use std::time::Duration;

use controller::request::Resignation;
use types::{LeaderEpoch, Monotonic};

use crate::partition::{Role, Stall};

/// A repair is retried after a quarter of the time since its first attempt, within these bounds.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

/// Attempts that keep failing after much work also wait for this multiple of their duration.
const COST_FACTOR: u32 = 10;

/// If no client waits for the records, a leader has this long to repair them before it resigns. A
/// leader change would disturb more clients than the damage does.
const RESIGN_AFTER: Duration = Duration::from_millis(150);

/// The interval at which a resignation is repeated until it takes effect.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// The limit on resignations in a row. The other replicas may be damaged too, and would keep handing
/// leadership back. One that keeps it for [`SETTLE_TIME`] is not, so the count then starts again.
const RESIGNATIONS_MAX: usize = 3;
const SETTLE_TIME: Duration = Duration::from_secs(30);

/// The time for which the in-sync replicas must have lacked the records before clients are told.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// A follower's clients are also told after this many failures, which take about a minute. The
/// leader keeps sending a consumer of the same rack back to it.
const HIDDEN_FAILURES_MAX: usize = 30;

/// A failed attempt to repair a log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Failure {
    /// The time for which it has kept disks and the network busy.
    pub(super) cost: Duration,
    /// Whether no replica has supplied some records.
    pub(super) lacks_copy: bool,
    /// A stall from before the attempt, which proves that a repair cannot resolve it.
    pub(super) stall: Option<Stall>,
}

/// The present state of a damaged replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    pub(super) role: Role,
    /// The number of other replicas in the ISR.
    pub(super) peers: usize,
    /// Whether a client has asked for the damaged records.
    pub(super) is_awaited: bool,
}

/// The course of one log's damage, from its discovery until all of it is repaired.
pub(super) struct Incident {
    began: Monotonic,
    pub(super) next_attempt: Monotonic,
    pub(super) failures: usize,
    last_failure: Failure,
    /// The time since which every attempt has lacked a copy.
    lacks_copy_since: Option<Monotonic>,
    resigned: Vec<LeaderEpoch>,
    resigned_at: Monotonic,
    /// The number of peers at the last poll. A further one may be intact.
    peers: usize,
}

impl Incident {
    pub(super) fn new(now: Monotonic) -> Self {
        Self {
            began: now,
            next_attempt: now,
            failures: 0,
            last_failure: Failure::default(),
            lacks_copy_since: None,
            resigned: Vec::new(),
            resigned_at: now,
            peers: 0,
        }
    }

    pub(super) fn failed(&mut self, failure: Failure, now: Monotonic) {
        // One long attempt may only have met a stalled disk.
        let cost = failure.cost.min(self.last_failure.cost);
        let backoff = (now.since(self.began) / 4).clamp(RETRY_AFTER_MIN, RETRY_AFTER_MAX);
        self.next_attempt = now.after(backoff.max(cost * COST_FACTOR));
        self.failures += 1;
        self.last_failure = failure;
        self.lacks_copy_since = failure
            .lacks_copy
            .then_some(self.lacks_copy_since.unwrap_or(now));
    }

    /// Returns the resignation to send now, if any.
    pub(super) fn poll(&mut self, situation: Situation, now: Monotonic) -> Option<Resignation> {
        if situation.peers > std::mem::replace(&mut self.peers, situation.peers) {
            self.resigned.clear();
        }
        let stall = self.last_failure.stall.take();
        let Role::Leader(epoch) = situation.role else {
            if self.lacks_copy_since.is_none() && now.since(self.resigned_at) >= SETTLE_TIME {
                self.resigned.clear();
            }
            return (stall == Some(Stall::Follower)).then_some(Resignation::Eligibility);
        };
        let successor = match stall {
            Some(Stall::Leader { follower }) => Some(follower),
            Some(Stall::Follower) | None => None,
        };
        let is_repeated = self.resigned.contains(&epoch);
        let is_due = if is_repeated {
            successor.is_some() || now.since(self.resigned_at) >= REPEAT_AFTER
        } else {
            (situation.is_awaited && situation.peers > 0) || now.since(self.began) >= RESIGN_AFTER
        };
        if !(is_due && self.may_resign(epoch) && (situation.peers > 0 || successor.is_some())) {
            return None;
        }
        self.resigned.extend((!is_repeated).then_some(epoch));
        self.resigned_at = now;
        Some(Resignation::Leadership { successor })
    }

    fn may_resign(&self, epoch: LeaderEpoch) -> bool {
        self.resigned.len() < RESIGNATIONS_MAX || self.resigned.contains(&epoch)
    }

    /// Returns whether clients must get the error, because no retry is expected to succeed.
    pub(super) fn is_hopeless(&self, situation: Situation, now: Monotonic) -> bool {
        match situation.role {
            _ if self.failures == 0 => false,
            _ if situation.peers == 0 => true,
            Role::Leader(epoch) => !self.may_resign(epoch),
            Role::Follower if self.failures >= HIDDEN_FAILURES_MAX => true,
            Role::Follower => self
                .lacks_copy_since
                .is_some_and(|it| now.since(it) >= REPORT_AFTER),
        }
    }
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;

    const RESIGNS: Option<Resignation> = Some(Resignation::Leadership { successor: None });

    const FOLLOWER: Situation = Situation {
        role: Role::Follower,
        peers: 1,
        is_awaited: false,
    };

    fn leader(epoch: i32) -> Situation {
        Situation {
            role: Role::Leader(LeaderEpoch::new(epoch).unwrap()),
            ..FOLLOWER
        }
    }

    fn at(millis: u64) -> Monotonic {
        Monotonic::ZERO.after(Duration::from_millis(millis))
    }

    #[test]
    fn a_leader_resigns_at_once_for_a_client_and_otherwise_after_150_ms() {
        let awaited = Situation {
            is_awaited: true,
            ..leader(1)
        };
        assert_eq!(Incident::new(at(0)).poll(awaited, at(0)), RESIGNS);
        let mut incident = Incident::new(at(0));
        for (millis, wanted) in [(149, None), (150, RESIGNS), (649, None), (650, RESIGNS)] {
            assert_eq!(incident.poll(leader(1), at(millis)), wanted, "{millis}");
        }
    }

    #[test]
    fn clients_get_the_error_once_the_leadership_has_come_back_three_times() {
        let mut incident = Incident::new(at(0));
        incident.failed(Failure::default(), at(0));
        for epoch in [1, 3, 5] {
            assert_eq!(incident.poll(leader(epoch), at(150)), RESIGNS);
            assert!(!incident.is_hopeless(leader(epoch), at(150)));
        }
        assert_eq!(incident.poll(leader(7), at(60_000)), None);
        assert!(incident.is_hopeless(leader(7), at(60_000)));
        assert_eq!(incident.poll(FOLLOWER, at(60_000)), None);
        assert_eq!(incident.poll(leader(9), at(60_000)), RESIGNS);
    }

    #[test]
    fn a_leader_resigns_again_when_a_replica_returns_to_the_isr() {
        let mut incident = Incident::new(at(0));
        for (epoch, peers, wanted) in [
            (1, 2, RESIGNS),
            (3, 1, RESIGNS),
            (5, 1, RESIGNS),
            (7, 1, None),
            (7, 2, RESIGNS),
        ] {
            let situation = Situation {
                peers,
                ..leader(epoch)
            };
            assert_eq!(incident.poll(situation, at(150)), wanted, "{epoch}");
        }
    }

    #[test]
    fn a_stall_counts_only_in_the_role_that_recorded_it() {
        let follower = NodeId(3);
        let failed = |situation, stall| {
            let mut incident = Incident::new(at(0));
            incident.failed(
                Failure {
                    stall: Some(stall),
                    ..Failure::default()
                },
                at(150),
            );
            incident.poll(situation, at(150))
        };
        let successor = Some(follower);
        assert_eq!(
            failed(leader(1), Stall::Leader { follower }),
            Some(Resignation::Leadership { successor })
        );
        assert_eq!(failed(leader(1), Stall::Follower), RESIGNS);
        assert_eq!(failed(FOLLOWER, Stall::Leader { follower }), None);
        assert_eq!(
            failed(FOLLOWER, Stall::Follower),
            Some(Resignation::Eligibility)
        );
    }

    #[test]
    fn expensive_attempts_back_off_in_proportion() {
        let mut incident = Incident::new(at(0));
        let failure = Failure {
            cost: Duration::from_secs(8),
            ..Failure::default()
        };
        incident.failed(failure, at(8_000));
        assert_eq!(incident.next_attempt, at(10_000));
        incident.failed(failure, at(18_000));
        assert_eq!(incident.next_attempt, at(98_000));
    }
}
