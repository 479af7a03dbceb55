//! The wait for `fetch.min.bytes`. The owners of the partitions count what becomes visible, so that the
//! fetch is woken and reads again only once it has enough.

use super::read::{ReadPlan, ReadResults};
use super::watchlist::Watchlist;
use crate::mutants::{self, Mutant};
use crate::partition::Wants;

pub(super) struct Minimum {
    size: u64,
    /// The slots whose records were too few, and were dropped.
    dropped: Vec<usize>,
}

impl Minimum {
    pub(super) fn new(size: u64) -> Self {
        let dropped = Vec::new();
        Self { size, dropped }
    }

    /// Resets the count before a check.
    pub(super) fn begin(&self, watchlist: &Watchlist) {
        watchlist.set_lacking(self.size);
    }

    /// Restores the room of the listed partitions, before a read. One at rest has not used any.
    pub(super) fn open_slots(plan: &ReadPlan, watchlist: &Watchlist) {
        for (slot, size_max) in plan.limits() {
            watchlist.shared(slot).slot.set_room(size_max.0.max(1));
        }
    }

    pub(super) fn is_met(&self, plan: &ReadPlan, gathered: &ReadResults) -> bool {
        plan.available(gathered).map(|it| it.2).sum::<u64>() >= self.size
    }

    /// Counts the records that a read has found, and that are dropped now.
    pub(super) fn wait_for_rest(
        &mut self,
        plan: &ReadPlan,
        watchlist: &Watchlist,
        gathered: &ReadResults,
    ) -> Wants {
        for (slot, data, size) in plan.available(gathered).filter(|it| it.2 > 0) {
            let subscription = watchlist.shared(slot);
            if subscription.slot.dropped() == 0 && data.size.0 > 0 {
                self.dropped.push(slot);
            }
            subscription.slot.set_dropped(data.size.0);
            if !mutants::is_on(Mutant::MinimumIgnoresFound) && subscription.supply(size) {
                // The rest has arrived during the read.
                subscription.subscriber.bell.ring();
            }
        }
        Wants::Wakeup
    }

    /// Leaves the watchlist as a fetch without a minimum expects it.
    pub(super) fn end(self, watchlist: &Watchlist) {
        watchlist.set_lacking(0);
        for slot in self.dropped {
            watchlist.shared(slot).slot.set_dropped(0);
        }
    }
}
