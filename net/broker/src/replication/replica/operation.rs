//! Begins and ends the log operations during which a replica keeps its role.

use std::rc::Rc;

use super::{Operation, ReplicaDriver};

/// An operation in progress, which ends when this is dropped.
#[must_use = "dropping it ends the operation"]
pub(super) struct Running(Rc<ReplicaDriver>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.operation.set(None);
        if self.0.has_resigned.get() {
            self.0.interruptions.update(|_| ());
        }
    }
}

impl ReplicaDriver {
    pub(super) fn begin(self: &Rc<Self>, operation: Operation) -> Running {
        self.operation.set(Some(operation));
        Running(Rc::clone(self))
    }

    pub(in super::super) fn is_busy(&self) -> bool {
        self.operation.get().is_some()
    }

    /// Waits for the end of the last operation of a driver that has resigned.
    pub(in super::super) async fn until_idle(&self) {
        self.interruptions.wait_until(|_| !self.is_busy()).await;
    }
}
