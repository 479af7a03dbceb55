//! Accounts for every acknowledgement, to find outages and lost or duplicated records.
//!
//! Each acknowledgement names a range of offsets. In a correct log, the ranges cover the offsets
//! that the run added exactly once:
//!
//! ```text
//! an offset acknowledged twice, or beyond the log end   an acknowledged record was lost
//! an offset that was never acknowledged                 a batch was stored again when it was resent
//! ```
//!
//! Adjacent ranges are merged, so their memory grows only with the number of faults.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use types::Monotonic;

use super::cluster::PartitionKey;

/// The time between two samples of a partition is this, plus a share of the run so far. An hour
/// takes about 230 samples.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(100);
const SAMPLE_DIVISOR: u32 = 32;

/// The ledgers of all partitions of a run, shared by the sender threads.
#[derive(Debug)]
pub(crate) struct Ledger(BTreeMap<PartitionKey, Mutex<Partition>>);

#[derive(Debug, Default)]
struct Partition {
    /// The log end offset before the run.
    start: i64,
    /// The start and end of each range of acknowledged offsets. No two ranges touch.
    ranges: BTreeMap<i64, i64>,
    /// The number of acknowledged records whose response had an offset.
    placed: u64,
    /// The number of those whose response had none.
    unplaced: u64,
    /// The current leader, and the offset of its first acknowledgement.
    leader: Option<(i32, i64)>,
    leader_changes: u64,
    acked_at: Option<Monotonic>,
    /// The length and start of the longest wait for an acknowledgement.
    longest: Option<(Duration, Monotonic)>,
    /// The offsets of some batches, and the times since which they were ready to send.
    samples: Vec<(i64, Monotonic)>,
}

/// The acknowledgement of one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) node: i32,
    /// Negative if the broker did not say.
    pub(crate) offset: i64,
    pub(crate) records: u64,
}

/// The difference between the acknowledgements and the logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Balance {
    pub(crate) lost: u64,
    /// Records in the logs that no acknowledgement accounts for.
    pub(crate) surplus: u64,
}

impl Ledger {
    /// Creates a ledger from the log end offsets before the run.
    pub(crate) fn new(starts: &BTreeMap<PartitionKey, i64>) -> Self {
        let partition = |(&key, &start)| {
            (
                key,
                Mutex::new(Partition {
                    start,
                    ..Partition::default()
                }),
            )
        };
        Self(starts.iter().map(partition).collect())
    }

    /// Enters the acknowledgement of a batch that has been ready to send since `since`.
    pub(crate) fn acknowledge(
        &self,
        key: PartitionKey,
        ack: Ack,
        since: Monotonic,
        now: Monotonic,
    ) {
        let Some(mut it) = self.0.get(&key).map(lock) else {
            return;
        };
        it.wait(since, now);
        it.acked_at = it.acked_at.max(Some(now));
        it.follow_leader(ack);
        if ack.offset < 0 {
            it.unplaced += ack.records;
            return;
        }
        it.placed += ack.records;
        it.sample(ack.offset, since);
        let (mut start, mut end) = (ack.offset, ack.offset.saturating_add_unsigned(ack.records));
        if let Some(mut last) = it.ranges.last_entry().filter(|it| *it.get() == start) {
            last.insert(end);
            return;
        }
        while let Some((&other_start, &other_end)) = it.ranges.range(..=end).next_back()
            && other_end >= start
        {
            it.ranges.remove(&other_start);
            (start, end) = (start.min(other_start), end.max(other_end));
        }
        it.ranges.insert(start, end);
    }

    /// Returns the number of offsets by which the logs have grown, if they have these ends.
    pub(crate) fn added(&self, ends: &BTreeMap<PartitionKey, i64>) -> u64 {
        let added = self
            .starts()
            .filter_map(|(key, start)| Some(ends.get(&key)?.abs_diff(start)));
        added.fold(0, u64::saturating_add)
    }

    /// Enters the wait of a batch that was never acknowledged.
    pub(crate) fn abandon(&self, key: PartitionKey, since: Monotonic, now: Monotonic) {
        if let Some(mut it) = self.0.get(&key).map(lock) {
            it.wait(since, now);
        }
    }

    /// Returns the length and start of the longest time in which a partition had a batch waiting
    /// and acknowledged nothing.
    pub(crate) fn longest_wait(&self) -> Option<(Duration, Monotonic)> {
        self.0.values().filter_map(|it| lock(it).longest).max()
    }

    /// Returns the log end offsets before the run.
    pub(crate) fn starts(&self) -> impl Iterator<Item = (PartitionKey, i64)> {
        self.0.iter().map(|(&key, it)| (key, lock(it).start))
    }

    /// Returns the offset after each partition's last acknowledged record.
    pub(crate) fn ends(&self) -> BTreeMap<PartitionKey, i64> {
        let end = |it: &Partition| it.ranges.last_key_value().map_or(it.start, |(_, &end)| end);
        let partitions = self.0.iter();
        partitions.map(|(&key, it)| (key, end(&lock(it)))).collect()
    }

    /// Returns the latest known time at which a batch below `offset` had not been sent yet.
    pub(super) fn unsent_at(&self, key: PartitionKey, offset: i64) -> Option<Monotonic> {
        let partition = lock(self.0.get(&key)?);
        // The batches of the warm-up are entered with the time of its end.
        let samples = partition.samples.iter().skip(1);
        samples.filter(|it| it.0 < offset).map(|it| it.1).max()
    }

