//! `produce`, `unbatched` and `open-loop`, which are fixed loads for the engine in `load`.
//! `capacity` and `cold` build on them.

use std::num::NonZeroUsize;
use std::time::Duration;

use serde::Serialize;
use types::ByteCount;

use crate::args::{self, Pace, Target};
use crate::connection::Connection;
use crate::description::Description;
use crate::error::Error;
use crate::load::{Cluster, Job, Outcome, Preset};
use crate::report::{Report, Since, Throughput};
use crate::run::with_topic;
use crate::topic::Topic;
use crate::units::{self, Size};
use crate::usage::{Usage, Work};
use crate::verification::{self, Verification};
use crate::workload::{Acks, Rate, Workload};
use crate::{clock, interrupt, threads};

/// The time limit for filling a history topic.
const FILL_TIME_MAX: Duration = Duration::from_hours(1);

/// Sends batches as fast as they are acknowledged, with a window of requests in flight on each
/// connection.
pub(crate) fn produce(options: &args::Produce) -> Result<(), Error> {
    let mut load = Load::closed(options.connections, options.record_size, options.acks);
    load.workload.batch_size = options.batch_size;
    load.workload.in_flight = options.in_flight;
    load.preset.batches_per_request = options.batches_per_request.get();
    if let Some(bytes) = options.bytes {
        load.preset.bytes_max = bytes.0.0.div_ceil(units::count(load.preset.threads));
    }
    interrupt::listen()?;
    load.report("produce", &options.run, options)
}

/// Sends one record per request, with one request in flight and one partition per connection.
pub(crate) fn unbatched(options: &args::Unbatched) -> Result<(), Error> {
    if options.acks == Acks::None {
        return Err(Error::Usage("a closed loop requires acks 1 or all"));
    }
    let mut load = Load::closed(options.connections, options.record_size, options.acks);
    load.preset.threads = options.threads.map_or_else(threads::cores, usize::from);
    load.preset.partitions_max = 1;
    interrupt::listen()?;
    load.report("unbatched", &options.run, options)
}

/// Sends one record per request at a fixed rate, regardless of the broker's speed.
pub(crate) fn open_loop(options: &args::OpenLoop) -> Result<(), Error> {
    let load = Load::open(&options.pace, options.acks, options.end_to_end)?;
    load.report("open-loop", &options.run, options)
}

/// Writes `size` bytes to a topic in large batches, as fast as possible.
pub(crate) fn fill(target: &Target, topic: &Topic, size: Size) -> Result<Verification, Error> {
    let mut load = Load::closed(NonZeroUsize::MIN, Size(ByteCount::kib(1)), Acks::All);
    load.workload.batch_size = Size(ByteCount::kib(512));
    load.workload.in_flight = NonZeroUsize::MIN.saturating_add(3);
    load.preset.bytes_max = size.0.0;
    // Reading the history back would take as long as several rounds.
    let target = Target {
        no_read_back: true,
        ..target.clone()
    };
    let outcome = load.run(&target, topic, Duration::ZERO, FILL_TIME_MAX)?;
    Ok(outcome.verification)
}

/// A load on one topic of one broker.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    workload: Workload,
    preset: Preset,
}

impl Load {
    /// Returns a closed loop of single records. Each connection has its own thread and one request
    /// in flight.
    fn closed(connections: NonZeroUsize, record_size: Size, acks: Acks) -> Self {
        let workload = Workload {
            rate: Rate::Max,
            record_size,
            batch_size: Size(ByteCount::ZERO),
            in_flight: NonZeroUsize::MIN,
            acks,
            ..Workload::default()
        };
        let preset = Preset {
            producers: connections.get(),
            threads: connections.get(),
            partitions_max: usize::MAX,
            batches_per_request: 1,
            bytes_max: u64::MAX,
            timestamp: Some(clock::wall()),
            filler: None,
            warm_up: Duration::ZERO,
            duration: Duration::ZERO,
        };
        Self { workload, preset }
    }

    /// Returns an open loop of single records, with a consumer at the tail if `end_to_end` is set.
    pub(crate) fn open(pace: &Pace, acks: Acks, end_to_end: bool) -> Result<Self, Error> {
        if acks == Acks::None {
            return Err(Error::Usage("measuring latency requires acks 1 or all"));
        }
        // The consumer learns a record's due time from its first 8 bytes.
        let record_size = pace.record_size.max(Size(ByteCount(8)));
        let mut load = Self::closed(pace.connections, record_size, acks);
        load.workload.rate = Rate::PerSecond(pace.rate);
        load.workload.subscriptions = end_to_end.into();
        (load.preset.threads, load.preset.timestamp) = (threads::cores(), None);
        load.preset.filler = Some(b'.');
        Ok(load)
    }

    /// Sends for `warm_up` plus `duration`, and then waits for all responses.
    pub(crate) fn run(
        &self,
        target: &Target,
        topic: &Topic,
        warm_up: Duration,
        duration: Duration,
    ) -> Result<Outcome, Error> {
        let (cluster, topics) = (Cluster::direct(&target.broker), std::slice::from_ref(topic));
        let topology = cluster.topology(&mut Connection::open(&target.broker)?, topics)?;
        let job = Job {
            workload: &self.workload,
            records: None,
            barrier: None,
            preset: Some(Preset {
                warm_up,
                duration,
                ..self.preset
            }),
            cluster: &cluster,
            topics,
            topology: &topology,
            probe: target.probe(),
            reads_back: !target.no_read_back,
            shares_topics: false,
        };
        job.run(|_| Ok(()))
    }

    /// Runs the load as the subcommand `name` and prints the result.
    fn report(
        &self,
        name: &'static str,
        run: &args::Run,
        options: &impl Serialize,
    ) -> Result<(), Error> {
        let args::Run {
            target,
            topic,
            length,
        } = run;
        let (topic, outcome) = with_topic(target, topic, name, |topic| {
            let description = Description::fetch(&target.broker, topic, self.workload.acks)?;
            let outcome = self.run(target, topic, length.warm_up(), length.measured())?;
            Ok((description, outcome))
        })?;
        let (workload, acked) = (&self.workload, &outcome.acked);
        if acked.requests == 0 {
            verification::check(outcome.verification.failure())?;
            interrupt::check()?;
            return Err(Error::NothingMeasured);
        }
        let is_open = workload.rate != Rate::Max;
        let work = Work {
            requests: acked.with_warm_up().requests,
            payload_bytes: if name == "produce" {
                acked.volume.payload_bytes
            } else {
                0
            },
            // A cost per GiB is meaningless for single records.
            bytes: if name == "produce" {
                acked.volume.bytes
            } else {
                0
            },
        };
        let report = Report {
            header: target.header(name, options)?,
            topic,
            seconds: outcome.elapsed.as_secs_f64(),
            throughput: Throughput::produced(acked, outcome.rate_time),
            latency_since: if is_open { Since::Due } else { Since::Sent },
            latency: (workload.acks != Acks::None).then(|| acked.latencies.percentiles()),
            end_to_end: (workload.subscriptions > 0)
                .then(|| outcome.end_to_end.latencies.percentiles()),
            slip: is_open.then(|| outcome.slips.slip()),
            usage: Usage::between(&outcome.first, &outcome.last, work),
            observed: Some(outcome.observed),
            verification: outcome.verification,
        };
        target.print(&report)
    }
}
