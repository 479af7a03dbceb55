//! A shard's transaction state: a coordinator for each partition of `__transaction_state` that it
//! leads, and the order of transactional Produce requests.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use types::{ByteCount, PartitionIndex};

use super::driver::Driver;
use super::turns::Turns;
use crate::config::TRANSACTIONS_TOPIC;
use crate::partition::{Partition, Role};
use crate::shard::Shard;

pub(crate) struct Transactions {
    shard: Weak<Shard>,
    drivers: RefCell<BTreeMap<PartitionIndex, Rc<Driver>>>,
    pub(crate) turns: Turns,
    /// The open transactions that were aborted because no coordinator knew them.
    pub(super) orphans_aborted: Cell<u64>,
    is_sweeping: Cell<bool>,
}

impl Transactions {
    pub(crate) fn new(shard: &Rc<Shard>) -> Self {
        Self {
            shard: Rc::downgrade(shard),
            drivers: RefCell::default(),
            turns: Turns::default(),
            orphans_aborted: Cell::new(0),
            is_sweeping: Cell::new(false),
        }
    }

    /// Starts or stops the coordinator of a `__transaction_state` partition, so that it runs
    /// exactly while this node leads the partition. Other topics are ignored.
    pub(crate) fn follow(&self, partition: &Rc<Partition>) {
        let Some(shard) = self.shard.upgrade() else {
            return;
        };
        let id = partition.id();
        let topic = shard
            .image()
            .topic_named(TRANSACTIONS_TOPIC)
            .map(|it| it.id);
        let is_current = |driver: Rc<Driver>| driver.leads(partition);
        if topic != Some(id.topic) || self.driver(id.partition).is_some_and(is_current) {
            return;
        }
        self.resign_partition(id.partition);
        if let Role::Leader(epoch) = partition.role()
            && !shard.is_stopping()
        {
            let driver = Driver::start(Rc::downgrade(&shard), Rc::clone(partition), epoch);
            self.drivers.borrow_mut().insert(id.partition, driver);
        }
    }

    /// Stops the coordinator, if any, of a partition that was removed from this node.
    pub(crate) fn forget(&self, partition: &Rc<Partition>) {
        let index = partition.id().partition;
        if self.driver(index).is_some_and(|it| it.is_of(partition)) {
            self.resign_partition(index);
        }
    }

    /// Returns the shard the first time that its metadata shows transactions to be in use.
    pub(super) fn take_first_use(&self) -> Option<Rc<Shard>> {
        let shard = self.shard.upgrade()?;
        let is_used = shard.image().topic_named(TRANSACTIONS_TOPIC).is_some();
        (is_used && !self.is_sweeping.replace(true)).then_some(shard)
    }

    fn resign_partition(&self, index: PartitionIndex) {
        let driver = self.drivers.borrow_mut().remove(&index);
        if let Some(driver) = driver {
            driver.resign();
        }
    }

    /// Stops all coordinators. Pending requests fail with `NOT_COORDINATOR`.
    pub(crate) fn resign(&self) {
        for driver in self.drivers.take().into_values() {
            driver.resign();
        }
    }

    /// Returns the estimated memory of this shard's transactional IDs and their partitions.
    pub(crate) fn memory(&self) -> ByteCount {
        let drivers = self.drivers.borrow();
        ByteCount(drivers.values().map(|it| it.counts().0.memory.0).sum())
    }

    pub(super) fn driver(&self, index: PartitionIndex) -> Option<Rc<Driver>> {
        self.drivers.borrow().get(&index).map(Rc::clone)
    }

    pub(super) fn drivers(&self) -> Vec<Rc<Driver>> {
        self.drivers.borrow().values().map(Rc::clone).collect()
    }
}
