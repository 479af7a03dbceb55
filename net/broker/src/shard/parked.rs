//! The fetches that wait for data on this shard's connections.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use runtime::{Sender, oneshot};
use types::{ByteCount, Offset, TopicPartition};

use super::messages::Delivery;
use crate::partition::Isolation;

/// A partition at which a consumer waits for data.
#[derive(Clone, Copy, Debug)]
pub struct WaitPart {
    pub partition: TopicPartition,
    /// The offset at which new data would start.
    pub from: Offset,
    pub isolation: Isolation,
    /// The offset and the size limit in the request.
    pub fetched: (Offset, ByteCount),
}

/// The wake-up conditions of a parked fetch. Only test builds set them.
#[derive(Debug, Default)]
pub struct Awaited {
    pub parts: Vec<WaitPart>,
    /// Above one, new data wakes the fetch only once it has this many bytes.
    pub size_min: u64,
}

/// The parked fetches by the number of their watchlist. A connection has at most one.
#[derive(Default)]
pub struct ParkedFetches {
    all: RefCell<BTreeMap<u64, Parked>>,
    number_count: Cell<u64>,
}

struct Parked {
    awaited: Awaited,
    wake: Sender<Option<Box<Delivery>>>,
}

impl ParkedFetches {
    /// Returns an unused number for a watchlist, or for a ShareFetch, which has none.
    pub(crate) fn new_number(&self) -> u64 {
        self.number_count.replace(self.number_count.get() + 1)
    }

    /// Waits for [`Self::wake`], and returns what was delivered.
    pub(crate) async fn park(&self, watchlist: u64, awaited: Awaited) -> Option<Box<Delivery>> {
        let (wake, woken) = oneshot();
        let parked = Parked { awaited, wake };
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
    pub fn for_each(&self, visit: impl FnMut(&Awaited)) {
        let parked = self.all.borrow();
        parked.values().map(|it| &it.awaited).for_each(visit);
    }
}

struct UnparkOnDrop<'a>(&'a ParkedFetches, u64);

impl Drop for UnparkOnDrop<'_> {
    fn drop(&mut self) {
        self.0.all.borrow_mut().remove(&self.1);
    }
}
