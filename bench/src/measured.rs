//! A result in the form in which it is judged. It is parsed once from its JSON, so that new, merged
//! and saved results get the same verdicts.
//!
//! All commands and releases share this type, so whatever one of them may lack is an `Option`.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::incidents::Incidents;
use crate::observed::Observed;
use crate::verification::Verification;

/// A result, or a run or a side within one. The fields have their names in the JSON.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(remote = "Self", default)]
pub(crate) struct Measured {
    /// The subcommand. In a run of `neighbours`, a field with this name is an amount instead.
    #[serde(skip)]
    work: Option<String>,
    pub(crate) version: Option<String>,
    /// Only a side of a comparison has this.
    pub(crate) name: Option<String>,
    pub(crate) label: Option<String>,
    pub(crate) peer: bool,
    pub(crate) at_ms: Option<i64>,
    pub(crate) date: Option<String>,
    pub(crate) command: Option<String>,
    pub(crate) failure: Option<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) workload: Option<Load>,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) topic: Option<Topic>,
    pub(crate) part: Option<Share>,
    /// Set if the result was merged from parts.
    pub(crate) parts: Option<IgnoredAny>,

    pub(crate) seconds: Option<f64>,
    pub(crate) records: Option<u64>,
    pub(crate) records_per_second: Option<f64>,
    pub(crate) mib_per_second: Option<f64>,
    pub(crate) wire_mib_per_second: Option<f64>,
    /// Unlike the count in `observations`, this is absent if the command does not count them.
    pub(crate) unanswered_records: Option<u64>,
    pub(crate) latency_since: Option<String>,
    pub(crate) latency: Option<Latency>,
    pub(crate) end_to_end: Option<Latency>,
    pub(crate) backlog: Option<Backlog>,
    pub(crate) broker: BrokerCost,
    pub(crate) machine: Machine,
    pub(crate) generator_cpu_s: Option<f64>,
    pub(crate) series: Option<Vec<Tick>>,
    pub(crate) p99_us_max: Option<f64>,
    pub(crate) fixed_rates: bool,
    pub(crate) ratios: Ratios,
    pub(crate) doubtful_ratios: Option<Ratios>,

    pub(crate) a: Option<Box<Self>>,
    pub(crate) b: Option<Box<Self>>,
    pub(crate) points: Vec<Self>,
    pub(crate) runs: Vec<Self>,
    attempts: Vec<Self>,
    rounds: Vec<Self>,
    pairs: Vec<Self>,
    neighbours: BTreeMap<String, Self>,
    warm_up_run: Option<Box<Self>>,
    alone: Option<Box<Self>>,
    beside: Option<Box<Self>>,

    #[serde(skip)]
    pub(crate) observations: Observations,
    /// The reason why a part of the JSON could not be read. That part is then empty.
    #[serde(skip)]
    pub(crate) damage: Option<String>,
}

/// The subcommands whose results have rules of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Run,
    Sweep,
    MaxRate,
    Versus,
    Cold,
    Neighbours,
    /// `fetch` and `consumer-perf`, which never know the producers.
    Read,
    Other,
}

/// The events until which a latency is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Acknowledged,
    Consumed,
}

/// The settings of a workload that matter to a verdict or a report.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Load {
    pub(crate) name: Option<String>,
    pub(crate) style: Option<String>,
    pub(crate) rate: Option<Offered>,
    pub(crate) ramp_from: u64,
    pub(crate) search: bool,
    pub(crate) duration: Option<f64>,
    pub(crate) linger_ms: u64,
    pub(crate) subscriptions: Option<u64>,
    pub(crate) consumer: Fetches,
}

/// The rate of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Offered {
    Max,
    #[serde(untagged)]
    PerSecond(u64),
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fetches {
    pub(crate) fetch_min: u64,
    pub(crate) wait_ms: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) version: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Topic {
    pub(crate) partitions: Option<u64>,
    pub(crate) replication_factor: Option<u64>,
    pub(crate) durability: Option<String>,
}

