//! Reads the partitions that the arguments select, or those that a consumer group assigns.
//!
//! In a group, only printed records are committed. Each record is flushed to standard output before
//! the next one is requested, because the consumer may commit it from then on. While the output is
//! blocked, a second thread keeps the membership.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::Duration;

use client::admin::{OffsetQuery, PartitionKey};
use client::blocking::{Admin, Cluster, Consumer, GroupConsumer, Peer};
use client::consumer::{ConsumedRecord, ConsumerOptions, OutOfRange, Reset, Start};
use client::group::MemberOptions;
use types::{CollectMap, Offset, OffsetRange};
use wire::api::ApiKey;

use super::args::Consume;
use super::bounds::Bounds;
use super::keeper::Kept;
use super::plan::Plan;
use super::position::Position;
use super::printer::{IDLE_WAIT, Printer};
use super::share;
use super::topics::selected_topics;
use crate::connect::{connect, partitions_of, reach_topics, with_fault_details};
use crate::failure::{Failure, print_stderr};
use crate::group::lost_records;
use crate::interrupt::Interrupt;
use crate::offsets::{all_log_ends, offsets, offsets_error};
use crate::output::{Stdout, counted};
use crate::progress::{Progress, Unit};

/// The offset range of each partition, by topic.
type Logs<'a> = BTreeMap<&'a str, BTreeMap<i32, OffsetRange>>;

pub(crate) fn run(mut args: Consume) -> Result<(), Failure> {
    let bounds = Bounds::combine(&args.offset)?;
    if bounds.end.is_some() && args.group.is_some() {
        return Err("with --group, --offset cannot have an end; use --exit or --count".into());
    }
    args.exit |= bounds.end.is_some();
    let interrupt = Interrupt::listen()?;
    let stdout = Stdout::open()?;
    let mut cluster = connect(&args.bootstrap)?;
    args.topics = selected_topics(&args, &mut cluster)?;
    let args = &args;
    let logs = find_logs(args, &mut cluster)?;
    if let Some(group) = &args.group {
        let mut consumer = join((args, group), bounds.start(), cluster, &logs)?;
        let now = consumer.cluster().now();
        let reader = GroupReader {
            args,
            printer: Printer::new(args, stdout, Progress::silent(now), now),
            logs,
            finished: BTreeSet::new(),
        };
        return reader.run(consumer, &interrupt);
    }
    if let Some(group) = &args.share_group {
        warn_of_deleted_jobs(&mut cluster, group, &logs);
        return share::run((args, group), cluster, stdout, &interrupt);
    }
    let mut plans = BTreeMap::new();
    let timed = timed_stops(&mut cluster, &logs, bounds.end)?;
    for (&topic, logs) in &logs {
        let stop = |(&partition, &log): (&i32, &OffsetRange)| match bounds.end?.within(log) {
            Start::Beginning => Some((partition, log.start)),
            Start::At(offset) => Some((partition, offset)),
            Start::Since(_) => Some((partition, *timed.get(&(topic.to_owned(), partition))?)),
            Start::End => None,
        };
        let stops = logs.iter().filter_map(stop).collect_map();
        plans.insert(topic, Plan::new(args, topic, logs, bounds.start(), &stops)?);
    }
    let span: Option<u64> = plans.values().map(|plan| plan.span).sum();
    let span = span.into_iter().chain(args.count).min();
    // Show no progress bar if there is no known end, or if records go to the terminal too.
    let progress = if span.is_none() || io::stdout().is_terminal() {
        Progress::silent(cluster.now())
    } else {
        Progress::start(Unit::Records, span, cluster.now())
    };
    let options = ConsumerOptions {
        isolation: args.isolation.into(),
        ..ConsumerOptions::default()
    };
    let consumer = Consumer::new(cluster, options);
    PlanReader::new(args, consumer, stdout, progress).run(&plans, &interrupt)
}

