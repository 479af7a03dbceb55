//! The watchlists that are subscribed to a partition, on the shard that owns it (decision 0046).
//!
//! Invariants:
//! 1. Every change of what a fetch would return is counted in each subscription before any
//!    acknowledgement of that change is sent.
//! 2. A subscription that is still in use ends only together with a counted change, so its
//!    watchlist reads the partition again, which renews it. A consumer that has stopped or fallen
//!    behind therefore costs nothing per append. One whose fetch still lacks bytes stays.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use storage::{Observer, Positions, Sizes};
use types::{ByteCount, Offset, ShardId};

use super::role::Isolation;
use super::signals::{Bell, SharedSlot, Wants};

/// Identifies a watchlist within its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WatchlistId {
    /// The shard of its connection.
    pub(crate) shard: ShardId,
    pub(crate) number: u64,
}

/// The part of a watchlist that the owners of its partitions see.
#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(crate) id: WatchlistId,
    pub(crate) isolation: Isolation,
    pub(crate) bell: Bell,
}

/// One partition of a watchlist.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) subscriber: Arc<Subscriber>,
    pub(crate) slot: SharedSlot,
}

impl Subscription {
    /// Counts visible bytes of the partition toward the fetch's minimum. Returns whether that is reached.
    pub(crate) fn supply(&self, size: u64) -> bool {
        self.subscriber.bell.supply(self.slot.take_room(size))
    }
}

/// A parked fetch that this shard must wake.
pub(crate) struct Wakeup {
    pub(crate) subscription: Arc<Subscription>,
    /// The offset of the new batches and the fetch's size limit, if the fetch wants them.
    pub(crate) batches: Option<(Offset, ByteCount)>,
}

/// The state of a log that a fetch without records returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Marks {
    start: Offset,
    high_watermark: Offset,
    last_stable: Offset,
    is_online: bool,
}

impl Marks {
    fn of(positions: Positions, is_online: bool) -> Self {
        Self {
            start: positions.start,
            high_watermark: positions.high_watermark,
            last_stable: positions.last_stable,
            is_online,
        }
    }

    fn end(self, isolation: Isolation) -> Offset {
        isolation.end(self.high_watermark, self.last_stable)
    }
}

/// The subscriptions of one partition.
pub(crate) struct Watchers {
    /// The state as of the last counted change.
    marks: Cell<Marks>,
    /// Each subscription, with the size limit of its last read.
    subscriptions: RefCell<BTreeMap<WatchlistId, (Arc<Subscription>, ByteCount)>>,
    wake: Box<dyn Fn(Wakeup)>,
}

impl Watchers {
    pub(super) fn new(positions: Positions, is_online: bool, wake: Box<dyn Fn(Wakeup)>) -> Self {
        Self {
            marks: Cell::new(Marks::of(positions, is_online)),
            subscriptions: RefCell::default(),
            wake,
        }
    }

    /// Starts or renews a subscription. Returns its count of changes, or `None` if it is no longer
    /// wanted.
    pub(super) fn subscribe(
        &self,
        subscription: &Arc<Subscription>,
        size_max: ByteCount,
    ) -> Option<u64> {
        // A read that was abandoned may run after its watchlist has unsubscribed.
        if !subscription.slot.is_wanted() {
            return None;
        }
        let entry = (Arc::clone(subscription), size_max);
        let id = subscription.subscriber.id;
        self.subscriptions.borrow_mut().insert(id, entry);
        Some(subscription.slot.changes())
    }

    pub(super) fn unsubscribe(&self, id: WatchlistId) {
        self.subscriptions.borrow_mut().remove(&id);
    }

    /// Announces a change that may fail a read, such as a new role.
    pub(super) fn interrupt(&self) {
        self.announce(|_| true, false);
    }

    /// Counts a change, and wakes the fetches for which `ends_wait` is true.
    fn announce(&self, ends_wait: impl Fn(&Subscription) -> bool, has_batches: bool) {
        let before = self.marks.get();
        let mut subscriptions = self.subscriptions.borrow_mut();
        subscriptions.retain(|_, (subscription, size_max)| {
            let Subscription { subscriber, slot } = &**subscription;
            slot.count_change();
            if !slot.is_wanted() {
                return false;
            }
            if !ends_wait(subscription) {
                return true;
            }
            if let Some(wants) = subscriber.bell.ring() {
                let batches = (before.end(subscriber.isolation), *size_max);
                (self.wake)(Wakeup {
                    subscription: Arc::clone(subscription),
                    batches: (has_batches && wants == Wants::Batches).then_some(batches),
                });
            }
            false
        });
    }
}

impl Observer for Watchers {
    fn observe(&self, positions: Positions, is_online: bool, sizes: Sizes<'_>) {
        let (before, now) = (self.marks.get(), Marks::of(positions, is_online));
        if now != before {
            let added: [OnceCell<Option<u64>>; 2] = Default::default();
            let ends_wait = |subscription: &Subscription| {
                let Subscriber {
                    isolation, bell, ..
                } = &*subscription.subscriber;
                let new = before.end(*isolation)..now.end(*isolation);
                if !is_online || new.is_empty() || !bell.has_minimum() {
                    return !is_online || new.start != new.end;
                }
                let added = &added[usize::from(*isolation == Isolation::ReadCommitted)];
                (added.get_or_init(|| sizes(new))).is_none_or(|size| subscription.supply(size))
            };
            self.announce(ends_wait, is_online);
            self.marks.set(now);
        }
    }
}

