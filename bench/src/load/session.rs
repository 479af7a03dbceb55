//! One run of a workload. Sets up the threads, starts them together and merges their results.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use serde::Serialize;
use types::Monotonic;
use wire::api::ApiKey;
use wire::messages::init_producer_id;

use super::batching::{Batching, Partitioning};
use super::cluster::{Cluster, PartitionKey, Topology};
use super::connector::{Connector, Lookup, Route};
use super::control::{Backlog, Control, Drained};
use super::dispatcher::{Adaptive, Closed, Dispatcher, LoopMode};
use super::ledger::{Balance, Ledger};
use super::meter::{Collector, Counts, Kind, Meter, Second, ThreadSample};
use super::payload::Payload;
use super::sender::{self, ConnectorHandle, DRAIN_TIMEOUT, Flow, RunContext, Sender};
use super::subscriptions::{self, Groups, Progress};
use super::tail::{Assignment, Tail};
use super::template::{self, BatchTemplate, Key, RecordShape};
use crate::batches::Acks;
use crate::clock;
use crate::error::Error;
use crate::interrupt;
use crate::pacer::{Schedule, Slips};
use crate::tally::Window;
use crate::threads;
use crate::topic::{OffsetRange, Topic};
use crate::usage::{Probe, Sample};
use crate::workload::{Rate, Workload};

/// The time limit for the requests before and after a run, which may meet a leader change.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
const AUDIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the size of a backlog is checked.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(20);

/// The delay before the first record is due, which leaves time to encode every flow's envelope.
const START_DELAY: Duration = Duration::from_millis(100);
const START_DELAY_PER_FLOW: Duration = Duration::from_micros(50);

/// The duration of a run that has no time limit.
const FOREVER: Duration = Duration::from_hours(24 * 365);

/// The inputs of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job<'a> {
    pub(crate) workload: &'a Workload,
    /// If set, the run ends after this many records instead of after its duration.
    pub(crate) records: Option<u64>,
    pub(crate) cluster: &'a Cluster,
    pub(crate) topics: &'a [Topic],
    pub(crate) topology: &'a Topology,
    pub(crate) probe: Probe<'a>,
}

/// The measurements of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The time from the end of the warm-up to the last acknowledgement.
    pub(crate) elapsed: Duration,
    /// Records that brokers acknowledged.
    pub(crate) acked: Counts,
    /// Records that consumers received.
    pub(crate) end_to_end: Counts,
    pub(crate) slips: Slips,
    /// The number of batches that were resent after a retriable error or a broken connection.
    pub(crate) resent: u64,
    /// The number of records that were due but never acknowledged. Their latency is the time that
    /// they had waited.
    pub(crate) unacked: u64,
    /// The number of records that consumers did not receive in time.
    pub(crate) unread: u64,
    /// Absent with acks=0.
    pub(crate) outage: Option<Outage>,
    /// The numbers of acknowledged records that are not in the log, and of records that are in it
    /// twice. Absent with acks=0, or if a partition had no leader after the run.
    pub(crate) lost_and_duplicated: Option<(u64, u64)>,
    pub(crate) backlog: Option<Drained>,
    pub(crate) first: Sample,
    pub(crate) last: Sample,
}

/// The longest time in which a partition had a batch waiting and acknowledged nothing.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Outage {
    pub(crate) longest_ms: f64,
    /// Its start, in seconds since the end of the warm-up.
    pub(crate) at_s: f64,
    /// The number of times that a partition's acknowledgements started to come from another broker.
    pub(crate) leader_changes: u64,
}

/// The totals that the main thread collects during a run.
struct Totals {
    acked: Counts,
    end_to_end: Counts,
    first: Option<Sample>,
    backlog: Option<Drained>,
}

