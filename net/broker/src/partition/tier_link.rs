//! What a partition keeps about its tier, whether or not it has one.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use types::Offset;

use crate::remote::Tiered;

/// A partition's tier, and the state that outlasts it when tiering is disabled or enabled.
#[derive(Default)]
pub(super) struct TierLink {
    current: RefCell<Option<Rc<Tiered>>>,
    summary: Cell<Summary>,
    /// Whether the log is being restarted at the tiered end.
    is_restarting: Cell<bool>,
    /// Each running deletion holds a clone.
    deletions: Rc<()>,
}

/// The facts that every request needs, as of the last [`TierLink::replace`]. They therefore change
/// together with the partition's role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// The log start offset of the tier.
    start: Option<Offset>,
    /// Whether the tier is unverified, or the log has yet to be compared with it.
    is_held: bool,
}

/// Counts as a running deletion of local records until it is dropped.
#[must_use]
pub(crate) struct DeletionGuard {
    _running: Rc<()>,
}

impl TierLink {
    pub(super) fn current(&self) -> Option<Rc<Tiered>> {
        self.current.borrow().clone()
    }

    pub(super) fn is_tiered(&self) -> bool {
        self.current.borrow().is_some()
    }

    pub(super) fn summary(&self) -> Summary {
        self.summary.get()
    }

    /// Returns the log start offset of the tier, once that has had its first commit.
    pub(super) fn start(&self) -> Option<Offset> {
        self.summary.get().start
    }

    pub(super) fn is_held(&self) -> bool {
        self.summary.get().is_held || self.is_restarting.get()
    }

    pub(super) fn is_restarting(&self) -> bool {
        self.is_restarting.get()
    }

    /// Sets the tier, or applies changes to the same one. Returns the previous one.
    pub(super) fn replace(&self, tiered: Option<Rc<Tiered>>) -> Option<Rc<Tiered>> {
        let summary = tiered.as_ref().map(|it| Summary {
            start: it.tier().start,
            is_held: it.epochs.borrow().is_held(&it.tier()),
        });
        self.summary.set(summary.unwrap_or_default());
        self.current.replace(tiered)
    }

    /// Holds the replica until `restart` has ended, even if the tier is replaced meanwhile.
    pub(super) async fn hold_during<T>(&self, restart: impl Future<Output = T>) -> T {
        self.is_restarting.set(true);
        let output = restart.await;
        self.is_restarting.set(false);
        output
    }

    pub(super) fn begin_deletion(&self) -> DeletionGuard {
        DeletionGuard {
            _running: Rc::clone(&self.deletions),
        }
    }

    /// Returns whether a deletion may still raise the local start offset.
    pub(super) fn is_deleting(&self) -> bool {
        Rc::strong_count(&self.deletions) > 1
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn a_partition_is_deleting_until_its_last_guard_is_dropped() {
        let link = TierLink::default();
        let first = link.begin_deletion();
        let second = link.begin_deletion();
        drop(first);
        assert!(link.is_deleting());
        drop(second);
        assert!(!link.is_deleting());
    }

    #[test]
    fn a_restart_holds_the_replica_even_if_tiering_is_disabled_meanwhile() {
        let link = TierLink::default();
        let progress = Cell::new(Poll::Pending);
        let mut restart = pin!(link.hold_during(std::future::poll_fn(|_| progress.get())));
        let mut context = Context::from_waker(Waker::noop());
        assert!(restart.as_mut().poll(&mut context).is_pending());
        link.replace(None);
        assert!(link.is_held() && link.is_restarting());
        progress.set(Poll::Ready(()));
        assert!(restart.poll(&mut context).is_ready());
        assert!(!link.is_held() && !link.is_restarting());
    }
}
