//! Merges the results of the parts of a run for `report`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::result::Row;
use crate::error::Error;
use crate::incidents::Incidents;
use crate::latency::Latencies;
use crate::load::Second;
use crate::measured::{Measured, recorded_failures};
use crate::observed::Outage;
use crate::report::Throughput;
use crate::tally::{Counts, Volume};
use crate::units::as_f64;
use crate::verification::Verification;
use crate::workload::{Part, Requirement};

/// With a longer delay at the barrier, the parts have not loaded the cluster together.
const START_DELAY_MS_MAX: f64 = 1000.0;

/// The counts that are added up. One that any part lacks is unknown.
const SUMS: [&str; 7] = [
    "queue_growth_records",
    "backlog_growth_records",
    "resent_batches",
    "unanswered_records",
    "unread_records",
    "lost_records",
    "duplicated_records",
];

/// The fields that are taken from the first part.
const SHARED: [&str; 11] = [
    "schedule_s",
    "work",
    "version",
    "label",
    "at_ms",
    "date",
    "command",
    "cluster",
    "topic",
    "environment",
    "latency_since",
];

/// The field `part` of a result.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct PartData {
    pub(crate) number: Part,
    pub(crate) run_id: String,
    /// Tells runs with the same ID apart.
    pub(crate) checksum: u32,
    pub(crate) start_delay_ms: f64,
    /// That of all parts together.
    pub(crate) workload: Value,
    pub(crate) seconds: Vec<SavedSecond>,
}

/// A [`Second`] with compressed histograms.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct SavedSecond {
    second: u64,
    acknowledged: SavedCounts,
    consumed: SavedCounts,
    backlog: Option<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
struct SavedCounts {
    requests: u64,
    #[serde(flatten)]
    volume: Volume,
    #[serde(default)]
    warm_up: Volume,
    histogram: String,
}

impl SavedSecond {
    pub(crate) fn of(second: &Second) -> Self {
        let saved = |it: &Counts| SavedCounts {
            requests: it.requests,
            volume: it.volume,
            warm_up: it.warm_up,
            histogram: it.latencies.encode(),
        };
        Self {
            second: second.index,
            acknowledged: saved(&second.acked),
            consumed: saved(&second.end_to_end),
            backlog: second.backlog,
        }
    }
}

impl SavedCounts {
    fn restore(&self) -> Result<Counts, Error> {
        let latencies = Latencies::decode(&self.histogram);
        Ok(Counts {
            latencies: latencies.ok_or(Error::Usage("a part has a damaged histogram"))?,
            requests: self.requests,
            volume: self.volume,
            warm_up: self.warm_up,
            ..Counts::new()
        })
    }
}

/// Replaces the parts of each run with one result, in the place of the first. Fails unless each run
/// has every part exactly once.
pub(crate) fn merge_parts(results: Vec<Value>) -> Result<Vec<Value>, Error> {
    let mut merged = BTreeMap::new();
    let mut runs = BTreeMap::new();
    for (place, mut result) in results.into_iter().enumerate() {
        if let Some(data) = result.get_mut("part") {
            let data: PartData = serde_json::from_value(data.take())?;
            let run = runs.entry((data.run_id.clone(), data.checksum));
            run.or_insert_with(|| (place, Vec::new()))
                .1
                .push((data, result));
        } else {
            merged.insert(place, result);
        }
    }
    for (place, mut run) in runs.into_values() {
        run.sort_by_key(|it| it.0.number);
        let (data, json): (Vec<_>, Vec<_>) = run.into_iter().unzip();
        let results = Measured::all(&json);
        if let Some(problem) = incompleteness(&data, &results) {
            let problem = format!("the run {:?} {problem}", data[0].run_id);
            let lines: Vec<_> = recorded_failures(&results)
                .into_iter()
                .chain([problem])
                .collect();
            return Err(Error::Invalid(lines.join("; ")));
        }
        merged.insert(place, assess(merge(&data, &results, &json)?)?);
    }
    Ok(merged.into_values().collect())
}

