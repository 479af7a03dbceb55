//! One run of a workload. Sets up the threads, starts them together and merges their results.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender as Channel};
use std::time::Duration;

use types::Monotonic;

use super::cluster::{Cluster, Layout};
use super::dispatcher::{Closed, Dispatcher, Drive};
use super::guide::{Guide, Home, Wish};
use super::meter::{Collector, Counts, Kind, Meter, Portion, Second};
use super::parcel::{self, Key, Parcel, RecordShape};
use super::rhythm::{Beat, Dealing};
use super::sender::{self, Common, Flow, Post, Sender};
use super::tail::{Share, Tail};
use crate::batches;
use crate::clock;
use crate::error::Error;
use crate::pacer::{Schedule, Slips};
use crate::tally::Window;
use crate::threads;
use crate::topic::{Extent, Topic};
use crate::units;
use crate::usage::{Probe, Sample};
use crate::workload::{Rate, Workload};

/// The time to wait for outstanding responses after the end of a run.
const DRAIN: Duration = Duration::from_secs(10);

/// The delay before the first record is due, which leaves time to encode every flow's envelope.
const LEAD: Duration = Duration::from_millis(100);
const LEAD_OF_FLOW: Duration = Duration::from_micros(50);

/// A conservative encoding speed, used to extend the start delay for large batches.
const LEAD_BYTES: usize = 1000;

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
    pub(crate) layout: &'a Layout,
    pub(crate) probe: Probe<'a>,
}

/// The measurements of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The time from the end of the warm-up to the last acknowledgement.
    pub(crate) elapsed: Duration,
    /// Records that brokers acknowledged.
    pub(crate) answers: Counts,
    /// Records that consumers received.
    pub(crate) end_to_end: Counts,
    pub(crate) slips: Slips,
    /// The number of batches that were resent after a retriable error or a broken connection.
    pub(crate) resent: u64,
    /// The number of records that were due but never acknowledged. Their latency is the time that
    /// they had waited.
    pub(crate) unanswered: u64,
    /// The number of records that consumers did not receive in time.
    pub(crate) unread: u64,
    pub(crate) first: Sample,
    pub(crate) last: Sample,
}

