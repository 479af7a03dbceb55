//! The result on a terminal.

use super::figures::{change, evidence, functions, sides};
use super::result::{Comparison, Scenario};
use crate::repository::Revision;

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
        let cost = scenario.cost.as_ref().map(|cost| {
            let (change, sides) = (change(&cost.told), sides(&cost.told));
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
    let told = scenario.told.iter();
    let told = told.map(|told| format!("{}, {}", sides(told), change(told)));
    let notes = scenario.notes.iter().flat_map(|note| note.lines());
    let notes = notes.map(str::to_owned);
    told.chain(functions(scenario)).chain(notes).collect()
}

fn name(revision: &Revision) -> String {
    let subject = revision.subject.as_deref().unwrap_or_default();
    let name = format!("{}  {subject}", revision.short());
    name.trim_end().to_owned()
}
