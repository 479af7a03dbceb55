//! The console query for the counters of all nodes, from which the browser draws its charts.

use std::thread;
use std::time::Duration;

use client::blocking::{Cluster, wall_clock};
use serde_json::{Value, json};

use crate::admin_port::{AdminClient, AdminPort};
use crate::failure::Failure;
use crate::top::{Counters, Histogram, admin_addresses};

/// A node that hangs must not delay the charts of the others for long.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The number of nodes that are queried at the same time.
const NODES_AT_ONCE: usize = 16;

/// Reads the metrics of every node. A node that protects them is reported with its refusal.
pub(super) fn counters(cluster: &mut Cluster) -> Result<Value, Failure> {
    let (nodes, now) = (Vec::from_iter(admin_addresses(cluster)?), cluster.now());
    let client = AdminClient::of(cluster).within(TIMEOUT);
    let read = |address: Option<&AdminPort>| {
        let address = address.ok_or("it has no admin.listen")?;
        let page = client
            .get(address, "/metrics")
            .map_err(|it| it.to_string())?;
        Ok::<_, String>(document(&Counters::read(&page, now)))
    };
    let mut rows = Vec::new();
    for nodes in nodes.chunks(NODES_AT_ONCE) {
        thread::scope(|scope| {
            let spawn = |(_, address): &(_, Option<AdminPort>)| {
                let address = address.clone();
                thread::Builder::new().spawn_scoped(scope, move || read(address.as_ref()))
            };
            let threads: Vec<_> = nodes.iter().map(spawn).collect();
            for ((node, _), thread) in nodes.iter().zip(threads) {
                let read = thread.ok().and_then(|it| it.join().ok());
                let read = read.unwrap_or_else(|| Err("cannot start a thread".to_owned()));
                let mut row = read.unwrap_or_else(|error| json!({ "error": error }));
                row["node"] = node.0.into();
                rows.push(row);
            }
        });
    }
    Ok(rows.into())
}

fn document(counters: &Counters) -> Value {
    // JSON has no infinity, so the bound of the last bucket becomes null.
    let buckets = |histogram: &Histogram| histogram.values().copied().collect::<Vec<_>>();
    json!({
        "time_ms": wall_clock().0,
        "received_bytes": counters.received(),
        "sent_bytes": counters.sent(),
        "requests": counters.requests,
        "cpu_seconds": counters.cpu_seconds,
        "disk_free_bytes": counters.disk_free_bytes,
        "disk_full": counters.full_disks > 0.0,
        "produce": buckets(&counters.produce),
        "syncs": buckets(&counters.syncs),
    })
}
