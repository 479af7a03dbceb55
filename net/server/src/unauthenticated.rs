//! Limits the time and memory of connections that have not authenticated yet.
//!
//! When memory runs out, the oldest such connection is closed instead of the newest. An honest
//! client needs only milliseconds, so clients that stall cannot lock it out.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use runtime::Watch;
use types::{ByteCount, Monotonic};

/// The unauthenticated connections of one shard or port. Clones share them.
#[derive(Clone)]
pub struct Unauthenticated(Rc<Pool>);

struct Pool {
    memory_max: ByteCount,
    timeout: Duration,
    next_number: Cell<u64>,
    /// All connections, oldest first.
    entries: RefCell<BTreeMap<u64, Rc<Entry>>>,
    /// The bytes of the connections that hold any. They add up to `held`.
    charges: RefCell<BTreeMap<u64, u64>>,
    held: Cell<u64>,
}

struct Entry {
    opened: Monotonic,
    state: Watch<State>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Finished,
    Evicted,
}

/// The reason why a connection must be closed before it has authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ended {
    #[error("the client did not authenticate in time")]
    TimedOut,
    #[error("the client had not authenticated yet, and newer connections needed its place")]
    Evicted,
}

impl Unauthenticated {
    pub fn new(memory_max: ByteCount, timeout: Duration) -> Self {
        Self(Rc::new(Pool {
            memory_max,
            timeout,
            next_number: Cell::new(0),
            entries: RefCell::default(),
            charges: RefCell::default(),
            held: Cell::new(0),
        }))
    }

    /// Registers a new connection, whose time starts now.
    pub fn enter(&self) -> Ticket {
        let number = self.0.next_number.replace(self.0.next_number.get() + 1);
        let entry = Rc::new(Entry {
            opened: runtime::now(),
            state: Watch::new(State::Waiting),
        });
        self.0
            .entries
            .borrow_mut()
            .insert(number, Rc::clone(&entry));
        Ticket {
            pool: Rc::clone(&self.0),
            number,
            entry,
        }
    }

    pub fn count(&self) -> usize {
        self.0.entries.borrow().len()
    }

    pub fn memory(&self) -> ByteCount {
        ByteCount(self.0.held.get())
    }

    /// Returns the time at which the oldest connection was opened.
    pub fn oldest(&self) -> Option<Monotonic> {
        let entries = self.0.entries.borrow();
        entries.values().next().map(|entry| entry.opened)
    }

    /// Ends the oldest connection. Returns false if there is none.
    pub fn evict_oldest(&self) -> bool {
        let oldest = self.0.entries.borrow().keys().next().copied();
        oldest.is_some_and(|number| self.0.remove(number, State::Evicted))
    }
}

impl Pool {
    /// Returns false if the connection had already been removed.
    fn remove(&self, number: u64, state: State) -> bool {
        self.set_charge(number, 0);
        let entry = self.entries.borrow_mut().remove(&number);
        entry.map(|entry| entry.state.set(state)).is_some()
    }

    fn set_charge(&self, number: u64, size: u64) {
        let mut charges = self.charges.borrow_mut();
        let before = match size {
            0 => charges.remove(&number),
            _ => charges.insert(number, size),
        };
        self.held.update(|held| held - before.unwrap_or(0) + size);
    }
}

/// A connection's place among the unauthenticated ones. Dropping it frees the place.
pub struct Ticket {
    pool: Rc<Pool>,
    number: u64,
    entry: Rc<Entry>,
}

impl Ticket {
    /// Records that the connection now holds `size` bytes. If the pool is then overdrawn, the
    /// oldest connections that hold memory are evicted, which may include this one.
    pub fn charge(&self, size: ByteCount) {
        if self.entry.state.get() != State::Waiting {
            return;
        }
        let pool = &self.pool;
        pool.set_charge(self.number, size.0);
        while pool.held.get() > pool.memory_max.0 {
            let oldest = pool.charges.borrow().keys().next().copied();
            pool.remove(oldest.expect("the charges add up"), State::Evicted);
        }
    }

    /// Records that the client has authenticated, which lifts the limits.
    pub fn finish(&self) {
        self.pool.remove(self.number, State::Finished);
    }

    pub fn is_finished(&self) -> bool {
        self.entry.state.get() == State::Finished
    }

    /// Waits until the connection must be closed. After [`Self::finish`], that is never.
    pub async fn ended(&self) -> Ended {
        let deadline = runtime::sleep_until(self.entry.opened.after(self.pool.timeout));
        let changed = self.entry.state.wait_until(|&it| it != State::Waiting);
        runtime::race(changed, deadline).await;
        match self.entry.state.get() {
            State::Waiting => Ended::TimedOut,
            State::Evicted => Ended::Evicted,
            State::Finished => std::future::pending().await,
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.pool.remove(self.number, State::Evicted);
    }
}

#[cfg(test)]
mod tests {
    use runtime::sim::Simulation;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn the_oldest_connection_that_holds_memory_makes_room() {
        Simulation::new(1).block_on(async {
            let pool = Unauthenticated::new(ByteCount(100), TIMEOUT);
            let [silent, done, old, new] = [(); 4].map(|()| pool.enter());
            done.charge(ByteCount(60));
            done.finish();
            old.charge(ByteCount(10));
            old.charge(ByteCount(60));
            new.charge(ByteCount(40));
            assert_eq!((pool.count(), pool.memory()), (3, ByteCount(100)));
            new.charge(ByteCount(41));
            assert_eq!(old.ended().await, Ended::Evicted);
            assert_eq!((pool.count(), pool.memory()), (2, ByteCount(41)));

            assert!(pool.evict_oldest());
            assert_eq!(silent.ended().await, Ended::Evicted);
            assert_eq!(new.ended().await, Ended::TimedOut);
            assert!(runtime::timeout(TIMEOUT, done.ended()).await.is_err());
            drop(new);
            assert_eq!((pool.oldest(), pool.memory()), (None, ByteCount::ZERO));
        });
    }
}
