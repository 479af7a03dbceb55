//! Thresholds such as `end_to_end.p99 < 10ms`, which a run must meet.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::latency::Micros;
use crate::measured::{Latency, Measured, Stage};
use crate::units::{Size, Time, as_f64};

type Read<T> = fn(&T) -> Option<f64>;

/// The statistics of a latency, each with its JSON field and the number of samples that it needs.
const STATISTICS: [(&str, &str, u64, Read<Latency>); 10] = [
    ("mean", "mean_us", 1, |it| it.mean_us),
    ("p50", "p50_us", 2, |it| it.p50_us),
    ("p90", "p90_us", 10, |it| it.p90_us),
    ("p95", "p95_us", 20, |it| it.p95_us),
    ("p99", "p99_us", 100, |it| it.p99_us),
    ("p99.9", "p999_us", 1000, |it| it.p999_us),
    ("p999", "p999_us", 1000, |it| it.p999_us),
    ("p99.99", "p9999_us", 10_000, |it| it.p9999_us),
    ("p9999", "p9999_us", 10_000, |it| it.p9999_us),
    ("max", "max_us", 1, |it| it.max_us),
];

/// The other figures, by their JSON fields. A count is absent if nothing could have raised it.
#[rustfmt::skip]
const FIGURES: [(&str, Unit, Needs, Read<Measured>); 15] = [
    ("records", Unit::Number, Needs::AllRecords, |it| it.records.map(as_f64)),
    ("records_per_second", Unit::Number, Needs::AllRecords, |it| it.records_per_second),
    ("mib_per_second", Unit::Number, Needs::AllRecords, |it| it.mib_per_second),
    ("wire_mib_per_second", Unit::Number, Needs::AllRecords, |it| it.wire_mib_per_second),
    ("resent_batches", Unit::Number, Needs::Nothing, |it| Some(as_f64(it.observations.observed.resent_batches))),
    ("duplicated_records", Unit::Number, Needs::Nothing, |it| {
        let count = it.observations.observed.duplicated_records.map(as_f64);
        count.filter(|_| it.observations.verification.unchecked == 0)
    }),
    ("unanswered_records", Unit::Number, Needs::Nothing, |it| it.latency.and(it.unanswered_records).map(as_f64)),
    ("unread_records", Unit::Number, Needs::Nothing, |it| {
        let subscriptions = it.workload.as_ref().and_then(|it| it.subscriptions);
        (subscriptions != Some(0)).then(|| as_f64(it.observations.observed.unread_records))
    }),
    ("outage.longest_ms", Unit::Time(1e3), Needs::Nothing, |it| Some(it.observations.observed.outage?.longest_ms)),
    ("backlog.drain_s", Unit::Time(1.0), Needs::Nothing, |it| it.backlog?.drain_s),
    ("broker.cores_busy", Unit::Number, Needs::AllRecords, |it| it.broker.cores_busy),
    ("broker.cpu_s_per_gib", Unit::Number, Needs::AllRecords, |it| it.broker.cpu_s_per_gib),
    ("broker.cpu_s_per_payload_gib", Unit::Number, Needs::AllRecords, |it| it.broker.cpu_s_per_payload_gib),
    ("broker.cpu_us_per_request", Unit::Number, Needs::AllRecords, |it| it.broker.cpu_us_per_request),
    ("broker.resident_bytes_peak", Unit::Bytes, Needs::AllRecords, |it| it.broker.resident_bytes_peak),
];

/// Whether a figure holds if records were not acknowledged or stored.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Needs {
    AllRecords,
    Nothing,
}

/// A figure, by its position in [`STATISTICS`] or [`FIGURES`].
#[derive(Clone, Copy, Debug, PartialEq)]
enum Field {
    Latency(Stage, usize),
    Other(usize),
}

/// Each operator, with the orderings of figure and limit that satisfy it. Longer ones come first.
const OPERATORS: [(&str, &[Ordering]); 5] = [
    ("<=", &[Ordering::Less, Ordering::Equal]),
    (">=", &[Ordering::Greater, Ordering::Equal]),
    ("==", &[Ordering::Equal]),
    ("<", &[Ordering::Less]),
    (">", &[Ordering::Greater]),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Unit {
    Number,
    Bytes,
    /// A time, of which the field has this many per second.
    Time(f64),
}

/// A limit for one figure of a result.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Requirement {
    text: String,
    field: Field,
    unit: Unit,
    operator: usize,
    limit: f64,
}

