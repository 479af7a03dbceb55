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

use types::Monotonic;
use wire::api::ApiKey;

use crate::args::{self, Pace, Target};
use crate::batches::{self, Acks, Stamped};
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::lane::{Part, Receiver, Sender, Tail, Timing, Turn};
use crate::latency::Latencies;
use crate::pacer::{Schedule, Slips};
use crate::report::{self, Environment, Moved, Report, Since};
use crate::run::{sample_at, with_topic};
use crate::tally::{Load, Tally, Window};
use crate::threads;
use crate::topic::Topic;
use crate::units;
use crate::usage::{Sample, Usage, Work};

pub(crate) fn run(options: &args::OpenLoop) -> Result<(), Error> {
    let args::Run { target, topic, .. } = &options.run;
    let report = with_topic(target, topic, "open-loop", |topic| measure(options, topic))?;
    report::print(&report, target.json)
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
        moved: Moved::of(&tally, elapsed),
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
            return Err(Error::Usage("latency needs answers: acks 1 or all"));
        }
        let mut parts = self.lanes()?;
        if self.end_to_end {
            let connection = Connection::open(&self.target.broker)?;
            parts.push(Part::Tail(Tail::new(connection, self.topic)?));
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
            parts,
            |part| part.run(&timing, &window),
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
    fn lanes(&self) -> Result<Vec<Part>, Error> {
        let count = self.pace.connections.get();
        let record = Stamped::new(self.pace.record_size.as_usize());
        let load = Load {
            batches: 1,
            records: 1,
            bytes: units::count(record.clone().batch(Monotonic::ZERO)?.len()),
        };
        let mut parts = Vec::new();
        let connections = batches::connect(&self.target.broker, count)?;
        for (index, connection) in connections.into_iter().enumerate() {
            let version = connection.version(ApiKey::Produce)?;
            let turn = Turn {
                first: units::count(index),
                step: units::count(count),
            };
            parts.push(Part::Receiver(Receiver {
                incoming: connection.incoming,
                version,
                turn,
                load,
            }));
            parts.push(Part::Sender(Sender {
                outgoing: connection.outgoing,
                version,
                turn,
                topic: self.topic.clone(),
                partitions: batches::share(self.topic.partitions, count, index),
                acks: self.acks,
                record: record.clone(),
            }));
        }
        Ok(parts)
    }
}
