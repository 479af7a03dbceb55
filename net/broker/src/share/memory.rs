//! A shard's pool for share groups.
//!
//! Half of it is for unfinished records, and half for sessions and share-partitions, so that new
//! members can always come to finish the records. Buffers use what both leave.

use std::cell::Cell;
use std::rc::Rc;

use share::RECORD_BYTES;
use types::ByteCount;

#[derive(Clone, Copy, Debug)]
pub(super) enum Account {
    Records,
    /// Sessions, share-partitions, and what they know of each other.
    Entries,
    Buffers,
}

#[derive(Debug)]
pub(super) struct Memory {
    size: usize,
    used: [Cell<usize>; 3],
}

/// Memory that is returned to the pool on drop.
#[derive(Debug)]
pub(super) struct Charge {
    memory: Rc<Memory>,
    account: Account,
    size: Cell<usize>,
}

impl Memory {
    pub(super) fn new(size: ByteCount) -> Rc<Self> {
        Rc::new(Self {
            size: size.as_usize(),
            used: Default::default(),
        })
    }

    pub(super) fn used(&self) -> usize {
        self.used.iter().map(Cell::get).sum()
    }

    /// Returns the number of further unfinished records for which there is memory.
    pub(super) fn room(&self) -> u32 {
        u32::try_from(self.left(Account::Records) / RECORD_BYTES).unwrap_or(u32::MAX)
    }

    fn left(&self, account: Account) -> usize {
        match account {
            Account::Buffers => self.size.saturating_sub(self.used()),
            _ => (self.size / 2).saturating_sub(self.used[account as usize].get()),
        }
    }

    pub(super) fn empty_charge(self: &Rc<Self>, account: Account) -> Charge {
        Charge {
            memory: Rc::clone(self),
            account,
            size: Cell::new(0),
        }
    }

    /// Returns `None` if the account is full.
    pub(super) fn charge(self: &Rc<Self>, account: Account, size: usize) -> Option<Charge> {
        let charge = self.empty_charge(account);
        charge.try_resize(size).then_some(charge)
    }
}

impl Charge {
    /// Returns `false`, and changes nothing, if the account is full.
    pub(super) fn try_resize(&self, size: usize) -> bool {
        let fits = size <= self.size.get() + self.memory.left(self.account);
        if fits {
            self.resize(size);
        }
        fits
    }

    pub(super) fn resize(&self, size: usize) {
        let before = self.size.replace(size);
        self.memory.used[self.account as usize].update(|used| used - before + size);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_leave_room_for_sessions_and_buffers_get_the_rest() {
        let memory = Memory::new(ByteCount::from(4 * RECORD_BYTES));
        let records = memory.charge(Account::Records, 2 * RECORD_BYTES).unwrap();
        assert_eq!(memory.room(), 0);
        let _buffer = memory.charge(Account::Buffers, 2 * RECORD_BYTES).unwrap();
        assert!(memory.charge(Account::Buffers, 1).is_none());
        assert!(memory.charge(Account::Entries, 2 * RECORD_BYTES).is_some());
        drop(records);
        assert_eq!((memory.room(), memory.used()), (2, 2 * RECORD_BYTES));
    }
}
