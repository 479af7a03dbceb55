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
use std::rc::Rc;
use std::time::Duration;

use types::{Monotonic, NodeId, OffsetRange, TimestampMs, TopicPartition};
use wire::messages::list_offsets::{EARLIEST, LATEST};

use super::coordinators::Coordinators;
use super::lag::{Committed, GroupLag, RemoteLog, lags};
use super::log_ranges::{by_leader, high_watermarks, offsets};
use super::routing::committed;
use crate::controller::{BrokerLifecycle, ControllerClient};
use crate::metrics::{ROWS_PER_YIELD, ShardReport, each_partition};
use crate::partition::PartitionOffset;
use crate::shard::{Shard, timestamps_of_all};

/// The limit on timestamp lookups per scrape.
const LOOKUPS_MAX: usize = 10_000;

/// The number of lookups between deadline checks.
const LOOKUPS_PER_BATCH: usize = 100;

/// The time limit for the lookups of one scrape.
const LOOKUP_TIME_MAX: Duration = Duration::from_millis(500);

/// Measures lag, and caches record timestamps between scrapes.
#[derive(Default)]
pub(crate) struct LagMonitor(Timestamps, Cell<usize>);

impl LagMonitor {
    /// Returns the number of offsets for which the last measurement had no room.
    pub(crate) fn omitted(&self) -> usize {
        self.1.get()
    }

    /// Returns the lag of every group that this node coordinates. `broker` is `None` outside a
    /// cluster.
    pub(crate) async fn measure(
        &self,
        shard: &Rc<Shard>,
        coordinators: &Coordinators,
        broker: Option<&BrokerLifecycle>,
        reports: &[ShardReport],
    ) -> Vec<GroupLag> {
        let selection = committed(coordinators).await;
        self.1.set(selection.omitted);
        let committed = selection.into_offsets();
        // Without offsets, the partitions need no index.
        let reports = if committed.is_empty() { &[] } else { reports };
        let logs = Box::pin(remote_logs(shard, broker, &committed, reports)).await;
        let remote_ids: BTreeSet<_> = logs.iter().map(|log| log.partition).collect();
        let mut lags = lags(committed, reports, &logs).await;
        Box::pin(confirm_losses(coordinators, &mut lags)).await;
        Box::pin(confirm_ends(shard, &coordinators.controller, &mut lags)).await;
        let mut unread = BTreeSet::new();
        for rows in lags.chunks(ROWS_PER_YIELD) {
            let rows = rows.iter().filter(|lag| lag.records > 0);
            unread.extend(rows.map(|lag| lag.next));
            runtime::yield_after_slice().await;
        }
        let due = self.0.due(&unread).await;
        let deadline = runtime::now().after(LOOKUP_TIME_MAX);
        for positions in due.chunks(LOOKUPS_PER_BATCH) {
            if runtime::now() > deadline {
                break;
            }
            let (remote, local): (Vec<PartitionOffset>, Vec<PartitionOffset>) = positions
                .iter()
                .partition(|position| remote_ids.contains(&position.0));
            let mut found = timestamps_of_all(shard, &local).await;
            found.extend(Box::pin(remote_timestamps(shard, broker, &remote, deadline)).await);
            self.0.record(positions, found);
        }
        let now = runtime::wall_clock();
        for rows in lags.chunks_mut(ROWS_PER_YIELD) {
            for lag in rows.iter_mut().filter(|lag| lag.records > 0) {
                lag.age = self.0.age(&lag.next, now);
            }
            runtime::yield_after_slice().await;
        }
        lags
    }
}

/// Compares the log start offsets with offsets that were committed no earlier. An application such
/// as Kafka Streams deletes records right after it has committed them, which is no loss.
async fn confirm_losses(coordinators: &Coordinators, lags: &mut [GroupLag]) {
    let key = |it: &Committed| (it.group.clone(), it.topic.clone(), it.partition);
    let mut suspects = BTreeMap::new();
    for rows in lags.chunks_mut(ROWS_PER_YIELD) {
        for lag in rows.iter_mut().filter(|it| it.lost > 0) {
            lag.lost = 0;
            suspects.insert(key(&lag.committed), lag);
        }
        runtime::yield_after_slice().await;
    }
    if suspects.is_empty() {
        return;
    }
    for rows in committed(coordinators)
        .await
        .into_offsets()
        .chunks(ROWS_PER_YIELD)
    {
        for latest in rows {
            if let Some(lag) = suspects.get_mut(&key(latest)) {
                lag.lost = latest.lost_below(lag.next.1);
            }
        }
        runtime::yield_after_slice().await;
    }
}

