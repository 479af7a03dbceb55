//! The JSON history for Apache Otava, in which each command adds one entry.
//!
//! Otava's JSON importer takes every rise for an improvement, so times are stored as their inverse.
//! It also needs the same metrics and attributes in every entry, but accepts null for a value.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::figures::{self, FIGURES, Unit};
use super::trackers;
use crate::error::Error;
use crate::measured::{Measured, recorded_failures};
use crate::saved::{self, items};

/// Reads a history. A missing file has no entries.
pub(crate) fn otava_history(path: &Path) -> Result<Vec<Value>, Error> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    saved::read(path, |it| {
        it["metrics"].is_array()
            && items(&it["metrics"])
                .iter()
                .all(|it| it["name"].is_string())
            && it.get("attributes").is_none_or(Value::is_object)
    })
}

/// Adds results to a history. The file is replaced in one step, so a full disk does not destroy it.
pub(crate) fn add_to_otava(
    path: &Path,
    results: &[Measured],
    commit: Option<&str>,
) -> Result<(), Error> {
    let Some(entry) = entry(results, commit) else {
        perf::log!(
            "riverrun-bench: no valid result to add to {}",
            path.display()
        );
        return Ok(());
    };
    let mut entries = otava_history(path)?;
    entries.push(entry);
    align(&mut entries);
    let new = path.with_added_extension("new");
    let written =
        perf::terminal::write_file(&new, &(serde_json::to_string_pretty(&entries)? + "\n"));
    written
        .and_then(|()| fs::rename(&new, path))
        .map_err(Error::file("write", path))
}

/// Returns `None` if there is a failure or no valid run.
fn entry(results: &[Measured], commit: Option<&str>) -> Option<Value> {
    let metrics = trackers::metrics(results).into_iter().map(
        |it| json!({"name": format!("{}: {}", it.name, it.figure.key), "value": it.spread.median}),
    );
    let metrics: Vec<_> = metrics.collect();
    if metrics.is_empty() || recorded_failures(results).is_some() {
        return None;
    }
    let cluster = figures::runs(&results[0]).first()?.cluster.clone();
    let mut attributes = json!({"version": cluster.unwrap_or_default().version});
    if let Some(commit) = commit {
        attributes["commit"] = commit.into();
    }
    let timestamp = results[0].at_ms? / 1000;
    Some(json!({"timestamp": timestamp, "metrics": metrics, "attributes": attributes}))
}

/// Brings all entries into the form that Otava needs, including those of earlier releases.
fn align(entries: &mut [Value]) {
    let mut missing = BTreeMap::new();
    let mut attributes = BTreeSet::new();
    for entry in &*entries {
        for (name, _) in items(&entry["metrics"]).iter().map(directed) {
            missing.insert(name.clone(), json!({"name": name, "value": null}));
        }
        let own = entry["attributes"].as_object().into_iter().flatten();
        attributes.extend(own.map(|(name, _)| name.clone()));
    }
    for entry in entries {
        let mut metrics = missing.clone();
        metrics.extend(items(&entry["metrics"]).iter().map(directed));
        entry["metrics"] = metrics.into_values().collect();
        for name in &attributes {
            if entry["attributes"][name].is_null() {
                entry["attributes"][name] = "".into();
            }
        }
    }
}

/// Returns a metric of which more is better, and its name. A time stays in the field `measured`.
fn directed(metric: &Value) -> (String, Value) {
    let name = metric["name"].as_str().unwrap_or_default();
    let key = name.rsplit_once(": ").map(|(_, key)| key);
    let figure = FIGURES.iter().find(|it| Some(it.key) == key);
    let second = match figure.map(|it| it.unit) {
        None | Some(Unit::PerSecond) => return (name.to_owned(), metric.clone()),
        Some(Unit::Micros) => 1e6,
        Some(Unit::Seconds) => 1.0,
    };
    let name = format!("{name} (inverse)");
    let inverse = metric["value"].as_f64().map(|it| second / it);
    let metric = json!({"name": name, "value": inverse, "measured": metric["value"]});
    (name, metric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_entries_get_the_same_metrics_and_a_slower_run_gets_a_lower_value() {
        let old = json!({"timestamp": 1, "metrics": [{"name": "A: latency_p50_us", "value": 100}]});
        let latency = json!({"count": 50, "p50_us": 400});
        let mut run =
            [json!({"label": "A", "at_ms": 7000, "records_per_second": 50, "latency": latency})];
        let mut entries = [old, entry(&Measured::all(&run), Some("abc")).unwrap()];
        let [time, rate] = ["A: latency_p50_us (inverse)", "A: records_per_second"];
        let wanted = json!([
            {
                "timestamp": 1,
                "attributes": {"commit": "", "version": ""},
                "metrics": [{"name": time, "value": 1e4, "measured": 100}, {"name": rate, "value": null}],
            },
            {
                "timestamp": 7,
                "attributes": {"commit": "abc", "version": ""},
                "metrics": [{"name": time, "value": 2500.0, "measured": 400.0}, {"name": rate, "value": 50.0}],
            },
        ]);
        for _ in 0..2 {
            align(&mut entries);
            assert_eq!(json!(entries), wanted);
        }
        run[0]["failure"] = json!("VIOLATION");
        assert_eq!(entry(&Measured::all(&run), None), None);
    }
}
