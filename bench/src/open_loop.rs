//! `open-loop` produces single records at a fixed rate, regardless of the broker's speed.
//!
//! ```text
//! schedule ── n-th record due ──► sender of connection n mod C ──► broker ──► receiver: ack - due
//!                                        │                           │
//!                                        └─ slip = sent - due        └──► tail: delivery - due
//! ```
//!
//! Each connection has a sender thread and a receiver thread, so a slow response does not delay
//! later requests. Each record carries its due time, which the tail consumer in this process
//! compares with the same clock.

use std::time::Duration;

use record::{Batch, DECOMPRESSED_SIZE_MAX, Records};
use types::Monotonic;
use wire::api::ApiKey;

use crate::args::{self, FetchSizes, Pace, Target};
use crate::batches::{self, Acks, Stamped};
use crate::clock;
use crate::connection::{Connection, ResponseReader};
use crate::error::Error;
use crate::latency::Latencies;
use crate::pacer::{Schedule, Slips, Stride, Timing};
use crate::reader::Reader;
use crate::report::{Environment, Report, Since, Throughput};
use crate::run::{sample_at, with_topic};
use crate::socket::Socket;
use crate::tally::{Tally, Volume, Window};
use crate::threads;
use crate::topic::{OffsetRange, Topic};
use crate::units;
use crate::usage::{Sample, Usage, Work};

pub(crate) fn run(options: &args::OpenLoop) -> Result<(), Error> {
    let args::Run { target, topic, .. } = &options.run;
    let report = with_topic(target, topic, "open-loop", |topic| measure(options, topic))?;
    target.print(&report)
}

fn measure(options: &args::OpenLoop, topic: &Topic) -> Result<Report, Error> {
    let length = &options.run.length;
    let plan = Plan {
        target: &options.run.target,
        topic,
        pace: &options.pace,
        acks: options.acks,
        end_to_end: options.end_to_end,
    };
    let round = plan.run(length.warm_up(), length.measured())?;
    let (tally, elapsed) = Tally::sum(&round.window, &round.tallies);
    let work = Work {
        requests: tally.requests,
        bytes: 0, // A cost per GiB is meaningless for single records.
    };
    Ok(Report {
        work: "open-loop",
        label: options.run.target.label.clone(),
        options: serde_json::to_value(options)?,
        environment: Environment::here(),
        seconds: elapsed.as_secs_f64(),
        throughput: Throughput::of(&tally, elapsed),
        latency_since: Since::Due,
        latency: Some(tally.latencies.percentiles()),
        end_to_end: options.end_to_end.then(|| round.end_to_end.percentiles()),
        slip: Some(round.slips.slip()),
        usage: Usage::between(&round.first, &round.last, work),
    })
}

/// The parameters of an open loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) target: &'a Target,
    pub(crate) topic: &'a Topic,
    pub(crate) pace: &'a Pace,
    /// Must not be [`Acks::None`].
    pub(crate) acks: Acks,
    /// Whether to also consume at the tail.
    pub(crate) end_to_end: bool,
}

/// The measurements of an open loop.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) window: Window,
    /// The acknowledgements that each thread counted.
    pub(crate) tallies: Vec<Tally>,
    /// Latencies from due time to delivery to the tail consumer.
    pub(crate) end_to_end: Latencies,
    pub(crate) slips: Slips,
    /// Resource counters at the end of the warm-up.
    pub(crate) first: Sample,
    /// Resource counters at the end of the run.
    pub(crate) last: Sample,
}

impl Plan<'_> {
    /// Sends for `warm_up` plus `measured`, and then waits for all responses.
    pub(crate) fn run(&self, warm_up: Duration, measured: Duration) -> Result<Round, Error> {
        if self.acks == Acks::None {
            return Err(Error::Usage("measuring latency requires acks 1 or all"));
        }
        let mut workers = self.connect()?;
        if self.end_to_end {
            let connection = Connection::open(&self.target.broker)?;
            workers.push(Worker::Tail(Tail::new(connection, self.topic)?));
        }
        let start = clock::now();
        let window = Window::new(start, warm_up, measured);
        let schedule = Schedule {
            start,
            rate_per_second: self.pace.rate,
        };
        let timing = Timing {
            schedule,
            measured_from: window.start,
            count: schedule.count_within(window.end.since(start)),
        };
        let probe = self.target.probe();
        let (outcomes, first) = threads::run(
            workers,
            |worker| worker.run(&timing, &window),
            || sample_at(probe, window.start),
        )?;
        let mut round = Round {
            window,
            tallies: Vec::new(),
            end_to_end: Latencies::new(),
            slips: Slips::new(),
            first,
            last: probe.sample()?,
        };
        for outcome in outcomes {
            round.slips.merge(&outcome.slips);
            round.end_to_end.merge(&outcome.end_to_end);
            round.tallies.push(outcome.tally);
        }
        Ok(round)
    }

    /// Opens the connections and creates a sender and a receiver for each.
    fn connect(&self) -> Result<Vec<Worker>, Error> {
        let count = self.pace.connections.get();
        let record = Stamped::new(self.pace.record_size.as_usize());
        let volume = Volume {
            batches: 1,
            records: 1,
            bytes: units::count(record.clone().batch(Monotonic::ZERO)?.len()),
        };
        let mut workers = Vec::new();
        let connections = batches::connect(&self.target.broker, count)?;
        for (index, connection) in connections.into_iter().enumerate() {
            let version = connection.version(ApiKey::Produce)?;
            let stride = Stride {
                first: units::count(index),
                step: units::count(count),
            };
            workers.push(Worker::Receiver(Receiver {
                incoming: connection.incoming,
                version,
                stride,
                volume,
            }));
            workers.push(Worker::Sender(Sender {
                outgoing: connection.outgoing,
                version,
                stride,
                topic: self.topic.clone(),
                partitions: batches::assigned_partitions(self.topic.partitions, count, index),
                acks: self.acks,
                record: record.clone(),
            }));
        }
        Ok(workers)
    }
}

