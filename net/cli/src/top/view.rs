//! Renders the difference between two snapshots as a table of nodes and tables of details.

use types::NodeId;

use super::counters::{Counters, Snapshot};
use super::details::{Detail, Interval};
use super::format::{bytes, percent};
use super::histogram::Histogram;
use crate::clients::Listing;
use crate::table::{Align, Table, escape_control, or_dash, truncated};

/// The most rows of a table of details that shares the screen with the others.
const ROWS_MAX: usize = 16;

/// What to show, and the columns and lines that it may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Screen {
    pub(super) width: usize,
    pub(super) height: usize,
    pub(super) only: Option<Detail>,
}

/// The columns that a narrow terminal does without, least important first.
const OPTIONAL_COLUMNS: &[usize] = &[8, 10, 9, 2, 5, 11, 7, 4];

/// Renders the nodes, their problems and the details.
pub(super) fn text(
    earlier: &Snapshot,
    now: &Snapshot,
    clients: &Listing,
    screen: Screen,
) -> String {
    let mut text = nodes(earlier, now, screen.width);
    let intervals = Interval::between(earlier, now);
    if let Some(detail) = screen.only {
        text = text + "\n" + &detail.table(&intervals, clients, screen.width, |_| true);
        if detail == Detail::Clients {
            text += &clients.notes();
        }
    } else {
        let tables = Detail::ALL.map(|it| {
            (
                it,
                it.table(&intervals, clients, screen.width, |rate| rate > 0.0),
            )
        });
        let room = screen.height.saturating_sub(text.lines().count());
        let mut choices = (2..=ROWS_MAX).rev().map(|it| shortened(&tables, it));
        let fitting = choices.find(|it| it.lines().count() <= room);
        text += &fitting.unwrap_or_else(|| shortened(&tables, 1));
    }
    let lines = text
        .lines()
        .map(|line| truncated(line, screen.width) + "\n");
    lines.collect()
}

/// Joins the first rows of the tables that have any.
fn shortened(tables: &[(Detail, String)], rows_max: usize) -> String {
    let mut lines = Vec::new();
    for (detail, table) in tables {
        let rows = table.lines().count() - 1;
        // The note takes a line too, so it never stands for a single row.
        let shown = if rows > rows_max + 1 { rows_max } else { rows };
        if rows > 0 {
            lines.push(String::new());
            lines.extend(table.lines().take(1 + shown).map(str::to_owned));
        }
        if shown < rows {
            lines.push(format!(
                "and {} more (--show {})",
                rows - shown,
                detail.name()
            ));
        }
    }
    lines.join("\n")
}

