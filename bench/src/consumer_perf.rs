//! `consumer-perf` has the flags and output of `kafka-consumer-perf-test`. Like that tool, it reads
//! a topic as the member of a consumer group and decodes every record.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use client::blocking::GroupConsumer;
use client::consumer::{ConsumerOptions, Isolation, OutOfRange, Start};
use client::group::MemberOptions;
use client::properties::Properties;
use serde::Serialize;
use time::UtcDateTime;
use types::TimestampMs;

use crate::connection::client_options;
use crate::description::Description;
use crate::error::Error;
use crate::identity::{Origin, Software};
use crate::incidents::{INCIDENTS, Incidents};
use crate::load::{Cluster, Ranges};
use crate::output::Judged;
use crate::topic::{OffsetRange, Topic};
use crate::topic_configs::TopicConfigs;
use crate::units::{self, as_f64, mib};
use crate::verification::Verification;
use crate::workload::{self, Workload};
use crate::{args, clock, fetch, interrupt, security};

const HEADER: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
    rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";

/// The longest wait for a record, which bounds the error of the time that joining took.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Serialize)]
struct Report {
    work: &'static str,
    topic: Description,
    #[serde(flatten)]
    consumed: Consumed,
    records_per_second: f64,
    mib_per_second: f64,
    /// The records that were asked for and did not arrive.
    missing_records: u64,
    incidents: Incidents,
    verification: Verification,
    #[serde(flatten)]
    origin: Origin,
    #[serde(skip)]
    hides_header: bool,
}

#[derive(Debug, Default, Serialize)]
struct Consumed {
    #[serde(skip)]
    started_ms: i64,
    /// The time up to the last record, including `rebalance_s`.
    seconds: f64,
    rebalance_s: f64,
    records: u64,
    /// Keys and values, as Kafka's tool counts.
    payload_bytes: u64,
    #[serde(skip)]
    offsets: BTreeMap<i32, Ranges>,
    /// Set if the consumer was alone in a new group and started at the beginning of each log.
    #[serde(skip)]
    is_owed_all: bool,
}

/// Fails after the output if the topic had fewer records than were asked for.
pub(crate) fn run(options: &args::ConsumerPerf) -> Result<(), Error> {
    if let Some(name) = options.unsupported.given() {
        return Err(Error::Unsupported(name.to_owned()));
    }
    let files = [&options.command_config, &options.consumer_config];
    let properties = security::merged(files.map(Option::as_deref), &options.command_property)?;
    security::set(&properties)?;
    let cluster = Cluster::new(&options.bootstrap_server);
    let mut connection = cluster.connect()?;
    let topic = cluster.find_topic(&mut connection, &options.topic)?;
    let configs = TopicConfigs::fetch(&mut connection, &topic.name);
    let software = Software::find(&mut connection, &[]);
    interrupt::listen()?;
    let consumed = consume(options, &properties)?;
    if consumed.records == 0 {
        interrupt::check()?;
        return Err(Error::Usage("no record arrived before --timeout"));
    }
    let result = Report {
        work: "consumer-perf",
        topic: Description::new(&topic, &configs, &software, workload::Acks::All),
        records_per_second: as_f64(consumed.records) / consumed.seconds,
        mib_per_second: mib(consumed.payload_bytes) / consumed.seconds,
        incidents: INCIDENTS.take(),
        verification: verify(&cluster, &topic, &configs, &consumed)?,
        missing_records: options.num_records.saturating_sub(consumed.records),
        consumed,
        origin: Origin::now(Some(software)),
        hides_header: options.hide_header,
    };
    let judged = Judged::new(&result);
    if options.json {
        judged.conclude(true)
    } else {
        judged.conclude_with(&result.to_string())
    }
}

