//! The choices for one share group, and the state that its clients share.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use types::{Monotonic, TopicId};

use super::dead_letters::DeadLetters;
use super::feeder::Fed;
use super::jobs::{Jobs, Moment};
use crate::rng::Rng;
use crate::scenarios::transactions::caller::{Caller, Shared, name};
use crate::scenarios::transactions::topics::{self, LOSSY_JOBS, Partition, RECREATED, SOLE_JOBS};

/// The node settings for share groups.
pub(super) const SETTINGS: [&str; 5] = [
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.record.lock.duration.ms=1000",
    "group.share.max.delivery.count.limit=25",
    "group.share.session.timeout.ms=1000",
    "group.share.heartbeat.interval.ms=200",
];

#[derive(Debug)]
pub(super) struct Choices {
    pub(super) number: u32,
    pub(super) topics: Vec<&'static str>,
    /// The partition at which every second session begins.
    pub(super) favorite: Partition,
    pub(super) is_read_committed: bool,
    pub(super) starts_at_latest: bool,
    /// Otherwise, the value of `share.auto.offset.reset` with which it gets all records.
    pub(super) reset: &'static str,
    /// A high limit leaves no doubt that a record was skipped rather than given up.
    pub(super) delivery_limit: i16,
    /// Whether the group has the lowest limit on record locks. The default is never reached.
    pub(super) has_few_locks: bool,
    pub(super) workers: u32,
    /// The share of fetches during which a worker vanishes.
    pub(super) vanish_percent: u64,
    /// The share of heartbeats after which the group is reset or deleted.
    pub(super) change_percent: u64,
    pub(super) dead_letters: Option<DeadLetters>,
}

pub(super) struct Group {
    pub(super) choices: Choices,
    pub(super) shared: Rc<Shared>,
    pub(super) fed: Rc<Fed>,
    pub(super) topic_ids: RefCell<BTreeMap<&'static str, TopicId>>,
    /// Omits the topic that is deleted and created again.
    pub(super) jobs: BTreeMap<Partition, RefCell<Jobs>>,
    /// The offsets for which a Reject was sent, in any era.
    pub(super) rejected: RefCell<BTreeSet<(Partition, i64)>>,
    /// The offsets whose Reject has succeeded since the last reset or deletion.
    pub(super) promised: RefCell<BTreeSet<(Partition, i64)>>,
    /// The end of that change, or `None` during one.
    pub(super) changed_at: Cell<Option<Monotonic>>,
    member_count: Cell<u32>,
}

impl Group {
    pub(super) fn draw(number: u32, shared: &Rc<Shared>, fed: &Rc<Fed>, rng: &mut Rng) -> Self {
        let mut topics = shared.plan.all_topics();
        let certain = rng.pick(&topics);
        topics.retain(|&it| it == certain || rng.percent(40));
        let choices = Choices {
            number,
            topics,
            favorite: (certain, 0),
            is_read_committed: rng.percent(60),
            starts_at_latest: rng.percent(30),
            reset: rng.pick(&["earliest", "earliest", "by_duration:P36500D"]),
            delivery_limit: rng.pick(&[2, 3, 6, 25, 25, 25]),
            has_few_locks: rng.percent(40),
            workers: rng.pick(&[2, 3, 5]),
            vanish_percent: rng.pick(&[0, 0, 2]),
            change_percent: rng.pick(&[0, 0, 3, 10]),
            dead_letters: DeadLetters::draw(number, &mut rng.clone().fork()),
        };
        let lasting = choices.topics.iter().filter(|it| **it != RECREATED);
        let jobs = lasting.flat_map(|it| topics::partitions(it)).map(|it| {
            let may_lose_records = matches!(it.0, SOLE_JOBS | LOSSY_JOBS);
            let mut jobs = Jobs::new(choices.delivery_limit, may_lose_records);
            jobs.has_slow_reads = shared.plan.has_slow_reads(it.0);
            (it, RefCell::new(jobs))
        });
        Self {
            jobs: jobs.collect(),
            choices,
            shared: Rc::clone(shared),
            fed: Rc::clone(fed),
            topic_ids: RefCell::default(),
            rejected: RefCell::default(),
            promised: RefCell::default(),
            changed_at: Cell::new(Some(Monotonic::ZERO)),
            member_count: Cell::new(0),
        }
    }

    pub(super) fn name(&self) -> String {
        name(self.choices.number)
    }

    pub(super) fn partitions(&self) -> Vec<Partition> {
        let topics = self.choices.topics.iter().copied();
        topics.flat_map(topics::partitions).collect()
    }

    pub(super) fn new_member(&self) -> u32 {
        self.member_count.replace(self.member_count.get() + 1)
    }

    /// Returns `None` for a partition whose deliveries are not followed.
    pub(super) fn with_jobs<T>(
        &self,
        partition: Partition,
        work: impl FnOnce(&mut Jobs) -> T,
    ) -> Option<T> {
        Some(work(&mut self.jobs.get(&partition)?.borrow_mut()))
    }

    /// Notes a successful Reject in a session that began at `opened`. It promises a dead letter,
    /// unless the partition can lose the record or its deletion has begun.
    pub(super) fn promise(&self, place: (Partition, i64), topic: TopicId, opened: Monotonic) {
        if self.choices.dead_letters.is_some()
            && self.changed_at.get().is_some_and(|it| it <= opened)
            && !matches!(place.0.0, SOLE_JOBS | LOSSY_JOBS)
            && !self.shared.doomed.borrow().contains(&topic)
        {
            self.promised.borrow_mut().insert(place);
        }
    }

    pub(super) fn moment(&self) -> Moment {
        let now = runtime::now();
        let troubled = self.shared.faults.borrow().last_active(now);
        Moment { now, troubled }
    }

    pub(super) fn violation(&self, caller: &Caller, what: &str) {
        caller.violation(&format!("share group {}: {what}", self.choices.number));
    }
}
