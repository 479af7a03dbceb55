//! The sessions that read one share-partition, and the queue of their waiting fetches (D7 and F5).

use std::collections::btree_map::{BTreeMap, Entry};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use runtime::Queue;
use share::{Member, Ticket};
use types::{ShardId, TopicPartition};

use super::memory::{Account, Allowance, Charge};
use super::sessions::Handle;
use crate::partition::Bell;
use crate::shard::{Shard, ShardRequest};

/// The memory of one reader and its place in the queue, without its member ID.
const READER_SIZE: usize = 256;

/// A fetch that may wait. It owns this, so a queue can tell that it has gone.
#[derive(Debug)]
pub(super) struct Waiter {
    shard: ShardId,
    /// Its key among the parked fetches of its shard.
    pub(super) number: u64,
    pub(super) bell: Bell,
    woken_by: Mutex<Option<TopicPartition>>,
}

impl Waiter {
    pub(super) fn new(shard: &Shard) -> Arc<Self> {
        Arc::new(Self {
            shard: shard.id(),
            number: shard.parked.new_number(),
            bell: Bell::default(),
            woken_by: Mutex::default(),
        })
    }

    pub(super) fn woken_by(&self) -> MutexGuard<'_, Option<TopicPartition>> {
        self.woken_by.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes a fetch whose bell has asked for it. `shard` is that of the partition.
    pub(super) fn wake(&self, shard: &Rc<Shard>, partition: TopicPartition) {
        *self.woken_by() = Some(partition);
        let (to, watchlist, delivery) = (self.shard, self.number, None);
        if to == shard.id() {
            return shard.parked.wake(watchlist, delivery);
        }
        let (own, ready) = (
            Rc::clone(shard),
            ShardRequest::Ready {
                watchlist,
                delivery,
            },
        );
        // Each wake-up has its own task, because the queue to a hung shard may be full.
        (shard.tasks).spawn(
            Queue::Latency,
            async move { own.mesh.notify(to, ready).await },
        );
    }
}

#[derive(Default)]
struct Reader {
    session: u64,
    /// The partition's number in the session, which is never 0.
    added: u64,
    barrier: Ticket,
    /// The key of its latest entry in the queue, which may have left it.
    place: u64,
    _charge: Option<Charge>,
}

#[derive(Default)]
pub(super) struct Readers {
    all: BTreeMap<Member, Reader>,
    /// At most one fetch of each reader with its barrier, in order of arrival.
    queue: BTreeMap<u64, (Weak<Waiter>, Ticket)>,
    place_count: u64,
}

impl Readers {
    /// Returns the barrier of a session, and takes a new one if it has just added the partition.
    /// Returns `None` if there is no memory for another reader.
    pub(super) fn attach(
        &mut self,
        (session, added): (&Handle, u64),
        memory: &Allowance,
        new_barrier: impl FnOnce() -> Ticket,
    ) -> Option<Ticket> {
        let reader = match self.all.entry(Arc::clone(&session.member)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Reader {
                _charge: Some(memory.charge(Account::Entries, READER_SIZE + session.member.len())?),
                ..Reader::default()
            }),
        };
        if reader.added != added {
            (reader.session, reader.added, reader.barrier) = (session.number, added, new_barrier());
        }
        Some(reader.barrier)
    }

    /// Returns whether a later session of the member has taken over its records.
    pub(super) fn is_replaced(&self, session: &Handle) -> bool {
        (self.all.get(&session.member)).is_some_and(|it| it.session > session.number)
    }

    /// Forgets a member, and returns its fetch if that needs a wake-up.
    pub(super) fn detach(&mut self, member: &str) -> Option<Arc<Waiter>> {
        let reader = self.all.remove(member)?;
        ring(&self.queue.remove(&reader.place)?.0)
    }

    pub(super) fn enqueue(&mut self, member: &str, waiter: &Weak<Waiter>) {
        if let Some(reader) = self.all.get_mut(member) {
            self.queue.remove(&reader.place);
            self.place_count += 1;
            reader.place = self.place_count;
            (self.queue).insert(reader.place, (Weak::clone(waiter), reader.barrier));
        }
    }

    pub(super) fn has_waiters(&mut self) -> bool {
        while let Some(first) = self.queue.first_entry() {
            if first.get().0.strong_count() > 0 {
                return true;
            }
            first.remove();
        }
        false
    }

    /// Removes fetches whose barrier `is_ready`, until one of them needs a wake-up. One that is not
    /// parked visits its partitions again by itself, but may fill its response elsewhere.
    pub(super) fn next(&mut self, is_ready: impl Fn(Ticket) -> bool) -> Option<Arc<Waiter>> {
        loop {
            let (&place, _) = (self.queue.iter()).find(|(_, (_, barrier))| is_ready(*barrier))?;
            if let Some(waiter) = ring(&self.queue.remove(&place)?.0) {
                return Some(waiter);
            }
        }
    }
}

fn ring(waiter: &Weak<Waiter>) -> Option<Arc<Waiter>> {
    waiter.upgrade().filter(|it| it.bell.ring().is_some())
}