/// Compares the committed offsets with high watermarks that the leaders have reported since. A
/// shard's report is older than the offsets, and may be that of a follower.
async fn confirm_ends(shard: &Rc<Shard>, controller: &ControllerClient, lags: &mut [GroupLag]) {
    let mut suspects = BTreeMap::new();
    for rows in lags.chunks(ROWS_PER_YIELD) {
        let rows = rows.iter().filter(|it| it.beyond_end > 0);
        let rows = rows.take(LOOKUPS_MAX - suspects.len());
        suspects.extend(rows.map(|it| (it.next.0, it.committed.topic.as_str())));
        runtime::yield_after_slice().await;
    }
    if suspects.is_empty() {
        return;
    }
    let lookup = Box::pin(high_watermarks(shard, controller, suspects));
    let ends = runtime::timeout(LOOKUP_TIME_MAX, lookup).await;
    let ends = ends.unwrap_or_default();
    for rows in lags.chunks_mut(ROWS_PER_YIELD) {
        for lag in rows.iter_mut().filter(|it| it.beyond_end > 0) {
            let of = &lag.committed;
            let end = ends.get(&(of.topic.to_string(), of.partition));
            lag.beyond_end = end.and_then(|&it| of.offset.since(it)).unwrap_or(0);
        }
        runtime::yield_after_slice().await;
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
        self.retain(wanted).await;
        let last = self.last.get();
        let after = wanted.range((last.map_or(Unbounded, Excluded), Unbounded));
        let others = last.into_iter().flat_map(|last| wanted.range(..=last));
        let mut due = Vec::new();
        for (row, &position) in after.chain(others).enumerate() {
            if row % ROWS_PER_YIELD == 0 {
                runtime::yield_after_slice().await;
            }
            if !self.known.borrow().contains_key(&position) {
                due.push(position);
            }
            if due.len() == LOOKUPS_MAX {
                break;
            }
        }
        due
    }

    async fn retain(&self, wanted: &BTreeSet<PartitionOffset>) {
        let mut after = Unbounded;
        loop {
            let positions: Vec<PartitionOffset> = {
                let known = self.known.borrow();
                let known = known.range((after, Unbounded)).take(ROWS_PER_YIELD);
                known.map(|(&position, _)| position).collect()
            };
            let Some(&last) = positions.last() else {
                return;
            };
            after = Excluded(last);
            for position in positions.iter().filter(|it| !wanted.contains(it)) {
                self.known.borrow_mut().remove(position);
            }
            runtime::yield_after_slice().await;
        }
    }

    /// Caches the timestamps in `found`, and advances the cursor past `positions`.
    fn record(&self, positions: &[PartitionOffset], found: Vec<(PartitionOffset, TimestampMs)>) {
        self.known.borrow_mut().extend(found);
        self.last
            .set(positions.last().copied().or_else(|| self.last.get()));
    }

    /// Returns the age of a record if its timestamp is cached. A timestamp in the future gives an
    /// age of zero.
    fn age(&self, position: &PartitionOffset, now: TimestampMs) -> Option<Duration> {
        let known = self.known.borrow();
        let stamped = known.get(position).filter(|stamped| stamped.0 >= 0)?;
        let age = u64::try_from(now.0.saturating_sub(stamped.0)).unwrap_or(0);
        Some(Duration::from_millis(age))
    }
}