fn connect(options: &args::ConsumerPerf, properties: &Properties) -> Result<GroupConsumer, Error> {
    let mut workload = Workload::default();
    workload.consumer.partition_max = options.fetch_size;
    workload::apply_consumer(&mut workload, properties)?;
    if properties
        .get("fetch.min.bytes")
        .is_some_and(|it| it.trim() != "1")
    {
        return Err(Error::Unsupported(
            "the consumer property fetch.min.bytes".to_owned(),
        ));
    }
    for note in &workload.notes {
        perf::log!("riverrun-bench: {note}");
    }
    let is = |name, value: &str| {
        properties
            .get(name)
            .is_some_and(|it| it.trim().eq_ignore_ascii_case(value))
    };
    let (start, out_of_range) = if starts_at_end(options, properties) {
        (Start::End, OutOfRange::End)
    } else {
        (Start::Beginning, OutOfRange::Beginning)
    };
    let consumer = ConsumerOptions {
        wait_max: Duration::from_millis(workload.consumer.wait_ms.into()),
        fetch_size: workload.consumer.fetch_max.0,
        partition_size: workload.consumer.partition_max.0,
        out_of_range,
        isolation: if is("isolation.level", "read_committed") {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        },
        ..ConsumerOptions::default()
    };
    let cluster = client_options();
    let fresh = format!("perf-consumer-{}", clock::wall().0);
    let member = MemberOptions::new(options.group.as_ref().unwrap_or(&fresh), &[&options.topic]);
    let brokers: Vec<_> = options.bootstrap_server.split(',').map(str::trim).collect();
    Ok(GroupConsumer::connect(
        &brokers, &cluster, member, consumer, start,
    )?)
}

fn starts_at_end(options: &args::ConsumerPerf, properties: &Properties) -> bool {
    let reset = properties.get("auto.offset.reset");
    options.from_latest || reset.is_some_and(|it| it.trim().eq_ignore_ascii_case("latest"))
}

fn consume(options: &args::ConsumerPerf, properties: &Properties) -> Result<Consumed, Error> {
    let mut consumer = connect(options, properties)?;
    let mut it = Consumed {
        started_ms: clock::wall().0,
        is_owed_all: options.group.is_none() && !starts_at_end(options, properties),
        ..Consumed::default()
    };
    let start = clock::now();
    let mut assigned_at = None;
    let mut record_at = start;
    let timeout = Duration::from_millis(options.timeout);
    while it.records < options.num_records && !interrupt::is_set() {
        let polled_at = clock::now();
        let record = consumer.next_record(POLL_INTERVAL)?;
        if assigned_at.is_none() && !consumer.assignment().is_empty() {
            assigned_at = Some(polled_at);
        }
        let Some(record) = record else {
            if polled_at.since(record_at) > timeout {
                break;
            }
            continue;
        };
        record_at = clock::now();
        it.records += 1;
        let parts = record.key.iter().chain(&record.value);
        it.payload_bytes += units::count(parts.map(bytes::Bytes::len).sum());
        let offset = record.offset.get().unsigned_abs();
        it.offsets
            .entry(record.partition)
            .or_default()
            .insert(offset..offset + 1);
    }
    consumer.close()?;
    it.seconds = record_at.since(start).as_secs_f64();
    it.rebalance_s = assigned_at.unwrap_or(start).since(start).as_secs_f64();
    Ok(it)
}

/// The client has verified the checksums. It hides transaction markers and aborted records, so gaps
/// in its offsets are looked up in the log.
fn verify(
    cluster: &Cluster,
    topic: &Topic,
    configs: &TopicConfigs,
    consumed: &Consumed,
) -> Result<Verification, Error> {
    let mut skipped = 0;
    let mut verification =
        fetch::check_log(cluster, topic, configs, &consumed.gaps(), |at, batch| {
            let header = batch.header();
            if !header.attributes().is_transactional() && !header.attributes().is_control() {
                let base = header.base_offset().get();
                let end = base + i64::from(header.last_offset_delta()) + 1;
                skipped +=
                    consumed.skipped(at, base..end, header.record_count().unsigned_abs().into());
            }
        })?;
    verification.lost += skipped;
    fetch::warn_of_gaps(&verification);
    verification.checked = consumed.records;
    verification.unnumbered = consumed.records;
    Ok(verification)
}

