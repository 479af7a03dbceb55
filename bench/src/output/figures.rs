//! The figures that summaries and comparisons show, and the parts of a result.

use crate::latency::Micros;
use crate::measured::{Latency, Measured, Offered, Ratios, Stage};

/// One number of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figure {
    /// Its name in the JSON of a comparison.
    pub(crate) key: &'static str,
    pub(crate) label: &'static str,
    pub(crate) unit: Unit,
    source: Source,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    Total(fn(&Measured) -> Option<f64>),
    /// It needs this number of records, because with fewer it would only be the maximum.
    Percentile(Stage, fn(Latency) -> Option<f64>, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// This is the only unit of which more is better.
    PerSecond,
    Micros,
    Seconds,
}

pub(crate) const THROUGHPUT: Figure = Figure {
    key: "records_per_second",
    label: "throughput",
    unit: Unit::PerSecond,
    source: Source::Total(|it| it.records_per_second),
};

pub(crate) const FIGURES: [Figure; 9] = [
    THROUGHPUT,
    micros(
        "latency_p50_us",
        "median acknowledgement latency",
        Source::Percentile(Stage::Acknowledged, |it| it.p50_us, 1),
    ),
    micros(
        "latency_p99_us",
        "p99 acknowledgement latency",
        Source::Percentile(Stage::Acknowledged, |it| it.p99_us, 100),
    ),
    micros(
        "latency_p999_us",
        "p99.9 acknowledgement latency",
        Source::Percentile(Stage::Acknowledged, |it| it.p999_us, 1000),
    ),
    micros(
        "end_to_end_p50_us",
        "median end-to-end latency",
        Source::Percentile(Stage::Consumed, |it| it.p50_us, 1),
    ),
    micros(
        "end_to_end_p99_us",
        "p99 end-to-end latency",
        Source::Percentile(Stage::Consumed, |it| it.p99_us, 100),
    ),
    micros(
        "end_to_end_p999_us",
        "p99.9 end-to-end latency",
        Source::Percentile(Stage::Consumed, |it| it.p999_us, 1000),
    ),
    Figure {
        key: "cpu_s_per_gib",
        label: "broker CPU time per GiB",
        unit: Unit::Seconds,
        source: Source::Total(|it| it.broker.cpu_s_per_gib),
    },
    micros(
        "cpu_us_per_request",
        "broker CPU time per request",
        Source::Total(|it| it.broker.cpu_us_per_request),
    ),
];

/// The figures that decide an open loop, of which the first that was measured counts.
const DECISIVE: [&str; 4] = [
    "end_to_end_p99_us",
    "latency_p99_us",
    "end_to_end_p50_us",
    "latency_p50_us",
];

const fn micros(key: &'static str, label: &'static str, source: Source) -> Figure {
    Figure {
        key,
        label,
        unit: Unit::Micros,
        source,
    }
}

impl Figure {
    /// Returns the value in a run, unless the run does not support it.
    pub(crate) fn of(&self, run: &Measured) -> Option<f64> {
        let (stage, percentile, samples_min) = match self.source {
            Source::Total(total) => return total(run),
            Source::Percentile(stage, percentile, samples_min) => (stage, percentile, samples_min),
        };
        let observed = run.observations.observed;
        // The slowest records are missing from the consumers' latency if they never arrived.
        let is_partial = stage == Stage::Consumed
            && (observed.unread_records > 0 || observed.unanswered_records > 0);
        let latency = run.latency_until(stage);
        percentile(latency.filter(|it| it.count >= samples_min && !is_partial)?)
    }

    pub(crate) fn format(&self, value: f64) -> String {
        match self.unit {
            Unit::PerSecond => format!("{value:.0} records/s"),
            Unit::Micros => Micros(value).to_string(),
            Unit::Seconds => format!("{value:.3} s"),
        }
    }

    /// Returns the figure that says which side is faster. The latency of a closed loop does not.
    pub(crate) fn decisive(result: &Measured, is_known: impl Fn(&Self) -> bool) -> Option<Self> {
        if result.offered() == Some(Offered::Max) {
            return Some(THROUGHPUT).filter(is_known);
        }
        // After a search, each side has its own rate, and the slower one may have the lower latency.
        if result.is_search() && is_known(&THROUGHPUT) {
            return Some(THROUGHPUT);
        }
        let mut all = DECISIVE
            .iter()
            .filter_map(|key| FIGURES.into_iter().find(|it| it.key == *key));
        all.find(is_known)
    }
}

/// Returns the runs of a result, which may be a run itself.
pub(super) fn runs(result: &Measured) -> Vec<&Measured> {
    if result.records_per_second.is_some() {
        return vec![result];
    }
    let of_sides = result.sides().flat_map(|it| &it.runs);
    result.points.iter().chain(of_sides).collect()
}

/// Returns the ratios to show for a comparison, and whether they include invalid runs.
pub(super) fn ratios(versus: &Measured) -> (&Ratios, bool) {
    let doubtful = versus.doubtful_ratios.as_ref();
    (doubtful.unwrap_or(&versus.ratios), doubtful.is_some())
}
