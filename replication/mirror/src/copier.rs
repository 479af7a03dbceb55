//! The main task of a copier: it keeps the list of topics, and gives each leader a task.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use types::{Monotonic, NodeId};

use super::machine::{Machine, Side};
use super::options::Options;
use super::partitions::{Copier, Entry, Shared};
use super::remote::{Clusters, Name, Place, View};
use super::report::{Problem, Progress, State, TopicStatus};
use super::topics::{self, Pair, Relation};
use super::{appender, auditor, fetcher, groups, reads, survey};

/// The most rounds in a row that follow a change of topics without waiting for the interval.
const QUICK_ROUNDS_MAX: u32 = 20;

/// The number of intervals between comparisons of the topics that are not mirrors.
const ORDINARY_INTERVALS: u32 = 12;

/// The time that each partition adds to the pause between lookups of the leaders.
const LOOKUP_PAUSE_PER_PARTITION: Duration = Duration::from_micros(100);

/// Copies topics, configs and group offsets, and retries forever.
pub fn copy(options: Options) -> (Machine<Infallible>, Monitor) {
    let copier = Rc::new(Copier::new(Clusters::new(options)));
    let manager = Manager {
        copier: Rc::clone(&copier),
        compare_at: Monotonic::ZERO,
    };
    let machine = Machine::new(copier.clusters.io.clone(), manager.run());
    (machine, Monitor(copier))
}

/// Shows what a copier is doing.
pub struct Monitor(Rc<Copier>);

impl Monitor {
    /// Takes time in proportion to the number of partitions.
    pub fn progress(&self) -> Progress {
        let copier = &self.0;
        let (topics, counters) = (copier.topics.borrow(), copier.counters.borrow());
        let entries = topics.iter().flat_map(BTreeMap::values);
        Progress {
            has_started: topics.is_some(),
            topics: entries.map(Entry::current_status).collect(),
            copied_bytes: counters.copied_bytes,
            copied_offsets: counters.copied_offsets,
            committed_offsets: counters.committed_offsets,
            failed_requests: copier.clusters.io.failures(),
            buffered_bytes: copier.buffered(),
            group_sync_age: counters.groups_synced_at.map(|it| copier.now().since(it)),
        }
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Monitor")
    }
}

struct Manager {
    copier: Rc<Copier>,
    compare_at: Monotonic,
}

impl Manager {
    async fn run(mut self) -> Infallible {
        let copier = Rc::clone(&self.copier);
        let Clusters { io, options, .. } = &copier.clusters;
        io.spawn(groups::run(Rc::clone(&copier)));
        io.spawn(auditor::run(Rc::clone(&copier)));
        io.spawn(follow_leaders(Rc::clone(&copier), Side::Source));
        io.spawn(follow_leaders(Rc::clone(&copier), Side::Target));
        let mut quick_rounds = 0;
        loop {
            let is_unsettled = self.round().await.unwrap_or_else(|problem| {
                io.warn(problem);
                true
            });
            quick_rounds = if is_unsettled { quick_rounds + 1 } else { 0 };
            let is_quick = (1..=QUICK_ROUNDS_MAX).contains(&quick_rounds);
            io.sleep(if is_quick {
                options.backoff
            } else {
                options.interval
            })
            .await;
            // A broker that is cut off would hide new topics for good.
            copier.clusters.source.change_broker();
            copier.clusters.target.change_broker();
        }
    }

