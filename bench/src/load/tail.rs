//! Tail consumers, which check the records and measure the latency from due time to delivery.
//!
//! One thread runs several consumers. Each has one long-polling fetch in flight per leader.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::Duration;

use types::{ErrorCode, Monotonic};

use super::audit::UNACKNOWLEDGED_WAIT;
use super::batching::FlowSchedule;
use super::checker::{Checker, Expected, Span};
use super::cluster::{self, Cluster, PartitionKey};
use super::dispatcher::LoopMode;
use super::fetch_session::FetchSession;
use super::meter::Meter;
use super::reader::Reader;
use super::sender::RunContext;
use super::subscriptions::Progress;
use super::template::BatchTemplate;
use crate::clock;
use crate::connection::{Connection, RESPONSE_TIMEOUT};
use crate::error::Error;
use crate::incidents::INCIDENTS;
use crate::poller::Poller;
use crate::tally::Volume;
use crate::topic::OffsetRange;
use crate::workload::{Acks, Role, Style, Workload};

/// The longest time that the thread sleeps.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The extra time that consumers get after the producers' deadline.
const GRACE: Duration = Duration::from_secs(1);

/// The partitions of one topic that a consumer reads.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    /// The consumer's number in [`Progress`].
    pub(crate) consumer: usize,
    pub(crate) topic: usize,
    pub(crate) ranges: Vec<OffsetRange>,
}

/// A consumer's connection to one leader.
#[derive(Debug)]
struct Fetcher {
    consumer: usize,
    topic: usize,
    reader: Reader,
}

/// The facts that consumers have about the records of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sources<'a> {
    pub(crate) mode: LoopMode,
    /// The schedule of each flow.
    pub(crate) schedules: &'a [FlowSchedule],
    pub(crate) template: &'a BatchTemplate,
}

/// The state of one consumer thread.
#[derive(Debug)]
pub(crate) struct Tail<'a> {
    context: RunContext<'a>,
    sources: Sources<'a>,
    expected: Expected<'a>,
    /// By consumer and partition.
    checkers: BTreeMap<(usize, i32), Checker>,
    cluster: Cluster,
    workload: &'a Workload,
    /// Receives the offsets to commit, if subscriptions are groups.
    commits: Option<Sender<Progress>>,
    /// The fetchers that have no request in flight because consumers are paused.
    paused: Vec<usize>,
    /// Set if a log has become shorter than a consumer's position.
    is_truncated: bool,
    fetchers: Vec<Option<Fetcher>>,
    /// Assignments that need a connection.
    pending: Vec<Assignment>,
    /// Set once the final end offsets are known, after all senders have finished.
    has_ends: bool,
    /// The time at which consumers stop waiting for records that were sent with acks=0.
    hopes_until: Option<Monotonic>,
    /// The time of the last fetch response.
    response_at: Monotonic,
    poller: Poller,
    meter: Meter,
}

