//! The work that no request waits for: timers, metadata changes and the results of jobs. Each call
//! does a bounded part of it.

use std::ops::Bound;

use super::{Coordinator, reply};
use crate::catalog::{Catalog, CatalogChange};
use crate::consumer::{Job, Plan};
use crate::queues::Task;
use crate::response::{Action, Now};
use crate::text::GroupId;
use crate::timers::TimerKey;

/// The maximum number of timers that one call runs.
const TIMERS_MAX: usize = 256;

/// The number of groups that are told of a metadata change in one call.
const SWEEP_GROUPS_MAX: usize = 16;

impl<C: Catalog> Coordinator<C> {
    /// Schedules an update of the groups that a change of the metadata affects.
    pub fn catalog_changed(&mut self, now: Now, change: &CatalogChange) {
        CatalogChange::merge(&mut self.sweep.next, change);
        self.timers.set(TimerKey::Sweep, now.monotonic);
    }

    /// Returns the jobs that have started since the last call. The caller must run each of them,
    /// unless it is abandoned, and pass the result to [`Self::planned`].
    pub fn take_jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.jobs)
    }

    pub fn planned(&mut self, now: Now, plan: Plan) -> Vec<Action> {
        let mut actions = Vec::new();
        let group = plan.group.clone();
        self.admit(now, &group, Task::Planned(Box::new(plan)), &mut actions);
        actions
    }

    /// Returns the time at which [`Self::expire`] must be called next.
    pub fn deadline(&self) -> Option<types::Monotonic> {
        self.timers.next()
    }

    /// Runs timers that are due. If there are many, the next deadline has already passed.
    pub fn expire(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        // Collect the timers first. One that is set again for the current time then waits for the
        // next call, so this call always terminates.
        let mut due = Vec::new();
        while due.len() < TIMERS_MAX
            && let Some(key) = self.timers.take_due(now.monotonic)
        {
            let group = key.group().and_then(|id| self.groups.get(id));
            // Each of these may compute an assignment, or run many tasks.
            let is_costly =
                group.is_some_and(|it| it.consumer.is_some()) || matches!(key, TimerKey::Resume(_));
            due.push(key);
            if is_costly {
                break;
            }
        }
        for key in due {
            match &key {
                TimerKey::Retention => self.continue_pass(now, &mut actions),
                TimerKey::Sweep => self.sweep(now),
                TimerKey::Timeout => self.time_out(now, &mut actions),
                TimerKey::Resume(group) => self.run_queued(now, group, &mut actions),
                TimerKey::Fetch(group, id) => {
                    let fetch = self.fetches.remove(&(group.clone(), *id));
                    actions.extend(fetch.map(|fetch| reply((*id, self.fetch(&fetch)))));
                }
                TimerKey::Join(group)
                | TimerKey::Sync(group)
                | TimerKey::Session(group, _)
                | TimerKey::Rebalance(group, _)
                | TimerKey::Refresh(group) => {
                    let group = group.clone();
                    self.admit(now, &group, Task::Timer(key), &mut actions);
                }
            }
        }
        actions
    }

    /// Runs a group's timer, unless it was cancelled or set again while it was queued. Members of
    /// the consumer protocol that expire together share one run of the assignor and one write.
    pub(super) fn run_timer(
        &mut self,
        now: Now,
        group: &GroupId,
        key: TimerKey,
        actions: &mut Vec<Action>,
    ) {
        if !self.timers.take_fired(&key) {
            return;
        }
        let is_consumer = (self.groups.get(group)).is_some_and(|it| it.consumer.is_some());
        if is_consumer && key.member().is_some() {
            let mut keys = self.queues.take_member_timers(group);
            keys.retain(|it| self.timers.take_fired(it));
            keys.insert(0, key);
            self.in_scope(now, group, actions, |scope| scope.expire_members(&keys));
        } else {
            self.in_scope(now, group, actions, |scope| scope.timer(&key));
        }
    }

    fn sweep(&mut self, now: Now) {
        let sweep = &mut self.sweep;
        let Some(change) = sweep.current.take().or_else(|| sweep.next.take()) else {
            return;
        };
        let start = sweep
            .cursor
            .take()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let mut groups = self.groups.range_mut((start, Bound::Unbounded));
        let mut last = None;
        for (id, group) in groups.by_ref().take(SWEEP_GROUPS_MAX) {
            last = Some(id);
            let consumer = group.consumer.as_mut();
            if let Some(group) = consumer.filter(|it| it.is_affected_by(&change)) {
                group.note_change(&change);
                self.timers
                    .set(TimerKey::Refresh(id.clone()), now.monotonic);
            }
        }
        if groups.next().is_some() {
            (sweep.current, sweep.cursor) = (Some(change), last.cloned());
        }
        if sweep.current.is_some() || sweep.next.is_some() {
            self.timers.set(TimerKey::Sweep, now.monotonic);
        }
    }
}