fn nodes(earlier: &Snapshot, now: &Snapshot, width: usize) -> String {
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
    nodes.fitted(width, OPTIONAL_COLUMNS) + &notes.concat()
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

fn row(node: NodeId, before: &Counters, now: &Counters) -> [String; 12] {
    let rate = |counter: fn(&Counters) -> f64| now.rate(before, counter);
    let p99 = |histogram: fn(&Counters) -> Option<&Histogram>| {
        or_dash(histogram(now).and_then(|it| it.since(histogram(before)).percentile(0.99)))
    };
    [
        node.to_string(),
        or_dash(rate(|it| it.cpu_seconds).map(percent)),
        bytes(now.memory_bytes),
        or_dash(rate(Counters::received).map(bytes)),
        or_dash(rate(Counters::sent).map(bytes)),
        or_dash(rate(|it| it.requests).map(|it| format!("{it:.0}"))),
        p99(Counters::produce),
        p99(|it| Some(&it.syncs)),
        or_dash(rate(|it| it.stalls).map(|it| format!("{it:.1}"))),
        now.connections.to_string(),
        now.partitions_led.to_string(),
        or_dash(now.disk_free_bytes.map(bytes)),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use types::Monotonic;

    use super::*;

    fn text(earlier: &Snapshot, now: &Snapshot, screen: Screen) -> String {
        super::text(earlier, now, &Listing::default(), screen)
    }

    fn screen(width: usize) -> Screen {
        Screen {
            width,
            height: 23,
            only: None,
        }
    }

    /// A node of 64 shards. Each second, 95 requests take 1 ms, and 5 wait 20 ms for followers.
    fn busy_node(seconds: u32) -> Snapshot {
        let mut lines = Vec::new();
        let mut histogram = |series: &str, bounds: [&str; 4]| {
            let bounds = bounds.into_iter().chain(["+Inf"]);
            for (end, count) in bounds.zip([0, 95, 95, 100, 100].map(|it| it * seconds)) {
                lines.push(format!(
                    "riverrun_request_{series}api=\"Produce\",le=\"{end}\"}} {count}"
                ));
            }
        };
        histogram(
            "seconds_bucket{",
            ["0.00096", "0.001024", "0.02048", "0.022528"],
        );
        histogram(
            "phase_seconds_bucket{phase=\"disk\",",
            ["0.00096", "0.001024", "0.001152", "0.00128"],
        );
        histogram(
            "phase_seconds_bucket{phase=\"followers\",",
            ["0", "0.000001", "0.018432", "0.02048"],
        );
        for shard in 0..64 {
            let count = shard * seconds;
            let replica = format!(
                "topic=\"t\",partition=\"{}\",direction=\"sent\"",
                63 - shard
            );
            lines.extend([
                format!("riverrun_shard_turn_seconds_sum{{shard=\"{shard}\"}} {count}e-2"),
                format!("riverrun_replica_bytes_total{{shard=\"{shard}\",{replica}}} {count}"),
            ]);
        }
        let at = Monotonic::ZERO.after(Duration::from_secs(seconds.into()));
        Snapshot::from([(NodeId(1), Ok(Counters::read(&lines.join("\n"), at)))])
    }

    #[test]
    fn a_small_terminal_has_the_dominant_phase_and_the_busiest_shard_and_partition() {
        let text = text(&busy_node(1), &busy_node(3), screen(80));
        assert!(text.lines().count() <= 23, "{text}");
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for row in [
            "Produce 1 100 992 µs 21.5 ms followers 19.5 ms, disk 1.22 ms",
            "read/s 1 63 63 % 0 0 0 0 B 63 B",
            "read/s t 0 1 63 0 B 63 B",
            "more (--show shards)",
        ] {
            assert!(words.contains(row), "{row} in\n{text}");
        }
    }

    #[test]
    fn the_reads_of_a_node_are_summed_over_its_stores() {
        let snapshot = |seconds: u32| {
            let store = |age: u32| {
                format!(
                    "riverrun_cache_bytes 1024\nriverrun_cache_limit_bytes 2048\n\
                     riverrun_cache_age_seconds {age}\n\
                     riverrun_cache_hits_total {}\nriverrun_cache_misses_total {seconds}\n\
                     riverrun_read_bytes_total{{path=\"cache\"}} {seconds}00\n\
                     riverrun_read_bytes_total{{path=\"disk\"}} {seconds}0\n",
                    3 * seconds
                )
            };
            let at = Monotonic::ZERO.after(Duration::from_secs(seconds.into()));
            let counters = Counters::read(&(store(40) + &store(9)), at);
            Snapshot::from([(NodeId(1), Ok(counters))])
        };
        let text = text(&snapshot(1), &snapshot(2), screen(100));
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let (size, limit) = (bytes(2048.0), bytes(4096.0));
        let row = format!("1 {size} {limit} 9 s 75 % 0 B 200 B 0 B 20 B");
        assert!(words.contains(&row), "{text}");
    }

    #[test]
    fn only_recent_rejections_share_the_screen() {
        let snapshot = |seconds: u32| {
            let series = |topic: &str, count: u32, age: u32| {
                let labels =
                    format!("{{topic=\"{topic}\",api=\"Produce\",error=\"INVALID_RECORD\"}}");
                format!(
                    "riverrun_rejected_requests_total{labels} {count}\n\
                     riverrun_rejected_requests_age_seconds{labels} {age}\n"
                )
            };
            let page = series("new", 10 * seconds, 0) + &series("old", 7, 400);
            let at = Monotonic::ZERO.after(Duration::from_secs(seconds.into()));
            Snapshot::from([1, 2].map(|id| (NodeId(id), Ok(Counters::read(&page, at)))))
        };
        let words = |only| {
            let text = text(
                &snapshot(1),
                &snapshot(3),
                Screen {
                    only,
                    ..screen(100)
                },
            );
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert!(
            words(None).ends_with("new Produce INVALID_RECORD 20.0 60 0 s ago"),
            "{}",
            words(None)
        );
        assert!(
            words(Some(Detail::Errors)).ends_with("old Produce INVALID_RECORD 0.0 14 400 s ago")
        );
    }

    #[test]
    fn a_table_alone_also_has_its_idle_rows() {
        let only = Some(Detail::Partitions);
        let text = text(&busy_node(1), &busy_node(3), Screen { only, ..screen(80) });
        assert_eq!(text.matches("\nt ").count(), 64, "{text}");
    }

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
            let text = text(&snapshot(1), &snapshot(2), screen(width));
            assert!(text.lines().all(|it| it.chars().count() <= width), "{text}");
            assert!(text.contains("node 1: 4 under-replicated"), "{text}");
            assert_eq!(text.matches("953.67 MiB").count(), 2, "{text}");
        }
        assert!(text(&snapshot(1), &snapshot(2), screen(200)).contains("stalls/s"));
    }
}
