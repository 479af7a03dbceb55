//! Reads the partitions that the arguments select, or those that a group assigns.
//!
//! Takes records as a member of a group: which partitions, the group says, and how far it has read
//! is committed.
//!
//! What is committed was printed: each record is handed to the reader of standard output before
//! the next is asked for, because from then on the group may commit it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use client::admin::PartitionKey;
use client::blocking::{Cluster, ClusterOptions, Consumer, GroupConsumer, Peer};
use client::consumer::{ConsumedRecord, ConsumerOptions, OutOfRange, Start};
use client::group::MemberOptions;
use types::{Offset, OffsetRange};
use wire::api::ApiKey;

use super::args::Consume;
use super::plan::Plan;
use super::printer::{IDLE_WAIT, Printer};
use crate::connect::{connect, explained, places_of, reach_topic};
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::offsets::log_ends;
use crate::output::Stdout;
use crate::progress::{Progress, Unit};

/// Prints the records of a topic.
pub(crate) fn run(args: &Consume) -> Result<(), Failure> {
    let interrupt = Interrupt::listen()?;
    let stdout = Stdout::open()?;
    let mut cluster = connect(&args.bootstrap)?;
    reach_topic(&mut cluster, &args.topic, false)?;
    let places = asked(args, &cluster);
    let logs = log_ends(&mut cluster, &places)?;
    if let Some(group) = &args.group {
        return Membership::join((args, group), cluster, logs, stdout)?.run(&interrupt);
    }
    let plan = Plan::new(args, &logs)?;
    // A bar and records on one screen would disturb each other; reading for ever gets nowhere.
    let progress = if plan.span.is_none() || io::stdout().is_terminal() {
        Progress::silent(cluster.now())
    } else {
        Progress::start(Unit::Records, plan.span, cluster.now())
    };
    let consumer = Consumer::new(cluster, ConsumerOptions::default());
    Reading::new(args, consumer, stdout, progress).run(&plan, &interrupt)
}

/// The one partition that is asked for, if the topic has it, or all.
fn asked(args: &Consume, cluster: &Cluster) -> Vec<PartitionKey> {
    let all = places_of(cluster, &args.topic);
    let one = all.iter().find(|(_, index)| args.partition == Some(*index));
    match one {
        Some(place) => vec![place.clone()],
        None => all,
    }
}

/// How many records are counted before the bar moves.
const PROGRESS_STEP: u64 = 1024;

/// Records of partitions that were planned.
struct Reading<'a> {
    args: &'a Consume,
    consumer: Consumer,
    printer: Printer<'a>,

    /// Where partitions end that are not read to their end yet; empty without `--exit`.
    ends: BTreeMap<i32, Offset>,
}

impl<'a> Reading<'a> {
    /// Begins with nothing to read.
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

    /// Prints what is planned, until its end, a failure or a signal.
    pub(super) fn run(mut self, plan: &Plan, interrupt: &Interrupt) -> Result<(), Failure> {
        for (&partition, share) in &plan.shares {
            self.consumer
                .assign(&self.args.topic, partition, share.start)?;
            self.ends.extend(share.end.map(|end| (partition, end)));
        }
        let read = self.print_all(interrupt);
        // What came before a failure is printed in any case.
        self.printer.flush()?;
        let cluster = self.consumer.cluster();
        read.map_err(|failure| explained(cluster, &self.args.topic, failure))
    }

    fn print_all(&mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        while !interrupt.is_asked() && !self.is_done() {
            if let Some(record) = self.consumer.next_record(Duration::ZERO)? {
                self.take(&record)?;
                continue;
            }
            self.printer.flush()?;
            // Markers of transactions take offsets, so that no record may have the last one.
            if self.args.exit && self.consumer.is_at_end() {
                return Ok(());
            }
            if let Some(record) = self.consumer.next_record(IDLE_WAIT)? {
                self.take(&record)?;
                continue;
            }
            self.printer.check_idle(self.consumer.cluster())?;
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.printer.has_enough() || (self.args.exit && self.ends.is_empty())
    }

    fn take(&mut self, record: &ConsumedRecord) -> Result<(), Failure> {
        let end = self.ends.get(&record.partition);
        let (is_wanted, is_last) = match end {
            Some(end) => (record.offset < *end, record.offset.advance(1) >= *end),
            None => (true, false),
        };
        if is_wanted {
            self.print(record)?;
        }
        if is_last {
            self.ends.remove(&record.partition);
            self.consumer.unassign(&record.topic, record.partition);
        }
        Ok(())
    }

    fn print(&mut self, record: &ConsumedRecord) -> Result<(), Failure> {
        self.printer.print(record)?;
        if self.printer.count().is_multiple_of(PROGRESS_STEP) {
            let now = self.consumer.cluster().now();
            self.printer.note_records(now, PROGRESS_STEP);
        }
        Ok(())
    }
}

/// An offset is typed for a topic whose partitions the group may share.
#[derive(Debug, thiserror::Error)]
#[error(
    "with --group, --offset applies to partitions without a committed offset, and can be beginning, \
     end or a time; to change committed offsets: riverrun group reset {group}"
)]
struct NoStart {
    group: String,
}

