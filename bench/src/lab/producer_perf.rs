//! `producer-perf` emulates the flags and output of `kafka-producer-perf-test`
//! (`ProducerPerformance` and `ToolsUtils` in Kafka 4.3).
//!
//! Unlike that tool, it deliberately measures latency from each record's due time when a throughput
//! is set.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use record::Compression;
use types::ByteCount;

use super::testbed::{Plan, Testbed};
use crate::args::{self, LoadOptions};
use crate::error::Error;
use crate::load::Second;
use crate::output::Judged;
use crate::report::{self, Throughput};
use crate::tally::Counts;
use crate::units::{self, Size, as_f64, mib};
use crate::workload::{self, Acks, Lines, Rate, Workload};
use crate::{interrupt, security};

pub(crate) fn run(options: &args::ProducerPerf) -> Result<(), Error> {
    let plan = plan(options)?;
    let testbed = Testbed::create_with_defaults(&plan)?;
    let mut progress = Progress::new(options.reporting_interval.div_ceil(1000));
    let mut all = Counts::new();
    let mut elapsed = Duration::ZERO;
    let mut send = |records| {
        let mut counts = Counts::new();
        let mut result = testbed.run(&plan.workload, Some(records), &mut |second| {
            counts.add(&second.acked);
            if !options.json {
                progress.add(second)?;
            }
            Ok(())
        })?;
        // The workload's default duration would misdescribe the run. An unlimited rate has none.
        let seconds = (as_f64(records) / options.throughput).max(0.0).ceil();
        if let Ok(duration) = seconds.to_string().parse() {
            result.heading.workload.duration = duration;
        }
        all.add(&counts);
        elapsed += Duration::from_secs_f64(result.seconds);
        Ok::<_, Error>((result, counts))
    };
    let rest = options.num_records - options.warmup_records;
    let has_warm_up = options.warmup_records > 0;
    let (mut result, _) = send(if has_warm_up {
        options.warmup_records
    } else {
        rest
    })?;
    let mut steady = None;
    if has_warm_up && result.findings().is_comparable() && !interrupt::is_set() {
        let (mut next, counts) = send(rest)?;
        next.incidents.add(result.incidents.clone());
        next.observed.resent_batches += result.observed.resent_batches;
        next.warm_up_run = Some(Box::new(result));
        next.verification = testbed.verification();
        steady = Some(summary(
            &counts,
            Duration::from_secs_f64(next.seconds),
            "steady state records",
        ));
        result = next;
    }
    result.observed.unsent_records = Some(options.num_records.saturating_sub(all.volume.records));
    // The topic's shape was left to the broker, so it differs from nothing that was asked for.
    result
        .heading
        .notes
        .retain(|it| !it.starts_with("the topic "));
    let judged = Judged::new(&result);
    if options.json {
        return judged.conclude(true);
    }
    let mut lines = vec![summary(&all, elapsed, "records")];
    lines.extend(steady);
    if options.print_metrics {
        lines.extend(metrics(&all, elapsed, plan.workload.compression));
    }
    judged.conclude_with(&lines.join("\n"))
}

/// Translates the options into a workload, and prints its notes.
fn plan(options: &args::ProducerPerf) -> Result<Plan, Error> {
    if let Some(name) = options.unsupported.given().first() {
        return Err(Error::Unsupported((*name).to_owned()));
    }
    if options.warmup_records >= options.num_records {
        return Err(Error::Usage(
            "--warmup-records must be less than --num-records",
        ));
    }
    let lines = lines(options)?;
    // The mean only describes the workload, which needs at least 8 bytes.
    let mean = lines.as_deref().map(Lines::mean_size);
    let size = options
        .record_size
        .map(u64::from)
        .or_else(|| Some(units::count(mean?.max(8))));
    let size = size.ok_or(Error::Usage("--record-size or --payload-file is missing"))?;
    let files = [&options.command_config, &options.producer_config];
    let properties = security::merged(files.map(Option::as_deref), &options.producer_props)?;
    let mut workload = Workload {
        name: "producer-perf".to_owned(),
        record_size: Size(ByteCount(size)),
        lines,
        warm_up: 0,
        rate: rate(options.throughput)?,
        fractional_rate: Some(options.throughput).filter(|it| it.fract() > 0.0),
        style: options.style,
        letters: true,
        ..Workload::default()
    };
    workload::apply_producer(&mut workload, &properties)?;
    workload.check()?;
    if options.bootstrap_server.is_none() && properties.get("bootstrap.servers").is_none() {
        return Err(Error::Usage(
            "no broker specified: use --producer-props bootstrap.servers=HOST:PORT",
        ));
    }
    if workload.acks == Acks::None {
        let note = "with acks=0 no latency is measured, and the output has zeros in its place";
        workload.notes.push(note.to_owned());
    }
    for note in &workload.notes {
        perf::log!("riverrun-bench: {note}");
    }
    let load = LoadOptions {
        broker: options.bootstrap_server.clone(),
        topic: Some(options.topic.clone()),
        no_read_back: options.no_read_back,
        slip_max: options.slip_max,
        ..LoadOptions::default()
    };
    Ok(Plan {
        options: load,
        workload,
        properties,
    })
}

fn rate(throughput: f64) -> Result<Rate, Error> {
    if throughput < 0.0 {
        return Ok(Rate::Max);
    }
    let rate = format!("{:.0}", throughput.max(1.0)).parse().ok();
    rate.filter(|_| throughput >= 0.001).ok_or(Error::Usage(
        "--throughput must be from 0.001 to 4294967295 records per second, or -1",
    ))
}

