//! The result of a workload run, and its text form.
//!
//! docs/benchmarking.md documents the JSON fields, and a test checks that they match.

use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal, Write as _};
use std::time::Duration;

use serde::Serialize;

use crate::clock;
use crate::description::Description;
use crate::findings::Findings;
use crate::floor::Distance;
use crate::identity::{Origin, Software};
use crate::incidents::{INCIDENTS, Incidents};
use crate::interrupt;
use crate::latency::{Distribution, Micros, Percentiles};
use crate::load::{Drained, INTERVAL, Outcome, Second};
use crate::measured::Measured;
use crate::observed::Observed;
use crate::pacer::{REMEDY, Slip};
use crate::report::{Environment, Since, Throughput};
use crate::units::{as_f64, mib};
use crate::usage::{Usage, Work};
use crate::verification::Verification;
use crate::workload::{Assessment, Rate, Role, Workload};

/// The fields that every result starts with.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Heading {
    /// The name of the subcommand.
    work: &'static str,
    /// The version of `riverrun-bench`.
    version: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) label: Option<String>,
    /// Set if the result is that of `--peer`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) peer: bool,
    /// The time of the result, in milliseconds since the Unix epoch.
    at_ms: i64,
    #[serde(flatten)]
    pub(crate) origin: Origin,
    /// Whether a signal ended the measurement early.
    interrupted: bool,
    /// Remarks for the reader, such as settings without effect.
    pub(crate) notes: Vec<String>,
    pub(crate) workload: Workload,
    /// The first topic. Absent in a comparison, whose sides each have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<Description>,
    environment: Environment,
}

impl Heading {
    /// Creates a heading with the current time and this machine's environment.
    pub(crate) fn new(
        work: &'static str,
        label: Option<&String>,
        workload: Workload,
        cluster: Option<Software>,
    ) -> Self {
        Self {
            work,
            version: env!("CARGO_PKG_VERSION"),
            label: label.cloned(),
            peer: false,
            at_ms: clock::wall().0,
            origin: Origin::now(cluster),
            interrupted: interrupt::is_set(),
            notes: workload.notes.clone(),
            workload,
            topic: None,
            environment: Environment::here(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.label.as_ref().unwrap_or(&self.workload.name)
    }

    /// Adds the notes of the runs that this result consists of.
    pub(crate) fn adopt_notes(&mut self, runs: &[RunResult]) {
        for note in runs.iter().flat_map(|it| &it.heading.notes) {
            if !self.notes.contains(note) {
                self.notes.push(note.clone());
            }
        }
    }
}

impl fmt::Display for Heading {
    /// Formats the lines that end every result.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(topic) = &self.topic {
            writeln!(f, "  topic      {topic}")?;
        }
        if self.interrupted {
            writeln!(f, "  note       interrupted: these are the results so far")?;
        }
        for note in &self.notes {
            writeln!(f, "  note       {note}")?;
        }
        write!(f, "{}", self.origin)
    }
}

/// One step of the search for the highest sustainable rate.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Probed {
    pub(crate) rate: u32,
    pub(crate) held: bool,
}

/// A shorter wait for an acknowledgement is printed only if batches were resent.
const OUTAGE_MS_MIN: f64 = 1000.0;

/// The result of one run of a workload.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RunResult {
    #[serde(flatten)]
    pub(crate) heading: Heading,
    /// The time from the end of the warm-up to the last acknowledgement.
    pub(crate) seconds: f64,
    #[serde(flatten)]
    pub(crate) throughput: Throughput,
    pub(crate) latency_since: Since,
    /// Acknowledgement latency. Absent with acks=0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) latency: Option<Distribution>,
    /// Latency until a consumer received the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end_to_end: Option<Distribution>,
    /// The generator's delay behind its schedule. Absent in a closed loop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slip: Option<Slip>,
    /// Whether the generator kept to its schedule.
    pub(crate) valid: bool,
    pub(crate) verification: Verification,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) requirements: Vec<Assessment>,
    pub(crate) incidents: Incidents,
    #[serde(flatten)]
    pub(crate) observed: Observed,
    /// Acknowledged records that are not in the log. Absent if that could not be checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lost_records: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backlog: Option<Drained>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) search: Vec<Probed>,
    /// The `--warmup-records` of `producer-perf`, which its first summary includes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) warm_up_run: Option<Box<Self>>,
    #[serde(flatten)]
    pub(crate) usage: Usage,
    /// The result relative to this machine's limits. Absent without a recent `floor` measurement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) floor: Option<Distance>,
    /// One row per second.
    pub(crate) series: Vec<Row>,
}