/// Looks up the selected partitions of all topics together.
fn find_logs<'a>(args: &'a Consume, cluster: &mut Cluster) -> Result<Logs<'a>, Failure> {
    let topics: Vec<&str> = args.topics.iter().map(String::as_str).collect();
    reach_topics(cluster, &topics)?;
    let keys = (topics.iter()).flat_map(|it| selected_partitions(args, it, cluster));
    let keys: Vec<_> = keys.collect();
    let mut logs: Logs<'a> = topics.iter().map(|&it| (it, BTreeMap::new())).collect_map();
    for (key, range) in all_log_ends(cluster, &keys)? {
        let range = range.map_err(|refusal| offsets_error(key.clone(), refusal))?;
        if let Some(partitions) = logs.get_mut(key.0.as_str()) {
            partitions.insert(key.1, range);
        }
    }
    Ok(logs)
}

/// Warns of the records that a share group is about to skip. The broker does so without a word.
fn warn_of_deleted_jobs(cluster: &mut Cluster, group: &str, logs: &Logs<'_>) {
    let mut ranges = logs.values().flat_map(BTreeMap::values);
    if ranges.all(|it| it.start == Offset::ZERO) {
        return;
    }
    // A group that does not exist yet has lost nothing.
    let offsets = Admin::new(cluster).group_offsets(group, true);
    for ((topic, partition), offset) in offsets.unwrap_or_default() {
        let log = logs.get(topic.as_str()).and_then(|it| it.get(&partition));
        let lost = offset
            .ok()
            .zip(log)
            .map(|(offset, &log)| lost_records(offset, log));
        if let Some(lost @ 1..) = lost {
            print_stderr(&format!(
                "warning: {topic} partition {partition}: skipped {}, deleted before the group finished them",
                counted(lost, "record")
            ));
        }
    }
}

/// Returns the requested partitions if the topic has them, and all partitions otherwise.
fn selected_partitions(args: &Consume, topic: &str, cluster: &Cluster) -> Vec<PartitionKey> {
    let mut keys = partitions_of(cluster, topic);
    let exists = |&index: &i32| cluster.metadata().partition(topic, index).is_some();
    if !args.partitions.is_empty() && args.partitions.iter().all(exists) {
        keys.retain(|(_, index)| args.partitions.contains(index));
    }
    keys
}

/// If `end` is a time, returns its offset in each partition that has a record from then on.
fn timed_stops(
    cluster: &mut Cluster,
    logs: &Logs<'_>,
    end: Option<Position>,
) -> Result<BTreeMap<PartitionKey, Offset>, Failure> {
    let mut stops = BTreeMap::new();
    let Some(Position::Absolute(Start::Since(time))) = end else {
        return Ok(stops);
    };
    let mut keys = Vec::new();
    for (&topic, partitions) in logs {
        keys.extend(partitions.keys().map(|&it| (topic.to_owned(), it)));
    }
    for (key, found) in offsets(cluster, &keys, OffsetQuery::Since(time))? {
        let found = found.map_err(|refusal| offsets_error(key.clone(), refusal))?;
        stops.extend(found.map(|it| (key, it)));
    }
    Ok(stops)
}

/// Adds the fault that a broker reports for any of the topics to a failure.
fn explain(args: &Consume, cluster: &mut Cluster, failure: Failure) -> Failure {
    let topics = args.topics.iter();
    topics.fold(failure, |failure, topic| {
        with_fault_details(cluster, topic, failure)
    })
}

/// The number of records between updates of the progress bar.
const PROGRESS_STEP: u64 = 1024;

/// Reads the partitions of a [`Plan`], without a group.
struct PlanReader<'a> {
    args: &'a Consume,
    consumer: Consumer,
    printer: Printer<'a>,

    /// The end offsets of the partitions that are not finished yet. Empty without `--exit`.
    ends: BTreeMap<(Arc<str>, i32), Offset>,
}

impl<'a> PlanReader<'a> {
    pub(super) fn new(
        args: &'a Consume,
        mut consumer: Consumer,
        stdout: Stdout,
        progress: Progress,
    ) -> Self {
        let now = consumer.cluster().now();
        Self {
            args,
            consumer,
            printer: Printer::new(args, stdout, progress, now),
            ends: BTreeMap::new(),
        }
    }

    /// Prints records until the plan is complete, an error occurs or a signal arrives.
    pub(super) fn run(
        mut self,
        plans: &BTreeMap<&str, Plan>,
        interrupt: &Interrupt,
    ) -> Result<(), Failure> {
        let mut starts = Vec::new();
        for (&topic, plan) in plans {
            for (&partition, range) in &plan.ranges {
                starts.push(((topic.to_owned(), partition), range.start));
                self.ends
                    .extend(range.end.map(|end| ((topic.into(), partition), end)));
            }
        }
        self.consumer.assign_all(&starts)?;
        let read = self.print_all(interrupt);
        // Flush the records that were read before any error.
        self.printer.flush()?;
        let cluster = self.consumer.cluster();
        read.map_err(|failure| explain(self.args, cluster, failure))
    }