impl<'a> Tail<'a> {
    /// Creates the thread's state. Consumers connect in [`Self::run`].
    pub(crate) fn new(
        context: RunContext<'a>,
        sources: Sources<'a>,
        cluster: &Cluster,
        (workload, commits): (&'a Workload, Option<Sender<Progress>>),
        (assignments, meter): (Vec<Assignment>, Meter),
    ) -> Result<Self, Error> {
        let mut checkers = BTreeMap::new();
        for it in &assignments {
            for range in &it.ranges {
                let checker = Checker::new(it.consumer, (it.topic, range.partition), range.start);
                checkers.insert((it.consumer, range.partition), checker);
            }
        }
        Ok(Self {
            context,
            sources,
            expected: Expected {
                stamps: context.stamps,
                template: sources.template.clone(),
                is_transactional: false,
            },
            checkers,
            cluster: cluster.clone(),
            workload,
            commits,
            paused: Vec::new(),
            is_truncated: false,
            fetchers: Vec::new(),
            pending: assignments,
            has_ends: false,
            hopes_until: None,
            response_at: context.start,
            poller: Poller::new()?,
            meter,
        })
    }

    /// Consumes until the final end offsets or the deadline. Returns the number of unread records,
    /// and what was read.
    ///
    /// A preset has no fixed deadline. It fails on the first error, or if records stay unread.
    pub(crate) fn run(mut self) -> Result<(u64, Vec<Checker>), Error> {
        if self.workload.from_beginning {
            // Records that arrive before the start are not measured.
            clock::sleep_until(self.context.start);
        }
        let mut ready = Vec::new();
        loop {
            let now = clock::now();
            self.meter.rotate(now);
            if self.context.control.is_stopped() {
                self.context.deadline.shorten(now);
            }
            let mut deadline = self.context.deadline.at.after(GRACE);
            if self.is_preset() {
                deadline = deadline.min(self.response_at.after(RESPONSE_TIMEOUT));
            }
            self.connect_pending()?;
            self.resume()?;
            if !self.has_ends && self.context.control.producing.load(Ordering::Acquire) == 0 {
                self.find_ends()?;
            }
            let is_done = self.pending.is_empty() && self.fetchers.iter().all(Option::is_none);
            if !is_done && now >= deadline && self.is_preset() {
                let control = self.context.control;
                let acked = control.acked.load(Ordering::Relaxed);
                let records = acked.saturating_sub(control.consumed.load(Ordering::Relaxed));
                return Err(Error::Unread { records });
            }
            if is_done || now >= deadline {
                break;
            }
            let until = self.meter.rotate_at().min(now.after(PAUSE_MAX));
            self.poller.wait(until, &mut ready)?;
            for &index in &ready {
                let Some(mut fetcher) = self.fetchers[index].take() else {
                    continue;
                };
                self.response_at = now;
                match self.read(index, &mut fetcher) {
                    Ok(()) if fetcher.reader.is_drained() => {}
                    Ok(()) => self.fetchers[index] = Some(fetcher),
                    Err(error) => self.disconnect(&fetcher, error)?,
                }
            }
        }
        if !self.has_ends {
            // A partition without a leader must not hide the unread records.
            self.end_at(&self.context.ledger.ends());
        }
        self.meter.finish();
        let ranges = self.fetchers.iter().flatten();
        let ranges = ranges.flat_map(|it| it.reader.remaining());
        let ranges = ranges.chain(
            self.pending
                .iter()
                .flat_map(|assignment| &assignment.ranges),
        );
        let unread = ranges.filter(|it| it.end < i64::MAX);
        let unread = unread.map(|it| (it.end - it.start).max(0).unsigned_abs());
        Ok((unread.sum(), self.checkers.into_values().collect()))
    }

    /// Handles a response and sends the next fetch.
    fn read(&mut self, index: usize, fetcher: &mut Fetcher) -> Result<(), Error> {
        let mut offsets = Vec::new();
        let before = self
            .commits
            .as_ref()
            .map(|_| fetcher.reader.remaining().to_vec());
        self.receive(fetcher)?;
        if let Some((commits, mut before)) = self.commits.as_ref().zip(before) {
            before.sort_unstable_by_key(|it| it.partition);
            for range in fetcher.reader.remaining() {
                let found = before.binary_search_by_key(&range.partition, |it| it.partition);
                if found.is_ok_and(|at| before[at].start != range.start) {
                    offsets.push((range.partition, range.start));
                }
            }
            // This fails only if the groups' thread has failed, which it reports itself.
            drop(commits.send(Progress {
                consumer: fetcher.consumer,
                offsets,
            }));
        }
        if fetcher.reader.is_drained() {
            return Ok(());
        }
        if self.is_paused() {
            self.paused.push(index);
            return Ok(());
        }
        fetcher.reader.send()
    }

    /// Reads a response, and checks and measures its records.
    fn receive(&mut self, fetcher: &mut Fetcher) -> Result<(), Error> {
        let RunContext {
            control,
            window,
            queues,
            ..
        } = self.context;
        let mut marked = Volume::default();
        let volume = fetcher.reader.receive(|at, batch| {
            let now = clock::now();
            let Some(checker) = self.checkers.get_mut(&(fetcher.consumer, at.partition)) else {
                return Ok(());
            };
            if self.workload.role == Role::Consumer {
                self.meter.rotate(now);
                marked.add(checker.marks.read(at, batch, clock::unix_time(), |age| {
                    let sent = Monotonic::from_start(now.since_start().saturating_sub(age));
                    queues.ready.add(1, sent, Duration::ZERO);
                    queues.consumed.add(1, now, age);
                    // An older record has also waited for this consumer to start.
                    if age < now.since(window.start) {
                        self.meter.record(age, 1);
                    }
                }));
            } else {
                checker.read(&mut self.expected, at.start, batch, |span| {
                    self.sources
                        .measure(span, &self.context, now, &mut self.meter);
                });
            }
            Ok(())
        })?;
        if marked.records > 0 && clock::now() >= window.start {
            self.meter.count(marked, clock::now());
        }
        let Reader {
            claimed_ends,
            session,
            ..
        } = &fetcher.reader;
        for &(partition, end) in claimed_ends {
            if let Some(checker) = self.checkers.get_mut(&(fetcher.consumer, partition)) {
                checker.claimed_end = checker.claimed_end.max(end);
            }
        }
        if session.as_ref().is_some_and(|it| !it.is_open()) {
            control.lacks_session.store(true, Ordering::Relaxed);
        }
        control
            .consumed
            .fetch_add(volume.records, Ordering::Relaxed);
        Ok(())
    }

    fn is_preset(&self) -> bool {
        self.context.preset.is_some()
    }

    fn is_paused(&self) -> bool {
        let control = self.context.control;
        control.is_paused.load(Ordering::Relaxed) && !control.is_stopped()
    }

    /// Sends the fetches that were held back while a backlog was built.
    fn resume(&mut self) -> Result<(), Error> {
        while !self.is_paused()
            && let Some(index) = self.paused.pop()
        {
            let Some(mut fetcher) = self.fetchers[index].take() else {
                continue;
            };
            match fetcher.reader.send() {
                Ok(()) => self.fetchers[index] = Some(fetcher),
                Err(error) => self.disconnect(&fetcher, error)?,
            }
        }
        Ok(())
    }

    fn disconnect(&mut self, fetcher: &Fetcher, error: Error) -> Result<(), Error> {
        if !matches!(error, Error::Stalled { .. }) {
            INCIDENTS.survived(&error);
        }
        match error {
            error if self.is_preset() => return Err(error),
            Error::Rejected { code, .. } if code == ErrorCode::OffsetOutOfRange.code() => {
                self.is_truncated = true;
            }
            // A partition may be idle for long, or its producers may be unable to write.
            Error::Stalled { .. } => {}
            error if cluster::is_retriable(&error) => {}
            error => return Err(error),
        }
        self.pending.push(Assignment {
            consumer: fetcher.consumer,
            topic: fetcher.topic,
            ranges: fetcher.reader.remaining().to_vec(),
        });
        Ok(())
    }

    /// Connects pending assignments to their leaders. Those that fail are retried on the next call.
    fn connect_pending(&mut self) -> Result<(), Error> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let topics = self.context.topics;
        let describe = |it: &mut Connection| self.cluster.topology(it, topics);
        let topology = match self.cluster.retry(Duration::ZERO, describe) {
            Ok(topology) => topology,
            Err(error) if self.is_preset() => return Err(error),
            Err(_) => return Ok(()),
        };
        self.cluster.add_brokers(&topology);
        if std::mem::take(&mut self.is_truncated)
            && let Ok(ends) = topology.ends(topics, self.cluster.timeout())
        {
            for assignment in &mut self.pending {
                for range in &mut assignment.ranges {
                    let end = ends.get(&(assignment.topic, range.partition));
                    range.start = end.map_or(range.start, |&end| range.start.min(end));
                }
            }
        }
        for assignment in std::mem::take(&mut self.pending) {
            let mut by_leader: BTreeMap<Option<i32>, Vec<OffsetRange>> = BTreeMap::new();
            for range in assignment.ranges {
                let leader = topology.leaders.get(&(assignment.topic, range.partition));
                by_leader.entry(leader.copied()).or_default().push(range);
            }
            for (leader, ranges) in by_leader {
                let assignment = Assignment {
                    consumer: assignment.consumer,
                    topic: assignment.topic,
                    ranges,
                };
                let address = leader.map(|leader| &topology.nodes[&leader]);
                match address.map(|address| self.connect(address, &assignment)) {
                    Some(Ok(())) => {}
                    Some(Err(error)) if self.is_preset() || !cluster::is_retriable(&error) => {
                        return Err(error);
                    }
                    _ => self.pending.push(assignment),
                }
            }
        }
        Ok(())
    }