/// The place of a part in its run.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Share {
    pub(crate) number: String,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Latency {
    pub(crate) count: u64,
    pub(crate) mean_us: Option<f64>,
    pub(crate) p50_us: Option<f64>,
    pub(crate) p90_us: Option<f64>,
    pub(crate) p95_us: Option<f64>,
    pub(crate) p99_us: Option<f64>,
    pub(crate) p999_us: Option<f64>,
    pub(crate) p9999_us: Option<f64>,
    pub(crate) max_us: Option<f64>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Backlog {
    pub(crate) drain_s: Option<f64>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct BrokerCost {
    pub(crate) cores_busy: Option<f64>,
    pub(crate) cpu_s_per_gib: Option<f64>,
    pub(crate) cpu_s_per_payload_gib: Option<f64>,
    pub(crate) cpu_us_per_request: Option<f64>,
    pub(crate) resident_bytes_peak: Option<f64>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct Machine {
    pub(crate) steal_s: Option<f64>,
    pub(crate) other_cpu_s: Option<f64>,
}

/// One second of a run's series.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Tick {
    #[serde(rename = "second")]
    pub(crate) index: Option<f64>,
    pub(crate) records_per_second: Option<f64>,
    pub(crate) mib_per_second: Option<f64>,
    pub(crate) latency: Option<Latency>,
    pub(crate) end_to_end: Option<Latency>,
    pub(crate) consumed_per_second: Option<f64>,
    pub(crate) backlog_records: Option<f64>,
}

/// The figures of a comparison, by their keys.
pub(crate) type Ratios = BTreeMap<String, Compared>;

#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Compared {
    pub(crate) a: Estimate,
    pub(crate) b: Estimate,
    /// The ratio `a / b`.
    pub(crate) ratio: Estimate,
}

/// A median, with its confidence interval if there is one.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Estimate {
    pub(crate) median: f64,
    pub(crate) low: Option<f64>,
    pub(crate) high: Option<f64>,
}

/// The fields of a result that can give a finding. The module `observations` judges each of them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Observations {
    pub(crate) verification: Verification,
    pub(crate) incidents: Option<Incidents>,
    #[serde(flatten)]
    pub(crate) observed: Observed,
    /// Records that `consumer-perf` was asked for and did not get.
    pub(crate) missing_records: u64,
    pub(crate) valid: Option<bool>,
    pub(crate) slip: Slip,
    pub(crate) interrupted: bool,
    pub(crate) requirements: Vec<Threshold>,
    /// The result of a search.
    pub(crate) rate_per_second: Option<u64>,
    pub(crate) discarded_runs: u64,
    /// The reason for each neighbour that has no figures.
    pub(crate) not_measured: BTreeMap<String, String>,
    pub(crate) warm_up: Option<WarmUp>,
    pub(crate) connection_limit: Option<String>,
    /// The faults in runs that only prepare or explain the measurement.
    pub(crate) other_runs: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Slip {
    pub(crate) valid: Option<bool>,
    pub(crate) late_percent: f64,
}

/// A limit for a figure, and whether the run met it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Threshold {
    pub(crate) requirement: String,
    pub(crate) met: bool,
    pub(crate) measured: String,
}

/// The runs that preceded the measurement of one side of a comparison.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct WarmUp {
    /// The brokers' cost in each run in which it could be measured.
    pub(crate) cpu_us_per_record: Vec<f64>,
    pub(crate) flat: bool,
}

impl Measured {
    /// Reads the JSON of a result. A field of the wrong type becomes its `damage`.
    pub(crate) fn of(json: &Value) -> Self {
        let text = |name: &str| json[name].as_str().map(str::to_owned);
        let damaged = |error: serde_json::Error| Self {
            failure: text("failure"),
            damage: Some(error.to_string()),
            ..Self::default()
        };
        // This is the derived function, and not that of the trait.
        let mut it = Self::deserialize(json).unwrap_or_else(damaged);
        it.work = text("work");
        match Observations::deserialize(json) {
            Ok(observations) => it.observations = observations,
            Err(error) => it.damage = Some(error.to_string()),
        }
        it
    }

    pub(crate) fn all(results: &[Value]) -> Vec<Self> {
        results.iter().map(Self::of).collect()
    }

    /// Reads a result that has just been measured.
    pub(crate) fn from_result(result: &impl Serialize) -> Self {
        Self::of(&serde_json::json!(result))
    }

