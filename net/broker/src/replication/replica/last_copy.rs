//! Keeps a follower from discarding what may be the last intact copy of some records.
//!
//! A follower that learns of tombstones that it has missed discards its log, and copies the leader's.
//! It could not copy past damage anyway, so a damaged leader rejects its fetches instead.

use std::rc::Rc;
use std::time::Duration;

use controller::image::ReplicaState;
use replica::Fetch;
use runtime::Queue;
use storage::Log;
use types::{NodeId, Offset};

use super::ReplicaDriver;

/// The time for which a check of the log counts, within which the follower repeats its fetch.
const CHECK_VALIDITY: Duration = Duration::from_secs(30);

/// The pause after a check that has failed.
const CHECK_BACKOFF: Duration = Duration::from_secs(1);

impl ReplicaDriver {
    /// Returns whether a fetch must be rejected for now. A leader that is the only in-sync replica
    /// first reads its log, because it may not have noticed its damage.
    pub(super) fn would_discard_copy(&self, follower: NodeId, fetch: &Fetch) -> bool {
        let log = self.log();
        let removed = log.tombstones_removed();
        let would_discard = fetch.offset < removed
            && fetch.wants_records
            && fetch.offset > log.positions().start
            && self.leads_in(fetch.leader_epoch)
            && matches!(self.state_of(follower), Some((_, ReplicaState::OutOfSync)));
        if !would_discard {
            return false;
        }
        if log.damaged_segments().iter().any(|&it| it < fetch.offset) {
            return true;
        }
        let is_copying = (self.sent_marks.borrow().get(&follower))
            .is_some_and(|it| it.marks.tombstones_removed_to == removed);
        let is_alone =
            (self.image.borrow().partition(self.id())).is_some_and(|it| it.isr().count() == 1);
        let is_checked = runtime::now() < self.partition.damage.checked_until.get();
        let must_check = is_alone && !is_copying && !is_checked;
        if must_check && !self.partition.damage.is_checking.replace(true) {
            self.check_below(removed);
        }
        must_check
    }

    fn check_below(&self, end: Offset) {
        let partition = Rc::clone(&self.partition);
        self.tasks.spawn(Queue::Throughput, async move {
            let damage = &partition.damage;
            if is_readable_below(partition.log(), end).await {
                damage
                    .checked_until
                    .set(runtime::now().after(CHECK_VALIDITY));
            } else {
                runtime::sleep(CHECK_BACKOFF).await;
            }
            damage.is_checking.set(false);
        });
    }
}

/// Returns whether all batches below `end` were either read or recorded as damaged.
async fn is_readable_below(log: &Log, end: Offset) -> bool {
    let mut next = Offset::ZERO;
    while next < end {
        match log.verify(next).await {
            Ok(piece) if piece.has_io_error() => return false,
            Ok(piece) if piece.next > next => next = piece.next,
            Ok(_) => break,
            Err(_) => return false,
        }
    }
    true
}
