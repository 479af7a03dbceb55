//! The state that the tasks of a copier share: how far each partition is fetched and appended.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::BrokerError;
use types::{ErrorCode, Monotonic, NodeId, TopicId};

use super::bounds::Bounds;
use super::hold::{HOLD_TIME, Hold};
use super::machine::Side;
use super::remote::{Clusters, Name, Place};
use super::report::{Doubt, Problem, State, Stop, TopicStatus};
use super::results::{self, Results};
use super::tombstones::Tombstones;
use super::topics::ConfigState;

/// The most bytes that fetches in flight ask for, shared equally by the source's nodes.
pub(super) const FETCHING_SIZE_MAX: usize = 32 << 20;

/// The most fetched bytes that wait for the target, shared equally by its nodes, so that one that
/// hangs holds up only its own partitions.
const WAITING_SIZE_MAX: usize = 32 << 20;

/// The limit that also holds when fetches in flight take several nodes beyond their shares.
const BUFFERED_SIZE_MAX: usize = 2 * WAITING_SIZE_MAX + FETCHING_SIZE_MAX;

/// The longest idle time for which the rate limit allows a burst.
const BURST_TIME: Duration = Duration::from_millis(100);

pub(super) type Shared = Rc<RefCell<Partition>>;

/// The partitions that one node leads.
pub(super) type Led = Rc<Vec<Shared>>;

/// Where the copy will end once the chunks that were fetched are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) start: i64,
    pub(super) end: i64,
    /// Whether the source's batch before `end` has yet to be fetched for a comparison.
    pub(super) needs_last: bool,
}

/// The work that one fetch yields for one partition.
#[derive(Debug)]
pub(super) struct Chunk {
    /// Where the copy must end.
    pub(super) expected_end: i64,
    /// The source's batch that must match the copy's last one.
    pub(super) last: Option<Bytes>,
    /// The offsets before `records` that the source has deleted.
    pub(super) skipped: Range<i64>,
    pub(super) records: Bytes,
    /// The log start offset of the copy after the append.
    pub(super) start: i64,
    /// The source's bounds in the response to the fetch.
    pub(super) source: Bounds,
    pub(super) charge: Charge,
}

/// Counts bytes against a target node's share until it is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    account: Rc<Cell<usize>>,
    pub(super) size: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.update(|total| total - self.size);
    }
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) source: Place,
    pub(super) target: Place,
    /// Rises with each restart. A response to a request of an earlier attempt is ignored.
    pub(super) attempt: u64,
    /// `None` until the target has told where the copy ends.
    pub(super) cursor: Option<Cursor>,
    /// The next chunk to append. Another may be in flight.
    pub(super) chunk: Option<Chunk>,
    /// The time before which the target is not asked for a new cursor.
    pub(super) retry_at: Monotonic,
    pub(super) source_bounds: Option<Bounds>,
    /// The offsets that the target has committed.
    pub(super) copy_bounds: Option<Bounds>,
    /// The number of the last fetch that brought records. The lowest goes first.
    pub(super) served: u64,
    /// Whether this attempt has found that the source continues the copy.
    pub(super) is_compared: bool,
    /// Whether the target's last error may have come from a full disk.
    pub(super) is_stalled: bool,
    pub(super) configs: ConfigState,
    pub(super) results: Results,
    pub(super) hold: Hold,
    pub(super) tombstones: Tombstones,
    /// The offset of a transaction that is open in the copy, although the source has ended it.
    unended: Option<i64>,
    /// The end of the last new batch that was above the source's high watermark.
    suspected: Option<i64>,
    /// The last difference between the source's batches and the copy's, until it is refuted.
    difference: Option<Stop>,
    /// The reason that the partition is stopped.
    stop: Option<Stop>,
    /// The number of the topic's partitions that are stopped.
    stopped: Rc<Cell<usize>>,
}

impl Partition {
    /// Forgets what was fetched. The next attempt starts at the copy's end, with a comparison.
    pub(super) fn restart(&mut self, at: Monotonic) {
        self.attempt += 1;
        (self.cursor, self.chunk, self.is_compared) = (None, None, false);
        self.retry_at = self.retry_at.max(at);
    }

    /// Records that the source continues the copy.
    pub(super) fn confirm(&mut self) {
        self.is_compared = true;
        self.set_stop(None);
    }

