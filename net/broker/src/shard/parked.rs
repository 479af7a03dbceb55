//! The fetches that wait for data on this shard's connections.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use runtime::{Sender, oneshot};
use types::{Offset, TopicPartition};

use super::messages::Delivery;
use crate::partition::Isolation;

/// A partition, and the offset at which a consumer waits for data.
pub type WaitPart = (TopicPartition, Offset, Isolation);

/// The parked fetches by the number of their watchlist. A connection has at most one.
#[derive(Default)]
pub struct ParkedFetches {
    all: RefCell<BTreeMap<u64, Parked>>,
    number_count: Cell<u64>,
}

struct Parked {
    parts: Vec<WaitPart>,
    wake: Sender<Option<Box<Delivery>>>,
}

impl ParkedFetches {
    /// Returns an unused number for a watchlist, or for a ShareFetch, which has none.
    pub(crate) fn new_number(&self) -> u64 {
        self.number_count.replace(self.number_count.get() + 1)
    }

    /// Waits for [`Self::wake`], and returns what was delivered.
    pub(crate) async fn park(&self, watchlist: u64, parts: Vec<WaitPart>) -> Option<Box<Delivery>> {
        let (wake, woken) = oneshot();
        let parked = Parked { parts, wake };
        self.all.borrow_mut().insert(watchlist, parked);
        let _unpark = UnparkOnDrop(self, watchlist);
        woken.await.ok().flatten()
    }

    /// Wakes the fetch of a watchlist, unless it has stopped waiting.
    pub(crate) fn wake(&self, watchlist: u64, delivery: Option<Box<Delivery>>) {
        if let Some(parked) = self.all.borrow_mut().remove(&watchlist) {
            let _result = parked.wake.send(delivery);
        }
    }

    /// Calls `visit` for everything that a fetch waits for, so that the simulator can find lost
    /// wake-ups.
    pub fn for_each(&self, visit: impl FnMut(&WaitPart)) {
        let parked = self.all.borrow();
        parked.values().flat_map(|it| &it.parts).for_each(visit);
    }
}

struct UnparkOnDrop<'a>(&'a ParkedFetches, u64);

impl Drop for UnparkOnDrop<'_> {
    fn drop(&mut self) {
        self.0.all.borrow_mut().remove(&self.1);
    }
}