/// A requirement, and what a run has measured.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Assessment {
    requirement: String,
    pub(crate) met: bool,
    /// In the unit of the JSON field. Absent if the run does not support the figure.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<f64>,
    /// The value with its unit, or the reason why there is none.
    measured: String,
}

impl FromStr for Requirement {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut operators = OPERATORS.iter().enumerate();
        let split = operators.find_map(|(index, it)| Some((index, text.split_once(it.0)?)));
        let (operator, (name, limit)) =
            split.ok_or("expected a figure, an operator and a limit, as in latency.p99 < 10ms")?;
        let (name, limit) = (name.trim(), limit.trim());
        let latency = name.split_once('.').and_then(|(kind, statistic)| {
            let stage = match kind {
                "latency" => Stage::Acknowledged,
                "end_to_end" => Stage::Consumed,
                _ => return None,
            };
            let found = STATISTICS
                .iter()
                .position(|it| [it.0, it.1].contains(&statistic))?;
            Some((Field::Latency(stage, found), Unit::Time(1e6)))
        });
        let other = FIGURES.iter().position(|it| it.0 == name);
        let other = other.map(|it| (Field::Other(it), FIGURES[it].1));
        let (field, unit) = latency.or(other).ok_or_else(|| {
            format!(
                "unknown figure {name:?}: expected latency or end_to_end with mean, max or a percentile, as in \
                 latency.p99.9, or one of {}",
                FIGURES.map(|it| it.0).join(", ")
            )
        })?;
        Ok(Self {
            text: format!("{name} {} {limit}", OPERATORS[operator].0),
            field,
            unit,
            operator,
            limit: unit.parse(limit)?,
        })
    }
}

impl TryFrom<String> for Requirement {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Requirement> for String {
    fn from(requirement: Requirement) -> Self {
        requirement.text
    }
}

impl Requirement {
    /// Assesses a run. A figure that it does not support meets no requirement.
    pub(crate) fn assess(&self, result: &Measured) -> Assessment {
        let value = self.value(result);
        let ordering = value
            .as_ref()
            .ok()
            .and_then(|it| it.partial_cmp(&self.limit));
        Assessment {
            requirement: self.text.clone(),
            met: ordering.is_some_and(|it| OPERATORS[self.operator].1.contains(&it)),
            value: value.as_ref().ok().copied(),
            measured: value.map_or_else(|reason| reason, |it| self.unit.format(it)),
        }
    }

    fn value(&self, result: &Measured) -> Result<f64, String> {
        let (value, needs) = match self.field {
            Field::Latency(stage, at) => {
                let latency = result.latency_until(stage);
                (
                    latency.as_ref().and_then(STATISTICS[at].3),
                    Needs::AllRecords,
                )
            }
            Field::Other(at) => (FIGURES[at].3(result), FIGURES[at].2),
        };
        let value = value.ok_or("not measured")?;
        let observed = result.observations.observed;
        // A rate ends at the last acknowledgement, and these records have no final latency or cost.
        for (count, fate) in [
            (observed.unanswered_records, "acknowledged"),
            (result.observations.verification.dropped, "stored"),
        ] {
            if count > 0 && needs == Needs::AllRecords {
                return Err(format!("not measured: {count} records were not {fate}"));
            }
        }
        let Field::Latency(stage, at) = self.field else {
            return Ok(value);
        };
        let needed = STATISTICS[at].2;
        let samples = result.latency_until(stage).map_or(0, |it| it.count);
        let unread = observed.unread_records;
        if samples < needed {
            Err(format!(
                "not measured: it needs {needed} records, not {samples}"
            ))
        } else if stage == Stage::Consumed && unread > 0 {
            Err(format!(
                "not measured: {unread} records did not reach the consumers"
            ))
        } else {
            Ok(value)
        }
    }
}

impl Unit {
    fn parse(self, text: &str) -> Result<f64, String> {
        let invalid = |error: &dyn fmt::Display| format!("invalid limit {text:?}: {error}");
        match self {
            Self::Number => {
                let number = text.parse().ok().filter(|it: &f64| it.is_finite());
                number.ok_or_else(|| invalid(&"expected a number"))
            }
            Self::Bytes => Ok(as_f64(text.parse::<Size>().map_err(|it| invalid(&it))?.0.0)),
            Self::Time(per_second) => {
                let time = text.parse::<Time>().map_err(|it| invalid(&it))?.0;
                let nanos = u64::try_from(time.as_nanos()).map_err(|it| invalid(&it))?;
                Ok(as_f64(nanos) / (1e9 / per_second))
            }
        }
    }

