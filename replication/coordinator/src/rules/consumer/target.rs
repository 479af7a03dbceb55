//! Keeps the matches of patterns, the group epoch and the target assignment up to date.

use std::sync::Arc;
use std::time::Duration;

use crate::assignor::Assignor;
use crate::consumer::{Budget, ConsumerState, Job, Plan, Unwritten};
use crate::event::{Cause, Event};
use crate::record::{
    ConsumerRecord, GroupEpoch, Partitions, ShareRecord, StoredTopic, TargetEpoch,
};
use crate::rules::consumer::draft::Draft;
use crate::settings::ConsumerSettings;
use crate::timers::TimerKey;

/// The memory of the records at which the rest of a plan is left to another batch.
const PLAN_BYTES_MAX: usize = 512 << 10;

/// The delay before patterns that lacked memory are resolved again.
const TRUNCATED_INTERVAL: Duration = Duration::from_mins(1);

impl Draft<'_, '_> {
    /// Raises the group epoch if members have changed, and computes a target if one is due. That
    /// is done within this draft only if it takes little work.
    pub(super) fn update_target(&mut self) {
        if std::mem::take(&mut self.has_new_input) {
            let state = &self.group.state;
            let topics_hash = state.epoch.map_or(0, |it| it.topics_hash);
            self.set_epoch(state.group_epoch().saturating_add(1), topics_hash);
        }
        if !self.write_plan() || self.group.ticket.is_some() || !self.group.needs_job() {
            return;
        }
        let (state, scope) = (&self.group.state, &self.scope);
        let computed_at = state.target_epoch.map_or(0, |it| it.computed_at.0);
        let age = u64::try_from(scope.now.wall.0.saturating_sub(computed_at));
        let age = Duration::from_millis(age.unwrap_or(u64::MAX));
        let delay = self.timing().assignment_interval.saturating_sub(age);
        if !delay.is_zero() {
            return self.refresh_after(delay);
        }
        let assignor = if self.group.is_share() {
            Assignor::Simple
        } else {
            preferred_assignor(state, &scope.settings.consumer)
        };
        let free_bytes = scope.capacity.members_bytes;
        let mut job = Job::start(scope.id, self.group, assignor, free_bytes, scope.now.wall);
        let budget = &mut Budget::at_most(scope.settings.consumer.inline_work_max);
        if let Some(plan) = job.advance(scope.catalog, budget) {
            self.adopt(plan);
            self.write_plan();
        } else {
            job.pause();
            self.scope.outbox.job = Some(job);
        }
    }

    pub(super) fn refresh_after(&mut self, delay: Duration) {
        let key = TimerKey::Refresh(self.scope.id.clone());
        let deadline = self.scope.now.monotonic.after(delay);
        self.scope.timers.set(key, deadline);
    }

    fn set_epoch(&mut self, epoch: i32, topics_hash: i64) {
        let epoch = Some(GroupEpoch { epoch, topics_hash });
        if epoch != self.group.state.epoch {
            self.push(ConsumerRecord::Epoch(epoch));
        }
    }

    /// Accepts the result of the group's job. Members may have come and gone since it started, and
    /// the group epoch then stays ahead, so that another job follows.
    pub(super) fn adopt(&mut self, plan: Plan) {
        if (self.group.ticket.as_ref()).is_none_or(|it| Arc::as_ptr(it) != plan.ticket.as_ptr()) {
            return;
        }
        if plan.is_truncated {
            self.refresh_after(TRUNCATED_INTERVAL);
            if !self.group.is_truncated {
                let event = Event::TooManyMatches(self.scope.id.clone());
                self.scope.outbox.events.push(event);
            }
        }
        let group = &mut *self.group;
        (group.ticket, group.views) = (None, plan.views);
        group.views_bytes = plan.views_bytes;
        group.is_truncated |= plan.is_truncated;
        let (state, mut targets) = (&group.state, plan.targets);
        let latest = state.group_epoch();
        let has_changes = state.epoch.map(|it| it.topics_hash) != Some(plan.topics_hash)
            || !plan.patterns.is_empty()
            || !targets.is_empty();
        let epoch = if state.assignment_epoch() < plan.epoch {
            Some(plan.epoch)
        } else if has_changes && latest == plan.epoch {
            Some(latest.saturating_add(1))
        } else {
            targets.clear();
            None
        };
        group.unwritten = Unwritten {
            patterns: plan.patterns,
            targets,
            epoch,
            is_for_topics: state.assignment_epoch() >= plan.epoch,
        };
        if let Some(epoch) = epoch {
            if epoch > latest {
                self.report_rebalance(None, Cause::TopicsChanged);
            }
            self.set_epoch(epoch.max(latest), plan.topics_hash);
        }
    }

