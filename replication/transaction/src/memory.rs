//! Accounts for a coordinator's memory, and divides it between IDs and their partitions.

use types::ByteCount;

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
    pub(crate) fn total(self) -> ByteCount {
        ByteCount(self.ids + self.partitions)
    }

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

fn ids_limit(limit: ByteCount) -> u64 {
    limit.0 / 4 * 3
}

pub(crate) fn id_size(id: &TransactionalId) -> u64 {
    ID_SIZE + NAME_COPIES * ByteCount::from(id.as_str().len()).0
}

pub(crate) fn partitions_size(state: &Transaction) -> u64 {
    let size = |partitions: &Partitions| -> u64 {
        let names = partitions.iter().map(|it| it.topic.as_str().len());
        names.map(|it| PARTITION_SIZE + ByteCount::from(it).0).sum()
    };
    size(&state.partitions) + state.decision.as_ref().map_or(0, |it| size(&it.partitions))
}
