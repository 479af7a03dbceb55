//! Per-group queues that order tasks behind writes in flight.
//!
//! A queue exists only while its group has a write in flight or a waiting task. Tasks run in
//! arrival order, except that those which share a write may pass the tasks of other members.
//!
//! | in flight | ordinary request or timer | task that needs stable offsets |
//! |---|---|---|
//! | nothing | runs | runs |
//! | offset commits or Stores | runs | waits |
//! | a group record, an Open, a reset or a deletion | waits | waits |

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::Monotonic;

use crate::consumer::Plan;
use crate::deleted::TopicsDeleted;
use crate::expiry::Expiry;
use crate::mutants::{self, Mutant};
use crate::request::{
    ConsumerHeartbeat, OffsetFetch, Request, RequestId, ShareOpen, ShareStart, Stability,
};
use crate::text::{GroupId, InstanceId, MemberId};
use crate::timers::TimerKey;

/// The approximate size limit for the records of the tasks that share one write.
const SHARED_BYTES_MAX: usize = 512 * 1024;

/// The maximum number of heartbeats or timers that are decided in one call.
const SHARED_TASKS_MAX: usize = 512;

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
    Expire(Expiry),
    /// Delete the offsets of deleted topics.
    TopicsDeleted(TopicsDeleted),
    /// Adopt the result of a job.
    Planned(Box<Plan>),
}

impl Task {
    fn member(&self) -> Option<&MemberId> {
        match self {
            Self::Request(_, request) => request.member(),
            Self::Timer(key) => key.member(),
            Self::Expire(_) | Self::TopicsDeleted(_) | Self::Planned(_) => None,
        }
    }

    fn instance(&self) -> Option<&InstanceId> {
        match self {
            Self::Request(_, request) => request.instance(),
            Self::Timer(_) | Self::Expire(_) | Self::TopicsDeleted(_) | Self::Planned(_) => None,
        }
    }

    /// Returns whether the task must wait for all offset commits in flight.
    fn needs_stable_offsets(&self) -> bool {
        match self {
            Self::Request(_, Request::ShareOpen(_)) => !mutants::is_on(Mutant::OpenOvertakesStore),
            Self::Request(_, request) => matches!(
                request,
                Request::OffsetDelete(_)
                    | Request::DeleteGroup(_)
                    | Request::ShareStart(_)
                    | Request::ShareReset(_)
                    | Request::ShareDelete(_)
                    | Request::OffsetFetch(OffsetFetch {
                        stability: Stability::Required,
                        ..
                    })
            ),
            Self::Timer(_) | Self::Planned(_) => false,
            Self::Expire(_) | Self::TopicsDeleted(_) => true,
        }
    }
}

#[derive(Debug, Default)]
struct GroupQueue {
    commits: usize,
    is_locked: bool,
    /// Each task and the time at which it was queued.
    waiting: VecDeque<(Monotonic, Task)>,
    /// The heartbeats of the consumer protocol in `waiting`.
    heartbeats: BTreeSet<(MemberId, RequestId)>,
}

impl GroupQueue {
    fn can_run(&self, task: &Task) -> bool {
        !self.is_locked && (self.commits == 0 || !task.needs_stable_offsets())
    }

    fn note_queued(&mut self, task: &Task) {
        if let Task::Request(id, Request::ConsumerHeartbeat(beat)) = task {
            self.heartbeats.insert((beat.member.clone(), *id));
        }
    }

