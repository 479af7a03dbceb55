//! Results as Markdown, for a pull request or the summary of a CI job.

use super::figures::{self, FIGURES, Figure};
use super::sentences::Verdict;
use super::verdict::verdicts;
use crate::findings::Findings;
use crate::measured::{Measured, Work, recorded_failures};
use crate::statistics;

pub(crate) fn markdown(results: &[Measured]) -> String {
    let failure = recorded_failures(results);
    let mut blocks = Vec::new();
    for lines in failure
        .map(|it| vec![it])
        .into_iter()
        .chain(verdicts(results).iter().map(Verdict::lines))
    {
        let mut lines = lines.iter().map(|it| escaped(it));
        blocks.extend(lines.next().map(|it| format!("**{it}**")));
        let reasons: Vec<_> = lines.map(|it| format!("- {it}")).collect();
        blocks.extend((!reasons.is_empty()).then(|| reasons.join("\n")));
    }
    let (comparisons, others): (Vec<_>, Vec<_>) = results
        .iter()
        .partition(|it| it.is(Work::Versus) && Findings::of(it).is_comparable());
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

fn comparison(versus: &Measured) -> String {
    let (ratios, is_doubtful) = figures::ratios(versus);
    let [a, b] = [&versus.a, &versus.b].map(|side| {
        let name = side.as_ref().and_then(|it| it.name.as_deref());
        name.unwrap_or_default()
    });
    let ratio = if is_doubtful {
        "ratio (doubtful)"
    } else {
        "ratio"
    };
    let header = ["figure", a, b, ratio, "95 % interval"].map(str::to_owned);
    let row = |figure: &Figure| {
        let row = ratios.get(figure.key)?;
        let median = row.ratio.median;
        let digits = statistics::decimals(median);
        let interval = row.ratio.low.zip(row.ratio.high);
        Some(vec![
            figure.label.to_owned(),
            figure.format(row.a.median),
            figure.format(row.b.median),
            format!("{median:.digits$}"),
            interval.map_or_else(
                || "too few runs".to_owned(),
                |it| format!("{:.digits$} to {:.digits$}", it.0, it.1),
            ),
        ])
    };
    table(&header, FIGURES.iter().filter_map(row))
}

fn run_table(runs: &[&Measured]) -> String {
    let is_shown = |figure: &&Figure| runs.iter().any(|it| figure.of(it).is_some());
    let columns: Vec<_> = FIGURES.iter().filter(is_shown).collect();
    let labels = columns.iter().map(|it| it.label);
    let header: Vec<_> = ["run"]
        .into_iter()
        .chain(labels)
        .map(str::to_owned)
        .collect();
    let row = |run: &&Measured| {
        let cell = |it: &&Figure| {
            it.of(run)
                .map_or_else(|| "–".to_owned(), |value| it.format(value))
        };
        let name = format!("{}{}", run.title(), Findings::of(run).suffix());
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
fn facts(result: &Measured) -> Vec<String> {
    let count = |it: Option<u64>| it.map_or_else(|| "unknown".to_owned(), |it| it.to_string());
    let sides = [result].into_iter().chain(result.sides()).filter_map(|it| {
        let (topic, cluster) = it.topic.as_ref().zip(it.cluster.as_ref())?;
        Some(format!(
            "{}: {} {}; partitions {}, replicas {}, durability {}; {} records checked",
            it.name.as_deref().unwrap_or_else(|| it.title()),
            cluster.name,
            cluster.version,
            count(topic.partitions),
            count(topic.replication_factor),
            it.durability().unwrap_or("unknown"),
            it.observations.verification.checked,
        ))
    });
    let requirements = result.observations.requirements.iter().map(|it| {
        let verdict = if it.met { "met" } else { "MISSED" };
        format!("{} {verdict} ({})", it.requirement, it.measured)
    });
    let notes = result.notes.iter().map(|it| format!("Note: {it}"));
    let command = result.command.as_ref().map(|it| format!("Command: {it}"));
    let style = result.style();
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
        assert_eq!(markdown(&[Measured::of(&run)]), wanted);
    }
}
