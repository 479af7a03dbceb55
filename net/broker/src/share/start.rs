//! Chooses where a group starts in a partition, and stores that even if the pool is full (D6).

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::OffsetReset;
use controller::image::LEVEL_SHARE_GROUPS;
use coordinator::GroupId;
use runtime::{Queue, race};
use share::{Open, Refusal};
use types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};

use super::led::isolation_of;
use super::service::Shares;
use super::sessions::Handle;
use crate::partition::{PartitionOp, PartitionOpResult, Role};
use crate::shard::{READ_TIME_MAX, Shard, execute_each};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A start offset that is not stored yet outlasts its session by this long.
const RECONNECT_TIME_MAX: Duration = Duration::from_mins(1);

/// The number of start offsets that a shard stores at a time, which the pool is not charged for.
const STARTING_MAX: usize = 16_384;

/// A partition for which the pool has no room.
pub(super) struct Start {
    id: TopicPartition,
    epoch: LeaderEpoch,
    proposed: Option<Offset>,
}

impl Start {
    /// Returns `None` if the session has asked before. The result must be passed to [`store_all`].
    pub(super) fn claim(
        shares: &Shares,
        session: &Handle,
        id: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Option<Self> {
        let mut starting = shares.starting.borrow_mut();
        let is_new = starting.len() < STARTING_MAX
            && session.claim_start((id.topic, id.partition.get()), epoch)
            && starting.insert((session.group.clone(), id));
        is_new.then_some(Self {
            id,
            epoch,
            proposed: None,
        })
    }

    async fn store(&self, shares: &Shares, group: &GroupId) -> Result<(), Refusal> {
        let partition = shares.shard.partition(self.id);
        let partition = partition.filter(|it| it.role() == Role::Leader(self.epoch));
        let partition = partition.ok_or(Refusal::StaleLeader)?;
        let is_known = shares.shard.image().level() >= LEVEL_SHARE_GROUPS;
        let start = (self.proposed.filter(|_| is_known)).ok_or(Refusal::Unavailable)?;
        let durable = partition.log().durable_to(start).await;
        durable.map_err(|_| Refusal::Unavailable)?;
        let open = Open {
            leader_epoch: self.epoch,
            start,
        };
        shares.open(group, self.id, open).await.map(drop)
    }
}

/// Stores start offsets in the background. Otherwise the group would skip the records that arrive
/// until there is room.
pub(super) fn store_all(shares: &Rc<Shares>, session: &Arc<Handle>, starts: Vec<Start>) {
    if starts.is_empty() {
        return;
    }
    let (this, session) = (Rc::clone(shares), Arc::clone(session));
    shares.shard.tasks.spawn(Queue::Latency, async move {
        race(
            this.shard.stopping(),
            Box::pin(run(&this, &session, starts)),
        )
        .await;
    });
}

async fn run(shares: &Shares, session: &Handle, mut starts: Vec<Start>) {
    let group = &session.group;
    let mut used = runtime::now();
    loop {
        if !session.is_ended() {
            used = runtime::now();
        }
        let is_wanted = runtime::now().since(used) < RECONNECT_TIME_MAX;
        for start in starts.iter_mut().filter(|it| it.proposed.is_none()) {
            start.proposed = proposed_start(&shares.shard, group, start.id).await;
            runtime::yield_if_due().await;
        }
        for start in std::mem::take(&mut starts) {
            match start.store(shares, group).await {
                Err(Refusal::Unavailable | Refusal::Full) if is_wanted => starts.push(start),
                _ => drop(
                    shares
                        .starting
                        .borrow_mut()
                        .take(&(group.clone(), start.id)),
                ),
            }
        }
        if starts.is_empty() {
            return;
        }
        runtime::sleep(RETRY_INTERVAL).await;
    }
}

/// Resolves `share.auto.offset.reset` (D6).
pub(super) async fn proposed_start(
    shard: &Rc<Shard>,
    group: &GroupId,
    id: TopicPartition,
) -> Option<Offset> {
    let reset = OffsetReset::of(shard.image().group_configs(group.as_str()));
    let isolation = isolation_of(
        &shard
            .config
            .share
            .config(shard.image().group_configs(group.as_str())),
    );
    // The end is read before the search, so that no record can arrive between the two.
    let op = match reset {
        OffsetReset::Earliest => PartitionOp::Start,
        OffsetReset::Latest | OffsetReset::ByDuration(_) => PartitionOp::End(isolation),
    };
    let PartitionOpResult::Offset { offset, .. } = look_up(shard, id, op).await? else {
        return None;
    };
    let OffsetReset::ByDuration(age) = reset else {
        return Some(offset);
    };
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    let time = TimestampMs(runtime::wall_clock().0.saturating_sub(age_ms).max(0));
    let deadline = runtime::now().after(READ_TIME_MAX);
    match look_up(
        shard,
        id,
        PartitionOp::AtTimestamp(time, isolation, deadline),
    )
    .await?
    {
        PartitionOpResult::At(found) => Some(found.map_or(offset, |it| it.offset)),
        _ => None,
    }
}

pub(super) async fn look_up(
    shard: &Rc<Shard>,
    id: TopicPartition,
    op: PartitionOp,
) -> Option<PartitionOpResult> {
    let mut results = execute_each(shard, &[(id, op)]).await;
    results.pop()?.ok()
}
