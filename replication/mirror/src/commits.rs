//! Chooses the offsets that groups get on the target, and commits them.

use std::collections::BTreeMap;

use types::NodeId;

use super::machine::join_all;
use super::offsets::{self, Committed, Groups, Offsets, Scope};
use super::partitions::Copier;
use super::remote::{Key, Name, Place};
use super::report::Problem;

/// The metadata of a log start that stands in for an offset which must wait. It tells any later
/// copier that this is not the group's own offset. Kafka Streams needs it to be valid Base64.
pub const STAND_IN_METADATA: &str = "riverrun";

/// The source's offsets as of the last round that dealt with each, or what it committed instead.
pub(super) type Seen = BTreeMap<Name, Offsets>;

/// How far a group's offset in a mirror may rise.
#[derive(Clone, Copy, Debug)]
pub(super) enum Limit {
    /// Everything that was written before the source's offsets is copied, here up to this end.
    End(i64),
    /// A group's output may be missing, so only this log start is safe.
    Start(i64),
}

/// The mirror and the limit of each partition.
pub(super) type Limits = BTreeMap<Key, (Place, Limit)>;

/// For each partition, the lowest offset on the target of a group that is further on the source.
pub(super) type Needed = BTreeMap<Key, i64>;

#[derive(Debug)]
pub(super) struct Outcome {
    /// `None` if the offsets of some group could not be read.
    pub(super) needed: Option<Needed>,
    pub(super) problem: Option<Problem>,
}

pub(super) async fn commit_all(
    copier: &Copier,
    theirs: &Groups,
    limits: &Limits,
    seen: &mut Seen,
) -> Outcome {
    let target = &copier.clusters.target;
    let is_relevant = |offsets: &Offsets| offsets.keys().any(|key| limits.contains_key(key));
    let relevant = theirs.offsets.iter().filter(|(_, it)| is_relevant(it));
    let is_shared = |it: &str| theirs.shared.contains_key(it);
    let mut ours = offsets::of_target(target, relevant.map(|(group, _)| group), is_shared).await;
    let listed = offsets::list(target, &copier.clusters.options.groups).await;
    let nodes = plan(theirs, &ours, &listed, limits, seen);
    let commits = nodes.values().map(async |updates| {
        let mut results = Vec::new();
        for update in updates {
            let result =
                offsets::commit(target, &ours, update.group, &update.offsets, Scope::Mirrors).await;
            let has_failed = result.is_err();
            results.push((update, result));
            if has_failed {
                break;
            }
        }
        results
    });
    let results = join_all(commits).await;
    let mut problem = ours.problem.take().or_else(|| listed.problem.clone());
    let is_known = problem.is_none();
    for (Update { group, offsets }, result) in results.into_iter().flatten() {
        let errors = result.map_err(|it| problem = Some(it)).unwrap_or_default();
        for ((place, sent), error) in offsets.iter().zip(errors) {
            // A rewind is recorded as it is, so that the source's metadata later counts as a change.
            let is_rewind = error.is_none()
                && sent.metadata != STAND_IN_METADATA
                && matches!(limits[&place.key].1, Limit::Start(_));
            match error {
                None => {
                    copier.counters.borrow_mut().committed_offsets += 1;
                    let copied = ours.offsets.entry(Name::clone(group)).or_default();
                    copied.insert(place.key.clone(), sent.clone());
                }
                // The group has moved. A later commit would rewind it.
                Some(error) if offsets::is_in_use(&error) => {
                    let text =
                        format!("group {group} has members on the target, so it is not copied");
                    target.io.warn(text);
                }
                Some(error) => {
                    let action = format!("commit the offsets of group {group}");
                    problem = Some(target.refusal(&action, &error));
                    continue;
                }
            }
            let source = &theirs.offsets[*group][&place.key];
            let dealt = if is_rewind { sent } else { source };
            let seen = seen.entry(Name::clone(group)).or_default();
            seen.insert(place.key.clone(), dealt.clone());
        }
    }
    // A group with members on the target reads there by itself.
    ours.offsets.retain(|group, _| !listed.is_active(group));
    let needed = is_known.then(|| find_needed(theirs, &ours));
    Outcome { needed, problem }
}

