//! Formats a comparison as a pull request comment.

use super::result::Scenario;
use super::summary::Report;
use super::text::{change, checks, evidence, figures, functions, generator, sides};
use crate::verdict::Verdict;

/// Renders a comparison as GitHub-flavored Markdown.
pub(crate) fn markdown(report: &Report<'_>) -> String {
    let comparison = report.comparison;
    let load = comparison.generator.iter().map(generator);
    let load = load.map(|it| format!(", under load from {}", escaped(&it)));
    let [base, head] = [&comparison.base, &comparison.head].map(|it| escaped(it.short()));
    let rows: String = comparison.scenarios.iter().map(row).collect();
    let details: String = comparison.scenarios.iter().map(details).collect();
    let details = if details.is_empty() {
        details
    } else {
        format!("\n<details><summary>Details</summary>\n\n{details}\n</details>\n")
    };
    let remedy = report.remedy.as_deref().map(escaped);
    let remedy = remedy.map_or_default(|it| format!("\n{it}\n"));
    format!(
        "**{}**\n\nPerformance of {head} compared with {base}{}:\n\n\
         | scenario | verdict | change | base -> head | evidence |\n|---|---|---|---|---|\n\
         {rows}{details}{remedy}",
        escaped(&report.summary),
        load.collect::<String>()
    )
}

fn row(scenario: &Scenario) -> String {
    let verdict = match scenario.verdict {
        it @ (Verdict::Wrong | Verdict::Worse | Verdict::Better | Verdict::Unmeasured) => {
            format!("**{}**", it.word())
        }
        it => it.word().to_owned(),
    };
    let cells = scenario.reason().map(|cost| {
        let compared = &cost.compared;
        [change(compared), sides(compared), evidence(cost)].map(|cell| escaped(&cell))
    });
    let cells = cells.unwrap_or_default().join(" | ");
    format!("| {} | {verdict} | {cells} |\n", escaped(&scenario.name))
}

fn details(scenario: &Scenario) -> String {
    let figures = figures(scenario).into_iter();
    let notes = scenario.notes.iter().map(|note| note.replace('\n', " "));
    let lines = figures.chain(functions(scenario)).chain(notes);
    let lines = lines.chain(checks(scenario));
    let line = |line: String| format!("- {}: {}\n", escaped(&scenario.name), escaped(&line));
    lines.map(line).collect()
}

/// Escapes text for a Markdown table cell.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            '<' => escaped.push_str("&lt;"),
            '&' => escaped.push_str("&amp;"),
            '\\' | '|' | '*' | '_' | '`' | '[' | ']' | '#' | '@' | '~' => {
                escaped.push('\\');
                escaped.push(c);
            }
            c if c.is_control() => escaped.push(' '),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_breaks_out_of_its_cell() {
        let hostile = "a|b\n<img src=x> @all [x](y) `";
        assert_eq!(
            escaped(hostile),
            "a\\|b &lt;img src=x> \\@all \\[x\\](y) \\`"
        );
    }
}