    /// Returns `None` for a side of a comparison, and for some of the runs within a result.
    pub(crate) fn work(&self) -> Option<Work> {
        Some(match self.work.as_deref()? {
            "run" => Work::Run,
            "sweep" => Work::Sweep,
            "max-rate" => Work::MaxRate,
            "versus" => Work::Versus,
            "cold" => Work::Cold,
            "neighbours" => Work::Neighbours,
            "fetch" | "consumer-perf" => Work::Read,
            _ => Work::Other,
        })
    }

    pub(crate) fn is(&self, work: Work) -> bool {
        self.work() == Some(work)
    }

    /// Returns the name by which reports list the result.
    pub(crate) fn title(&self) -> &str {
        let label = self.label.as_deref().or_else(|| self.workload_name());
        label.or(self.work.as_deref()).unwrap_or_default()
    }

    pub(crate) fn workload_name(&self) -> Option<&str> {
        self.workload.as_ref()?.name.as_deref()
    }

    pub(crate) fn style(&self) -> Option<&str> {
        self.workload.as_ref()?.style.as_deref()
    }

    pub(crate) fn offered(&self) -> Option<Offered> {
        self.workload.as_ref()?.rate
    }

    /// Returns the records per second of an open loop.
    pub(crate) fn rate(&self) -> Option<u64> {
        match self.offered()? {
            Offered::PerSecond(rate) => Some(rate),
            Offered::Max => None,
        }
    }

    /// Returns whether the workload searched for its rate.
    pub(crate) fn is_search(&self) -> bool {
        self.workload.as_ref().is_some_and(|it| it.search)
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.observations.valid == Some(true)
    }

    pub(crate) fn durability(&self) -> Option<&str> {
        self.topic.as_ref()?.durability.as_deref()
    }

    pub(crate) fn latency_until(&self, stage: Stage) -> Option<Latency> {
        match stage {
            Stage::Acknowledged => self.latency,
            Stage::Consumed => self.end_to_end,
        }
    }

    /// Returns the sides of a comparison.
    pub(crate) fn sides(&self) -> impl Iterator<Item = &Self> {
        self.a.as_deref().into_iter().chain(self.b.as_deref())
    }

    /// Returns the runs directly within a result.
    pub(crate) fn nested(&self) -> Vec<&Self> {
        let lists = [
            &self.points,
            &self.attempts,
            &self.rounds,
            &self.runs,
            &self.pairs,
        ];
        let singles = [&self.warm_up_run, &self.alone, &self.beside];
        let singles = singles.into_iter().filter_map(Option::as_deref);
        let listed = lists.into_iter().flatten();
        listed
            .chain(self.neighbours.values())
            .chain(singles)
            .collect()
    }
}

/// Reads a run within a result, which has its own observations and damage.
impl<'de> Deserialize<'de> for Measured {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self::of(&Value::deserialize(from)?))
    }
}

impl fmt::Display for Offered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PerSecond(rate) => write!(f, "{rate}"),
            Self::Max => f.write_str("max"),
        }
    }
}

/// Joins the failures that results start with.
pub(crate) fn recorded_failures<'a>(
    results: impl IntoIterator<Item = &'a Measured>,
) -> Option<String> {
    let failures = results.into_iter().filter_map(|it| it.failure.as_ref());
    let failures: Vec<_> = failures
        .map(|it| it.replace(char::is_control, " "))
        .collect();
    (!failures.is_empty()).then(|| failures.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_missing_figure_is_absent_and_one_of_the_wrong_type_is_damage() {
        let runs =
            json!([{"workload": {"rate": "max"}}, {"workload": {"rate": 7}}, {"seconds": "1"}]);
        let it = Measured::of(&json!({"work": "sweep", "points": runs}));
        assert_eq!((it.records_per_second, it.damage), (None, None));
        let read: Vec<_> = it
            .points
            .iter()
            .map(|it| (it.offered(), it.damage.is_some()))
            .collect();
        let wanted = [
            (Some(Offered::Max), false),
            (Some(Offered::PerSecond(7)), false),
            (None, true),
        ];
        assert_eq!(read, wanted);
    }
}
