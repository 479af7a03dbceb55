//! Keeps the table of scenarios and faults in docs/simulator.md true.

use std::fmt::Write as _;

use super::{cluster, lasting, mirror, node, operations, queues, tiered, transactions};
use crate::harness::fault::Fault;
use crate::harness::selection::Faults;

const BEGIN: &str = "<!-- faults -->\n";
const END: &str = "<!-- /faults -->\n";

/// The exclusion of one fault from one scenario.
#[derive(Clone, Copy)]
struct Note {
    is_total: bool,
    reason: &'static str,
}

/// Returns the note for each fault, in the order of [`Fault::ALL`].
fn column<P>(faults: &Faults<P>) -> Vec<Option<Note>> {
    let note = |&fault: &Fault| {
        let exclusions = faults.exclusions.iter().filter(|it| (it.faults)(fault));
        let strongest = exclusions.max_by_key(|it| it.when.is_none())?;
        assert!(strongest.reason.ends_with('.'), "{fault:?} needs a reason");
        Some(Note {
            is_total: strongest.when.is_none(),
            reason: strongest.reason,
        })
    };
    Fault::ALL.iter().map(note).collect()
}

fn render() -> String {
    let columns = [
        ("node", column(&node::script::FAULTS)),
        ("cluster", column(&cluster::run::FAULTS)),
        ("lasting", column(&lasting::plan::FAULTS)),
        ("operations", column(&operations::plan::FAULTS)),
        ("transactions", column(&transactions::run::FAULTS)),
        ("queues", column(&queues::run::FAULTS)),
        ("mirror", column(&mirror::faults::FAULTS)),
        ("tiered", column(&tiered::faults::FAULTS)),
        ("combined", column(&mirror::faults::FAULTS)),
    ];
    let names: Vec<&str> = columns.iter().map(|it| it.0).collect();
    let (names, rule) = (names.join(" | "), "---|".repeat(columns.len()));
    let mut text = format!("| Fault | Effect | {names} |\n|---|---|{rule}\n");
    let mut reasons = Vec::new();
    for (row, fault) in Fault::ALL.iter().enumerate() {
        write!(text, "| `{}` | {} |", fault.name(), fault.description()).unwrap();
        for (_, notes) in &columns {
            let Some(Note { is_total, reason }) = notes[row] else {
                text += " yes |";
                continue;
            };
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
            let number = reasons.iter().position(|&it| it == reason).unwrap() + 1;
            let word = if is_total { "no" } else { "some" };
            write!(text, " {word} ({number}) |").unwrap();
        }
        text += "\n";
    }
    text += "\n";
    for (number, reason) in (1..).zip(reasons) {
        text += &wrap(&format!("{number}."), reason);
    }
    text
}

/// Formats a list item in lines of at most 120 columns.
fn wrap(marker: &str, item: &str) -> String {
    let (mut text, mut line) = (String::new(), marker.to_owned());
    for word in item.split(' ') {
        if line.len() + 1 + word.len() > 120 {
            writeln!(text, "{line}").unwrap();
            line = " ".repeat(marker.len());
        }
        write!(line, " {word}").unwrap();
    }
    text + &line + "\n"
}

#[test]
fn the_table_of_faults_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/simulator.md");
    let text = std::fs::read_to_string(path).unwrap();
    let (before, rest) = text.split_once(BEGIN).unwrap();
    let (_, after) = rest.split_once(END).unwrap();
    let wanted = format!("{before}{BEGIN}{}{END}{after}", render());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, wanted).unwrap();
    } else {
        let command = "UPDATE_DOCS=1 cargo test -p sim table_of_faults";
        assert!(
            text == wanted,
            "docs/simulator.md is out of date: {command}"
        );
    }
}
