//! The steps in which a follower removes records from its log.

use std::rc::Rc;
use std::time::Duration;

use controller::image::ReplicaState;
use replica::Step;
use runtime::Queue;
use storage::{ReadError, RefetchNote};
use types::{LeaderEpoch, Offset};

use super::{Machine, Operation, RETRY_AFTER, ReplicaDriver, is_eligible};
use crate::partition::Stall;
use crate::repair::{Backups, Downloads, Refetch, RemovingFollower, truncation};

/// The delay before retrying a failed truncation.
const TRUNCATE_RETRY_AFTER: Duration = Duration::from_secs(10);

impl ReplicaDriver {
    /// Truncates or restarts the log to match the leader of `epoch`, which has `high_watermark`.
    pub(super) fn truncate(
        self: &Rc<Self>,
        step: Step,
        epoch: LeaderEpoch,
        high_watermark: Offset,
    ) {
        let operation = self.begin(Operation::Truncate);
        let (loss, refetched) = match &*self.machine.borrow() {
            Machine::Follower(it) => (it.presumed_loss(), it.refetched().zip(it.leader())),
            Machine::Waiting | Machine::Leader(_) => (None, None),
        };
        let refetch = refetched.map(|(offsets, leader)| Refetch {
            is_whole_log: matches!(step, Step::Restart { .. }),
            offsets,
            leader,
            epoch,
            high_watermark,
        });
        let needs_backup =
            matches!(&*self.machine.borrow(), Machine::Follower(it) if it.needs_backup(step));
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            let (backups, interrupted) = (driver.backups(), driver.interrupted());
            let may_remove = match refetch {
                Some(refetch) => Box::pin(backups.confirm_refetch(&refetch, interrupted)).await,
                None => !needs_backup || Box::pin(backups.back_up_overtaken(interrupted)).await,
            };
            if !may_remove {
                drop(operation);
                return driver.step_completed();
            }
            let done = match Box::pin(truncation::synced_loss(driver.log(), loss)).await {
                Ok(None) => match Box::pin(driver.plan_restart(step)).await {
                    Some(plan) if !driver.has_resigned.get() => {
                        truncation::execute(driver.log(), step, &plan).await
                    }
                    _ => Ok(()),
                },
                Ok(Some(halted)) => {
                    driver.halt(halted);
                    Ok(())
                }
                Err(error) => Err(storage::Error::Read(error)),
            };
            drop(operation);
            match done {
                Ok(()) => {}
                Err(storage::Error::Read(error @ ReadError::Corrupt { .. })) => {
                    if !driver.truncate_damage(&error, epoch).await {
                        driver.retry_truncation(&error, RETRY_AFTER).await;
                    }
                    return;
                }
                Err(error) => return driver.retry_truncation(&error, TRUNCATE_RETRY_AFTER).await,
            }
            driver.step_completed();
        });
    }

    /// Handles a failed truncation by fetching again after a backoff, during which the role can
    /// change.
    async fn retry_truncation(&self, error: &dyn std::error::Error, backoff: Duration) {
        self.log_failure(error);
        self.update_role();
        runtime::sleep(backoff).await;
        if !self.is_busy() {
            self.step_completed();
        }
    }

    /// Truncates the log at the start of a damaged range in which it diverges from the leader of
    /// `epoch`. Returns whether truncation was attempted.
    ///
    /// Such damage cannot be repaired, because no other replica has the records. The truncation may
    /// also remove committed records, which are then fetched again, so it is done only once this
    /// replica cannot be elected.
    pub(super) async fn truncate_damage(
        self: &Rc<Self>,
        error: &ReadError,
        epoch: LeaderEpoch,
    ) -> bool {
        let &ReadError::Corrupt { segment, position } = error else {
            return false;
        };
        let Ok(Some(from)) = self.log().start_of_damage(segment, position).await else {
            return false;
        };
        let state = self.state_of(self.node).filter(|&(now, _)| now == epoch);
        let state = state.map(|(_, state)| state);
        if state.is_some_and(is_eligible) {
            self.partition.record_stall(Stall::Follower);
        }
        if state != Some(ReplicaState::OutOfSync) || self.is_busy() || self.has_resigned.get() {
            return false;
        }
        let operation = self.begin(Operation::RemoveDamage);
        // Reset the follower, because responses in flight refer to the log before truncation.
        let from = match self.machine.replace(Machine::Waiting) {
            Machine::Follower(follower) => follower.truncation_offset(from),
            Machine::Waiting | Machine::Leader(_) => from,
        };
        if let Err(error) = truncation::remove_damaged_end(self.log(), from).await {
            self.log_failure(&error);
            runtime::sleep(RETRY_AFTER).await;
        }
        drop(operation);
        self.follow();
        true
    }

    fn backups(&self) -> Backups<'_> {
        Backups {
            log: self.log(),
            follower: self,
            progress: &self.backups,
        }
    }
}

impl RemovingFollower for ReplicaDriver {
    fn downloads(&self) -> Option<Rc<Downloads>> {
        self.host.upgrade()?.downloads()
    }

    fn watch_refetch(&self, note: RefetchNote) {
        if let Some(host) = self.host.upgrade() {
            host.watch_refetch(note);
        }
    }

    fn is_in_sync(&self) -> bool {
        matches!(self.state_of(self.node), Some((_, ReplicaState::InSync)))
    }

    fn may_keep_log(&self) -> bool {
        matches!(&*self.machine.borrow(), Machine::Follower(it) if it.may_keep_log())
    }

    fn keep_log(&self) {
        if let Machine::Follower(follower) = &mut *self.machine.borrow_mut() {
            follower.keep_log();
        }
    }

    fn needs_second_copy(&self) -> bool {
        matches!(&*self.machine.borrow(), Machine::Follower(it) if it.may_lack_values())
            || self.is_metadata_doubtful.get()
            || (self.image.borrow().partition(self.id())).is_some_and(|it| it.isr().count() == 1)
    }

    fn log_failure(&self, error: &dyn std::error::Error) {
        Self::log_failure(self, error);
    }
}