    fn format(self, value: f64) -> String {
        match self {
            Self::Number => format!("{}", (value * 1000.0).round() / 1000.0),
            Self::Bytes => format!("{:.1} MiB", value / f64::from(1 << 20)),
            Self::Time(per_second) => Micros(value * 1e6 / per_second).to_string(),
        }
    }
}

impl fmt::Display for Assessment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.met { "met" } else { "MISSED" };
        write!(f, "{} {verdict} ({})", self.requirement, self.measured)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn assess(text: &str, result: &Value) -> String {
        text.parse::<Requirement>()
            .unwrap()
            .assess(&Measured::of(result))
            .to_string()
    }

    #[test]
    fn limits_are_compared_in_the_unit_of_their_field() {
        let result = json!({
            "latency": {"count": 1000, "p99_us": 1500.0, "p999_us": 9000.0},
            "records_per_second": 999.5,
            "outage": {"longest_ms": 2500.0},
            "broker": {"resident_bytes_peak": 3 << 20},
        });
        for (text, wanted) in [
            ("latency.p99<1.5ms", "latency.p99 < 1.5ms MISSED (1.50 ms)"),
            (
                "latency.p99 <= 1500us",
                "latency.p99 <= 1500us met (1.50 ms)",
            ),
            ("latency.p99.9 < 1s", "latency.p99.9 < 1s met (9.00 ms)"),
            (
                "records_per_second >= 1e3",
                "records_per_second >= 1e3 MISSED (999.5)",
            ),
            (
                "outage.longest_ms < 3s",
                "outage.longest_ms < 3s met (2.50 s)",
            ),
            (
                "broker.resident_bytes_peak > 2MiB",
                "broker.resident_bytes_peak > 2MiB met (3.0 MiB)",
            ),
        ] {
            assert_eq!(assess(text, &result), wanted);
        }
    }

    #[test]
    fn a_figure_that_was_not_measured_meets_no_requirement() {
        let result = json!({
            "latency": {"count": 99, "p99_us": 1.0},
            "end_to_end": {"count": 500, "p99_us": 1.0},
            "unread_records": 1,
        });
        for text in [
            "latency.p99 < 1s",
            "end_to_end.p99 < 1s",
            "broker.cores_busy < 9",
        ] {
            assert!(
                assess(text, &result).contains("MISSED (not measured"),
                "{text}"
            );
        }
    }

    #[test]
    fn unknown_figures_and_limits_without_a_unit_are_refused() {
        for text in [
            "",
            "latency.p99",
            "latency.p98 < 1s",
            "slip.p99 < 1s",
            "latency.p99 < 10",
            "records > NaN",
        ] {
            assert!(text.parse::<Requirement>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_broker_that_leaves_out_records_meets_no_rate_or_latency() {
        for mut result in [
            json!({"unanswered_records": 9}),
            json!({"verification": {"dropped": 9}}),
        ] {
            result["records_per_second"] = json!(1000);
            result["latency"] = json!({"count": 1000, "p99_us": 1.0});
            result["records"] = json!(1000);
            result["broker"] = json!({"cores_busy": 0.1});
            for text in [
                "records > 1",
                "broker.cores_busy < 1",
                "records_per_second > 1",
                "latency.p99 < 1s",
            ] {
                assert!(assess(text, &result).contains("MISSED (not measured: 9 records"));
            }
        }
    }

    #[test]
    fn a_count_that_could_not_have_risen_meets_no_requirement() {
        for field in ["unread_records", "unanswered_records", "duplicated_records"] {
            let text = format!("{field} == 0");
            let blind = json!({field: 0, "workload": {"subscriptions": 0}, "verification": {"unchecked": 5}});
            assert_eq!(
                assess(&text, &blind),
                format!("{text} MISSED (not measured)")
            );
            let counted = json!({field: 0, "latency": {}});
            assert_eq!(assess(&text, &counted), format!("{text} met (0)"));
        }
    }
}