    /// Returns whether the target has changed, so that another round should follow soon.
    async fn round(&mut self) -> Result<bool, Problem> {
        let copier = Rc::clone(&self.copier);
        let target = &copier.clusters.target;
        let mut pairs = topics::discover(&copier.clusters).await?;
        self.plan_marks(&mut pairs);
        // Each of these needs the controller. The existing mirrors are copied without one too.
        let changed = async {
            topics::configure(target, &mut pairs).await?;
            let has_grown = topics::grow(target, &pairs).await?;
            Ok(topics::create(target, &mut pairs).await? || has_grown)
        };
        let changed = changed.await;
        let ordinary = self.update(&pairs);
        assign(&copier);
        let (statuses, ends) = survey::inspect(&copier.clusters, &ordinary).await;
        for (pair, status) in ordinary.iter().zip(statuses) {
            let compared = pair.source.as_ref().map(|topic| {
                let places = topic.partitions.iter();
                let mut compared = BTreeMap::new();
                compared.extend(places.filter_map(|it| Some((it.key.1, *ends.get(&it.key)?))));
                (topic.id, compared)
            });
            let mut topics = copier.topics.borrow_mut();
            if let Some(entry) = topics.as_mut().and_then(|it| it.get_mut(&*status.topic)) {
                self.announce(Some(&entry.status), &status);
                entry.set_comparison(status, compared);
            }
        }
        changed
    }

    /// Decides which mirrors are marked as having perhaps missed tombstones.
    fn plan_marks(&self, pairs: &mut [Pair]) {
        let topics = self.copier.topics.borrow();
        for pair in pairs {
            let entry = topics.as_ref().and_then(|it| it.get(&pair.name));
            let Some((entry, (_, copy))) = entry.zip(pair.mirror()) else {
                continue;
            };
            let is_same = |it: &Shared| it.borrow().target.id == copy.id;
            if entry.partitions.len() != copy.partitions.len()
                || !entry.partitions.iter().all(is_same)
            {
                continue;
            }
            // Another copier may have changed the mark. No hole may be passed while it is removed.
            entry.set_doubt(pair.doubt);
            pair.want_doubt(entry.wanted_doubt());
            entry.set_doubt(pair.doubt);
        }
    }

    /// Brings the list of topics up to date, and returns the ordinary topics that need a
    /// comparison.
    fn update<'a>(&mut self, pairs: &'a [Pair]) -> Vec<&'a Pair> {
        let (copier, now) = (&self.copier, self.copier.now());
        let compares_all = now >= self.compare_at;
        if compares_all {
            self.compare_at = now.after(copier.clusters.options.interval * ORDINARY_INTERVALS);
        }
        let mut old = copier.topics.take().unwrap_or_default();
        let (mut new, mut ordinary) = (BTreeMap::new(), Vec::new());
        for pair in pairs {
            let previous = old.remove(&pair.name);
            let state = previous.as_ref().map(|it| it.status.state);
            let was_compared = matches!(state, Some(State::Promoted | State::Conflict));
            if pair.relation == Relation::Ordinary && (compares_all || !was_compared) {
                ordinary.push(pair);
            }
            let entry = match (previous, &pair.relation) {
                (Some(previous), Relation::Unknown(_)) => previous,
                (Some(previous), Relation::Ordinary) if was_compared => previous,
                (previous, _) => self.entry(pair, previous),
            };
            new.insert(Name::clone(&pair.name), entry);
        }
        for entry in old.values() {
            retire(&entry.partitions);
        }
        copier.topics.replace(Some(new));
        ordinary
    }

    fn entry(&self, pair: &Pair, previous: Option<Entry>) -> Entry {
        let mut entry = Entry {
            status: pair.status(),
            partitions: Vec::new(),
            promoted: None,
        };
        match pair.relation {
            Relation::Ordinary => {
                let problem = Problem("it is not a mirror".into());
                entry.status.stop(problem.into());
                entry.promoted = previous.as_ref().and_then(|it| it.promoted.clone());
            }
            Relation::Missing => {}
            _ => self.announce(previous.as_ref().map(|it| &it.status), &entry.status),
        }
        let was_mirror = previous
            .as_ref()
            .is_some_and(|it| !it.partitions.is_empty());
        if !was_mirror && !pair.config_warnings.is_empty() {
            let text = format!("{}: {}", pair.name, pair.config_warnings.join("; "));
            self.copier.clusters.io.warn(text);
        }
        let mut kept = previous.map_or_default(|it| it.partitions);
        if let Some((source, copy)) = pair.copied() {
            let ids = |it: &Shared| (it.borrow().source.id, it.borrow().target.id);
            if kept.first().map(ids) == Some((source.id, copy.id)) {
                entry.partitions = std::mem::take(&mut kept);
            }
            let places = source.partitions.iter().zip(&copy.partitions);
            for (source, copy) in places.skip(entry.partitions.len()) {
                entry.add(source, copy);
            }
        }
        for partition in &entry.partitions {
            let partition = &mut *partition.borrow_mut();
            partition.configs = pair.config_state();
            partition.tombstones.retention = pair.retention();
        }
        entry.set_doubt(pair.doubt);
        retire(&kept);
        entry
    }

    fn announce(&self, old: Option<&TopicStatus>, new: &TopicStatus) {
        let io = &self.copier.clusters.io;
        match old.map(|it| it.state) {
            _ if !new.state.is_healthy() => io.warn(new.describe()),
            Some(old) if old == new.state => {}
            // The progress shows the number of topics, which may be thousands.
            None | Some(State::Missing) => {}
            Some(_) => io.note(new.describe()),
        }
    }
}

