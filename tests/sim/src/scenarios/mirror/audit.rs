//! Waits for the copy to catch up with an idle source, and compares the two.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::admin::{Committed, PartitionKey};
use mirror::{Doubt, Side, State, TopicStatus};

use super::ledger::{Ledger, OFFSETS, RECORDS, TRANSACTIONS};
use super::logs::{Content, Found, Log};
use super::plan::{CHANGED_CONFIG, COMPACTED, GROUPS, TAKEN};
use super::reader::{self, Contents};
use super::run::{COPIERS, Run};
use super::{copier, operator, verify};
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver;

impl Run {
    /// Ends all faults, stops the source's clients and audits the copy. Then deletes the mirrors
    /// that cannot go on, and audits their successors.
    pub(super) fn settle(&mut self) -> Checked {
        for index in COPIERS {
            self.start_copier(index);
        }
        for side in Side::BOTH {
            self.heal(side)?;
            self.await_repairs(self.cluster(side))?;
        }
        self.close(Side::Source)?;
        // Requests that the network has delayed arrive, and abandoned transactions time out.
        self.until(Duration::from_millis(2_200), |_| false)?;
        let broken = self.audit()?;
        if broken.is_empty() {
            return Ok(());
        }
        for name in broken {
            let mut caller = self.caller(Side::Target);
            let id = caller.site().topic_id(&name).expect("the mirror exists");
            self.finish("a deletion", operator::delete(&mut caller, &name, id))?;
        }
        match self.audit()?.first() {
            Some(name) => fail(RECORDS, format!("{name} is not copied after starting over")),
            None => Ok(()),
        }
    }

    /// Returns the topics that have stopped, or that `verify` reports, for a good reason.
    fn audit(&mut self) -> Checked<BTreeSet<String>> {
        self.trace("an audit begins");
        let statuses = self.await_copy()?;
        let mut broken = BTreeSet::new();
        let mut copied = Vec::new();
        for status in statuses {
            let name = status.topic;
            let is_broken = match self.copying_state(&name, status.state) {
                State::SourceGone => true,
                State::Diverged => self.compare(&name, true).map(|_| true)?,
                State::Mirroring => {
                    copied.push(name.clone());
                    self.compare(&name, false)?
                }
                _ => false,
            };
            broken.extend(is_broken.then_some(name));
        }
        if broken.is_empty() {
            let deadline = self.simulation().now().after(Self::PATIENCE);
            // A transaction that never ends holds back every group, but leaves none without offsets.
            let limit = if self.is_stable(Side::Source) {
                i64::MAX
            } else {
                0
            };
            while let Some(what) = self.group_behind(limit)? {
                if self.simulation().now() > deadline {
                    return fail(OFFSETS, what);
                }
                self.wait(0, 400)?;
            }
        }
        let deadline = self.simulation().now().after(Self::PATIENCE);
        while let Some(what) = self.start_behind(&copied)? {
            if self.simulation().now() > deadline {
                return fail(RECORDS, what);
            }
            self.wait(0, 400)?;
        }
        Ok(broken)
    }

    /// Describes a mirror that keeps records which its source has deleted, and which no group has
    /// passed only there.
    fn start_behind(&mut self, names: &[String]) -> Checked<Option<String>> {
        let [source, copy] = Side::BOTH.map(|it| self.leaders(it));
        for key in self.state.source.partitions() {
            let theirs = (self.state.source.log(&key)).and_then(|it| source.get(&it));
            let ours = (self.state.target.log(&key)).and_then(|it| copy.get(&it));
            let Some((theirs, ours)) = theirs.zip(ours).filter(|_| names.contains(&key.0)) else {
                continue;
            };
            if ours.start < theirs.start && !self.is_needed(&key, ours.start)? {
                return Ok(Some(format!(
                    "{key:?} has {theirs:?}, and its copy {ours:?}"
                )));
            }
        }
        Ok(None)
    }

