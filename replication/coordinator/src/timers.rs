//! Keyed timers that fire in deadline order. Each operation is logarithmic in the number of timers.
//!
//! Most timers are postponed by every heartbeat and never fire. A postponed timer therefore keeps
//! its position in the queue, and is moved only when its old deadline is reached.
//!
//! A timer whose task goes through its group's queue counts as set until that task runs, so a request
//! ahead of it can still cancel or postpone it.
//!
//! Invariant: `armed` and `order` contain the same timers, and each is queued at or before its
//! deadline.

use std::collections::{BTreeMap, BTreeSet};

use types::Monotonic;

use crate::request::RequestId;
use crate::text::{GroupId, MemberId};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerKey {
    /// The periodic check for expired offsets and groups.
    Retention,
    /// The end of a group's join phase.
    Join(GroupId),
    /// The deadline for a group's members to send SyncGroup.
    Sync(GroupId),
    /// The session timeout of a member or pending member.
    Session(GroupId, MemberId),
    /// The deadline for a member of a consumer-protocol group to revoke, join or sync.
    Rebalance(GroupId, MemberId),
    /// The next update of a group's target assignment.
    Refresh(GroupId),
    /// The end of an OffsetFetch request's wait for open transactions.
    Fetch(GroupId, RequestId),
    /// The next step of telling the groups of a metadata change.
    Sweep,
    /// The continuation of a group's long queue.
    Resume(GroupId),
    /// The next check for requests that have waited too long for the log.
    Timeout,
}

impl TimerKey {
    pub(crate) fn group(&self) -> Option<&GroupId> {
        match self {
            Self::Retention | Self::Sweep | Self::Timeout => None,
            Self::Join(group)
            | Self::Sync(group)
            | Self::Session(group, _)
            | Self::Rebalance(group, _)
            | Self::Refresh(group)
            | Self::Fetch(group, _)
            | Self::Resume(group) => Some(group),
        }
    }

    pub(crate) fn member(&self) -> Option<&MemberId> {
        match self {
            Self::Session(_, member) | Self::Rebalance(_, member) => Some(member),
            _ => None,
        }
    }

    /// Returns whether the timer's task goes through its group's queue.
    fn is_queued(&self) -> bool {
        self.member().is_some() || matches!(self, Self::Join(_) | Self::Sync(_) | Self::Refresh(_))
    }
}

/// All timers of a coordinator.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    armed: BTreeMap<TimerKey, Timer>,
    order: BTreeSet<(Monotonic, TimerKey)>,
    /// The timers that are due, and whose tasks have not run yet.
    fired: BTreeSet<TimerKey>,
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    deadline: Monotonic,
    /// The time under which the timer is stored in `order`.
    queued_at: Monotonic,
}

impl Timers {
    /// Sets a timer, replacing any existing deadline for the key.
    pub(crate) fn set(&mut self, key: TimerKey, deadline: Monotonic) {
        self.fired.remove(&key);
        if let Some(timer) = self.armed.get_mut(&key) {
            timer.deadline = deadline;
            if timer.queued_at <= deadline {
                return;
            }
            self.cancel(&key);
        }
        self.insert_timer(key, deadline);
    }

    fn insert_timer(&mut self, key: TimerKey, deadline: Monotonic) {
        self.order.insert((deadline, key.clone()));
        let queued_at = deadline;
        self.armed.insert(
            key,
            Timer {
                deadline,
                queued_at,
            },
        );
    }

    pub(crate) fn cancel(&mut self, key: &TimerKey) {
        self.fired.remove(key);
        if let Some((key, timer)) = self.armed.remove_entry(key) {
            let was_queued = self.order.remove(&(timer.queued_at, key));
            assert!(was_queued, "both maps hold the same timers");
        }
    }

    pub(crate) fn is_set(&self, key: &TimerKey) -> bool {
        self.armed.contains_key(key) || self.fired.contains(key)
    }

