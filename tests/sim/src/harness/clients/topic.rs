//! One incarnation of a topic, from its creation to its deletion.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use types::TopicId;

use crate::history::{Durability, LogName};

/// The state that the clients of a topic share.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    /// The number of partitions at creation.
    pub(crate) initial_partitions: i32,
    pub(crate) durability: Durability,
    doomed: Cell<bool>,
    deleted: RefCell<BTreeMap<i32, i64>>,
}

impl Topic {
    pub(crate) fn new(name: &str, id: TopicId, partitions: i32, durability: Durability) -> Self {
        Self {
            name: name.to_owned(),
            id,
            initial_partitions: partitions,
            durability,
            doomed: Cell::new(false),
            deleted: RefCell::default(),
        }
    }

    pub(crate) fn log(&self, partition: i32) -> LogName {
        LogName {
            topic: self.id,
            partition,
        }
    }

    /// Records that the topic's deletion was requested.
    pub(crate) fn doom(&self) {
        self.doomed.set(true);
    }

    /// Returns whether the topic's deletion was requested, after which any error is expected.
    pub(crate) fn is_doomed(&self) -> bool {
        self.doomed.get()
    }

    /// Records a DeleteRecords request.
    pub(crate) fn delete_below(&self, partition: i32, offset: i64) {
        let mut deleted = self.deleted.borrow_mut();
        let below = deleted.entry(partition).or_insert(0);
        *below = offset.max(*below);
    }

    /// Returns the highest offset in any DeleteRecords request for a partition.
    pub(crate) fn deleted_below(&self, partition: i32) -> i64 {
        self.deleted.borrow().get(&partition).copied().unwrap_or(0)
    }
}
