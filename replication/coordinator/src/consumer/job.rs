//! Computes a group's next target assignment from a copy of its state.
//!
//! The work grows with members, topics and patterns, so it is done in slices. The coordinator tries
//! a small one itself, and leaves the rest to its caller, who runs it on another thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use types::{TimestampMs, TopicName};

use crate::assignor::{Assignor, Candidate, TopicShape};
use crate::catalog::{Catalog, CatalogChange, Subscriber};
use crate::consumer::live::ConsumerGroup;
use crate::consumer::resolution::{Budget, Resolution, Room, Views};
use crate::mutants::{self, Mutant};
use crate::record::{ConsumerRecord, Matches, Partitions, Subscription, TopicNames};
use crate::text::{GroupId, InstanceId, MemberId, Text};

/// The work in one call of [`Job::run`]. A unit takes up to about a microsecond.
const SLICE_WORK: usize = 32 << 10;

/// The computation of a [`Plan`]. A group has at most one at a time.
#[derive(Debug)]
pub struct Job {
    plan: Plan,
    assignor: Assignor,
    members: Vec<Member>,
    stored: BTreeMap<Text, Arc<Matches>>,
    stored_hash: i64,
    change: Option<CatalogChange>,
    unresolved: Vec<Resolution>,
    room: Room,
    /// Whether the epoch has no target yet.
    is_required: bool,
    /// Whether what some member may see has changed, or has become known.
    has_new_views: bool,
    now: TimestampMs,
}

#[derive(Debug)]
struct Member {
    id: MemberId,
    subscription: Arc<Subscription>,
    subscriber: Option<Subscriber>,
    target: Option<Arc<Partitions>>,
}

/// The result of a [`Job`], for `Coordinator::planned`.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub(crate) group: GroupId,
    /// The group holds the other end for as long as it waits for this plan.
    pub(crate) ticket: Weak<()>,
    /// The group epoch at the start of the job.
    pub(crate) epoch: i32,
    pub(crate) topics_hash: i64,
    pub(crate) views: BTreeMap<Text, Views>,
    pub(crate) views_bytes: usize,
    pub(crate) is_truncated: bool,
    /// The records of patterns that have changed.
    pub(crate) patterns: Vec<ConsumerRecord>,
    /// The targets that have changed.
    pub(crate) targets: Vec<(MemberId, Option<InstanceId>, Arc<Partitions>)>,
}

impl Job {
    /// Takes over the group's pending changes, in time linear in the number of its members.
    pub(crate) fn start(
        id: &GroupId,
        group: &mut ConsumerGroup,
        assignor: Assignor,
        free_bytes: usize,
        now: TimestampMs,
    ) -> Self {
        let state = &group.state;
        let member = |(id, subscription): (&MemberId, &Arc<Subscription>)| Member {
            id: id.clone(),
            subscription: Arc::clone(subscription),
            subscriber: group.subscribers.get(id).cloned(),
            target: state.targets.get(id).cloned(),
        };
        let members: Vec<Member> = state.members.iter().map(member).collect();
        let mut subscribers: BTreeMap<&Text, BTreeSet<&Subscriber>> = BTreeMap::new();
        for it in &members {
            if let (Some(pattern), Some(subscriber)) = (&it.subscription.pattern, &it.subscriber) {
                subscribers.entry(pattern).or_default().insert(subscriber);
            }
        }
        group.has_views = !subscribers.is_empty();
        let change = group.change.take();
        let resolution = |(text, subscribers): (&Text, BTreeSet<&Subscriber>)| {
            let known = group.views.get(text);
            let view = |it: &Subscriber| (it.clone(), known.and_then(|of| of.get(it).cloned()));
            let stored = state.patterns.get(text).cloned();
            Resolution::new(text, stored, subscribers.into_iter().map(view).collect())
        };
        Self {
            unresolved: subscribers.into_iter().map(resolution).collect(),
            plan: Plan {
                group: id.clone(),
                ticket: Arc::downgrade(group.ticket.insert(Arc::new(()))),
                epoch: state.group_epoch(),
                ..Plan::default()
            },
            assignor,
            members,
            stored: state.patterns.clone(),
            stored_hash: state.epoch.map_or(0, |it| it.topics_hash),
            change,
            room: Room::new(free_bytes.saturating_add(group.patterns_bytes())),
            is_required: state.assignment_epoch() < state.group_epoch(),
            has_new_views: std::mem::take(&mut group.has_new_subscriber),
            now,
        }
    }

