//! Metrics of client connections, requests and quotas.

use std::collections::BTreeMap;
use std::time::Duration;

use controller::quota::QuotaKind;
use runtime::Phase;
use server::{AcceptorMetrics, ApiMetrics};
use types::{ErrorCode, Latencies};

use crate::metrics::{Exposition, FINE_BUCKETS, Family, ShardReport, by_shard, families};

families! {
    API_METRICS;

    /// Open client connections.
    CONNECTIONS = "riverrun_connections", Gauge, ["shard"], "";
    /// Connections that migrated from this shard to the shard that serves their requests.
    CONNECTIONS_MOVED = "riverrun_connections_moved_total", Counter, ["shard"], "";
    /// Connections rejected because the total or per-address connection limit was reached.
    CONNECTIONS_REFUSED = "riverrun_connections_refused_total", Counter, ["bound"], "increases";
    /// Connections that failed or were closed by the broker.
    CONNECTIONS_BROKEN = "riverrun_connections_broken_total", Counter, ["reason"], "";
    /// Memory used by requests and responses.
    REQUEST_MEMORY = "riverrun_request_memory_bytes", Gauge, ["shard"],
        "stays near `request.memory.max.bytes`";

    /// Requests received.
    REQUESTS = "riverrun_requests_total", Counter, ["api"], "";
    /// Requests whose response contained an error.
    REQUEST_ERRORS = "riverrun_request_errors_total", Counter, ["api"], "";
    /// Bytes received in requests.
    REQUEST_BYTES = "riverrun_request_bytes_total", Counter, ["api"], "";
    /// Bytes sent in responses.
    RESPONSE_BYTES = "riverrun_response_bytes_total", Counter, ["api"], "";
    /// Responses that contained an error, by their first error code.
    RESPONSE_ERRORS = "riverrun_response_errors_total", Counter, ["api", "error"], "";
    /// Partitions of Produce, Fetch, ShareFetch, OffsetCommit and TxnOffsetCommit requests that were
    /// refused for a reason that a retry does not fix. `topic` is empty if the topic does not exist,
    /// or if a shard already has 1,000 series.
    REJECTED_REQUESTS = "riverrun_rejected_requests_total", Counter, ["topic", "api", "error"],
        "increases";
    /// Time since `riverrun_rejected_requests_total` last increased.
    REJECTED_AGE = "riverrun_rejected_requests_age_seconds", Gauge, ["topic", "api", "error"], "";
    /// Time from receiving the last byte of a request until its response is passed to the
    /// connection. For Fetch and JoinGroup, this includes the wait that the client requested.
    REQUEST_TIME = "riverrun_request_seconds", Histogram, ["api"], "";
    /// Time that each request spent in a phase, from its first byte until its response is sent. A
    /// phase is listed once it has taken any time.
    REQUEST_PHASES = "riverrun_request_phase_seconds", Histogram, ["api", "phase"], "";
    /// Throttle times imposed on clients that exceeded a quota.
    QUOTA_THROTTLE = "riverrun_quota_throttle_seconds", Histogram, ["quota"], "";
}

pub(crate) fn write_connection_metrics(
    page: &mut Exposition,
    reports: &[ShardReport],
    acceptor: AcceptorMetrics,
) {
    by_shard(page, &CONNECTIONS, reports, |it| it.server.connections);
    by_shard(page, &CONNECTIONS_MOVED, reports, |it| it.server.moved);
    let mut refused = page.family(&CONNECTIONS_REFUSED);
    refused.add(&["total"], acceptor.refused_total);
    refused.add(&["address"], acceptor.refused_address);
    let mut broken = page.family(&CONNECTIONS_BROKEN);
    for (reason, count) in &merged(reports).broken {
        broken.add(&[reason], count);
    }
    by_shard(page, &REQUEST_MEMORY, reports, |it| it.server.memory_held.0);
}

/// Sums the server metrics of all shards.
fn merged(reports: &[ShardReport]) -> server::Metrics {
    let mut merged = server::Metrics::default();
    for report in reports {
        merged.merge(&report.server);
    }
    merged
}

/// A metric family and the per-API counter that it exports.
type ApiFamily = (&'static Family, fn(&ApiMetrics) -> u64);

const API_FAMILIES: &[ApiFamily] = &[
    (&REQUESTS, |api| api.requests),
    (&REQUEST_ERRORS, |api| api.errors),
    (&REQUEST_BYTES, |api| api.bytes_in),
    (&RESPONSE_BYTES, |api| api.bytes_out),
];

pub(crate) async fn write_request_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    let merged = merged(reports);
    for (family, value) in API_FAMILIES {
        let mut samples = page.family(family);
        for (key, api) in &merged.apis {
            samples.add(&[key.api().name], value(api));
        }
    }
    let mut samples = page.family(&RESPONSE_ERRORS);
    for (key, api) in &merged.apis {
        for (&code, count) in &api.error_codes {
            let name = ErrorCode::from_wire(code).map_or("OTHER", ErrorCode::name);
            samples.add(&[key.api().name, name], count);
        }
    }
    write_rejections(page, reports).await;
    let mut samples = page.family(&REQUEST_TIME);
    for (key, api) in &merged.apis {
        if api.latencies.count() > 0 {
            samples.add_histogram(&[key.api().name], &api.latencies);
            runtime::yield_after_slice().await;
        }
    }
    // A phase that appeared later would add all earlier requests to the interval of `top`.
    let has_all_phases = page.selects(FINE_BUCKETS);
    let mut samples = page.family(&REQUEST_PHASES);
    for (key, api) in &merged.apis {
        for (latencies, phase) in api.phases.iter().zip(Phase::ALL) {
            if has_all_phases || !latencies.sum().is_zero() {
                samples.add_histogram(&[key.api().name, phase.name()], latencies);
                runtime::yield_after_slice().await;
            }
        }
    }
}

async fn write_rejections(page: &mut Exposition, reports: &[ShardReport]) {
    let mut counts: BTreeMap<[&str; 3], (u64, Duration)> = BTreeMap::new();
    for report in reports {
        for it in &report.rejections {
            let labels = [&it.topic, it.api.api().name, it.error.name()];
            let (count, age) = counts.entry(labels).or_insert((0, it.age));
            (*count, *age) = (*count + it.count, it.age.min(*age));
        }
        runtime::yield_after_slice().await;
    }
    let mut samples = page.family(&REJECTED_REQUESTS);
    for (labels, (count, _)) in &counts {
        samples.add(labels, *count);
        runtime::yield_after_slice().await;
    }
    let mut samples = page.family(&REJECTED_AGE);
    for (labels, (_, age)) in &counts {
        samples.add(labels, age.as_secs());
        runtime::yield_after_slice().await;
    }
}

pub(crate) fn write_quota_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    let mut samples = page.family(&QUOTA_THROTTLE);
    for kind in QuotaKind::ALL {
        let mut merged = Latencies::default();
        let waits = reports.iter().filter_map(|it| it.quota_waits.get(&kind));
        waits.for_each(|waits| merged.merge(waits));
        if merged.count() > 0 {
            samples.add_histogram(&[kind.name()], &merged);
        }
    }
}