/// One second of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// Seconds since the end of the warm-up.
    pub(crate) second: u64,
    pub(crate) records_per_second: f64,
    pub(crate) mib_per_second: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) latency: Option<Percentiles>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end_to_end: Option<Percentiles>,
    /// The sum over all subscriptions. Absent without consumers, like the next field.
    #[serde(skip_serializing_if = "Option::is_none")]
    consumed_per_second: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backlog_records: Option<u64>,
}

impl Row {
    pub(crate) fn of(second: &Second) -> Self {
        let throughput = Throughput::produced(&second.acked.with_warm_up(), INTERVAL);
        let percentiles =
            |it: &crate::latency::Latencies| (it.count() > 0).then(|| it.percentiles());
        Self {
            second: second.index,
            records_per_second: throughput.records_per_second,
            mib_per_second: throughput.mib_per_second,
            latency: percentiles(&second.acked.latencies),
            end_to_end: percentiles(&second.end_to_end.latencies),
            consumed_per_second: second
                .backlog
                .map(|_| as_f64(second.end_to_end.with_warm_up().volume.records)),
            backlog_records: second.backlog,
        }
    }
}

impl RunResult {
    pub(crate) fn new(
        mut heading: Heading,
        outcome: &Outcome,
        series: Vec<Row>,
        slip_max: Duration,
    ) -> Self {
        let (rate, acked) = (heading.workload.rate, &outcome.acked);
        let observed = outcome.observed;
        let throughput = Throughput::produced(acked, outcome.rate_time);
        let done = acked.with_warm_up();
        let slip = matches!(rate, Rate::PerSecond(_)).then(|| outcome.slips.slip_within(slip_max));
        if slip.is_some_and(|it| !it.valid) {
            heading
                .notes
                .push(format!("the generator was late: {REMEDY}"));
        }
        if outcome.lacks_session {
            let note = "a broker declined a fetch session, so consumers sent full fetches";
            heading.notes.push(note.to_owned());
        }
        // A cost per GiB is meaningless for single records.
        let batched = Some(done.volume).filter(|it| it.batches < it.records);
        let work = Work {
            requests: done.requests,
            bytes: batched.map_or(0, |it| it.bytes),
            payload_bytes: batched.map_or(0, |it| it.payload_bytes),
        };
        Self {
            heading,
            seconds: outcome.elapsed.as_secs_f64(),
            throughput,
            latency_since: match rate {
                Rate::PerSecond(_) => Since::Due,
                Rate::Max => Since::Sent,
            },
            latency: acked.latencies.distribution(),
            end_to_end: outcome.end_to_end.latencies.distribution(),
            slip,
            valid: slip.is_none_or(|slip| slip.valid),
            verification: outcome.verification.clone(),
            requirements: Vec::new(),
            incidents: INCIDENTS.take(),
            observed,
            lost_records: observed
                .duplicated_records
                .map(|_| outcome.verification.lost),
            backlog: outcome.backlog,
            search: Vec::new(),
            warm_up_run: None,
            usage: Usage::between(&outcome.first, &outcome.last, work),
            floor: None,
            series,
        }
    }

    pub(crate) fn findings(&self) -> Findings {
        Findings::of(&Measured::from_result(self))
    }

    pub(crate) fn name(&self) -> &str {
        self.heading.name()
    }

