//! The console query for the counters of all nodes, from which the browser draws its charts.

use std::thread;
use std::time::Duration;

use broker::http::{MetricsError, Relay};
use client::blocking::{Cluster, wall_clock};
use serde_json::{Map, Value, json};
use types::{NodeId, TimestampMs};

use crate::admin_port::{AdminClient, AdminPort};
use crate::failure::Failure;
use crate::top::{Counters, Histogram, REPLICA_BYTES, SAMPLES, admin_addresses};

/// The time limit for the admin port of a node.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The number of nodes that are queried at the same time.
const NODES_AT_ONCE: usize = 16;

/// Reads the metrics of every node. Each node decides whether the console's user may see them.
pub(super) fn counters(cluster: &mut Cluster, relay: &Relay) -> Result<Value, Failure> {
    let (nodes, now) = (Vec::from_iter(admin_addresses(cluster)?), cluster.now());
    let client = AdminClient::of(cluster).within(TIMEOUT);
    let read = |page: &str, time| document(&Counters::read(page, now), time);
    let failed = |error: String, is_down: bool| json!({ "error": error, "down": is_down });
    // An older release has its metrics only on its admin port, to which no login is sent.
    let from_admin_port = |address: Option<&AdminPort>| match address
        .map(|address| client.get(address, "/metrics"))
    {
        Some(Ok(page)) => read(&page, wall_clock()),
        Some(Err(error)) => failed(error.to_string(), false),
        None => failed("it has no admin.listen".to_owned(), false),
    };
    let mut names = SAMPLES.to_vec();
    names.retain(|&it| it != REPLICA_BYTES);
    let mut rows = Vec::new();
    for nodes in nodes.chunks(NODES_AT_ONCE) {
        let ids: Vec<NodeId> = nodes.iter().map(|it| it.0).collect();
        // The nodes respond at once, but the call also waits for one that hangs.
        let (time, pages) = (wall_clock(), relay.metrics(&ids, &names));
        let is_old = |page: &Result<_, _>| matches!(page, Err(MetricsError::Unavailable(_)));
        let old = nodes.iter().zip(&pages).filter(|(_, page)| is_old(page));
        let mut old_rows = at_once(old.map(|(it, _)| it.1.as_ref()), from_admin_port).into_iter();
        for ((node, _), page) in nodes.iter().zip(pages) {
            let mut row = match page {
                Ok(page) => read(&String::from_utf8_lossy(&page), time),
                Err(MetricsError::Unavailable(_)) => (old_rows.next().flatten())
                    .unwrap_or_else(|| failed("cannot start a thread".to_owned(), false)),
                Err(MetricsError::Unreachable(reason)) => failed(reason, true),
                Err(error @ MetricsError::Forbidden) => failed(error.to_string(), false),
            };
            row["node"] = node.0.into();
            rows.push(row);
        }
    }
    Ok(rows.into())
}

/// Runs `work` for each item on a thread of its own, so that their timeouts do not add up. A result
/// is `None` if its thread could not be started.
fn at_once<T: Send>(
    items: impl Iterator<Item = T>,
    work: impl Fn(T) -> Value + Sync,
) -> Vec<Option<Value>> {
    let work = &work;
    thread::scope(|scope| {
        let spawn = |item| thread::Builder::new().spawn_scoped(scope, move || work(item));
        let threads: Vec<_> = items.map(spawn).collect();
        threads.into_iter().map(|it| it.ok()?.join().ok()).collect()
    })
}

fn document(counters: &Counters, time: TimestampMs) -> Value {
    let mut apis = Map::new();
    for (name, api) in &counters.apis {
        let phases = api.phases.iter();
        let phases = phases.map(|(name, it)| (name.clone(), json!(it.buckets())));
        let phases: Map<String, Value> = phases.collect();
        let document = json!({ "buckets": api.latencies.buckets(), "phases": phases });
        apis.insert(name.clone(), document);
    }
    let shards = counters.shards.iter().map(|(shard, it)| {
        json!({
            "shard": shard,
            "busy_seconds": it.busy_seconds,
            "connections": it.connections,
            "replicas": it.replicas,
            "leaders": it.leaders,
        })
    });
    let rejected = counters.rejected.iter().map(|([topic, api, error], it)| {
        json!({ "topic": topic, "api": api, "error": error, "count": it.count, "age_seconds": it.age_seconds })
    });
    json!({
        "time_ms": time.0,
        "started_at_ms": counters.started_at.map(|it| it * 1000.0),
        "io_backend": counters.io_backend,
        "received_bytes": counters.received(),
        "sent_bytes": counters.sent(),
        "requests": counters.requests,
        "cpu_seconds": counters.cpu_seconds,
        "disk_free_bytes": counters.disk_free_bytes,
        "disk_full": counters.full_disks > 0.0,
        // JSON has no infinity, so the bound of the last bucket becomes null.
        "produce": counters.produce().map_or_default(Histogram::coarse),
        "syncs": counters.syncs.coarse(),
        "sync_buckets": counters.syncs.buckets(),
        "apis": apis,
        "rejected": rejected.collect::<Value>(),
        "shards": shards.collect::<Value>(),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn all_items_are_worked_on_at_once_and_keep_their_order() {
        let barrier = Barrier::new(3);
        let results = at_once(1..=3, |item| {
            barrier.wait();
            json!(item)
        });
        assert_eq!(results, [1, 2, 3].map(|it| Some(json!(it))));
    }
}