    pub(crate) fn leader_changes(&self) -> u64 {
        self.0.values().map(|it| lock(it).leader_changes).sum()
    }

    /// Compares the acknowledgements with the log end offsets after the run. Returns `None` if one
    /// of these is missing.
    pub(crate) fn balance(&self, ends: &BTreeMap<PartitionKey, i64>) -> Option<Balance> {
        let mut balance = Balance::default();
        for (key, it) in &self.0 {
            let (it, end) = (lock(it), *ends.get(key)?);
            let length = |from: i64, to: i64| to.saturating_sub(from).max(0).unsigned_abs();
            let kept = it
                .ranges
                .iter()
                .map(|(&from, &to)| length(from, to.min(end)));
            let kept: u64 = kept.sum();
            balance.lost += it.placed - kept;
            balance.surplus += length(it.start, end).saturating_sub(kept + it.unplaced);
        }
        Some(balance)
    }
}

impl Partition {
    fn sample(&mut self, offset: i64, since: Monotonic) {
        let is_due = self.samples.last().is_none_or(|last| {
            let share = last.1.since(self.samples[0].1) / SAMPLE_DIVISOR;
            since >= last.1.after(SAMPLE_INTERVAL_MIN + share)
        });
        if is_due {
            self.samples.push((offset, since));
        }
    }

    fn follow_leader(&mut self, ack: Ack) {
        match self.leader {
            Some((node, _)) if node == ack.node => {}
            // A thread may enter a response of the previous leader after another thread has entered
            // one of the new leader.
            Some((_, first)) if (0..first).contains(&ack.offset) => {
                self.leader_changes = self.leader_changes.max(1);
            }
            previous => {
                self.leader_changes += u64::from(previous.is_some());
                self.leader = Some((ack.node, ack.offset));
            }
        }
    }

    fn wait(&mut self, since: Monotonic, now: Monotonic) {
        let since = self.acked_at.map_or(since, |at| at.max(since));
        self.longest = self.longest.max(Some((now.since(since), since)));
    }
}

fn lock(partition: &Mutex<Partition>) -> MutexGuard<'_, Partition> {
    partition
        .lock()
        .expect("no thread panics while it holds a ledger")
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: PartitionKey = (0, 0);

    fn at(millis: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_millis(millis))
    }

    /// Returns the lost and surplus records after batches of ten were acknowledged at `offsets`.
    fn balance(offsets: &[i64], end: i64) -> (u64, u64) {
        let ledger = Ledger::new(&BTreeMap::from([(KEY, 100)]));
        for &offset in offsets {
            ledger.acknowledge(
                KEY,
                Ack {
                    node: 1,
                    offset,
                    records: 10,
                },
                at(0),
                at(1),
            );
        }
        let balance = ledger.balance(&BTreeMap::from([(KEY, end)])).unwrap();
        (balance.lost, balance.surplus)
    }

    #[test]
    fn lost_and_duplicated_records_do_not_cancel_out() {
        assert_eq!(balance(&[120, 100, 110], 130), (0, 0));
        assert_eq!(balance(&[100, -1, 120], 130), (0, 0));
        assert_eq!(balance(&[100, 120], 130), (0, 10));
        assert_eq!(balance(&[100, 110, 120], 115), (15, 0));
        assert_eq!(balance(&[100, 110, 110, 130], 140), (10, 10));
    }

    #[test]
    fn a_late_response_of_the_previous_leader_is_no_further_change() {
        let ledger = Ledger::new(&BTreeMap::from([(KEY, 0)]));
        for (node, offset) in [(1, 0), (2, 2), (1, 1), (2, 3)] {
            let ack = Ack {
                node,
                offset,
                records: 1,
            };
            ledger.acknowledge(KEY, ack, at(0), at(1));
        }
        assert_eq!(ledger.leader_changes(), 1);
    }

    #[test]
    fn an_idle_partition_has_no_outage() {
        let ledger = Ledger::new(&BTreeMap::from([(KEY, 0)]));
        for (node, since, now) in [(1, 0, 1), (1, 5000, 5010), (2, 5005, 5310), (2, 5006, 5311)] {
            ledger.acknowledge(
                KEY,
                Ack {
                    node,
                    offset: -1,
                    records: 1,
                },
                at(since),
                at(now),
            );
        }
        assert_eq!(
            ledger.longest_wait(),
            Some((Duration::from_millis(300), at(5010)))
        );
        assert_eq!(ledger.leader_changes(), 1);
    }

    #[test]
    fn the_age_of_an_offset_is_that_of_the_last_sample_before_it() {
        let ledger = Ledger::new(&BTreeMap::from([(KEY, 0)]));
        for (offset, since) in [(0, 0), (1, 1000), (2, 1001), (3, 9000)] {
            let ack = Ack {
                node: 1,
                offset,
                records: 1,
            };
            ledger.acknowledge(KEY, ack, at(since), at(since + 1));
        }
        let times = [1, 3, 4].map(|it| ledger.unsent_at(KEY, it));
        assert_eq!(times, [None, Some(at(1000)), Some(at(9000))]);
    }
}