    /// Like [`Self::confirm`], when nothing was added to a copy that ends at `end`. If the next
    /// records have stopped the partition, that says nothing about them.
    pub(super) fn confirm_without_records(&mut self, end: i64) {
        self.is_compared = true;
        if self.is_diverged() || self.source_bounds.is_some_and(|it| it.end <= end) {
            self.set_stop(None);
        }
    }

    pub(super) fn is_diverged(&self) -> bool {
        let state = self.stop.as_ref().map(|it| it.state);
        state == Some(State::Diverged)
    }

    /// Notes that the next batch ends above the high watermark of its response. That is damage if
    /// it happens twice, since a later response has at least the watermark of the earlier read.
    pub(super) fn suspect(&mut self, end: i64, watermark: i64) -> Option<Stop> {
        let is_repeated = self.suspected.replace(end) == Some(end);
        is_repeated.then(|| {
            let last = end - 1;
            let text = format!("the source sent offset {last}, although it ends at {watermark}");
            Problem(text).into()
        })
    }

    pub(super) fn has_difference(&self) -> bool {
        self.difference.is_some()
    }

    /// Keeps a divergence that batches have shown, because compaction may remove them.
    pub(super) fn remember(&mut self, stop: &Stop) {
        if stop.state == State::Diverged {
            self.difference = Some(stop.clone());
        }
    }

    /// Takes the result of a comparison, which is `Ok(false)` if there was nothing to compare. An
    /// earlier difference then still holds.
    pub(super) fn weigh(&mut self, compared: Result<bool, Stop>) -> Result<(), Stop> {
        if compared.inspect_err(|stop| self.remember(stop))? {
            self.difference = None;
        }
        self.difference.clone().map_or(Ok(()), Err)
    }

    fn set_stop(&mut self, stop: Option<Stop>) {
        let (old, new) = (self.stop.is_some(), stop.is_some());
        self.stopped
            .update(|count| count + usize::from(new) - usize::from(old));
        self.stop = stop;
    }

    /// Takes the bounds that the target has committed, and earlier bounds of the source.
    pub(super) fn set_copy_bounds(&mut self, copy: Bounds, source: Option<Bounds>) {
        self.copy_bounds = Some(copy);
        self.unended.take_if(|it| copy.stable > *it);
        if let Some(source) = source.filter(|it| copy.end >= it.end) {
            self.unended = Some(copy.stable.max(source.start)).filter(|&it| it < source.stable);
        }
    }

    /// Returns whether the last fetch has reached the source's end, and nothing is amiss.
    pub(super) fn is_caught_up(&self) -> bool {
        let ends = self.cursor.zip(self.source_bounds);
        ends.is_some_and(|(cursor, source)| cursor.end >= source.end)
            && self.is_compared
            && !self.is_stopped()
            && self.unended.is_none()
            && self.tombstones.is_trusted()
            && self.configs == ConfigState::Equal
    }

    /// Returns whether this or another partition has stopped the topic.
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.get() > 0
    }

    /// Returns whether it waits for its configs, or another partition has stopped the topic. A
    /// partition that did keeps checking.
    pub(super) fn is_held(&self) -> bool {
        self.configs == ConfigState::CompactsDifferently
            || self.tombstones.awaits_mark()
            || (self.stop.is_none() && self.is_stopped())
    }
}

/// A topic as the copier last saw it.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) status: TopicStatus,
    /// Empty unless the topic is a mirror of the source's.
    pub(super) partitions: Vec<Shared>,
    pub(super) promoted: Option<Compared>,
}

/// The ID of a promoted topic's source, and the ends at which its partitions were compared.
pub(super) type Compared = (TopicId, BTreeMap<i32, i64>);

impl Entry {
    pub(super) fn add(&mut self, source: &Place, target: &Place) {
        let first = self.partitions.first();
        let stopped = first.map(|it| Rc::clone(&it.borrow().stopped));
        self.partitions.push(Rc::new(RefCell::new(Partition {
            source: source.clone(),
            target: target.clone(),
            attempt: 0,
            cursor: None,
            chunk: None,
            retry_at: Monotonic::ZERO,
            source_bounds: None,
            copy_bounds: None,
            served: 0,
            is_compared: false,
            is_stalled: false,
            configs: ConfigState::Equal,
            results: Results::default(),
            hold: Hold::default(),
            tombstones: Tombstones::default(),
            unended: None,
            suspected: None,
            difference: None,
            stop: None,
            stopped: stopped.unwrap_or_default(),
        })));
    }

