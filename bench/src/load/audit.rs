//! The check after a run. It reads the records that no consumer has read, and judges all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{ErrorCode, Monotonic};
use wire::messages::list_offsets;

use super::checker::{Checker, Circumstances, Expected, FlowLog};
use super::cluster::{self, Cluster, PartitionKey};
use super::ledger::{Balance, Ledger};
use super::reader::Reader;
use super::stamp::{Layout, Stamps};
use super::template::BatchTemplate;
use crate::connection::Connection;
use crate::error::Error;
use crate::topic::{OffsetRange, Topic};
use crate::topic_configs::{Expiry, TopicConfigs};
use crate::verification::Verification;
use crate::workload::Consumer;
use crate::{clock, interrupt, threads};

/// The time limit for finding every partition's leader, and for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Reading fails after this long without a record. A follower that has stopped can hold back the
/// high watermark for 1.5 times `replica.lag.time.max.ms`.
const STALL_MAX: Duration = Duration::from_secs(50);

/// The time to wait for records that were sent with acks=0.
pub(super) const UNACKNOWLEDGED_WAIT: Duration = Duration::from_secs(2);

/// The time for reading after a signal.
const INTERRUPTED_TIMEOUT: Duration = Duration::from_secs(1);

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The number of requests for a topic's configs, which a busy or starting broker may fail.
const DESCRIBE_ATTEMPTS: usize = 3;

/// The consumer number of the checkers that read a partition for the second time.
const REREADER: usize = usize::MAX;

type Offsets = BTreeMap<PartitionKey, i64>;

/// The facts about a run that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Audit<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) topics: &'a [Topic],
    pub(super) stamps: &'a Stamps,
    pub(super) template: &'a BatchTemplate,
    pub(super) ledger: &'a Ledger,
    pub(super) sent_as: SentAs,
    /// Unset with `--no-read-back`.
    pub(super) reads_back: bool,
    /// A time before the first record was sent.
    pub(super) start: Monotonic,
    /// Set if other runs of this process may write to its temporary topics.
    pub(super) shares_topics: bool,
}

/// The promise that the broker made for the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SentAs {
    Unacknowledged,
    Acknowledged,
    Committed,
}

