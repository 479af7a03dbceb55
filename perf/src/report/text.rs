//! Formats a comparison as plain text. The Markdown and HTML reports share the number formatting.

use super::result::{Change, Comparison, Cost, FigureComparison, Scenario};
use crate::repository::Revision;

/// Formats a ratio as a percentage change, such as `+3.1 %`.
pub(crate) fn percent(ratio: f64) -> String {
    let change = (ratio - 1.0) * 100.0;
    // Avoid printing a negative zero.
    let change = if change.abs() < 0.005 { 0.0 } else { change };
    let digits = if change.abs() < 0.995 { 2 } else { 1 };
    format!("{change:+.digits$} %")
}

/// Formats a change with its confidence interval.
pub(super) fn change(compared: &FigureComparison) -> String {
    let [ratio, low, high] = [compared.ratio, compared.low, compared.high].map(percent);
    format!("{ratio} ({low} to {high})")
}

/// Formats a number with about three significant digits and, if it is large, an SI prefix.
pub(crate) fn number(value: f64) -> String {
    let (value, suffix) = match value.abs() {
        size if size >= 1e9 => (value / 1e9, " G"),
        size if size >= 1e6 => (value / 1e6, " M"),
        size if size >= 1e4 => (value / 1e3, " k"),
        _ => (value, ""),
    };
    let digits = match value.abs() {
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    format!("{value:.digits$}{suffix}")
}

/// Returns the display name of a figure, including its unit.
pub(crate) fn title(figure: &str) -> &str {
    match figure {
        "/broker/cpu_s_per_gib" => "CPU s/GiB",
        "/broker/cpu_us_per_request" => "CPU us/request",
        "/broker/cpu_s" => "CPU s",
        "/latency/p50_us" => "p50 us",
        "/latency/p99_us" => "p99 us",
        "/end_to_end/p50_us" => "end-to-end p50 us",
        "/records_per_second" => "records/s",
        "/mib_per_second" => "MiB/s",
        "/requests_per_second" => "requests/s",
        other => other.trim_start_matches('/'),
    }
}

/// Formats the base and head values of a figure.
pub(super) fn sides(compared: &FigureComparison) -> String {
    let title = title(&compared.figure);
    format!(
        "{title} {} -> {}",
        number(compared.base),
        number(compared.head)
    )
}

/// Formats the sample size and the detection threshold of a verdict.
pub(super) fn evidence(cost: &Cost) -> String {
    let visible = percent(cost.visible);
    let visible = visible.trim_start_matches('+');
    format!("{} pairs, visible from {visible}", cost.pairs)
}

/// Formats the figures other than the one that gave the scenario its verdict.
pub(super) fn figures(scenario: &Scenario) -> Vec<String> {
    let line = |it: &FigureComparison| format!("{}, {}", sides(it), change(it));
    let reason = scenario.reason().map(|it| &it.compared.figure);
    let decided = scenario
        .decided
        .iter()
        .map(|it| (&it.cost.compared, it.verdict));
    let others = decided.clone().filter(|(it, _)| Some(&it.figure) != reason);
    let others = others.map(|(it, verdict)| format!("{}: {}", line(it), verdict.word()));
    let is_undecided =
        |it: &&FigureComparison| decided.clone().all(|(other, _)| other.figure != it.figure);
    let rest = scenario.secondary.iter().filter(is_undecided);
    others.chain(rest.map(line)).collect()
}

/// Formats the changed functions, largest change first.
pub(super) fn functions(scenario: &Scenario) -> Vec<String> {
    let line = |it: &Change| format!("{} {}", percent(1.0 + it.share), it.function);
    scenario.functions.iter().map(line).collect()
}

/// Renders a comparison for a terminal.
pub(crate) fn text(comparison: &Comparison) -> String {
    let mut lines = vec![
        format!("base  {}", name(&comparison.base)),
        format!("head  {}", name(&comparison.head)),
        String::new(),
    ];
    let names = comparison.scenarios.iter();
    let width = names.map(|it| it.name.chars().count()).max().unwrap_or(0);
    for scenario in &comparison.scenarios {
        let cost = scenario.reason().map(|cost| {
            let (change, sides) = (change(&cost.compared), sides(&cost.compared));
            format!("{change}  {sides}; {}", evidence(cost))
        });
        let (name, verdict) = (&scenario.name, scenario.verdict.word());
        let line = format!("{name:width$}  {verdict:12}  {}", cost.unwrap_or_default());
        lines.push(line.trim_end().to_owned());
        let details = details(scenario).into_iter();
        lines.extend(details.map(|line| format!("{:width$}  {line}", "")));
    }
    lines.join("\n") + "\n"
}

fn details(scenario: &Scenario) -> Vec<String> {
    let figures = figures(scenario).into_iter();
    let notes = scenario.notes.iter().flat_map(|note| note.lines());
    let notes = notes.map(str::to_owned);
    figures.chain(functions(scenario)).chain(notes).collect()
}

fn name(revision: &Revision) -> String {
    let subject = revision.subject.as_deref().unwrap_or_default();
    let name = format!("{}  {subject}", revision.short());
    name.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_in_percent() {
        assert_eq!(percent(1.031), "+3.1 %");
        assert_eq!(percent(0.5), "-50.0 %");
        assert_eq!(percent(1.0012), "+0.12 %");
        assert_eq!(percent(0.999_999), "+0.00 %");
    }

    #[test]
    fn numbers_have_about_three_digits() {
        let numbers = [0.5, 18.04, 417.4, 69_800.0, 123_456_789.0, 2.5e9];
        let texts = numbers.map(number);
        assert_eq!(texts, ["0.50", "18.0", "417", "69.8 k", "123 M", "2.50 G"]);
    }
}
