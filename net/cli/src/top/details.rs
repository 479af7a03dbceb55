//! The tables below the nodes, each of which has the busiest first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use types::NodeId;

use super::counters::{Api, Counters, Rejected, Replica, Snapshot};
use super::format::{bytes, percent};
use crate::clients::Listing;
use crate::table::Align::{self, Left, Right};
use crate::table::{Table, or_dash, truncated};

/// The columns that two rates and their gaps take at most.
const RATES_WIDTH: usize = 26;

/// The columns that a partition, its node, its shard and their gaps take.
const PLACE_WIDTH: usize = 24;

/// Rejections stay on the screen for this long, because a client that fails often pauses.
const REJECTED_SECONDS_MAX: f64 = 300.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Detail {
    Topics,
    Apis,
    Shards,
    Partitions,
    Reads,
    Errors,
    Clients,
}

/// Two samples of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Interval<'a> {
    node: NodeId,
    before: &'a Counters,
    now: &'a Counters,
}

impl<'a> Interval<'a> {
    /// Leaves out the nodes that did not respond both times.
    pub(super) fn between(earlier: &'a Snapshot, now: &'a Snapshot) -> Vec<Self> {
        let intervals = now.iter().filter_map(|(&node, now)| {
            let before = earlier.get(&node)?.as_ref().ok()?;
            let now = now.as_ref().ok()?;
            Some(Self { node, before, now })
        });
        intervals.collect()
    }

    /// A counter that a sample lacks has not started yet.
    fn rate(self, counter: impl Fn(&Counters) -> Option<f64>) -> Option<f64> {
        self.now.rate(self.before, |it| counter(it).unwrap_or(0.0))
    }

    /// Returns the replicas with bytes per second in place of their counters.
    fn replicas(self) -> impl Iterator<Item = (&'a (String, i32), Replica)> {
        self.now.replicas.iter().map(move |(key, replica)| {
            let rate = |of: fn(&Replica) -> f64| self.rate(|it| it.replicas.get(key).map(of));
            let rates = Replica {
                shard: replica.shard,
                received: rate(|it| it.received).unwrap_or(0.0),
                sent: rate(|it| it.sent).unwrap_or(0.0),
            };
            (key, rates)
        })
    }
}

