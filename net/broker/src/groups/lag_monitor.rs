//! Measures the lag of all groups.
//!
//! Lag in records comes from the shard reports. Lag in seconds needs the timestamp of the first
//! unread record, and groups within the same batch share one lookup. A timestamp stays cached until
//! the group's offset moves. Each scrape does a bounded number of lookups, so if more offsets have
//! moved, they are looked up round-robin.
//!
//! For a partition without a replica on this node, the offsets and timestamps come from its leader.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use types::{Monotonic, NodeId, Offset, OffsetRange, PartitionIndex, TimestampMs, TopicPartition};
use wire::Message as _;
use wire::api::ApiKey;
use wire::cluster::calls::Forward;
use wire::messages::list_offsets::{self, EARLIEST, LATEST};

use super::lag::{Committed, GroupLag, RemoteLog, lags};
use super::routing::committed;
use crate::controller::BrokerLifecycle;
use crate::metrics::{ROWS_AT_ONCE, ShardReport};
use crate::partition::PartitionOffset;
use crate::shard::{Shard, timestamps_of_all};

/// The limit on timestamp lookups per scrape.
const LOOKS_MAX: usize = 10_000;

/// The number of lookups between deadline checks.
const LOOKS_AT_ONCE: usize = 100;

/// The time limit for the lookups of one scrape.
const LOOK_TIME_MAX: Duration = Duration::from_millis(500);

/// Measures lag, and caches record timestamps between scrapes.
#[derive(Default)]
pub(crate) struct LagMonitor(Timestamps);

impl LagMonitor {
    /// Returns the lag of every group that this node coordinates.
    pub(crate) async fn measure(&self, shard: &Shard, reports: &[ShardReport]) -> Vec<GroupLag> {
        let committed = committed(shard).await;
        let elsewhere = Box::pin(remote_logs(shard, &committed, reports)).await;
        let not_here: BTreeSet<_> = elsewhere.iter().map(|log| log.partition).collect();
        let mut lags = lags(committed, reports, &elsewhere).await;
        let mut unread = BTreeSet::new();
        for rows in lags.chunks(ROWS_AT_ONCE) {
            let rows = rows.iter().filter(|lag| lag.records > 0);
            unread.extend(rows.map(|lag| lag.next));
            runtime::yield_if_due().await;
        }
        let due = self.0.due(&unread).await;
        let deadline = runtime::now().after(LOOK_TIME_MAX);
        for places in due.chunks(LOOKS_AT_ONCE) {
            if runtime::now() > deadline {
                break;
            }
            let (there, here): (Vec<PartitionOffset>, Vec<PartitionOffset>) =
                places.iter().partition(|place| not_here.contains(&place.0));
            let mut found = timestamps_of_all(shard, &here).await;
            found.extend(Box::pin(remote_timestamps(shard, &there, deadline)).await);
            self.0.learn(places, found);
        }
        let now = runtime::wall_clock();
        for rows in lags.chunks_mut(ROWS_AT_ONCE) {
            for lag in rows.iter_mut().filter(|lag| lag.records > 0) {
                lag.age = self.0.age(&lag.next, now);
            }
            runtime::yield_if_due().await;
        }
        lags
    }
}

/// Cached timestamps of the records at the groups' offsets.
#[derive(Debug, Default)]
struct Timestamps {
    known: RefCell<BTreeMap<PartitionOffset, TimestampMs>>,
    /// The last position looked up. The next scrape continues after it.
    last: Cell<Option<PartitionOffset>>,
}

impl Timestamps {
    /// Evicts the positions that are not in `wanted`, and returns the next ones to look up in
    /// round-robin order.
    async fn due(&self, wanted: &BTreeSet<PartitionOffset>) -> Vec<PartitionOffset> {
        self.forget_all_but(wanted).await;
        let last = self.last.get();
        let behind = wanted.range((last.map_or(Unbounded, Excluded), Unbounded));
        let others = last.into_iter().flat_map(|last| wanted.range(..=last));
        let mut due = Vec::new();
        for (row, &place) in behind.chain(others).enumerate() {
            if row % ROWS_AT_ONCE == 0 {
                runtime::yield_if_due().await;
            }
            if !self.known.borrow().contains_key(&place) {
                due.push(place);
            }
            if due.len() == LOOKS_MAX {
                break;
            }
        }
        due
    }

    async fn forget_all_but(&self, wanted: &BTreeSet<PartitionOffset>) {
        let mut behind = Unbounded;
        loop {
            let places: Vec<PartitionOffset> = {
                let known = self.known.borrow();
                let known = known.range((behind, Unbounded)).take(ROWS_AT_ONCE);
                known.map(|(&place, _)| place).collect()
            };
            let Some(&last) = places.last() else {
                return;
            };
            behind = Excluded(last);
            for place in places.iter().filter(|it| !wanted.contains(it)) {
                self.known.borrow_mut().remove(place);
            }
            runtime::yield_if_due().await;
        }
    }