/// The role of one thread.
enum Part<'a> {
    Sender(Box<Sender<'a>>),
    Guide(Guide, Receiver<Wish>, Vec<Channel<Home>>),
    Tail(Box<Tail<'a>>),
}

/// The result of one thread. For consumers it is the number of unread records.
enum Done {
    Sent(sender::Outcome),
    Guided,
    Read(u64),
}

/// The flows of one sender thread, and their dispatcher.
struct Team {
    flows: Vec<Flow>,
    dispatcher: Dispatcher,
}

/// The start time, loop mode and measurement window of a run.
struct Timing {
    start: Monotonic,
    drive: Drive,
    window: Window,
}

impl Job<'_> {
    /// Runs the workload and calls `on_second` after each second.
    pub(crate) fn run(
        &self,
        mut tell: impl FnMut(&Second) -> Result<(), Error>,
    ) -> Result<Outcome, Error> {
        let workload = self.workload;
        let shape = RecordShape {
            value_size: workload.record_size.as_usize(),
            keyed: workload.keys > 0,
        };
        let full = Parcel::records_within(shape, workload.batch_size.as_usize())?;
        let thread_count = threads::cores().min(self.producers());
        let (flow_count, homes) = self.first_homes(thread_count)?;
        let timing = self.timing(full, flow_count);
        let Timing {
            start,
            drive,
            window,
        } = timing;
        let common = Common {
            topics: self.topics,
            acks: workload.acks,
            start,
            window,
            deadline: window.end.after(DRAIN),
        };
        let producing = AtomicUsize::new(thread_count);
        let (collect, portions) = mpsc::channel();
        let (wish, wished) = mpsc::channel();
        let parcel = Parcel::new(shape, drive.batch_records())?;
        let mut parts = Vec::new();
        let mut doors = Vec::new();
        for team in self.teams(thread_count, &timing) {
            let thread = doors.len();
            let (door, arrivals) = mpsc::channel();
            doors.push(door);
            let meter = Meter::new(window, thread, Kind::Answers, collect.clone());
            let post = Post {
                thread,
                wishes: wish.clone(),
                homes: arrivals,
            };
            let load = (team.flows, parcel.clone());
            let sender = Sender::new(common, drive, team.dispatcher, load, (meter, post))?;
            parts.push(Part::Sender(Box::new(sender)));
        }
        for (thread, home) in homes {
            if let Some(Part::Sender(sender)) = parts.get_mut(thread) {
                sender.settle(home)?;
            }
        }
        let mut meters = thread_count;
        for shares in self.consumers()? {
            let meter = Meter::new(window, meters, Kind::EndToEnd, collect.clone());
            meters += 1;
            let load = (shares, meter);
            let tail = Tail::new(common, drive, self.cluster, &producing, load)?;
            parts.push(Part::Tail(Box::new(tail)));
        }
        let guide = Guide {
            cluster: self.cluster.clone(),
            topics: self.topics.to_vec(),
        };
        parts.push(Part::Guide(guide, wished, doors));
        drop((collect, wish));
        let (done, watched) = threads::run(
            parts,
            |part| part.run(&producing),
            || watch(&portions, meters, self.probe, window.start, &mut tell),
        )?;
        self.sum_up(done, watched, window)
    }

    /// Returns the total number of producers, across all topics.
    fn producers(&self) -> usize {
        self.topics.len() * usize::from(self.workload.producers.get())
    }

    fn partitions(&self) -> usize {
        let topic = self.topics.first();
        topic.map_or(1, |topic| usize::try_from(topic.partitions).unwrap_or(1))
    }

    fn dealing(&self) -> Dealing {
        Dealing {
            producers: self.producers(),
            partitions: self.partitions(),
            keyed: self.workload.keys > 0,
        }
    }

    /// Computes the schedule. `full` is the number of records in a full batch.
    fn timing(&self, full: u64, flows: usize) -> Timing {
        let workload = self.workload;
        let written = flows * workload.batch_size.as_usize() / LEAD_BYTES;
        let written = Duration::from_micros(units::count(written));
        let flows = u32::try_from(flows).unwrap_or(u32::MAX);
        let start = clock::now().after(LEAD + LEAD_OF_FLOW * flows + written);
        let mut window = Window::new(start, workload.warm_up(), workload.duration());
        let drive = match workload.rate {
            Rate::PerSecond(rate_per_second) => {
                let schedule = Schedule {
                    start,
                    rate_per_second,
                };
                let all = schedule.count_within(window.end.since(start));
                let count = self.records.unwrap_or(all);
                window.end = schedule.due(count);
                let linger = workload.linger();
                Drive::Open(Beat::new(schedule, count, self.dealing(), full, linger))
            }
            Rate::Max => {
                if self.records.is_some() {
                    window.end = start.after(FOREVER);
                }
                Drive::Closed(Closed {
                    in_flight_max: workload.in_flight.get(),
                    end: window.end,
                    batch_records: full,
                    records_left: self.records.unwrap_or(u64::MAX),
                })
            }
        };
        Timing {
            start,
            drive,
            window,
        }
    }

    /// Lists the producer and partition of every flow. Partitions that no key maps to are skipped.
    fn routes(&self) -> Vec<(usize, (usize, i32))> {
        let keys = self.keys();
        let mut routes = Vec::new();
        for producer in 0..self.producers() {
            let topic = producer % self.topics.len();
            for partition in 0..self.partitions() {
                if keys.as_ref().is_none_or(|keys| !keys[partition].is_empty()) {
                    let partition = i32::try_from(partition).unwrap_or(i32::MAX);
                    routes.push((producer, (topic, partition)));
                }
            }
        }
        routes
    }

    fn keys(&self) -> Option<Vec<Vec<Key>>> {
        let count = NonZeroU32::new(self.workload.keys)?;
        Some(parcel::keys_by_partition(count.get(), self.partitions()))
    }

    /// Connects every producer to the leaders of its partitions.
    fn first_homes(&self, threads: usize) -> Result<(usize, Vec<(usize, Home)>), Error> {
        let mut flows = vec![0; threads];
        let wish = |(producer, place)| {
            let thread = producer % threads;
            flows[thread] += 1;
            Wish {
                thread,
                flow: flows[thread] - 1,
                producer,
                place,
                connected: Vec::new(),
            }
        };
        let wishes: Vec<Wish> = self.routes().into_iter().map(wish).collect();
        let mut homes = Vec::new();
        let count = wishes.len();
        let left = Guide::lead_home(wishes, self.layout, |thread, home| {
            homes.push((thread, home));
        });
        match left.first() {
            None => Ok((count, homes)),
            Some(wish) => Err(Error::NoLeader {
                partition: wish.place.1,
                topic: self.topics[wish.place.0].name.clone(),
            }),
        }
    }

    fn teams(&self, threads: usize, timing: &Timing) -> Vec<Team> {
        let dealing = self.dealing();
        let keys = self.keys();
        let mut flows: Vec<Vec<Flow>> = Vec::new();
        flows.resize_with(threads, Vec::new);
        let mut rhythms = vec![Vec::new(); threads];
        for (producer, place) in self.routes() {
            let partition = usize::try_from(place.1).unwrap_or_default();
            let thread = producer % threads;
            let records = timing.drive.batch_records();
            rhythms[thread].push(dealing.rhythm(producer, partition, records));
            flows[thread].push(Flow {
                producer,
                place,
                keys: keys
                    .as_ref()
                    .map_or_else(Vec::new, |it| it[partition].clone()),
                envelope: None,
            });
        }
        let teams = flows.into_iter().zip(rhythms).enumerate();
        let team = |(thread, (flows, rhythms))| {
            let drive = timing.drive.part(thread, threads);
            Team {
                flows,
                dispatcher: Dispatcher::new(drive, timing.window.start, rhythms),
            }
        };
        teams.map(team).collect()
    }

    /// Distributes the consumers of all subscriptions over threads.
    fn consumers(&self) -> Result<Vec<Vec<Share>>, Error> {
        let workload = self.workload;
        if workload.subscriptions == 0 {
            return Ok(Vec::new());
        }
        let ends = self.layout.ends(self.topics)?;
        let consumers = usize::from(workload.consumers.get());
        let mut shares = Vec::new();
        for (topic, it) in self.topics.iter().enumerate() {
            for consumer in 0..usize::from(workload.subscriptions) * consumers {
                let partitions = batches::share(it.partitions, consumers, consumer % consumers);
                let extent = |partition: i32| Extent {
                    partition,
                    start: ends.get(&(topic, partition)).copied().unwrap_or_default(),
                    end: i64::MAX,
                };
                // As in a consumer group, consumers beyond the partition count stay idle.
                if consumer % consumers < usize::try_from(it.partitions).unwrap_or_default() {
                    let extents = partitions.into_iter().map(extent).collect();
                    shares.push(Share { topic, extents });
                }
            }
        }
        let threads = threads::cores().min(shares.len());
        let mut dealt = vec![Vec::new(); threads];
        for (index, share) in shares.into_iter().enumerate() {
            dealt[index % threads].push(share);
        }
        Ok(dealt)
    }

    fn sum_up(
        &self,
        done: Vec<Done>,
        (answers, end_to_end, first): (Counts, Counts, Sample),
        window: Window,
    ) -> Result<Outcome, Error> {
        let mut outcome = Outcome {
            elapsed: answers.last.since(window.start),
            answers,
            end_to_end,
            slips: Slips::new(),
            resent: 0,
            unanswered: 0,
            unread: 0,
            first,
            last: self.probe.sample()?,
        };
        for done in done {
            match done {
                Done::Sent(sent) => {
                    outcome.slips.merge(&sent.slips);
                    outcome.resent += sent.resent;
                    outcome.unanswered += sent.unanswered;
                }
                Done::Guided => {}
                Done::Read(unread) => outcome.unread += unread,
            }
        }
        if outcome.answers.requests == 0 {
            return Err(Error::NothingMeasured);
        }
        Ok(outcome)
    }
}

