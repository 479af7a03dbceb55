//! Copies the offsets of groups, but only after the records that were written before them.
//!
//! A round takes a *checkpoint*: the offsets, and then the log ends of all partitions, because
//! nothing tells where a group writes. It is committed once every copy is stable up to its end. A
//! processor that starts from these offsets after a failover may repeat work, but finds its input
//! and the output of all earlier work. Until then, a group without an offset gets the log start.
//!
//! A checkpoint also lets the mirrors delete what their sources had deleted before it was taken, as
//! far as the groups have passed that on the target.

use std::collections::BTreeMap;
use std::rc::Rc;

use types::{Monotonic, TopicId};

use super::commits::{Limit, Limits, Needed, Seen, commit_all};
use super::dead_letters;
use super::log_ends::LogEnds;
use super::offsets::{self, Groups};
use super::partitions::{Copier, Shared};
use super::reads;
use super::remote::{Key, Name, Place, View};
use super::report::{Problem, State};
use crate::mutants::{Mutant, is_on};

/// The number of intervals for which a partition delays a checkpoint before it is reported.
const DELAY_INTERVALS_MAX: u32 = 6;

pub(super) async fn run(copier: Rc<Copier>) {
    let clusters = &copier.clusters;
    let has_started = || copier.topics.borrow().is_some();
    clusters.io.wait(None, has_started).await;
    let mut rounds = Rounds {
        copier: &copier,
        seen: Seen::new(),
        log_ends: LogEnds::new(clusters.options.interval),
        pending: None,
    };
    let short_pause = clusters.options.interval.min(4 * clusters.options.backoff);
    let mut has_failed = false;
    loop {
        let mut pause = clusters.options.interval;
        match Box::pin(rounds.round()).await {
            Ok(()) => has_failed = false,
            // A first failure is usually a coordinator that is still loading.
            Err(_) if !has_failed => {
                (has_failed, pause) = (true, short_pause);
            }
            Err(problem) => clusters
                .io
                .warn(format!("group offsets are delayed: {problem}")),
        }
        clusters.io.sleep(pause).await;
    }
}

struct Rounds<'a> {
    copier: &'a Copier,
    seen: Seen,
    log_ends: LogEnds,
    /// The oldest checkpoint that waits. A copy that lags would never reach the newest one.
    pending: Option<Checkpoint>,
}

impl Rounds<'_> {
    async fn round(&mut self) -> Result<(), Problem> {
        let copier = self.copier;
        let options = &copier.clusters.options;
        let mut latest = Checkpoint::take(copier, &mut self.log_ends).await?;
        if latest.groups.problem.is_none() {
            self.seen
                .retain(|group, _| latest.groups.offsets.contains_key(group));
        }
        let deadline = copier.now().after(options.interval);
        while !latest.advance(copier) && latest.unknown_end().is_none() && copier.now() < deadline {
            copier.clusters.io.sleep(options.backoff).await;
        }
        self.pending
            .take_if(|it| latest.waits.is_empty() || it.is_lost(&latest));
        let mut result = Ok(());
        if let Some(reached) = self.pending.take_if(|it| it.advance(copier)) {
            result = self.commit(&reached).await;
        }
        result = result.and(self.commit(&latest).await);
        if let Some(problem) = latest.unknown_end() {
            return Err(problem);
        }
        if !latest.waits.is_empty() {
            self.pending.get_or_insert(latest).warn_of_delay(copier);
        }
        result
    }

    /// Commits as much of a checkpoint as is safe.
    async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Problem> {
        let copier = self.copier;
        let groups = &checkpoint.groups;
        let limits = checkpoint.limits(copier);
        if groups.offsets.is_empty() {
            checkpoint.release(copier, &limits, &Needed::new());
        } else {
            checkpoint.warn_of_offline_partition(copier);
            let outcome = commit_all(copier, groups, &limits, &mut self.seen).await;
            if let Some(needed) = &outcome.needed {
                checkpoint.release(copier, &limits, needed);
            }
            let mut queues: Vec<Name> = Vec::new();
            for (group, starts) in &groups.shared {
                let reads_mirror = starts.iter().any(|it| limits.contains_key(&it.0));
                queues.extend(reads_mirror.then(|| Name::clone(group)));
            }
            if let Err(problem) = dead_letters::copy(&copier.clusters, &queues).await {
                copier.clusters.io.warn(problem);
            }
            outcome.problem.map_or(Ok(()), Err)?;
        }
        groups.problem.clone().map_or(Ok(()), Err)?;
        if checkpoint.waits.is_empty() {
            copier.counters.borrow_mut().groups_synced_at = Some(checkpoint.at);
        }
        Ok(())
    }
}