    /// Caches the timestamps in `found`, and advances the cursor past `positions`.
    fn learn(&self, places: &[PartitionOffset], found: Vec<(PartitionOffset, TimestampMs)>) {
        self.known.borrow_mut().extend(found);
        self.last
            .set(places.last().copied().or_else(|| self.last.get()));
    }

    /// Returns the age of a record if its timestamp is cached. A timestamp in the future gives an
    /// age of zero.
    fn age(&self, place: &PartitionOffset, now: TimestampMs) -> Option<Duration> {
        let known = self.known.borrow();
        let stamped = known.get(place).filter(|stamped| stamped.0 >= 0)?;
        let age = u64::try_from(now.0.saturating_sub(stamped.0)).unwrap_or(0);
        Some(Duration::from_millis(age))
    }
}

/// The ListOffsets version sent to leaders. Every release with clustering supports it.
const VERSION: i16 = 7;

/// The partitions to request from one leader, by topic.
type PartitionsByTopic = BTreeMap<String, Vec<i32>>;

/// Fetches the offset ranges of consumed partitions that have no local replica. Skips partitions
/// whose leader does not respond.
async fn remote_logs(
    shard: &Shard,
    committed: &[Committed],
    reports: &[ShardReport],
) -> Vec<RemoteLog> {
    if shard.try_service::<BrokerLifecycle>().is_none() {
        return Vec::new();
    }
    let here = reports.iter().flat_map(|report| &report.partitions);
    let here: BTreeSet<_> = here.map(|it| (it.topic.as_str(), it.partition)).collect();
    let read = committed.iter().map(|it| (it.topic.as_str(), it.partition));
    let missing: BTreeSet<_> = read.filter(|place| !here.contains(place)).collect();
    let mut logs = Vec::new();
    for (leader, asked) in by_leader(shard, &missing) {
        let starts = offsets(shard, leader, &asked, EARLIEST);
        let (starts, ends) = (starts.await, offsets(shard, leader, &asked, LATEST).await);
        for ((topic, partition), end) in ends {
            let start = starts.get(&(topic.clone(), partition));
            let id = shard.image().topic_named(&topic).map(|topic| topic.id);
            if let (Some(id), Some(&start)) = (id, start) {
                let partition = TopicPartition {
                    topic: id,
                    partition,
                };
                logs.push(RemoteLog {
                    topic,
                    partition,
                    log: OffsetRange { start, end },
                });
            }
        }
    }
    logs
}

/// Requests the timestamp of the first record at or after each position from its leader. Skips
/// positions whose leader does not respond by the deadline.
async fn remote_timestamps(
    shard: &Shard,
    places: &[PartitionOffset],
    deadline: Monotonic,
) -> Vec<(PartitionOffset, TimestampMs)> {
    let mut all = Vec::with_capacity(places.len());
    for (leader, places) in places_by_leader(shard, places) {
        let Some(broker) = shard.try_service::<BrokerLifecycle>() else {
            break;
        };
        let left = deadline.since(runtime::now());
        let asked = runtime::timeout(left, broker.timestamps(leader, places)).await;
        all.extend(asked.ok().and_then(Result::ok).into_iter().flatten());
    }
    all
}

fn places_by_leader(
    shard: &Shard,
    places: &[PartitionOffset],
) -> BTreeMap<NodeId, Vec<PartitionOffset>> {
    let image = shard.image();
    let mut leaders: BTreeMap<NodeId, Vec<PartitionOffset>> = BTreeMap::new();
    for &(id, offset) in places {
        let topic = image.topic(id.topic);
        let leader = topic.and_then(|it| it.partition(id.partition)?.leader);
        if let Some(leader) = leader.filter(|it| *it != shard.node()) {
            leaders.entry(leader).or_default().push((id, offset));
        }
    }
    leaders
}

fn by_leader(
    shard: &Shard,
    places: &BTreeSet<(&str, PartitionIndex)>,
) -> BTreeMap<NodeId, PartitionsByTopic> {
    let image = shard.image();
    let mut leaders: BTreeMap<NodeId, PartitionsByTopic> = BTreeMap::new();
    for &(topic, partition) in places {
        let entry = image
            .topic_named(topic)
            .and_then(|it| it.partition(partition));
        if let Some(leader) = entry
            .and_then(|it| it.leader)
            .filter(|it| *it != shard.node())
        {
            let topics = leaders.entry(leader).or_default();
            topics
                .entry(topic.to_owned())
                .or_default()
                .push(partition.get());
        }
    }
    leaders
}