/// Returns the commits for each of the target's coordinators.
fn plan<'a>(
    theirs: &'a Groups,
    ours: &Groups,
    listed: &Groups,
    limits: &'a Limits,
    seen: &mut Seen,
) -> BTreeMap<NodeId, Vec<Update<'a>>> {
    let mut nodes: BTreeMap<NodeId, Vec<Update<'a>>> = BTreeMap::new();
    for (group, source) in &theirs.offsets {
        if let Some((copied, &node)) = ours.offsets.get(group).zip(ours.coordinators.get(group)) {
            let seen = seen.entry(Name::clone(group)).or_default();
            let has_moved =
                listed.joined.contains(group) || !listed.coordinators.contains_key(group);
            let offsets = choose(source, Target { copied, has_moved }, limits, seen);
            if !offsets.is_empty() {
                let updates = nodes.entry(node).or_default();
                updates.push(Update { group, offsets });
            }
        }
    }
    nodes
}

fn find_needed(theirs: &Groups, ours: &Groups) -> Needed {
    let mut needed = Needed::new();
    for (group, copied) in &ours.offsets {
        for (key, source) in theirs.offsets.get(group).into_iter().flatten() {
            let offset = copied.get(key).map_or(0, |it| it.offset);
            if offset < source.offset {
                let lowest = needed.entry(key.clone()).or_insert(offset);
                *lowest = offset.min(*lowest);
            }
        }
    }
    needed
}

struct Update<'a> {
    group: &'a Name,
    offsets: Vec<(&'a Place, Committed)>,
}

/// A group on the target.
#[derive(Clone, Copy)]
struct Target<'a> {
    copied: &'a Offsets,
    /// Whether it may have had members there, so that its offsets are its own.
    has_moved: bool,
}

