//! Selects the runs that trackers get, and formats them for Bencher. See also `otava`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::figures::{self, FIGURES, Figure, THROUGHPUT, Unit};
use crate::error::Error;
use crate::findings::Findings;
use crate::measured::{Measured, Work, recorded_failures};
use crate::observations::{Effect, Finding};
use crate::statistics::Spread;
use crate::units::as_f64;

/// Bencher refuses a report with a longer name of a benchmark.
const NAME_SIZE_MAX: usize = 1024;

/// One figure of all runs with the same name.
pub(super) struct Metric {
    pub(super) name: String,
    pub(super) figure: Figure,
    pub(super) spread: Spread,
}

/// One run, or one search for the highest rate.
struct Run {
    name: String,
    values: Vec<(Figure, Option<f64>)>,
    findings: Findings,
}

impl Run {
    fn all_of(result: &Measured) -> Vec<Self> {
        if result.is(Work::MaxRate) {
            return vec![Self {
                name: format!("{}, highest rate", series_name(result)),
                values: vec![(THROUGHPUT, result.observations.rate_per_second.map(as_f64))],
                findings: Findings::of(result),
            }];
        }
        let of_run = |run: &Measured| {
            let mut name = series_name(run);
            if let Some(rate) = run.offered().filter(|_| result.is(Work::Sweep)) {
                name = format!("{name} at {rate}/s");
            }
            Self {
                name,
                values: FIGURES.iter().map(|it| (*it, it.of(run))).collect(),
                findings: Findings::of(run),
            }
        };
        let runs = figures::runs(result).into_iter().map(of_run);
        runs.chain(Self::end_of_sweep(result)).collect()
    }

    /// A sweep that ends earlier than before only lacks figures, so its end is a figure too.
    fn end_of_sweep(result: &Measured) -> Option<Self> {
        if !is_open_ended(result) || result.observations.discarded_runs > 0 {
            return None;
        }
        let mut runs = figures::runs(result).into_iter();
        let highest = runs.rfind(|it| Findings::of(it).keeps_up() && it.is_valid())?;
        Some(Self {
            name: format!("{}, highest step", series_name(result)),
            values: vec![(THROUGHPUT, highest.rate().map(as_f64))],
            findings: Findings::default(),
        })
    }

    /// Returns the reason to leave out the figures. A late generator would look like a regression,
    /// and an incomplete run could look like an improvement.
    fn flaw(&self) -> Option<&Finding> {
        self.findings.iter().find(|it| match it.effect {
            Effect::Note | Effect::Disturbed | Effect::Overloaded | Effect::Missed => false,
            Effect::Doubtful
            | Effect::Incomplete
            | Effect::Stalled
            | Effect::Interrupted
            | Effect::Failed => true,
        })
    }
}

/// Returns whether a result is meant to end at a rate that the broker cannot sustain.
fn is_open_ended(result: &Measured) -> bool {
    result.is(Work::Sweep) && !result.fixed_rates
}

/// Client styles have different costs, so each has its own series.
fn series_name(result: &Measured) -> String {
    let name = result.title();
    match result.style() {
        None | Some("simple") => name.to_owned(),
        Some(style) => format!("{name} ({style})"),
    }
}

pub(super) fn metrics(results: &[Measured]) -> Vec<Metric> {
    let mut all: BTreeMap<_, (Figure, Vec<f64>)> = BTreeMap::new();
    let finished = results
        .iter()
        .filter(|it| !Findings::of(it).has(Effect::Interrupted));
    for run in finished
        .flat_map(Run::all_of)
        .filter(|it| it.flaw().is_none())
    {
        for (figure, value) in run.values {
            let entry = all.entry((run.name.clone(), figure.key));
            entry
                .or_insert_with(|| (figure, Vec::new()))
                .1
                .extend(value);
        }
    }
    let metrics = all.into_iter().filter_map(|((name, _), (figure, values))| {
        Some(Metric {
            name,
            figure,
            spread: Spread::of(&values)?,
        })
    });
    metrics.collect()
}

/// Names the runs that trackers do not get. Fails if the broker is the reason or nothing is left,
/// because a tracker raises no alert for a missing figure.
pub(crate) fn check_tracked(results: &[Measured]) -> Result<(), Error> {
    let mut has_collapsed = false;
    for result in results {
        for run in Run::all_of(result) {
            if let Some(flaw) = run.flaw() {
                let name = run.name.escape_debug();
                perf::log!(
                    "riverrun-bench: a run of {name} is not tracked: {}",
                    flaw.text
                );
            }
            has_collapsed |= !run.findings.is_complete() && !is_open_ended(result);
        }
    }
    if has_collapsed || metrics(results).is_empty() {
        let text = "the tracker would miss a regression, because figures are missing".to_owned();
        return Err(Error::Verdict { text, code: 1 });
    }
    Ok(())
}

