//! Results as CSV.

use std::fmt::Write as _;

use serde_json::Value;

use super::figures::{self, items};
use crate::findings::Findings;
use crate::verification;

/// The columns of a table of seconds, as JSON pointers into a row, with their decimal places.
const SECOND_COLUMNS: [(&str, &str, usize); 13] = [
    ("second", "/second", 0),
    ("records_per_second", "/records_per_second", 1),
    ("mib_per_second", "/mib_per_second", 3),
    ("p50_us", "/latency/p50_us", 1),
    ("p99_us", "/latency/p99_us", 1),
    ("p999_us", "/latency/p999_us", 1),
    ("max_us", "/latency/max_us", 1),
    ("end_to_end_p50_us", "/end_to_end/p50_us", 1),
    ("end_to_end_p99_us", "/end_to_end/p99_us", 1),
    ("end_to_end_p999_us", "/end_to_end/p999_us", 1),
    ("end_to_end_max_us", "/end_to_end/max_us", 1),
    ("consumed_per_second", "/consumed_per_second", 1),
    ("backlog_records", "/backlog_records", 0),
];

/// The columns of a table of runs after the name, as JSON pointers into a result.
const RUN_COLUMNS: [(&str, &str); 21] = [
    ("rate", "/workload/rate"),
    ("records_per_second", "/records_per_second"),
    ("mib_per_second", "/mib_per_second"),
    ("p50_us", "/latency/p50_us"),
    ("p99_us", "/latency/p99_us"),
    ("p999_us", "/latency/p999_us"),
    ("max_us", "/latency/max_us"),
    ("end_to_end_p50_us", "/end_to_end/p50_us"),
    ("end_to_end_p99_us", "/end_to_end/p99_us"),
    ("end_to_end_p999_us", "/end_to_end/p999_us"),
    ("end_to_end_max_us", "/end_to_end/max_us"),
    ("cpu_s_per_gib", "/broker/cpu_s_per_gib"),
    ("cpu_us_per_request", "/broker/cpu_us_per_request"),
    ("unanswered_records", "/unanswered_records"),
    ("valid", "/valid"),
    ("broker", "/cluster/name"),
    ("broker_version", "/cluster/version"),
    ("date", "/date"),
    ("command", "/command"),
    ("wire_mib_per_second", "/wire_mib_per_second"),
    ("durability", "/topic/durability"),
];

/// Formats one row for each second of a run. Cells without a measurement are empty.
pub(crate) fn csv_of_seconds(run: &Value) -> String {
    let mut csv = start(
        std::slice::from_ref(run),
        &SECOND_COLUMNS.map(|it| it.0).join(","),
    );
    let last = style_and_findings(run);
    for row in items(&run["series"]) {
        let cells = SECOND_COLUMNS.map(|(_, pointer, digits)| {
            let value = row.pointer(pointer).and_then(Value::as_f64);
            value.map_or_else(String::new, |it| format!("{it:.digits$}"))
        });
        writeln!(csv, "{},{last}", cells.join(",")).expect("writing to a String cannot fail");
    }
    csv
}

/// Formats one row for each run of the results.
pub(crate) fn csv_of_runs(results: &[Value]) -> String {
    let mut csv = start(
        results,
        &format!("name,{}", RUN_COLUMNS.map(|it| it.0).join(",")),
    );
    for run in results.iter().flat_map(figures::runs) {
        let cell = |(_, pointer)| match run.pointer(pointer) {
            None => String::new(),
            Some(Value::String(text)) => csv_text(text),
            Some(value) => value.to_string(),
        };
        let name = csv_text(figures::name(run));
        writeln!(
            csv,
            "{name},{},{}",
            RUN_COLUMNS.map(cell).join(","),
            style_and_findings(run)
        )
        .expect("writing to a String cannot fail");
    }
    csv
}

/// Returns the last two cells of each row.
fn style_and_findings(run: &Value) -> String {
    let kinds: Vec<_> = Findings::of(run).iter().map(|it| it.kind).collect();
    let style = run["workload"]["style"].as_str().map(csv_text);
    format!("{},{}", style.unwrap_or_default(), kinds.join(" "))
}

/// Returns the header, after a comment with any failure.
fn start(results: &[Value], header: &str) -> String {
    match verification::recorded_failures(results) {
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
    use serde_json::json;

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
        let csv = csv_of_seconds(
            &json!({"series": [first, second], "resent_batches": 1, "workload": {"style": "java"}}),
        );
        let columns: Vec<_> = csv.lines().map(|it| it.split(',').count()).collect();
        assert_eq!(columns, [15, 15, 15], "{csv}");
        assert!(csv.ends_with(
            "1,1000.0,0.500,1.0,2.0,3.0,4.0,1.0,2.0,3.0,4.0,990.0,10,\"java\",resent_batches\n"
        ));
    }
}