    fn print_all(&mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        while !interrupt.is_requested() && !self.is_done() {
            if let Some(record) = self.consumer.next_record(Duration::ZERO)? {
                self.handle_record(&record)?;
                continue;
            }
            self.printer.flush()?;
            // The last offset may be a transaction marker, so a record with that offset may never
            // arrive.
            if self.args.exit && self.consumer.is_at_end() {
                return Ok(());
            }
            if let Some(record) = self.consumer.next_record(IDLE_WAIT)? {
                self.handle_record(&record)?;
                continue;
            }
            self.printer.check_idle(self.consumer.cluster())?;
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.printer.is_count_reached() || (self.args.exit && self.ends.is_empty())
    }

    fn handle_record(&mut self, record: &ConsumedRecord) -> Result<(), Failure> {
        let key = (Arc::clone(&record.topic), record.partition);
        let end = self.ends.get(&key);
        let (is_wanted, is_last) = match end {
            Some(end) => (record.offset < *end, record.offset.advance(1) >= *end),
            None => (true, false),
        };
        if is_wanted {
            self.print(record)?;
        }
        if is_last {
            self.ends.remove(&key);
            self.consumer.unassign(&record.topic, record.partition);
        }
        Ok(())
    }

    fn print(&mut self, record: &ConsumedRecord) -> Result<(), Failure> {
        self.printer.print(record)?;
        if self.printer.count().is_multiple_of(PROGRESS_STEP) {
            let now = self.consumer.cluster().now();
            self.printer.on_records(now, PROGRESS_STEP);
        }
        Ok(())
    }
}

/// `--offset` was given a number together with `--group`.
#[derive(Debug, thiserror::Error)]
#[error(
    "with --group, --offset applies to partitions without a committed offset, and can be beginning, \
     end or a time; to change committed offsets: riverrun group reset {group}"
)]
struct OffsetWithGroup {
    group: String,
}

/// Starts joining the group.
fn join(
    (args, group): (&Consume, &str),
    start: Position,
    mut cluster: Cluster,
    logs: &Logs<'_>,
) -> Result<GroupConsumer, Failure> {
    let Position::Absolute(start @ (Start::Beginning | Start::End | Start::Since(_))) = start
    else {
        let group = group.to_owned();
        return Err(OffsetWithGroup { group }.into());
    };
    // Fail early if the broker does not support groups, because the member would retry forever.
    cluster.version(Peer::Any, ApiKey::FindCoordinator)?;
    let options = ConsumerOptions {
        // Retention may have deleted the records at the committed offset.
        out_of_range: match start {
            Start::End => OutOfRange::End,
            _ => OutOfRange::Beginning,
        },
        isolation: args.isolation.into(),
        ..ConsumerOptions::default()
    };
    let target = args.bootstrap.target()?;
    let topics: Vec<&str> = logs.keys().copied().collect();
    let addresses: Vec<&str> = target.addresses.iter().map(String::as_str).collect();
    Ok(GroupConsumer::connect(
        &addresses,
        cluster.options(),
        MemberOptions::new(group, &topics),
        options,
        start,
    )?)
}

const REMOVAL_WARNING: &str = "warning: the group has removed this member, which joins it again; the \
                               records since its last commit may be printed twice";

/// Reads the partitions that a consumer group assigns to this member.
struct GroupReader<'a> {
    args: &'a Consume,
    printer: Printer<'a>,

    /// The offset range of each partition when the command started.
    logs: Logs<'a>,
    /// The partitions that have been printed to the end of that range.
    finished: BTreeSet<PartitionKey>,
}