/// Returns the offsets to commit for one group, and records the others as seen.
///
/// An offset is lowered only if it has changed on the source. For a group that has moved, the same
/// holds for raising it, which would undo a reset.
fn choose<'a>(
    source: &Offsets,
    target: Target<'_>,
    limits: &'a Limits,
    seen: &mut Offsets,
) -> Vec<(&'a Place, Committed)> {
    seen.retain(|key, _| source.contains_key(key));
    let mut chosen = Vec::new();
    for (key, committed) in source {
        let copied = target.copied.get(key);
        match limits.get(key) {
            None => {}
            Some((place, Limit::Start(start))) => {
                let is_rewound = seen.get(key).is_some_and(|it| committed.offset < it.offset);
                let floor = committed.offset.min(*start);
                // Without an offset in the log, a consumer would by default start at the end.
                if copied.is_none_or(|it| it.offset < floor) {
                    let stand_in = Committed {
                        offset: floor,
                        metadata: STAND_IN_METADATA.to_owned(),
                    };
                    chosen.push((place, stand_in));
                } else if let Some(it) =
                    copied.filter(|it| is_rewound && it.offset > committed.offset)
                {
                    chosen.push((place, it.at_most(committed.offset)));
                } else {
                    // A new copier needs this to notice a later change.
                    seen.entry(key.clone()).or_insert_with(|| committed.clone());
                }
            }
            Some((place, Limit::End(end))) => {
                let wanted = committed.at_most(*end);
                let has_changed = seen.get(key).is_some_and(|it| {
                    it.offset != committed.offset || (it != committed && !target.has_moved)
                });
                let is_due = |it: &Committed| {
                    let is_behind = it.offset < wanted.offset && !target.has_moved;
                    *it != wanted && (has_changed || is_behind || it.metadata == STAND_IN_METADATA)
                };
                if copied.is_none_or(is_due) {
                    chosen.push((place, wanted));
                } else {
                    seen.insert(key.clone(), committed.clone());
                }
            }
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::tests::place;

    struct Case {
        limit: Limit,
        has_moved: bool,
    }

    const COPIED: Case = Case {
        limit: Limit::End(100),
        has_moved: false,
    };

    impl Case {
        fn chosen(&self, source: i64, copied: Option<i64>, seen: Option<i64>) -> Option<i64> {
            let offsets = |offset: Option<i64>| {
                let mut offsets = Offsets::new();
                offsets.extend(offset.map(|it| (place().key, Committed::at(it))));
                offsets
            };
            let limits = Limits::from([(place().key, (place(), self.limit))]);
            let target = Target {
                copied: &offsets(copied),
                has_moved: self.has_moved,
            };
            let chosen = choose(&offsets(Some(source)), target, &limits, &mut offsets(seen));
            chosen.first().map(|(_, committed)| committed.offset)
        }
    }

    #[test]
    fn an_offset_rises_with_the_source_up_to_the_end() {
        assert_eq!(COPIED.chosen(0, None, None), Some(0));
        assert_eq!(COPIED.chosen(40, Some(30), None), Some(40));
        assert_eq!(COPIED.chosen(5000, Some(30), Some(5000)), Some(100));
        assert_eq!(COPIED.chosen(5000, Some(100), Some(5000)), None);
    }

    #[test]
    fn an_offset_falls_only_if_it_changed_on_the_source() {
        assert_eq!(COPIED.chosen(10, Some(70), None), None);
        assert_eq!(COPIED.chosen(10, Some(70), Some(10)), None);
        assert_eq!(COPIED.chosen(20, Some(40), Some(40)), Some(20));
    }

    #[test]
    fn a_new_copier_notices_a_rewind_while_offsets_wait() {
        let at = |offset| Offsets::from([(place().key, Committed::at(offset))]);
        let limits = Limits::from([(place().key, (place(), Limit::Start(0)))]);
        let target = Target {
            copied: &at(90),
            has_moved: false,
        };
        let mut seen = Offsets::new();
        assert!(choose(&at(100), target, &limits, &mut seen).is_empty());
        assert_eq!(choose(&at(10), target, &limits, &mut seen)[0].1.offset, 10);
    }

    #[test]
    fn a_new_copier_replaces_the_stand_in_of_a_group_that_has_had_members() {
        let source = Offsets::from([(place().key, Committed::at(40))]);
        let mut copied = Offsets::new();
        for (limit, offset) in [(Limit::Start(5), 5), (Limit::End(100), 40)] {
            let limits = Limits::from([(place().key, (place(), limit))]);
            let target = Target {
                copied: &copied,
                has_moved: true,
            };
            let (_, committed) = choose(&source, target, &limits, &mut Offsets::new()).remove(0);
            assert_eq!(committed.offset, offset);
            copied.insert(place().key, committed);
        }
        assert_eq!(copied, source);
    }

    #[test]
    fn the_reset_of_a_group_that_has_moved_is_not_undone() {
        let moved = Case {
            has_moved: true,
            ..COPIED
        };
        assert_eq!(moved.chosen(40, Some(10), None), None);
        assert_eq!(moved.chosen(40, Some(10), Some(40)), None);
        assert_eq!(moved.chosen(50, Some(10), Some(40)), Some(50));
        assert_eq!(moved.chosen(40, None, None), Some(40));
        assert_eq!(moved.chosen(40, Some(0), Some(0)), Some(40));
    }

    #[test]
    fn an_offset_that_must_wait_stays_between_the_log_start_and_the_source() {
        let held = Case {
            limit: Limit::Start(5),
            ..COPIED
        };
        assert_eq!(held.chosen(40, None, None), Some(5));
        assert_eq!(held.chosen(2, None, None), Some(2));
        assert_eq!(held.chosen(40, Some(3), Some(3)), Some(5));
        assert_eq!(held.chosen(40, Some(30), Some(30)), None);
        assert_eq!(held.chosen(10, Some(30), Some(30)), Some(10));
        assert_eq!(held.chosen(10, Some(30), Some(10)), None);
    }
}
