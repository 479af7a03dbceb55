//! The sessions that read one share-partition, and the queue of their waiting fetches (D7 and F5).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use share::{Member, Ticket};
use types::ShardId;

use super::memory::{Account, Charge, Memory};
use super::sessions::Handle;
use crate::partition::Bell;

/// The memory of one reader and its place in the queue, without its member ID.
const READER_SIZE: usize = 256;

/// A fetch that may wait. It owns this, so a queue can tell that it has gone.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) shard: ShardId,
    /// Unique within its shard.
    pub(super) number: u64,
    pub(super) bell: Bell,
}

struct Reader {
    session: u64,
    /// The partition's number in the session.
    added: u64,
    barrier: Ticket,
    /// The key of its latest entry in the queue, which may have left it.
    place: u64,
    _charge: Charge,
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
        memory: &Rc<Memory>,
        new_barrier: impl FnOnce() -> Ticket,
    ) -> Option<Ticket> {
        if let Some(reader) = self.all.get_mut(&session.member) {
            if reader.added != added {
                (reader.session, reader.added) = (session.number, added);
                reader.barrier = new_barrier();
            }
            return Some(reader.barrier);
        }
        let charge = memory.charge(Account::Entries, READER_SIZE + session.member.len())?;
        let barrier = new_barrier();
        let reader = Reader {
            session: session.number,
            added,
            barrier,
            place: 0,
            _charge: charge,
        };
        self.all.insert(Arc::clone(&session.member), reader);
        Some(barrier)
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
