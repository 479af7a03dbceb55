//! The guarantees of a share group.
//!
//! An *era* lasts from one reset or deletion to the next, and a window belongs to the era of its
//! Open. Within an era:
//!
//! 1. After a successful Accept or Reject, neither that leader nor a later one delivers the record.
//! 2. A window gives a record to a second member only after its lock or its session has ended.
//! 3. No record from the start offset on is passed over, unless it was accepted, rejected, deleted
//!    or delivered as often as the limit allows. After healing, none is left.
//! 4. On those leaders, a delivery count exceeds that of every successful Release. It never exceeds
//!    the limit.
//! 5. A session is never served from the window of an era that had ended before it began.
//! 6. An Open cuts nothing unless the partition has lost records.
//! 7. A new coordinator has the state that its predecessor had.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::record::ShareRecord;
use coordinator::{Record, RecordBytes};
use types::{LeaderEpoch, Offset};

pub(super) const DELIVERY_LIMIT: u8 = 4;

/// A record of the partition, which is also a batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// Unique, whereas an offset can be used again after a loss.
    pub(super) id: u64,
    pub(super) epoch: LeaderEpoch,
    pub(super) is_marker: bool,
}

#[derive(Default)]
pub(super) struct Checks {
    pub(super) eras: Vec<Era>,
    pub(super) has_lost_records: bool,
}

#[derive(Default)]
pub(super) struct Era {
    /// The start offset, and the epoch of the leader that has proposed it.
    start: Option<(Offset, Option<LeaderEpoch>)>,
    /// The records that a holder has accepted or rejected, whether or not that was stored.
    pub(super) settled: BTreeSet<u64>,
    deliveries: BTreeMap<u64, u8>,
    /// For each record, the delivery counts that its successful acknowledgements have ruled out,
    /// and the epochs of their leaders.
    pub(super) confirmed: BTreeMap<u64, Vec<(u8, LeaderEpoch)>>,
}

impl Checks {
    /// Follows the coordinator's log.
    pub(super) fn observe(&mut self, bytes: &RecordBytes) {
        let record = Record::decode(Some(&bytes.key), bytes.value.as_deref());
        let Some(Record::Share {
            record: ShareRecord::Partition(_, stored),
            ..
        }) = record.unwrap()
        else {
            return;
        };
        if self.eras.is_empty() || stored.as_ref().is_none_or(|it| it.token.is_none()) {
            self.eras.push(Era::default());
        }
        if let Some(stored) = stored {
            let start = (
                stored.snapshot.start(),
                stored.token.and(stored.leader_epoch),
            );
            self.eras.last_mut().unwrap().start.get_or_insert(start);
        }
    }

    pub(super) fn era(&self) -> usize {
        self.eras.len().saturating_sub(1)
    }
}

impl Era {
    pub(super) fn delivered(&mut self, entry: Entry, count: u8, leader: LeaderEpoch) {
        assert!(!entry.is_marker && count <= DELIVERY_LIMIT); // guarantee 4
        for (ruled_out, epoch) in self.confirmed.get(&entry.id).into_iter().flatten() {
            // guarantees 1 and 4
            assert!(
                leader < *epoch || count > *ruled_out,
                "an acknowledgement was lost"
            );
        }
        let deliveries = self.deliveries.entry(entry.id).or_default();
        *deliveries = deliveries.saturating_add(1);
    }

    /// Checks a record that is neither deleted nor locked, and that a window has passed over.
    pub(super) fn passed(&self, offset: Offset, entry: Entry) {
        let (start, epoch) = self.start.unwrap();
        let is_before = offset < start && epoch.is_none_or(|it| entry.epoch <= it);
        let is_given_up = self.deliveries.get(&entry.id) >= Some(&DELIVERY_LIMIT);
        let is_done = entry.is_marker || is_given_up || self.settled.contains(&entry.id);
        assert!(is_before || is_done, "offset {offset} was skipped"); // guarantee 3
    }
}
