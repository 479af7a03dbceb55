//! Allocates producer IDs in blocks. The controller makes a block durable before its first ID is
//! used, and skips IDs in case its metadata was rolled back, so no ID is issued twice.

use std::cell::Cell;
use std::rc::Rc;

use controller::request::ProducerIdBlock;
use controller::{Reply as Controlled, Request as Control};
use runtime::Semaphore;
use types::{NodeId, ProducerId};

use super::client::ControllerClient;
use super::driver::CONTROLLER_WAIT;
use super::error::ControlError;

/// The unused part of this shard's block of producer IDs.
pub(crate) struct ProducerIds {
    controller: Rc<ControllerClient>,
    next: Cell<i64>,
    end: Cell<i64>,
    /// Limits the shard to one block request at a time.
    refill: Semaphore,
}

impl ProducerIds {
    pub(crate) fn new(controller: Rc<ControllerClient>) -> Self {
        Self {
            controller,
            next: Cell::new(0),
            end: Cell::new(0),
            refill: Semaphore::new(1),
        }
    }

    /// Returns a producer ID that has never been issued.
    pub(crate) async fn take(&self, node: NodeId) -> Result<ProducerId, ControlError> {
        // Compute the deadline before waiting for the permit, so that the timeouts of queued
        // producers do not add up.
        let deadline = runtime::now().after(CONTROLLER_WAIT);
        let _permit = self.refill.acquire(1).await;
        if self.next.get() == self.end.get() {
            let request = Control::AllocateProducerIds(node);
            let reply = self.controller.execute(request, deadline).await?;
            let Controlled::AllocateProducerIds(ProducerIdBlock { first, count }) = reply else {
                return Err(ControlError::Stopping);
            };
            self.next.set(first.0);
            self.end.set(first.0 + i64::from(count));
        }
        let id = self.next.get();
        self.next.set(id + 1);
        Ok(ProducerId(id))
    }
}
