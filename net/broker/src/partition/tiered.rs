//! What a replica of a tiered partition knows beyond its log. `tiering` keeps it current.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use runtime::Watch;
use tier::Tier;
use types::{ByteCount, LeaderEpoch, Monotonic, Offset};

use crate::remote::{Objects, RemoteError};

/// The state of one tier. A topic that is tiered again gets a new one.
pub(crate) struct Tiered {
    pub(crate) objects: Rc<Objects>,
    /// Set whenever the tasks of `tiering` may have something to do.
    pub(crate) changed: Watch<()>,
    /// The leader epoch, if the metadata names this node as the leader.
    pub(crate) elected: Cell<Option<LeaderEpoch>>,
    /// The leader epoch for which the log is known to match the tier.
    pub(crate) admitted: Cell<Option<LeaderEpoch>>,
    /// The latest leader epoch in which this was the only replica.
    pub(crate) sole_epoch: Cell<Option<LeaderEpoch>>,
    /// The epoch of the latest election that may have lost records.
    pub(crate) unclean_epoch: Cell<Option<LeaderEpoch>>,
    pub(crate) backlog: Cell<Option<Backlog>>,
    /// The reason why this leader cannot serve or upload.
    pub(crate) obstacle: RefCell<Option<String>>,
}

/// The stable records that a leader has not tiered yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backlog {
    pub(crate) size: ByteCount,
    /// The time since which the records below `until` have been waiting.
    pub(crate) since: Monotonic,
    pub(crate) until: Offset,
}

impl Tiered {
    pub(crate) fn new(objects: Objects) -> Self {
        Self {
            objects: Rc::new(objects),
            changed: Watch::new(()),
            elected: Cell::new(None),
            admitted: Cell::new(None),
            sole_epoch: Cell::new(None),
            unclean_epoch: Cell::new(None),
            backlog: Cell::new(None),
            obstacle: RefCell::new(None),
        }
    }

    pub(crate) fn tier(&self) -> Tier {
        self.objects.tier.get()
    }

    /// Returns the epoch in which this node is to lead, until its log is known to match the tier.
    pub(crate) fn awaits_admission(&self) -> Option<LeaderEpoch> {
        let elected = self.elected.get();
        elected.filter(|_| self.admitted.get() != elected)
    }

    /// Describes what keeps the partition from being read or tiered.
    pub(super) fn fault(&self, local_start: Offset) -> Option<String> {
        let tier = self.tier();
        if let Err(error) = self.objects.remote.store() {
            return Some(error.to_string());
        }
        if self.elected.get().is_some() && tier.has_gap(local_start) {
            return Some(format!(
                "{}, and nothing is uploaded until the records below offset {local_start} are deleted",
                RemoteError::Gap(tier.end())
            ));
        }
        let damage = || Some(self.objects.damage()?.1);
        self.obstacle.borrow().clone().or_else(damage)
    }
}
