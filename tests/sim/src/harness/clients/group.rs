//! The shared state of a consumer group on one topic, which tracks whether the group is stable.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::topic::Topic;
use crate::history::GroupNumber;
use crate::rng::Rng;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberAssignment {
    pub(crate) generation: i32,
    pub(crate) partitions: Vec<i32>,
}

/// A consumer group, shared by its members.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) number: GroupNumber,
    pub(crate) topic: Rc<Topic>,
    /// The session timeout.
    pub(crate) session: Duration,
    /// The rebalance timeout.
    pub(crate) rebalance: Duration,
    /// The number of members that the group should have.
    slots: Cell<usize>,
    /// The current assignments, by slot.
    assignments: RefCell<BTreeMap<usize, MemberAssignment>>,
    over: Cell<bool>,
}

impl Group {
    pub(crate) fn new(number: GroupNumber, topic: &Rc<Topic>, rng: &mut Rng) -> Self {
        Self {
            number,
            topic: Rc::clone(topic),
            session: Duration::from_millis(rng.pick(&[60, 150, 400])),
            rebalance: Duration::from_millis(rng.pick(&[60, 150, 400])),
            slots: Cell::new(0),
            assignments: RefCell::default(),
            over: Cell::new(false),
        }
    }

    /// Returns the group ID, which is unique to this incarnation of the topic.
    pub(crate) fn name(&self) -> String {
        format!("{} of {}", self.number, self.topic.name)
    }

    /// Returns whether the members should leave permanently.
    pub(crate) fn is_over(&self) -> bool {
        self.over.get() || self.topic.is_doomed()
    }

    /// Makes the members leave permanently.
    pub(crate) fn end(&self) {
        self.over.set(true);
    }

    /// Returns the highest partition index that the topic was created with.
    pub(crate) fn partition_last(&self) -> u64 {
        u64::try_from(self.topic.initial_partitions - 1).unwrap_or(0)
    }

    /// Sets the number of members that the group should have.
    pub(crate) fn open_slots(&self, count: usize) {
        self.slots.set(count);
    }

    /// Records that one slot will stay empty.
    pub(crate) fn vacate(&self) {
        self.slots.set(self.slots.get() - 1);
    }

    /// Records the assignment of the member in a slot. `None` means that it is not in a generation.
    pub(crate) fn assign(&self, slot: usize, assignment: Option<MemberAssignment>) {
        let mut assignments = self.assignments.borrow_mut();
        match assignment {
            Some(assignment) => assignments.insert(slot, assignment),
            None => assignments.remove(&slot),
        };
    }

    /// Returns whether all members are in the same generation and every partition is assigned.
    pub(crate) fn is_stable(&self) -> bool {
        let assignments = self.assignments.borrow();
        let generations: BTreeSet<i32> = assignments.values().map(|it| it.generation).collect();
        let owned: BTreeSet<i32> = assignments
            .values()
            .flat_map(|it| &it.partitions)
            .copied()
            .collect();
        let all = 0..self.topic.initial_partitions;
        assignments.len() == self.slots.get()
            && generations.len() == 1
            && all.into_iter().all(|it| owned.contains(&it))
    }
}