impl GroupReader<'_> {
    /// Prints records until done, an error occurs or a signal arrives. Then commits the printed
    /// records and leaves the group.
    fn run(mut self, consumer: GroupConsumer, interrupt: &Interrupt) -> Result<(), Failure> {
        let (mut consumer, read) = Kept::run(consumer, GroupConsumer::keep_alive, |consumer| {
            let read = self.print_all(consumer, interrupt);
            self.print_warnings(consumer);
            read
        });
        let read = read.map_err(|failure| explain(self.args, consumer.cluster(), failure));
        let closed = consumer.close();
        read?;
        Ok(closed?)
    }

    fn print_all(
        &mut self,
        consumer: &Kept<GroupConsumer>,
        interrupt: &Interrupt,
    ) -> Result<(), Failure> {
        let mut reported = None;
        while !interrupt.is_requested() && !self.is_done(&consumer.lock()) {
            let next = consumer.lock().next_record(IDLE_WAIT);
            if let Some(record) = next? {
                self.handle_record(consumer, &record, interrupt)?;
                continue;
            }
            self.print_warnings(consumer);
            // A refusal without a message is a normal part of an election.
            let refusal = consumer.lock().lookup_refusal().cloned();
            let reason = refusal.and_then(|it| it.message);
            if let Some(reason) = reason.filter(|it| Some(it) != reported.as_ref()) {
                self.printer
                    .note(&format!("waiting for the group's coordinator: {reason}"));
                reported = Some(reason);
            }
            self.printer.check_idle(consumer.lock().cluster())?;
        }
        Ok(())
    }

    fn print_warnings(&self, consumer: &Kept<GroupConsumer>) {
        let mut consumer = consumer.lock();
        let was_removed = consumer.take_removal();
        let resets: Vec<Reset> = std::iter::from_fn(|| consumer.take_reset()).collect();
        drop(consumer);
        if was_removed {
            self.printer.note(REMOVAL_WARNING);
        }
        for reset in resets {
            self.printer.note(&reset_warning(&reset));
        }
    }

    fn is_done(&self, consumer: &GroupConsumer) -> bool {
        self.printer.is_count_reached() || (self.args.exit && self.is_caught_up(consumer))
    }

    /// Returns whether the consumer has caught up, or has printed everything that its partitions
    /// held at the start. The second condition ends the command even if producers keep writing.
    fn is_caught_up(&self, consumer: &GroupConsumer) -> bool {
        let assigned = consumer.assignment();
        let is_printed = |key: &PartitionKey| self.finished.contains(key);
        let has_all = !assigned.is_empty() && assigned.iter().all(is_printed);
        has_all || consumer.is_at_end()
    }

    fn handle_record(
        &mut self,
        consumer: &Kept<GroupConsumer>,
        record: &ConsumedRecord,
        interrupt: &Interrupt,
    ) -> Result<(), Failure> {
        if !self.await_output(consumer, interrupt) {
            consumer.lock().discard_last_record();
            return Ok(());
        }
        let printed = self.printer.print(record);
        if let Err(failed) = printed.and_then(|()| Ok(self.printer.flush()?)) {
            // The record was not printed, so leave it uncommitted for the next member.
            consumer.lock().discard_last_record();
            return Err(failed);
        }
        let now = consumer.lock().cluster().now();
        self.printer.on_records(now, 0);
        let log = self.logs.get(&*record.topic);
        let end = log.and_then(|log| Some(log.get(&record.partition)?.end));
        if end.is_some_and(|end| record.offset.advance(1) >= end) {
            self.finished
                .insert((record.topic.to_string(), record.partition));
        }
        Ok(())
    }

    /// Waits until the output takes the last record, and returns whether to print it. Until its
    /// first byte is written, a rebalance can give the record to another member without repeating
    /// it.
    fn await_output(&self, consumer: &Kept<GroupConsumer>, interrupt: &Interrupt) -> bool {
        loop {
            self.print_warnings(consumer);
            let is_ready = self.printer.is_ready();
            let mut consumer = consumer.lock();
            if !consumer.owns_last_record() || interrupt.is_requested() {
                return false;
            } else if is_ready {
                consumer.begin_last_record();
                return true;
            }
        }
    }
}

fn reset_warning(reset: &Reset) -> String {
    let Reset {
        topic,
        partition,
        from,
        to,
    } = reset;
    let what = if to > from {
        let skipped = counted(to.abs_diff(*from), "record");
        format!("skipped {skipped}, because offset {from} was deleted before the group read it")
    } else {
        format!("offset {from} is beyond the end of the log")
    };
    format!("warning: {topic} partition {partition}: {what}; continuing at offset {to}")
}
