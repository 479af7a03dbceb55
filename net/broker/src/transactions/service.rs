//! A shard's transaction state: a coordinator for each partition of `__transaction_state` that it
//! leads, and the order of transactional Produce requests.

use std::cell::Cell;
use std::rc::Rc;

use types::ByteCount;

use super::driver::TransactionalIds;
use super::ticket_locks::TicketLocks;
use crate::controller::{ControllerClient, ProducerIds};
use crate::coordinators::{Drivers, Peers};
use crate::partition::Partition;
use crate::replication::Replicas;
use crate::shard::{Shard, Sharded};

pub(crate) struct Transactions {
    pub(super) shard: Rc<Shard>,
    pub(crate) sharded: Sharded<Self>,
    pub(crate) drivers: Drivers<TransactionalIds>,
    pub(crate) produce_locks: TicketLocks,
    pub(crate) producer_ids: Rc<ProducerIds>,
    pub(super) controller: Rc<ControllerClient>,
    pub(super) peers: Rc<Peers>,
    replicas: Rc<Replicas>,
    /// The open transactions that were aborted because no coordinator knew them.
    pub(super) orphans_aborted: Cell<u64>,
    pub(super) is_sweeping: Cell<bool>,
}

impl Transactions {
    pub(crate) fn new(
        shard: &Rc<Shard>,
        sharded: Sharded<Self>,
        controller: &Rc<ControllerClient>,
        replicas: &Rc<Replicas>,
    ) -> Self {
        Self {
            shard: Rc::clone(shard),
            sharded,
            drivers: Drivers::new(shard),
            produce_locks: TicketLocks::default(),
            producer_ids: Rc::new(ProducerIds::new(Rc::clone(controller))),
            controller: Rc::clone(controller),
            peers: Rc::default(),
            replicas: Rc::clone(replicas),
            orphans_aborted: Cell::new(0),
            is_sweeping: Cell::new(false),
        }
    }

    /// See [`Drivers::follow`].
    pub(crate) fn follow(&self, partition: &Rc<Partition>) {
        self.drivers.follow(partition, || TransactionalIds {
            peers: Rc::clone(&self.peers),
            replicas: Rc::clone(&self.replicas),
            producer_ids: Rc::clone(&self.producer_ids),
            markers_pending: Cell::new(0),
        });
    }

    /// Returns the estimated memory of this shard's transactional IDs and their partitions.
    pub(crate) fn memory(&self) -> ByteCount {
        let drivers = self.drivers.all();
        ByteCount(drivers.iter().map(|it| it.counts().0.memory.0).sum())
    }
}
