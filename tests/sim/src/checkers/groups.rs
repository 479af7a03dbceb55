//! Checkers for the rebalances of consumer groups.

use std::collections::BTreeMap;

use super::watermark::RunningMax;
use crate::history::{GroupEvent, History};

/// Checks that a group's generation never falls below one whose assignment was distributed.
pub(super) fn check_generations(history: &History) -> Vec<String> {
    let mut synced_max: BTreeMap<_, RunningMax> = BTreeMap::new();
    let mut violations = Vec::new();
    for (now, group, event) in history.groups() {
        let synced_max = synced_max.entry(group).or_default();
        let (requested_at, generation) = match event {
            GroupEvent::Joined {
                requested_at,
                generation,
            }
            | GroupEvent::Synced {
                requested_at,
                generation,
                ..
            } => (*requested_at, i64::from(*generation)),
            _ => continue,
        };
        let least = synced_max.at(requested_at);
        if generation < least {
            violations.push(format!(
                "{group} is in generation {generation} after {least}"
            ));
        }
        // A crash may lose a generation that was joined but not yet synced.
        if matches!(event, GroupEvent::Synced { .. }) {
            synced_max.raise(now, generation);
        }
    }
    violations
}

/// Checks that, within a generation, each partition has one owner and each member has one
/// assignment.
pub(super) fn check_ownership(history: &History) -> Vec<String> {
    let mut owners = BTreeMap::new();
    let mut assignments = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, group, event) in history.groups() {
        let GroupEvent::Synced {
            generation,
            owner,
            partitions,
            ..
        } = event
        else {
            continue;
        };
        let prefix = format!("{group}, generation {generation}");
        let assignment = assignments
            .entry((group, generation, owner))
            .or_insert(partitions);
        if *assignment != partitions {
            violations.push(format!(
                "{prefix}: {owner} got {assignment:?}, then {partitions:?}"
            ));
        }
        for partition in partitions {
            let first = owners
                .entry((group, generation, partition))
                .or_insert(owner);
            if *first != owner {
                violations.push(format!("{prefix}: {first} and {owner} own {partition}"));
            }
        }
    }
    violations
}

/// Checks that on a healthy node a group finishes rebalancing in time, with every partition
/// assigned.
pub(super) fn check_settled(history: &History) -> Vec<String> {
    let late = history
        .groups()
        .filter_map(|(_, group, event)| match event {
            GroupEvent::Settled { took, allowed } if took > allowed => Some(format!(
                "{group} is not stable after {took:?}; the limit is {allowed:?}"
            )),
            _ => None,
        });
    late.collect()
}

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;
    use crate::history::Event;

    fn generation_violations(events: [Event; 2]) -> usize {
        let [first, second] = events;
        check_generations(&vec![group_opened(), first, second].into()).len()
    }

    #[test]
    fn a_generation_below_a_synced_one_is_found() {
        assert_eq!(
            generation_violations([synced(1, 3, "a", &[0]), joined(2, 2)]),
            1
        );
        assert_eq!(
            generation_violations([synced(1, 3, "a", &[0]), synced(2, 2, "a", &[0])]),
            1
        );
    }

    #[test]
    fn earlier_requests_and_unsynced_generations_are_ignored() {
        assert_eq!(
            generation_violations([synced(1, 3, "a", &[0]), joined(1, 2)]),
            0
        );
        assert_eq!(generation_violations([joined(1, 3), joined(2, 2)]), 0);
        assert_eq!(
            generation_violations([synced(1, 3, "a", &[0]), joined(2, 3)]),
            0
        );
    }

    fn ownership_violations(generation: i32, owner: &str, partitions: &[i32]) -> usize {
        let events = vec![
            group_opened(),
            synced(1, 3, "a", &[0, 1]),
            synced(2, generation, owner, partitions),
        ];
        check_ownership(&events.into()).len()
    }

    #[test]
    fn a_partition_with_two_owners_in_one_generation_is_found() {
        assert_eq!(ownership_violations(3, "b", &[1, 2]), 1);
        assert_eq!(ownership_violations(3, "b", &[2]), 0);
        assert_eq!(ownership_violations(4, "b", &[0, 1]), 0);
    }

    #[test]
    fn a_member_with_two_assignments_in_one_generation_is_found() {
        assert_eq!(ownership_violations(3, "a", &[0]), 1);
        assert_eq!(ownership_violations(3, "a", &[0, 1]), 0);
    }

    #[test]
    fn a_group_that_is_stuck_is_found() {
        let violations =
            |took_ms| check_settled(&vec![group_opened(), settled(took_ms, 500)].into()).len();
        assert_eq!((violations(500), violations(501)), (0, 1));
    }
}
