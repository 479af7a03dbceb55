//! Results as Markdown, for a pull request or the summary of a CI job.

use serde_json::Value;

use super::figures::{self, FIGURES, Figure, items};
use super::verdict::verdict_lines;
use crate::findings::Findings;
use crate::{statistics, verification};

pub(crate) fn markdown(results: &[Value]) -> String {
    let failure = verification::recorded_failures(results);
    let mut blocks = Vec::new();
    for lines in failure
        .map(|it| vec![it])
        .into_iter()
        .chain(verdict_lines(results))
    {
        let mut lines = lines.iter().map(|it| escaped(it));
        blocks.extend(lines.next().map(|it| format!("**{it}**")));
        let reasons: Vec<_> = lines.map(|it| format!("- {it}")).collect();
        blocks.extend((!reasons.is_empty()).then(|| reasons.join("\n")));
    }
    let (comparisons, others): (Vec<_>, Vec<_>) = results
        .iter()
        .partition(|it| it["work"] == "versus" && Findings::of(it).is_comparable());
    blocks.extend(comparisons.into_iter().map(comparison));
    let runs: Vec<_> = others.into_iter().flat_map(figures::runs).collect();
    if !runs.is_empty() {
        blocks.push(run_table(&runs));
    }
    let mut lines = Vec::new();
    for fact in results.iter().flat_map(facts) {
        let line = format!("- {}", escaped(&fact));
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    blocks.push(lines.join("\n"));
    blocks.join("\n\n") + "\n"
}

fn comparison(versus: &Value) -> String {
    let (ratios, is_doubtful) = figures::ratios(versus);
    let [a, b] = ["a", "b"].map(|it| versus[it]["name"].as_str().unwrap_or_default());
    let ratio = if is_doubtful {
        "ratio (doubtful)"
    } else {
        "ratio"
    };
    let header = ["figure", a, b, ratio, "95 % interval"].map(str::to_owned);
    let row = |figure: &Figure| {
        let row = ratios.get(figure.key)?;
        let median = row["ratio"]["median"].as_f64()?;
        let digits = statistics::decimals(median);
        let interval = row["ratio"]["low"]
            .as_f64()
            .zip(row["ratio"]["high"].as_f64());
        Some(vec![
            figure.label.to_owned(),
            figure.format(row["a"]["median"].as_f64()?),
            figure.format(row["b"]["median"].as_f64()?),
            format!("{median:.digits$}"),
            interval.map_or_else(
                || "too few runs".to_owned(),
                |it| format!("{:.digits$} to {:.digits$}", it.0, it.1),
            ),
        ])
    };
    table(&header, FIGURES.iter().filter_map(row))
}

fn run_table(runs: &[&Value]) -> String {
    let is_shown = |figure: &&Figure| runs.iter().any(|it| figure.of(it).is_some());
    let columns: Vec<_> = FIGURES.iter().filter(is_shown).collect();
    let labels = columns.iter().map(|it| it.label);
    let header: Vec<_> = ["run"]
        .into_iter()
        .chain(labels)
        .map(str::to_owned)
        .collect();
    let row = |run: &&Value| {
        let cell = |it: &&Figure| {
            it.of(run)
                .map_or_else(|| "–".to_owned(), |value| it.format(value))
        };
        let name = format!("{}{}", figures::name(run), Findings::of(run).suffix());
        [name].into_iter().chain(columns.iter().map(cell)).collect()
    };
    table(&header, runs.iter().map(row))
}

fn table(header: &[String], rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |cells: &[String]| {
        let cells: Vec<_> = cells.iter().map(|it| escaped(it)).collect();
        format!("| {} |", cells.join(" | "))
    };
    let head = [
        line(header),
        format!("|---|{}", "--:|".repeat(header.len() - 1)),
    ];
    let lines: Vec<_> = head.into_iter().chain(rows.map(|it| line(&it))).collect();
    lines.join("\n")
}

/// Returns what a reader needs to know about the circumstances of a result.
fn facts(result: &Value) -> Vec<String> {
    let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
    let sides = [result, &result["a"], &result["b"]].into_iter();
    let sides = sides.filter(|it| it["topic"].is_object() && it["cluster"].is_object());
    let sides = sides.map(|it| {
        let name = it["name"].as_str().unwrap_or_else(|| figures::name(it));
        let topic = &it["topic"];
        format!(
            "{name}: {} {}; partitions {}, replicas {}, durability {}; {} records checked",
            text(&it["cluster"]["name"]),
            text(&it["cluster"]["version"]),
            topic["partitions"],
            topic["replication_factor"],
            text(&topic["durability"]),
            it["verification"]["checked"].as_u64().unwrap_or_default(),
        )
    });
    let requirements = items(&result["requirements"]).iter().map(|it| {
        let verdict = if it["met"] == true { "met" } else { "MISSED" };
        format!(
            "{} {verdict} ({})",
            text(&it["requirement"]),
            text(&it["measured"])
        )
    });
    let notes = items(&result["notes"])
        .iter()
        .map(|it| format!("Note: {}", text(it)));
    let command = result["command"]
        .as_str()
        .map(|it| format!("Command: {it}"));
    let style = result["workload"]["style"].as_str();
    sides
        .chain(style.map(|it| format!("Client style: {it}")))
        .chain(requirements)
        .chain(notes)
        .chain(command)
        .collect()
}

/// Keeps names and labels from being taken for markup.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for it in text.chars() {
        if "\\`*_[]<>|~&$".contains(it) {
            escaped.push('\\');
        }
        escaped.push(if it.is_control() { ' ' } else { it });
    }
    escaped
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_run_has_its_verdict_and_only_the_figures_that_it_supports() {
        let run = json!({
            "work": "run",
            "label": "a|b",
            "workload": {"rate": 50},
            "records_per_second": 50.0,
            "latency": {"count": 50, "p50_us": 700.0, "p99_us": 900.0},
            "command": "riverrun-bench run",
        });
        let wanted = "**a\\|b handled 50 records/s with a median acknowledgement latency of 700 us.**\n\n\
            | run | throughput | median acknowledgement latency |\n|---|--:|--:|\n\
            | a\\|b | 50 records/s | 700 us |\n\n- Command: riverrun-bench run\n";
        assert_eq!(markdown(&[run]), wanted);
    }
}
