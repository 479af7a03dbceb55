//! One run of a workload. Sets up the threads, starts them together and merges their results.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use types::Monotonic;
use wire::api::ApiKey;
use wire::messages::{init_producer_id, list_offsets};

use super::audit::{Audit, SentAs};
use super::barrier::Barrier;
use super::checker::{Checker, FlowLog};
use super::cluster::{Cluster, PartitionKey, Topology};
use super::connector::{Connector, Lookup, Route};
use super::control::{Backlog, Control, Drained};
use super::dispatcher::{Dispatcher, LoopMode};
use super::ledger::Ledger;
use super::meter::{Collector, Kind, Meter, Second, ThreadSample};
use super::overhang::Overhang;
use super::plan::{FOREVER, Flows, LoadPlan, Timing};
use super::preset::Preset;
use super::queues::Queues;
use super::sender::{self, ConnectorHandle, DRAIN_TIMEOUT, Deadline, Flow, RunContext, Sender};
use super::subscriptions::{Groups, Progress};
use super::tail::{Assignment, Sources, Tail};
use super::template::BatchTemplate;
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::incidents::INCIDENTS;
use crate::interrupt;
use crate::latency::Latencies;
use crate::observed::{Observed, Outage};
use crate::pacer::Slips;
use crate::tally::{Counts, Window};
use crate::threads;
use crate::topic::{OffsetRange, Topic};
use crate::usage::{Probe, Sample};
use crate::verification::Verification;
use crate::workload::{Acks, Rate, Role, Workload};

/// The time limit for the requests before and after a run, which may meet a leader change.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval at which the size of a backlog, or the end of a run without producers, is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The delay before the first record is due, which leaves time to route every flow.
const START_DELAY: Duration = Duration::from_millis(100);
const START_DELAY_PER_FLOW: Duration = Duration::from_micros(50);

/// The inputs of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job<'a> {
    pub(crate) workload: &'a Workload,
    /// If set, the run ends after this many records instead of after its duration.
    pub(crate) records: Option<u64>,
    /// If set, it replaces the workload's producer count, warm-up and duration.
    pub(crate) preset: Option<Preset>,
    /// If set, the schedule starts once the other parts are ready too.
    pub(crate) barrier: Option<&'a RefCell<Barrier>>,
    pub(crate) cluster: &'a Cluster,
    pub(crate) topics: &'a [Topic],
    pub(crate) topology: &'a Topology,
    pub(crate) probe: Probe<'a>,
    /// Whether the records that no consumer has read are read after the measurement.
    pub(crate) reads_back: bool,
    /// Set if the records of another run of this process may arrive in the topics during this one.
    pub(crate) shares_topics: bool,
}

/// The measurements of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The time from the end of the warm-up to the last acknowledgement, or in an open loop to
    /// the end of the last record's interval if that is later.
    pub(crate) elapsed: Duration,
    /// The part of that time which the rates refer to.
    pub(crate) rate_time: Duration,
    /// Records that brokers acknowledged. Without producers, those that consumers received.
    pub(crate) acked: Counts,
    /// Records that consumers received.
    pub(crate) end_to_end: Counts,
    pub(crate) slips: Slips,
    pub(crate) observed: Observed,
    pub(crate) verification: Verification,
    pub(crate) backlog: Option<Drained>,
    /// Set if a broker has declined a fetch session.
    pub(crate) lacks_session: bool,
    pub(crate) first: Sample,
    pub(crate) last: Sample,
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
    /// Stands for the producers of other processes, up to the given time.
    Timer(Monotonic),
}

/// The result of one thread. For consumers it starts with the number of unread records.
enum WorkerResult {
    Sent(sender::Outcome),
    Nothing,
    Read(u64, Vec<Checker>),
}

/// The flows of one sender thread, and their dispatcher.
struct SenderPlan {
    flows: Vec<Flow>,
    dispatcher: Dispatcher,
}

