//! The result of a workload run, and its text, CSV and HTML forms.
//!
//! docs/benchmarking.md documents the JSON fields, and a test checks that they match.

use std::fmt;

use serde::Serialize;

use crate::clock;
use crate::floor::Distance;
use crate::latency::{Percentiles, Spectrum};
use crate::load::{INTERVAL, Outcome, Second};
use crate::pacer::Slip;
use crate::report::{Environment, Moved, Since};
use crate::units::mib;
use crate::usage::{Usage, Work};
use crate::workload::{Rate, Workload};

/// The fields that every result starts with.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Heading {
    /// The name of the subcommand.
    work: &'static str,
    /// The version of `riverrun-bench`.
    version: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    /// The time of the result, in milliseconds since the Unix epoch.
    at_ms: i64,
    pub(crate) workload: Workload,
    environment: Environment,
}

impl Heading {
    /// Creates a heading with the current time and this machine's environment.
    pub(crate) fn new(work: &'static str, label: Option<&String>, workload: Workload) -> Self {
        Self {
            work,
            version: env!("CARGO_PKG_VERSION"),
            label: label.cloned(),
            at_ms: clock::wall().0,
            workload,
            environment: Environment::here(),
        }
    }
}

/// The result of one run of a workload.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RunResult {
    #[serde(flatten)]
    pub(crate) heading: Heading,
    /// The time from the end of the warm-up to the last acknowledgement.
    pub(crate) seconds: f64,
    #[serde(flatten)]
    pub(crate) moved: Moved,
    pub(crate) latency_since: Since,
    /// Acknowledgement latency. Absent with acks=0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) latency: Option<Spectrum>,
    /// Latency until a consumer received the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end_to_end: Option<Spectrum>,
    /// The generator's delay behind its schedule. Absent in a closed loop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slip: Option<Slip>,
    /// Whether the generator kept to its schedule.
    pub(crate) valid: bool,
    pub(crate) resent_batches: u64,
    /// Records that were not acknowledged in time. Their latency is the time that they had waited.
    pub(crate) unanswered_records: u64,
    /// Records that consumers did not receive in time.
    pub(crate) unread_records: u64,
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
}

impl Row {
    pub(crate) fn of(second: &Second) -> Self {
        let moved = Moved::within(0, second.answers.moved, INTERVAL);
        let told = |it: &crate::latency::Latencies| (it.count() > 0).then(|| it.percentiles());
        Self {
            second: second.index,
            records_per_second: moved.records_per_second,
            mib_per_second: moved.mib_per_second,
            latency: told(&second.answers.latencies),
            end_to_end: told(&second.end_to_end.latencies),
        }
    }
}

impl RunResult {
    pub(crate) fn new(
        workload: &Workload,
        label: Option<&String>,
        outcome: &Outcome,
        series: Vec<Row>,
    ) -> Self {
        let answers = &outcome.answers;
        let moved = Moved::within(answers.requests, answers.moved, outcome.elapsed);
        let slip = matches!(workload.rate, Rate::PerSecond(_)).then(|| outcome.slips.slip());
        let work = Work {
            requests: moved.requests,
            // A cost per GiB is meaningless for single records.
            bytes: if answers.moved.batches < moved.records {
                moved.bytes
            } else {
                0
            },
        };
        Self {
            heading: Heading::new("run", label, workload.clone()),
            seconds: outcome.elapsed.as_secs_f64(),
            moved,
            latency_since: match workload.rate {
                Rate::PerSecond(_) => Since::Due,
                Rate::Max => Since::Sent,
            },
            latency: answers.latencies.spectrum(),
            end_to_end: outcome.end_to_end.latencies.spectrum(),
            slip,
            valid: slip.is_none_or(|slip| slip.valid),
            resent_batches: outcome.resent,
            unanswered_records: outcome.unanswered,
            unread_records: outcome.unread,
            usage: Usage::between(&outcome.first, &outcome.last, work),
            floor: None,
            series,
        }
    }
}

impl fmt::Display for RunResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Heading {
            label, workload, ..
        } = &self.heading;
        let name = label.as_ref().unwrap_or(&workload.name);
        writeln!(f, "{name}: {workload}")?;
        let moved = &self.moved;
        writeln!(
            f,
            "  produced   {:.0} records/s, {:.1} MiB/s; {} records, {:.1} MiB in {:.2} s",
            moved.records_per_second,
            moved.mib_per_second,
            moved.records,
            mib(moved.bytes),
            self.seconds
        )?;
        let since = match self.latency_since {
            Since::Sent => "since sent",
            Since::Due => "since due",
        };
        if let Some(latency) = &self.latency {
            writeln!(f, "  answers    {latency} ({since})")?;
        }
        if let Some(end_to_end) = &self.end_to_end {
            writeln!(f, "  end to end {end_to_end} ({since})")?;
        }
        if let Some(slip) = &self.slip {
            writeln!(f, "  slip       {slip}")?;
        }
        if self.resent_batches > 0 {
            writeln!(f, "  resent     {} batches", self.resent_batches)?;
        }
        for (records, what) in [
            (self.unanswered_records, "were not acknowledged"),
            (self.unread_records, "did not reach the consumers"),
        ] {
            if records > 0 {
                writeln!(f, "  overload   {records} records {what} within 10 s")?;
            }
        }
        if let Some(floor) = &self.floor {
            writeln!(f, "  floor      {floor}")?;
        }
        write!(f, "{}", self.usage)
    }
}
