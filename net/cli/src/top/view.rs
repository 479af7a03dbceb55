//! Renders the difference between two snapshots as a table of nodes and a table of busy topics.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::HumanBytes;
use types::NodeId;

use super::counters::{Counters, percentile};
use crate::duration;
use crate::table::{Align, Table, or_dash};

/// The maximum number of topics shown.
const TOPICS_MAX: usize = 15;

/// The metrics of each node, or the error from fetching them.
pub(super) type Snapshot = BTreeMap<NodeId, Result<Counters, String>>;

/// Renders both tables.
pub(super) fn text(earlier: &Snapshot, now: &Snapshot) -> String {
    let mut nodes = Table::new([
        ("node", Align::Right),
        ("cpu", Align::Right),
        ("memory", Align::Right),
        ("written/s", Align::Right),
        ("read/s", Align::Right),
        ("requests/s", Align::Right),
        ("produce p99", Align::Right),
        ("sync p99", Align::Right),
        ("stalls/s", Align::Right),
        ("connections", Align::Right),
        ("leads", Align::Right),
        ("free disk", Align::Right),
        ("problems", Align::Left),
    ]);
    for (node, counters) in now {
        match counters {
            Ok(counters) => {
                let before = earlier.get(node).and_then(|it| it.as_ref().ok());
                nodes.row(row(*node, before.unwrap_or(counters), counters));
            }
            Err(reason) => {
                let mut cells = [const { String::new() }; 13].map(|_| "-".to_owned());
                cells[0] = node.to_string();
                cells[12].clone_from(reason);
                nodes.row(cells);
            }
        }
    }
    format!("{nodes}\n{}", topics(earlier, now))
}

fn time(seconds: f64) -> String {
    match seconds {
        ..0.001 => format!("{:.0} µs", seconds * 1e6),
        ..1.0 => format!("{:.1} ms", seconds * 1e3),
        _ => duration::format(Duration::from_secs_f64(seconds.min(1e6))),
    }
}

fn row(node: NodeId, before: &Counters, now: &Counters) -> [String; 13] {
    let rate = |counter: fn(&Counters) -> f64| now.rate(before, counter);
    let p99 = |histogram: fn(&Counters) -> &BTreeMap<u64, (f64, f64)>| {
        or_dash(percentile(histogram(now), histogram(before), 0.99).map(time))
    };
    let mut problems = Vec::new();
    for (count, what) in [
        (now.without_leader, "without a leader"),
        (now.faulty, "faulty"),
        (now.under_replicated, "under-replicated"),
    ] {
        if count > 0.0 {
            problems.push(format!("{count} {what}"));
        }
    }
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
        problems.join(", "),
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
fn topics(earlier: &Snapshot, now: &Snapshot) -> Table<3> {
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
        table.row([topic.to_owned(), bytes(received), bytes(sent)]);
    }
    table
}
