//! Throttles what leaders send to followers outside the ISR.
//!
//! A rate applies to a whole node. Shard 0 keeps the only schedule, so a single partition can use the
//! full rate and all shards together cannot exceed it. A follower cannot pause the streams of some of
//! its partitions, so its rate is enforced by the leaders, each of which takes an equal share.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use config::{follower_rate, leader_rate};
use controller::Image;
use controller::image::ReplicaState;
use runtime::{Permit, Queue, Semaphore};
use types::{ByteCount, Monotonic, NodeId, PartitionIndex, ShardId, TopicPartition};

use crate::mutants::{Mutant, is_on};
use crate::shard::Sharded;

/// A waiting response checks its rates this often, so that raising a very low one takes effect soon.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A throttled response holds at most this fraction of a second's bytes, or one batch. That leaves
/// time for the next fetch of a distant follower to arrive.
const RESPONSES_PER_SECOND: u64 = 2;

/// The limits on the responses for one replica, in bytes per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rates {
    /// The limit for all followers of this node.
    leader: Option<u64>,
    /// This node's share of the follower's limit.
    follower: Option<u64>,
}

impl Rates {
    /// Returns the size limit of one response.
    pub(super) fn size_max(self) -> ByteCount {
        let least = self.leader.into_iter().chain(self.follower).min();
        ByteCount((least.unwrap_or(u64::MAX) / RESPONSES_PER_SECOND).max(1))
    }
}

/// Paces the throttled responses of one shard.
pub(super) struct Throttle {
    schedule: Sharded<ThrottleSchedule>,
    /// One permit for each follower, so that a shard keeps one of its responses in memory at a time.
    permits: RefCell<BTreeMap<NodeId, Semaphore>>,
    /// The number of leaders that share each follower's rate, and the revision that has it.
    senders: RefCell<BTreeMap<NodeId, (u64, u64)>>,
}

impl Throttle {
    pub(super) fn new(schedule: Sharded<ThrottleSchedule>) -> Self {
        Self {
            schedule,
            permits: RefCell::default(),
            senders: RefCell::default(),
        }
    }

    /// Returns `None` if the follower's replica is not throttled.
    pub(super) fn rates(
        &self,
        image: &Image,
        (leader, follower): (NodeId, NodeId),
        id: TopicPartition,
    ) -> Option<Rates> {
        if image.partition(id)?.replica(follower)?.state == ReplicaState::InSync {
            return None;
        }
        let rates = Rates {
            leader: leader_rate(image, leader, id),
            follower: follower_rate(image, follower, id)
                .map(|it| it / self.senders(image, follower)),
        };
        rates.leader.or(rates.follower).map(|_| rates)
    }

    fn senders(&self, image: &Image, follower: NodeId) -> u64 {
        let mut senders = self.senders.borrow_mut();
        let (count, revision) = senders.entry(follower).or_default();
        if std::mem::replace(revision, image.revision()) != image.revision() {
            *count = count_senders(image, follower);
        }
        if is_on(Mutant::FollowerRateNotShared) {
            return 1;
        }
        (*count).max(1)
    }

    /// Waits until a read may begin. The caller keeps the permit until it has sent the response.
    pub(super) async fn acquire(&self, follower: NodeId) -> Permit {
        let permits = {
            let mut all = self.permits.borrow_mut();
            all.entry(follower)
                .or_insert_with(|| Semaphore::new(1))
                .clone()
        };
        permits.acquire(1).await
    }

    /// Waits until a response of this size may be sent. `rates` returns the current limits.
    pub(super) async fn wait(
        &self,
        follower: NodeId,
        size: ByteCount,
        rates: impl Fn() -> Option<Rates>,
    ) {
        for to in [Some(follower), None] {
            let rate = || rates().and_then(|it| to.map_or(it.leader, |_| it.follower));
            let mut place = None;
            while let Some(rate) = rate() {
                let queue = move |_, schedule: Rc<ThrottleSchedule>| async move {
                    schedule.queue(to, (size, place), rate, runtime::now())
                };
                let pending = self.schedule.run_on(ShardId(0), Queue::Latency, queue);
                let Ok((taken, delay)) = pending.await.await else {
                    return;
                };
                place = Some(taken);
                runtime::sleep(delay.min(CHECK_INTERVAL)).await;
                if delay <= CHECK_INTERVAL {
                    break;
                }
            }
        }
    }
}

/// Counts the leaders of a node's throttled replicas outside the ISR.
fn count_senders(image: &Image, follower: NodeId) -> u64 {
    let mut leaders = BTreeSet::new();
    for topic in image.topics() {
        for (entry, index) in topic.partitions.iter().zip(0..) {
            let is_outside =
                (entry.replica(follower)).is_some_and(|it| it.state != ReplicaState::InSync);
            let leader = entry
                .leader
                .filter(|it| is_outside && !leaders.contains(it));
            if let Some((leader, partition)) = leader.zip(PartitionIndex::new(index)) {
                let topic = topic.id;
                let rate = follower_rate(image, follower, TopicPartition { topic, partition });
                leaders.extend(rate.map(|_| leader));
            }
        }
    }
    ByteCount::from(leaders.len()).0
}

/// The throttled bytes that the node has queued for each follower, and for all of them.
#[derive(Debug, Default)]
pub(crate) struct ThrottleSchedule {
    lines: RefCell<BTreeMap<Option<NodeId>, Line>>,
}

/// The counts are in billionths of a byte, which a rate adds in each nanosecond.
#[derive(Debug, Default)]
struct Line {
    queued: u128,
    /// The part of `queued` that the rate has allowed by `at`.
    allowed: u128,
    at: Monotonic,
}

impl ThrottleSchedule {
    /// Returns a response's place in the line, and its remaining delay at this rate. A response
    /// without a place gets the last one.
    fn queue(
        &self,
        to: Option<NodeId>,
        (size, place): (ByteCount, Option<u128>),
        bytes_per_second: u64,
        now: Monotonic,
    ) -> (u128, Duration) {
        let mut lines = self.lines.borrow_mut();
        let (line, rate) = (
            lines.entry(to).or_default(),
            u128::from(bytes_per_second.max(1)),
        );
        let passed = now.since(std::mem::replace(&mut line.at, now)).as_nanos();
        line.allowed = line
            .queued
            .min(line.allowed.saturating_add(passed.saturating_mul(rate)));
        let place = place.unwrap_or_else(|| {
            let last = line.queued;
            line.queued += u128::from(size.0) * 1_000_000_000;
            last
        });
        let nanoseconds = place.saturating_sub(line.allowed) / rate;
        (
            place,
            Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_follow_each_other_at_the_rate() {
        let schedule = ThrottleSchedule::default();
        let queue = |size, place, rate, ms| {
            let now = Monotonic::from_start(Duration::from_millis(ms));
            schedule.queue(None, (ByteCount(size), place), rate, now)
        };
        let delay = |size, rate, ms| queue(size, None, rate, ms).1.as_millis();
        assert_eq!([0, 0, 50].map(|ms| delay(100, 1_000, ms)), [0, 100, 150]);
        // Idle time does not allow a burst later.
        assert_eq!([0, 0].map(|_| delay(100, 1_000, 5_000)), [0, 100]);
        // A large batch is paid for in full, unless the rate rises.
        assert_eq!(delay(1_000_000, 1_000, 6_000), 0);
        let (place, wait) = queue(1, None, 1_000, 6_000);
        assert_eq!(wait, Duration::from_secs(1_000));
        assert_eq!(queue(1, Some(place), 500_000, 7_000).1.as_millis(), 1_000);
    }
}