fn incompleteness(data: &[PartData], results: &[Measured]) -> Option<String> {
    let first = data[0].number;
    if let Some(missing) = first.missing(data.iter().map(|it| it.number)) {
        Some(format!("lacks these parts: {missing}"))
    } else if data.len() > first.count.into() {
        Some("has a part twice".to_owned())
    } else if let Some(damage) = results.iter().find_map(|it| it.damage.as_ref()) {
        Some(format!("has a damaged part: {damage}"))
    } else {
        let at = results.iter().position(|it| it.observations.interrupted)?;
        Some(format!("was interrupted in part {}", data[at].number))
    }
}

/// Decides by the parts' `results`, and copies fields from their `json`.
fn merge(data: &[PartData], results: &[Measured], json: &[Value]) -> Result<Value, Error> {
    let worst = |figure: fn(&Measured) -> Option<f64>| {
        let figure = |at: &usize| figure(&results[*at]).unwrap_or_default();
        let worst = (0..results.len()).max_by(|a, b| figure(a).total_cmp(&figure(b)));
        worst.expect("a run has a part")
    };
    let elapsed = results[worst(|it| it.seconds)].seconds;
    let elapsed = elapsed
        .and_then(|it| Duration::try_from_secs_f64(it).ok())
        .filter(|it| !it.is_zero())
        .ok_or(Error::NothingMeasured)?;
    let mut it = measurements(data, elapsed, rate_time(results).unwrap_or(elapsed))?;
    for field in SHARED {
        it[field] = json[0][field].clone();
    }
    for field in SUMS {
        let add = |sum: u64, it: &Value| Some(sum.saturating_add(it[field].as_u64()?));
        it[field] = json!(json.iter().try_fold(0, add));
    }
    it["incidents"] = json!(incidents(results));
    let slowest = &results[worst(|it| it.observations.observed.catch_up_s)];
    it["catch_up_s"] = json!(slowest.observations.observed.catch_up_s);
    it["slip"] = json[worst(|it| Some(it.observations.slip.late_percent))]["slip"].clone();
    it["outage"] = json!(outage(results));
    let checks = results.iter().map(|it| &it.observations.verification);
    it["verification"] = json!(Verification::sum(checks));
    let costs = results.iter().filter_map(|it| it.generator_cpu_s);
    it["generator_cpu_s"] = json!(costs.sum::<f64>());
    it["workload"] = data[0].workload.clone();
    if let Some(topic) = it["topic"].as_object_mut() {
        // The parts' topics stand for one topic of the workload.
        topic.remove("name");
        topic.insert(
            "partitions".to_owned(),
            data[0].workload["partitions"].clone(),
        );
    }
    it["interrupted"] = json!(false);
    let late = data
        .iter()
        .find(|it| it.start_delay_ms > START_DELAY_MS_MAX);
    it["valid"] = json!(late.is_none() && results.iter().all(Measured::is_valid));
    it["notes"] = json!(notes(results, late));
    it["parts"] = data
        .iter()
        .zip(json)
        .map(|(data, result)| summary(data, result))
        .collect();
    Ok(it)
}

/// Returns the longest of the times that the parts' rates refer to.
fn rate_time(results: &[Measured]) -> Option<Duration> {
    let of_part = |it: &Measured| {
        let seconds = as_f64(it.records?) / it.records_per_second?;
        Duration::try_from_secs_f64(seconds).ok()
    };
    results.iter().filter_map(of_part).max()
}

/// Returns the longest outage, with the leader changes of all parts.
fn outage(results: &[Measured]) -> Option<Outage> {
    let all = results.iter().map(|it| it.observations.observed.outage);
    let all: Vec<_> = all.collect::<Option<_>>()?;
    let changes = all.iter().map(|it| it.leader_changes);
    Some(Outage {
        leader_changes: changes.fold(0, u64::saturating_add),
        ..*all
            .iter()
            .max_by(|a, b| a.longest_ms.total_cmp(&b.longest_ms))?
    })
}