type Ends = BTreeMap<Key, (Place, Result<i64, Problem>)>;

struct Checkpoint {
    at: Monotonic,
    /// The source's topics before the offsets were read.
    view: Rc<View>,
    /// The source's log starts before the offsets were read, where a mirror has not followed yet.
    starts: Vec<(Shared, i64)>,
    groups: Groups,
    ends: Ends,
    /// The partitions whose copies have not reached their ends.
    waits: Vec<Key>,
}

impl Checkpoint {
    async fn take(copier: &Copier, log_ends: &mut LogEnds) -> Result<Self, Problem> {
        let source = &copier.clusters.source;
        let at = copier.now();
        let view = source.view();
        let starts = held_starts(copier);
        let groups = offsets::of_source(&copier.clusters, false).await;
        if let Some(limit) = &groups.limit {
            source.io.warn(limit);
        }
        let places = source.census().await?;
        log_ends.retain(&places);
        let mut ends = unlisted(copier, &places);
        let is_related = |it: &Place| is_expected(copier, it) || partition_of(copier, it).is_some();
        let places: Vec<Place> = places.into_values().filter(is_related).collect();
        // With `acks=1`, a group's output may still be above the high watermark.
        let read = if is_on(Mutant::OffsetsBeforeReplication) {
            reads::high_watermarks(source, &places).await
        } else {
            reads::log_ends(source, &places).await
        };
        for (place, end) in places.into_iter().zip(read) {
            let end = log_ends.observe(&place, end, at);
            ends.insert(place.key.clone(), (place, end));
        }
        let waits = ends.keys().cloned().collect();
        Ok(Self {
            at,
            view,
            starts,
            groups,
            ends,
            waits,
        })
    }

    /// Returns whether every copy has reached its end, or is no longer expected.
    fn advance(&mut self, copier: &Copier) -> bool {
        self.waits.retain(|key| {
            let (place, end) = &self.ends[key];
            is_expected(copier, place)
                && !matches!(end, Ok(end) if has_reached(copier, place, *end))
        });
        self.waits.is_empty()
    }

    /// Returns the reason that an awaited end is not known, in which case waiting cannot help.
    fn unknown_end(&self) -> Option<Problem> {
        self.waits
            .iter()
            .find_map(|key| self.ends[key].1.clone().err())
    }

    /// Returns whether an awaited partition is not as it was: the source has lost it or some of its
    /// records, or it is back online.
    fn is_lost(&self, latest: &Self) -> bool {
        self.waits.iter().any(|key| {
            let (old, old_end) = &self.ends[key];
            latest.ends.get(key).is_none_or(|(new, new_end)| {
                new.id != old.id
                    || (old.leader.is_none() && new.leader.is_some())
                    || matches!((old_end, new_end), (Ok(then), Ok(now)) if now < then)
            })
        })
    }

    fn warn_of_delay(&self, copier: &Copier) {
        let patience = copier.clusters.options.interval * DELAY_INTERVALS_MAX;
        if copier.now().since(self.at) >= patience
            && !self.groups.offsets.is_empty()
            && let Some(key) = self.waits.first()
            && let Ok(end) = &self.ends[key].1
        {
            let (topic, index) = key;
            copier.clusters.io.warn(format!(
                "group offsets wait until {topic} partition {index} is replicated and copied up \
                 to offset {end}, and its transactions before that have ended"
            ));
        }
    }

    fn warn_of_offline_partition(&self, copier: &Copier) {
        let offline = self
            .ends
            .values()
            .find(|it| it.0.leader.is_none() && it.1.is_ok());
        if let Some((place, _)) = offline.filter(|_| self.waits.is_empty()) {
            let (topic, index) = &place.key;
            copier.clusters.io.warn(format!(
                "group offsets do not wait for {topic} partition {index}, which is offline and had \
                 no record; a failover would lose a record that it accepted in its last moment"
            ));
        }
    }

