//! The replica driver's steps for a tiered partition.

use controller::image::ReplicaState;
use replica::Step;
use runtime::{Either, race};
use tier::Tier;
use types::{LeaderEpoch, Offset};

use super::{Machine, RETRY_AFTER, ReplicaDriver};
use crate::mutants::{Mutant, is_on};
use crate::remote::{Objects, RemoteError};
use crate::repair::truncation::RestartPlan;

impl ReplicaDriver {
    /// Returns whether this node has led alone in `epoch`, although its tier may have held it
    /// since.
    pub(super) fn was_sole_replica_in(&self, epoch: LeaderEpoch) -> bool {
        let tiered = self.partition.tiered();
        tiered.is_some_and(|it| it.epochs.borrow().was_sole_replica_in(epoch))
    }

    /// Returns whether this node leads, and an in-sync follower's log starts at or below `from`.
    pub(in super::super) fn has_follower_from(&self, from: Offset) -> bool {
        match &*self.machine.borrow() {
            Machine::Leader(leader) => leader.follower_log_starts().any(|it| it <= from),
            Machine::Waiting | Machine::Follower(_) => false,
        }
    }

    /// Replaces a step with a restart at the tiered end, if an unclean election may have lost the
    /// marker of a tiered transaction. A leader that has started from an object does not know that
    /// transaction, so it would hold back this replica's last stable offset forever.
    pub(super) fn skip_decided(&self, step: Step) -> Step {
        let Some(tiered) = self.partition.tiered() else {
            return step;
        };
        let log = self.log();
        if !log.has_transactions()
            || is_on(Mutant::LostMarkerIgnored)
            || log.known_last_record_epoch() >= tiered.epochs.borrow().unclean()
        {
            return step;
        }
        let at = tiered.tier().end();
        let restarts = match step {
            // The leader may count on the untiered records of a log that matches.
            Step::Append => log.open_transaction_count() > 0 && log.positions().end <= at,
            Step::Truncate { to, .. } => {
                to <= at
                    && tiered.tier().live_head().is_some()
                    && self
                        .state_of(self.node)
                        .is_some_and(|it| it.1 == ReplicaState::OutOfSync)
            }
            Step::Restart { .. } => false,
        };
        if restarts {
            Step::Restart {
                at,
                keeps_copy: true,
            }
        } else {
            step
        }
    }

    /// Downloads what a step needs if it restarts a tiered log. `None` gives up the step, and the
    /// follower then decides again.
    pub(super) async fn plan_restart(&self, step: Step) -> Option<RestartPlan> {
        let (Step::Restart { at, keeps_copy }, Some(tiered)) = (step, self.partition.tiered())
        else {
            return Some(RestartPlan::untiered());
        };
        let tier = Some(tiered.tier()).filter(|it| it.end() == at)?;
        let downloading = async {
            let plan = self.download_plan(&tiered.objects, tier, keeps_copy).await;
            if let Err(error) = &plan {
                self.log_failure(error);
                runtime::sleep(RETRY_AFTER).await;
            }
            plan.ok()
        };
        // An election must not wait for the store.
        match race(self.interrupted(), Box::pin(downloading)).await {
            Either::Left(()) => None,
            Either::Right(plan) => plan,
        }
    }

    async fn download_plan(
        &self,
        objects: &Objects,
        tier: Tier,
        keeps_copy: bool,
    ) -> Result<RestartPlan, RemoteError> {
        let state = objects.state_at_end(tier).await?;
        let confirmed = if keeps_copy {
            objects.confirmed_end(self.log()).await?
        } else {
            self.log().positions().end
        };
        let last_copies = Box::pin(objects.last_copies(self.log(), confirmed)).await?;
        Ok(RestartPlan {
            state,
            confirmed,
            last_copies,
        })
    }
}