    /// Ends a timer whose task is about to run. Returns `false` if the task is obsolete.
    pub(crate) fn take_fired(&mut self, key: &TimerKey) -> bool {
        self.fired.remove(key)
    }

    /// Returns the time of the next call to [`Self::take_due`], which is at or before the next
    /// deadline.
    pub(crate) fn next(&self) -> Option<Monotonic> {
        self.order.first().map(|(queued_at, _)| *queued_at)
    }

    /// Removes and returns the first timer that is due.
    pub(crate) fn take_due(&mut self, now: Monotonic) -> Option<TimerKey> {
        while self.next()? <= now {
            let (_, key) = self.order.pop_first()?;
            let (key, timer) = self.armed.remove_entry(&key)?;
            if timer.deadline <= now {
                if key.is_queued() {
                    self.fired.insert(key.clone());
                }
                return Some(key);
            }
            self.insert_timer(key, timer.deadline);
        }
        None
    }

    /// Cancels all timers of a group.
    pub(crate) fn cancel_group(&mut self, group: &GroupId) {
        self.fired.retain(|key| key.group() != Some(group));
        self.cancel(&TimerKey::Join(group.clone()));
        self.cancel(&TimerKey::Sync(group.clone()));
        self.cancel(&TimerKey::Refresh(group.clone()));
        let of_group = |key: &&TimerKey| matches!(key, TimerKey::Session(id, _) | TimerKey::Rebalance(id, _) if id == group);
        for kind in [TimerKey::Session, TimerKey::Rebalance] {
            let first = kind(group.clone(), MemberId::default());
            let following = self.armed.range(first..).map(|(key, _)| key);
            let keys: Vec<TimerKey> = following.take_while(of_group).cloned().collect();
            for key in &keys {
                self.cancel(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(ms))
    }

    fn session(group: &str, member: &str) -> TimerKey {
        let group = group.parse().expect("short");
        TimerKey::Session(group, member.parse().expect("short"))
    }

    #[test]
    fn timers_fire_in_deadline_order() {
        let mut timers = Timers::default();
        timers.set(session("g", "a"), at(30));
        timers.set(session("g", "b"), at(20));
        timers.set(session("g", "a"), at(10));
        assert_eq!(timers.next(), Some(at(10)));
        assert_eq!(timers.take_due(at(9)), None);
        assert_eq!(timers.take_due(at(20)), Some(session("g", "a")));
        assert_eq!(timers.take_due(at(20)), Some(session("g", "b")));
        assert_eq!(timers.take_due(at(99)), None);
    }

    #[test]
    fn a_postponed_timer_fires_at_its_latest_deadline() {
        let mut timers = Timers::default();
        timers.set(session("g", "a"), at(10));
        timers.set(session("g", "b"), at(25));
        timers.set(session("g", "a"), at(20));
        timers.set(session("g", "a"), at(30));
        assert_eq!(timers.take_due(at(24)), None);
        assert_eq!(timers.next(), Some(at(25)));
        timers.set(session("g", "a"), at(26));
        assert_eq!(timers.take_due(at(40)), Some(session("g", "b")));
        assert_eq!(timers.take_due(at(40)), Some(session("g", "a")));
        assert_eq!(timers.take_due(at(40)), None);
        timers.set(session("g", "a"), at(50));
        timers.set(session("g", "a"), at(60));
        timers.cancel(&session("g", "a"));
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn cancelling_a_group_leaves_other_timers() {
        let mut timers = Timers::default();
        for group in ["f", "g", "h"] {
            timers.set(session(group, "a"), at(1));
            timers.set(TimerKey::Join(group.parse().expect("short")), at(1));
        }
        timers.set(session("g", "b"), at(2));
        timers.cancel_group(&"g".parse().expect("short"));
        assert!(!timers.is_set(&session("g", "a")) && !timers.is_set(&session("g", "b")));
        assert!(timers.is_set(&session("f", "a")) && timers.is_set(&session("h", "a")));
        let mut left = 0;
        while timers.take_due(at(9)).is_some() {
            left += 1;
        }
        assert_eq!(left, 4);
    }
}