/// Formats results in version 0 of the Bencher Metric Format.
pub(crate) fn bencher(results: &[Measured]) -> String {
    format!("{}\n", Value::Object(benchmarks(results)))
}

/// Formats results in version 1, in which a benchmark is a list of variants.
pub(crate) fn bencher_v1(results: &[Measured]) -> String {
    let all = benchmarks(results).into_iter();
    let all = all.map(|(name, measures)| (name, json!([{"measures": measures}])));
    format!("{}\n", all.collect::<Value>())
}

/// Returns the measures of each benchmark. After a failure, that is the only benchmark.
fn benchmarks(results: &[Measured]) -> Map<String, Value> {
    let failed = |name| (name, json!({"failures": {"value": 1}}));
    if let Some(mut failure) = recorded_failures(results) {
        failure.truncate(failure.floor_char_boundary(NAME_SIZE_MAX));
        return Map::from_iter([failed(failure)]);
    }
    let mut all: Map<_, _> = metrics(results).iter().map(benchmark).collect();
    for run in results.iter().flat_map(Run::all_of) {
        let faults = run
            .findings
            .iter()
            .filter(|it| it.effect > Effect::Doubtful);
        all.extend(faults.map(|it| failed(format!("{}: {}", run.name, it.kind))));
    }
    all
}

fn benchmark(metric: &Metric) -> (String, Value) {
    let Metric {
        name,
        figure,
        spread,
    } = metric;
    // Bencher's own measures are in nanoseconds and in operations per second.
    let (measure, factor) = match figure.unit {
        Unit::PerSecond => ("throughput", 1.0),
        Unit::Micros => ("latency", 1e3),
        Unit::Seconds => ("latency", 1e9),
    };
    let [value, lower, upper] = [spread.median, spread.min, spread.max].map(|it| it * factor);
    let mut values = json!({"value": value});
    if lower < upper {
        values = json!({"value": value, "lower_value": lower, "upper_value": upper});
    }
    (
        format!("{name}: {}", figure.label),
        json!({measure: values}),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(p50_us: f64, valid: bool) -> Value {
        json!({"label": "A", "valid": valid, "records_per_second": 50.0, "latency": {"count": 50, "p50_us": p50_us}})
    }

    #[test]
    fn trackers_get_the_medians_of_the_valid_runs_and_nothing_after_a_failure() {
        let runs = [run(1.0, true), run(9.0, false), run(3.0, true)];
        let mut results = [json!({"work": "versus", "a": {"runs": runs}})];
        let wanted = json!({
            "A: median acknowledgement latency": {"latency": {"value": 2000.0, "lower_value": 1000.0, "upper_value": 3000.0}},
            "A: throughput": {"throughput": {"value": 50.0}},
        });
        assert_eq!(bencher(&Measured::all(&results)), format!("{wanted}\n"));
        check_tracked(&Measured::all(&results)).unwrap();
        results[0]["failure"] = json!("VIOLATION");
        assert_eq!(
            bencher(&Measured::all(&results)),
            "{\"VIOLATION\":{\"failures\":{\"value\":1}}}\n"
        );
        let wanted = json!({"VIOLATION": [{"measures": {"failures": {"value": 1}}}]});
        assert_eq!(bencher_v1(&Measured::all(&results)), format!("{wanted}\n"));
    }

    #[test]
    fn an_incomplete_run_gives_an_alert_instead_of_figures() {
        for (field, value) in [
            ("unanswered_records", json!(1)),
            ("interrupted", json!(true)),
        ] {
            let mut results = [run(1.0, true)];
            results[0][field] = value;
            let wanted = json!({format!("A: {field}"): {"failures": {"value": 1}}});
            assert_eq!(bencher(&Measured::all(&results)), format!("{wanted}\n"));
            assert!(check_tracked(&Measured::all(&results)).is_err());
        }
    }

    #[test]
    fn a_good_run_excuses_a_collapsed_one_only_in_a_sweep_that_tracks_its_end() {
        let mut runs = [run(1.0, true), run(1.0, true)];
        runs[1]["unread_records"] = json!(1);
        assert!(check_tracked(&Measured::all(&runs)).is_err());
        runs[0]["workload"] = json!({"rate": 20});
        let mut sweep = [json!({"work": "sweep", "workload": {"style": "java"}, "points": runs})];
        check_tracked(&Measured::all(&sweep)).unwrap();
        let end = &benchmarks(&Measured::all(&sweep))["sweep (java), highest step: throughput"];
        assert_eq!(end["throughput"]["value"], json!(20.0));
        sweep[0]["fixed_rates"] = json!(true);
        assert!(check_tracked(&Measured::all(&sweep)).is_err());
    }
}