impl fmt::Debug for Watchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Watchers({:?})", self.marks.get())
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    const LIMIT: ByteCount = ByteCount(100);

    const TEN_EACH: Sizes<'static> = &|offsets| offsets.end.since(offsets.start).map(|it| 10 * it);

    type Woken = Rc<RefCell<Vec<Option<(Offset, ByteCount)>>>>;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn positions(start: i64, last_stable: i64, high_watermark: i64) -> Positions {
        let end = at(high_watermark);
        Positions {
            start: at(start),
            synced: end,
            written: end,
            durable: end,
            acknowledged: end,
            high_watermark: end,
            last_stable: at(last_stable),
            end,
        }
    }

    /// Returns a partition that ends at 5, and the subscription of a fetch that is parked there.
    fn parked(isolation: Isolation) -> (Watchers, Arc<Subscription>, Woken) {
        let woken = Woken::default();
        let record = Rc::clone(&woken);
        let wake = move |wakeup: Wakeup| record.borrow_mut().push(wakeup.batches);
        let watchers = Watchers::new(positions(0, 5, 5), true, Box::new(wake));
        let (shard, number, bell) = (ShardId(0), 0, Bell::default());
        let subscription = Arc::new(Subscription {
            subscriber: Arc::new(Subscriber {
                id: WatchlistId { shard, number },
                isolation,
                bell,
            }),
            slot: SharedSlot::default(),
        });
        subscription.slot.set_wanted(true);
        assert_eq!(watchers.subscribe(&subscription, LIMIT), Some(0));
        assert!(subscription.subscriber.bell.park(Wants::Batches));
        (watchers, subscription, woken)
    }

    #[test]
    fn new_batches_wake_the_fetch_and_end_its_subscription() {
        let (watchers, subscription, woken) = parked(Isolation::ReadUncommitted);
        watchers.observe(positions(0, 5, 5), true, TEN_EACH);
        assert_eq!(subscription.slot.changes(), 0);
        watchers.observe(positions(0, 7, 7), true, TEN_EACH);
        watchers.observe(positions(0, 9, 9), true, TEN_EACH);
        assert_eq!(*woken.borrow(), [Some((at(5), LIMIT))]);
        assert_eq!(watchers.subscribe(&subscription, LIMIT), Some(1));
    }

    #[test]
    fn a_change_without_readable_batches_is_counted_but_wakes_nobody() {
        let (watchers, subscription, woken) = parked(Isolation::ReadCommitted);
        watchers.observe(positions(0, 5, 7), true, TEN_EACH);
        watchers.observe(positions(2, 5, 7), true, TEN_EACH);
        assert_eq!((subscription.slot.changes(), woken.borrow().len()), (2, 0));
        watchers.observe(positions(2, 8, 8), true, TEN_EACH);
        assert_eq!(*woken.borrow(), [Some((at(5), LIMIT))]);
    }

    #[test]
    fn a_fetch_with_a_minimum_is_woken_once_it_is_reached_or_unknown() {
        let waiting_for = |size, room| {
            let (watchers, subscription, woken) = parked(Isolation::ReadUncommitted);
            subscription.slot.set_room(room);
            subscription.subscriber.bell.set_lacking(size);
            (watchers, woken)
        };
        let (watchers, woken) = waiting_for(50, 100);
        for (end, count) in [(7, 0), (9, 0), (10, 1), (20, 1)] {
            watchers.observe(positions(0, end, end), true, TEN_EACH);
            assert_eq!(woken.borrow().len(), count, "at {end}");
        }
        let (watchers, woken) = waiting_for(50, 40);
        watchers.observe(positions(0, 9, 9), true, TEN_EACH);
        watchers.observe(positions(0, 99, 99), true, TEN_EACH);
        assert_eq!(woken.borrow().len(), 0, "the response has no room for them");
        watchers.observe(positions(0, 100, 100), true, &|_| None);
        assert_eq!(woken.borrow().len(), 1);
    }

    #[test]
    fn a_fault_or_a_new_role_wakes_the_fetch_without_batches() {
        let (watchers, _subscription, woken) = parked(Isolation::ReadCommitted);
        watchers.observe(positions(0, 5, 5), false, TEN_EACH);
        assert_eq!(*woken.borrow(), [None]);
        let (watchers, _subscription, woken) = parked(Isolation::ReadCommitted);
        watchers.interrupt();
        assert_eq!(*woken.borrow(), [None]);
    }

    #[test]
    fn a_partition_that_is_no_longer_wanted_wakes_nobody() {
        let (watchers, subscription, woken) = parked(Isolation::ReadUncommitted);
        subscription.slot.set_wanted(false);
        watchers.observe(positions(0, 7, 7), true, TEN_EACH);
        assert_eq!((subscription.slot.changes(), woken.borrow().len()), (1, 0));
        assert_eq!(watchers.subscribe(&subscription, LIMIT), None);
        assert_eq!(Arc::strong_count(&subscription), 1);
    }
}