    /// Writes as much of the adopted plan as fits in this batch, and returns whether that is all.
    fn write_plan(&mut self) -> bool {
        let mut size = self.records.len();
        while let Some(record) = self.next_planned() {
            if let ConsumerRecord::Target(_, Some(target)) = &record
                && self.group.is_share()
            {
                self.add_topics(target, &mut size);
            }
            let added = record.size_bytes() + 64 + self.scope.id.as_str().len();
            if size > 0 && size + added > PLAN_BYTES_MAX {
                self.refresh_after(Duration::ZERO);
                return false;
            }
            size += added;
            let unwritten = &mut self.group.unwritten;
            if unwritten.patterns.pop().is_none() {
                unwritten.targets.pop();
            }
            self.push(record);
        }
        if let Some(epoch) = self.group.unwritten.epoch.take() {
            let computed_at = self.scope.now.wall;
            let epoch = TargetEpoch { epoch, computed_at };
            self.push(ConsumerRecord::TargetEpoch(Some(epoch)));
        }
        true
    }

    /// Writes the records without which a share group's partitions cannot be opened. If they do not
    /// all fit, `size` ends above the limit, so that the target waits for a later batch.
    fn add_topics(&mut self, target: &Partitions, size: &mut usize) {
        for topic in target.iter().map(|it| it.topic) {
            if *size <= PLAN_BYTES_MAX
                && !self.scope.shares().topics.contains_key(&topic)
                && self.new_topics.insert(topic)
                && let Some(count) = self.scope.partition_count(topic)
            {
                // All partitions of a new topic were added after the subscription (D6).
                let is_new = self.group.unwritten.is_for_topics;
                let stored = StoredTopic {
                    first_count: if is_new { 0 } else { count },
                    subscribed_at: Some(self.scope.now.expiry),
                };
                let record = ShareRecord::Topic(topic, Some(stored));
                self.records.push(self.scope.of_share(record));
                *size += self.scope.share_record_bytes();
            }
        }
    }

    /// Returns the last unwritten record, after dropping the targets of members that have left.
    fn next_planned(&mut self) -> Option<ConsumerRecord> {
        let (state, unwritten) = (&self.group.state, &mut self.group.unwritten);
        if let Some(record) = unwritten.patterns.last() {
            return Some(record.clone());
        }
        loop {
            let (id, instance, target) = unwritten.targets.last()?;
            // A static member's successor takes its place without a new epoch.
            let successor = instance.as_ref().and_then(|it| state.member_named(it));
            let id = successor.unwrap_or(id);
            if state.members.contains_key(id) {
                return Some(ConsumerRecord::Target(id.clone(), Some(Arc::clone(target))));
            }
            unwritten.targets.pop();
        }
    }
}

/// Returns the assignor that most members name, or else the first configured one.
pub(super) fn preferred_assignor(state: &ConsumerState, settings: &ConsumerSettings) -> Assignor {
    let votes = |assignor: &Assignor| {
        let named = state.members.values().filter_map(|it| it.assignor.as_ref());
        named.filter(|it| it.as_str() == assignor.name()).count()
    };
    let assignors = settings.assignors.iter().rev().copied();
    assignors.max_by_key(votes).unwrap_or(Assignor::Uniform)
}
