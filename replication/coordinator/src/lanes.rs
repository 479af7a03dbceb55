//! Per-group queues that order tasks behind writes in flight.
//!
//! A queue exists only while its group has a write in flight or a waiting task. Tasks run in
//! arrival order.
//!
//! | in flight | ordinary request or timer | task that needs stable offsets |
//! |---|---|---|
//! | nothing | runs | runs |
//! | offset commits | runs | waits |
//! | a group record or a deletion | waits | waits |

use std::collections::{BTreeMap, VecDeque};

use crate::deleted::TopicsDeleted;
use crate::request::{OffsetFetch, Request, Stability, Token};
use crate::text::GroupId;
use crate::timers::TimerKey;

/// The tasks that a write blocks while it is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// All tasks of the group.
    Group,
    /// Only tasks that need stable offsets.
    Offsets,
}

/// A unit of work for one group.
#[derive(Debug)]
pub(crate) enum Task {
    Request(Token, Request),
    /// One of the group's timers fired.
    Timer(TimerKey),
    /// Delete expired offsets.
    Expire,
    /// Delete the offsets of deleted topics.
    Forget(TopicsDeleted),
}

impl Task {
    /// Returns whether the task must wait for all offset commits in flight.
    fn needs_every_offset(&self) -> bool {
        match self {
            Self::Request(_, request) => matches!(
                request,
                Request::OffsetDelete(_)
                    | Request::DeleteGroup(_)
                    | Request::OffsetFetch(OffsetFetch {
                        stability: Stability::Required,
                        ..
                    })
            ),
            Self::Timer(_) => false,
            Self::Expire | Self::Forget(_) => true,
        }
    }
}

#[derive(Debug, Default)]
struct Lane {
    commits: usize,
    is_held: bool,
    waiting: VecDeque<Task>,
}

impl Lane {
    fn is_open_for(&self, task: &Task) -> bool {
        !self.is_held && (self.commits == 0 || !task.needs_every_offset())
    }

    fn is_idle(&self) -> bool {
        self.commits == 0 && !self.is_held && self.waiting.is_empty()
    }
}

/// The queues of all busy groups.
#[derive(Debug, Default)]
pub(crate) struct Lanes {
    lanes: BTreeMap<GroupId, Lane>,
}

impl Lanes {
    /// Returns whether a new task can run without being queued.
    pub(crate) fn is_open_for(&self, group: &GroupId, task: &Task) -> bool {
        let lane = self.lanes.get(group);
        lane.is_none_or(|lane| lane.waiting.is_empty() && lane.is_open_for(task))
    }

    /// Returns the groups that have a write in flight or a waiting task.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &GroupId> {
        self.lanes.keys()
    }

    pub(crate) fn waiting_count(&self, group: &GroupId) -> usize {
        self.lanes.get(group).map_or(0, |lane| lane.waiting.len())
    }

    pub(crate) fn wait(&mut self, group: &GroupId, task: Task) {
        let lane = self.lanes.entry(group.clone()).or_default();
        lane.waiting.push_back(task);
    }

    pub(crate) fn put_first(&mut self, group: &GroupId, task: Task) {
        let lane = self.lanes.entry(group.clone()).or_default();
        lane.waiting.push_front(task);
    }

    /// Takes the next task unless it is blocked. Removes the queue if it is idle.
    pub(crate) fn next(&mut self, group: &GroupId) -> Option<Task> {
        let lane = self.lanes.get_mut(group)?;
        if lane.is_idle() {
            self.lanes.remove(group);
            return None;
        }
        if !lane.is_open_for(lane.waiting.front()?) {
            return None;
        }
        lane.waiting.pop_front()
    }

    /// Records that a write is in flight.
    pub(crate) fn enter(&mut self, group: &GroupId, hold: Hold) {
        let lane = self.lanes.entry(group.clone()).or_default();
        assert!(!lane.is_held, "nothing runs while a group is held");
        match hold {
            Hold::Group => lane.is_held = true,
            Hold::Offsets => lane.commits += 1,
        }
    }

    /// Records that a write has completed or failed.
    pub(crate) fn leave(&mut self, group: &GroupId, hold: Hold) {
        let lane = self.lanes.get_mut(group);
        let lane = lane.expect("a write holds its group's lane");
        match hold {
            Hold::Group => lane.is_held = false,
            Hold::Offsets => lane.commits -= 1,
        }
    }

    /// Removes all queues and returns their waiting tasks.
    pub(crate) fn take_all(&mut self) -> Vec<Task> {
        let lanes = std::mem::take(&mut self.lanes);
        lanes.into_values().flat_map(|lane| lane.waiting).collect()
    }
}
