//! Runs the passes that let offsets expire, and makes room near the coordinator's limits.

use std::collections::BTreeSet;

use super::Coordinator;
use crate::catalog::Catalog;
use crate::expiry::{Expiry, LogName, LogRanges, Lookup};
use crate::mutants::{self, Mutant};
use crate::queues::Task;
use crate::response::{Action, Now};
use crate::text::GroupId;
use crate::timers::TimerKey;

/// Overdue offsets are evicted to keep this fraction of each limit free. A new group then need not
/// wait for an eviction.
const FREE_PARTS: usize = 10;

/// The number of groups that one call asks to make room.
const EVICTIONS_MAX: usize = 64;

impl<C: Catalog> Coordinator<C> {
    /// Returns the logs that decide whether offsets expire. The caller must pass the ranges that it
    /// finds to [`Self::logs_found`].
    pub fn take_wanted_logs(&mut self) -> Option<BTreeSet<LogName>> {
        let pass = &mut self.retention;
        (pass.lookup == Lookup::Wanted).then(|| {
            pass.lookup = Lookup::Running;
            std::mem::take(&mut pass.wanted)
        })
    }

    /// Schedules the second pass. The offsets of a log without a range are kept.
    pub fn logs_found(&mut self, now: Now, ranges: LogRanges) {
        let pass = &mut self.retention;
        pass.ranges = ranges;
        pass.lookup = Lookup::Found;
        pass.cursor = None;
        self.timers.set(TimerKey::Retention, now.monotonic);
    }

    /// Expires the offsets of one group and schedules the next group. Checking all groups in one
    /// call would take too long.
    pub(super) fn continue_pass(&mut self, now: Now, actions: &mut Vec<Action>) {
        let pass = &mut self.retention;
        let previous = pass.cursor.take();
        if previous.is_none() {
            pass.overdue.clear();
            pass.wanted.clear();
            if pass.lookup != Lookup::Found {
                pass.ranges.clear();
            }
        }
        let Some(id) = self.persistent.group_after(previous.as_ref()).cloned() else {
            pass.lookup = match pass.lookup {
                Lookup::Running => Lookup::Running,
                Lookup::None | Lookup::Wanted if !pass.wanted.is_empty() => Lookup::Wanted,
                Lookup::None | Lookup::Wanted | Lookup::Found => Lookup::None,
            };
            self.make_room(now, actions);
            return self.arm_retention(now);
        };
        pass.cursor = Some(id.clone());
        self.admit(now, &id, Task::Expire(Expiry::Regular), actions);
        self.timers.set(TimerKey::Retention, now.monotonic);
    }

    pub(super) fn arm_retention(&mut self, now: Now) {
        let interval = self.settings.offsets_retention_check_interval;
        let deadline = now.monotonic.after(interval);
        self.timers.set(TimerKey::Retention, deadline);
    }

    pub(super) fn expire_group(
        &mut self,
        now: Now,
        id: &GroupId,
        expiry: Expiry,
        actions: &mut Vec<Action>,
    ) {
        let mut pass = std::mem::take(&mut self.retention);
        self.in_scope(now, id, actions, |scope| {
            scope.expire_offsets(expiry, &mut pass);
        });
        self.retention = pass;
    }

    /// Evicts the overdue offsets that have been unused for longest, if a limit is near. It deletes
    /// those of one group, and is called again when that write is durable.
    pub(super) fn make_room(&mut self, now: Now, actions: &mut Vec<Action>) {
        for _ in 0..EVICTIONS_MAX {
            let Some(expiry) = self.needed_eviction() else {
                return;
            };
            let Some((_, id)) = self.retention.overdue.pop_first() else {
                return;
            };
            // A busy group is in use.
            if self.queues.can_run(&id, &Task::Expire(expiry)) {
                self.expire_group(now, &id, expiry, actions);
                self.retention.evicted = Some(id);
            }
        }
    }

    fn needed_eviction(&self) -> Option<Expiry> {
        let pass = &self.retention;
        // Only a complete pass knows the oldest group, and the second one may free enough.
        let is_complete = pass.cursor.is_none() && pass.lookup == Lookup::None;
        if pass.overdue.is_empty() || !is_complete || mutants::is_on(Mutant::OverdueOffsetsStay) {
            return None;
        }
        let is_near = |used: usize, max: usize| used + max.div_ceil(FREE_PARTS) > max;
        let expiry = if is_near(self.persistent.weight(), self.settings.offsets_max) {
            Expiry::ForOffsets
        } else if is_near(self.persistent.group_count(), self.settings.groups_max) {
            Expiry::ForGroups
        } else {
            return None;
        };
        let mut writes = self.writes.iter();
        let is_evicting = writes.any(|it| pass.evicted.as_ref() == Some(&it.group));
        (!is_evicting).then_some(expiry)
    }
}