    /// Returns whether a group has passed a record in the source, and not in the target.
    fn is_needed(&mut self, key: &PartitionKey, offset: i64) -> Checked<bool> {
        for group in GROUPS {
            let all = self.group_offsets(group)?;
            let of = |side: usize| all[side].get(key).map_or(0, |it| it.offset.get());
            if of(1) <= offset && of(1) < of(0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a group's offsets in the source, and then those in the target.
    fn group_offsets(
        &mut self,
        group: &'static str,
    ) -> Checked<Vec<BTreeMap<PartitionKey, Committed>>> {
        let mut offsets = Vec::new();
        for side in Side::BOTH {
            let mut caller = self.caller(side);
            offsets.push(self.finish("reading offsets", async {
                loop {
                    if let Some(offsets) = reader::offsets(&mut caller, group).await {
                        return offsets;
                    }
                    runtime::sleep(Duration::from_millis(20)).await;
                }
            })?);
        }
        Ok(offsets)
    }

    /// Returns the mark of a mirror that may have missed tombstones or markers.
    fn doubt(&self, name: &str) -> Option<Doubt> {
        Doubt::of(&self.state.target.config(name, Doubt::KEY)?)
    }

    /// Returns whether a copy may be wrong: it says so itself, or compaction may hide a divergence.
    fn is_excused(&self, name: &str) -> bool {
        let is_marked = self.state.plan.forgets_tombstones && self.doubt(name).is_some();
        is_marked || only_verify_can_tell(&self.state.ledger.borrow(), name)
    }

    /// Waits until both copiers and `status` give every topic a state that fits the clusters.
    fn await_copy(&mut self) -> Checked<Vec<TopicStatus>> {
        let deadline = self.simulation().now().after(Self::PATIENCE);
        loop {
            let monitors = self.copiers.values().map(|it| it.1.progress().topics);
            let monitors: Vec<Vec<TopicStatus>> = monitors.collect();
            let mut checked = monitors
                .iter()
                .try_for_each(|it| self.check_states(it, true));
            if checked.is_ok() {
                let machine = mirror::status(copier::options(&self.state, false));
                let (state, rng) = (Rc::clone(&self.state), self.rng.fork());
                let found = self.finish("status", copier::drive(state, machine, "status", rng))?;
                checked = match found.map(|it| with_remembered(it, &monitors)) {
                    Ok(statuses) => match self.check_states(&statuses, false) {
                        Ok(()) => return Ok(statuses),
                        failure => failure,
                    },
                    Err(problem) => fail("progress", format!("status fails: {problem}")),
                };
            }
            if self.simulation().now() > deadline {
                checked?;
            }
            self.wait(0, 200)?;
        }
    }

    fn check_states(&self, statuses: &[TopicStatus], excludes_taken: bool) -> Checked {
        let mut names = BTreeSet::new();
        for side in Side::BOTH {
            names.extend(
                self.state
                    .site(side)
                    .partitions()
                    .into_iter()
                    .map(|it| it.0),
            );
        }
        names.retain(|it| !excludes_taken || it != TAKEN);
        for name in names {
            let status = statuses.iter().find(|it| it.topic == name);
            let Some(state) = status.map(|it| self.copying_state(&name, it.state)) else {
                return fail(RECORDS, format!("{name} has no state"));
            };
            if !self.may_have_state(&name, state) {
                return fail(RECORDS, format!("the state is wrong in {status:?}"));
            }
            if state == State::Mirroring {
                self.check_caught_up(&name)?;
            }
        }
        Ok(())
    }

    /// Counts a topic that is `unknown` for a missed marker as `mirroring`, because its copy goes
    /// on. [`Self::check_caught_up`] checks that it may have missed one. The same holds for one
    /// whose comparison waits for a transaction that never ends.
    fn copying_state(&self, name: &str, state: State) -> State {
        let cannot_compare = self.doubt(name) == Some(Doubt::Unverified) && self.is_open(name);
        if state == State::Unknown && (self.has_unended_transaction(name) || cannot_compare) {
            State::Mirroring
        } else {
            state
        }
    }

    /// Returns whether a topic has an open transaction in the source.
    fn is_open(&self, name: &str) -> bool {
        let id = self.state.source.topic_id(name);
        let mut leaders = self.leaders(Side::Source).into_iter();
        leaders.any(|(log, it)| Some(log.0) == id && it.last_stable < it.end)
    }

    /// Returns whether a complete copy of one of a topic's partitions is less stable than it.
    pub(super) fn has_unended_transaction(&self, name: &str) -> bool {
        let leaders = Side::BOTH.map(|it| self.leaders(it));
        let keys = self.state.source.partitions();
        keys.iter().filter(|it| it.0 == name).any(|key| {
            let bounds =
                |side: usize| leaders[side].get(&self.state.site(Side::BOTH[side]).log(key)?);
            bounds(0).zip(bounds(1)).is_some_and(|(source, copy)| {
                copy.high_watermark == source.end && copy.last_stable < source.last_stable
            })
        })
    }

    fn may_have_state(&self, name: &str, state: State) -> bool {
        let ledger = self.state.ledger.borrow();
        let Some(id) = self.state.target.topic_id(name) else {
            return false;
        };
        let source = self.state.source.topic_id(name);
        match ledger.mirrors.get(&id) {
            // A source without records has nothing that could tell it from a promoted copy.
            None if source.is_some_and(|it| !self.has_records((it, 0))) => {
                matches!(state, State::Conflict | State::Promoted)
            }
            None => state == State::Conflict,
            Some(mirror) if Some(mirror.source) != source => state == State::SourceGone,
            Some(_) if ledger.lossy.contains(name) || ledger.overtaken.contains(&id) => {
                matches!(state, State::Mirroring | State::Diverged)
            }
            Some(mirror) if self.doubt(name) == Some(Doubt::Confirmed) => {
                let may_miss = name == COMPACTED && self.state.plan.forgets_tombstones;
                state == State::Diverged && may_miss && ledger.has_unshown((mirror.source, 0))
            }
            Some(_) => state == State::Mirroring,
        }
    }

    fn has_records(&self, log: Log) -> bool {
        let leaders = self.leaders(Side::Source);
        leaders.get(&log).is_some_and(|it| it.high_watermark > 0)
    }

    fn check_caught_up(&self, name: &str) -> Checked {
        let (state, ledger) = (&self.state, self.state.ledger.borrow());
        let configs = Side::BOTH.map(|it| state.site(it).config(name, CHANGED_CONFIG));
        if configs[0].is_some() && configs[0] != configs[1] {
            return fail(RECORDS, format!("{name} has the configs {configs:?}"));
        }
        let leaders = Side::BOTH.map(|it| self.leaders(it));
        for key in state.source.partitions().iter().filter(|it| it.0 == name) {
            let bounds = |side: usize| {
                let log = state.site(Side::BOTH[side]).log(key)?;
                leaders[side].get(&log).map(|it| (log, *it))
            };
            let (Some((log, source)), Some((_, copy))) = (bounds(0), bounds(1)) else {
                return fail(RECORDS, format!("{key:?} has no leader or no copy"));
            };
            let what = || format!("{key:?} has {source:?}, and its copy {copy:?}");
            // A leader may have shown a log start that its successor does not have. The lower bound
            // depends on the groups, and is checked by `start_behind`.
            if source.end != copy.high_watermark || copy.start > ledger.bounds(log).start {
                return fail(RECORDS, what());
            }
            if copy.last_stable < source.last_stable && !self.is_excused(name) {
                return fail(TRANSACTIONS, what());
            }
        }
        Ok(())
    }

    /// Returns whether no partition of a cluster has an open transaction.
    pub(super) fn is_stable(&self, side: Side) -> bool {
        let (site, leaders) = (self.state.site(side), self.leaders(side));
        let keys = site.partitions().into_iter().filter(|it| it.0 != TAKEN);
        let mut bounds = keys.map(|it| leaders.get(&site.log(&it)?));
        bounds.all(|it| it.is_some_and(|it| it.last_stable == it.end))
    }

    pub(super) fn contents(&mut self, side: Side, key: &PartitionKey) -> Checked<Contents> {
        let mut caller = self.caller(side);
        self.finish("reading a log", reader::contents(&mut caller, key))
    }

    /// Compares a topic with its mirror, and returns whether `verify` reports a difference.
    fn compare(&mut self, name: &str, is_diverged: bool) -> Checked<bool> {
        let state = Rc::clone(&self.state);
        let (mut is_reported, mut differs) = (false, false);
        for key in state.target.partitions().iter().filter(|it| it.0 == name) {
            // In this order, retention cannot take the copy's start beyond the source's.
            let copy = self.contents(Side::Target, key)?;
            let source = self.contents(Side::Source, key)?;
            let log = state.source.log(key).expect("the source exists");
            let difference = check_copy(&state.ledger.borrow(), (key, log), &source, &copy)?;
            let mut callers = Side::BOTH.map(|it| self.caller(it));
            let verified = verify::difference(&mut callers, key, [&source, &copy]);
            let report = self.finish("verify", verified)?;
            self.trace(&format!("{key:?}: {difference:?}, verify: {report:?}"));
            // Compaction and retention may have removed what showed the divergence.
            differs |= difference.is_some()
                || copy.end > source.end
                || source.start > 0
                || name == COMPACTED;
            is_reported |= report.is_some();
            if is_diverged {
                continue;
            }
            let is_excused = self.is_excused(name);
            let has_equal_bounds =
                source.start >= copy.start && source.last_stable <= copy.last_stable;
            match (difference, report) {
                (Some(Difference::Harmful(what)), None) => {
                    return fail(RECORDS, format!("verify misses that {key:?} {what}"));
                }
                (Some(Difference::Harmful(what)), _) if !is_excused => {
                    return fail(RECORDS, format!("{key:?} is mirroring, but {what}"));
                }
                (None, Some(report)) if has_equal_bounds => {
                    return fail(RECORDS, format!("verify is wrong about {key:?}: {report}"));
                }
                _ => {}
            }
        }
        if is_diverged && !differs {
            return fail(RECORDS, format!("{name} has not diverged"));
        }
        Ok(is_reported)
    }

    /// Describes an offset of the source, capped at `limit`, that the target has not reached.
    pub(super) fn group_behind(&mut self, limit: i64) -> Checked<Option<String>> {
        for group in GROUPS {
            let offsets = self.group_offsets(group)?;
            let leaders = self.leaders(Side::Source);
            for (key, committed) in offsets[0].iter().filter(|it| it.0.0 != TAKEN) {
                let end = (self.state.source.log(key)).and_then(|it| leaders.get(&it));
                let wanted = end.map(|it| it.high_watermark.min(committed.offset.get()).min(limit));
                let copied = offsets[1].get(key).map(|it| it.offset.get());
                if copied < wanted {
                    let what = format!("{group} is at {copied:?} of {key:?}, not {wanted:?}");
                    return Ok(Some(what));
                }
            }
        }
        Ok(None)
    }
}

/// Adds a divergence that every copier remembers, and that compaction has hidden from `status`.
fn with_remembered(
    mut statuses: Vec<TopicStatus>,
    monitors: &[Vec<TopicStatus>],
) -> Vec<TopicStatus> {
    let is_diverged = |it: &TopicStatus| it.topic == COMPACTED && it.state == State::Diverged;
    let is_remembered = monitors.iter().all(|it| it.iter().any(is_diverged));
    for status in &mut statuses {
        if is_remembered && status.topic == COMPACTED && status.state == State::Mirroring {
            status.state = State::Diverged;
        }
    }
    statuses
}

/// Returns whether compaction may hide from the copiers that a topic's copy is wrong.
pub(super) fn only_verify_can_tell(ledger: &Ledger, name: &str) -> bool {
    name == COMPACTED && ledger.lossy.contains(name)
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Difference {
    /// An application would see other records or another state in the copy.
    Harmful(String),
    /// The copy has records that the source has lost, but no application would notice, or the
    /// source's producers have repeated the copy's last batch at its offset.
    Hidden,
}

/// Compares the offsets that both logs cover. Fails if a record is missing without compaction, or
/// if the copy has continued one history with another although it could tell them apart.
pub(super) fn check_copy(
    ledger: &Ledger,
    (key, log): (&PartitionKey, Log),
    source: &Contents,
    copy: &Contents,
) -> Checked<Option<Difference>> {
    let (start, end) = (source.start.max(copy.start), source.end.min(copy.end));
    let is_compacted = key.0 == COMPACTED;
    let (mut lost, mut is_repeated) = (None, false);
    for (offset, original) in source.entries.range(start..end.max(start)) {
        match copy.entries.get(offset) {
            None if is_compacted => {}
            None => return fail(RECORDS, format!("the copy of {key:?} lacks {original:?}")),
            Some(it) if it.entry != original.entry => (lost, is_repeated) = (Some(offset), false),
            Some(_) if lost.is_none() => {}
            Some(it) if ledger.epochs_of(log, it) != [original.leader_epoch] => is_repeated = true,
            Some(_) if is_repeated || is_compacted => {}
            Some(_) => {
                let what =
                    format!("{key:?} has a lost record at {lost:?}, and goes on at {offset}");
                return fail(RECORDS, what);
            }
        }
    }
    let stable = source.last_stable.min(copy.last_stable);
    let [wanted, found] = [source, copy].map(|it| visible(it, start..stable, is_compacted));
    let places = wanted.keys().chain(found.keys());
    let wrong = places.copied().find(|it| wanted.get(it) != found.get(it));
    Ok(match wrong {
        Some(_) if is_repeated => Some(Difference::Hidden),
        Some(it) => {
            let (wanted, found) = (wanted.get(&it), found.get(&it));
            Some(Difference::Harmful(format!("has {found:?} for {wanted:?}")))
        }
        None => lost.map(|_| Difference::Hidden),
    })
}

/// Returns what an application makes of a range: each committed record by its offset, or with
/// compaction the last one of each key that has a value.
pub(super) fn visible(
    contents: &Contents,
    range: std::ops::Range<i64>,
    is_compacted: bool,
) -> BTreeMap<i64, (i64, Content)> {
    let mut visible = BTreeMap::new();
    let is_visible = |it: &&Found| it.is_committed && range.contains(&it.offset);
    for found in contents.entries.values().filter(is_visible) {
        let (content, mut place) = (found.entry.content, found.offset);
        if is_compacted
            && let Content::Record {
                key, is_tombstone, ..
            } = content
        {
            place = i64::try_from(key).expect("keys are small");
            if is_tombstone {
                visible.remove(&place);
                continue;
            }
        }
        visible.insert(place, (found.offset, content));
    }
    visible
}
