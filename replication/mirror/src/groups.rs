//! Copies the offsets of groups, but only after the records that were written before them.
//!
//! A round reads the offsets and then the log ends of all partitions. It commits once every copy is
//! stable up to that end. A processor that starts from these offsets after a failover may repeat
//! work, but finds its input and the output of all earlier work.

use std::collections::BTreeMap;
use std::rc::Rc;

use types::{ErrorCode, NodeId};

use super::machine::join_all;
use super::offsets::{self, Committed, Groups, Offsets};
use super::partitions::{Copier, Entry};
use super::reads;
use super::remote::{Key, Name, Place};
use super::report::{Problem, State};
use crate::mutants::{Mutant, is_on};

/// The number of intervals for which a partition delays a round before it is reported.
const DELAY_INTERVALS_MAX: u32 = 6;

/// The source's offsets as of the last round that dealt with each.
type Seen = BTreeMap<Name, Offsets>;

/// The mirror of each partition that is copied, and the offset up to which it is stable.
type Reached = BTreeMap<Key, (Place, i64)>;

pub(super) async fn run(copier: Rc<Copier>) {
    let (clusters, mut seen) = (&copier.clusters, Seen::new());
    let has_started = || copier.topics.borrow().is_some();
    clusters.io.wait(None, has_started).await;
    let mut has_failed = false;
    loop {
        let started = copier.now();
        let mut pause = clusters.options.interval;
        match round(&copier, &mut seen).await {
            Ok(()) => {
                copier.counters.borrow_mut().groups_synced_at = Some(started);
                has_failed = false;
            }
            // A first failure is usually a coordinator that is still loading.
            Err(_) if !has_failed => {
                (has_failed, pause) = (true, pause.min(4 * clusters.options.backoff));
            }
            Err(problem) => clusters
                .io
                .warn(format!("group offsets are delayed: {problem}")),
        }
        clusters.io.sleep(pause).await;
    }
}

async fn round(copier: &Copier, seen: &mut Seen) -> Result<(), Problem> {
    let clusters = &copier.clusters;
    let before = clusters.source.view();
    let theirs = offsets::of_source(clusters, false).await;
    if let Some(limit) = &theirs.limit {
        clusters.io.warn(limit);
    }
    if theirs.problem.is_none() {
        seen.retain(|group, _| theirs.offsets.contains_key(group));
    }
    if theirs.offsets.is_empty() {
        return theirs.problem.map_or(Ok(()), Err);
    }
    let places = clusters.source.census().await?.into_values();
    let places: Vec<Place> = places.filter(|it| is_expected(copier, it)).collect();
    // With `acks=1`, a group's output may still be above the high watermark.
    let ends = if is_on(Mutant::OffsetsBeforeReplication) {
        reads::high_watermarks(&clusters.source, &places).await
    } else {
        reads::log_ends(&clusters.source, &places).await
    };
    let ends = ends.into_iter().collect::<Result<Vec<i64>, Problem>>()?;
    let ends: Vec<(Place, i64)> = places.into_iter().zip(ends).collect();
    if !is_on(Mutant::OffsetsBeforeRecords) {
        await_records(copier, &ends).await?;
    }
    warn_of_stopped_topic(copier);
    let mut reached = Reached::new();
    for (place, end) in ends {
        // The offsets may be of an earlier topic with this name.
        let is_same = (before.topics.get(&place.key.0)).is_some_and(|it| it.id == place.id);
        if let Some(mirror) = mirror_up_to(copier, &place, end).filter(|_| is_same) {
            reached.insert(place.key, (mirror, end));
        }
    }
    commit_all(copier, &theirs, &reached, seen).await?;
    theirs.problem.map_or(Ok(()), Err)
}

/// One stopped topic does not hold back every group, although one of them may write to it.
fn warn_of_stopped_topic(copier: &Copier) {
    let topics = copier.topics.borrow();
    let mut entries = topics.iter().flatten();
    let is_left_out = |it: &Entry| it.excluded.is_some() && it.status.state != State::Promoted;
    if let Some((topic, _)) = entries.find(|(_, it)| it.is_stopped() || is_left_out(it)) {
        copier.clusters.io.warn(format!(
            "group offsets do not wait for {topic}, which is not copied; after a failover, an \
             application that writes to it would not write the missing records again"
        ));
    }
}

