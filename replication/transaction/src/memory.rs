//! Accounts for a coordinator's memory, and divides it between IDs and their partitions, and among
//! users.

use types::{ByteCount, Principal, Shares};

use crate::identity::{Partitions, TransactionalId};
use crate::state::Transaction;

/// The memory of an ID without its name: its entry and its keys in the indexes.
const ID_SIZE: u64 = 640;

/// The number of places that may each hold their own copy of an ID's name.
const NAME_COPIES: u64 = 4;

/// The memory of a partition without its topic's name. It is also in the record that is being
/// written, or in the lists of missing markers.
const PARTITION_SIZE: u64 = 160;

/// The estimated bytes of the committed states.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    pub(crate) ids: u64,
    pub(crate) partitions: u64,
}

impl Memory {
    /// Returns whether another ID fits. A quarter of the limit is kept for partitions, so that
    /// existing producers can work when no new one can start.
    pub(crate) fn admits_id(self, id: &TransactionalId, limit: ByteCount) -> bool {
        self.ids == 0 || self.ids + id_size(id) <= ids_limit(limit)
    }

    /// Returns whether transactions may add more partitions.
    pub(crate) fn admits_partitions(self, limit: ByteCount) -> bool {
        self.ids.min(ids_limit(limit)) + self.partitions < limit.0
    }
}

/// The holdings of each user: IDs, their bytes, and the bytes of their partitions.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    totals: [usize; 3],
    shares: Shares<3>,
}

impl Ledger {
    /// Returns the units of an ID with a state.
    pub(crate) fn units(id: &TransactionalId, state: Option<&Transaction>) -> [usize; 3] {
        let sizes = [1, id_size(id), state.map_or(0, partitions_size)];
        sizes.map(|it| ByteCount(it).as_usize())
    }

    pub(crate) fn change(&mut self, user: &Principal, before: [usize; 3], after: [usize; 3]) {
        self.totals = std::array::from_fn(|it| self.totals[it] - before[it] + after[it]);
        self.shares.change(user, before, after);
    }

    pub(crate) fn total(&self) -> ByteCount {
        ByteCount::from(self.totals[1] + self.totals[2])
    }

    /// Returns the number of IDs and the memory that count against the limits for a user.
    pub(crate) fn load(&self, user: &Principal) -> (usize, Memory) {
        let [count, ids, partitions] = self.shares.loads(user, self.totals);
        let (ids, partitions) = (ByteCount::from(ids).0, ByteCount::from(partitions).0);
        (count, Memory { ids, partitions })
    }

    /// Returns the memory of a user's IDs.
    pub(crate) fn held(&self, user: &Principal) -> usize {
        self.shares.held(user, self.totals)[1]
    }

    /// Returns the user whose IDs take the most memory.
    pub(crate) fn largest(&self) -> Principal {
        self.shares.largest(1, self.totals)
    }
}

fn ids_limit(limit: ByteCount) -> u64 {
    limit.0 / 4 * 3
}

pub(crate) fn id_size(id: &TransactionalId) -> u64 {
    ID_SIZE + NAME_COPIES * ByteCount::from(id.as_str().len()).0
}

fn partitions_size(state: &Transaction) -> u64 {
    let size = |partitions: &Partitions| -> u64 {
        let names = partitions.iter().map(|it| it.topic.as_str().len());
        names.map(|it| PARTITION_SIZE + ByteCount::from(it).0).sum()
    };
    size(&state.partitions) + state.decision.as_ref().map_or(0, |it| size(&it.partitions))
}