    /// Lets the mirrors delete the records that no group needs.
    fn release(&self, copier: &Copier, limits: &Limits, needed: &Needed) {
        if self.groups.problem.is_some() {
            return;
        }
        for (shared, start) in &self.starts {
            let partition = &mut *shared.borrow_mut();
            let key = &partition.source.key;
            if limits
                .get(key)
                .is_some_and(|it| it.0.id == partition.target.id)
            {
                let start = needed.get(key).map_or(*start, |it| *it.min(start));
                partition.hold.release(start);
            }
        }
        copier.announce_change();
    }

    fn limits(&self, copier: &Copier) -> Limits {
        let mut limits = Limits::new();
        for (key, (place, end)) in &self.ends {
            // The offsets may be of an earlier topic with this name.
            let is_same = (self.view.topics.get(&key.0)).is_some_and(|it| it.id == place.id);
            let Some(shared) = partition_of(copier, place).filter(|_| is_same) else {
                continue;
            };
            let partition = shared.borrow();
            // A mirror that is no longer awaited may have been stopped, or deleted and begun again.
            let limit = match *end {
                Ok(end) if self.waits.is_empty() && has_reached(copier, place, end) => {
                    Limit::End(end)
                }
                _ if is_on(Mutant::WaitingGroupGetsNothing) => continue,
                _ => Limit::Start(partition.copy_bounds.map_or(0, |it| it.start)),
            };
            limits.insert(key.clone(), (partition.target.clone(), limit));
        }
        limits
    }
}

fn held_starts(copier: &Copier) -> Vec<(Shared, i64)> {
    let topics = copier.topics.borrow();
    let entries = topics.iter().flat_map(BTreeMap::values);
    let held = |it: &Shared| Some((Rc::clone(it), it.borrow().hold.held()?));
    entries
        .flat_map(|it| &it.partitions)
        .filter_map(held)
        .collect()
}

/// Returns an unknown end for each awaited topic that the source does not list. It may only be
/// hidden from this user, while groups still write to it.
fn unlisted(copier: &Copier, places: &BTreeMap<Key, Place>) -> Ends {
    let topics = copier.topics.borrow();
    let mut ends = Ends::new();
    for (name, entry) in topics.iter().flatten() {
        let key = (Name::clone(name), 0);
        if entry.status.is_awaited && !places.contains_key(&key) {
            let problem = Problem(format!("the source does not list {name}"));
            let place = Place {
                key: key.clone(),
                id: TopicId::ZERO,
                leader: None,
            };
            ends.insert(key, (place, Err(problem)));
        }
    }
    ends
}

/// Returns whether group offsets wait for a source partition.
fn is_expected(copier: &Copier, place: &Place) -> bool {
    let topics = copier.topics.borrow();
    let Some(entry) = topics.as_ref().and_then(|it| it.get(&place.key.0)) else {
        return true;
    };
    if is_on(Mutant::StoppedTopicIgnored) && entry.current_status().state == State::Unknown {
        return false;
    }
    // A topic that was gone may have been created again since.
    entry.status.is_awaited || entry.status.state == State::SourceGone
}

/// Returns the copier's state for a source partition, if that has a mirror.
fn partition_of(copier: &Copier, place: &Place) -> Option<Shared> {
    let topics = copier.topics.borrow();
    let entry = topics.as_ref()?.get(&place.key.0)?;
    let partition = entry.partitions.get(usize::try_from(place.key.1).ok()?)?;
    let is_same = partition.borrow().source.id == place.id;
    is_same.then(|| Rc::clone(partition))
}

/// Returns the end up to which a promoted topic is known to have a source partition's records.
fn promoted_end(copier: &Copier, place: &Place) -> Option<i64> {
    let topics = copier.topics.borrow();
    let (id, ends) = topics.as_ref()?.get(&place.key.0)?.promoted.as_ref()?;
    ends.get(&place.key.1).copied().filter(|_| *id == place.id)
}