    /// Does a slice of the work, and returns the plan after the last one. The catalog must be at
    /// least as recent as the job. Resolving a pattern takes many slices, and assigning takes one.
    pub fn run(&mut self, catalog: &dyn Catalog) -> Option<Plan> {
        self.advance(catalog, &mut Budget::at_least_one_step(SLICE_WORK))
    }

    /// Frees the compiled pattern, which the next slice then compiles again.
    pub fn pause(&mut self) {
        self.unresolved.iter_mut().for_each(Resolution::pause);
    }

    /// Returns whether the group no longer needs the result.
    pub fn is_abandoned(&self) -> bool {
        self.plan.ticket.strong_count() == 0
    }

    pub(crate) fn advance(&mut self, catalog: &dyn Catalog, budget: &mut Budget) -> Option<Plan> {
        while let Some(it) = self.unresolved.last_mut() {
            let views = it.advance(catalog, self.change.as_ref(), &mut self.room, budget)?;
            self.has_new_views |= it.has_changed;
            self.plan.views.insert(it.text.clone(), views);
            self.unresolved.pop();
        }
        if budget.is_strict() {
            self.charge_assignment(catalog, budget)?;
        }
        self.plan.views_bytes = self.room.used_bytes;
        self.plan.is_truncated = self.room.was_exceeded;
        let matches = self.update_patterns(catalog);
        let lists = self.members.iter().map(|it| &it.subscription.topics);
        let named = distinct(lists).flat_map(|it| it.iter());
        let names = named.chain(matches.values().flat_map(|it| &it.topics));
        self.plan.topics_hash = topics_hash(&names.collect(), catalog);
        // After a failover, the targets stay as they are until all members have been heard from,
        // unless one of them has lost a permission.
        let is_known = |it: &Member| it.subscription.pattern.is_none() || it.subscriber.is_some();
        if self.is_required
            || self.plan.topics_hash != self.stored_hash
            || !self.plan.patterns.is_empty()
            || (self.has_new_views && self.members.iter().all(is_known))
            || (self.has_new_views
                && self
                    .members
                    .iter()
                    .any(|it| self.has_lost_topic(it, catalog)))
        {
            self.assign(&matches, catalog);
        }
        Some(std::mem::take(&mut self.plan))
    }

    /// Charges for the last step, and stops counting as soon as it does not fit.
    fn charge_assignment(&self, catalog: &dyn Catalog, budget: &mut Budget) -> Option<()> {
        let mut seen = BTreeSet::new();
        for it in &self.members {
            let (topics, pattern) = (&it.subscription.topics, it.subscription.pattern.as_ref());
            let stored = pattern.and_then(|pattern| self.stored.get(pattern));
            budget.spend(2 + it.target.as_ref().map_or(0, |target| target.len()))?;
            let lists = [Some(&**topics), self.view(it).map(Arc::as_ref)];
            for list in lists
                .into_iter()
                .chain([stored.map(|it| &it.topics)])
                .flatten()
            {
                budget.spend(list.len())?;
                for name in list.iter().filter(|name| seen.insert(*name)) {
                    let shape = catalog.topic(name.as_str());
                    budget.spend(shape.map_or(0, |it| it.partition_count))?;
                }
            }
        }
        Some(())
    }

    fn view(&self, member: &Member) -> Option<&TopicNames> {
        let views = self.plan.views.get(member.subscription.pattern.as_ref()?)?;
        if mutants::is_on(Mutant::PatternResolvedAsAnother) {
            return views.values().next();
        }
        views.get(member.subscriber.as_ref()?)
    }

    /// Returns whether a member's target has a topic that its pattern no longer gives it.
    fn has_lost_topic(&self, member: &Member, catalog: &dyn Catalog) -> bool {
        self.view(member).is_some_and(|view| {
            let lists = [view, &member.subscription.topics];
            target_topics(member, catalog)
                .any(|name| !lists.iter().any(|it| it.contains(name.as_str())))
        })
    }

