//! The evidence beyond leader epochs that a follower's log is a copy of its leader's: the checksum
//! of its last batch, and the end offset of each response.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use record::Batches;
use replica::{EpochEnd, Fetch, FetchResponse};
use storage::Log;
use types::{NodeId, Offset};

/// The followers whose latest fetch waits for a read of the local log. Reads finish in any order,
/// and an earlier fetch must not replace a later one, which would then get no response.
#[derive(Default)]
pub(super) struct Lookups(RefCell<BTreeMap<NodeId, Rc<()>>>);

pub(super) struct Lookup(Weak<()>);

impl Lookups {
    pub(super) fn begin(&self, follower: NodeId) -> Lookup {
        Lookup(Rc::downgrade(
            self.0.borrow_mut().entry(follower).or_default(),
        ))
    }

    /// Call this for each new fetch.
    pub(super) fn supersede(&self, follower: NodeId, fetch: &Fetch) {
        if fetch.wants_records {
            self.0.borrow_mut().remove(&follower);
        }
    }
}

impl Lookup {
    pub(super) fn is_latest(&self) -> bool {
        self.0.strong_count() > 0
    }
}

/// Reads the checksum of the batch before `offset`. If the batch is unreadable, the log reports the
/// fault and the epochs alone decide, because a repair needs replicas that follow their leader.
pub(super) async fn read_checksum(log: &Log, offset: Offset) -> Option<u32> {
    Box::pin(log.checksum_before(offset)).await.ok().flatten()
}

/// Returns whether the last batch of a response is where the leader has it. The log itself rejects
/// batches that are malformed or out of order.
pub(super) fn is_in_place(fetch: &Fetch, response: &FetchResponse, records: &[u8]) -> bool {
    let Some(Ok(last)) = Batches::new(records).last() else {
        return true;
    };
    let header = last.header();
    let count = i64::from(header.last_offset_delta()) + 1;
    let end = header.base_offset().get().checked_add(count);
    let position = header.leader_epoch().zip(end.and_then(Offset::new));
    position.is_some_and(|(epoch, end)| response.may_end_with(fetch, EpochEnd { epoch, end }))
}

#[cfg(test)]
mod tests {
    use record::empty_batch;
    use types::LeaderEpoch;
    use wire::cluster::replication::{PartitionFetch, PartitionFetchResponse};

    use super::*;
    use crate::replication::messages::{read_fetch, read_response};

    #[test]
    fn a_follower_accepts_only_the_gaps_and_epochs_that_its_leader_has() {
        let fetch = read_fetch(&PartitionFetch::default()).unwrap().fetch;
        let accepts = |first, epoch, records_end| {
            let message = PartitionFetchResponse {
                records_end,
                ..PartitionFetchResponse::default()
            };
            let batches = [
                empty_batch(Offset::ZERO, 5, LeaderEpoch::ZERO),
                empty_batch(Offset::new(first).unwrap(), 1, epoch),
            ];
            is_in_place(&fetch, &read_response(&message).unwrap(), &batches.concat())
        };
        assert!(accepts(5, LeaderEpoch::ZERO, 6));
        assert!(accepts(37, LeaderEpoch::ZERO, 38));
        assert!(!accepts(37, LeaderEpoch::ZERO, 6));
        assert!(!accepts(5, LeaderEpoch::ZERO.next(), 6));
        assert!(accepts(37, LeaderEpoch::ZERO, -1), "from an older release");
    }
}
