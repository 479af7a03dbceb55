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

use crate::consumer::Plan;
use crate::deleted::TopicsDeleted;
use crate::request::{ConsumerHeartbeat, OffsetFetch, Request, RequestId, Stability};
use crate::text::GroupId;
use crate::timers::TimerKey;

/// The approximate size limit for the records of the heartbeats that share one write.
const HEARTBEATS_BYTES_MAX: usize = 512 * 1024;

/// The maximum number of heartbeats that are decided in one call.
const HEARTBEATS_MAX: usize = 512;

/// The tasks that a write blocks while it is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockScope {
    /// All tasks of the group.
    Group,
    /// Only tasks that need stable offsets.
    Offsets,
}

/// A unit of work for one group.
#[derive(Debug)]
pub(crate) enum Task {
    Request(RequestId, Request),
    /// One of the group's timers fired.
    Timer(TimerKey),
    /// Delete expired offsets.
    Expire,
    /// Delete the offsets of deleted topics.
    TopicsDeleted(TopicsDeleted),
    /// Adopt the result of a job.
    Planned(Box<Plan>),
}

impl Task {
    /// Returns whether the task must wait for all offset commits in flight.
    fn needs_stable_offsets(&self) -> bool {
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
            Self::Timer(_) | Self::Planned(_) => false,
            Self::Expire | Self::TopicsDeleted(_) => true,
        }
    }
}

#[derive(Debug, Default)]
struct GroupQueue {
    commits: usize,
    is_locked: bool,
    waiting: VecDeque<Task>,
}

impl GroupQueue {
    fn can_run(&self, task: &Task) -> bool {
        !self.is_locked && (self.commits == 0 || !task.needs_stable_offsets())
    }

    fn is_idle(&self) -> bool {
        self.commits == 0 && !self.is_locked && self.waiting.is_empty()
    }
}

/// The queues of all busy groups.
#[derive(Debug, Default)]
pub(crate) struct GroupQueues {
    queues: BTreeMap<GroupId, GroupQueue>,
}

impl GroupQueues {
    /// Returns whether a new task can run without being queued.
    pub(crate) fn can_run(&self, group: &GroupId, task: &Task) -> bool {
        let queue = self.queues.get(group);
        queue.is_none_or(|queue| queue.waiting.is_empty() && queue.can_run(task))
    }

    /// Returns the groups that have a write in flight or a waiting task.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &GroupId> {
        self.queues.keys()
    }

    pub(crate) fn waiting_count(&self, group: &GroupId) -> usize {
        self.queues
            .get(group)
            .map_or(0, |queue| queue.waiting.len())
    }

    pub(crate) fn push_back(&mut self, group: &GroupId, task: Task) {
        let queue = self.queues.entry(group.clone()).or_default();
        queue.waiting.push_back(task);
    }

    pub(crate) fn push_front(&mut self, group: &GroupId, task: Task) {
        let queue = self.queues.entry(group.clone()).or_default();
        queue.waiting.push_front(task);
    }

    /// Takes the next task unless it is blocked. Removes the queue if it is idle.
    pub(crate) fn next(&mut self, group: &GroupId) -> Option<Task> {
        let queue = self.queues.get_mut(group)?;
        if queue.is_idle() {
            self.queues.remove(group);
            return None;
        }
        if !queue.can_run(queue.waiting.front()?) {
            return None;
        }
        queue.waiting.pop_front()
    }

    /// Moves waiting heartbeats of the consumer protocol to `beats`, as many as fit in one write.
    pub(crate) fn take_heartbeats(
        &mut self,
        group: &GroupId,
        beats: &mut Vec<(RequestId, Box<ConsumerHeartbeat>)>,
    ) {
        let Some(queue) = self.queues.get_mut(group) else {
            return;
        };
        let mut size: usize = beats.iter().map(|(_, beat)| written_bytes(beat)).sum();
        for task in std::mem::take(&mut queue.waiting) {
            match task {
                Task::Request(id, Request::ConsumerHeartbeat(beat))
                    if size < HEARTBEATS_BYTES_MAX && beats.len() < HEARTBEATS_MAX =>
                {
                    size += written_bytes(&beat);
                    beats.push((id, beat));
                }
                task => queue.waiting.push_back(task),
            }
        }
    }

    /// Records that a write is in flight.
    pub(crate) fn lock(&mut self, group: &GroupId, lock_scope: LockScope) {
        let queue = self.queues.entry(group.clone()).or_default();
        assert!(!queue.is_locked, "no task runs while its group is locked");
        match lock_scope {
            LockScope::Group => queue.is_locked = true,
            LockScope::Offsets => queue.commits += 1,
        }
    }

    /// Records that a write has completed or failed.
    pub(crate) fn unlock(&mut self, group: &GroupId, lock_scope: LockScope) {
        let queue = self.queues.get_mut(group);
        let queue = queue.expect("a group with a write in flight has a queue");
        match lock_scope {
            LockScope::Group => queue.is_locked = false,
            LockScope::Offsets => queue.commits -= 1,
        }
    }

    /// Removes all queues and returns their waiting tasks.
    pub(crate) fn take_all(&mut self) -> Vec<Task> {
        let queues = std::mem::take(&mut self.queues);
        queues
            .into_values()
            .flat_map(|queue| queue.waiting)
            .collect()
    }
}

/// Estimates the size of the records that a heartbeat causes, excluding lists of partitions.
fn written_bytes(beat: &ConsumerHeartbeat) -> usize {
    let texts = beat.topics.iter().flatten().chain(&beat.pattern);
    let texts = texts.chain(&beat.rack).chain([&beat.client_id]);
    let key = 32 + beat.group.as_str().len() + beat.member.as_str().len();
    3 * key + texts.map(|it| it.as_str().len() + 2).sum::<usize>()
}
