//! `produce` sends batches as fast as they are acknowledged, with a window of requests in flight on
//! each connection.
//!
//! All requests are encoded before the run. Each thread fills its connection's window, reads one
//! response, and fills the window again. Responses arrive in request order.

use std::collections::VecDeque;

use types::Monotonic;
use wire::api::ApiKey;
use wire::messages::metadata;

use crate::args::{self, Target};
use crate::batches::{self, Acks};
use crate::connection::{Connection, EncodedRequest};
use crate::error::Error;
use crate::interrupt;
use crate::report::{Environment, Report, Since, Throughput};
use crate::run::{sample_at, with_topic};
use crate::tally::{Tally, Volume, Window};
use crate::threads;
use crate::topic::Topic;
use crate::usage::{Usage, Work};
use crate::{clock, units};

pub(crate) fn run(options: &args::Produce) -> Result<(), Error> {
    let args::Run { target, topic, .. } = &options.run;
    interrupt::listen()?;
    let report = with_topic(target, topic, "produce", |topic| measure(options, topic))?;
    target.print(&report)
}

/// Produces to `topic` and returns the measurements.
pub(crate) fn measure(options: &args::Produce, topic: &Topic) -> Result<Report, Error> {
    let Target { broker, .. } = &options.run.target;
    let probe = options.run.target.probe();
    let connections = batches::connect(broker, options.connections.get())?;
    let mut producers = Vec::new();
    for (index, connection) in connections.into_iter().enumerate() {
        producers.push(Producer::new(options, topic, connection, index)?);
    }
    let length = &options.run.length;
    let window = Window::new(clock::now(), length.warm_up(), length.measured());
    let (tallies, first) = threads::run(
        producers,
        |producer| producer.run(&window),
        || sample_at(probe, window.start),
    )?;
    let last = probe.sample()?;
    let (tally, elapsed) = Tally::sum(&window, &tallies);
    let work = Work {
        requests: tally.requests,
        bytes: tally.volume.bytes,
    };
    Ok(Report {
        work: "produce",
        label: options.run.target.label.clone(),
        options: serde_json::to_value(options)?,
        environment: Environment::here(),
        seconds: elapsed.as_secs_f64(),
        throughput: Throughput::of(&tally, elapsed),
        latency_since: Since::Sent,
        latency: (options.acks != Acks::None).then(|| tally.latencies.percentiles()),
        end_to_end: None,
        slip: None,
        usage: Usage::between(&first, &last, work),
    })
}

/// One connection and its requests.
struct Producer {
    connection: Connection,
    version: i16,
    /// Sent round-robin.
    requests: Vec<(EncodedRequest, Volume)>,
    in_flight_max: usize,
    bytes_max: u64,
    acks: Acks,
}

/// A request in flight.
struct Sent {
    correlation_id: i32,
    at: Monotonic,
    volume: Volume,
}

impl Producer {
    fn new(
        options: &args::Produce,
        topic: &Topic,
        connection: Connection,
        index: usize,
    ) -> Result<Self, Error> {
        let version = connection.version(ApiKey::Produce)?;
        let batch = options.shape().batch()?;
        let connections = options.connections.get();
        let partitions = batches::assigned_partitions(topic.partitions, connections, index);
        let mut requests = Vec::new();
        for chunk in partitions.chunks(options.batches_per_request.get()) {
            let count = units::count(chunk.len());
            let volume = Volume {
                batches: count,
                records: count * batch.records,
                bytes: count * units::count(batch.bytes.len()),
            };
            let request = batches::request(topic, chunk, &batch.bytes, options.acks, version)?;
            requests.push((request, volume));
        }
        let bytes_max = options.bytes.map_or(u64::MAX, |bytes| bytes.0.0);
        Ok(Self {
            connection,
            version,
            requests,
            in_flight_max: options.in_flight.get(),
            bytes_max: bytes_max.div_ceil(units::count(connections)),
            acks: options.acks,
        })
    }

    fn run(mut self, window: &Window) -> Result<Tally, Error> {
        let mut tally = Tally::new(window);
        let mut in_flight = VecDeque::with_capacity(self.in_flight_max);
        let mut correlation_id = 0;
        let mut bytes_left = self.bytes_max;
        let mut indexes = (0..self.requests.len()).cycle();
        loop {
            while in_flight.len() < self.in_flight_max && bytes_left > 0 {
                let at = clock::now();
                let next = indexes
                    .next()
                    .filter(|_| at < window.end && !interrupt::is_set());
                let Some((request, volume)) = next.and_then(|index| self.requests.get_mut(index))
                else {
                    break;
                };
                request.send(&mut self.connection.outgoing, correlation_id)?;
                bytes_left = bytes_left.saturating_sub(volume.bytes);
                in_flight.push_back(Sent {
                    correlation_id,
                    at,
                    volume: *volume,
                });
                correlation_id = correlation_id.wrapping_add(1);
            }
            let Some(oldest) = in_flight.pop_front() else {
                break;
            };
            if self.acks != Acks::None {
                let incoming = &mut self.connection.incoming;
                batches::wait_for_ack(incoming, self.version, oldest.correlation_id)?;
            }
            tally.count(oldest.volume, oldest.at, clock::now());
        }
        if self.acks == Acks::None {
            // The broker handles requests in order, so this response shows that it has processed
            // all the batches.
            self.connection.call(&metadata::Request {
                topics: Some(Vec::new()),
                ..Default::default()
            })?;
        }
        Ok(tally)
    }
}