/// The role of one thread.
enum Worker<'a> {
    Sender(Box<Sender<'a>>),
    Connector(Connector, Receiver<Lookup>, Vec<mpsc::Sender<Route>>),
    Tail(Box<Tail<'a>>),
    Groups(Box<Groups<'a>>, Receiver<Progress>),
}

/// The result of one thread. For consumers it is the number of unread records.
enum WorkerResult {
    Sent(sender::Outcome),
    Nothing,
    Read(u64),
}

/// The flows of one sender thread, and their dispatcher.
struct SenderPlan {
    flows: Vec<Flow>,
    dispatcher: Dispatcher,
}

/// The start time, loop mode and measurement window of a run.
struct Timing {
    start: Monotonic,
    mode: LoopMode,
    window: Window,
    /// The number of records in a full batch.
    full: u64,
}

impl Job<'_> {
    /// Runs the workload and calls `on_second` after each second.
    pub(crate) fn run(
        &self,
        mut on_second: impl FnMut(&Second) -> Result<(), Error>,
    ) -> Result<Outcome, Error> {
        let workload = self.workload;
        let shape = RecordShape {
            value_size: workload.record_size.as_usize(),
            keyed: workload.keys > 0,
        };
        let full = BatchTemplate::records_within(shape, workload.batch_size.as_usize())?;
        let payload = Payload::of(workload)?;
        let thread_count = threads::cores().min(self.producers());
        let starts = self.cluster.ends(self.topics, SETUP_TIMEOUT)?;
        let (control, ledger) = (Control::default(), Ledger::new(&starts));
        control.producing.store(thread_count, Ordering::Release);
        let identities = self.identities()?;
        let (commits, progress) = mpsc::channel();
        let mut workers = Vec::new();
        let commits = (workload.groups && workload.subscriptions > 0).then_some(commits);
        if commits.is_some() {
            let groups = Groups::join(self.cluster, self.topics, workload)?;
            workers.push(Worker::Groups(Box::new(groups), progress));
        }
        let (flow_count, routes) = self.initial_routes(thread_count)?;
        let usual = self.timing(full, flow_count).mode.batch_records();
        let sizes = (usual, if workload.adaptive { full } else { usual });
        let template = BatchTemplate::new(shape, sizes, &payload, workload.compression)?;
        let timing = self.timing(full, flow_count);
        let (mode, window) = (timing.mode, timing.window);
        let context = RunContext {
            topics: self.topics,
            acks: workload.acks,
            control: &control,
            ledger: &ledger,
            start: timing.start,
            window,
            deadline: window.end.after(DRAIN_TIMEOUT),
        };
        let (sample_sender, samples) = mpsc::channel();
        let plans = self.sender_plans(thread_count, &timing, &identities);
        workers.extend(self.senders((context, mode), plans, routes, &template, &sample_sender)?);
        let mut meters = thread_count;
        for assignments in self.consumers(&starts) {
            let meter = Meter::new(window, meters, Kind::EndToEnd, sample_sender.clone());
            meters += 1;
            let settings = (workload.consumer, commits.clone());
            let tail = Tail::new(context, mode, self.cluster, settings, (assignments, meter))?;
            workers.push(Worker::Tail(Box::new(tail)));
        }
        drop((sample_sender, commits));
        let (results, (totals, last)) = threads::run(
            workers,
            |worker| worker.run(&control).inspect_err(|_| control.stop()),
            || {
                let totals = self.collect(&samples, meters, &context, &mut on_second);
                Ok((totals.inspect_err(|_| control.stop())?, self.sample()?))
            },
        )?;
        self.summarize(results, totals, last, &context)
    }

    /// Creates the sender threads' state, and the connector that serves them.
    fn senders<'a>(
        &self,
        (context, mode): (RunContext<'a>, LoopMode),
        plans: Vec<SenderPlan>,
        routes: Vec<(usize, Route)>,
        template: &BatchTemplate,
        samples: &mpsc::Sender<ThreadSample>,
    ) -> Result<Vec<Worker<'a>>, Error> {
        let (lookup_sender, lookup_receiver) = mpsc::channel();
        let (mut senders, mut route_senders) = (Vec::new(), Vec::new());
        for (thread, plan) in plans.into_iter().enumerate() {
            let (route_sender, route_receiver) = mpsc::channel();
            route_senders.push(route_sender);
            let meter = Meter::new(context.window, thread, Kind::Acked, samples.clone());
            let handle = ConnectorHandle {
                thread,
                lookups: lookup_sender.clone(),
                routes: route_receiver,
            };
            let load = (plan.flows, template.clone());
            senders.push(Box::new(Sender::new(
                context,
                mode,
                plan.dispatcher,
                load,
                (meter, handle),
            )?));
        }
        for (thread, route) in routes {
            senders[thread].apply_route(route)?;
        }
        let connector = Connector {
            cluster: self.cluster.clone(),
            topics: self.topics.to_vec(),
        };
        let connector = Worker::Connector(connector, lookup_receiver, route_senders);
        Ok(senders
            .into_iter()
            .map(Worker::Sender)
            .chain([connector])
            .collect())
    }

    /// Requests an ID and epoch for each producer, if producers are idempotent.
    fn identities(&self) -> Result<Vec<(i64, i16)>, Error> {
        let count = if self.workload.idempotent {
            self.producers()
        } else {
            0
        };
        let request = init_producer_id::Request {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            ..Default::default()
        };
        let mut identities = Vec::new();
        self.cluster.retry(SETUP_TIMEOUT, |connection| {
            while identities.len() < count {
                let response = connection.call(&request)?;
                Error::check(ApiKey::InitProducerId, response.error_code)?;
                identities.push((response.producer_id, response.producer_epoch));
            }
            Ok(())
        })?;
        Ok(identities)
    }

    /// Samples resource usage. The brokers' usage is left out once one of them has exited.
    fn sample(&self) -> Result<Sample, Error> {
        self.probe
            .sample()
            .or_else(|_| Probe { brokers: &[] }.sample())
    }

    /// Returns the total number of producers, across all topics.
    fn producers(&self) -> usize {
        self.topics.len() * usize::from(self.workload.producers.get())
    }

    fn partitions(&self) -> usize {
        let topic = self.topics.first();
        topic.map_or(1, |topic| usize::try_from(topic.partitions).unwrap_or(1))
    }

    fn partitioning(&self, full: u64) -> Partitioning {
        Partitioning {
            producers: self.producers(),
            partitions: self.partitions(),
            keyed: self.workload.keys > 0,
            sticky_records: if self.workload.adaptive { full } else { 0 },
        }
    }

    /// Computes the schedule. `full` is the number of records in a full batch.
    fn timing(&self, full: u64, flows: usize) -> Timing {
        let workload = self.workload;
        let flows = u32::try_from(flows).unwrap_or(u32::MAX);
        let start = clock::now().after(START_DELAY + START_DELAY_PER_FLOW * flows);
        let duration = if workload.has_backlog() {
            FOREVER
        } else {
            workload.duration()
        };
        let mut window = Window::new(start, workload.warm_up(), duration);
        let mode = match workload.rate {
            Rate::PerSecond(rate_per_second) => {
                let schedule = Schedule {
                    start,
                    rate_per_second,
                };
                let all = schedule.count_within(window.end.since(start));
                let count = self.records.unwrap_or(all);
                window.end = schedule.due(count);
                let linger = workload.linger();
                LoopMode::Open(Batching::new(
                    schedule,
                    count,
                    self.partitioning(full),
                    full,
                    linger,
                ))
            }
            Rate::Max => {
                if self.records.is_some() {
                    window.end = start.after(FOREVER);
                }
                LoopMode::Closed(Closed {
                    in_flight_max: workload.in_flight.get(),
                    end: window.end,
                    batch_records: full,
                    records_left: self.records.unwrap_or(u64::MAX),
                })
            }
        };
        Timing {
            start,
            mode,
            window,
            full,
        }
    }

    /// Lists the producer and partition of every flow. Partitions that no key maps to are skipped.
    fn flow_keys(&self) -> Vec<(usize, (usize, i32))> {
        let keys = self.keys();
        let mut flows = Vec::new();
        for producer in 0..self.producers() {
            let topic = producer % self.topics.len();
            for partition in 0..self.partitions() {
                if keys.as_ref().is_none_or(|keys| !keys[partition].is_empty()) {
                    let partition = i32::try_from(partition).unwrap_or(i32::MAX);
                    flows.push((producer, (topic, partition)));
                }
            }
        }
        flows
    }

    fn keys(&self) -> Option<Vec<Vec<Key>>> {
        let count = NonZeroU32::new(self.workload.keys)?;
        Some(template::keys_by_partition(count.get(), self.partitions()))
    }

    /// Connects every producer to the leaders of its partitions.
    fn initial_routes(&self, threads: usize) -> Result<(usize, Vec<(usize, Route)>), Error> {
        let mut flows = vec![0; threads];
        let lookup = |(producer, partition)| {
            let thread = producer % threads;
            flows[thread] += 1;
            Lookup {
                thread,
                flow: flows[thread] - 1,
                producer,
                partition,
                connected: Vec::new(),
            }
        };
        let lookups: Vec<Lookup> = self.flow_keys().into_iter().map(lookup).collect();
        let mut routes = Vec::new();
        let count = lookups.len();
        let left = Connector::resolve(lookups, self.topology, |thread, route| {
            routes.push((thread, route));
        });
        match left.first() {
            None => Ok((count, routes)),
            Some(lookup) => Err(Error::NoLeader {
                partition: lookup.partition.1,
                topic: self.topics[lookup.partition.0].name.clone(),
            }),
        }
    }

    fn sender_plans(
        &self,
        threads: usize,
        timing: &Timing,
        identities: &[(i64, i16)],
    ) -> Vec<SenderPlan> {
        let partitioning = self.partitioning(timing.full);
        let adaptive = self.workload.adaptive.then_some(Adaptive {
            in_flight_max: self.workload.in_flight.get(),
            records_max: timing.full,
            is_keyed: partitioning.keyed,
        });
        let keys = self.keys();
        let mut flows: Vec<Vec<Flow>> = Vec::new();
        flows.resize_with(threads, Vec::new);
        let mut flow_schedules = vec![Vec::new(); threads];
        for (producer, key) in self.flow_keys() {
            let partition = usize::try_from(key.1).unwrap_or_default();
            let thread = producer % threads;
            let records = timing.mode.batch_records();
            flow_schedules[thread].push(partitioning.flow_schedule(producer, partition, records));
            flows[thread].push(Flow {
                producer,
                partition: key,
                keys: keys
                    .as_ref()
                    .map_or_else(Vec::new, |it| it[partition].clone()),
                envelope: None,
                identity: identities.get(producer).copied(),
                epoch_start: 0,
            });
        }
        let sender_plans = flows.into_iter().zip(flow_schedules).enumerate();
        let plan = |(thread, (flows, flow_schedules))| {
            let mode = timing.mode.for_thread(thread, threads);
            let mut dispatcher = Dispatcher::new(mode, timing.window.start, flow_schedules);
            dispatcher.adaptive = adaptive;
            SenderPlan { flows, dispatcher }
        };
        sender_plans.map(plan).collect()
    }

    /// Distributes the consumers of all subscriptions over threads.
    fn consumers(&self, starts: &BTreeMap<PartitionKey, i64>) -> Vec<Vec<Assignment>> {
        let consumers = usize::from(self.workload.consumers.get());
        let per_topic = usize::from(self.workload.subscriptions) * consumers;
        let mut assignments = Vec::new();
        for consumer in 0..self.topics.len() * per_topic {
            let topic = consumer / per_topic;
            let range = |partition: i32| OffsetRange {
                partition,
                start: starts.get(&(topic, partition)).copied().unwrap_or_default(),
                end: i64::MAX,
            };
            let partitions =
                subscriptions::partitions_of(&self.topics[topic], consumers, consumer % consumers);
            if !partitions.is_empty() {
                let ranges = partitions.into_iter().map(range).collect();
                assignments.push(Assignment {
                    consumer,
                    topic,
                    ranges,
                });
            }
        }
        let threads = threads::cores().min(assignments.len());
        let mut per_thread = vec![Vec::new(); threads];
        for (index, assignment) in assignments.into_iter().enumerate() {
            per_thread[index % threads].push(assignment);
        }
        per_thread
    }

    /// Merges the threads' samples until the last thread exits. Also samples resource usage when
    /// the warm-up ends, and steers the backlog.
    fn collect(
        &self,
        samples: &Receiver<ThreadSample>,
        threads: usize,
        context: &RunContext<'_>,
        on_second: &mut impl FnMut(&Second) -> Result<(), Error>,
    ) -> Result<Totals, Error> {
        let (mut first, start) = (None, context.window.start);
        let mut backlog = Backlog::of(self.workload, start);
        let mut collector = Collector::new(threads);
        let (mut acked, mut end_to_end) = (Counts::new(), Counts::new());
        let mut take = |second: Second| {
            acked.add(&second.acked);
            end_to_end.add(&second.end_to_end);
            on_second(&second)
        };
        loop {
            let now = clock::now();
            if first.is_none() && now >= start {
                first = Some(self.sample()?);
            }
            let mut wait = if first.is_none() {
                start.since(now)
            } else {
                FOREVER
            };
            if let Some(backlog) = &mut backlog {
                backlog.step(context.control, now);
                wait = wait.min(BACKLOG_INTERVAL);
            }
            match samples.recv_timeout(wait) {
                Ok(sample) => collector.add(&sample),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            while let Some(second) = collector.take() {
                take(second)?;
            }
        }
        collector.rest().try_for_each(take)?;
        Ok(Totals {
            acked,
            end_to_end,
            first,
            backlog: backlog.and_then(|it| it.drained),
        })
    }

    fn summarize(
        &self,
        results: Vec<WorkerResult>,
        totals: Totals,
        last: Sample,
        context: &RunContext<'_>,
    ) -> Result<Outcome, Error> {
        if totals.acked.requests == 0 {
            interrupt::check()?;
            return Err(Error::NothingMeasured);
        }
        let (ledger, start) = (context.ledger, context.window.start);
        let mut outcome = Outcome {
            elapsed: totals.acked.last.since(start),
            acked: totals.acked,
            end_to_end: totals.end_to_end,
            slips: Slips::new(),
            resent: 0,
            unacked: 0,
            unread: 0,
            outage: ledger.longest_wait().map(|(length, at)| Outage {
                longest_ms: length.as_secs_f64() * 1000.0,
                at_s: at.since(start).as_secs_f64(),
                leader_changes: ledger.leader_changes(),
            }),
            lost_and_duplicated: None,
            backlog: totals.backlog,
            first: totals.first.unwrap_or(last),
            last,
        };
        let (mut resent_records, mut in_doubt) = (0, 0);
        for result in results {
            match result {
                WorkerResult::Sent(sent) => {
                    outcome.slips.merge(&sent.slips);
                    outcome.resent += sent.resent.batches;
                    outcome.unacked += sent.unacked;
                    resent_records += sent.resent.records;
                    in_doubt += sent.in_doubt;
                }
                WorkerResult::Nothing => {}
                WorkerResult::Read(unread) => outcome.unread += unread,
            }
        }
        if self.workload.acks != Acks::None {
            outcome.lost_and_duplicated = self.audit(ledger).map(|it| {
                // Any surplus beyond the resent records was written by somebody else.
                (
                    it.lost,
                    it.surplus.saturating_sub(in_doubt).min(resent_records),
                )
            });
        }
        Ok(outcome)
    }

    /// Compares the acknowledgements with the logs. The latest offset is the high watermark, which
    /// trails the acknowledgements with acks=1, so a loss counts only if it persists.
    fn audit(&self, ledger: &Ledger) -> Option<Balance> {
        let deadline = clock::now().after(if interrupt::is_set() {
            Duration::ZERO
        } else {
            AUDIT_TIMEOUT
        });
        let mut previous = None;
        loop {
            let ends = self
                .cluster
                .ends(self.topics, deadline.since(clock::now()))
                .ok()?;
            let balance = ledger.balance(&ends)?;
            if balance.lost == 0 || previous == Some(balance) {
                return Some(balance);
            }
            if previous.is_some() && clock::now() >= deadline {
                return None;
            }
            previous = Some(balance);
            clock::sleep(Duration::from_secs(1));
        }
    }
}

impl Worker<'_> {
    fn run(self, control: &Control) -> Result<WorkerResult, Error> {
        match self {
            Self::Sender(sender) => {
                let outcome = sender.run();
                control.producing.fetch_sub(1, Ordering::Release);
                outcome.map(WorkerResult::Sent)
            }
            Self::Connector(connector, lookups, routes) => {
                connector.run(&lookups, &routes);
                Ok(WorkerResult::Nothing)
            }
            Self::Tail(tail) => tail.run().map(WorkerResult::Read),
            Self::Groups(mut groups, progress) => {
                groups.run(&progress).map(|()| WorkerResult::Nothing)
            }
        }
    }
}
