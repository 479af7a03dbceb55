//! Results of the subcommands that take no workload file, printed as text or as one line of JSON.

use std::fmt;
use std::fs;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use crate::description::Description;
use crate::error::Error;
use crate::latency::Percentiles;
use crate::observed::Observed;
use crate::pacer::Slip;
use crate::procfs;
use crate::tally::Counts;
use crate::threads;
use crate::units::{as_f64, mib};
use crate::usage::Usage;
use crate::verification::Verification;

pub(crate) fn print<R: Serialize + fmt::Display>(result: &R, json: bool) -> Result<(), Error> {
    let text = if json {
        serde_json::to_string(result)?
    } else {
        result.to_string()
    };
    perf::terminal::print(&format!("{text}\n")).map_err(|source| Error::System {
        action: "cannot print the result".to_owned(),
        source,
    })
}

/// The machine that a result was measured on.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Environment {
    /// The kernel release.
    kernel: Option<String>,
    /// The CPU model name.
    processor: Option<String>,
    /// The number of cores available to the generator.
    cores: usize,
}

impl Environment {
    /// Describes this machine.
    pub(crate) fn here() -> Self {
        let text = |path| fs::read_to_string(path).ok();
        let cpuinfo = text("/proc/cpuinfo");
        Self {
            kernel: text("/proc/sys/kernel/osrelease").map(|release| release.trim().to_owned()),
            processor: cpuinfo.and_then(|text| procfs::processor(&text).map(str::to_owned)),
            cores: threads::cores(),
        }
    }
}

/// The starting point of a latency measurement.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Since {
    /// The send time. This understates latency, because a slow response also delays the next
    /// request.
    Sent,
    /// The due time in the schedule.
    Due,
}

impl fmt::Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sent => "since sent",
            Self::Due => "since due",
        })
    }
}

/// The fields that every result starts with.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Header {
    /// The name of the subcommand.
    pub(crate) work: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) label: Option<String>,
    /// The command-line options, including defaults.
    pub(crate) options: Value,
    pub(crate) environment: Environment,
}

impl fmt::Display for Header {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.work)?;
        self.label
            .iter()
            .try_for_each(|label| write!(f, " [{label}]"))
    }
}

/// The result of a run that produces or fetches records.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub(crate) header: Header,
    pub(crate) topic: Description,
    /// The time from the end of the warm-up to the last response.
    pub(crate) seconds: f64,
    #[serde(flatten)]
    pub(crate) throughput: Throughput,
    pub(crate) latency_since: Since,
    /// Request latency. Absent with acks=0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) latency: Option<Percentiles>,
    /// Latency from due time to delivery to a consumer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) end_to_end: Option<Percentiles>,
    /// The generator's delay behind its schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slip: Option<Slip>,
    /// Absent without producers.
    #[serde(flatten)]
    pub(crate) observed: Option<Observed>,
    pub(crate) verification: Verification,
    #[serde(flatten)]
    pub(crate) usage: Usage,
}

/// The totals and rates of a run.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Throughput {
    pub(crate) requests: u64,
    pub(crate) requests_per_second: f64,
    pub(crate) batches: u64,
    batches_per_second: f64,
    pub(crate) records: u64,
    pub(crate) records_per_second: f64,
    /// Bytes of record batches, excluding request overhead.
    pub(crate) bytes: u64,
    /// The rate of `payload_bytes` if they are known, and otherwise that of `bytes`.
    pub(crate) mib_per_second: f64,
    /// Bytes of record values. They are unknown to `fetch`, which does not parse records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) payload_bytes: Option<u64>,
    /// The rate of `bytes`.
    pub(crate) wire_mib_per_second: f64,
}

impl Throughput {
    /// Computes the rates from the totals and the elapsed time.
    pub(crate) fn of(counts: &Counts, elapsed: Duration) -> Self {
        let (requests, volume) = (counts.requests, counts.volume);
        let seconds = elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
        Self {
            requests,
            requests_per_second: as_f64(requests) / seconds,
            batches: volume.batches,
            batches_per_second: as_f64(volume.batches) / seconds,
            records: volume.records,
            records_per_second: as_f64(volume.records) / seconds,
            bytes: volume.bytes,
            mib_per_second: mib(volume.bytes) / seconds,
            payload_bytes: None,
            wire_mib_per_second: mib(volume.bytes) / seconds,
        }
    }

    /// Like [`Self::of`], for records whose values are known.
    pub(crate) fn produced(counts: &Counts, elapsed: Duration) -> Self {
        let seconds = elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
        Self {
            mib_per_second: mib(counts.volume.payload_bytes) / seconds,
            payload_bytes: Some(counts.volume.payload_bytes),
            ..Self::of(counts, elapsed)
        }
    }
}

impl fmt::Display for Throughput {
    /// Formats the data rates.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = if self.mib_per_second < 1.0 { 3 } else { 1 };
        if self.payload_bytes.is_some() {
            write!(f, "{:.digits$} MiB/s of values, ", self.mib_per_second)?;
        }
        write!(f, "{:.digits$} MiB/s of batches", self.wire_mib_per_second)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let throughput = &self.throughput;
        write!(f, "{}", self.header)?;
        writeln!(
            f,
            ": {throughput}, {:.0} requests/s, {:.0} batches/s, {:.0} records/s; {:.1} MiB in {:.2} s",
            throughput.requests_per_second,
            throughput.batches_per_second,
            throughput.records_per_second,
            mib(throughput.bytes),
            self.seconds
        )?;
        if let Some(latency) = &self.latency {
            writeln!(f, "  latency    {latency} ({})", self.latency_since)?;
        }
        if let Some(end_to_end) = &self.end_to_end {
            writeln!(f, "  end to end {end_to_end} (since due)")?;
        }
        if let Some(slip) = &self.slip {
            writeln!(f, "  slip       {slip}")?;
        }
        writeln!(f, "  topic      {}", self.topic)?;
        writeln!(f, "  checked    {}", self.verification)?;
        write!(f, "{}", self.usage)
    }
}
