//! Hands the batches of a request to the shards that own their partitions, and waits for them.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Either, Payer, Phase, Queue, Stopwatch, Waits, race};
use transaction::TransactionalId;
use types::{ErrorCode, Monotonic, ShardId};

use super::acknowledge::{Results, Targets, acknowledge_each};
use super::append::append_each;
use super::transactional;
use crate::api::{ByOwner, Slots};
use crate::partition::Acks;
use crate::shard::{AppendAck, AppendPart, Pending, Shard, ShardRequest, ShardResponse};
use crate::transactions::Transactions;

/// The extra time allowed for the owning shard, which enforces the request's timeout itself. A
/// shard that has not replied by then is hung, or still has the batches in its queue.
pub(super) const OWNER_GRACE: Duration = Duration::from_secs(1);

/// How the batches of a request are appended.
pub(super) struct Dispatch {
    pub(super) ack: AppendAck,
    /// The transactional ID, the request's version, and the acknowledgement for its batches.
    pub(super) transaction: Option<(TransactionalId, i16, Acks)>,
    /// The time until which the request waits for this node's disk.
    pub(super) deadline: Monotonic,
    /// Whether [`start_all`] also waits for other shards to append their batches.
    pub(super) awaits_appends: bool,
}

/// The batches for one shard.
pub(super) struct PendingAppend {
    stage: Stage,
    /// The time at which the request stops waiting for another shard.
    deadline: Monotonic,
}

enum Stage {
    /// Appended on this shard.
    Local(Targets, Results),
    /// Sent to the owner's queue.
    Queued(runtime::Reply<ShardResponse>),
    Transactional(Pending<Results>),
    /// Appended on the owner, which is waiting for the acknowledgement.
    Acknowledging(Pending<Results>),
    Done(Results),
    /// The owner has stopped or is stuck.
    Failed(ErrorCode),
}

/// Starts the appends on all shards, and returns them with their slots in the response. On return,
/// they are ordered after the connection's earlier ones.
pub(super) async fn start_all(
    shard: &Shard,
    transactions: &Transactions,
    by_owner: ByOwner<AppendPart>,
    dispatch: Dispatch,
) -> Vec<(Slots, PendingAppend)> {
    let deadline = dispatch.deadline.after(OWNER_GRACE);
    let mut appends = Vec::with_capacity(by_owner.groups().len());
    let mut awaited = Vec::new();
    for group in by_owner.into_groups() {
        let is_local = group.owner == shard.id() && dispatch.transaction.is_none();
        let stage = if is_local {
            let appended = append_each(shard, &group.parts).await;
            Stage::Local(Targets::of(&group.parts), appended)
        } else {
            if dispatch.awaits_appends {
                awaited.push((appends.len(), group.owner, Targets::of(&group.parts)));
            }
            let sent = until(
                deadline,
                send(shard, transactions, group.owner, group.parts, &dispatch),
            );
            sent.await.unwrap_or_else(Stage::Failed)
        };
        appends.push((group.slots, PendingAppend { stage, deadline }));
    }
    for (index, owner, targets) in awaited {
        let pending = &mut appends[index].1;
        Box::pin(pending.await_append(shard, owner, targets, &dispatch)).await;
    }
    appends
}

/// Sends batches to their owner.
async fn send(
    shard: &Shard,
    transactions: &Transactions,
    owner: ShardId,
    parts: Vec<AppendPart>,
    dispatch: &Dispatch,
) -> Stage {
    let awaits_acks = !dispatch.awaits_appends;
    if let Some((id, version, acks)) = dispatch.transaction.clone() {
        let started =
            transactional::start(transactions, owner, (id, version), parts, acks, awaits_acks);
        return Stage::Transactional(Box::pin(started).await);
    }
    let ack = if awaits_acks {
        dispatch.ack
    } else {
        AppendAck::Appended
    };
    let request = ShardRequest::Append {
        parts,
        ack,
        payer: Payer::current(),
    };
    Stage::Queued(shard.mesh.call(owner, request).await)
}

