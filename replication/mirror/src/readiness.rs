//! Decides whether mirrors can be promoted without losing anything.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::assigned_partitions;
use types::{NodeId, TopicId};
use wire::consumer_protocol::Subscription;
use wire::messages::{consumer_group_describe, describe_groups, list_groups};

use super::bounds::{Bounds, Mismatch};
use super::offsets::{self, GROUPS_MAX, Groups};
use super::options::Filter;
use super::remote::{Clusters, Key, Name, Place, Remote};
use super::report::Problem;
use super::survey::{self, AllBounds};
use super::topics::Pair;
use super::{configs, dead_letters, reads};
use crate::mutants::{Mutant, is_on};

const ISOLATION_KEY: &str = "share.isolation.level";

/// The chosen topics on the source at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    ids: BTreeMap<Name, TopicId>,
    pub(super) bounds: BTreeMap<Key, Bounds>,
    groups: Groups,
}

impl Snapshot {
    /// Reads the named topics as the last refresh found them.
    pub(super) async fn take(clusters: &Clusters, names: &[Name]) -> Result<Self, Problem> {
        let view = clusters.source.view();
        let (mut ids, mut topics) = (BTreeMap::new(), Vec::new());
        for name in names {
            if let Some(topic) = view.topics.get(name) {
                ids.insert(Name::clone(name), topic.id);
                topics.push(&**topic);
            }
        }
        let mut groups = offsets::of_source(clusters, true).await.complete()?;
        if let Some(limit) = &groups.limit {
            check_named(&clusters.options.groups, &groups, limit)?;
            clusters.io.warn(limit);
        }
        for offsets in groups.offsets.values_mut() {
            offsets.retain(|key, _| ids.contains_key(&key.0));
        }
        groups.offsets.retain(|_, offsets| !offsets.is_empty());
        let places: Vec<_> = topics
            .iter()
            .flat_map(|it| &it.partitions)
            .cloned()
            .collect();
        let written = reads::log_ends(&clusters.source, &places).await;
        let bounds = known(survey::bounds_of(&clusters.source, topics.into_iter()).await)?;
        // With `acks=1`, producers get acknowledgements while the high watermark stands still.
        for (Place { key, .. }, written) in places.iter().zip(written) {
            if written? > bounds[key].end && !is_on(Mutant::UnreplicatedIgnored) {
                let (topic, index) = key;
                return Err(Problem(format!(
                    "{topic} partition {index} has records that the source has not replicated yet"
                )));
            }
        }
        Ok(Self {
            ids,
            bounds,
            groups,
        })
    }

