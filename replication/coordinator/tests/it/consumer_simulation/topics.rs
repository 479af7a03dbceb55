//! The simulated cluster's topics, and the classic consumers' encoding of partitions.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use coordinator::record::Partitions;
use coordinator::{Catalog, Subscriber, TopicShape};
use types::{TopicId, TopicName, TopicPartition};

use crate::support::{partition, topic};

pub(super) const NAMES: [&str; 3] = ["a1", "a2", "b"];

#[derive(Clone, Default)]
pub(crate) struct Topics {
    pub(super) shapes: Rc<RefCell<BTreeMap<TopicName, TopicShape>>>,
    /// Each user and a topic that it may not describe.
    denials: Rc<RefCell<BTreeSet<(String, String)>>>,
    /// The number of names that were listed, each of which a pattern may be matched against.
    pub(crate) listed_count: Rc<Cell<usize>>,
    /// That of every topic.
    pub(crate) record_retention: Rc<Cell<Duration>>,
    pub(crate) offsets_retention: Rc<Cell<Option<Duration>>>,
}

impl Catalog for Topics {
    fn topic(&self, name: &str) -> Option<TopicShape> {
        self.shapes.borrow().get(name).copied()
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        let shapes = self.shapes.borrow();
        Some(shapes.iter().find(|(_, it)| it.id == id)?.0.clone())
    }

    fn topic_after(&self, name: Option<&TopicName>) -> Option<TopicName> {
        self.listed_count.update(|it| it + 1);
        let following = (
            name.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let shapes = self.shapes.borrow();
        Some(shapes.range::<TopicName, _>(following).next()?.0.clone())
    }

    fn offsets_retention(&self) -> Option<Duration> {
        self.offsets_retention.get()
    }

    fn record_retention(&self, topic: &str) -> Option<Duration> {
        self.topic(topic).map(|_| self.record_retention.get())
    }

    fn may_describe(&self, subscriber: &Subscriber, topic: &str) -> bool {
        let denial = (subscriber.principal.name().to_owned(), topic.to_owned());
        !self.denials.borrow().contains(&denial)
    }
}

impl Topics {
    pub(crate) fn create(&self, name: &str, partition_count: usize) {
        let mut shapes = self.shapes.borrow_mut();
        let id = TopicId((shapes.len() as u128 + 1).to_be_bytes());
        shapes.insert(
            topic(name),
            TopicShape {
                id,
                partition_count,
            },
        );
    }

    /// Sets a topic's partition count, or deletes the topic.
    pub(crate) fn resize(&self, name: &str, partition_count: Option<usize>) {
        let mut shapes = self.shapes.borrow_mut();
        match partition_count {
            Some(count) => shapes.get_mut(name).unwrap().partition_count = count,
            None => _ = shapes.remove(name),
        }
    }

    pub(crate) fn toggle_denial(&self, user: &str, topic: &str) {
        let (mut denials, denial) = (self.denials.borrow_mut(), (user.into(), topic.into()));
        if !denials.remove(&denial) {
            denials.insert(denial);
        }
    }

    pub(super) fn partitions(&self, name: &str) -> Vec<TopicPartition> {
        let Some(shape) = self.topic(name) else {
            return Vec::new();
        };
        let indexes = (0..).take(shape.partition_count).map(partition);
        indexes
            .map(|partition| TopicPartition {
                topic: shape.id,
                partition,
            })
            .collect()
    }

    /// Appends a list of partitions, with one entry for each.
    pub(super) fn encode(&self, partitions: &Partitions, bytes: &mut Vec<u8>) {
        let named = partitions
            .iter()
            .filter_map(|it| Some((self.topic_name(it.topic)?, it)));
        bytes.extend(u32::try_from(named.clone().count()).unwrap().to_be_bytes());
        for (name, it) in named {
            bytes.extend(u16::try_from(name.as_str().len()).unwrap().to_be_bytes());
            bytes.extend(name.as_str().bytes());
            bytes.extend(
                [1, it.partition.get()]
                    .into_iter()
                    .flat_map(i32::to_be_bytes),
            );
        }
    }

    pub(super) fn decode(&self, bytes: &mut &[u8]) -> Partitions {
        let mut partitions = Partitions::new();
        for _ in 0..number(bytes, 4) {
            let all = self.partitions(string(bytes));
            for _ in 0..number(bytes, 4) {
                partitions.extend(all.get(number(bytes, 4)));
            }
        }
        partitions
    }
}

pub(super) fn number(bytes: &mut &[u8], size: usize) -> usize {
    let digits = bytes.split_off(..size).unwrap_or_default();
    digits
        .iter()
        .fold(0, |number, digit| number << 8 | usize::from(*digit))
}

pub(super) fn string<'a>(bytes: &mut &'a [u8]) -> &'a str {
    let length = number(bytes, 2);
    std::str::from_utf8(bytes.split_off(..length).unwrap()).unwrap()
}