impl PendingAppend {
    /// Returns whether no shard needs the request's records any more.
    pub(super) fn is_appended(&self) -> bool {
        matches!(
            self.stage,
            Stage::Local(..) | Stage::Acknowledging(_) | Stage::Done(_)
        )
    }

    /// Returns whether the batches may never have reached their owner.
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.stage, Stage::Failed(_))
    }

    /// Waits until the owner has appended the batches, and has it wait for their acknowledgement.
    async fn await_append(
        &mut self,
        shard: &Shard,
        owner: ShardId,
        targets: Targets,
        dispatch: &Dispatch,
    ) {
        let sent = Self {
            stage: std::mem::replace(&mut self.stage, Stage::Done(Vec::new())),
            deadline: self.deadline,
        };
        let acks = match (&dispatch.transaction, dispatch.ack) {
            (&Some((.., acks)), _) | (None, AppendAck::Acknowledged(acks)) => Some(acks),
            (None, AppendAck::Appended) => None,
        };
        self.stage = match (sent.finish(shard, AppendAck::Appended, None).await, acks) {
            (Ok(appended), Some(acks)) => {
                let acknowledge = move |shard: Rc<Shard>| async move {
                    acknowledge_each(&shard, &targets, appended, acks).await
                };
                let started = until(
                    self.deadline,
                    shard.run_on(owner, Queue::Latency, acknowledge),
                );
                started
                    .await
                    .map_or_else(Stage::Failed, Stage::Acknowledging)
            }
            (Ok(appended), None) => Stage::Done(appended),
            (Err(code), _) => Stage::Failed(code),
        };
    }

    /// Waits for the acknowledgement that `ack` requires. Fails with one code for all batches if
    /// their shard has stopped or is stuck. The waits on another shard are added to `stopwatch`.
    pub(super) async fn finish(
        self,
        shard: &Shard,
        ack: AppendAck,
        stopwatch: Option<&Stopwatch>,
    ) -> Result<Results, ErrorCode> {
        let stopped = ErrorCode::NotLeaderOrFollower;
        let began = runtime::coarse_now();
        match (self.stage, ack) {
            (Stage::Local(targets, appended), AppendAck::Acknowledged(acks)) => {
                Ok(acknowledge_each(shard, &targets, appended, acks).await)
            }
            (Stage::Local(_, results) | Stage::Done(results), _) => Ok(results),
            (Stage::Queued(reply), _) => match until(self.deadline, reply).await? {
                Ok(ShardResponse::Appended(results)) => Ok(results),
                Ok(ShardResponse::Acknowledged(results, waits)) => {
                    if let Some(stopwatch) = stopwatch {
                        record_owner_waits(stopwatch, &waits, runtime::coarse_now().since(began));
                    }
                    Ok(results)
                }
                Ok(_) | Err(_) => Err(stopped),
            },
            (Stage::Transactional(results) | Stage::Acknowledging(results), _) => {
                let results = pin!(until(self.deadline, results));
                let results = shard.commit_phase().during(results).await?;
                results.map_err(|_| stopped)
            }
            (Stage::Failed(code), _) => Err(code),
        }
    }
}

/// Records the last part of an owner's waits, for which the connection has `waited` too. Before
/// that, it was waiting for other batches.
fn record_owner_waits(stopwatch: &Stopwatch, waits: &Waits, waited: Duration) {
    let followers = waits.of(Phase::Followers).min(waited);
    let disk = waits.of(Phase::Disk).min(waited.saturating_sub(followers));
    stopwatch.record(Phase::Followers, followers);
    stopwatch.record(Phase::Disk, disk);
}

/// Waits for another shard until `deadline`. The timer is only set if there is a wait.
pub(super) async fn until<F: Future>(
    deadline: Monotonic,
    future: F,
) -> Result<F::Output, ErrorCode> {
    match race(future, runtime::sleep_until(deadline)).await {
        Either::Left(output) => Ok(output),
        Either::Right(()) => Err(ErrorCode::RequestTimedOut),
    }
}
