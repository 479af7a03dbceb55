//! Generates docs/metrics.md from the metric families, and checks that the file is up to date.

use std::path::Path;

use runtime::sim::Simulation;
use server::AcceptorMetrics;

use super::kafka_metrics::{ALIASES, render_as_kafka};
use super::metrics::render;
use crate::api::API_METRICS;
use crate::controller::CONTROLLER_METRICS;
use crate::fetch::FETCH_METRICS;
use crate::groups::GROUP_METRICS;
use crate::metrics::{Family, NodeReport, PROCESS_METRICS};
use crate::replication::REPLICATION_METRICS;
use crate::security::SECURITY_METRICS;
use crate::shard::SHARD_METRICS;
use crate::share::SHARE_METRICS;
use crate::tiering::TIERING_METRICS;
use crate::transactions::{TRANSACTION_METRICS, TransactionReport};

const INTRODUCTION: &str = "\
# Metrics

This page is generated from the metric families in `net/broker/src`. To update it, run
`UPDATE_DOCS=1 cargo test -p riverrun-broker --lib reference_is_up_to_date`.

If you set `admin.listen` or run `riverrun dev --admin HOST:PORT`, the node serves metrics in the Prometheus text format at
`/metrics`. [operating.md](operating.md#health-checks) describes the health routes, which are on the same port, and
provides a dashboard and alert rules.

The last column suggests when to alert. Metrics without an alert condition are for diagnosing problems.

| metric | type | labels | meaning | alert if it |
|---|---|---|---|---|
";

const NOTES: &str = "
Counters start at 0 when the node starts. The bounds of histogram buckets double from 1 µs to 16.8 s, and from 128 µs to
131 ms there is another bound halfway between each two. [cli.md](cli.md#lag) explains how lag is measured.

`riverrun top` reads `/metrics?samples=NAME,NAME`, which returns only the named samples, and none of log offsets,
consumer groups or transactions. Two names exist only there. `fine_buckets` gives histograms eight buckets for each
doubling and omits the empty ones, and `riverrun_replica_bytes_total` has the shard and the traffic of each replica.

## Labels

| label | value |
|---|---|
| `shard` | the shard number, starting at 0 (there is one shard per core) |
| `directory` | the path of the data directory |
| `api` | the Kafka API, such as `Produce` |
| `task` | the function that a [task](latency.md#turns) runs, whose name may change in any release |
| `phase` | the [phase of a request](latency.md#phases) |
| `error` | the name of the Kafka error code |
| `listener` | the name of a listener, or `admin` for the admin port |
| `store` | `keystore` or `truststore` |
| `pool` | the [memory pool](limits.md#memory) |
| `state` | the state of the brokers or groups |
| `peer` | the ID of the other node of a faulty link |
| `node`, `cause` | the ID of a node, and the [cause of its fault](operating.md#a-node-with-a-fault) |
| `quota` | the quota type, such as `producer_byte_rate` |
| `operation` | the request to the object store: `put`, `get`, `list` or `delete` |
| `bound` | the limit that was reached: `total` (`connections.max`) or `address` (`connections.per.address.max`) |
| `reason` | the reason why a connection was closed, from the next table |

| `reason` | the connection was closed because |
|---|---|
| `idle` | the client sent no request for `connections.idle.ms` |
| `io` | an I/O error occurred, such as a connection reset |
| `half_closed` | the client shut down its side, and the remaining responses were not ready in time or other requests were waiting for memory |
| `slow_writer`, `slow_reader` | the client stalled in the middle of a request, or stopped reading responses |
| `frame_length`, `header` | the client sent an invalid frame length or request header |
| `unknown_key`, `unknown_version` | the client used an API or version that riverrun does not support |
| `refused` | the client sent an invalid request, was too far over its quota, or had its share of the connections |
| `proxy_header` | a [PROXY protocol](networks.md#the-proxy-protocol) header was unexpected, missing, invalid or late |
| `proxy_source` | the listener requires the PROXY protocol, and the address is not in `proxy.protocol.sources` |
| `tls` | the TLS handshake failed, or no mapping rule matched the certificate |
| `authentication_timeout` | the client had not finished its handshake and login after 10 seconds |
| `authentication_failed` | the client's login failed, or it did not follow the SASL protocol |
| `authentication_throttled` | too many [failed logins](security.md#failed-logins) from the client's address were waiting |
| `session_expired` | the client's SASL session had ended, and it did not authenticate again |
| `evicted` | the client had not authenticated when the node ran out of connections or of memory for logins |
| `shutdown` | the node stopped or was fenced for a fault before the client had read its responses |

If the client was at fault, the node logs a warning with the client's address, its client ID and the request.
";

const KAFKA_ALIASES: &str = "
## Names of Kafka's metrics

Existing Kafka dashboards and alerts can use `/metrics/kafka`. It serves the metrics of kafka_exporter and Kafka Lag Exporter,
and the most common of Kafka's JMX metrics. Configure Prometheus to scrape every node:

```yaml
scrape_configs:
  - job_name: kafka
    metrics_path: /metrics/kafka
    static_configs:
      - targets: [\"node-1:9180\", \"node-2:9180\", \"node-3:9180\"]
```

Each partition and each group is reported by exactly one node, so sums over all nodes are correct.

| metric | labels | meaning |
|---|---|---|
";

fn empty_page() -> String {
    let node = NodeReport::default();
    Simulation::new(1).block_on(render(
        &node,
        &[],
        &[],
        &crate::groups::GroupReport::default(),
        &TransactionReport::default(),
        AcceptorMetrics::default(),
    ))
}

/// Returns the families of all features, in page order.
fn families() -> Vec<Family> {
    let page = empty_page();
    let mut all = [
        API_METRICS,
        CONTROLLER_METRICS,
        FETCH_METRICS,
        GROUP_METRICS,
        PROCESS_METRICS,
        REPLICATION_METRICS,
        SECURITY_METRICS,
        SHARD_METRICS,
        SHARE_METRICS,
        TIERING_METRICS,
        TRANSACTION_METRICS,
    ]
    .concat();
    all.sort_by_key(|family| page.find(&format!("# TYPE {} ", family.name)));
    all
}

/// Renders the contents of docs/metrics.md.
fn markdown() -> String {
    let row = |family: &Family| {
        let labels = family.labels.iter().map(|label| format!("`{label}`"));
        let labels = labels.collect::<Vec<_>>().join(", ");
        let (name, kind, help, alert) = (family.name, family.kind, family.help, family.alert);
        format!("| `{name}` | {kind} | {labels} | {help} | {alert} |\n")
    };
    let rows: String = families().iter().map(row).collect();
    let alias = |family: &Family| {
        let labels = family.labels.iter().map(|label| format!("`{label}`"));
        let labels = labels.collect::<Vec<_>>().join(", ");
        format!("| `{}` | {labels} | {} |\n", family.name, family.help)
    };
    let aliases: String = ALIASES.iter().map(alias).collect();
    [INTRODUCTION, &rows, NOTES, KAFKA_ALIASES, &aliases].concat()
}

#[test]
fn the_metrics_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/metrics.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, markdown()).unwrap();
    }
    let kept = std::fs::read_to_string(&path).unwrap();
    assert!(
        kept == markdown(),
        "docs/metrics.md is out of date: UPDATE_DOCS=1 cargo test -p riverrun-broker --lib reference_is_up_to_date"
    );
}

#[test]
fn the_pages_have_every_documented_metric_in_order() {
    let page = empty_page();
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let families = families();
    let want = families.iter().map(|it| format!("{} {}", it.name, it.kind));
    assert_eq!(types.collect::<Vec<_>>(), want.collect::<Vec<_>>());
    let node = NodeReport::default();
    let page = Simulation::new(1).block_on(render_as_kafka(&node, &[], &[]));
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let want = ALIASES.iter().map(|it| format!("{} {}", it.name, it.kind));
    assert_eq!(types.collect::<Vec<_>>(), want.collect::<Vec<_>>());
}