    /// Takes the result of comparing an ordinary topic. An earlier comparison holds until a later
    /// one refutes it, because the topic soon deletes the records that show its promotion.
    pub(super) fn set_comparison(&mut self, status: TopicStatus, compared: Option<Compared>) {
        if status.state == State::Promoted {
            self.promoted = compared;
        } else if status.state != State::Unknown && !status.has_aged {
            self.promoted = None;
        }
        self.status = status;
    }

    pub(super) fn set_doubt(&self, doubt: Option<Doubt>) {
        for partition in &self.partitions {
            partition.borrow_mut().tombstones.set_doubt(doubt);
        }
    }

    /// Returns the mark that the mirror should have.
    pub(super) fn wanted_doubt(&self) -> Option<Doubt> {
        let wanted = |it: &Shared| it.borrow().tombstones.wanted();
        self.partitions.iter().filter_map(wanted).max()
    }

    pub(super) fn current_status(&self) -> TopicStatus {
        let mut status = self.status.clone();
        if !self.partitions.is_empty() {
            status.lag = (self.partitions.len() == status.partitions).then_some(0);
        }
        for partition in &self.partitions {
            let partition = partition.borrow();
            let bounds = partition.source_bounds.zip(partition.copy_bounds);
            let lag = bounds.map(|(source, copy)| source.beyond(copy.end));
            status.lag = status.lag.zip(lag).map(|(sum, it)| sum.saturating_add(it));
            if let Some(stop) = &partition.stop {
                status.stop(stop.clone());
            } else if let Some(offset) = partition.unended {
                status.stop(results::unended(offset).in_partition(partition.source.key.1));
            }
        }
        status
    }
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) copied_bytes: u64,
    pub(super) copied_offsets: u64,
    pub(super) committed_offsets: u64,
    pub(super) groups_synced_at: Option<Monotonic>,
}

pub(super) struct Copier {
    pub(super) clusters: Clusters,
    /// `None` until the topics have been listed.
    pub(super) topics: RefCell<Option<BTreeMap<Name, Entry>>>,
    /// The partitions of each node that has a task. The task ends when there are none.
    pub(super) led: RefCell<BTreeMap<(Side, NodeId), Led>>,
    pub(super) counters: RefCell<Counters>,
    /// The time until which the rate limit is used up.
    pub(super) throttled_until: Cell<Monotonic>,
    /// The bytes that wait for each of the target's nodes.
    accounts: RefCell<BTreeMap<NodeId, Rc<Cell<usize>>>>,
    /// Rises whenever a fetcher or an appender may have new work.
    version: Cell<u64>,
    /// Whether the leaders of the source and of the target should be looked up again.
    doubts: [Cell<bool>; 2],
}

impl Copier {
    pub(super) fn new(clusters: Clusters) -> Self {
        Self {
            clusters,
            topics: RefCell::default(),
            led: RefCell::default(),
            counters: RefCell::default(),
            throttled_until: Cell::default(),
            accounts: RefCell::default(),
            version: Cell::default(),
            doubts: Default::default(),
        }
    }

    pub(super) fn now(&self) -> Monotonic {
        self.clusters.io.now()
    }

    /// Returns the partitions that a node leads. After `None`, the node's task must end.
    pub(super) fn led_by(&self, side: Side, node: NodeId) -> Option<Led> {
        let mut led = self.led.borrow_mut();
        let partitions = led.get(&(side, node)).filter(|it| !it.is_empty()).cloned();
        if partitions.is_none() {
            led.remove(&(side, node));
        }
        partitions
    }

    pub(super) fn node_count(&self, side: Side) -> usize {
        let led = self.led.borrow();
        led.keys().filter(|it| it.0 == side).count().max(1)
    }

    pub(super) fn announce_change(&self) {
        self.version.update(|it| it + 1);
        self.clusters.io.wake();
    }

    pub(super) fn version(&self) -> u64 {
        self.version.get()
    }

    /// Waits for a change after the version `seen`, but not beyond the deadline.
    pub(super) async fn await_change(&self, seen: u64, deadline: Option<Monotonic>) {
        let has_changed = move || self.version.get() != seen;
        self.clusters.io.wait(deadline, has_changed).await;
    }