    /// Writes the lines about the outage and its consequences, if anything went wrong.
    fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.lost_records.zip(self.observed.duplicated_records);
        let is_clean = self.observed.resent_batches == 0 && counts == Some((0, 0));
        let Some(outage) = self
            .observed
            .outage
            .filter(|it| !is_clean || it.longest_ms >= OUTAGE_MS_MIN)
        else {
            return Ok(());
        };
        let (length, at_s, changes) = (
            Micros(outage.longest_ms * 1000.0),
            outage.at_s,
            outage.leader_changes,
        );
        writeln!(
            f,
            "  outage     {length} without an acknowledgement, from second {at_s:.1}; {changes} leader changes"
        )?;
        write!(f, "  resent     {} batches; ", self.observed.resent_batches)?;
        match counts {
            Some((lost, duplicated)) => writeln!(f, "{lost} records lost, {duplicated} duplicated"),
            None => writeln!(
                f,
                "the logs could not be checked for lost or duplicated records"
            ),
        }
    }
}

impl fmt::Display for RunResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.name(), self.heading.workload)?;
        let throughput = &self.throughput;
        let verb = match self.heading.workload.role {
            Role::Consumer => "consumed",
            Role::Both | Role::Producer => "produced",
        };
        writeln!(
            f,
            "  {verb}   {:.0} records/s, {throughput}; {} records in {:.2} s",
            throughput.records_per_second, throughput.records, self.seconds
        )?;
        if throughput.batches > throughput.requests {
            let batches = as_f64(throughput.batches) / as_f64(throughput.requests);
            writeln!(
                f,
                "  requests   {:.0}/s, with {batches:.1} batches each",
                throughput.requests_per_second
            )?;
        }
        let since = self.latency_since;
        if let Some(latency) = &self.latency {
            writeln!(f, "  latency    {latency} ({since})")?;
        }
        if let Some(end_to_end) = &self.end_to_end {
            writeln!(f, "  end to end {end_to_end} ({since})")?;
        }
        if let Some(slip) = &self.slip {
            writeln!(f, "  slip       {slip}")?;
        }
        writeln!(f, "  checked    {}", self.verification)?;
        for it in &self.requirements {
            writeln!(f, "  required   {it}")?;
        }
        self.write_faults(f)?;
        if let Some(Drained {
            bytes,
            build_s,
            drain_s,
            drain_mib_per_second,
        }) = self.backlog
        {
            let size = mib(bytes);
            writeln!(
                f,
                "  backlog    {size:.0} MiB built in {build_s:.1} s, drained in {drain_s:.1} s at {drain_mib_per_second:.1} MiB/s"
            )?;
        }
        if let Some(floor) = &self.floor {
            writeln!(f, "  floor      {floor}")?;
        }
        write!(f, "{}\n{}", self.usage, self.heading)
    }
}

/// A progress line on standard error. It is only shown on a terminal.
#[derive(Debug)]
pub(crate) struct ProgressLine {
    is_terminal: bool,
    seconds: u64,
}

impl ProgressLine {
    /// Shows the warm-up message for a run that then measures for `seconds`.
    pub(crate) fn new(warm_up: u64, seconds: u64) -> Self {
        let live = Self {
            is_terminal: io::stderr().is_terminal(),
            seconds,
        };
        live.write(&format!("{warm_up} s of warm-up"));
        live
    }

    /// Replaces the line with the figures of one second.
    pub(crate) fn show(&self, row: &Row) {
        let second = row.second + 1;
        let mut line = match second.checked_sub(self.seconds) {
            None | Some(0) => format!("{second:>4} of {} s", self.seconds),
            Some(late) => format!("{late} s after the end"),
        };
        let (records, mib) = (row.records_per_second, row.mib_per_second);
        write!(line, "  {records:.0} records/s  {mib:.1} MiB/s")
            .expect("writing to a String cannot fail");
        for (name, latency) in [("latency", row.latency), ("end to end", row.end_to_end)] {
            if let Some(latency) = latency {
                let (p50, p99) = (Micros(latency.p50_us), Micros(latency.p99_us));
                write!(line, "  {name} p50 {p50} p99 {p99}")
                    .expect("writing to a String cannot fail");
            }
        }
        self.write(&line);
    }

    fn write(&self, line: &str) {
        if self.is_terminal {
            // A closed terminal must not abort the measurement.
            drop(write!(io::stderr(), "\r\x1b[K{line}"));
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.write("");
    }
}