/// Returns whether a source partition is copied, or soon will be.
fn is_expected(copier: &Copier, place: &Place) -> bool {
    let topics = copier.topics.borrow();
    let entry = topics.as_ref().and_then(|it| it.get(&place.key.0));
    entry.is_none_or(|it| it.expects(place.id))
}

/// Returns the mirror of a source partition if it is being copied and is stable up to `end`. One
/// that a round has stopped waiting for may be copied again by now, and be far behind.
fn mirror_up_to(copier: &Copier, place: &Place, end: i64) -> Option<Place> {
    let topics = copier.topics.borrow();
    let entry = topics.as_ref()?.get(&place.key.0)?;
    let partition = entry
        .partitions
        .get(usize::try_from(place.key.1).ok()?)?
        .borrow();
    let is_copied = partition.source.id == place.id && !entry.is_stopped();
    let bounds = partition
        .copy_bounds
        .filter(|_| is_copied && partition.is_compared)?;
    let has_reached = bounds.stable >= end || is_on(Mutant::OffsetsBeforeRecords);
    has_reached.then(|| partition.target.clone())
}

/// Waits until every copy is stable up to its end, or is no longer expected.
async fn await_records(copier: &Copier, ends: &[(Place, i64)]) -> Result<(), Problem> {
    let clusters = &copier.clusters;
    let patience = clusters.options.interval * DELAY_INTERVALS_MAX;
    let mut warn_at = copier.now().after(patience);
    for (place, end) in ends {
        let (topic, index) = &place.key;
        while is_expected(copier, place) && mirror_up_to(copier, place, *end).is_none() {
            if copier.now() >= warn_at {
                warn_at = copier.now().after(patience);
                clusters.io.warn(format!(
                    "group offsets wait until {topic} partition {index} is replicated and copied up \
                     to offset {end}, and its transactions before that have ended"
                ));
                // The source may have lost the records or the whole topic.
                let current = clusters.source.census().await?.remove(&place.key);
                let current = current.filter(|it| it.id == place.id);
                let ends = reads::log_ends(&clusters.source, current.as_slice()).await;
                if !matches!(ends[..], [Ok(now)] if now >= *end) {
                    let text =
                        format!("the source does not have {topic} partition {index} as before");
                    return Err(Problem(text));
                }
            }
            clusters.io.sleep(clusters.options.backoff).await;
        }
    }
    Ok(())
}

