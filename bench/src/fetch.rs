//! `fetch` reads a topic from beginning to end.
//!
//! It does not know who wrote the records, so it checks only their offsets and checksums.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use record::{Batch, DECOMPRESSED_SIZE_MAX, Records};
use types::{Monotonic, TimestampMs};
use wire::messages::list_offsets;

use crate::args::{self, Reads};
use crate::cache::{self, Dirty};
use crate::clock;
use crate::connection::Connection;
use crate::description::Description;
use crate::error::Error;
use crate::load::{Cluster, Reader};
use crate::report::{Report, Since, Throughput};
use crate::tally::{Counts, Window};
use crate::threads;
use crate::topic::{self, OffsetRange, Topic};
use crate::topic_configs::{Removal, TopicConfigs, UNPROVEN};
use crate::usage::{Usage, Work};
use crate::verification::Verification;
use crate::workload::{Acks, Consumer};

pub(crate) fn run(options: &args::Fetch) -> Result<(), Error> {
    let report = measure(options)?;
    options.target.print(&report)
}

fn measure(options: &args::Fetch) -> Result<Report, Error> {
    let broker = &options.target.broker;
    let mut control = Connection::open(broker)?;
    let cluster = Cluster::direct(broker);
    let topic = cluster.find_topic(&mut control, &options.topic)?;
    let ranges = topic.offset_ranges(&mut control)?;
    if ranges.iter().all(|it| it.start >= it.end) {
        return Err(Error::Usage("the topic is empty"));
    }
    let configs = TopicConfigs::fetch(&mut control, &topic.name);
    let count = options.connections.get();
    let mut readers = Vec::new();
    for index in 0..count {
        let connection = Connection::open(broker)?;
        let read = assigned_ranges(&ranges, options.reads, count, index);
        readers.push(Reader::new(
            connection,
            &topic,
            options.sizes.consumer(),
            read,
        ));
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
    let (per_thread, ()) = threads::run(
        readers,
        |reader| {
            drain(reader, &window, repeat_until, &configs, |_, batch| {
                !options.verify || batch.check_crc().is_ok()
            })
        },
        || Ok(()),
    )?;
    let last = probe.sample()?;
    let (per_thread, checks): (Vec<_>, Vec<_>) = per_thread.into_iter().unzip();
    let mut verification = Verification::sum(&checks);
    if !options.verify && !options.target.no_read_back {
        verification.keep_highest(&check_log(&cluster, &topic, &configs, &ranges, |_, _| {})?);
    }
    warn_of_gaps(&verification);
    verification.unnumbered = verification.checked;
    let (counts, elapsed) = Counts::sum(&window, &per_thread);
    if counts.requests == 0 {
        return Err(Error::NothingMeasured);
    }
    let work = Work {
        requests: counts.requests,
        bytes: counts.volume.bytes,
        payload_bytes: 0,
    };
    Ok(Report {
        header: options.target.header("fetch", options)?,
        topic: Description::fetch(broker, &topic, Acks::All)?,
        seconds: elapsed.as_secs_f64(),
        throughput: Throughput::of(&counts, elapsed),
        latency_since: Since::Sent,
        latency: Some(counts.latencies.percentiles()),
        end_to_end: None,
        slip: None,
        observed: None,
        verification,
        usage: Usage::between(&first, &last, work),
    })
}

/// Checks the offsets, checksums and encoding of what retention has left of the ranges, and passes
/// each batch to `on_batch`.
pub(crate) fn check_log(
    cluster: &Cluster,
    topic: &Topic,
    configs: &TopicConfigs,
    ranges: &[OffsetRange],
    mut on_batch: impl FnMut(&OffsetRange, &Batch<'_>),
) -> Result<Verification, Error> {
    let topology = cluster.topology(&mut cluster.connect()?, slice::from_ref(topic))?;
    let mut by_leader: BTreeMap<i32, Vec<OffsetRange>> = BTreeMap::new();
    for range in ranges {
        let leader =
            topology
                .leaders
                .get(&(0, range.partition))
                .ok_or_else(|| Error::NoLeader {
                    partition: range.partition,
                    topic: topic.name.clone(),
                })?;
        by_leader.entry(*leader).or_default().push(*range);
    }
    let mut verification = Verification::default();
    let window = Window::new(clock::now(), Duration::ZERO, Duration::ZERO);
    for (leader, mut ranges) in by_leader {
        let mut connection = Connection::open(&topology.nodes[&leader])?;
        connection.is_measured = false;
        let partitions: Vec<_> = ranges.iter().map(|it| it.partition).collect();
        let starts = topic.offsets(&mut connection, &partitions, list_offsets::EARLIEST)?;
        for (range, (_, start)) in ranges.iter_mut().zip(starts) {
            range.start = range.start.max(start);
        }
        let reader = Reader::new(connection, topic, Consumer::default(), ranges);
        let drained = drain(reader, &window, None, configs, |at, batch| {
            on_batch(at, batch);
            is_readable(batch)
        });
        verification.add(&drained?.1);
    }
    Ok(verification)
}

/// A broker that rewrites a batch gives it a valid checksum, even if it has damaged the records.
fn is_readable(batch: &Batch<'_>) -> bool {
    let has_records = match record::decompress(batch, DECOMPRESSED_SIZE_MAX) {
        Ok(body) => Records::new(batch.header(), &body).all(|it| it.is_ok()),
        Err(record::DecompressError::TooLarge { .. }) => true,
        Err(_) => batch.header().record_count() == 0,
    };
    has_records && batch.check_crc().is_ok()
}

/// Only the producer of a missing record knows whether a later one has replaced it.
pub(crate) fn warn_of_gaps(verification: &Verification) {
    if verification.unchecked > 0 && verification.error.is_none() {
        perf::log!(
            "riverrun-bench: {} offsets have no record, and a reader cannot tell compaction from loss; `run` can",
            verification.unchecked
        );
    }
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
        Reads::Share => topic::assigned_partitions(partitions, connections, index),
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
    configs: &TopicConfigs,
    mut is_intact: impl FnMut(&OffsetRange, &Batch<'_>) -> bool,
) -> Result<(Counts, Verification), Error> {
    let (mut counts, mut verification) = (Counts::new(), Verification::default());
    let ends = reader.remaining().iter().map(|it| (it.partition, it.end));
    reader.expect_watermarks(ends.collect());
    // The timestamp of each partition's last batch.
    let mut timestamps = BTreeMap::new();
    loop {
        let sent_at = clock::now();
        let out_of_time = repeat_until.is_some_and(|end| sent_at >= end);
        if reader.is_drained() && repeat_until.is_some() {
            reader.rewind();
            timestamps.clear();
        }
        if out_of_time || reader.is_drained() {
            reader.check_ends()?;
            return Ok((counts, verification));
        }
        let mut last_partition = None;
        let volume = reader.fetch(|at, batch| {
            let header = batch.header();
            let records = i64::from(header.record_count());
            let timestamp = header.max_timestamp();
            let previous = timestamps.insert(at.partition, timestamp);
            let before = header.base_offset().get() - at.start;
            let inside = i64::from(header.last_offset_delta()) + 1 - records;
            // Only the first batch of a response may start before the requested offset.
            if last_partition.replace(at.partition) == Some(at.partition) {
                verification.repeated += before.min(0).unsigned_abs();
            }
            judge_gap(before, previous, configs, &mut verification);
            judge_gap(inside, Some(timestamp), configs, &mut verification);
            verification.checked += records.unsigned_abs();
            if !is_intact(at, batch) {
                verification.changed += records.unsigned_abs();
            }
            Ok(())
        })?;
        counts.count(window, volume, sent_at, clock::now());
    }
}

/// Judges `size` offsets without a record, in or after a batch with this `timestamp`.
fn judge_gap(
    size: i64,
    timestamp: Option<TimestampMs>,
    configs: &TopicConfigs,
    verification: &mut Verification,
) {
    if size <= 0 {
        return;
    }
    let age_ms = clock::wall()
        .0
        .saturating_sub(timestamp.map_or(0, |it| it.0));
    match configs.gaps(Duration::from_millis(age_ms.max(0).unsigned_abs())) {
        Removal::Forbidden => verification.lost += size.unsigned_abs(),
        Removal::Allowed => verification.unchecked += size.unsigned_abs(),
        Removal::Unproven => {
            verification.unchecked += size.unsigned_abs();
            verification.error = Some(UNPROVEN.to_owned());
        }
    }
}