    pub(super) fn doubt(&self, side: Side) -> &Cell<bool> {
        &self.doubts[usize::from(side == Side::Target)]
    }

    /// Restarts a partition after an error that a change of leader may explain.
    pub(super) fn retry(&self, side: Side, partition: &mut Partition) {
        self.doubt(side).set(true);
        self.restart_after(self.clusters.options.backoff, partition);
    }

    /// Handles a broker's refusal to `action` the partition, which stops it unless a retry may
    /// help.
    pub(super) fn refuse(
        &self,
        (side, action): (Side, &str),
        error: &BrokerError,
        partition: &mut Partition,
    ) {
        let remote = self.clusters.side(side);
        let problem = remote.refusal(&format!("{action} {}", partition.source.key.0), error);
        if error.is_retriable() && error.known() != Some(ErrorCode::CorruptMessage) {
            // Such an error usually hits many topics, of which only one is named.
            remote
                .io
                .warn_of(format!("{side} {}", error.code), problem.0);
            self.retry(side, partition);
        } else {
            self.stop(partition, problem.into());
        }
    }

    pub(super) fn restart_after(&self, pause: Duration, partition: &mut Partition) {
        partition.restart(self.now().after(pause));
        self.announce_change();
    }

    /// Restarts all partitions of a node whose connection failed, whether or not they were in the
    /// request. The node may have lost records.
    pub(super) fn lose_node(&self, side: Side, node: NodeId, problem: &Problem) {
        self.clusters.io.warn(problem);
        let partitions = self.led.borrow().get(&(side, node)).cloned();
        for partition in partitions.iter().flat_map(|it| it.iter()) {
            self.retry(side, &mut partition.borrow_mut());
        }
    }

    /// Stops the partition's topic. Nothing is final: the partition is checked again each interval,
    /// as it would be by a new copier.
    pub(super) fn stop(&self, partition: &mut Partition, stop: Stop) {
        let (topic, index) = &partition.source.key;
        let stop = stop.in_partition(*index);
        let (state, reason) = (stop.state.name(), &stop.reason);
        let warning = format!("{topic} has the state {state}: {reason}");
        self.clusters
            .io
            .warn_of(format!("{topic} {state}"), warning);
        partition.set_stop(Some(stop));
        self.restart_after(self.clusters.options.interval, partition);
    }