    fn connect(&mut self, address: &str, assignment: &Assignment) -> Result<(), Error> {
        let connection = Connection::open_with_timeout(address, self.cluster.timeout())?;
        let topic = &self.context.topics[assignment.topic];
        let ranges = assignment.ranges.clone();
        let mut reader = Reader::new(connection, topic, self.workload.consumer, ranges);
        reader.session = (self.workload.style == Style::Java).then(FetchSession::default);
        if reader.is_drained() {
            return Ok(());
        }
        self.poller.add(reader.tcp(), self.fetchers.len())?;
        reader.send()?;
        self.fetchers.push(Some(Fetcher {
            consumer: assignment.consumer,
            topic: assignment.topic,
            reader,
        }));
        Ok(())
    }

    /// Finds the final end offsets.
    fn find_ends(&mut self) -> Result<(), Error> {
        // With acks=1, the latest offset is a high watermark that trails the acknowledgements.
        let mut ends = self.context.ledger.ends();
        // A preset writes no record that is not acknowledged.
        if !self.is_preset() {
            let latest = match self.cluster.ends(self.context.topics, Duration::ZERO) {
                Ok(latest) => latest,
                Err(error) if cluster::is_retriable(&error) => return Ok(()),
                Err(error) => return Err(error),
            };
            if self.context.acks == Acks::None && self.may_grow(&latest) {
                return Ok(());
            }
            for (key, offset) in latest {
                let end = ends.entry(key).or_default();
                *end = offset.max(*end);
            }
        }
        self.end_at(&ends);
        Ok(())
    }

