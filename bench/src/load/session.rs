//! One run of a workload. Sets up the threads, starts them together and merges their results.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use types::Monotonic;

use super::batching::{Batching, Partitioning};
use super::cluster::{Cluster, Topology};
use super::connector::{Connector, Lookup, Route};
use super::dispatcher::{Closed, Dispatcher, LoopMode};
use super::meter::{Collector, Counts, Kind, Meter, Second, ThreadSample};
use super::sender::{self, ConnectorHandle, Flow, RunContext, Sender};
use super::tail::{Assignment, Tail};
use super::template::{self, BatchTemplate, Key, RecordShape};
use crate::batches;
use crate::clock;
use crate::error::Error;
use crate::pacer::{Schedule, Slips};
use crate::tally::Window;
use crate::threads;
use crate::topic::{OffsetRange, Topic};
use crate::units;
use crate::usage::{Probe, Sample};
use crate::workload::{Rate, Workload};

/// The time to wait for outstanding responses after the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before the first record is due, which leaves time to encode every flow's envelope.
const START_DELAY: Duration = Duration::from_millis(100);
const START_DELAY_PER_FLOW: Duration = Duration::from_micros(50);

/// A conservative encoding speed, used to extend the start delay for large batches.
const ENCODED_BYTES_PER_US: usize = 1000;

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
    pub(crate) first: Sample,
    pub(crate) last: Sample,
}

/// The role of one thread.
enum Worker<'a> {
    Sender(Box<Sender<'a>>),
    Connector(Connector, Receiver<Lookup>, Vec<mpsc::Sender<Route>>),
    Tail(Box<Tail<'a>>),
}

/// The result of one thread. For consumers it is the number of unread records.
enum WorkerResult {
    Sent(sender::Outcome),
    Connector,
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
        let thread_count = threads::cores().min(self.producers());
        let (flow_count, routes) = self.initial_routes(thread_count)?;
        let timing = self.timing(full, flow_count);
        let Timing {
            start,
            mode,
            window,
        } = timing;
        let context = RunContext {
            topics: self.topics,
            acks: workload.acks,
            start,
            window,
            deadline: window.end.after(DRAIN_TIMEOUT),
        };
        let producing = AtomicUsize::new(thread_count);
        let (sample_sender, samples) = mpsc::channel();
        let (lookup_sender, lookup_receiver) = mpsc::channel();
        let template = BatchTemplate::new(shape, mode.batch_records())?;
        let mut workers = Vec::new();
        let mut route_senders = Vec::new();
        for plan in self.sender_plans(thread_count, &timing) {
            let thread = route_senders.len();
            let (route_sender, route_receiver) = mpsc::channel();
            route_senders.push(route_sender);
            let meter = Meter::new(window, thread, Kind::Acked, sample_sender.clone());
            let handle = ConnectorHandle {
                thread,
                lookups: lookup_sender.clone(),
                routes: route_receiver,
            };
            let load = (plan.flows, template.clone());
            let sender = Sender::new(context, mode, plan.dispatcher, load, (meter, handle))?;
            workers.push(Worker::Sender(Box::new(sender)));
        }
        for (thread, route) in routes {
            if let Some(Worker::Sender(sender)) = workers.get_mut(thread) {
                sender.apply_route(route)?;
            }
        }
        let mut meters = thread_count;
        for assignments in self.consumers()? {
            let meter = Meter::new(window, meters, Kind::EndToEnd, sample_sender.clone());
            meters += 1;
            let load = (assignments, meter);
            let tail = Tail::new(context, mode, self.cluster, &producing, load)?;
            workers.push(Worker::Tail(Box::new(tail)));
        }
        let connector = Connector {
            cluster: self.cluster.clone(),
            topics: self.topics.to_vec(),
        };
        workers.push(Worker::Connector(connector, lookup_receiver, route_senders));
        drop((sample_sender, lookup_sender));
        let (results, totals) = threads::run(
            workers,
            |worker| worker.run(&producing),
            || collect_samples(&samples, meters, self.probe, window.start, &mut on_second),
        )?;
        self.summarize(results, totals, window)
    }

    /// Returns the total number of producers, across all topics.
    fn producers(&self) -> usize {
        self.topics.len() * usize::from(self.workload.producers.get())
    }

    fn partitions(&self) -> usize {
        let topic = self.topics.first();
        topic.map_or(1, |topic| usize::try_from(topic.partitions).unwrap_or(1))
    }

    fn partitioning(&self) -> Partitioning {
        Partitioning {
            producers: self.producers(),
            partitions: self.partitions(),
            keyed: self.workload.keys > 0,
        }
    }

    /// Computes the schedule. `full` is the number of records in a full batch.
    fn timing(&self, full: u64, flows: usize) -> Timing {
        let workload = self.workload;
        let written = flows * workload.batch_size.as_usize() / ENCODED_BYTES_PER_US;
        let written = Duration::from_micros(units::count(written));
        let flows = u32::try_from(flows).unwrap_or(u32::MAX);
        let start = clock::now().after(START_DELAY + START_DELAY_PER_FLOW * flows + written);
        let mut window = Window::new(start, workload.warm_up(), workload.duration());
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
                    self.partitioning(),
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

    fn sender_plans(&self, threads: usize, timing: &Timing) -> Vec<SenderPlan> {
        let partitioning = self.partitioning();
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
            });
        }
        let sender_plans = flows.into_iter().zip(flow_schedules).enumerate();
        let plan = |(thread, (flows, flow_schedules))| {
            let mode = timing.mode.for_thread(thread, threads);
            SenderPlan {
                flows,
                dispatcher: Dispatcher::new(mode, timing.window.start, flow_schedules),
            }
        };
        sender_plans.map(plan).collect()
    }

    /// Distributes the consumers of all subscriptions over threads.
    fn consumers(&self) -> Result<Vec<Vec<Assignment>>, Error> {
        let workload = self.workload;
        if workload.subscriptions == 0 {
            return Ok(Vec::new());
        }
        let ends = self.topology.ends(self.topics)?;
        let consumers = usize::from(workload.consumers.get());
        let mut assignments = Vec::new();
        for (topic, it) in self.topics.iter().enumerate() {
            for consumer in 0..usize::from(workload.subscriptions) * consumers {
                let partitions =
                    batches::assigned_partitions(it.partitions, consumers, consumer % consumers);
                let range = |partition: i32| OffsetRange {
                    partition,
                    start: ends.get(&(topic, partition)).copied().unwrap_or_default(),
                    end: i64::MAX,
                };
                // As in a consumer group, consumers beyond the partition count stay idle.
                if consumer % consumers < usize::try_from(it.partitions).unwrap_or_default() {
                    let ranges = partitions.into_iter().map(range).collect();
                    assignments.push(Assignment { topic, ranges });
                }
            }
        }
        let threads = threads::cores().min(assignments.len());
        let mut per_thread = vec![Vec::new(); threads];
        for (index, assignment) in assignments.into_iter().enumerate() {
            per_thread[index % threads].push(assignment);
        }
        Ok(per_thread)
    }

    fn summarize(
        &self,
        results: Vec<WorkerResult>,
        (acked, end_to_end, first): (Counts, Counts, Sample),
        window: Window,
    ) -> Result<Outcome, Error> {
        let mut outcome = Outcome {
            elapsed: acked.last.since(window.start),
            acked,
            end_to_end,
            slips: Slips::new(),
            resent: 0,
            unacked: 0,
            unread: 0,
            first,
            last: self.probe.sample()?,
        };
        for result in results {
            match result {
                WorkerResult::Sent(sent) => {
                    outcome.slips.merge(&sent.slips);
                    outcome.resent += sent.resent;
                    outcome.unacked += sent.unacked;
                }
                WorkerResult::Connector => {}
                WorkerResult::Read(unread) => outcome.unread += unread,
            }
        }
        if outcome.acked.requests == 0 {
            return Err(Error::NothingMeasured);
        }
        Ok(outcome)
    }
}

