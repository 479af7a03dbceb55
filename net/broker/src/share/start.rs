//! Chooses where a group starts in a partition, and stores that even if the pool is full (D6).

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::OffsetReset;
use controller::image::LEVEL_SHARE_GROUPS;
use coordinator::GroupId;
use runtime::{Queue, join_all, race};
use share::{Open, Refusal, UNSTORED_IDLE_TIME_MAX};
use types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};

use super::led::isolation_of;
use super::service::Shares;
use super::sessions::Handle;
use crate::partition::{Isolation, PartitionOp, PartitionOpResult, Role};
use crate::shard::{READ_TIME_MAX, Shard, execute_each};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The number of start offsets that a shard stores at a time, which the pool is not charged for.
const STARTING_MAX: usize = 16_384;

/// The number of a fetch's start offsets that are searched or sent at a time.
const CONCURRENT_MAX: usize = 64;

/// A partition for which the pool has no room.
pub(super) struct Start {
    id: TopicPartition,
    epoch: LeaderEpoch,
    proposal: Proposal,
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
            proposal: Proposal::default(),
        })
    }

    /// Makes one attempt, and returns itself if that must be repeated.
    async fn attempt(mut self, shares: &Shares, group: &GroupId, may_repeat: bool) -> Option<Self> {
        let result = self.store(shares, group).await;
        // A coordinator that is full has kept the start all the same.
        if may_repeat && result == Err(Refusal::Unavailable) {
            return Some(self);
        }
        shares
            .starting
            .borrow_mut()
            .remove(&(group.clone(), self.id));
        None
    }

    async fn store(&mut self, shares: &Shares, group: &GroupId) -> Result<(), Refusal> {
        let proposed = self.proposal.resolve(&shares.shard, group, self.id).await;
        let partition = shares.shard.partition(self.id);
        let partition = partition.filter(|it| it.role() == Role::Leader(self.epoch));
        let partition = partition.ok_or(Refusal::StaleLeader)?;
        let start = proposed?;
        let durable = partition
            .log()
            .durable_to(start.unwrap_or(Offset::ZERO))
            .await;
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
    // A search by time can wait for the object store, which must not delay the other partitions.
    let is_tiered = |start: &Start| {
        shares
            .shard
            .partition(start.id)
            .is_some_and(|it| it.tiered().is_some())
    };
    let (tiered, local): (Vec<_>, Vec<_>) = starts.into_iter().partition(is_tiered);
    spawn(shares, session, local);
    spawn(shares, session, tiered);
}

fn spawn(shares: &Rc<Shares>, session: &Arc<Handle>, starts: Vec<Start>) {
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
    for start in &mut starts {
        start.proposal.begin(&shares.shard, group, start.id).await;
        runtime::yield_if_due().await;
    }
    let mut used = runtime::now();
    loop {
        if !session.is_ended() {
            used = runtime::now();
        }
        let is_wanted = runtime::now().since(used) < UNSTORED_IDLE_TIME_MAX;
        let mut due = std::mem::take(&mut starts);
        while !due.is_empty() {
            let next = due.split_off(due.len().saturating_sub(CONCURRENT_MAX));
            let attempts = next
                .into_iter()
                .map(|it| it.attempt(shares, group, is_wanted));
            starts.extend(join_all(attempts.collect()).await.into_iter().flatten());
            runtime::yield_if_due().await;
        }
        if starts.is_empty() {
            return;
        }
        runtime::sleep(RETRY_INTERVAL).await;
    }
}

/// Resolves `share.auto.offset.reset` as of the first attempt. A later end, or an age that counted
/// from the end of an outage, would skip records (D6).
#[derive(Default)]
pub(super) struct Proposal {
    offset: Option<Offset>,
    /// The timestamp that has yet to be searched. `offset` applies if no record has reached it.
    search: Option<TimestampMs>,
    /// Whether the latest attempt left out the search.
    was_search_skipped: bool,
}

impl Proposal {
    /// Returns the start for the next Open. After a failure, it may be called again.
    ///
    /// Each search follows an attempt without a start, so that a group which has one does not
    /// depend on old records.
    pub(super) async fn resolve(
        &mut self,
        shard: &Rc<Shard>,
        group: &GroupId,
        id: TopicPartition,
    ) -> Result<Option<Offset>, Refusal> {
        // The end is read before the search, so that no record can arrive between the two.
        self.begin(shard, group, id).await;
        // The coordinator may run a release that does not know the call.
        let is_known = shard.image().level() >= LEVEL_SHARE_GROUPS;
        let end = self
            .offset
            .filter(|_| is_known)
            .ok_or(Refusal::Unavailable)?;
        if let Some(time) = self.search {
            self.was_search_skipped = !self.was_search_skipped;
            if self.was_search_skipped {
                return Ok(None);
            }
            let deadline = runtime::now().after(READ_TIME_MAX);
            let op = PartitionOp::AtTimestamp(time, isolation(shard, group), deadline);
            let Some(PartitionOpResult::At(found)) = look_up(shard, id, op).await else {
                return Err(Refusal::Unavailable);
            };
            self.offset = Some(found.map_or(end, |it| it.offset.min(end)));
            self.search = None;
        }
        Ok(self.offset)
    }

    /// Does the part that needs no search.
    async fn begin(&mut self, shard: &Rc<Shard>, group: &GroupId, id: TopicPartition) {
        if self.offset.is_some() {
            return;
        }
        let reset = OffsetReset::of(shard.image().group_configs(group.as_str()));
        if let OffsetReset::ByDuration(age) = reset {
            let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            let time = TimestampMs(runtime::wall_clock().0.saturating_sub(age_ms).max(0));
            self.search.get_or_insert(time);
        }
        let op = match reset {
            OffsetReset::Earliest => PartitionOp::Start,
            OffsetReset::Latest | OffsetReset::ByDuration(_) => {
                PartitionOp::End(isolation(shard, group))
            }
        };
        if let Some(PartitionOpResult::Offset { offset, .. }) = look_up(shard, id, op).await {
            self.offset = Some(offset);
        }
    }
}

fn isolation(shard: &Shard, group: &GroupId) -> Isolation {
    let image = shard.image();
    let configs = image.group_configs(group.as_str());
    isolation_of(&shard.config.share.config(configs))
}

pub(super) async fn look_up(
    shard: &Rc<Shard>,
    id: TopicPartition,
    op: PartitionOp,
) -> Option<PartitionOpResult> {
    let mut results = execute_each(shard, &[(id, op)]).await;
    results.pop()?.ok()
}