    /// Returns whether records that were sent with acks=0 may still become visible.
    fn may_grow(&mut self, latest: &BTreeMap<PartitionKey, i64>) -> bool {
        let now = clock::now();
        let until = *self
            .hopes_until
            .get_or_insert_with(|| now.after(UNACKNOWLEDGED_WAIT));
        let is_short =
            self.context.ledger.added(latest) < self.context.control.acked.load(Ordering::Relaxed);
        // Offsets do not tell the run's records from those of other producers.
        now < until && (is_short || self.checkers.values().any(Checker::has_foreign_records))
    }

    /// Sets the final end offsets, and drops the fetchers that have already reached them.
    fn end_at(&mut self, ends: &BTreeMap<PartitionKey, i64>) {
        for slot in &mut self.fetchers {
            let Some(fetcher) = slot else { continue };
            fetcher
                .reader
                .end_at(|it| ends.get(&(fetcher.topic, it)).copied());
            if fetcher.reader.is_drained() {
                *slot = None;
            }
        }
        for assignment in &mut self.pending {
            for range in &mut assignment.ranges {
                let end = ends.get(&(assignment.topic, range.partition));
                range.end = end.copied().unwrap_or(range.end);
            }
        }
        self.has_ends = true;
    }
}

impl Sources<'_> {
    /// Records the end-to-end latencies of records that arrived at `now`.
    fn measure(&self, span: &Span, context: &RunContext<'_>, now: Monotonic, meter: &mut Meter) {
        let start = context.window.start;
        let consumed = &context.queues.consumed;
        let volume = Volume {
            batches: 1,
            records: span.records.end - span.records.start,
            bytes: 0,
            payload_bytes: 0,
        };
        match (&self.mode, span.stamp.id, span.stamp.time) {
            (LoopMode::Open(batching), Some(id), _) => {
                let due = |record| batching.due(&self.schedules[id.flow], id.batch, record);
                consumed.add(volume.records, now, now.since(due(span.records.end - 1)));
                if due(0) >= start {
                    meter.count(volume, now);
                    for record in span.records.clone() {
                        meter.record(now.since(due(record)), 1);
                    }
                } else {
                    meter.count_warm_up(1, volume, now);
                }
            }
            (LoopMode::Closed(_), _, Some(sent)) => {
                consumed.add(volume.records, now, now.since(sent));
                if now >= start {
                    meter.count(volume, now);
                    meter.record(now.since(sent), volume.records);
                }
            }
            _ => {}
        }
    }
}