    /// Counts fetched bytes against the rate limit.
    pub(super) fn throttle(&self, size: usize) {
        let Some(rate) = self.clusters.options.rate_max else {
            return;
        };
        let nanoseconds = (size as u128 * 1_000_000_000) / u128::from(rate.max(1));
        let cost = Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX));
        // The time that the fetch itself took counts, but a long idle time allows no burst.
        let earliest = self.now().since_start().saturating_sub(BURST_TIME);
        let throttled = &self.throttled_until;
        throttled.update(|it| it.max(Monotonic::from_start(earliest)).after(cost));
    }

    /// Takes a log start of the source, and returns how far the mirror may follow it.
    pub(super) fn follow_start(&self, partition: &mut Partition, start: i64) -> i64 {
        if partition.hold.observe(start, self.now()) {
            let (topic, minutes) = (&partition.source.key.0, HOLD_TIME.as_secs() / 60);
            self.clusters.io.warn(format!(
                "group offsets have waited for {minutes} minutes, so the mirror of {topic} deletes \
                 what its source has deleted; after a failover, a group can miss those records"
            ));
        }
        partition.hold.limit(start)
    }

    pub(super) fn charge(&self, node: NodeId, size: usize) -> Charge {
        let account = Rc::clone(self.accounts.borrow_mut().entry(node).or_default());
        account.update(|total| total + size);
        Charge { account, size }
    }

    pub(super) fn buffered(&self) -> usize {
        self.accounts.borrow().values().map(|it| it.get()).sum()
    }

    /// Returns the target's nodes for which no more may be fetched now.
    pub(super) fn full_nodes(&self) -> Vec<NodeId> {
        let share = match self.buffered() {
            ..BUFFERED_SIZE_MAX => WAITING_SIZE_MAX / self.node_count(Side::Target),
            _ => 0,
        };
        let accounts = self.accounts.borrow();
        let full = accounts.iter().filter(|(_, it)| it.get() >= share);
        full.map(|(&node, _)| node).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn place() -> Place {
        Place {
            key: ("t".into(), 0),
            id: TopicId::ZERO,
            leader: None,
        }
    }

    /// Returns a mirror of one partition, whose source ends at offset 10.
    pub(crate) fn entry() -> Entry {
        let status = TopicStatus {
            topic: "t".to_owned(),
            state: State::Mirroring,
            reason: None,
            partitions: 1,
            lag: None,
            is_compacted: false,
            is_awaited: true,
            has_aged: false,
            doubt: None,
            groups: Vec::new(),
        };
        let mut entry = Entry {
            status,
            partitions: Vec::new(),
            promoted: None,
        };
        entry.add(&place(), &place());
        entry.partitions[0].borrow_mut().source_bounds = Some(Bounds {
            start: 0,
            stable: 10,
            end: 10,
        });
        entry
    }

    #[test]
    fn a_refusal_of_the_next_records_lasts_although_each_comparison_passes() {
        let entry = entry();
        let mut partition = entry.partitions[0].borrow_mut();
        partition.set_stop(Some(Problem("refused".into()).into()));
        partition.confirm_without_records(5);
        assert!(partition.is_stopped());
        partition.confirm_without_records(10);
        assert!(!partition.is_stopped());
    }

    #[test]
    fn a_copy_that_stays_less_stable_than_its_source_is_not_healthy() {
        let entry = entry();
        let bounds = |stable, end| Bounds {
            start: 0,
            stable,
            end,
        };
        let is_healthy_after = |copy, source| {
            let mut partition = entry.partitions[0].borrow_mut();
            partition.cursor = Some(Cursor {
                start: 0,
                end: 20,
                needs_last: false,
            });
            partition.confirm();
            partition.set_copy_bounds(copy, Some(source));
            let is_caught_up = partition.is_caught_up();
            drop(partition);
            assert_eq!(entry.current_status().state.is_healthy(), is_caught_up);
            is_caught_up
        };
        assert!(is_healthy_after(bounds(4, 9), bounds(10, 10)));
        assert!(is_healthy_after(bounds(4, 10), bounds(4, 10)));
        assert!(!is_healthy_after(bounds(4, 11), bounds(11, 11)));
        assert!(!is_healthy_after(bounds(4, 12), bounds(20, 20)));
        assert!(is_healthy_after(bounds(13, 13), bounds(20, 20)));
    }

    #[test]
    fn a_promoted_topic_stays_compared_when_it_ages_but_not_when_it_differs() {
        let mut entry = entry();
        let mut end_after = |state, has_aged, end| {
            let status = TopicStatus {
                state,
                has_aged,
                ..entry.status.clone()
            };
            entry.set_comparison(status, Some((TopicId::ZERO, BTreeMap::from([(0, end)]))));
            entry.promoted.as_ref().map(|it| it.1[&0])
        };
        assert_eq!(end_after(State::Conflict, true, 5), None);
        assert_eq!(end_after(State::Promoted, false, 5), Some(5));
        assert_eq!(end_after(State::Unknown, false, 5), Some(5));
        assert_eq!(end_after(State::Conflict, true, 6), Some(5));
        assert_eq!(end_after(State::Conflict, false, 5), None);
    }

    #[test]
    fn a_batch_above_the_high_watermark_is_damage_only_the_second_time() {
        let entry = entry();
        let mut partition = entry.partitions[0].borrow_mut();
        assert_eq!(partition.suspect(11, 10), None);
        assert_eq!(partition.suspect(12, 11), None);
        assert!(partition.suspect(12, 11).is_some());
    }

    #[test]
    fn a_difference_holds_until_records_are_found_equal() {
        let entry = entry();
        let mut partition = entry.partitions[0].borrow_mut();
        let unread = Stop::from(Problem("no leader".into()));
        assert_eq!(partition.weigh(Err(unread.clone())), Err(unread));
        assert_eq!(partition.weigh(Ok(false)), Ok(()));
        let differs = Err(Stop::diverged("different records".into()));
        assert_eq!(partition.weigh(differs.clone().map(|()| true)), differs);
        assert_eq!(partition.weigh(Ok(false)), differs);
        assert_eq!(partition.weigh(Ok(true)), Ok(()));
        assert_eq!(partition.weigh(Ok(false)), Ok(()));
    }
}