    /// Returns the topics of each pattern in use, which are those that any of its members may see,
    /// and adds the records that store them to the plan.
    fn update_patterns(&mut self, catalog: &dyn Catalog) -> BTreeMap<Text, Arc<Matches>> {
        let mut has_unknown: BTreeMap<&Text, bool> = BTreeMap::new();
        for it in &self.members {
            if let Some(pattern) = &it.subscription.pattern {
                *has_unknown.entry(pattern).or_default() |= it.subscriber.is_none();
            }
        }
        let unused = (self.stored.keys()).filter(|it| !has_unknown.contains_key(it));
        let tombstones = unused.map(|it| ConsumerRecord::Pattern(it.clone(), None));
        self.plan.patterns.extend(tombstones);
        let mut all = BTreeMap::new();
        for (text, has_unknown) in has_unknown {
            let stored = self.stored.get(text);
            let views = self
                .plan
                .views
                .get(text)
                .into_iter()
                .flat_map(Views::values);
            let kept = (stored.filter(|_| has_unknown).into_iter()).flat_map(|it| &it.topics);
            let kept = kept.filter(|it| catalog.topic(it.as_str()).is_some());
            let seen = distinct(views).flat_map(|it| it.iter());
            let matches = Arc::new(Matches {
                topics: seen.chain(kept).cloned().collect(),
                resolved_at: self.now,
            });
            if stored.is_none_or(|it| it.topics != matches.topics) {
                let record = ConsumerRecord::Pattern(text.clone(), Some(Arc::clone(&matches)));
                self.plan.patterns.push(record);
            }
            all.insert(text.clone(), matches);
        }
        all
    }

    fn assign(&mut self, matches: &BTreeMap<Text, Arc<Matches>>, catalog: &dyn Catalog) {
        let mut members: Vec<&Member> = self.members.iter().collect();
        // Static members come first, so that they keep their ranges when their member IDs change.
        members.sort_by_key(|it| {
            (
                it.subscription.instance.is_none(),
                &it.subscription.instance,
            )
        });
        let mut shared = BTreeMap::new();
        let mut lists: Vec<BTreeSet<TopicShape>> = Vec::new();
        let mut list_of = |member: &Member| {
            let (named, view) = (&member.subscription.topics, self.view(member));
            let pattern = member.subscription.pattern.as_ref();
            let unchecked = pattern.filter(|_| view.is_none()).map(|it| &matches[it]);
            let owner = unchecked.map(|_| member.id.clone());
            let key = (Arc::as_ptr(named), view.map(Arc::as_ptr), owner);
            *shared.entry(key).or_insert_with(|| {
                let names = named
                    .iter()
                    .chain(view.into_iter().flat_map(|it| it.iter()));
                let shapes = names.filter_map(|it| catalog.topic(it.as_str()));
                let kept = unchecked.map(|it| kept_topics(member, it, catalog));
                lists.push(shapes.chain(kept.into_iter().flatten()).collect());
                lists.len() - 1
            })
        };
        let indexes: Vec<usize> = members.iter().map(|it| list_of(it)).collect();
        let candidates = members.iter().zip(indexes).map(|(it, index)| Candidate {
            topics: &lists[index],
            previous: it.target.as_deref(),
        });
        let targets = self.assignor.assign(&candidates.collect::<Vec<_>>());
        for (it, target) in members.into_iter().zip(targets) {
            if it.target.as_deref() != Some(&target) {
                let instance = it.subscription.instance.clone();
                (self.plan.targets).push((it.id.clone(), instance, Arc::new(target)));
            }
        }
    }
}

/// Returns the matching topics that a member already has. It gets no others while its principal is
/// unknown.
fn kept_topics(member: &Member, matches: &Matches, catalog: &dyn Catalog) -> Vec<TopicShape> {
    let names = target_topics(member, catalog);
    let names = names.filter(|it| matches.topics.contains(it.as_str()));
    names.filter_map(|it| catalog.topic(it.as_str())).collect()
}

fn target_topics(member: &Member, catalog: &dyn Catalog) -> impl Iterator<Item = TopicName> {
    let partitions = member.target.iter().flat_map(|it| it.iter());
    let ids: BTreeSet<_> = partitions.map(|it| it.topic).collect();
    ids.into_iter().filter_map(|id| catalog.topic_name(id))
}

/// Skips the lists that share their memory with an earlier one.
fn distinct<'a>(
    lists: impl Iterator<Item = &'a TopicNames>,
) -> impl Iterator<Item = &'a TopicNames> {
    let mut seen = BTreeSet::new();
    lists.filter(move |it| seen.insert(Arc::as_ptr(it)))
}

/// Returns the FNV-1a hash of the topics that exist, or 0 if there are none.
fn topics_hash(names: &BTreeSet<&Text>, catalog: &dyn Catalog) -> i64 {
    let shapes = names.iter().filter_map(|it| catalog.topic(it.as_str()));
    let bytes = shapes.flat_map(|it| {
        let count = it.partition_count as u64;
        it.id.0.into_iter().chain(count.to_be_bytes())
    });
    let hash = bytes.fold(None, |hash: Option<u64>, byte| {
        let hash = hash.unwrap_or(0xcbf2_9ce4_8422_2325) ^ u64::from(byte);
        Some(hash.wrapping_mul(0x0100_0000_01b3))
    });
    hash.unwrap_or(0).cast_signed()
}
