//! The figures of a run, as text and as JSON. A figure's JSON key is its label in snake case.

use std::fmt::{self, Write as _};
use std::time::Duration;

use serde_json::{Map, Value};

use super::clients::Tally;
use super::disk::MIB;
use super::machines::{NodeCounts, ShardCounts};
use super::options::{Options, Rate, Shape};

const NOTE: &str = "Modelled: disks and links take time, but computing and cache misses do not.";

const OVERLOAD: &str = "The cluster fell behind the rate, so a longer run has higher latencies.";

pub(super) struct Measured {
    pub(super) tally: Tally,
    pub(super) nodes: Vec<MeasuredNode>,
    /// The progress of the new replica, in percent.
    pub(super) rebuilt: Option<u64>,
    pub(super) start_time: Option<Duration>,
}

pub(super) struct MeasuredNode {
    pub(super) counts: NodeCounts,
    pub(super) placed: Vec<Placed>,
    pub(super) client_connections: u64,
    pub(super) node_connections: u64,
}

/// A shard's partitions of the load's topic.
#[derive(Default)]
pub(super) struct Placed {
    pub(super) replicas: u64,
    pub(super) leaders: u64,
}

type Figures = Vec<(&'static str, f64)>;

pub(crate) struct Report {
    /// What the rate counts.
    unit: &'static str,
    is_overloaded: bool,
    load: Figures,
    /// The counts of all nodes for each unit.
    work: Figures,
    /// The figures of each node, and those of its shards.
    nodes: Vec<(Figures, Vec<Figures>)>,
    is_brief: bool,
    is_json: bool,
}

impl Report {
    pub(super) fn new(options: &Options, mut measured: Measured) -> Self {
        let seconds = options.seconds.as_secs_f64();
        let done = real(measured.tally.latencies.len() as u64);
        let size = real(options.load.record_size() as u64) * f64::from(options.load.records());
        let mut load = vec![
            ("per second", done / seconds),
            ("MiB per second", done * size / real(MIB) / seconds),
        ];
        let tally = &mut measured.tally;
        load.extend(percentiles(["p50 ms", "p99 ms"], &mut tally.latencies));
        if options.load.consumers > 0 {
            let consumed = real(tally.deliveries.len() as u64);
            load.push(("records consumed per second", consumed / seconds));
            let labels = ["end-to-end p50 ms", "end-to-end p99 ms"];
            load.extend(percentiles(labels, &mut tally.deliveries));
        }
        load.extend(measured.rebuilt.map(|it| ("percent rebuilt", real(it))));
        let start_time = measured.start_time;
        load.extend(start_time.map(|it| ("seconds to start after a kill", it.as_secs_f64())));
        let each = |count: fn(&ShardCounts) -> u64| {
            measured.nodes.iter().map(|it| it.sum(count)).sum::<f64>() / done
        };
        let figures = |node: &MeasuredNode| (node.figures(seconds), node.shards(seconds));
        Self {
            unit: match options.load.shape {
                Shape::Singles | Shape::Openmessaging => "record",
                Shape::Commits => "commit",
                Shape::Transactions => "transaction",
            },
            is_overloaded: match options.load.rate {
                Rate::PerSecond(rate) => is_short(done, f64::from(rate) * seconds),
                Rate::Max => false,
            },
            load,
            work: vec![
                ("client requests", real(measured.tally.requests) / done),
                ("requests between shards", each(|it| it.mesh_requests)),
                ("shard wake-ups", each(|it| it.wake_ups)),
                ("task polls", each(|it| it.polls)),
                ("task spawns", each(|it| it.spawns)),
                ("shared locks", each(|it| it.shared_locks)),
            ],
            nodes: measured.nodes.iter().map(figures).collect(),
            is_brief: options.brief,
            is_json: options.json,
        }
    }

    pub(super) fn json(&self) -> Value {
        let nodes = self.nodes.iter().map(|(figures, shards)| {
            let mut node = object(figures);
            node["shards"] = shards.iter().map(|it| object(it)).collect();
            node
        });
        let mut all = object(&self.load);
        all["note"] = NOTE.into();
        all["unit"] = self.unit.into();
        all["overloaded"] = self.is_overloaded.into();
        all["work"] = object(&self.work);
        all["nodes"] = nodes.collect();
        all
    }

    /// Writes a column for each node, or one with their highest values.
    fn write_nodes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let title = if self.is_brief {
            "Highest of any node"
        } else {
            "Each node"
        };
        writeln!(f, "{title}")?;
        for (row, (label, _)) in self.nodes[0].0.iter().enumerate() {
            let values = self.nodes.iter().map(|it| it.0[row].1);
            if self.is_brief {
                write_row(f, label, &[values.fold(0.0, f64::max)])?;
            } else {
                write_row(f, label, &values.collect::<Vec<_>>())?;
            }
        }
        Ok(())
    }

    fn write_shards(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Each shard\n  node  shard")?;
        for (label, _) in &self.nodes[0].1[0] {
            write!(f, "  {label}")?;
        }
        for (node, (_, shards)) in (1..).zip(&self.nodes) {
            for (shard, figures) in shards.iter().enumerate() {
                write!(f, "\n  {node:4}  {shard:5}")?;
                for &(label, value) in figures {
                    let width = label.len();
                    write!(f, "  {:>width$}", rounded(value))?;
                }
            }
        }
        f.write_char('\n')
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_json {
            return writeln!(f, "{:#}", self.json());
        }
        writeln!(f, "{NOTE}")?;
        if self.is_overloaded {
            writeln!(f, "{OVERLOAD}")?;
        }
        writeln!(f, "Acknowledged {}s", self.unit)?;
        for &(label, value) in &self.load {
            write_row(f, label, &[value])?;
        }
        writeln!(f, "Work of all nodes for each {}", self.unit)?;
        for &(label, value) in &self.work {
            write_row(f, label, &[value])?;
        }
        self.write_nodes(f)?;
        if self.is_brief {
            Ok(())
        } else {
            self.write_shards(f)
        }
    }
}