/// Records of what the group gives to this member.
struct Membership<'a> {
    args: &'a Consume,
    consumer: GroupConsumer,
    printer: Printer<'a>,

    /// What there was of each partition at the beginning.
    logs: BTreeMap<i32, OffsetRange>,
    /// The partitions of which all that is printed.
    past: BTreeSet<i32>,
}

impl<'a> Membership<'a> {
    /// Begins to join; `logs` is what there is of each partition.
    pub(super) fn join(
        (args, group): (&'a Consume, &str),
        mut cluster: Cluster,
        logs: BTreeMap<i32, OffsetRange>,
        stdout: Stdout,
    ) -> Result<Self, Failure> {
        if matches!(args.offset, Start::At(_)) {
            let group = group.to_owned();
            return Err(NoStart { group }.into());
        }
        // A member asks for ever, also those who serve no groups.
        cluster.version(Peer::Any, ApiKey::FindCoordinator)?;
        let options = ConsumerOptions {
            // What the group has committed may have been deleted since.
            out_of_range: match args.offset {
                Start::End => OutOfRange::End,
                _ => OutOfRange::Beginning,
            },
            ..ConsumerOptions::default()
        };
        let addresses = &args.bootstrap.addresses;
        let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
        let mut consumer = GroupConsumer::connect(
            &addresses,
            &ClusterOptions::default(),
            MemberOptions::new(group, &[&args.topic]),
            options,
            args.offset,
        )?;
        let now = consumer.cluster().now();
        Ok(Self {
            args,
            consumer,
            printer: Printer::new(args, stdout, Progress::silent(now), now),
            logs,
            past: BTreeSet::new(),
        })
    }

    /// Prints what comes, until its end, a failure or a signal; commits what was printed, and
    /// leaves.
    pub(super) fn run(mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        let read = self.print_all(interrupt);
        let cluster = self.consumer.cluster();
        let read = read.map_err(|failure| explained(cluster, &self.args.topic, failure));
        let left = self.consumer.close();
        read?;
        Ok(left?)
    }

    fn print_all(&mut self, interrupt: &Interrupt) -> Result<(), Failure> {
        while !interrupt.is_asked() && !self.is_done() {
            if let Some(record) = self.consumer.next_record(IDLE_WAIT)? {
                self.take(&record)?;
                continue;
            }
            self.printer.check_idle(self.consumer.cluster())?;
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.printer.has_enough() || (self.args.exit && self.is_through())
    }

    /// Returns whether nothing is left to read now, or all is printed that there was of this
    /// member's partitions: others may be written to without end.
    fn is_through(&self) -> bool {
        let places = self.consumer.assignment();
        let is_printed = |(_, partition): &PartitionKey| self.past.contains(partition);
        let has_all = !places.is_empty() && places.iter().all(is_printed);
        has_all || self.consumer.is_at_end()
    }

    fn take(&mut self, record: &ConsumedRecord) -> Result<(), Failure> {
        let printed = self.printer.print(record);
        if let Err(failed) = printed.and_then(|()| self.printer.flush()) {
            // Nobody has seen it: it is left to the next member.
            self.consumer.discard_last_record();
            return Err(failed.into());
        }
        let now = self.consumer.cluster().now();
        self.printer.note_records(now, 0);
        let end = self.logs.get(&record.partition).map(|range| range.end);
        if end.is_some_and(|end| record.offset.advance(1) >= end) {
            self.past.insert(record.partition);
        }
        Ok(())
    }
}