impl Audit<'_> {
    /// Completes and judges the checkers. `logs` has one entry per flow. The balance is absent if
    /// the ends of the logs are unknown.
    pub(super) fn run(
        &self,
        logs: &[FlowLog],
        mut checkers: Vec<Checker>,
    ) -> (Verification, Option<Balance>) {
        let (ends, read) = match self.ends() {
            Ok(ends) if self.reads_back => {
                let added = self.add_rereaders(&mut checkers);
                let mut read = self.read_back(&mut checkers, &ends, STALL_MAX).and(added);
                if read.is_ok() && self.sent_as == SentAs::Unacknowledged {
                    // Nothing says when these records are visible, and they need not arrive at all.
                    let hoped = self.ends_if_all_stored(logs);
                    match self.read_back(&mut checkers, &hoped, UNACKNOWLEDGED_WAIT) {
                        Err(error) if !is_transient(&error) => read = Err(error),
                        _ => {}
                    }
                }
                (Some(ends), read)
            }
            Ok(ends) => (Some(ends), Ok(())),
            Err(error) => (None, if self.reads_back { Err(error) } else { Ok(()) }),
        };
        let mut verification = self.judge(logs, &checkers, ends.as_ref());
        verification.retries = checkers.iter().map(|it| it.retries).sum();
        // Offsets also show the loss of records that a consumer had read before.
        let balance = ends.and_then(|it| self.ledger.balance(&it));
        let overwritten = balance.or_else(|| self.ledger.balance(&self.ledger.ends()));
        verification.lost = verification.lost.max(overwritten.map_or(0, |it| it.lost));
        if !self.reads_back && verification.checked == 0 {
            // Nobody has waited for the records that were sent with acks=0 to become visible.
            verification.unchecked += std::mem::take(&mut verification.dropped);
        }
        let gone = verification.removed + verification.dropped;
        match read {
            // The signal fails the command, and explains what was not read.
            _ if interrupt::is_set() => verification.error = None,
            // Released versions needed no permission to read, and their exit code must stay.
            Err(error) if is_rejected(&error, ErrorCode::TopicAuthorizationFailed) => {
                perf::log!("riverrun-bench: the records are not checked: {error}");
            }
            // Only the end offsets show that the records which consumers have read are still there.
            Err(error) => {
                let line = error.line();
                verification.error = Some(format!("{line} (--no-read-back skips the check)"));
            }
            _ if self.reads_back && verification.checked == 0 && gone > 0 => {
                verification.error = Some("no record of the run is left to check".to_owned());
            }
            _ => {}
        }
        (verification, balance)
    }

    /// With acks=0, waits while the logs lack records and still grow. Returns the time of their last
    /// growth, if there was any, because a broker may accept requests faster than it stores them.
    pub(super) fn wait_until_stored(&self, logs: &[FlowLog]) -> Option<Monotonic> {
        if self.sent_as != SentAs::Unacknowledged {
            return None;
        }
        let hoped = self.ends_if_all_stored(logs);
        let count_missing = || {
            let ends = self.cluster.ends(self.topics, time_limit()).ok()?;
            let short = |(key, &end): (_, &i64)| Some(end.abs_diff(end.min(*ends.get(key)?)));
            hoped.iter().filter_map(short).reduce(u64::saturating_add)
        };
        let mut missing = count_missing()?;
        let began = clock::now();
        let mut grown_at = None;
        while missing > 0
            && !interrupt::is_set()
            && clock::now().since(grown_at.unwrap_or(began)) < UNACKNOWLEDGED_WAIT
        {
            // Short pauses at first keep the error small for a broker that is nearly done.
            clock::sleep(clock::now().since(began).min(RETRY_INTERVAL));
            if let Some(left) = count_missing().filter(|&it| it < missing) {
                missing = left;
                grown_at = Some(clock::now());
            }
        }
        grown_at
    }

    /// Judges what consumers have read of the records of other processes.
    pub(super) fn judge_marks(&self, checkers: &[Checker]) -> Verification {
        let ends = self.cluster.ends(self.topics, time_limit());
        let mut configs = BTreeMap::new();
        let mut partitions: BTreeMap<PartitionKey, Verification> = BTreeMap::new();
        for it in checkers {
            let topic = it.partition.0;
            let configs = configs
                .entry(topic)
                .or_insert_with(|| self.configs(&self.topics[topic]));
            // The records may have any age.
            let gaps = configs.gaps(clock::unix_time());
            let mut verdict = it.marks.judge(gaps, configs.timestamp_type());
            match &ends {
                Ok(ends) if is_beyond(it, ends) => {
                    let end = ends.get(&it.partition).copied().unwrap_or_default();
                    verdict.error = Some(describe_beyond(it, end));
                }
                Err(error) if !interrupt::is_set() => verdict.error = Some(error.line()),
                _ => {}
            }
            partitions
                .entry(it.partition)
                .or_default()
                .keep_highest(&verdict);
        }
        Verification::sum(partitions.values())
    }

    /// Adds a checker for each partition whose log start offset has passed records that consumers
    /// have read. What the log has kept shows whether retention was due.
    fn add_rereaders(&self, checkers: &mut Vec<Checker>) -> Result<(), Error> {
        if checkers.iter().all(|it| it.kept_bytes == 0) {
            return Ok(());
        }
        let starts = self
            .cluster
            .offsets(self.topics, list_offsets::EARLIEST, time_limit())?;
        for (key, before) in self.ledger.starts() {
            if starts.get(&key).is_some_and(|&it| it > before) {
                checkers.push(Checker::new(REREADER, key, before));
            }
        }
        Ok(())
    }

    /// Finds the end of each log. With acks=1, the latest offset is a high watermark that trails the
    /// acknowledgements, and only a fetch shows whether the leader has the records beyond it.
    fn ends(&self) -> Result<Offsets, Error> {
        let limit = time_limit();
        let mut ends = self.cluster.ends(self.topics, limit)?;
        for (key, acked) in self.ledger.ends() {
            let end = ends.entry(key).or_insert(acked);
            if *end >= acked {
                continue;
            }
            let range = OffsetRange {
                partition: key.1,
                start: acked,
                end: i64::MAX,
            };
            let fetched = self.cluster.retry(limit, |connection| {
                let topology = self.cluster.topology(connection, self.topics)?;
                let leader = topology.leaders.get(&key).ok_or(Error::Disconnected)?;
                let connection = open(&topology.nodes[leader])?;
                let mut reader = self.reader(connection, key.0, vec![range], 0);
                reader.fetch(|_, _| Ok(()))
            });
            match fetched {
                Err(error) if is_rejected(&error, ErrorCode::OffsetOutOfRange) => {}
                Err(error) => return Err(error),
                Ok(_) => *end = acked,
            }
        }
        Ok(ends)
    }

    fn ends_if_all_stored(&self, logs: &[FlowLog]) -> Offsets {
        let mut ends: Offsets = self.ledger.starts().collect();
        for (stream, log) in self.stamps.streams.iter().zip(logs) {
            let end = ends.entry(stream.partition).or_default();
            *end = end.saturating_add_unsigned(log.acked.count());
        }
        ends
    }

    fn reader(
        &self,
        connection: Connection,
        topic: usize,
        ranges: Vec<OffsetRange>,
        wait_ms: u16,
    ) -> Reader {
        let settings = Consumer {
            wait_ms,
            ..Consumer::default()
        };
        let mut reader = Reader::new(connection, &self.topics[topic], settings, ranges);
        reader.reads_committed = self.sent_as == SentAs::Committed;
        reader
    }

    fn read_back(
        &self,
        checkers: &mut [Checker],
        ends: &Offsets,
        stall_max: Duration,
    ) -> Result<(), Error> {
        let behind = checkers.iter_mut().filter(|it| is_behind(it, ends));
        let mut behind: Vec<_> = behind.collect();
        let per_thread = behind.len().div_ceil(threads::cores()).max(1);
        let read = |checkers: &mut [&mut Checker]| self.read_to_ends(checkers, ends, stall_max);
        threads::run(behind.chunks_mut(per_thread), read, || Ok(())).map(drop)
    }

    /// Reads on through changes of leader and the advance of retention.
    fn read_to_ends(
        &self,
        checkers: &mut [&mut Checker],
        ends: &Offsets,
        stall_max: Duration,
    ) -> Result<(), Error> {
        let mut expected = self.expected();
        let positions = |all: &[&mut Checker]| all.iter().map(|it| it.next).collect::<Vec<_>>();
        let (began, mut progress_at) = (clock::now(), clock::now());
        loop {
            let before = positions(checkers);
            let failure = match self.read_round(checkers, ends, &mut expected, began) {
                Err(error) if !is_transient(&error) => return Err(error),
                read => read.err(),
            };
            checkers[0].retries += u64::from(failure.is_some());
            let Some(behind) = checkers.iter().find(|it| is_behind(it, ends)) else {
                return Ok(());
            };
            let stalled = Error::Stalled {
                partition: behind.partition.1,
                offset: behind.next,
                seconds: stall_max.as_secs(),
            };
            let error = failure.unwrap_or(stalled);
            check_interrupt(began)?;
            if positions(checkers) != before {
                progress_at = clock::now();
            } else if clock::now().since(progress_at) > stall_max {
                return Err(error);
            } else {
                clock::sleep(RETRY_INTERVAL);
            }
        }
    }

    /// Reads from each leader for as long as it returns records.
    fn read_round(
        &self,
        checkers: &mut [&mut Checker],
        ends: &Offsets,
        expected: &mut Expected<'_>,
        began: Monotonic,
    ) -> Result<(), Error> {
        let describe = |it: &mut Connection| self.cluster.topology(it, self.topics);
        let topology = self.cluster.retry(Duration::ZERO, describe)?;
        let mut groups: BTreeMap<_, BTreeMap<i32, &mut Checker>> = BTreeMap::new();
        for it in checkers.iter_mut().filter(|it| is_behind(it, ends)) {
            if let Some(leader) = topology.leaders.get(&it.partition) {
                let group = groups.entry((leader, it.partition.0, it.consumer));
                group.or_default().insert(it.partition.1, it);
            }
        }
        for ((leader, topic, _), mut group) in groups {
            let mut connection = open(&topology.nodes[leader])?;
            let partitions: Vec<_> = group.keys().copied().collect();
            let starts =
                self.topics[topic].offsets(&mut connection, &partitions, list_offsets::EARLIEST)?;
            for (partition, start) in starts {
                if let Some(checker) = group.get_mut(&partition) {
                    checker.expire_before(start);
                }
            }
            let ranges = group.values().map(|it| OffsetRange {
                partition: it.partition.1,
                start: it.next,
                end: ends[&it.partition],
            });
            let wait_ms = Consumer::default().wait_ms;
            let latest =
                self.topics[topic].offsets(&mut connection, &partitions, list_offsets::LATEST)?;
            let mut reader = self.reader(connection, topic, ranges.collect(), wait_ms);
            reader.expect_watermarks(latest);
            while !reader.is_drained() {
                check_interrupt(began)?;
                let before = reader
                    .remaining()
                    .iter()
                    .map(|it| i128::from(it.start))
                    .sum::<i128>();
                reader.fetch(|at, batch| {
                    if let Some(checker) = group.get_mut(&at.partition) {
                        checker.read(expected, at.start, batch, |_| {});
                    }
                    Ok(())
                })?;
                for (partition, end) in &reader.claimed_ends {
                    if let Some(checker) = group.get_mut(partition) {
                        checker.claimed_end = checker.claimed_end.max(*end);
                    }
                }
                // The reader also moves past aborted batches, which no checker sees.
                let left = reader.remaining().iter();
                let left: BTreeMap<_, _> = left.map(|it| (it.partition, it.start)).collect();
                for (partition, checker) in &mut group {
                    let end = &ends[&checker.partition];
                    checker.next = checker.next.max(*left.get(partition).unwrap_or(end));
                }
                if left.values().map(|&it| i128::from(it)).sum::<i128>() == before {
                    break;
                }
            }
        }
        Ok(())
    }

    fn judge(
        &self,
        logs: &[FlowLog],
        checkers: &[Checker],
        ends: Option<&Offsets>,
    ) -> Verification {
        let mut writers: BTreeMap<PartitionKey, Vec<_>> = BTreeMap::new();
        for (flow, (stream, log)) in self.stamps.streams.iter().zip(logs).enumerate() {
            writers
                .entry(stream.partition)
                .or_default()
                .push((flow, log));
        }
        let expected = self.expected();
        // Other programs may have written more since, and so caused retention or compaction.
        let is_past_end = |it: &Checker| ends.is_some_and(|ends| is_beyond(it, ends));
        let needs_latest = checkers.iter().any(|it| it.has_holes() || is_past_end(it));
        let latest = needs_latest.then(|| self.cluster.ends(self.topics, time_limit()));
        let latest = latest.and_then(Result::ok).unwrap_or_default();
        let mut configs = BTreeMap::new();
        let mut partitions: BTreeMap<PartitionKey, Verification> = BTreeMap::new();
        for checker in checkers {
            let (key, topic) = (checker.partition, &self.topics[checker.partition.0]);
            let mut facts = Circumstances {
                end: ends.and_then(|it| it.get(&key)).map_or(i64::MAX, |it| *it),
                may_have_more: latest.get(&key).is_none_or(|&it| it > checker.next),
                is_acks_0: self.sent_as == SentAs::Unacknowledged,
                may_have_lookalikes: self.stamps.layout == Layout::Empty && !topic.is_temporary,
                is_exclusive: topic.is_temporary && !self.shares_topics,
                ..Circumstances::default()
            };
            if checker.has_holes() || checker.has_append_times() {
                let configs: &TopicConfigs =
                    configs.entry(key.0).or_insert_with(|| self.configs(topic));
                facts.timestamp_type = configs.timestamp_type();
                let unsent_at = self.ledger.unsent_at(key, checker.kept_start);
                facts.retention = configs.retention(Expiry {
                    age: self.age(unsent_at.unwrap_or(self.start)),
                    kept_bytes: checker.kept_bytes,
                    is_read_to_end: !facts.may_have_more,
                });
                if self.template.is_keyed() {
                    facts.compaction = configs.compaction(self.age(self.start));
                }
            }
            let logs = writers.get(&key).map_or(&[][..], Vec::as_slice);
            let mut verdict = checker.judge(&expected, logs, facts);
            if is_past_end(checker) && is_beyond(checker, &latest) {
                verdict.error = Some(describe_beyond(checker, facts.end));
            }
            if checker.consumer == REREADER {
                // This counts only the records that were removed before a consumer read them.
                verdict.removed = 0;
            }
            partitions.entry(key).or_default().keep_highest(&verdict);
        }
        Verification::sum(partitions.values())
    }

    fn expected(&self) -> Expected<'_> {
        Expected {
            stamps: self.stamps,
            template: self.template.clone(),
            is_transactional: self.sent_as == SentAs::Committed,
        }
    }

    fn configs(&self, topic: &Topic) -> TopicConfigs {
        let connections = (0..DESCRIBE_ATTEMPTS).filter_map(|_| self.cluster.connect().ok());
        let mut configs = connections.map(|mut it| TopicConfigs::fetch(&mut it, &topic.name));
        configs.find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// Returns the age that a record has according to its timestamp.
    fn age(&self, sent_at: Monotonic) -> Duration {
        match self.stamps.timestamp {
            Some(timestamp) => Duration::from_millis(clock::wall().0.abs_diff(timestamp.0)),
            None => clock::now().since(sent_at),
        }
    }
}