/// Fetches the offset ranges of consumed partitions that have no local replica. Skips partitions
/// whose leader does not respond.
async fn remote_logs(
    shard: &Shard,
    broker: Option<&BrokerLifecycle>,
    committed: &[Committed],
    reports: &[ShardReport],
) -> Vec<RemoteLog> {
    let Some(broker) = broker else {
        return Vec::new();
    };
    let mut local = BTreeSet::new();
    each_partition(reports, |it| {
        local.insert((it.topic.as_str(), it.partition));
    })
    .await;
    let mut missing = BTreeSet::new();
    for rows in committed.chunks(ROWS_PER_YIELD) {
        let read = rows.iter().map(|it| (it.topic.as_str(), it.partition));
        missing.extend(read.filter(|position| !local.contains(position)));
        runtime::yield_after_slice().await;
    }
    // The timeouts of leaders that hang must not add up.
    let calls = by_leader(shard, missing)
        .into_iter()
        .map(async |(leader, requested)| {
            let starts = offsets(broker, leader, &requested, EARLIEST).await;
            if starts.is_empty() {
                return None;
            }
            Some((starts, offsets(broker, leader, &requested, LATEST).await))
        });
    let mut logs = Vec::new();
    for (starts, ends) in runtime::join_all(calls.collect())
        .await
        .into_iter()
        .flatten()
    {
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
    broker: Option<&BrokerLifecycle>,
    positions: &[PartitionOffset],
    deadline: Monotonic,
) -> Vec<(PartitionOffset, TimestampMs)> {
    let mut all = Vec::with_capacity(positions.len());
    for (leader, positions) in positions_by_leader(shard, positions) {
        let Some(broker) = broker else {
            break;
        };
        let left = deadline.since(runtime::now());
        let lookup = Box::pin(broker.timestamps(leader, positions));
        let result = runtime::timeout(left, lookup).await;
        all.extend(result.ok().and_then(Result::ok).into_iter().flatten());
    }
    all
}

fn positions_by_leader(
    shard: &Shard,
    positions: &[PartitionOffset],
) -> BTreeMap<NodeId, Vec<PartitionOffset>> {
    let image = shard.image();
    let mut leaders: BTreeMap<NodeId, Vec<PartitionOffset>> = BTreeMap::new();
    for &(id, offset) in positions {
        let topic = image.topic(id.topic);
        let leader = topic.and_then(|it| it.partition(id.partition)?.leader);
        if let Some(leader) = leader.filter(|it| *it != shard.node()) {
            leaders.entry(leader).or_default().push((id, offset));
        }
    }
    leaders
}

#[cfg(test)]
mod tests {

    use runtime::sim::Simulation;
    use types::{Offset, PartitionIndex, TopicId};

    use super::*;

    fn position(partition: usize, offset: i64) -> PartitionOffset {
        let id = TopicPartition {
            topic: TopicId([7; 16]),
            partition: PartitionIndex::new(i32::try_from(partition).unwrap()).unwrap(),
        };
        (id, Offset::new(offset).unwrap())
    }

    fn due(timestamps: &Timestamps, wanted: &BTreeSet<PartitionOffset>) -> Vec<PartitionOffset> {
        Simulation::new(1).block_on(timestamps.due(wanted))
    }

    fn look_up_all(timestamps: &Timestamps, due: &[PartitionOffset]) {
        let found = due.iter().map(|&position| (position, TimestampMs(1_000)));
        timestamps.record(due, found.collect());
    }

    #[test]
    fn a_timestamp_is_cached_until_the_group_moves() {
        let timestamps = Timestamps::default();
        let before = BTreeSet::from([position(0, 5), position(1, 5)]);
        let positions = due(&timestamps, &before);
        assert_eq!(positions, [position(0, 5), position(1, 5)]);
        look_up_all(&timestamps, &positions);
        assert_eq!(due(&timestamps, &before), []);
        let after = BTreeSet::from([position(0, 6), position(1, 5)]);
        assert_eq!(due(&timestamps, &after), [position(0, 6)]);
        assert_eq!(due(&timestamps, &before), [position(0, 5)]);
    }

    #[test]
    fn lookups_resume_after_the_last_position_without_duplicates() {
        let timestamps = Timestamps::default();
        let wanted: BTreeSet<_> = (0..4).map(|it| position(it, 0)).collect();
        look_up_all(&timestamps, &[position(2, 0), position(1, 0)]);
        let positions = due(&timestamps, &wanted);
        assert_eq!(positions, [position(3, 0), position(0, 0)]);
    }

    #[test]
    fn lookups_over_the_limit_are_done_by_the_next_scrape() {
        let timestamps = Timestamps::default();
        // No lookup finds anything, so all positions stay due.
        let wanted: BTreeSet<_> = (0..LOOKUPS_MAX + 300).map(|it| position(it, 0)).collect();
        let first = due(&timestamps, &wanted);
        assert_eq!(first.len(), LOOKUPS_MAX);
        timestamps.record(&first, Vec::new());
        let second = due(&timestamps, &wanted);
        assert_eq!(second.len(), LOOKUPS_MAX);
        let both: BTreeSet<_> = first.into_iter().chain(second).collect();
        assert_eq!(both, wanted);
    }

    #[test]
    fn only_current_group_positions_stay_cached() {
        let timestamps = Timestamps::default();
        let all: Vec<_> = (0..2 * ROWS_PER_YIELD + 10)
            .map(|it| position(it, 0))
            .collect();
        look_up_all(&timestamps, &all);
        let wanted: BTreeSet<_> = all.into_iter().step_by(3).collect();
        assert_eq!(due(&timestamps, &wanted), []);
        let known: BTreeSet<_> = timestamps.known.borrow().keys().copied().collect();
        assert_eq!(known, wanted);
    }

    #[test]
    fn age_is_never_negative_and_requires_a_timestamp() {
        let timestamps = Timestamps::default();
        let stamped = [(0, 4_000), (1, 9_000), (2, -1)];
        let stamped = stamped.map(|(partition, at)| (position(partition, 0), TimestampMs(at)));
        timestamps.record(&[], stamped.to_vec());
        let age = |partition| timestamps.age(&position(partition, 0), TimestampMs(5_500));
        assert_eq!(age(0), Some(Duration::from_millis(1_500)));
        assert_eq!(age(1), Some(Duration::ZERO));
        assert_eq!(age(2), None);
        assert_eq!(age(3), None, "not looked up");
    }
}
