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
use crate::partition::{Isolation, PartitionOp, PartitionOpResult, Role};
use crate::shard::{READ_TIME_MAX, Shard, execute_each};

/// The time for which one partition may hold back the response for the others. The next attempt
/// starts over, so this must suffice for the slowest search and the sync that follows it.
pub(super) const FIND_TIME_MAX: Duration = READ_TIME_MAX.saturating_mul(2);

impl Shares {
    /// Serves a coordinator. This needs no room in the pool, and leaves no state behind.
    pub(super) async fn find_starts(&self, call: &FindStarts) -> FoundStarts {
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
        let all = all.map(|&index| runtime::timeout(FIND_TIME_MAX, find_one(index)));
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
    let offset = proposal.search(&shard, &group, id).await.ok()?;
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
        self.begin(shard, group, id, runtime::expiry_time()).await;
        // The coordinator may run a release that does not know the call.
        if self.offset.is_none() || shard.image().level() < LEVEL_SHARE_GROUPS {
            return Err(Refusal::Unavailable);
        }
        self.was_search_skipped = self.search.is_some() && !self.was_search_skipped;
        if self.was_search_skipped {
            return Ok(None);
        }
        self.search(shard, group, id).await.map(Some)
    }

    /// Completes what [`Self::begin`] has left. That has read the end first, so that no record can
    /// arrive between the two.
    async fn search(
        &mut self,
        shard: &Rc<Shard>,
        group: &GroupId,
        id: TopicPartition,
    ) -> Result<Offset, Refusal> {
        let end = self.offset.ok_or(Refusal::Unavailable)?;
        let Some(time) = self.search else {
            return Ok(end);
        };
        let deadline = runtime::now().after(READ_TIME_MAX);
        let op = PartitionOp::AtTimestamp(time, isolation(shard, group), deadline);
        let Some(PartitionOpResult::At(found)) = look_up(shard, id, op).await else {
            return Err(Refusal::Unavailable);
        };
        self.search = None;
        Ok(*(self.offset).insert(found.map_or(end, |it| it.offset.min(end))))
    }

    /// Does the part that needs no search. An age counts from `now`.
    async fn begin(
        &mut self,
        shard: &Rc<Shard>,
        group: &GroupId,
        id: TopicPartition,
        now: TimestampMs,
    ) {
        if self.offset.is_some() {
            return;
        }
        let reset = OffsetReset::of(shard.image().group_configs(group.as_str()));
        if let OffsetReset::ByDuration(age) = reset {
            let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            let time = TimestampMs(now.0.saturating_sub(age_ms).max(0));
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
