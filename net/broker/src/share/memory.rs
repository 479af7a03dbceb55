//! A shard's pool for share groups, and its limit on their sessions.
//!
//! Half of the pool is for unfinished records, and half for sessions and share-partitions, so that
//! new members can always come to finish the records. Buffers use what both leave. No group and no
//! user can take all of an account.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coordinator::GroupId;
use share::RECORD_BYTES;
use types::{ByteCount, Principal};

/// A group may have this many times as much of an account as is free, which is at most four fifths.
const GROUP_RATIO: isize = 4;

/// The same for a user. It is higher, so that one group leaves room for the user's other groups.
const USER_RATIO: isize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) enum Account {
    Records,
    /// Sessions, share-partitions, and what they know of each other.
    Entries,
    Buffers,
    /// Counts sessions instead of bytes.
    Sessions,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Group(GroupId),
    User(Principal),
}

#[derive(Debug)]
pub(super) struct Memory {
    size: usize,
    sessions_max: usize,
    used: [Cell<usize>; 4],
    /// Each owner's use of each account. An owner without charges has no entry.
    owned: RefCell<BTreeMap<Owner, [usize; 4]>>,
}

/// The access of one group and one user to the pool.
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    memory: Rc<Memory>,
    owners: [Owner; 2],
}

/// Memory that is returned to the pool on drop.
#[derive(Debug)]
pub(super) struct Charge {
    allowance: Allowance,
    account: Account,
    size: Cell<usize>,
}

impl Memory {
    pub(super) fn new(size: ByteCount, sessions_max: usize) -> Rc<Self> {
        Rc::new(Self {
            size: size.as_usize(),
            sessions_max,
            used: Default::default(),
            owned: RefCell::default(),
        })
    }

    pub(super) fn used(&self) -> usize {
        let bytes = &self.used[..Account::Sessions as usize];
        bytes.iter().map(Cell::get).sum()
    }

    pub(super) fn allowance(self: &Rc<Self>, group: &GroupId, user: &Principal) -> Allowance {
        Allowance {
            memory: Rc::clone(self),
            owners: [Owner::Group(group.clone()), Owner::User(user.clone())],
        }
    }
}

impl Allowance {
    /// Returns the number of further unfinished records for which there is memory.
    pub(super) fn room(&self) -> u32 {
        let bytes = self.left(Account::Records).max(0).unsigned_abs();
        u32::try_from(bytes / RECORD_BYTES).unwrap_or(u32::MAX)
    }

    /// Returns how much more may be charged. It is negative if an owner has more than its part.
    pub(super) fn left(&self, account: Account) -> isize {
        let (memory, index) = (&self.memory, account as usize);
        let (limit, used) = match account {
            Account::Records | Account::Entries => (memory.size / 2, memory.used[index].get()),
            Account::Buffers => (memory.size, memory.used()),
            Account::Sessions => (memory.sessions_max, memory.used[index].get()),
        };
        let free = limit.cast_signed() - used.cast_signed();
        let left = |owner, ratio: isize| {
            let owned = memory.owned.borrow().get(owner).map_or(0, |it| it[index]);
            // This rounds up, so that the last unit can be taken.
            (ratio * (free + 1) - owned.cast_signed()) / (ratio + 1)
        };
        left(&self.owners[0], GROUP_RATIO).min(left(&self.owners[1], USER_RATIO))
    }

    pub(super) fn empty_charge(&self, account: Account) -> Charge {
        Charge {
            allowance: self.clone(),
            account,
            size: Cell::new(0),
        }
    }

    /// Returns `None` if there is no room.
    pub(super) fn charge(&self, account: Account, size: usize) -> Option<Charge> {
        let charge = self.empty_charge(account);
        charge.try_resize(size).then_some(charge)
    }
}

impl Charge {
    /// Returns `false`, and changes nothing, if there is no room.
    pub(super) fn try_resize(&self, size: usize) -> bool {
        let growth = size.cast_signed() - self.size.get().cast_signed();
        let fits = growth <= 0 || growth <= self.allowance.left(self.account);
        if fits {
            self.resize(size);
        }
        fits
    }

    pub(super) fn resize(&self, size: usize) {
        let (before, index) = (self.size.replace(size), self.account as usize);
        let Allowance { memory, owners } = &self.allowance;
        memory.used[index].update(|used| used - before + size);
        for owner in owners.iter().filter(|_| size != before) {
            let mut all = memory.owned.borrow_mut();
            let owned = all.entry(owner.clone()).or_default();
            owned[index] = owned[index] - before + size;
            if *owned == [0; 4] {
                all.remove(owner);
            }
        }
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

    fn allowance(memory: &Rc<Memory>, group: &str, user: &str) -> Allowance {
        memory.allowance(&group.parse().unwrap(), &Principal::user(user))
    }

    /// Charges one unit after another until there is no room.
    fn fill(allowance: &Allowance, account: Account) -> Vec<Charge> {
        std::iter::from_fn(|| allowance.charge(account, 1)).collect()
    }

    #[test]
    fn records_leave_room_for_sessions_and_buffers_get_the_rest() {
        let memory = Memory::new(ByteCount(2_000), 1);
        let own = allowance(&memory, "g", "u");
        let records = fill(&own, Account::Records);
        assert_eq!((records.len(), own.room()), (800, 0));
        let buffers = fill(&own, Account::Buffers);
        assert_eq!(buffers.len(), 960);
        assert_eq!(fill(&own, Account::Entries).len(), 800);
        drop((records, buffers));
        assert_eq!((own.room(), memory.used()), (12, 0));
        assert!(memory.owned.borrow().is_empty());
    }

    #[test]
    fn neither_a_group_nor_a_user_takes_a_whole_account() {
        for account in [Account::Records, Account::Entries, Account::Sessions] {
            let memory = Memory::new(ByteCount(3_400), 1_700);
            let take = |group: &str, user| fill(&allowance(&memory, group, user), account);
            let first = take("0", "greedy");
            assert!(take("0", "other").is_empty());
            let more: Vec<_> = (1..20).map(|it| take(&it.to_string(), "greedy")).collect();
            let more_count: usize = more.iter().map(Vec::len).sum();
            assert_eq!((first.len(), more_count), (1_360, 240));
            assert_eq!(take("last", "other").len(), 80);
        }
    }

    #[test]
    fn a_group_that_has_exactly_its_part_can_still_load_a_snapshot() {
        let own = allowance(&Memory::new(ByteCount(2_000), 1), "g", "u");
        let _full = fill(&own, Account::Records);
        assert_eq!(own.left(Account::Records), 0);
        let loaded = own.empty_charge(Account::Records);
        loaded.resize(RECORD_BYTES);
        assert!(own.left(Account::Records) < 0 && loaded.try_resize(1));
    }
}
