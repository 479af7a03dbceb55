//! The console query for the counters of all nodes, from which the browser draws its charts.

use std::time::Duration;

use broker::http::{MetricsError, Relay};
use client::blocking::{Cluster, wall_clock};
use serde_json::{Value, json};
use types::{NodeId, TimestampMs};

use crate::admin_port::{AdminClient, AdminPort};
use crate::failure::Failure;
use crate::top::{Counters, Histogram, admin_addresses};

/// The time limit for the admin port of a node.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The number of nodes that are queried at the same time.
const NODES_AT_ONCE: usize = 16;

/// The samples from which [`document`] is built.
const SAMPLES: &[&str] = &[
    "process_cpu_seconds_total",
    "riverrun_disk_free_bytes",
    "riverrun_disk_full",
    "riverrun_io_backend_info",
    "riverrun_journal_sync_seconds_bucket",
    "riverrun_request_seconds_bucket",
    "riverrun_requests_total",
    "riverrun_topic_received_bytes_total",
    "riverrun_topic_sent_bytes_total",
];

/// Reads the metrics of every node. Each node decides whether the console's user may see them.
pub(super) fn counters(cluster: &mut Cluster, relay: &Relay) -> Result<Value, Failure> {
    let (nodes, now) = (Vec::from_iter(admin_addresses(cluster)?), cluster.now());
    let client = AdminClient::of(cluster).within(TIMEOUT);
    // An older release has its metrics only on its admin port, to which no login is sent.
    let from_admin_port = |address: Option<&AdminPort>| {
        client.get(address.ok_or("it has no admin.listen")?, "/metrics")
    };
    let read = |page: &str, time| document(&Counters::read(page, now), time);
    let failed = |error: String, is_down: bool| json!({ "error": error, "down": is_down });
    let mut rows = Vec::new();
    for nodes in nodes.chunks(NODES_AT_ONCE) {
        let ids: Vec<NodeId> = nodes.iter().map(|it| it.0).collect();
        // The nodes respond at once, but the call also waits for one that hangs.
        let (time, pages) = (wall_clock(), relay.metrics(&ids, SAMPLES));
        for ((node, address), page) in nodes.iter().zip(pages) {
            let mut row = match page {
                Ok(page) => read(&String::from_utf8_lossy(&page), time),
                Err(MetricsError::Unavailable(_)) => match from_admin_port(address.as_ref()) {
                    Ok(page) => read(&page, wall_clock()),
                    Err(error) => failed(error.to_string(), false),
                },
                Err(MetricsError::Unreachable(reason)) => failed(reason, true),
                Err(error @ MetricsError::Forbidden) => failed(error.to_string(), false),
            };
            row["node"] = node.0.into();
            rows.push(row);
        }
    }
    Ok(rows.into())
}

fn document(counters: &Counters, time: TimestampMs) -> Value {
    // JSON has no infinity, so the bound of the last bucket becomes null.
    let buckets = |histogram: &Histogram| histogram.values().copied().collect::<Vec<_>>();
    json!({
        "time_ms": time.0,
        "io_backend": counters.io_backend,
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