impl Worker<'_> {
    fn run(self, producing: &AtomicUsize) -> Result<WorkerResult, Error> {
        match self {
            Self::Sender(sender) => {
                let outcome = sender.run();
                producing.fetch_sub(1, Ordering::Release);
                outcome.map(WorkerResult::Sent)
            }
            Self::Connector(connector, lookups, routes) => {
                connector.run(&lookups, &routes);
                Ok(WorkerResult::Connector)
            }
            Self::Tail(tail) => tail.run().map(WorkerResult::Read),
        }
    }
}

/// Merges the threads' samples until the last thread exits. Also samples resource usage when the
/// warm-up ends.
fn collect_samples(
    samples: &Receiver<ThreadSample>,
    threads: usize,
    probe: Probe<'_>,
    start: Monotonic,
    on_second: &mut impl FnMut(&Second) -> Result<(), Error>,
) -> Result<(Counts, Counts, Sample), Error> {
    let mut first = None;
    let mut collector = Collector::new(threads);
    let (mut acked, mut end_to_end) = (Counts::new(), Counts::new());
    let mut take = |second: Second| {
        acked.add(&second.acked);
        end_to_end.add(&second.end_to_end);
        on_second(&second)
    };
    loop {
        if first.is_none() && clock::now() >= start {
            first = Some(probe.sample()?);
        }
        let wait = if first.is_none() {
            start.since(clock::now())
        } else {
            FOREVER
        };
        match samples.recv_timeout(wait) {
            Ok(sample) => collector.add(&sample),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        while let Some(second) = collector.take() {
            take(second)?;
        }
    }
    for second in collector.rest() {
        take(second)?;
    }
    let first = first.map_or_else(|| probe.sample(), Ok)?;
    Ok((acked, end_to_end, first))
}