fn incidents(results: &[Measured]) -> Incidents {
    let mut sum = Incidents::default();
    for part in results {
        sum.add(part.observations.incidents.clone().unwrap_or_default());
    }
    sum
}

fn notes(results: &[Measured], late: Option<&PartData>) -> Vec<String> {
    let mut notes = vec![format!(
        "the load came from {} parts, each with its share in topics of its own",
        results.len()
    )];
    notes.extend(late.map(|it| {
        format!(
            "part {} started up to {:.0} ms after the others",
            it.number, it.start_delay_ms
        )
    }));
    for note in results.iter().flat_map(|it| &it.notes) {
        if !notes.contains(note) {
            notes.push(note.clone());
        }
    }
    notes
}

/// Computes the figures from the counts and histograms of each second, as one generator does.
fn measurements(data: &[PartData], elapsed: Duration, rate_time: Duration) -> Result<Value, Error> {
    let mut saved: Vec<_> = data.iter().flat_map(|it| &it.seconds).collect();
    saved.sort_by_key(|it| it.second);
    let mut acked = Counts::new();
    let mut end_to_end = Counts::new();
    let mut series = Vec::new();
    for shares in saved.chunk_by(|a, b| a.second == b.second) {
        let mut second = Second {
            origin: None,
            index: shares[0].second,
            acked: Counts::new(),
            end_to_end: Counts::new(),
            backlog: shares
                .iter()
                .filter_map(|it| it.backlog)
                .reduce(u64::saturating_add),
        };
        for share in shares {
            second.acked.add(&share.acknowledged.restore()?);
            second.end_to_end.add(&share.consumed.restore()?);
        }
        acked.add(&second.acked);
        end_to_end.add(&second.end_to_end);
        series.push(Row::of(&second));
    }
    let mut it = json!(Throughput::produced(&acked, rate_time));
    it["seconds"] = json!(elapsed.as_secs_f64());
    it["latency"] = json!(acked.latencies.distribution());
    it["end_to_end"] = json!(end_to_end.latencies.distribution());
    it["series"] = json!(series);
    Ok(it)
}

fn summary(data: &PartData, result: &Value) -> Value {
    let mut it = json!({"number": data.number, "start_delay_ms": data.start_delay_ms});
    for field in ["records", "valid", "topic", "environment", "machine"] {
        it[field] = result[field].clone();
    }
    it
}

/// Adds the thresholds, and removes the fields without a value.
fn assess(it: Value) -> Result<Value, Error> {
    let required = Vec::<Requirement>::deserialize(&it["workload"]["require"])?;
    let mut fields: Map<_, _> = serde_json::from_value(it)?;
    fields.retain(|_, value| !value.is_null());
    let mut it = Value::Object(fields);
    if !required.is_empty() {
        let measured = Measured::of(&it);
        it["requirements"] = required
            .iter()
            .map(|one| json!(one.assess(&measured)))
            .collect();
    }
    Ok(it)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_percentiles_are_exactly_those_of_all_records() {
        let mut all = Latencies::new();
        let data = [(1, 1..1000), (2, 50_000..50_020)].map(|(number, micros)| {
            let mut second = Second {
                origin: None,
                index: 0,
                acked: Counts::new(),
                end_to_end: Counts::new(),
                backlog: Some(3),
            };
            for latency in micros.map(Duration::from_micros) {
                all.record(latency);
                second.acked.latencies.record(latency);
            }
            PartData {
                number: Part { number, count: 2 },
                run_id: String::new(),
                checksum: 0,
                start_delay_ms: 0.0,
                workload: Value::Null,
                seconds: vec![SavedSecond::of(&second)],
            }
        });
        let merged = measurements(&data, Duration::from_secs(1), Duration::from_secs(1)).unwrap();
        assert_eq!(merged["latency"], json!(all.distribution()));
        assert_eq!(merged["series"][0]["latency"], json!(all.percentiles()));
        assert_eq!(merged["series"][0]["backlog_records"], 6);
    }
}
