//! `unbatched` is a closed loop with one record per request and one request in flight per
//! connection.
//!
//! A few threads serve all connections. Each visits its connections round-robin, reads the
//! response, and immediately sends the next request. All but one connection per thread therefore
//! have a request at the broker, and the generator needs one read and one write per request.
//! Reported latencies include the wait for the thread to reach the connection.

use types::Monotonic;
use wire::api::ApiKey;

use crate::args;
use crate::batches::{self, Acks, Shape};
use crate::clock;
use crate::connection::{Connection, EncodedRequest};
use crate::error::Error;
use crate::interrupt;
use crate::report::{Environment, Report, Since, Throughput};
use crate::run::{sample_at, with_topic};
use crate::tally::{Tally, Volume, Window};
use crate::threads;
use crate::topic::Topic;
use crate::units;
use crate::usage::{Usage, Work};

pub(crate) fn run(options: &args::Unbatched) -> Result<(), Error> {
    if options.acks == Acks::None {
        return Err(Error::Usage("a closed loop requires acks 1 or all"));
    }
    let args::Run { target, topic, .. } = &options.run;
    interrupt::listen()?;
    let report = with_topic(target, topic, "unbatched", |topic| measure(options, topic))?;
    target.print(&report)
}

fn measure(options: &args::Unbatched, topic: &Topic) -> Result<Report, Error> {
    let connection_count = options.connections.get();
    let thread_count = options.threads.map_or_else(threads::cores, usize::from);
    let mut per_thread: Vec<Vec<Producer>> = Vec::new();
    per_thread.resize_with(thread_count.min(connection_count), Vec::new);
    let thread_indexes = (0..per_thread.len()).cycle();
    let connections = batches::connect(&options.run.target.broker, connection_count)?;
    for ((index, connection), thread) in connections.into_iter().enumerate().zip(thread_indexes) {
        let producer = Producer::new(options, topic, connection, index)?;
        per_thread
            .get_mut(thread)
            .expect("the thread index is valid")
            .push(producer);
    }
    let probe = options.run.target.probe();
    let length = &options.run.length;
    let window = Window::new(clock::now(), length.warm_up(), length.measured());
    let (tallies, first) = threads::run(
        per_thread,
        |producers| run_round_robin(producers, &window),
        || sample_at(probe, window.start),
    )?;
    let last = probe.sample()?;
    let (tally, elapsed) = Tally::sum(&window, &tallies);
    let work = Work {
        requests: tally.requests,
        bytes: 0, // A cost per GiB is meaningless for single records.
    };
    Ok(Report {
        work: "unbatched",
        label: options.run.target.label.clone(),
        options: serde_json::to_value(options)?,
        environment: Environment::here(),
        seconds: elapsed.as_secs_f64(),
        throughput: Throughput::of(&tally, elapsed),
        latency_since: Since::Sent,
        latency: Some(tally.latencies.percentiles()),
        end_to_end: None,
        slip: None,
        usage: Usage::between(&first, &last, work),
    })
}

/// One connection and the request that it sends repeatedly.
struct Producer {
    connection: Connection,
    version: i16,
    request: EncodedRequest,
    volume: Volume,
    /// The ID of the request in flight.
    correlation_id: i32,
    sent_at: Option<Monotonic>,
}

impl Producer {
    fn new(
        options: &args::Unbatched,
        topic: &Topic,
        connection: Connection,
        index: usize,
    ) -> Result<Self, Error> {
        let version = connection.version(ApiKey::Produce)?;
        let shape = Shape {
            batch_size_max: 0, // One record per batch.
            record_size: options.record_size.as_usize(),
        };
        let batch = shape.batch()?;
        let shared =
            batches::assigned_partitions(topic.partitions, options.connections.get(), index);
        let partition = shared.first().map(std::slice::from_ref).unwrap_or_default();
        Ok(Self {
            request: batches::request(topic, partition, &batch.bytes, options.acks, version)?,
            volume: Volume {
                batches: 1,
                records: batch.records,
                bytes: units::count(batch.bytes.len()),
            },
            connection,
            version,
            correlation_id: 0,
            sent_at: None,
        })
    }

    fn send(&mut self, now: Monotonic) -> Result<(), Error> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        self.sent_at = Some(now);
        self.request
            .send(&mut self.connection.outgoing, self.correlation_id)
    }
}

fn run_round_robin(mut producers: Vec<Producer>, window: &Window) -> Result<Tally, Error> {
    let mut tally = Tally::new(window);
    for producer in &mut producers {
        producer.send(clock::now())?;
    }
    let mut waiting = producers.len();
    while waiting > 0 {
        for producer in &mut producers {
            let Some(sent_at) = producer.sent_at.take() else {
                continue;
            };
            let incoming = &mut producer.connection.incoming;
            batches::wait_for_ack(incoming, producer.version, producer.correlation_id)?;
            let now = clock::now();
            tally.count(producer.volume, sent_at, now);
            if now < window.end && !interrupt::is_set() {
                producer.send(now)?;
            } else {
                waiting -= 1;
            }
        }
    }
    Ok(tally)
}
