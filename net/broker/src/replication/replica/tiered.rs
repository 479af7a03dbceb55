//! What the replica driver does differently for a tiered partition.

use bytes::Bytes;
use replica::{Step, TierMarks};
use runtime::{Either, race};
use tier::Tier;
use types::LeaderEpoch;

use super::{RETRY_AFTER, ReplicaDriver};

pub(super) fn marks_of(tier: &Tier) -> TierMarks {
    let last_batch = tier.live_head().and_then(|it| it.last_batch);
    TierMarks {
        end: tier.end(),
        last_epoch: last_batch.map(|it| it.epoch),
    }
}

impl ReplicaDriver {
    /// Returns whether this node has led alone in `epoch`, although its tier may have held it
    /// since.
    pub(super) fn was_sole_replica_in(&self, epoch: LeaderEpoch) -> bool {
        let tiered = self.partition.tiered();
        tiered.is_some_and(|it| it.sole_epoch.get() == Some(epoch))
    }

    /// Downloads the state that a step installs, which is empty unless a tiered log restarts.
    /// `None` gives up the step, and the follower then decides again.
    pub(super) async fn state_for(&self, step: Step) -> Option<Bytes> {
        let (Step::Restart { at, .. }, Some(tiered)) = (step, self.partition.tiered()) else {
            return Some(Bytes::new());
        };
        let tier = Some(tiered.tier()).filter(|it| it.end() == at)?;
        let downloading = async {
            let state = tiered.objects.state_at_end(tier).await;
            if let Err(error) = &state {
                self.log_failure(error);
                runtime::sleep(RETRY_AFTER).await;
            }
            state.ok()
        };
        // An election must not wait for the store.
        match race(self.interrupted(), downloading).await {
            Either::Left(()) => None,
            Either::Right(state) => state,
        }
    }
}
