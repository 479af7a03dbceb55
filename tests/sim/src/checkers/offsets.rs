//! Checks that a committed offset stays until a later commit replaces it.

use std::collections::BTreeMap;

use crate::history::{CommitNumber, FoundOffset, GroupEvent, GroupNumber, History, Mark};

/// A group and a partition of its topic.
type PartitionKey = (GroupNumber, i32);

/// One offset in an OffsetCommit request.
#[derive(Clone, Copy, Debug)]
struct Commit {
    offset: i64,
    sent: Mark,
    /// The first point at which the commit was known to have taken effect.
    known: Option<Mark>,
}

#[derive(Debug, Default)]
struct Commits(BTreeMap<CommitNumber, Commit>);

impl Commits {
    fn mark_applied(&mut self, commit: CommitNumber, now: Mark) {
        if let Some(commit) = self.0.get_mut(&commit) {
            commit.known.get_or_insert(now);
        }
    }

    /// Describes what is wrong with the response to an OffsetFetch sent at `requested_at`, if
    /// anything.
    fn violation(
        &self,
        requested_at: Mark,
        found: Option<FoundOffset>,
        may_be_lowered: bool,
    ) -> Option<String> {
        let mut known = self
            .0
            .iter()
            .filter(|(_, it)| it.known < Some(requested_at) && it.known.is_some());
        let Some(found) = found else {
            let (lost, _) = known.next_back()?;
            return Some(format!("has no offset, after {lost:?}"));
        };
        let commit = found.commit.and_then(|number| self.0.get(&number));
        let fits = |it: &&Commit| {
            it.offset == found.offset || (may_be_lowered && found.offset < it.offset)
        };
        let Some(commit) = commit.filter(fits) else {
            return Some(format!("has {found:?}, which was never committed"));
        };
        // A commit with an unknown outcome may have taken effect at any time.
        let end = commit.known?;
        let (later, _) = known.find(|(_, it)| end < it.sent)?;
        Some(format!("has {found:?}, which was replaced by {later:?}"))
    }
}

pub(super) fn check(history: &History) -> Vec<String> {
    let mut partitions: BTreeMap<PartitionKey, Commits> = BTreeMap::new();
    let mut violations = Vec::new();
    let mut kept_ends = Vec::new();
    for (_, group, event) in history.groups() {
        if let GroupEvent::RecordsGivenUp { partition, end } = event {
            kept_ends.push(((group, *partition), end));
        }
    }
    for (now, group, event) in history.groups() {
        match event {
            GroupEvent::CommitSent { commit, offsets } => {
                for &(partition, offset) in offsets {
                    let sent = Commit {
                        offset,
                        sent: now,
                        known: None,
                    };
                    let commits = partitions.entry((group, partition)).or_default();
                    commits.0.insert(*commit, sent);
                }
            }
            GroupEvent::CommitAcknowledged { commit, partition } => {
                let commits = partitions.entry((group, *partition)).or_default();
                commits.mark_applied(*commit, now);
            }
            GroupEvent::OffsetsSeen {
                requested_at,
                offsets,
            } => {
                for &(partition, found) in offsets {
                    let commits = partitions.entry((group, partition)).or_default();
                    let is_lowered = kept_ends.iter().any(|(key, end)| {
                        *key == (group, partition)
                            && found.is_some_and(|it| end.contains(&it.offset))
                    });
                    if let Some(violation) = commits.violation(*requested_at, found, is_lowered) {
                        violations.push(format!("{group}, partition {partition} {violation}"));
                    }
                    if let Some(commit) = found.and_then(|found| found.commit) {
                        commits.mark_applied(commit, now);
                    }
                }
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;
    use crate::history::Event;

    fn found(offset: i64, commit: u32) -> FoundOffset {
        FoundOffset {
            offset,
            commit: Some(CommitNumber(commit)),
        }
    }

    /// Counts the violations after two commits and an OffsetFetch. The second commit may be
    /// unacknowledged.
    fn count_violations(second_is_acknowledged: bool, seen: Option<FoundOffset>) -> usize {
        let mut events = vec![
            group_opened(),
            commit_sent(1, 10),
            commit_acknowledged(1),
            commit_sent(2, 20),
        ];
        if second_is_acknowledged {
            events.push(commit_acknowledged(2));
        }
        events.push(offsets_seen(events.len(), seen));
        check(&events.into()).len()
    }

    #[test]
    fn the_last_acknowledged_commit_or_a_later_one_is_valid() {
        assert_eq!(count_violations(true, Some(found(20, 2))), 0);
        assert_eq!(count_violations(false, Some(found(20, 2))), 0);
        assert_eq!(count_violations(false, Some(found(10, 1))), 0);
    }

    #[test]
    fn an_acknowledged_commit_that_is_lost_is_found() {
        assert_eq!(count_violations(true, Some(found(10, 1))), 1);
        assert_eq!(count_violations(false, None), 1);
    }

    #[test]
    fn an_offset_that_was_never_committed_is_found() {
        assert_eq!(count_violations(true, Some(found(21, 2))), 1);
        assert_eq!(count_violations(true, Some(found(19, 2))), 1);
        assert_eq!(count_violations(true, Some(found(20, 3))), 1);
    }

    #[test]
    fn an_offset_may_be_lowered_only_to_the_end_of_the_kept_records() {
        for (seen, violations) in [(7, 0), (6, 1), (8, 1)] {
            let Event::Group(group, _) = group_opened() else {
                unreachable!("the event is of a group");
            };
            let given_up = GroupEvent::RecordsGivenUp {
                partition: 0,
                end: 7..=7,
            };
            let events = vec![
                group_opened(),
                commit_sent(1, 10),
                commit_acknowledged(1),
                offsets_seen(3, Some(found(seen, 1))),
                Event::Group(group, given_up),
            ];
            assert_eq!(check(&events.into()).len(), violations, "{seen}");
        }
    }

    #[test]
    fn an_offset_that_was_seen_does_not_move_back() {
        let events: Vec<Event> = vec![
            group_opened(),
            commit_sent(1, 10),
            commit_acknowledged(1),
            commit_sent(2, 20),
            offsets_seen(4, Some(found(20, 2))),
            offsets_seen(5, Some(found(10, 1))),
        ];
        assert_eq!(check(&events.into()).len(), 1);
    }
}