    /// Fails if the source has not stood still since `before`.
    pub(super) fn check_unchanged(&self, before: &Self) -> Result<(), Problem> {
        if self.ids != before.ids || self.bounds.len() != before.bounds.len() {
            return Err(Problem(
                "topics or partitions have changed on the source".into(),
            ));
        }
        for (((topic, index), now), then) in self.bounds.iter().zip(before.bounds.values()) {
            if now.end != then.end {
                let text = format!("a producer writes to {topic} partition {index} on the source");
                return Err(Problem(text));
            }
        }
        // A group that is missing counts too, because a listing can miss one whose coordinator
        // moves.
        let (now, then) = (&self.groups.offsets, &before.groups.offsets);
        match (now.keys().chain(then.keys())).find(|&group| now.get(group) != then.get(group)) {
            Some(group) => Err(Problem(format!(
                "the offsets of group {group} change on the source"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn group_count(&self) -> usize {
        self.groups.offsets.len()
    }

    /// Fails if a transaction is open, or a group reads the topics or has unfinished records in them.
    pub(super) async fn check_unused(&self, source: &Remote) -> Result<(), Problem> {
        if let Some(((topic, index), bounds)) =
            self.bounds.iter().find(|(_, it)| it.stable < it.end)
        {
            return Err(Problem(format!(
                "a transaction is open at offset {} of {topic} partition {index} on the source",
                bounds.stable
            )));
        }
        for (&node, groups) in &self.groups.active {
            for groups in groups.chunks(GROUPS_MAX) {
                let mut known = subscriptions(source, node, groups).await?;
                // The workers of a share group have nothing to do once it has finished its records.
                let readers = groups.iter().filter(|it| it.group_type != "share");
                for group in readers.map(|it| &*it.group_id) {
                    // A group whose members are not known reads the topics that it has offsets for.
                    let topics = known.remove(group).unwrap_or_else(|| {
                        let offsets = self.groups.offsets.get(group).into_iter().flatten();
                        offsets.map(|(key, _)| key.0.to_string()).collect()
                    });
                    if let Some(topic) = topics.iter().find(|it| self.ids.contains_key(&***it)) {
                        return Err(Problem(format!(
                            "group {group} reads {topic} on the source"
                        )));
                    }
                }
            }
        }
        self.check_queues()
    }

    /// Fails if a share group has work left. Only its start offset is copied, so it would run the
    /// finished jobs above that again.
    fn check_queues(&self) -> Result<(), Problem> {
        for (group, starts) in &self.groups.shared {
            for (key, start) in starts {
                let Some(bounds) = self.bounds.get(key) else {
                    continue;
                };
                if !start.is_finished && start.offset.unwrap_or(0).max(bounds.start) < bounds.end {
                    let (topic, index) = key;
                    return Err(Problem(format!(
                        "share group {group} has unfinished records in {topic} partition {index}; \
                         let it finish them, or reset or delete it on the source"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Fails unless the mirrors have everything in this snapshot. Returns the groups that are
    /// ahead.
    pub(super) async fn check_copied(
        &self,
        clusters: &Clusters,
        pairs: &[&Pair],
    ) -> Result<Vec<String>, Problem> {
        let (target, mut copies) = (&clusters.target, Vec::new());
        for pair in pairs {
            let (source, copy) = pair
                .mirror()
                .ok_or_else(|| Problem(pair.status().describe()))?;
            let (name, want, got) = (&pair.name, source.partitions.len(), copy.partitions.len());
            if want != got {
                let text = format!("{name} has {want} partitions, and its mirror has {got}");
                return Err(Problem(text));
            }
            if pair.doubt.is_some() {
                return Err(Problem(pair.status().describe()));
            }
            if let Some((key, value)) = pair.changes.first() {
                return Err(Problem(format!("the mirror of {name} lacks {key}={value}")));
            }
            copies.push(&**copy);
        }
        let copied = known(survey::bounds_of(target, copies.into_iter()).await)?;
        let mut ends = BTreeMap::new();
        for (key, source) in &self.bounds {
            check_partition(key, *source, copied.get(key).copied().unwrap_or_default())?;
            ends.insert(key.clone(), source.end);
        }
        self.check_isolation(clusters).await?;
        let mut queues: Vec<Name> = self.groups.shared.keys().cloned().collect();
        queues.retain(|it| self.groups.offsets.contains_key(it));
        dead_letters::check_copied(clusters, &queues).await?;
        self.check_groups(clusters, &ends).await
    }

    /// Fails if a share group would get the jobs of aborted transactions only on the target.
    async fn check_isolation(&self, clusters: &Clusters) -> Result<(), Problem> {
        let is_committed = |it: &configs::Configs| it.get(ISOLATION_KEY) == "read_committed";
        for group in self.groups.shared.keys() {
            let theirs = configs::of_group(&clusters.source, group).await?;
            let ours = configs::of_group(&clusters.target, group).await?;
            match (theirs, ours) {
                (Ok(theirs), Ok(ours)) if is_committed(&theirs) && !is_committed(&ours) => {
                    return Err(Problem(format!(
                        "share group {group} lacks {ISOLATION_KEY}=read_committed on the target"
                    )));
                }
                (Ok(_), Ok(_)) => {}
                (Err(error), _) | (_, Err(error)) => {
                    let text = format!("{ISOLATION_KEY} of share group {group} cannot be compared");
                    return Err(Problem::of(text, &error));
                }
            }
        }
        Ok(())
    }

    /// Fails if a group would not continue on the target where it stopped on the source, unless it
    /// has moved already. Returns the groups that are ahead.
    async fn check_groups(
        &self,
        clusters: &Clusters,
        ends: &BTreeMap<Key, i64>,
    ) -> Result<Vec<String>, Problem> {
        let (target, options) = (&clusters.target, &clusters.options);
        let listed = offsets::list(target, &options.groups).await.complete()?;
        let mut names: BTreeSet<&Name> = BTreeSet::new();
        names.extend(self.groups.offsets.keys().chain(listed.coordinators.keys()));
        let is_shared = |it: &str| {
            let is_copied = self.groups.offsets.contains_key(it);
            let known = if is_copied { &self.groups } else { &listed };
            known.shared.contains_key(it)
        };
        let ours = offsets::of_target(target, names.into_iter(), is_shared).await;
        let ours = ours.complete()?;
        for (topic, groups) in survey::compare_groups(&self.groups, &ours, ends) {
            for it in groups.iter().filter(|it| it.behind > 0) {
                let group = it.group.as_str();
                if it.missing > 0 || !listed.joined.contains(group) {
                    let text =
                        format!("the offsets of group {group} in {topic} are not copied yet");
                    return Err(Problem(text));
                }
                if !options.keeps_groups_ahead {
                    return Err(Problem(format!(
                        "group {group} has had members on the target, and would repeat records of \
                         {topic} there; reset it to the source's offsets in that topic, or accept \
                         that with --keep-groups-ahead"
                    )));
                }
            }
        }
        let ahead = groups_ahead(&self.groups, &ours, ends);
        let mut idle: Vec<&str> = ahead.iter().map(String::as_str).collect();
        idle.retain(|&group| !listed.is_active(group));
        if !options.keeps_groups_ahead && !idle.is_empty() {
            // The flag accepts all of them, so all are named.
            return Err(Problem(format!(
                "these groups have offsets on the target that are above the source's or only \
                 there, so they would skip records: {}; reset or delete them on the target, or \
                 accept them all with --keep-groups-ahead",
                idle.join(", ")
            )));
        }
        Ok(ahead)
    }
}

/// Fails unless the user has named the groups, and the source has listed one for each pattern.
fn check_named(chosen: &Filter, groups: &Groups, limit: &Problem) -> Result<(), Problem> {
    if chosen.is_all() {
        let text = format!("{limit}; grant it, or name each group with --groups");
        return Err(Problem(text));
    }
    let names: Vec<&str> = groups.coordinators.keys().map(|it| &**it).collect();
    match chosen.unmatched(&names) {
        Some(pattern) => Err(Problem(format!("{limit}, and none matches {pattern}"))),
        None => Ok(()),
    }
}

/// Returns the groups with an offset in one of the partitions that is higher on the target, or that
/// the source does not have.
fn groups_ahead(source: &Groups, target: &Groups, ends: &BTreeMap<Key, i64>) -> Vec<String> {
    let mut ahead = Vec::new();
    for (group, offsets) in &target.offsets {
        let is_ahead = offsets.iter().any(|(key, ours)| {
            let theirs = source.offsets.get(group).and_then(|it| it.get(key));
            let end = ends.get(key);
            end.is_some_and(|&end| theirs.is_none_or(|it| ours.offset > it.offset.min(end)))
        });
        if is_ahead {
            ahead.push(group.to_string());
        }
    }
    ahead
}

fn check_partition((topic, index): &Key, source: Bounds, copy: Bounds) -> Result<(), Problem> {
    match source.mismatch(copy) {
        None => Ok(()),
        Some(Mismatch::Shorter { .. }) if is_on(Mutant::PromotedWhileBehind) => Ok(()),
        Some(mismatch) => Err(Problem(format!(
            "the copy of {topic} partition {index} {mismatch}"
        ))),
    }
}

fn known(all: AllBounds) -> Result<BTreeMap<Key, Bounds>, Problem> {
    let mut known = BTreeMap::new();
    for (key, bounds) in all {
        known.insert(key, bounds?);
    }
    Ok(known)
}

/// Returns the topics that each group's members read. A group is left out if that is not known, as
/// during a rebalance.
async fn subscriptions(
    source: &Remote,
    node: NodeId,
    groups: &[list_groups::Group],
) -> Result<BTreeMap<String, Vec<String>>, Problem> {
    let named = |types: &[&str]| -> Vec<String> {
        let chosen = groups.iter().filter(|it| types.contains(&&*it.group_type));
        chosen.map(|it| it.group_id.clone()).collect()
    };
    let (classic, consumer) = (named(&["", "classic"]), named(&["consumer"]));
    let mut known = BTreeMap::new();
    if !classic.is_empty() {
        let request = describe_groups::Request {
            groups: classic,
            ..Default::default()
        };
        for group in source.call(node, request).await?.groups {
            let mut topics = Vec::new();
            for member in &group.members {
                topics.extend(
                    Subscription::decode(&member.member_metadata)
                        .unwrap_or_default()
                        .topics,
                );
                topics.extend(
                    assigned_partitions(&member.member_assignment)
                        .into_iter()
                        .map(|it| it.0),
                );
            }
            if matches!(&*group.group_state, "Stable" | "Empty") {
                known.insert(group.group_id, topics);
            }
        }
    }
    if !consumer.is_empty() {
        let request = consumer_group_describe::Request {
            group_ids: consumer,
            ..Default::default()
        };
        for group in source.call(node, request).await?.groups {
            let mut topics = Vec::new();
            for member in group.members {
                topics.extend(member.subscribed_topic_names);
                let assigned = member.assignment.topic_partitions.into_iter();
                topics.extend(assigned.map(|it| it.topic_name));
            }
            if group.error_code == 0 {
                known.insert(group.group_id, topics);
            }
        }
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_complete_if_it_is_stable_up_to_the_end_and_has_no_deleted_records() {
        let bounds = |start, stable, end| Bounds { start, stable, end };
        let check = |copy| check_partition(&("t".into(), 0), bounds(5, 9, 9), copy);
        assert!(check(bounds(5, 9, 9)).is_ok() && check(bounds(6, 9, 9)).is_ok());
        for copy in [
            bounds(5, 8, 8),
            bounds(5, 10, 10),
            bounds(4, 9, 9),
            bounds(5, 7, 9),
        ] {
            assert!(check(copy).is_err(), "{copy:?}");
        }
    }

    #[test]
    fn a_user_who_cannot_list_all_groups_must_see_one_for_each_pattern() {
        let mut groups = Groups::default();
        groups.coordinators.insert("seen".into(), NodeId(1));
        groups.coordinators.insert("queue".into(), NodeId(1));
        let check = |names: &[&'static str]| {
            let patterns = names
                .iter()
                .map(|&name| (name.to_owned(), move |it: &str| it == name));
            check_named(&Filter::any_of(patterns), &groups, &Problem("few".into()))
        };
        assert_eq!(check(&["seen", "queue"]), Ok(()));
        assert!(check(&[]).is_err());
        let refusal = Problem("few, and none matches hidden".into());
        assert_eq!(check(&["seen", "hidden"]), Err(refusal));
    }
}
