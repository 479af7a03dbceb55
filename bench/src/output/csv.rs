//! Results as CSV.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::figures;
use crate::findings::Findings;
use crate::measured::{Measured, Tick, recorded_failures};

type SecondCell = fn(&Tick) -> Option<f64>;
type RunCell = fn(&Measured) -> Value;

/// The columns of a table of seconds, with their decimal places.
const SECOND_COLUMNS: [(&str, SecondCell, usize); 13] = [
    ("second", |it| it.index, 0),
    ("records_per_second", |it| it.records_per_second, 1),
    ("mib_per_second", |it| it.mib_per_second, 3),
    ("p50_us", |it| it.latency?.p50_us, 1),
    ("p99_us", |it| it.latency?.p99_us, 1),
    ("p999_us", |it| it.latency?.p999_us, 1),
    ("max_us", |it| it.latency?.max_us, 1),
    ("end_to_end_p50_us", |it| it.end_to_end?.p50_us, 1),
    ("end_to_end_p99_us", |it| it.end_to_end?.p99_us, 1),
    ("end_to_end_p999_us", |it| it.end_to_end?.p999_us, 1),
    ("end_to_end_max_us", |it| it.end_to_end?.max_us, 1),
    ("consumed_per_second", |it| it.consumed_per_second, 1),
    ("backlog_records", |it| it.backlog_records, 0),
];

/// The columns of a table of runs after the name.
#[rustfmt::skip]
const RUN_COLUMNS: [(&str, RunCell); 21] = [
    ("rate", |it| json!(it.offered())),
    ("records_per_second", |it| json!(it.records_per_second)),
    ("mib_per_second", |it| json!(it.mib_per_second)),
    ("p50_us", |it| json!(it.latency.and_then(|it| it.p50_us))),
    ("p99_us", |it| json!(it.latency.and_then(|it| it.p99_us))),
    ("p999_us", |it| json!(it.latency.and_then(|it| it.p999_us))),
    ("max_us", |it| json!(it.latency.and_then(|it| it.max_us))),
    ("end_to_end_p50_us", |it| json!(it.end_to_end.and_then(|it| it.p50_us))),
    ("end_to_end_p99_us", |it| json!(it.end_to_end.and_then(|it| it.p99_us))),
    ("end_to_end_p999_us", |it| json!(it.end_to_end.and_then(|it| it.p999_us))),
    ("end_to_end_max_us", |it| json!(it.end_to_end.and_then(|it| it.max_us))),
    ("cpu_s_per_gib", |it| json!(it.broker.cpu_s_per_gib)),
    ("cpu_us_per_request", |it| json!(it.broker.cpu_us_per_request)),
    ("unanswered_records", |it| json!(it.unanswered_records)),
    ("valid", |it| json!(it.observations.valid)),
    ("broker", |it| json!(it.cluster.as_ref().map(|it| &it.name))),
    ("broker_version", |it| json!(it.cluster.as_ref().map(|it| &it.version))),
    ("date", |it| json!(it.date)),
    ("command", |it| json!(it.command)),
    ("wire_mib_per_second", |it| json!(it.wire_mib_per_second)),
    ("durability", |it| json!(it.durability())),
];

/// Formats one row for each second of a run. Cells without a measurement are empty.
pub(crate) fn csv_of_seconds(run: &Measured) -> String {
    let mut csv = start(
        std::slice::from_ref(run),
        &SECOND_COLUMNS.map(|it| it.0).join(","),
    );
    let last = style_and_findings(run);
    for row in run.series.iter().flatten() {
        let cells = SECOND_COLUMNS.map(|(_, value, digits)| {
            value(row).map_or_else(String::new, |it| format!("{it:.digits$}"))
        });
        writeln!(csv, "{},{last}", cells.join(",")).expect("writing to a String cannot fail");
    }
    csv
}

/// Formats one row for each run of the results.
pub(crate) fn csv_of_runs(results: &[Measured]) -> String {
    let mut csv = start(
        results,
        &format!("name,{}", RUN_COLUMNS.map(|it| it.0).join(",")),
    );
    for run in results.iter().flat_map(figures::runs) {
        let cells = RUN_COLUMNS.map(|(_, value)| match value(run) {
            Value::Null => String::new(),
            Value::String(text) => csv_text(&text),
            other => other.to_string(),
        });
        let name = csv_text(run.title());
        writeln!(
            csv,
            "{name},{},{}",
            cells.join(","),
            style_and_findings(run)
        )
        .expect("writing to a String cannot fail");
    }
    csv
}

/// Returns the last two cells of each row.
fn style_and_findings(run: &Measured) -> String {
    let kinds: Vec<_> = Findings::of(run).iter().map(|it| it.kind).collect();
    let style = run.style().map(csv_text);
    format!("{},{}", style.unwrap_or_default(), kinds.join(" "))
}

/// Returns the header, after a comment with any failure.
fn start(results: &[Measured], header: &str) -> String {
    match recorded_failures(results) {
        Some(failure) => format!("# {failure}\n{header},style,findings\n"),
        None => format!("{header},style,findings\n"),
    }
}

/// Quotes a cell. An apostrophe keeps spreadsheets from taking it for a formula.
fn csv_text(text: &str) -> String {
    let guard = if text.starts_with(['=', '+', '-', '@']) {
        "'"
    } else {
        ""
    };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_csv_row_has_all_columns() {
        let latency = json!({"p50_us": 1.0, "p99_us": 2.0, "p999_us": 3.0, "max_us": 4.0});
        let first = json!({"second": 0, "records_per_second": 1000.0, "mib_per_second": 0.5, "latency": latency});
        let mut second = first.clone();
        second["second"] = json!(1);
        second["end_to_end"] = latency;
        second["consumed_per_second"] = json!(990.0);
        second["backlog_records"] = json!(10);
        let csv = csv_of_seconds(&Measured::of(
            &json!({"series": [first, second], "resent_batches": 1, "workload": {"style": "java"}}),
        ));
        let columns: Vec<_> = csv.lines().map(|it| it.split(',').count()).collect();
        assert_eq!(columns, [15, 15, 15], "{csv}");
        assert!(csv.ends_with(
            "1,1000.0,0.500,1.0,2.0,3.0,4.0,1.0,2.0,3.0,4.0,990.0,10,\"java\",resent_batches\n"
        ));
    }
}