/// Reads the values of `--payload-file`. There are none without that option.
fn lines(options: &args::ProducerPerf) -> Result<Option<Arc<Lines>>, Error> {
    let Some(path) = &options.payload_file else {
        return Ok(None);
    };
    let text = fs::read_to_string(path).map_err(Error::file("read the --payload-file", path))?;
    let delimiter = options.payload_delimiter.replace("\\n", "\n");
    let values = text.split(&delimiter).filter(|it| !it.is_empty());
    match Lines::new(values.map(Vec::from).collect()) {
        Some(lines) if !delimiter.is_empty() => Ok(Some(Arc::new(lines))),
        _ => Err(Error::Usage(
            "--payload-file and --payload-delimiter must not be empty",
        )),
    }
}

/// Accumulates the seconds since the last progress line.
struct Progress {
    /// Seconds per progress line.
    length: u64,
    counts: Counts,
    seconds: u64,
}

impl Progress {
    fn new(length: u64) -> Self {
        Self {
            length,
            counts: Counts::new(),
            seconds: 0,
        }
    }

    fn add(&mut self, second: &Second) -> Result<(), Error> {
        self.counts.add(&second.acked);
        self.seconds += 1;
        if self.seconds == self.length {
            report::print(&self.line(), false)?;
            *self = Self::new(self.length);
        }
        Ok(())
    }

    fn line(&self) -> String {
        let records = self.counts.volume.records;
        let per_second = as_f64(records) / as_f64(self.seconds);
        let latency = self.counts.latencies.distribution();
        let (mean, max) = latency.map_or((0.0, 0.0), |it| (it.mean_us, it.max_us));
        format!(
            "{records} records sent, {per_second:.1} records/sec ({:.2} MB/sec), {:.1} ms avg latency, {:.1} ms max \
             latency.",
            mib(self.counts.volume.payload_bytes) / as_f64(self.seconds),
            mean / 1000.0,
            max / 1000.0
        )
    }
}

/// Formats the summary line. Percentiles are truncated to whole milliseconds, as in Kafka's tool.
fn summary(counts: &Counts, elapsed: Duration, what: &str) -> String {
    let Throughput {
        records,
        records_per_second,
        mib_per_second,
        ..
    } = Throughput::produced(counts, elapsed);
    let latency = counts.latencies.distribution();
    let latency = latency.as_ref();
    let millis = |of: fn(&crate::latency::Distribution) -> f64| latency.map_or(0.0, of) / 1000.0;
    format!(
        "{records} {what} sent, {records_per_second:.6} records/sec ({:.2} MB/sec), {:.2} ms avg latency, {:.2} ms max \
         latency, {:.0} ms 50th, {:.0} ms 95th, {:.0} ms 99th, {:.0} ms 99.9th.",
        mib_per_second,
        millis(|it| it.mean_us),
        millis(|it| it.max_us),
        millis(|it| it.p50_us).floor(),
        millis(|it| it.p95_us).floor(),
        millis(|it| it.p99_us).floor(),
        millis(|it| it.p999_us).floor(),
    )
}

/// Formats those of Kafka's producer metrics that have the same meaning here. The latency of a
/// record is not `request-latency`, because it includes the wait for its batch.
fn metrics(counts: &Counts, elapsed: Duration, compression: Compression) -> Vec<String> {
    let throughput = Throughput::produced(counts, elapsed);
    let records = as_f64(throughput.records);
    let mut metrics = vec![
        ("record-send-rate", throughput.records_per_second),
        ("record-send-total", records),
        (
            "records-per-request-avg",
            records / as_f64(throughput.requests.max(1)),
        ),
        ("request-rate", throughput.requests_per_second),
        ("request-total", as_f64(throughput.requests)),
    ];
    // Kafka's size is that after compression.
    if compression == Compression::None {
        let size = as_f64(throughput.bytes) / as_f64(counts.volume.batches.max(1));
        metrics.insert(0, ("batch-size-avg", size));
    }
    let name = |name| format!("producer-metrics:{name}:{{client-id=riverrun-bench}}");
    let width = metrics.iter().map(|it| name(it.0).len()).max();
    let width = width.unwrap_or_default();
    let mut lines = vec![format!("\n{:width$}   Value", "Metric Name")];
    lines.extend(
        metrics
            .iter()
            .map(|it| format!("{:width$} : {:.3}", name(it.0), it.1)),
    );
    lines
}

#[cfg(test)]
mod tests {
    use types::Monotonic;

    use super::*;
    use crate::tally::Volume;

    #[test]
    fn a_negative_throughput_is_unlimited() {
        assert_eq!(rate(-1.0).unwrap(), Rate::Max);
        assert_eq!(rate(1000.0).unwrap().to_string(), "1000");
        assert!(rate(0.0).is_err());
    }

    #[test]
    fn progress_lines_match_kafkas_format() {
        let mut progress = Progress::new(5);
        progress.seconds = 4;
        let mut acked = Counts::new();
        acked.volume = Volume {
            batches: 1,
            records: 50_000,
            bytes: 1,
            payload_bytes: 50_000 * 1024,
        };
        acked.latencies.record(Duration::from_millis(2));
        acked.last = Monotonic::ZERO;
        progress.counts.add(&acked);
        progress.seconds = 5;
        assert_eq!(
            progress.line(),
            "50000 records sent, 10000.0 records/sec (9.77 MB/sec), 2.0 ms avg latency, 2.0 ms max latency."
        );
    }
}