async fn commit_all(
    copier: &Copier,
    theirs: &Groups,
    reached: &Reached,
    seen: &mut Seen,
) -> Result<(), Problem> {
    let target = &copier.clusters.target;
    let is_relevant = |offsets: &Offsets| offsets.keys().any(|key| reached.contains_key(key));
    let relevant = theirs.offsets.iter().filter(|(_, it)| is_relevant(it));
    let mut ours = offsets::of_target(target, relevant.map(|(group, _)| group)).await;
    let mut nodes: BTreeMap<NodeId, Vec<Update<'_>>> = BTreeMap::new();
    for (group, source) in &theirs.offsets {
        if let Some((copied, &node)) = ours.offsets.get(group).zip(ours.coordinators.get(group)) {
            let seen = seen.entry(Name::clone(group)).or_default();
            let offsets = choose(source, copied, reached, seen);
            if !offsets.is_empty() {
                nodes
                    .entry(node)
                    .or_default()
                    .push(Update { group, offsets });
            }
        }
    }
    let commits = nodes.iter().map(async |(&node, updates)| {
        let mut results = Vec::new();
        for update in updates {
            let result = offsets::commit(target, node, update.group, &update.offsets).await;
            let has_failed = result.is_err();
            results.push((update, result));
            if has_failed {
                break;
            }
        }
        results
    });
    let mut problem = ours.problem.take();
    for (Update { group, offsets }, result) in join_all(commits).await.into_iter().flatten() {
        let errors = result.map_err(|it| problem = Some(it)).unwrap_or_default();
        for ((place, _), error) in offsets.iter().zip(errors) {
            match error {
                None => copier.counters.borrow_mut().committed_offsets += 1,
                // The group has moved. A later commit would rewind it.
                Some(error) if error.known() == Some(ErrorCode::UnknownMemberId) => {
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
            let committed = theirs.offsets[*group][&place.key].clone();
            let seen = seen.entry(Name::clone(group)).or_default();
            seen.insert(place.key.clone(), committed);
        }
    }
    problem.map_or(Ok(()), Err)
}

struct Update<'a> {
    group: &'a Name,
    offsets: Vec<(&'a Place, Committed)>,
}

/// Returns the offsets to commit for one group, and records the others as seen.
///
/// An offset is lowered only if it has changed on the source, so a group that has moved to the
/// target early is not rewound.
fn choose<'a>(
    source: &Offsets,
    copied: &Offsets,
    reached: &'a Reached,
    seen: &mut Offsets,
) -> Vec<(&'a Place, Committed)> {
    seen.retain(|key, _| source.contains_key(key));
    let mut chosen = Vec::new();
    for (key, committed) in source {
        let Some((place, end)) = reached.get(key) else {
            continue;
        };
        let wanted = Committed {
            offset: committed.offset.min(*end),
            metadata: committed.metadata.clone(),
        };
        let has_changed = seen.get(key).is_some_and(|it| it != committed);
        let is_due = |it: &Committed| it.offset < wanted.offset || (has_changed && *it != wanted);
        if copied.get(key).is_none_or(is_due) {
            chosen.push((place, wanted));
        } else {
            seen.insert(key.clone(), committed.clone());
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounds::Bounds;
    use crate::options::Options;
    use crate::partitions::tests::{entry, place};
    use crate::remote::Clusters;

    /// Returns the offset to commit in a partition that ends at 100.
    fn chosen(source: i64, copied: Option<i64>, seen: Option<i64>) -> Option<i64> {
        let key: Key = ("t".into(), 0);
        let offsets = |offset: Option<i64>| {
            let (mut offsets, metadata) = (Offsets::new(), String::new());
            offsets.extend(offset.map(|offset| (key.clone(), Committed { offset, metadata })));
            offsets
        };
        let reached = Reached::from([(key.clone(), (place(), 100))]);
        let (source, copied) = (offsets(Some(source)), offsets(copied));
        let chosen = choose(&source, &copied, &reached, &mut offsets(seen));
        chosen.first().map(|(_, committed)| committed.offset)
    }

    #[test]
    fn an_offset_rises_with_the_source_up_to_the_end() {
        assert_eq!(chosen(0, None, None), Some(0));
        assert_eq!(chosen(40, Some(30), None), Some(40));
        assert_eq!(chosen(5000, Some(30), Some(5000)), Some(100));
        assert_eq!(chosen(5000, Some(100), Some(5000)), None);
    }

    #[test]
    fn an_offset_falls_only_if_it_changed_on_the_source() {
        assert_eq!(chosen(10, Some(70), None), None);
        assert_eq!(chosen(10, Some(70), Some(10)), None);
        assert_eq!(chosen(20, Some(40), Some(40)), Some(20));
    }

    #[test]
    fn a_mirror_that_is_copied_but_behind_gets_no_offsets() {
        let copier = Copier::new(Clusters::new(Options::new(Vec::new(), Vec::new())));
        let entry = entry();
        entry.partitions[0].borrow_mut().confirm();
        entry.partitions[0].borrow_mut().copy_bounds = Some(Bounds {
            start: 0,
            stable: 4,
            end: 6,
        });
        let topics = BTreeMap::from([(Name::from("t"), entry)]);
        copier.topics.replace(Some(topics));
        assert_eq!(mirror_up_to(&copier, &place(), 4), Some(place()));
        assert_eq!(mirror_up_to(&copier, &place(), 5), None);
    }
}
