//! Follows the ends of the source's logs, to tell where one ends that has lost its leader.
//!
//! Nobody can ask for the end of an offline partition, and any pause between writes may have ended
//! just before the outage. So an end is assumed only for a partition that has never had a record,
//! and only if the copier has watched it go offline.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{Monotonic, TopicId};

use super::remote::{Key, Place};
use super::report::Problem;

/// The most intervals between the last reading of an end and the first attempt that fails.
const GAP_INTERVALS_MAX: u32 = 4;

/// The longest that a dead leader stays in the metadata. One that stays longer may accept writes.
const FENCING_TIME_MAX: Duration = Duration::from_mins(1);

/// A shorter outage is waited out, because an election or a restart usually ends it.
const OUTAGE_MIN: Duration = Duration::from_secs(15);

#[derive(Debug)]
struct Reading {
    id: TopicId,
    at: Monotonic,
    /// Whether the end was 0, and nothing suggests a write since this reading.
    is_unused: bool,
    has_failed: bool,
}

#[derive(Debug)]
pub(super) struct LogEnds {
    interval: Duration,
    readings: BTreeMap<Key, Reading>,
}

impl LogEnds {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            readings: BTreeMap::new(),
        }
    }

    /// Forgets the partitions that no longer exist.
    pub(super) fn retain(&mut self, places: &BTreeMap<Key, Place>) {
        self.readings
            .retain(|key, last| places.get(key).is_some_and(|it| it.id == last.id));
    }

    /// Takes the result of an attempt that began `at`, and returns the end if it is known.
    pub(super) fn observe(
        &mut self,
        place: &Place,
        read: Result<i64, Problem>,
        at: Monotonic,
    ) -> Result<i64, Problem> {
        if let Ok(end) = read {
            let reading = Reading {
                id: place.id,
                at,
                is_unused: end == 0,
                has_failed: false,
            };
            self.readings.insert(place.key.clone(), reading);
        } else if let Some(last) = self.readings.get_mut(&place.key) {
            let outage = at.since(last.at);
            last.is_unused &= last.has_failed || outage <= self.interval * GAP_INTERVALS_MAX;
            last.is_unused &= place.leader.is_none() || outage <= FENCING_TIME_MAX;
            last.has_failed = true;
            if last.is_unused && place.leader.is_none() && outage >= OUTAGE_MIN {
                return Ok(0);
            }
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;
    use crate::partitions::tests::place;
    use crate::remote::Leader;

    /// Returns the end of an offline partition at `second`, after attempts while it had a leader.
    fn offline_end(attempts: &[(u64, Option<i64>)], second: u64) -> Option<i64> {
        let mut ends = LogEnds::new(Duration::from_secs(1));
        let mut observe = |place: &Place, second: u64, end: Option<i64>| {
            let read = end.ok_or_else(|| Problem("down".into()));
            let at = Monotonic::from_start(Duration::from_secs(second));
            ends.observe(place, read, at).ok()
        };
        let leader = Some(Leader {
            node: NodeId(1),
            epoch: 0,
        });
        for &(second, end) in attempts {
            assert_eq!(observe(&Place { leader, ..place() }, second, end), end);
        }
        observe(&place(), second, None)
    }

    #[test]
    fn an_unused_partition_keeps_its_end_in_a_lasting_outage() {
        let attempts = [(0, Some(0)), (1, Some(0)), (2, None)];
        assert_eq!(offline_end(&attempts, 3), None);
        assert_eq!(offline_end(&attempts, 16), Some(0));
        assert_eq!(offline_end(&attempts, 9_000), Some(0));
    }

    #[test]
    fn the_end_of_a_used_partition_is_unknown_whenever_the_copier_has_started() {
        for first in [0, 5] {
            for second in [2, 90_000] {
                let attempts = [
                    (0, Some(first)),
                    (1, Some(5)),
                    (second, Some(5)),
                    (second + 1, None),
                ];
                assert_eq!(offline_end(&attempts, second + 99), None);
            }
        }
    }

    #[test]
    fn the_end_is_unknown_if_the_partition_was_not_watched() {
        assert_eq!(offline_end(&[], 99), None);
        assert_eq!(offline_end(&[(1, Some(0)), (6, None)], 99), None);
        assert_eq!(
            offline_end(&[(1, Some(0)), (2, None), (70, None)], 99),
            None
        );
    }
}