/// Returns whether a source partition has a mirror that is stable up to `end`, or needs none.
fn has_reached(copier: &Copier, place: &Place, end: i64) -> bool {
    let Some(shared) = partition_of(copier, place) else {
        return end == 0 || promoted_end(copier, place) == Some(end);
    };
    let partition = shared.borrow();
    // The end of an offline partition is an earlier reading, which a fetch may have disproved.
    if place.leader.is_none() && partition.source_bounds.is_none_or(|it| it.end != end) {
        return false;
    }
    // A stopped topic holds back no group until it gets a record.
    if partition.is_stopped() || partition.is_held() {
        let copy = partition.copy_bounds;
        return !partition.is_diverged()
            && copy.is_some_and(|it| it.stable == end && it.end == end);
    }
    // Nothing can be compared without both leaders.
    let is_offline = place.leader.is_none() || partition.target.leader.is_none();
    let is_stable = partition
        .copy_bounds
        .is_some_and(|it| it.stable >= end || is_on(Mutant::OffsetsBeforeRecords));
    is_stable && (partition.is_compared || is_offline)
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;
    use crate::bounds::Bounds;
    use crate::options::Options;
    use crate::partitions::tests::{entry, place};
    use crate::remote::{Clusters, Leader};
    use crate::report::Stop;

    /// Returns a copier of one partition, which has fetched it up to offset 10.
    fn copier(stable: i64) -> Copier {
        let copier = Copier::new(Clusters::new(Options::new(Vec::new(), Vec::new())));
        let entry = entry();
        entry.partitions[0].borrow_mut().copy_bounds = Some(Bounds {
            start: 0,
            stable,
            end: 10,
        });
        let topics = BTreeMap::from([(Name::from("t"), entry)]);
        copier.topics.replace(Some(topics));
        copier
    }

    #[test]
    fn a_mirror_that_is_copied_but_behind_gets_no_offsets() {
        let leader = Some(Leader {
            node: NodeId(1),
            epoch: 0,
        });
        let online = Place { leader, ..place() };
        assert!(has_reached(&copier(4), &online, 4));
        assert!(!has_reached(&copier(4), &online, 5));
    }

    #[test]
    fn a_stopped_topic_holds_back_offsets_unless_its_copy_is_complete() {
        let leader = Some(Leader {
            node: NodeId(1),
            epoch: 0,
        });
        let online = Place { leader, ..place() };
        let copier = copier(10);
        let shared = partition_of(&copier, &online).unwrap();
        for _ in 0..10 {
            copier.stop(&mut shared.borrow_mut(), Problem("refused".into()).into());
        }
        assert!(is_expected(&copier, &online));
        assert!(has_reached(&copier, &online, 10));
        assert!(!has_reached(&copier, &online, 11));
        copier.stop(&mut shared.borrow_mut(), Stop::diverged("differs".into()));
        assert!(is_expected(&copier, &online));
        assert!(!has_reached(&copier, &online, 10));
    }

    #[test]
    fn a_promoted_topic_holds_back_offsets_once_its_source_changes() {
        let copier = copier(10);
        let mut entry = entry();
        entry.partitions.clear();
        entry.promoted = Some((place().id, BTreeMap::from([(place().key.1, 10)])));
        copier
            .topics
            .replace(Some(BTreeMap::from([(Name::from("t"), entry)])));
        assert!(has_reached(&copier, &place(), 10));
        assert!(!has_reached(&copier, &place(), 11));
        let id = TopicId([1; 16]);
        assert!(!has_reached(&copier, &Place { id, ..place() }, 10));
    }

    #[test]
    fn a_topic_that_is_not_awaited_stays_so_under_a_new_id() {
        let copier = copier(10);
        let mut entry = entry();
        entry.status.is_awaited = false;
        copier
            .topics
            .replace(Some(BTreeMap::from([(Name::from("t"), entry)])));
        let id = TopicId([1; 16]);
        assert!(!is_expected(&copier, &Place { id, ..place() }));
        assert!(unlisted(&copier, &BTreeMap::new()).is_empty());
    }

    #[test]
    fn an_offline_partition_is_reached_only_if_the_last_fetch_agrees_with_its_end() {
        assert!(has_reached(&copier(10), &place(), 10));
        assert!(!has_reached(&copier(9), &place(), 10));
        assert!(!has_reached(&copier(10), &place(), 9));
    }
}
