//! `fetch` reads a topic from beginning to end.

use std::time::Duration;

use types::Monotonic;

use crate::args::{self, Reads};
use crate::batches;
use crate::cache::{self, Dirty};
use crate::clock;
use crate::connection::Connection;
use crate::error::Error;
use crate::reader::Reader;
use crate::report::{Environment, Report, Since, Throughput};
use crate::tally::{Tally, Volume, Window};
use crate::threads;
use crate::topic::{OffsetRange, Topic};
use crate::usage::{Usage, Work};

pub(crate) fn run(options: &args::Fetch) -> Result<(), Error> {
    options.target.print(&measure(options)?)
}

fn measure(options: &args::Fetch) -> Result<Report, Error> {
    let broker = &options.target.broker;
    let mut control = Connection::open(broker)?;
    let topic = Topic::find(&mut control, &options.topic)?;
    let ranges = topic.offset_ranges(&mut control)?;
    if ranges.iter().all(|it| it.start >= it.end) {
        return Err(Error::Usage("the topic is empty"));
    }
    let count = options.connections.get();
    let mut readers = Vec::new();
    for (index, connection) in batches::connect(broker, count)?.into_iter().enumerate() {
        let read = assigned_ranges(&ranges, options.reads, count, index);
        readers.push(Reader::new(connection, &topic, &options.sizes, read)?);
    }
    if let Some(directory) = &options.cold {
        cache::evict(directory, Dirty::Write)?;
    }
    let probe = options.target.probe();
    let first = probe.sample()?;
    let repeat_for = options
        .seconds
        .map(|seconds| Duration::from_secs(seconds.into()));
    let window = Window::new(first.at, Duration::ZERO, repeat_for.unwrap_or_default());
    let repeat_until = repeat_for.map(|_| window.end);
    let (tallies, ()) = threads::run(
        readers,
        |reader| drain(reader, &window, repeat_until, options.verify),
        || Ok(()),
    )?;
    let last = probe.sample()?;
    let (tally, elapsed) = Tally::sum(&window, &tallies);
    let work = Work {
        requests: tally.requests,
        bytes: tally.volume.bytes,
    };
    Ok(Report {
        work: "fetch",
        label: options.target.label.clone(),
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

/// Returns the offset ranges that connection `index` reads. They overlap if there are more
/// connections than partitions.
fn assigned_ranges(
    ranges: &[OffsetRange],
    reads: Reads,
    connections: usize,
    index: usize,
) -> Vec<OffsetRange> {
    let partitions = i32::try_from(ranges.len()).unwrap_or(i32::MAX);
    let assigned = match reads {
        Reads::Whole => return ranges.to_vec(),
        Reads::Share => batches::assigned_partitions(partitions, connections, index),
    };
    let mut ranges = ranges.to_vec();
    ranges.retain(|it| assigned.contains(&it.partition));
    ranges
}

/// Reads to the end once, or repeatedly until `repeat_until` if that is set.
fn drain(
    mut reader: Reader,
    window: &Window,
    repeat_until: Option<Monotonic>,
    verify: bool,
) -> Result<Tally, Error> {
    let mut tally = Tally::new(window);
    loop {
        let sent_at = clock::now();
        let out_of_time = repeat_until.is_some_and(|end| sent_at >= end);
        if reader.is_drained() && repeat_until.is_some() {
            reader.rewind();
        }
        if out_of_time || reader.is_drained() {
            return Ok(tally);
        }
        let volume = fetch_once(&mut reader, verify)?;
        tally.count(volume, sent_at, clock::now());
    }
}

fn fetch_once(reader: &mut Reader, verify: bool) -> Result<Volume, Error> {
    reader.fetch(|batch| {
        if verify {
            batch.check_crc()?;
        }
        Ok(())
    })
}