impl Consumed {
    /// Returns the part of each partition that has the offsets which did not arrive.
    fn gaps(&self) -> Vec<OffsetRange> {
        let gaps = self.offsets.iter().filter_map(|(&partition, offsets)| {
            let first = offsets.within(0..u64::MAX).next()?;
            // The record before a gap shows whether compaction was due.
            let start = if self.is_owed_all && first.start > 0 {
                0
            } else {
                first.end - 1
            };
            let end = if first.end < offsets.end() {
                offsets.end()
            } else {
                first.start
            };
            Some(OffsetRange {
                partition,
                start: start.try_into().ok()?,
                end: end.try_into().ok()?,
            })
        });
        gaps.filter(|it| it.start < it.end).collect()
    }

    /// Counts how many of the `records` of a batch in a gap the broker withheld from the consumer.
    fn skipped(&self, gap: &OffsetRange, batch: Range<i64>, records: u64) -> u64 {
        if !self.is_owed_all || batch.start < gap.start || batch.end > gap.end {
            return 0;
        }
        let arrived = self.offsets[&gap.partition]
            .within(batch.start.unsigned_abs()..batch.end.unsigned_abs());
        records.saturating_sub(arrived.map(|it| it.end - it.start).sum())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.hides_header {
            writeln!(f, "{HEADER}")?;
        }
        self.consumed.fmt(f)
    }
}

impl fmt::Display for Consumed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = mib(self.payload_bytes);
        let records = as_f64(self.records);
        let fetch_s = self.seconds - self.rebalance_s;
        let start = TimestampMs(self.started_ms);
        write!(
            f,
            "{}, {}, {size:.4}, {:.4}, {records}, {:.4}, {:.0}, {:.0}, {:.4}, {:.4}",
            date(start, 0.0),
            date(start, self.seconds),
            size / self.seconds,
            records / self.seconds,
            self.rebalance_s * 1000.0,
            fetch_s * 1000.0,
            size / fetch_s,
            records / fetch_s,
        )
    }
}

/// Formats the time `seconds` after `start` as Kafka's tool does, but always in UTC.
fn date(start: TimestampMs, seconds: f64) -> String {
    let at = UtcDateTime::from_unix_timestamp_nanos(i128::from(start.0) * 1_000_000);
    let at = at.unwrap_or(UtcDateTime::UNIX_EPOCH) + Duration::from_secs_f64(seconds);
    let (hour, minute, second, milli) = at.as_hms_milli();
    format!("{} {hour:02}:{minute:02}:{second:02}:{milli:03}", at.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_matches_kafkas_format() {
        let consumed = Consumed {
            started_ms: 1_735_689_600_007,
            seconds: 4.0,
            rebalance_s: 3.5,
            records: 1000,
            payload_bytes: 2 << 20,
            ..Consumed::default()
        };
        let wanted = "2025-01-01 00:00:00:007, 2025-01-01 00:00:04:007, 2.0000, 0.5000, 1000, 250.0000, \
            3500, 500, 4.0000, 2000.0000";
        assert_eq!(consumed.to_string(), wanted);
    }

    #[test]
    fn records_that_the_log_has_and_the_consumer_did_not_get_are_lost() {
        for (is_owed_all, start, wanted) in [(true, 0, [3, 0, 2, 0]), (false, 4, [0; 4])] {
            let mut it = Consumed {
                is_owed_all,
                ..Consumed::default()
            };
            for offsets in [3..5, 7..9] {
                it.offsets.entry(0).or_default().insert(offsets);
            }
            let gap = it.gaps()[0];
            assert_eq!(gap.start..gap.end, start..9);
            let batches = [(0..3, 3), (3..5, 2), (5..7, 2), (7..12, 5)];
            assert_eq!(
                batches.map(|(batch, records)| it.skipped(&gap, batch, records)),
                wanted
            );
        }
    }
}
