//! A consumer group of one topic: what its members have, and whether it has settled.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::topic::Topic;
use crate::history::GroupNumber;
use crate::rng::Rng;

/// What a member has, and in which generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberAssignment {
    pub(super) generation: i32,
    pub(super) partitions: Vec<i32>,
}

/// A group, shared by its members.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) number: GroupNumber,
    pub(super) topic: Rc<Topic>,
    /// After which silence a member is taken for dead.
    pub(super) session: Duration,
    /// How long members may take to join again.
    pub(super) rebalance: Duration,
    /// How many members there are to be at a time.
    slots: Cell<usize>,
    /// By slot.
    assignments: RefCell<BTreeMap<usize, MemberAssignment>>,
    over: Cell<bool>,
}

impl Group {
    pub(super) fn new(number: GroupNumber, topic: &Rc<Topic>, rng: &mut Rng) -> Self {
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

    /// Returns its name: each life of a topic has groups of its own.
    pub(super) fn name(&self) -> String {
        format!("{} of {}", self.number, self.topic.name)
    }

    /// Returns whether members are to go for good.
    pub(super) fn is_over(&self) -> bool {
        self.over.get() || self.topic.is_doomed()
    }

    /// Lets the members go for good.
    pub(super) fn end(&self) {
        self.over.set(true);
    }

    /// Returns the last partition that the topic had from the beginning.
    pub(super) fn partition_last(&self) -> u64 {
        u64::try_from(self.topic.partitions_first - 1).unwrap_or(0)
    }

    /// Notes how many members there are to be at a time.
    pub(super) fn open_slots(&self, count: usize) {
        self.slots.set(count);
    }

    /// Notes that a slot will stay empty.
    pub(super) fn vacate(&self) {
        self.slots.set(self.slots.get() - 1);
    }

    /// Notes what the member in a slot has now; `None`: it is in no generation.
    pub(super) fn assign(&self, slot: usize, assignment: Option<MemberAssignment>) {
        let mut assignments = self.assignments.borrow_mut();
        match assignment {
            Some(assignment) => assignments.insert(slot, assignment),
            None => assignments.remove(&slot),
        };
    }

    /// Returns whether all members are in one generation and have all partitions among them.
    pub(super) fn has_settled(&self) -> bool {
        let assignments = self.assignments.borrow();
        let generations: BTreeSet<i32> = assignments.values().map(|it| it.generation).collect();
        let owned: BTreeSet<i32> = assignments
            .values()
            .flat_map(|it| &it.partitions)
            .copied()
            .collect();
        let all = 0..self.topic.partitions_first;
        assignments.len() == self.slots.get()
            && generations.len() == 1
            && all.into_iter().all(|it| owned.contains(&it))
    }
}