fn time_limit() -> Duration {
    if interrupt::is_set() {
        Duration::ZERO
    } else {
        REQUEST_TIMEOUT
    }
}

fn open(address: &str) -> Result<Connection, Error> {
    let mut connection = Connection::open_with_timeout(address, REQUEST_TIMEOUT)?;
    connection.is_measured = false;
    Ok(connection)
}

fn is_behind(checker: &Checker, ends: &Offsets) -> bool {
    let end = ends.get(&checker.partition);
    end.is_some_and(|&end| checker.next < end)
}

fn is_beyond(checker: &Checker, ends: &Offsets) -> bool {
    ends.get(&checker.partition)
        .is_none_or(|&end| checker.claimed_end > end)
}

fn describe_beyond(checker: &Checker, end: i64) -> String {
    format!(
        "a Fetch response for partition {} names offset {}, but the log ends at {end}",
        checker.partition.1, checker.claimed_end
    )
}

/// Returns whether a change of leader, retention or a trailing high watermark can cause the error.
fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Stalled { .. })
        || is_rejected(error, ErrorCode::OffsetOutOfRange)
        || cluster::is_retriable(error)
}

fn is_rejected(error: &Error, wanted: ErrorCode) -> bool {
    matches!(error, Error::Rejected { code, .. } if *code == wanted.code())
}

fn check_interrupt(began: Monotonic) -> Result<(), Error> {
    if clock::now().since(began) < INTERRUPTED_TIMEOUT {
        return Ok(());
    }
    interrupt::check()
}