impl Part<'_> {
    fn run(self, producing: &AtomicUsize) -> Result<Done, Error> {
        match self {
            Self::Sender(sender) => {
                let outcome = sender.run();
                producing.fetch_sub(1, Ordering::Release);
                outcome.map(Done::Sent)
            }
            Self::Guide(guide, wishes, homes) => {
                guide.run(&wishes, &homes);
                Ok(Done::Guided)
            }
            Self::Tail(tail) => tail.run().map(Done::Read),
        }
    }
}

/// Merges the threads' samples until the last thread exits. Also samples resource usage when the
/// warm-up ends.
fn watch(
    portions: &Receiver<Portion>,
    threads: usize,
    probe: Probe<'_>,
    start: Monotonic,
    tell: &mut impl FnMut(&Second) -> Result<(), Error>,
) -> Result<(Counts, Counts, Sample), Error> {
    let mut first = None;
    let mut collector = Collector::new(threads);
    let (mut answers, mut end_to_end) = (Counts::new(), Counts::new());
    let mut take = |second: Second| {
        answers.add(&second.answers);
        end_to_end.add(&second.end_to_end);
        tell(&second)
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
        match portions.recv_timeout(wait) {
            Ok(portion) => collector.add(&portion),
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
    Ok((answers, end_to_end, first))
}