/// Drops the work for partitions that are no longer copied.
fn retire(partitions: &[Shared]) {
    for partition in partitions {
        partition.borrow_mut().restart(Monotonic::ZERO);
    }
}

/// Looks up the leaders of one cluster whenever a request suggests that they have changed.
async fn follow_leaders(copier: Rc<Copier>, side: Side) {
    let (remote, doubt) = (copier.clusters.side(side), copier.doubt(side));
    loop {
        remote.io.wait(None, || doubt.get()).await;
        doubt.set(false);
        let before = remote.view();
        match remote.refresh().await {
            Ok(view) if view == before => remote.change_broker(),
            Ok(_) => {}
            Err(problem) => remote.io.warn(problem),
        }
        assign(&copier);
        let count: usize = before.topics.values().map(|it| it.partitions.len()).sum();
        let pause = LOOKUP_PAUSE_PER_PARTITION * u32::try_from(count).unwrap_or(u32::MAX);
        remote
            .io
            .sleep(copier.clusters.options.backoff + pause)
            .await;
    }
}

/// Gives each partition its latest leaders, and each leader its partitions and a task.
fn assign(copier: &Rc<Copier>) {
    let clusters = &copier.clusters;
    let views = [clusters.source.view(), clusters.target.view()];
    let mut nodes: BTreeMap<(Side, NodeId), Vec<Shared>> = BTreeMap::new();
    let mut leaderless = None;
    let topics = copier.topics.borrow();
    let entries = topics.iter().flat_map(BTreeMap::values);
    for shared in entries.flat_map(|it| &it.partitions) {
        let partition = &mut *shared.borrow_mut();
        let moved = follow(&mut partition.source, &views[0]);
        if follow(&mut partition.target, &views[1]) || moved {
            partition.restart(copier.now());
        }
        for (side, place) in [
            (Side::Source, &partition.source),
            (Side::Target, &partition.target),
        ] {
            if let Some(leader) = place.leader {
                let led = nodes.entry((side, leader.node)).or_default();
                led.push(Rc::clone(shared));
            } else {
                copier.doubt(side).set(true);
                leaderless.get_or_insert_with(|| reads::leaderless(clusters.side(side), place));
            }
        }
    }
    if let Some(problem) = leaderless {
        clusters.io.warn(problem);
    }
    let mut led = copier.led.borrow_mut();
    led.values_mut().for_each(|it| *it = Rc::default());
    for ((side, node), partitions) in nodes {
        match (led.insert((side, node), Rc::new(partitions)), side) {
            (Some(_), _) => {}
            (None, Side::Source) => clusters.io.spawn(fetcher::run(Rc::clone(copier), node)),
            (None, Side::Target) => clusters.io.spawn(appender::run(Rc::clone(copier), node)),
        }
    }
    copier.announce_change();
}

/// Takes the leader from the view, and returns whether it has changed.
fn follow(place: &mut Place, view: &View) -> bool {
    let topic = view.topics.get(&place.key.0).filter(|it| it.id == place.id);
    let current = topic.and_then(|it| it.partitions.get(usize::try_from(place.key.1).ok()?));
    let leader = current.and_then(|it| it.leader);
    std::mem::replace(&mut place.leader, leader) != leader
}
