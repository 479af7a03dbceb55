//! The rule by which most voters overrule the clock of one node.
//!
//! Each node has the bounds that [`crate::clock_jumps`] derives from its own clock. Things expire by
//! the latest time that a majority is sure to have reached. So a minority can neither hasten expiry
//! nor, while all respond, hold it back.

use types::{Monotonic, TimestampMs};

/// A node keeps its own time if that is this close to the majority's, which is only known to within
/// a round trip.
const SKEW_MAX_MS: u64 = 5_000;

/// A smaller change of the result comes from the round trips.
const NOISE_MAX_MS: u64 = 500;

/// One node's bounds, as offsets from this process's monotonic clock. A vote thus stays valid while
/// its node is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    earliest: i64,
    latest: i64,
}

impl Vote {
    pub fn new(now: Monotonic, earliest: TimestampMs, latest: TimestampMs) -> Self {
        Self {
            earliest: offset(now, earliest.min(latest)),
            latest: offset(now, latest),
        }
    }

    pub fn earliest(self, now: Monotonic) -> TimestampMs {
        time_at(now, self.earliest)
    }

    pub fn latest(self, now: Monotonic) -> TimestampMs {
        time_at(now, self.latest)
    }
}

/// The result of a count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Votes {
    /// The node is standalone.
    Alone,
    /// No majority has responded yet, so nothing expires.
    Missing,
    Counted {
        /// The bounds that a majority has reached.
        reached: Vote,
        /// The offset that the stamps of a majority do not exceed.
        latest_max: i64,
    },
}

impl Votes {
    /// Counts the votes that are known, out of `voters` in all.
    pub fn count(votes: &[Vote], voters: usize) -> Self {
        let sorted = |bound: fn(&Vote) -> i64| {
            let mut all: Vec<i64> = votes.iter().map(bound).collect();
            all.sort_unstable();
            all
        };
        let (earliest, latest) = (sorted(|it| it.earliest), sorted(|it| it.latest));
        let counted = || {
            let reached = Vote {
                earliest: *earliest.iter().nth_back(voters / 2)?,
                latest: *latest.iter().nth_back(voters / 2)?,
            };
            let latest_max = reached.latest.max(*latest.get(voters / 2)?);
            Some(Self::Counted {
                reached,
                latest_max,
            })
        };
        counted().unwrap_or(Self::Missing)
    }

    /// Returns whether the results differ by more than a round trip explains.
    pub fn differs_from(self, other: Self) -> bool {
        let offsets = |votes| match votes {
            Self::Alone | Self::Missing => None,
            Self::Counted {
                reached,
                latest_max,
            } => Some([reached.earliest, reached.latest, latest_max]),
        };
        let (Some(own), Some(others)) = (offsets(self), offsets(other)) else {
            return self != other;
        };
        std::iter::zip(own, others).any(|(one, other)| one.abs_diff(other) > NOISE_MAX_MS)
    }

    /// Returns the bounds that replace a node's own.
    pub(crate) fn overrule(
        self,
        now: Monotonic,
        earliest: TimestampMs,
        latest: TimestampMs,
    ) -> (TimestampMs, TimestampMs) {
        let prefer = |own: TimestampMs, voted: TimestampMs| {
            let is_close = own.0.abs_diff(voted.0) <= SKEW_MAX_MS;
            if is_close { own } else { voted }
        };
        match self {
            Self::Alone => (earliest, latest),
            Self::Missing => (earliest.min(TimestampMs(0)), latest),
            Self::Counted {
                reached,
                latest_max,
            } => {
                let voted = latest.clamp(reached.latest(now), time_at(now, latest_max));
                let latest = prefer(latest, voted);
                (prefer(earliest, reached.earliest(now)).min(latest), latest)
            }
        }
    }
}

/// Returns a time minus the monotonic clock, in milliseconds.
pub(crate) fn offset(now: Monotonic, time: TimestampMs) -> i64 {
    time.0.saturating_sub(elapsed_ms(now))
}

pub(crate) fn time_at(now: Monotonic, offset: i64) -> TimestampMs {
    TimestampMs(offset.saturating_add(elapsed_ms(now)))
}

fn elapsed_ms(now: Monotonic) -> i64 {
    i64::try_from(now.since_start().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: i64 = 1_800_000_000_000;
    const AHEAD: i64 = RIGHT + 86_400_000;
    const BEHIND: i64 = RIGHT - 86_400_000;

    /// Returns the bounds of the first of these nodes, which are those of three that respond.
    fn bounds(nodes: &[(i64, i64)]) -> (i64, i64) {
        let now = Monotonic::ZERO;
        let vote = |it: &(i64, i64)| Vote::new(now, TimestampMs(it.0), TimestampMs(it.1));
        let votes: Vec<Vote> = nodes.iter().map(vote).collect();
        let (earliest, latest) = (votes[0].earliest(now), votes[0].latest(now));
        let (earliest, latest) = Votes::count(&votes, 3).overrule(now, earliest, latest);
        (earliest.0, latest.0)
    }

    #[test]
    fn one_wrong_clock_of_three_has_no_effect_on_any_node() {
        let right = (RIGHT, RIGHT);
        for wrong in [(AHEAD, AHEAD), (BEHIND, BEHIND), (BEHIND, AHEAD)] {
            assert_eq!(bounds(&[wrong, right, right]), right);
            assert_eq!(bounds(&[right, wrong, right]), right);
        }
    }

    #[test]
    fn two_that_disagree_expire_by_the_earlier_time_and_stamp_with_their_own() {
        assert_eq!(bounds(&[(AHEAD, AHEAD), (RIGHT, RIGHT)]), (RIGHT, AHEAD));
        assert_eq!(bounds(&[(RIGHT, RIGHT), (AHEAD, AHEAD)]), (RIGHT, RIGHT));
    }

    #[test]
    fn nothing_expires_without_a_majority() {
        assert_eq!(bounds(&[(RIGHT, RIGHT)]), (0, RIGHT));
    }

    #[test]
    fn a_doubt_of_the_majority_stays() {
        let doubt = (RIGHT, AHEAD);
        assert_eq!(bounds(&[(AHEAD, AHEAD), doubt, doubt]), doubt);
    }

    #[test]
    fn a_small_skew_keeps_the_own_time() {
        let (own, right) = ((RIGHT + 900, RIGHT + 900), (RIGHT, RIGHT));
        assert_eq!(bounds(&[own, right, right]), own);
    }
}