    fn note_taken(&mut self, id: RequestId, request: &Request) {
        if let Request::ConsumerHeartbeat(beat) = request {
            self.heartbeats.remove(&(beat.member.clone(), id));
        }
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

    /// Returns whether a heartbeat of this member of the consumer protocol is waiting.
    pub(crate) fn has_heartbeat(&self, group: &GroupId, member: &MemberId) -> bool {
        self.queues.get(group).is_some_and(|queue| {
            let mut following = queue.heartbeats.range((member.clone(), RequestId(0))..);
            following.next().is_some_and(|it| it.0 == *member)
        })
    }

    pub(crate) fn push_back(&mut self, group: &GroupId, now: Monotonic, task: Task) {
        let queue = self.queues.entry(group.clone()).or_default();
        queue.note_queued(&task);
        queue.waiting.push_back((now, task));
    }

    pub(crate) fn push_front(&mut self, group: &GroupId, now: Monotonic, task: Task) {
        let queue = self.queues.entry(group.clone()).or_default();
        queue.note_queued(&task);
        queue.waiting.push_front((now, task));
    }

    /// Takes the next task unless it is blocked. Removes the queue if it is idle.
    pub(crate) fn next(&mut self, group: &GroupId) -> Option<Task> {
        let queue = self.queues.get_mut(group)?;
        if queue.is_idle() {
            self.queues.remove(group);
            return None;
        }
        if !queue.can_run(&queue.waiting.front()?.1) {
            return None;
        }
        let (_, task) = queue.waiting.pop_front()?;
        if let Task::Request(id, request) = &task {
            queue.note_taken(*id, request);
        }
        Some(task)
    }

    /// Moves waiting heartbeats of the consumer protocol to `beats`, as many as fit in one write.
    pub(crate) fn take_heartbeats(
        &mut self,
        group: &GroupId,
        beats: &mut Vec<(RequestId, Box<ConsumerHeartbeat>)>,
    ) {
        let size = beats.iter().map(|(_, beat)| written_bytes(beat)).sum();
        let size_of = |task: &Task| match task {
            Task::Request(_, Request::ConsumerHeartbeat(beat)) => Some(written_bytes(beat)),
            _ => None,
        };
        for task in self.take_shared(group, size, size_of) {
            if let Task::Request(id, Request::ConsumerHeartbeat(beat)) = task {
                beats.push((id, beat));
            }
        }
    }

    /// Moves waiting Opens to `calls`, about as many as fit in one write.
    pub(crate) fn take_opens(&mut self, group: &GroupId, calls: &mut Vec<(RequestId, ShareOpen)>) {
        let size_of =
            |it: &Task| matches!(it, Task::Request(_, Request::ShareOpen(_))).then_some(64);
        for task in self.take_shared(group, 0, size_of) {
            if let Task::Request(id, Request::ShareOpen(call)) = task {
                calls.push((id, call));
            }
        }
    }

    /// Moves waiting starts to `calls`, about as many as fit in one write.
    pub(crate) fn take_starts(
        &mut self,
        group: &GroupId,
        calls: &mut Vec<(RequestId, ShareStart)>,
    ) {
        let bytes = |call: &ShareStart| call.opens.len() * (128 + group.as_str().len());
        let size = calls.iter().map(|(_, call)| bytes(call)).sum();
        let size_of = |task: &Task| match task {
            Task::Request(_, Request::ShareStart(call)) => Some(bytes(call)),
            _ => None,
        };
        for task in self.take_shared(group, size, size_of) {
            if let Task::Request(id, Request::ShareStart(call)) = task {
                calls.push((id, call));
            }
        }
    }

    /// Takes the waiting timers of members, as many as fit in one write.
    pub(crate) fn take_member_timers(&mut self, group: &GroupId) -> Vec<TimerKey> {
        let size_of = |task: &Task| match task {
            Task::Timer(key) => Some(keys_bytes(group, key.member()?)),
            _ => None,
        };
        let key = |task| match task {
            Task::Timer(key) => Some(key),
            _ => None,
        };
        let tasks = self.take_shared(group, 0, size_of);
        tasks.into_iter().filter_map(key).collect()
    }

    /// Takes the tasks that have a size, to join one whose records have `size` bytes. None passes
    /// a task of its own member: a commit would be refused after the heartbeat that follows it.
    /// Nor does a static member pass its predecessor, which would not have left yet.
    fn take_shared(
        &mut self,
        group: &GroupId,
        mut size: usize,
        size_of: impl Fn(&Task) -> Option<usize>,
    ) -> Vec<Task> {
        let (mut taken, mut passed) = (Vec::new(), BTreeSet::new());
        let mut passed_instances = BTreeSet::new();
        let Some(queue) = self.queues.get_mut(group) else {
            return taken;
        };
        for (since, task) in std::mem::take(&mut queue.waiting) {
            if size < SHARED_BYTES_MAX && taken.len() + 1 < SHARED_TASKS_MAX {
                let is_next = task.member().is_none_or(|it| !passed.contains(it))
                    && (task.instance()).is_none_or(|it| !passed_instances.contains(it));
                if let Some(added) = size_of(&task).filter(|_| is_next) {
                    size += added;
                    if let Task::Request(id, request) = &task {
                        queue.note_taken(*id, request);
                    }
                    taken.push(task);
                    continue;
                }
                passed.extend(task.member().cloned());
                passed_instances.extend(task.instance().cloned());
            }
            queue.waiting.push_back((since, task));
        }
        taken
    }

    /// Takes the requests of all groups that were queued at a time that passes `is_overdue`.
    pub(crate) fn take_requests(
        &mut self,
        is_overdue: impl Fn(Monotonic) -> bool,
    ) -> Vec<(GroupId, RequestId, Request)> {
        let mut taken = Vec::new();
        for (group, queue) in &mut self.queues {
            for entry in std::mem::take(&mut queue.waiting) {
                match entry {
                    (since, Task::Request(id, request)) if is_overdue(since) => {
                        queue.note_taken(id, &request);
                        taken.push((group.clone(), id, request));
                    }
                    entry => queue.waiting.push_back(entry),
                }
            }
        }
        taken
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
            .map(|(_, task)| task)
            .collect()
    }
}

/// Estimates the size of the records that a heartbeat causes, excluding lists of partitions.
fn written_bytes(beat: &ConsumerHeartbeat) -> usize {
    let texts = beat.topics.iter().flatten().chain(&beat.pattern);
    let texts = texts.chain(&beat.rack).chain([&beat.client_id]);
    let texts = texts.map(|it| it.as_str().len() + 2);
    keys_bytes(&beat.group, &beat.member) + texts.sum::<usize>()
}

/// Estimates the size of a member's three records without their values.
fn keys_bytes(group: &GroupId, member: &MemberId) -> usize {
    3 * (32 + group.as_str().len() + member.as_str().len())
}
