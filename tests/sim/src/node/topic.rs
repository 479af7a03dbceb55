//! One incarnation of a topic, from its creation to its deletion.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use types::TopicId;

use crate::history::{Durability, LogName};

/// The state that the clients of a topic share.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) id: TopicId,
    /// The number of partitions at creation.
    pub(super) initial_partitions: i32,
    pub(super) durability: Durability,
    doomed: Cell<bool>,
    deleted: RefCell<BTreeMap<i32, i64>>,
}

impl Topic {
    pub(super) fn new(name: &str, id: TopicId, partitions: i32, durability: Durability) -> Self {
        Self {
            name: name.to_owned(),
            id,
            initial_partitions: partitions,
            durability,
            doomed: Cell::new(false),
            deleted: RefCell::default(),
        }
    }

    pub(super) fn log(&self, partition: i32) -> LogName {
        LogName {
            topic: self.id,
            partition,
        }
    }

    /// Records that the topic's deletion was requested.
    pub(super) fn doom(&self) {
        self.doomed.set(true);
    }

    /// Returns whether the topic's deletion was requested, after which any error is expected.
    pub(super) fn is_doomed(&self) -> bool {
        self.doomed.get()
    }

    /// Records a DeleteRecords request.
    pub(super) fn delete_below(&self, partition: i32, offset: i64) {
        let mut deleted = self.deleted.borrow_mut();
        let below = deleted.entry(partition).or_insert(0);
        *below = offset.max(*below);
    }

    /// Returns the highest offset in any DeleteRecords request for a partition.
    pub(super) fn deleted_below(&self, partition: i32) -> i64 {
        self.deleted.borrow().get(&partition).copied().unwrap_or(0)
    }
}