impl MeasuredNode {
    fn sum(&self, count: fn(&ShardCounts) -> u64) -> f64 {
        real(self.counts.shards.iter().map(count).sum())
    }

    fn figures(&self, seconds: f64) -> Figures {
        let mib = |bytes: f64| bytes / real(MIB) / seconds;
        let shards = &self.counts.shards;
        let busiest = real(shards.iter().map(|it| it.polls).max().unwrap_or(0));
        let burst = shards.iter().map(|it| it.disk.burst).max().unwrap_or(0);
        let mean = self.sum(|it| it.polls).max(1.0) / real(shards.len() as u64);
        vec![
            (
                "disk operations per second",
                self.sum(|it| it.disk.operations) / seconds,
            ),
            ("syncs per second", self.sum(|it| it.disk.syncs) / seconds),
            (
                "MiB written per second",
                mib(self.sum(|it| it.disk.written)),
            ),
            ("MiB in the largest burst", real(burst) / real(MIB)),
            ("MiB read per second", mib(self.sum(|it| it.disk.read))),
            ("MiB received per second", mib(real(self.counts.received))),
            ("MiB sent per second", mib(real(self.counts.sent))),
            ("connections from clients", real(self.client_connections)),
            ("connections from nodes", real(self.node_connections)),
            ("busiest shard against the mean", busiest / mean),
        ]
    }

    fn shards(&self, seconds: f64) -> Vec<Figures> {
        let polls = self.sum(|it| it.polls).max(1.0);
        let written = self.sum(|it| it.disk.written).max(1.0);
        let figures = |(counts, placed): (&ShardCounts, &Placed)| {
            vec![
                ("replicas", real(placed.replicas)),
                ("leaders", real(placed.leaders)),
                ("percent of polls", real(counts.polls) * 100.0 / polls),
                (
                    "percent of written bytes",
                    real(counts.disk.written) * 100.0 / written,
                ),
                ("syncs per second", real(counts.disk.syncs) / seconds),
            ]
        };
        self.counts
            .shards
            .iter()
            .zip(&self.placed)
            .map(figures)
            .collect()
    }
}

/// Returns whether a count is 2 % short, beyond three standard deviations of random arrivals.
fn is_short(count: f64, expected: f64) -> bool {
    count < expected * 0.98 - 3.0 * expected.sqrt()
}

/// Returns the p50 and the p99 by nearest rank, or nothing without samples.
fn percentiles(labels: [&'static str; 2], samples: &mut [Duration]) -> Figures {
    samples.sort_unstable();
    let figure = |(label, percent): (&'static str, usize)| {
        let rank = (samples.len() * percent).div_ceil(100);
        Some((label, samples[rank.checked_sub(1)?].as_secs_f64() * 1e3))
    };
    labels
        .into_iter()
        .zip([50, 99])
        .filter_map(figure)
        .collect()
}

fn object(figures: &[(&str, f64)]) -> Value {
    let mut object = Map::new();
    for &(label, value) in figures {
        object.insert(label.to_lowercase().replace([' ', '-'], "_"), value.into());
    }
    object.into()
}

fn write_row(f: &mut fmt::Formatter<'_>, label: &str, values: &[f64]) -> fmt::Result {
    write!(f, "  {label:30}")?;
    for &value in values {
        write!(f, " {:>8}", rounded(value))?;
    }
    f.write_char('\n')
}

/// Formats three significant digits, but all that precede the decimal point.
fn rounded(value: f64) -> String {
    if value.fract() == 0.0 {
        return value.to_string();
    }
    let decimals = [100.0, 10.0, 1.0].iter().filter(|&&it| value < it).count();
    format!("{value:.decimals$}")
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^53")]
fn real(count: u64) -> f64 {
    count as f64
}