impl Job<'_> {
    /// Runs the workload and calls `on_second` after each second.
    pub(crate) fn run(
        &self,
        mut on_second: impl FnMut(&Second) -> Result<(), Error>,
    ) -> Result<Outcome, Error> {
        let workload = self.workload;
        let plan = LoadPlan::new(workload, self.preset, self.topics)?;
        let threads_max = self.preset.map_or_else(threads::cores, |it| it.threads);
        let thread_count = threads_max.min(plan.producers());
        let starts = self.starts()?;
        let ledger = Ledger::new(&starts);
        let control = Control::default();
        control
            .producing
            .store(thread_count.max(1), Ordering::Release);
        let identities = self.identities(plan.producers())?;
        let (commits, groups) = self.groups()?.unzip();
        let flows = plan.flows();
        let routes = self.initial_routes(&flows, thread_count)?;
        let template = plan.template();
        let timing = plan.timing(self.start(flows.producers.len())?, self.records);
        let (mode, window) = (timing.mode, timing.window);
        let context = RunContext {
            topics: self.topics,
            acks: workload.acks,
            preset: self.preset,
            control: &control,
            ledger: &ledger,
            queues: &Queues::new(window),
            stamps: &flows.stamps,
            start: timing.start,
            window,
            deadline: self.deadline(&window),
        };
        let (sample_sender, samples) = mpsc::channel();
        let plans = sender_plans(&plan, &flows, &identities, thread_count, &timing);
        let mut workers = Vec::from_iter(groups);
        workers.extend((thread_count == 0).then_some(Worker::Timer(window.end)));
        workers.extend(self.senders((context, mode), plans, routes, &template, &sample_sender)?);
        let mut meters = thread_count;
        let sources = Sources {
            mode,
            schedules: &flows.schedules,
            template: &template,
        };
        for assignments in self.consumers(&starts) {
            let meter = Meter::new(window, meters, Kind::EndToEnd, sample_sender.clone());
            meters += 1;
            let settings = (workload, commits.clone());
            let work = (assignments, meter);
            let tail = Tail::new(context, sources, self.cluster, settings, work)?;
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
        )
        .map_err(|it| INCIDENTS.explain(it))?;
        self.summarize(results, totals, last, &context, &template)
    }

    fn deadline(&self, window: &Window) -> Deadline {
        let drain = self.preset.map_or(DRAIN_TIMEOUT, |_| FOREVER);
        Deadline {
            at: window.end.after(drain),
            follows_progress: self.records.is_some(),
        }
    }

    /// Joins the consumer groups, if the workload has any.
    fn groups(&self) -> Result<Option<(mpsc::Sender<Progress>, Worker<'_>)>, Error> {
        if !self.workload.groups || self.workload.subscriptions == 0 {
            return Ok(None);
        }
        let (commits, progress) = mpsc::channel();
        let groups = Groups::join(self.cluster, self.topics, self.workload)?;
        Ok(Some((commits, Worker::Groups(Box::new(groups), progress))))
    }

    /// Returns the offsets at which reading starts.
    fn starts(&self) -> Result<BTreeMap<PartitionKey, i64>, Error> {
        let timestamp = if self.workload.from_beginning {
            list_offsets::EARLIEST
        } else {
            list_offsets::LATEST
        };
        self.cluster.offsets(self.topics, timestamp, SETUP_TIMEOUT)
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
    fn identities(&self, producers: usize) -> Result<Vec<(i64, i16)>, Error> {
        let count = if self.workload.idempotent {
            producers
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

    /// Samples resource usage. Once a broker has exited, a workload leaves out the brokers' usage.
    fn sample(&self) -> Result<Sample, Error> {
        match self.probe.sample() {
            Err(_) if self.preset.is_none() => Probe { brokers: &[] }.sample(),
            result => result,
        }
    }

    /// Waits for any other parts, and returns the time at which the first record is due.
    fn start(&self, flows: usize) -> Result<Monotonic, Error> {
        let ready = match self.barrier {
            Some(barrier) => barrier.borrow_mut().wait()?,
            None => clock::now(),
        };
        let flows = u32::try_from(flows).unwrap_or(u32::MAX);
        Ok(ready.after(START_DELAY + START_DELAY_PER_FLOW * flows))
    }

    /// Connects every producer to the leaders of its partitions.
    fn initial_routes(&self, flows: &Flows, threads: usize) -> Result<Vec<(usize, Route)>, Error> {
        let mut counts = vec![0; threads];
        let lookup = |(flow, &producer): (usize, &usize)| {
            let thread = producer % threads;
            counts[thread] += 1;
            Lookup {
                thread,
                flow: counts[thread] - 1,
                producer,
                partition: flows.stamps.streams[flow].partition,
                connected: Vec::new(),
            }
        };
        let lookups = flows.producers.iter().enumerate().map(lookup).collect();
        let (mut routes, mut failure) = (Vec::new(), None);
        // The cause matters, because a large workload can exhaust this machine's sockets.
        let connect = |address: &str| {
            Connection::open(address)
                .map_err(|it| failure = Some(it))
                .ok()
        };
        let left = Connector::resolve(lookups, self.topology, connect, |thread, route| {
            routes.push((thread, route));
        });
        match left.first() {
            None => Ok(routes),
            Some(lookup) => Err(failure.unwrap_or_else(|| Error::NoLeader {
                partition: lookup.partition.1,
                topic: self.topics[lookup.partition.0].name.clone(),
            })),
        }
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
            // Consumers beyond the partition count stay idle.
            let partitions = (0..self.topics[topic].partitions).skip(consumer % consumers);
            let ranges: Vec<_> = partitions.step_by(consumers).map(range).collect();
            if !ranges.is_empty() {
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
        let subscriptions = self.workload.subscriptions;
        let mut inherited = 0;
        let mut unstored = 0;
        let mut take = |mut second: Second, inherited: u64| {
            let has_producers = self.workload.role != Role::Consumer;
            if !has_producers {
                second.acked = Counts {
                    latencies: Latencies::new(),
                    ..second.end_to_end
                };
            }
            acked.add(&second.acked);
            end_to_end.add(&second.end_to_end);
            let owed = inherited + acked.volume.records * u64::from(subscriptions);
            second.backlog = (subscriptions > 0 && has_producers)
                .then(|| owed.saturating_sub(end_to_end.volume.records));
            on_second(&second)
        };
        loop {
            let now = clock::now();
            if first.is_none() && now >= start {
                // Only the consumers of a closed loop count the records of the warm-up.
                if self.workload.rate == Rate::Max {
                    inherited = context.control.behind(subscriptions);
                }
                first = Some(self.sample()?);
                unstored = self.count_unstored(context).unwrap_or_default();
            }
            let mut wait = if first.is_none() {
                start.since(now)
            } else {
                FOREVER
            };
            if let Some(backlog) = &mut backlog {
                backlog.step(context.control, now);
                wait = wait.min(CHECK_INTERVAL);
            }
            match samples.recv_timeout(wait) {
                Ok(sample) => collector.add(&sample),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            while let Some(second) = collector.take() {
                take(second, inherited)?;
            }
        }
        collector.rest().try_for_each(|it| take(it, inherited))?;
        acked.inherit(unstored);
        Ok(Totals {
            acked,
            end_to_end,
            first,
            backlog: backlog.and_then(|it| it.drained),
        })
    }

    /// With acks=0, counts the records of the warm-up that are sent but not yet in the logs.
    fn count_unstored(&self, context: &RunContext<'_>) -> Option<u64> {
        if context.acks != Acks::None || context.window.start == context.start {
            return None;
        }
        let sent = context.control.acked.load(Ordering::Relaxed);
        let ends = self.cluster.ends(self.topics, Duration::ZERO).ok()?;
        sent.checked_sub(context.ledger.added(&ends))
    }

    fn summarize(
        &self,
        results: Vec<WorkerResult>,
        totals: Totals,
        last: Sample,
        context: &RunContext<'_>,
        template: &BatchTemplate,
    ) -> Result<Outcome, Error> {
        if totals.acked.requests == 0 && self.preset.is_none() {
            interrupt::check()?;
            return Err(self.explain_nothing());
        }
        let mut acked = totals.acked;
        let end_to_end = totals.end_to_end;
        let window = &context.window;
        let mut observed = self.observe(context);
        let mut slips = Slips::new();
        let mut overhang = Overhang::default();
        let (mut resent_records, mut in_doubt) = (0, 0);
        let mut logs = BTreeMap::new();
        let mut checkers = Vec::new();
        for result in results {
            match result {
                WorkerResult::Sent(sent) => {
                    slips.merge(&sent.slips);
                    overhang.add(sent.overhang);
                    observed.resent_batches += sent.resent.batches;
                    observed.unanswered_records += sent.unacked;
                    acked.last = acked.last.max(sent.processed_at);
                    resent_records += sent.resent.records;
                    in_doubt += sent.in_doubt;
                    logs.extend(sent.logs);
                }
                WorkerResult::Nothing => {}
                WorkerResult::Read(unread, read) => {
                    observed.unread_records += unread;
                    checkers.extend(read);
                }
            }
        }
        let audit = self.audit(context, template);
        let logs: Vec<_> = logs.into_values().collect();
        acked.last = audit.wait_until_stored(&logs).unwrap_or(acked.last);
        let elapsed = self.end(acked.last, window).since(window.start);
        let verification = if self.workload.role == Role::Consumer {
            // Any reading after the end is catching up.
            acked.last = acked.last.min(window.end);
            audit.judge_marks(&checkers)
        } else {
            let verification = verify(&audit, &logs, checkers, &mut observed);
            // Any surplus beyond the resent records was written by somebody else.
            let own = |surplus: u64| surplus.saturating_sub(in_doubt).min(resent_records);
            observed.duplicated_records = observed.duplicated_records.map(own);
            verification
        };
        observed.catch_up_s = (acked.requests > 0 && end_to_end.requests > 0)
            .then(|| end_to_end.last.since(acked.last).as_secs_f64());
        Ok(Outcome {
            elapsed,
            rate_time: overhang.rate_time(&acked, elapsed, observed.schedule_s),
            acked,
            end_to_end,
            slips,
            observed,
            verification,
            backlog: totals.backlog,
            lacks_session: context.control.lacks_session.load(Ordering::Relaxed),
            first: totals.first.unwrap_or(last),
            last,
        })
    }

    /// Returns the observations that are in the threads' shared state.
    fn observe(&self, context: &RunContext<'_>) -> Observed {
        let RunContext { ledger, window, .. } = context;
        let Queues {
            ready,
            acked,
            consumed,
        } = context.queues;
        let workload = self.workload;
        let mut it = Observed {
            outage: ledger.longest_wait().map(|(length, at)| Outage {
                longest_ms: length.as_secs_f64() * 1000.0,
                at_s: at.since(window.start).as_secs_f64(),
                leader_changes: ledger.leader_changes(),
            }),
            ..Observed::default()
        };
        // Such a run pauses its consumers on purpose, and has no fixed length.
        if workload.has_backlog() {
            return it;
        }
        if workload.rate != Rate::Max {
            it.schedule_s = Some(window.end.since(window.start).as_secs_f64());
            it.queue_growth_records = acked.growth(ready, 1, Duration::ZERO);
        }
        let wait = match workload.consumer.fetch_min.as_usize() {
            // Any batch fills such a fetch.
            ..=record::BATCH_HEADER_SIZE => Duration::ZERO,
            _ => Duration::from_millis(workload.consumer.wait_ms.into()),
        };
        it.backlog_growth_records = if workload.role == Role::Consumer {
            consumed.growth(ready, 1, wait)
        } else {
            consumed.growth(acked, workload.subscriptions.into(), wait)
        };
        it
    }

    fn explain_nothing(&self) -> Error {
        match INCIDENTS.explain(Error::NothingMeasured) {
            Error::NothingMeasured if self.workload.role == Role::Consumer => Error::Usage(
                "no intact record of a run with --role producer arrived during the measurement",
            ),
            error => error,
        }
    }

    /// Returns the end of the measured time. At a fixed rate, n records take n intervals, although
    /// the last one is due after n - 1.
    fn end(&self, acked_at: Monotonic, window: &Window) -> Monotonic {
        let Rate::PerSecond(rate) = self.workload.rate else {
            return acked_at;
        };
        let interval = match self.workload.fractional_rate {
            Some(rate) => Duration::from_secs_f64(rate.recip()),
            None => Duration::from_secs(1) / rate.get(),
        };
        acked_at.after(interval).min(window.end).max(acked_at)
    }

    fn audit<'a>(&'a self, context: &RunContext<'a>, template: &'a BatchTemplate) -> Audit<'a> {
        Audit {
            cluster: self.cluster,
            topics: self.topics,
            stamps: context.stamps,
            template,
            ledger: context.ledger,
            sent_as: match self.workload.acks {
                Acks::None => SentAs::Unacknowledged,
                Acks::Leader | Acks::All => SentAs::Acknowledged,
            },
            reads_back: self.reads_back,
            start: context.start,
            shares_topics: self.shares_topics,
        }
    }
}

/// Divides the producers among the sender threads.
fn sender_plans(
    plan: &LoadPlan<'_>,
    all: &Flows,
    identities: &[(i64, i16)],
    threads: usize,
    timing: &Timing,
) -> Vec<SenderPlan> {
    let flow = |id: usize| Flow {
        id,
        producer: all.producers[id],
        partition: all.stamps.streams[id].partition,
        identity: identities.get(all.producers[id]).copied(),
        epoch_start: 0,
        is_deduplicated: !identities.is_empty(),
        log: FlowLog::default(),
    };
    let of_thread = |thread| {
        let own = (0..all.producers.len()).filter(|&it| all.producers[it] % threads == thread);
        let schedules = own.clone().map(|it| (it, all.schedules[it].clone()));
        let mode = timing.mode.for_thread(thread, threads);
        SenderPlan {
            dispatcher: plan.dispatcher(&Timing { mode, ..*timing }, schedules.collect()),
            flows: own.map(flow).collect(),
        }
    };
    (0..threads).map(of_thread).collect()
}

/// Checks the records of the run's own producers. Counts every surplus record as duplicated.
fn verify(
    audit: &Audit<'_>,
    logs: &[FlowLog],
    mut checkers: Vec<Checker>,
    observed: &mut Observed,
) -> Verification {
    let consumed = consumed(&checkers);
    if checkers.is_empty() {
        checkers.extend(audit.ledger.starts().map(|it| Checker::new(0, it.0, it.1)));
    }
    let (verification, balance) = audit.run(logs, checkers);
    if audit.sent_as != SentAs::Unacknowledged {
        observed.duplicated_records = balance.map(|it| it.surplus);
    } else if let Some(consumed) = consumed {
        // No acknowledgement has told the consumers of the records that became visible late.
        let late = verification.checked.saturating_sub(consumed);
        observed.unread_records = observed.unread_records.max(late);
    }
    verification
}

/// Counts the records that any consumer has read, or returns `None` if there are no consumers.
fn consumed(checkers: &[Checker]) -> Option<u64> {
    let mut partitions: BTreeMap<PartitionKey, u64> = BTreeMap::new();
    for it in checkers {
        let count = partitions.entry(it.partition).or_default();
        *count = it.checked().max(*count);
    }
    partitions.into_values().reduce(u64::saturating_add)
}

impl<'a> Worker<'a> {
    fn run(self, control: &'a Control) -> Result<WorkerResult, Error> {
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
            Self::Timer(end) => {
                while clock::now() < end && !control.is_stopped() {
                    clock::sleep_until(end.min(clock::now().after(CHECK_INTERVAL)));
                }
                control.producing.fetch_sub(1, Ordering::Release);
                Ok(WorkerResult::Nothing)
            }
            Self::Tail(tail) => tail.run().map(|it| WorkerResult::Read(it.0, it.1)),
            Self::Groups(mut groups, progress) => groups
                .run(&progress, &INCIDENTS)
                .map(|()| WorkerResult::Nothing),
        }
    }
}