/// The columns of a table, and its rows with the rate by which they are sorted.
struct Rows<const N: usize> {
    columns: [(&'static str, Align); N],
    rows: Vec<(f64, [String; N])>,
}

impl<const N: usize> Rows<N> {
    fn table(mut self, is_shown: fn(f64) -> bool) -> Table<N> {
        self.rows.retain(|it| is_shown(it.0));
        self.rows.sort_by(|one, other| other.0.total_cmp(&one.0));
        let mut table = Table::new(self.columns);
        for (_, cells) in self.rows {
            table.row(cells);
        }
        table
    }
}

impl Detail {
    pub(super) const ALL: [Self; 7] = [
        Self::Errors,
        Self::Topics,
        Self::Clients,
        Self::Apis,
        Self::Reads,
        Self::Shards,
        Self::Partitions,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Apis => "apis",
            Self::Shards => "shards",
            Self::Partitions => "partitions",
            Self::Reads => "reads",
            Self::Errors => "errors",
            Self::Clients => "clients",
        }
    }

    /// Renders the rows whose rate `is_shown`. An idle shard is of interest, so all shards are.
    pub(super) fn table(
        self,
        nodes: &[Interval<'_>],
        clients: &Listing,
        width: usize,
        is_shown: fn(f64) -> bool,
    ) -> String {
        match self {
            Self::Topics => topics(nodes, width).table(is_shown).to_string(),
            Self::Apis => apis(nodes).table(is_shown).fitted(width, &[2, 3]),
            Self::Shards => shards(nodes).table(|_| true).fitted(width, &[3, 4, 7, 6]),
            Self::Partitions => partitions(nodes, width).table(is_shown).to_string(),
            Self::Reads => reads(nodes).table(is_shown).fitted(width, &[2, 5, 7]),
            Self::Errors => errors(nodes).table(is_shown).fitted(width, &[4, 1]),
            Self::Clients => clients.table(width, is_shown),
        }
    }
}

/// Sums the rejected requests of each topic and cause over all nodes.
fn errors(nodes: &[Interval<'_>]) -> Rows<6> {
    let mut sums = BTreeMap::<_, (f64, Rejected)>::new();
    for node in nodes {
        for (key, rejected) in &node.now.rejected {
            let none = Rejected {
                count: 0.0,
                ..*rejected
            };
            let (rate, sum) = sums.entry(key).or_insert((0.0, none));
            *rate += node
                .rate(|it| Some(it.rejected.get(key)?.count))
                .unwrap_or(0.0);
            sum.count += rejected.count;
            sum.age_seconds = sum.age_seconds.min(rejected.age_seconds);
        }
    }
    let rows = sums.into_iter().map(|([topic, api, error], (rate, sum))| {
        let cells = [
            or_dash(Some(topic).filter(|it| !it.is_empty())),
            api.clone(),
            error.clone(),
            format!("{rate:.1}"),
            sum.count.to_string(),
            format!("{:.0} s ago", sum.age_seconds),
        ];
        let recency = 1.0 - sum.age_seconds / REJECTED_SECONDS_MAX;
        (rate + recency, cells)
    });
    let columns = [
        ("topic", Left),
        ("api", Left),
        ("error", Left),
        ("rejected/s", Right),
        ("total", Right),
        ("last", Right),
    ];
    let rows = rows.collect();
    Rows { columns, rows }
}

/// Lists each node's cache, and the rates at which its readers get bytes by each path.
fn reads(nodes: &[Interval<'_>]) -> Rows<9> {
    let mut rows = Vec::new();
    // An older release reports no paths.
    for node in (nodes.iter()).filter(|it| !it.now.cache.bytes_by_path.is_empty()) {
        let rates = ["tail", "cache", "page_cache", "disk"]
            .map(|path| node.rate(|it| it.cache.bytes_by_path.get(path).copied()));
        let [tail, cached, page_cache, disk] = rates.map(|rate| or_dash(rate.map(bytes)));
        let hits = node.rate(|it| Some(it.cache.hits));
        let all = node.rate(|it| Some(it.cache.hits + it.cache.misses));
        let share = hits.zip(all.filter(|all| *all > 0.0));
        let cache = &node.now.cache;
        let cells = [
            node.node.to_string(),
            bytes(cache.size),
            bytes(cache.limit),
            or_dash(cache.age_seconds.map(|age| format!("{age:.0} s"))),
            or_dash(share.map(|(hits, all)| percent(hits / all))),
            tail,
            cached,
            page_cache,
            disk,
        ];
        rows.push((rates.into_iter().flatten().sum(), cells));
    }
    let names = [
        "node",
        "cache",
        "limit",
        "holds",
        "hits",
        "tail/s",
        "cache/s",
        "page cache/s",
        "disk/s",
    ];
    let columns = names.map(|name| (name, Right));
    Rows { columns, rows }
}

/// Sums each topic's rates over all nodes.
fn topics(nodes: &[Interval<'_>], width: usize) -> Rows<3> {
    let mut rates: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
    for node in nodes {
        for topic in node.now.topics.keys() {
            let sum = rates.entry(topic).or_default();
            sum.0 += node.rate(|it| Some(it.topics.get(topic)?.0)).unwrap_or(0.0);
            sum.1 += node.rate(|it| Some(it.topics.get(topic)?.1)).unwrap_or(0.0);
        }
    }
    let rows = rates.into_iter().map(|(topic, (received, sent))| {
        let topic = truncated(topic, width.saturating_sub(RATES_WIDTH)).into_owned();
        (received + sent, [topic, bytes(received), bytes(sent)])
    });
    Rows {
        columns: [("topic", Left), ("written/s", Right), ("read/s", Right)],
        rows: rows.collect(),
    }
}

fn apis(nodes: &[Interval<'_>]) -> Rows<6> {
    let mut rows = Vec::new();
    for node in nodes {
        for (name, api) in &node.now.apis {
            let before = node.before.apis.get(name);
            let latencies = api.latencies.since(before.map(|it| &it.latencies));
            let rate = node.rate(|it| Some(it.apis.get(name)?.latencies.count()));
            let cells = [
                name.clone(),
                node.node.to_string(),
                or_dash(rate.map(|it| format!("{it:.*}", usize::from(it < 10.0)))),
                or_dash(latencies.percentile(0.5)),
                or_dash(latencies.percentile(0.99)),
                phases(api, before),
            ];
            rows.push((rate.unwrap_or(0.0), cells));
        }
    }
    let columns = [
        ("api", Left),
        ("node", Right),
        ("requests/s", Right),
        ("p50", Right),
        ("p99", Right),
        ("p99 by phase, dominant first", Left),
    ];
    Rows { columns, rows }
}

/// Lists the phases whose p99 is not zero, the longest first.
fn phases(api: &Api, before: Option<&Api>) -> String {
    let tails = api.phases.iter().filter_map(|(name, histogram)| {
        let added = histogram.since(before.and_then(|it| it.phases.get(name)));
        Some((name, added.percentile(0.99)?))
    });
    let mut tails: Vec<_> = tails.filter(|it| !it.1.start.is_zero()).collect();
    tails.sort_by_key(|it| Reverse(it.1));
    let tails = tails.iter().map(|(name, p99)| format!("{name} {p99}"));
    tails.collect::<Vec<_>>().join(", ")
}

fn shards(nodes: &[Interval<'_>]) -> Rows<8> {
    let mut rows = Vec::new();
    for node in nodes {
        let mut traffic = BTreeMap::<u16, (f64, f64)>::new();
        for (_, replica) in node.replicas() {
            let sum = traffic.entry(replica.shard).or_default();
            sum.0 += replica.received;
            sum.1 += replica.sent;
        }
        for (id, shard) in &node.now.shards {
            let busy = node.rate(|it| Some(it.shards.get(id)?.busy_seconds));
            let cells = [
                node.node.to_string(),
                id.to_string(),
                or_dash(busy.map(|it| percent(it.min(1.0)))),
                shard.connections.to_string(),
                shard.replicas.to_string(),
                shard.leaders.to_string(),
                or_dash(traffic.get(id).map(|it| bytes(it.0))),
                or_dash(traffic.get(id).map(|it| bytes(it.1))),
            ];
            rows.push((busy.unwrap_or(0.0), cells));
        }
    }
    let names = [
        "node",
        "shard",
        "busy",
        "connections",
        "replicas",
        "leads",
        "written/s",
        "read/s",
    ];
    let columns = names.map(|it| (it, Right));
    Rows { columns, rows }
}

fn partitions(nodes: &[Interval<'_>], width: usize) -> Rows<6> {
    let name_width = width.saturating_sub(RATES_WIDTH + PLACE_WIDTH).max(10);
    let mut rows = Vec::new();
    for node in nodes {
        for ((topic, partition), replica) in node.replicas() {
            let cells = [
                truncated(topic, name_width).into_owned(),
                partition.to_string(),
                node.node.to_string(),
                replica.shard.to_string(),
                bytes(replica.received),
                bytes(replica.sent),
            ];
            rows.push((replica.received + replica.sent, cells));
        }
    }
    let columns = [
        ("topic", Left),
        ("partition", Right),
        ("node", Right),
        ("shard", Right),
        ("written/s", Right),
        ("read/s", Right),
    ];
    Rows { columns, rows }
}