/// The role of one thread.
enum Worker {
    Sender(Sender),
    Receiver(Receiver),
    Tail(Tail),
}

/// A thread's measurements. Only the field for its role is filled.
struct Outcome {
    /// Filled by a sender.
    slips: Slips,
    /// Filled by a receiver.
    tally: Tally,
    /// Filled by the tail consumer.
    end_to_end: Latencies,
}

impl Worker {
    /// Runs until this thread has sent, received or consumed all of its records.
    fn run(self, timing: &Timing, window: &Window) -> Result<Outcome, Error> {
        let mut outcome = Outcome {
            slips: Slips::new(),
            tally: Tally::new(window),
            end_to_end: Latencies::new(),
        };
        match self {
            Self::Sender(sender) => sender.run(timing, &mut outcome.slips)?,
            Self::Receiver(receiver) => receiver.run(timing, &mut outcome.tally)?,
            Self::Tail(tail) => tail.run(timing, &mut outcome.end_to_end)?,
        }
        Ok(outcome)
    }
}

/// Sends one connection's records at their due times.
struct Sender {
    outgoing: Socket,
    /// The negotiated Produce version.
    version: i16,
    stride: Stride,
    topic: Topic,
    /// The partitions to write to, round-robin.
    partitions: Vec<i32>,
    /// Never [`Acks::None`].
    acks: Acks,
    record: Stamped,
}

impl Sender {
    fn run(mut self, timing: &Timing, slips: &mut Slips) -> Result<(), Error> {
        let mut partitions = self.partitions.chunks(1).cycle();
        for (due, correlation_id) in self.stride.due_times(timing) {
            let batch = self.record.batch(due)?;
            let partition = partitions.next().unwrap_or_default();
            let mut request =
                batches::request(&self.topic, partition, &batch, self.acks, self.version)?;
            clock::sleep_until(due);
            if due >= timing.measured_from {
                slips.record(due, clock::now());
            }
            request.send(&mut self.outgoing, correlation_id)?;
        }
        Ok(())
    }
}

/// Reads one connection's responses.
struct Receiver {
    incoming: ResponseReader,
    /// The negotiated Produce version.
    version: i16,
    stride: Stride,
    /// The size of each request.
    volume: Volume,
}

impl Receiver {
    fn run(mut self, timing: &Timing, tally: &mut Tally) -> Result<(), Error> {
        for (due, correlation_id) in self.stride.due_times(timing) {
            batches::wait_for_ack(&mut self.incoming, self.version, correlation_id)?;
            if due >= timing.measured_from {
                tally.count(self.volume, due, clock::now());
            }
        }
        Ok(())
    }
}

/// Consumes new records from all partitions.
struct Tail {
    reader: Reader,
}

impl Tail {
    /// Starts at the current end of each partition.
    fn new(mut connection: Connection, topic: &Topic) -> Result<Self, Error> {
        let from_end = |it: OffsetRange| OffsetRange {
            start: it.end,
            end: i64::MAX,
            ..it
        };
        let ends = topic.offset_ranges(&mut connection)?;
        let ends = ends.into_iter().map(from_end).collect();
        let reader = Reader::new(connection, topic, &FetchSizes::TAIL, ends)?;
        Ok(Self { reader })
    }

    fn run(mut self, timing: &Timing, latencies: &mut Latencies) -> Result<(), Error> {
        let mut left = timing.count;
        while left > 0 {
            self.reader.fetch(|batch| {
                let now = clock::now();
                let mut due_times = Vec::with_capacity(1);
                read_due_times(batch, &mut due_times)?;
                for due in due_times {
                    if due > now || due < timing.schedule.start {
                        return Err(Error::ForeignRecord);
                    }
                    left = left.checked_sub(1).ok_or(Error::ForeignRecord)?;
                    if due >= timing.measured_from {
                        latencies.record(now.since(due));
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Appends the due time of each record in `batch` to `due_times`.
fn read_due_times(batch: &Batch<'_>, due_times: &mut Vec<Monotonic>) -> Result<(), Error> {
    let body =
        record::decompress(batch, DECOMPRESSED_SIZE_MAX).map_err(|_| Error::ForeignRecord)?;
    for record in Records::new(batch.header(), &body) {
        let value = record.map_err(|_| Error::ForeignRecord)?.value;
        due_times.push(value.and_then(Stamped::due).ok_or(Error::ForeignRecord)?);
    }
    Ok(())
}