/// Requests the earliest or the latest offset of each partition from a leader.
async fn offsets(
    shard: &Shard,
    leader: NodeId,
    asked: &PartitionsByTopic,
    end: i64,
) -> BTreeMap<(String, PartitionIndex), Offset> {
    let partition = |&partition_index: &i32| list_offsets::Partition {
        partition_index,
        timestamp: end,
        ..Default::default()
    };
    let topics = asked.iter().map(|(name, partitions)| list_offsets::Topic {
        name: name.clone(),
        partitions: partitions.iter().map(partition).collect(),
    });
    let request = list_offsets::Request {
        replica_id: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let Ok(body) = request.encode(VERSION) else {
        return BTreeMap::new();
    };
    let request = Forward {
        api_key: ApiKey::ListOffsets.wire(),
        api_version: VERSION,
        client_id: "metrics".to_owned(),
        body: body.into_bytes(),
    };
    let broker = shard
        .try_service::<BrokerLifecycle>()
        .expect("looked at before");
    let answered = broker.pass_on(leader, request).await.ok();
    let response = answered.and_then(|body| list_offsets::Response::decode(&body, VERSION).ok());
    let topics = response.into_iter().flat_map(|response| response.topics);
    let found = topics.flat_map(|topic| {
        let name = topic.name;
        let partitions = topic.partitions.into_iter();
        partitions.filter_map(move |it| {
            let offset = Offset::new(it.offset).filter(|_| it.error_code == 0)?;
            Some((
                (name.clone(), PartitionIndex::new(it.partition_index)?),
                offset,
            ))
        })
    });
    found.collect()
}

#[cfg(test)]
mod tests {

    use runtime::sim::Simulation;
    use types::TopicId;

    use super::*;

    fn place(partition: usize, offset: i64) -> PartitionOffset {
        let id = TopicPartition {
            topic: TopicId([7; 16]),
            partition: PartitionIndex::new(i32::try_from(partition).unwrap()).unwrap(),
        };
        (id, Offset::new(offset).unwrap())
    }

    fn due(timestamps: &Timestamps, wanted: &BTreeSet<PartitionOffset>) -> Vec<PartitionOffset> {
        Simulation::new(1).block_on(timestamps.due(wanted))
    }

    fn look_at_all(timestamps: &Timestamps, due: &[PartitionOffset]) {
        let found = due.iter().map(|&place| (place, TimestampMs(1_000)));
        timestamps.learn(due, found.collect());
    }

    #[test]
    fn a_record_is_looked_at_once_and_forgotten_when_its_group_moves() {
        let timestamps = Timestamps::default();
        let before = BTreeSet::from([place(0, 5), place(1, 5)]);
        let places = due(&timestamps, &before);
        assert_eq!(places, [place(0, 5), place(1, 5)]);
        look_at_all(&timestamps, &places);
        assert_eq!(due(&timestamps, &before), []);
        let after = BTreeSet::from([place(0, 6), place(1, 5)]);
        assert_eq!(due(&timestamps, &after), [place(0, 6)]);
        assert_eq!(due(&timestamps, &before), [place(0, 5)]);
    }

    #[test]
    fn turns_begin_behind_the_last_look_and_name_no_place_twice() {
        let timestamps = Timestamps::default();
        let wanted: BTreeSet<_> = (0..4).map(|it| place(it, 0)).collect();
        look_at_all(&timestamps, &[place(2, 0), place(1, 0)]);
        let places = due(&timestamps, &wanted);
        assert_eq!(places, [place(3, 0), place(0, 0)]);
    }

    #[test]
    fn what_one_page_cannot_look_at_comes_next() {
        let timestamps = Timestamps::default();
        // No lookup finds anything, so all positions stay due.
        let wanted: BTreeSet<_> = (0..LOOKS_MAX + 300).map(|it| place(it, 0)).collect();
        let first = due(&timestamps, &wanted);
        assert_eq!(first.len(), LOOKS_MAX);
        timestamps.learn(&first, Vec::new());
        let second = due(&timestamps, &wanted);
        assert_eq!(second.len(), LOOKS_MAX);
        let both: BTreeSet<_> = first.into_iter().chain(second).collect();
        assert_eq!(both, wanted);
    }

    #[test]
    fn of_many_places_those_are_kept_where_a_group_stands() {
        let timestamps = Timestamps::default();
        let all: Vec<_> = (0..2 * ROWS_AT_ONCE + 10).map(|it| place(it, 0)).collect();
        look_at_all(&timestamps, &all);
        let wanted: BTreeSet<_> = all.into_iter().step_by(3).collect();
        assert_eq!(due(&timestamps, &wanted), []);
        let known: BTreeSet<_> = timestamps.known.borrow().keys().copied().collect();
        assert_eq!(known, wanted);
    }

    #[test]
    fn ages_end_at_zero_and_records_without_a_time_have_none() {
        let timestamps = Timestamps::default();
        let stamped = [(0, 4_000), (1, 9_000), (2, -1)];
        let stamped = stamped.map(|(partition, at)| (place(partition, 0), TimestampMs(at)));
        timestamps.learn(&[], stamped.to_vec());
        let age = |partition| timestamps.age(&place(partition, 0), TimestampMs(5_500));
        assert_eq!(age(0), Some(Duration::from_millis(1_500)));
        assert_eq!(age(1), Some(Duration::ZERO));
        assert_eq!(age(2), None);
        assert_eq!(age(3), None, "it was not looked at");
    }
}
