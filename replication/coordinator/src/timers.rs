//! Keyed timers that fire in deadline order. Each operation is logarithmic in the number of timers.
//!
//! Most timers are postponed by every heartbeat and never fire. A postponed timer therefore keeps
//! its position in the queue, and is moved only when its old deadline is reached.
//!
//! Invariant: `timers` and `order` contain the same timers, and each is queued at or before its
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
}

impl TimerKey {
    pub(crate) fn group(&self) -> Option<&GroupId> {
        match self {
            Self::Retention | Self::Sweep => None,
            Self::Join(group)
            | Self::Sync(group)
            | Self::Session(group, _)
            | Self::Rebalance(group, _)
            | Self::Refresh(group)
            | Self::Fetch(group, _)
            | Self::Resume(group) => Some(group),
        }
    }
}

/// All timers of a coordinator.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    timers: BTreeMap<TimerKey, Timer>,
    order: BTreeSet<(Monotonic, TimerKey)>,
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
        if let Some(timer) = self.timers.get_mut(&key) {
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
        self.timers.insert(
            key,
            Timer {
                deadline,
                queued_at,
            },
        );
    }

    pub(crate) fn cancel(&mut self, key: &TimerKey) {
        if let Some((key, timer)) = self.timers.remove_entry(key) {
            let was_queued = self.order.remove(&(timer.queued_at, key));
            assert!(was_queued, "both maps hold the same timers");
        }
    }

    pub(crate) fn is_set(&self, key: &TimerKey) -> bool {
        self.timers.contains_key(key)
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
            let (key, timer) = self.timers.remove_entry(&key)?;
            if timer.deadline <= now {
                return Some(key);
            }
            self.insert_timer(key, timer.deadline);
        }
        None
    }

    /// Cancels all timers of a group.
    pub(crate) fn cancel_group(&mut self, group: &GroupId) {
        self.cancel(&TimerKey::Join(group.clone()));
        self.cancel(&TimerKey::Sync(group.clone()));
        self.cancel(&TimerKey::Refresh(group.clone()));
        let of_group = |key: &&TimerKey| matches!(key, TimerKey::Session(id, _) | TimerKey::Rebalance(id, _) if id == group);
        for kind in [TimerKey::Session, TimerKey::Rebalance] {
            let first = kind(group.clone(), MemberId::default());
            let following = self.timers.range(first..).map(|(key, _)| key);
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
