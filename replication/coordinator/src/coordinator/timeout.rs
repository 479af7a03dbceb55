//! Ends the requests that have waited too long for the log.
//!
//! A request that is still queued is dropped. One whose records are in flight may take effect.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Monotonic;

use super::{Coordinator, InFlight, fail_parked, reply};
use crate::catalog::Catalog;
use crate::error::GroupError;
use crate::queues::LockScope;
use crate::response::{Action, Now, Response};
use crate::rules::Outbox;
use crate::text::{GroupId, MemberId};
use crate::timers::TimerKey;

/// The time that a request may wait in its group's queue, and then for its write. Kafka's default
/// for `offsets.commit.timeout.ms` is the same.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The time between checks while writes are in flight, which saves a timer for each request.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl<C: Catalog> Coordinator<C> {
    pub(super) fn arm_timeout(&mut self, now: Now) {
        if !self.timers.is_set(&TimerKey::Timeout) {
            (self.timers).set(TimerKey::Timeout, now.monotonic.after(WAIT_MAX));
        }
    }

    pub(super) fn is_log_stalled(&self, now: Now) -> bool {
        (self.writes.front()).is_some_and(|it| is_overdue(now, it.issued_at))
    }

    pub(super) fn time_out(&mut self, now: Now, actions: &mut Vec<Action>) {
        let (error, mut outbox) = (GroupError::TimedOut, Outbox::default());
        let mut senders: BTreeMap<GroupId, Vec<MemberId>> = BTreeMap::new();
        let writes = self.writes.iter_mut();
        for it in writes.take_while(|it| is_overdue(now, it.issued_at)) {
            it.write.fail_requests(error, &mut outbox);
            // A rebalance cannot complete without a write either.
            senders.entry(it.group.clone()).or_insert_with(|| {
                let group = self.groups.get_mut(&it.group);
                group.map_or_else(Vec::new, |it| fail_parked(it, error, &mut outbox))
            });
        }
        for (group, request_id, request) in self.queues.take_requests(|it| is_overdue(now, it)) {
            outbox.reply(request_id, Response::error_for(&request, error));
            let members = senders.entry(group).or_default();
            members.extend(request.member().cloned());
        }
        actions.extend(outbox.replies.into_iter().map(reply));
        for (group, members) in senders {
            self.in_scope(now, &group, actions, |scope| scope.renew_sessions(&members));
            // A dropped request may have blocked the queue.
            self.timers.set(TimerKey::Resume(group), now.monotonic);
        }
        if self.is_writing() || self.queues.groups().next().is_some() {
            (self.timers).set(TimerKey::Timeout, now.monotonic.after(CHECK_INTERVAL));
        }
    }

    /// Restarts the deadlines of a group whose members could not act during an overdue write.
    pub(super) fn make_up_for_delay(&mut self, now: Now, ended: &InFlight) {
        if ended.write.lock_scope == LockScope::Group && is_overdue(now, ended.issued_at) {
            self.in_scope(now, &ended.group, &mut Vec::new(), |scope| {
                scope.restart_deadlines();
            });
        }
    }
}

fn is_overdue(now: Now, since: Monotonic) -> bool {
    now.monotonic.since(since) >= WAIT_MAX
}
