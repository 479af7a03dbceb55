//! Renders the difference between two snapshots as a table of nodes and a table of busy topics.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::HumanBytes;
use types::NodeId;

use super::counters::{Counters, percentile};
use crate::duration;
use crate::table::{Align, Table, escape_control, or_dash, truncated};

/// The maximum number of topics shown.
const TOPICS_MAX: usize = 15;

/// The metrics of each node, or the error from fetching them.
pub(super) type Snapshot = BTreeMap<NodeId, Result<Counters, String>>;

/// The columns that a narrow terminal does without, least important first.
const OPTIONAL_COLUMNS: &[usize] = &[8, 10, 9, 2, 5, 11, 7, 4];

/// Renders the nodes, their problems and the topics, in lines of at most `width` columns.
pub(super) fn text(earlier: &Snapshot, now: &Snapshot, width: usize) -> String {
    let mut nodes = Table::new(
        [
            "node",
            "cpu",
            "memory",
            "written/s",
            "read/s",
            "requests/s",
            "produce p99",
            "sync p99",
            "stalls/s",
            "connections",
            "leads",
            "free disk",
        ]
        .map(|name| (name, Align::Right)),
    );
    let mut notes = Vec::new();
    for (node, counters) in now {
        let note = match counters {
            Ok(counters) => {
                let before = earlier.get(node).and_then(|it| it.as_ref().ok());
                nodes.row(row(*node, before.unwrap_or(counters), counters));
                problems(counters)
            }
            Err(reason) => {
                let mut cells = ["-"; 12].map(str::to_owned);
                cells[0] = node.to_string();
                nodes.row(cells);
                escape_control(reason).into_owned()
            }
        };
        if !note.is_empty() {
            notes.push(format!("node {node}: {note}\n"));
        }
    }
    let nodes = nodes.fitted(width, OPTIONAL_COLUMNS);
    let text = format!("{nodes}{}\n{}", notes.concat(), topics(earlier, now, width));
    let lines = text.lines().map(|line| truncated(line, width) + "\n");
    lines.collect()
}

fn problems(now: &Counters) -> String {
    let counts = [
        (now.without_leader, "without a leader"),
        (now.faulty, "faulty"),
        (now.under_replicated, "under-replicated"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0.0);
    let problems = counts.map(|(count, what)| format!("{count} {what}"));
    problems.collect::<Vec<_>>().join(", ")
}

fn time(seconds: f64) -> String {
    match seconds {
        ..0.001 => format!("{:.0} µs", seconds * 1e6),
        ..1.0 => format!("{:.1} ms", seconds * 1e3),
        _ => duration::format(Duration::from_secs_f64(seconds.min(1e6))),
    }
}

fn row(node: NodeId, before: &Counters, now: &Counters) -> [String; 12] {
    let rate = |counter: fn(&Counters) -> f64| now.rate(before, counter);
    let p99 = |histogram: fn(&Counters) -> &BTreeMap<u64, (f64, f64)>| {
        or_dash(percentile(histogram(now), histogram(before), 0.99).map(time))
    };
    [
        node.to_string(),
        or_dash(rate(|it| it.cpu_seconds).map(|it| format!("{:.0} %", it * 100.0))),
        bytes(now.memory_bytes),
        or_dash(rate(Counters::received).map(bytes)),
        or_dash(rate(Counters::sent).map(bytes)),
        or_dash(rate(|it| it.requests).map(|it| format!("{it:.0}"))),
        p99(|it| &it.produce),
        p99(|it| &it.syncs),
        or_dash(rate(|it| it.stalls).map(|it| format!("{it:.1}"))),
        now.connections.to_string(),
        now.partitions_led.to_string(),
        or_dash(now.disk_free_bytes.map(bytes)),
    ]
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is not negative, and its fraction is not shown"
)]
fn bytes(count: f64) -> String {
    HumanBytes(count as u64).to_string()
}

/// Sums each topic's rates over all nodes, and lists the busiest topics first.
fn topics(earlier: &Snapshot, now: &Snapshot, width: usize) -> Table<3> {
    /// The columns that the two rates and their gaps take at most.
    const RATES_WIDTH: usize = 26;
    let mut rates: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
    for (node, counters) in now {
        let (Ok(counters), Some(Ok(before))) = (counters, earlier.get(node)) else {
            continue;
        };
        for topic in counters.topics.keys() {
            let of = |it: &Counters| it.topics.get(topic).copied().unwrap_or_default();
            let sum = rates.entry(topic).or_default();
            sum.0 += counters.rate(before, |it| of(it).0).unwrap_or(0.0);
            sum.1 += counters.rate(before, |it| of(it).1).unwrap_or(0.0);
        }
    }
    let mut busy: Vec<_> = rates
        .into_iter()
        .filter(|(_, it)| it.0 + it.1 > 0.0)
        .collect();
    busy.sort_by(|(_, one), (_, other)| (other.0 + other.1).total_cmp(&(one.0 + one.1)));
    let mut table = Table::new([
        ("topic", Align::Left),
        ("written/s", Align::Right),
        ("read/s", Align::Right),
    ]);
    for (topic, (received, sent)) in busy.into_iter().take(TOPICS_MAX) {
        table.row([
            truncated(topic, width.saturating_sub(RATES_WIDTH)).into_owned(),
            bytes(received),
            bytes(sent),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use types::Monotonic;

    use super::*;

    #[test]
    fn a_narrow_terminal_keeps_the_rates_and_the_problems() {
        let snapshot = |seconds: u64| {
            let (topic, bytes) = ("t".repeat(200), seconds * 1_000_000_000);
            let page = format!(
                "riverrun_topic_received_bytes_total{{topic=\"{topic}\"}} {bytes}\n\
                 riverrun_partitions_under_replicated 4\n"
            );
            let at = Monotonic::ZERO.after(Duration::from_secs(seconds));
            let failed = Err("x".repeat(300));
            Snapshot::from([
                (NodeId(1), Ok(Counters::read(&page, at))),
                (NodeId(2), failed),
            ])
        };
        for width in [40, 80] {
            let text = text(&snapshot(1), &snapshot(2), width);
            assert!(text.lines().all(|it| it.chars().count() <= width), "{text}");
            assert!(text.contains("node 1: 4 under-replicated"), "{text}");
            assert_eq!(text.matches("953.67 MiB").count(), 2, "{text}");
        }
        assert!(text(&snapshot(1), &snapshot(2), 200).contains("stalls/s"));
    }
}
