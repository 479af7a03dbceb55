//! Chooses where a group starts in a partition that this node leads (D6).

use std::rc::Rc;
use std::time::Duration;

use config::OffsetReset;
use controller::image::LEVEL_SHARE_GROUPS;
use coordinator::GroupId;
use runtime::{Queue, join_all};
use share::Refusal;
use types::{Offset, TimestampMs, TopicPartition};
use wire::cluster::shares::{FindStarts, FoundStarts, Start};

use super::led::{isolation_of, leader};
use super::service::Shares;
use crate::api::partition_id;
use crate::controller::CONTROLLER_WAIT;
use crate::mutants::shares::{Mutant, is_on};
use crate::partition::{Isolation, PartitionOp, PartitionOpResult, Role};
use crate::shard::{READ_TIME_MAX, Shard, execute_each};

/// The time for which one partition may hold back the response for the others. The next attempt
/// starts over, so this must suffice for the slowest search and the sync that follows it.
pub(super) const FIND_TIME_MAX: Duration = READ_TIME_MAX.saturating_mul(2);

impl Shares {
    /// Serves a coordinator. This needs no room in the pool, and leaves no state behind.
    pub(super) async fn find_starts(&self, call: &FindStarts) -> FoundStarts {
        let deadline = runtime::now().after(FIND_TIME_MAX);
        // A start is final, and this node may still lack a config that was set before the group
        // subscribed.
        let caught_up = self.coordinators.controller.catch_up(deadline);
        if !is_on(Mutant::StartFromStaleConfig) && caught_up.await.is_err() {
            return FoundStarts { starts: Vec::new() };
        }
        let time_left = deadline.since(runtime::now());
        let subscribed_at = TimestampMs(call.subscribed_at);
        let find_one = async |index: i32| {
            let group: GroupId = call.group.parse().ok()?;
            let id = partition_id(call.topic_id, index)?;
            let work = move |shard| Box::pin(find(shard, group, id, subscribed_at));
            let owner = self.shard.router.owner(id);
            let pending = self.shard.run_on(owner, Queue::Latency, work).await;
            pending.await.ok()?
        };
        let all = call.partitions.iter();
        let all = all.map(|&index| runtime::timeout(time_left, find_one(index)));
        let found = join_all(all.collect()).await.into_iter();
        FoundStarts {
            starts: found.flatten().flatten().collect(),
        }
    }
}

async fn find(
    shard: Rc<Shard>,
    group: GroupId,
    id: TopicPartition,
    subscribed_at: TimestampMs,
) -> Option<Start> {
    let (partition, epoch) = leader(&shard, id).ok()?;
    let mut proposal = Proposal::default();
    proposal.begin(&shard, &group, id, subscribed_at).await;
    let offset = proposal.choose(&shard, &group, id).await?;
    // A power failure must not take the log's end below the start (D9).
    partition.log().durable_to(offset).await.ok()?;
    (partition.role() == Role::Leader(epoch)).then(|| Start {
        partition: id.partition.get(),
        leader_epoch: epoch.get(),
        offset: offset.get(),
    })
}

/// Resolves `share.auto.offset.reset` as of the first attempt. A later end, or an age that counted
/// from the end of an outage, would skip records (D6).
#[derive(Default)]
pub(super) struct Proposal {
    /// The time from which an age counts.
    began: Option<TimestampMs>,
    /// The log's end, which is read first so that no record can arrive between that and a search.
    end: Option<Offset>,
    chosen: Option<Offset>,
    /// Whether the latest attempt proposed no start.
    was_omitted: bool,
}

impl Proposal {
    /// Returns the start for the next Open. After a failure, it may be called again.
    ///
    /// Choosing a start can need the controller or old records. It then follows an attempt without
    /// a start, so that a group which has one depends on neither, unless its coordinator runs 0.5.0.
    pub(super) async fn resolve(
        &mut self,
        shares: &Shares,
        group: &GroupId,
        id: TopicPartition,
    ) -> Result<Option<Offset>, Refusal> {
        let shard = &shares.shard;
        self.begin(shard, group, id, runtime::expiry_time()).await;
        // The coordinator may run a release that does not know the call.
        if shard.image().level() < LEVEL_SHARE_GROUPS {
            return Err(Refusal::Unavailable);
        }
        if self.chosen.is_some() {
            return Ok(self.chosen);
        }
        let may_lag = shard.is_clustered() && !is_on(Mutant::OpenFromStaleConfig);
        let needs_search = matches!(reset(shard, group), OffsetReset::ByDuration(_));
        self.was_omitted = (may_lag || needs_search) && !self.was_omitted;
        if self.was_omitted {
            return Ok(None);
        }
        if may_lag {
            let deadline = runtime::now().after(CONTROLLER_WAIT);
            let caught_up = shares.coordinators.controller.catch_up(deadline);
            caught_up.await.or(Err(Refusal::Unavailable))?;
        }
        let chosen = self.choose(shard, group, id).await;
        self.chosen = Some(chosen.ok_or(Refusal::Unavailable)?);
        Ok(self.chosen)
    }

    /// Notes what depends on the time of the first attempt.
    async fn begin(
        &mut self,
        shard: &Rc<Shard>,
        group: &GroupId,
        id: TopicPartition,
        now: TimestampMs,
    ) {
        self.began.get_or_insert(now);
        if self.end.is_none() {
            self.end = offset(shard, id, PartitionOp::End(isolation(shard, group))).await;
        }
    }

    /// Applies the config that the shard has now.
    async fn choose(
        &self,
        shard: &Rc<Shard>,
        group: &GroupId,
        id: TopicPartition,
    ) -> Option<Offset> {
        let (reset, isolation) = (reset(shard, group), isolation(shard, group));
        if matches!(reset, OffsetReset::Earliest) {
            return offset(shard, id, PartitionOp::Start).await;
        }
        // The end is lower if `read_committed` has arrived since the first attempt.
        let current_end = offset(shard, id, PartitionOp::End(isolation)).await?;
        let end = current_end.min(self.end?);
        let OffsetReset::ByDuration(age) = reset else {
            return Some(end);
        };
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        let time = self.began?.0.saturating_sub(age_ms).max(0);
        let deadline = runtime::now().after(READ_TIME_MAX);
        let op = PartitionOp::AtTimestamp(TimestampMs(time), isolation, deadline);
        match look_up(shard, id, op).await? {
            PartitionOpResult::At(found) => Some(found.map_or(end, |it| it.offset.min(end))),
            _ => None,
        }
    }
}

fn reset(shard: &Shard, group: &GroupId) -> OffsetReset {
    OffsetReset::of(shard.image().group_configs(group.as_str()))
}

async fn offset(shard: &Rc<Shard>, id: TopicPartition, op: PartitionOp) -> Option<Offset> {
    match look_up(shard, id, op).await? {
        PartitionOpResult::Offset { offset, .. } => Some(offset),
        _ => None,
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
