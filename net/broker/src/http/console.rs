//! The admin port's side of the web console: its routes, and the live counters of this node. The
//! pages and the code that executes the queries are in `net/cli/src/console`.

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use runtime::Payer;
use serde_json::{Map, Value, json};
use types::{ErrorCode, Latencies};
use wire::api::ApiKey;

use super::login::is_login_required;
use super::permission::Permission;
use super::protocol::Response;
use super::relay::{Relay, Reply};
use crate::api::audit::Stalled;
use crate::api::{Access, Caller, on, op};
use crate::metrics::{NodeReport, ShardReport};
use crate::shard::Shard;

/// The client ID of the console's requests, by which quotas can name them.
pub const CONSOLE_CLIENT_ID: &str = "riverrun-console";

/// The maximum number of records in one response.
const RECORDS_MAX: usize = 500;

/// The number of records if the query has no `count`.
const RECORDS_DEFAULT: usize = 50;

/// A console query that is served by running a Kafka client against the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsoleQuery {
    /// The cluster's nodes, data directories and problems.
    Cluster,
    /// The broker configs that differ from their defaults.
    Configs,
    Topics,
    Topic {
        name: String,
    },
    /// Records from one partition, or from all partitions of a topic.
    Records {
        topic: String,
        partition: Option<i32>,
        /// An offset or a time in the format of `riverrun consume --offset`. `None` selects the
        /// newest records.
        from: Option<String>,
        count: usize,
    },
    /// One bounded step of a search in a topic.
    Search(RecordSearch),
    /// The counters of all nodes.
    Nodes,
    /// The busiest clients of all brokers.
    Clients {
        /// As in `riverrun clients --by`.
        by: Option<String>,
    },
    Groups,
    Group {
        name: String,
    },
    /// The open transactions.
    Transactions,
    Acls,
    /// The SCRAM users.
    Users,
}

/// A search for the records that contain all of the given texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordSearch {
    pub topic: String,
    pub partition: Option<i32>,
    /// Where to start in each partition, in the format of `riverrun consume --offset`.
    pub from: Option<String>,
    pub key: Option<String>,
    pub value: Option<String>,
    /// A part of a header that is written as `name=value`.
    pub header: Option<String>,
    /// The place at which the previous step stopped.
    pub cursor: Option<String>,
}

/// A console query, with the means to execute it and to respond.
pub struct ConsoleRequest {
    pub query: ConsoleQuery,
    /// Whether the response may leave out what the user may not see, instead of refusing the query.
    pub is_partial: bool,
    /// The Kafka address of this node.
    pub broker: SocketAddr,
    /// The user, to whom the thread must add its CPU time.
    pub payer: Payer,
    pub relay: Relay,
    /// Whether the client must send its requests through the relay instead of connecting.
    pub is_relayed: bool,
    pub reply: Reply,
}

impl ConsoleQuery {
    /// Parses a query from a URL. Returns `None` if the path is unknown or a parameter is missing
    /// or invalid.
    pub(crate) fn parse(path: &str, query: &str) -> Option<Self> {
        let values: Vec<_> = form_urlencoded::parse(query.as_bytes()).collect();
        let value = |name: &str| {
            let found = values.iter().find(|(key, _)| key == name);
            found
                .map(|(_, value)| value.to_string())
                .filter(|it| !it.is_empty())
        };
        let partition = || match value("partition") {
            Some(number) => number.parse().ok().filter(|it| *it >= 0).map(Some),
            None => Some(None),
        };
        Some(match path {
            "/api/cluster" => Self::Cluster,
            "/api/configs" => Self::Configs,
            "/api/topics" => Self::Topics,
            "/api/topic" => Self::Topic {
                name: value("name")?,
            },
            "/api/records" => Self::Records {
                topic: value("topic")?,
                partition: partition()?,
                from: value("from"),
                count: match value("count") {
                    Some(number) => number.parse::<usize>().ok()?.clamp(1, RECORDS_MAX),
                    None => RECORDS_DEFAULT,
                },
            },
            "/api/search" => Self::Search(RecordSearch {
                topic: value("topic")?,
                partition: partition()?,
                from: value("from"),
                key: value("key"),
                value: value("value"),
                header: value("header"),
                cursor: value("cursor"),
            }),
            "/api/nodes" => Self::Nodes,
            "/api/clients" => Self::Clients { by: value("by") },
            "/api/groups" => Self::Groups,
            "/api/transactions" => Self::Transactions,
            "/api/acls" => Self::Acls,
            "/api/users" => Self::Users,
            "/api/group" => Self::Group {
                name: value("name")?,
            },
            _ => return None,
        })
    }

    /// Returns the permission without which the query has no result, and the API that needs it.
    fn requirement(&self) -> Option<(Permission, ApiKey)> {
        Some(match self {
            Self::Cluster | Self::Topics | Self::Groups | Self::Transactions => return None,
            Self::Configs => (Permission::DescribeClusterConfigs, ApiKey::DescribeConfigs),
            Self::Topic { name } => (Permission::DescribeTopic(name.clone()), ApiKey::Metadata),
            Self::Records { topic, .. } | Self::Search(RecordSearch { topic, .. }) => {
                (Permission::ReadTopic(topic.clone()), ApiKey::Fetch)
            }
            Self::Nodes => (Permission::DescribeCluster, ApiKey::DescribeQuorum),
            Self::Clients { .. } => (Permission::DescribeCluster, ApiKey::DescribeConfigs),
            Self::Group { name } => (
                Permission::DescribeGroup(name.clone()),
                ApiKey::DescribeGroups,
            ),
            Self::Acls => (Permission::DescribeCluster, ApiKey::DescribeAcls),
            Self::Users => (
                Permission::DescribeCluster,
                ApiKey::DescribeUserScramCredentials,
            ),
        })
    }
}

/// Returns whether the parameters of a URL accept a partial response. The console's pages do. Another
/// program would take it for the whole, and report a cluster as healthy that it cannot check.
pub(super) fn accepts_partial(query: &str) -> bool {
    form_urlencoded::parse(query.as_bytes()).any(|(key, value)| key == "partial" && value == "true")
}

/// Returns the response that refuses a query, or else writes its audit line if it reads records.
pub(super) fn admit_query(
    shard: &Rc<Shard>,
    caller: &Caller,
    query: &ConsoleQuery,
) -> Result<(), Response> {
    let Some((permission, api)) = query.requirement() else {
        return Ok(());
    };
    let access = Access::of_visitor(shard, caller.clone(), api);
    permission.require(&access)?;
    let (verb, topic, partition, from) = match query {
        ConsoleQuery::Records {
            topic,
            partition,
            from,
            ..
        } => ("read", topic, partition, from),
        ConsoleQuery::Search(it) => ("searched", &it.topic, &it.partition, &it.from),
        _ => return Ok(()),
    };
    if !access.can_audit() {
        let document = json!({ "error": Stalled.to_string() });
        return Err(Response::json("503 Service Unavailable", &document));
    }
    let partitions = partition.map_or("all partitions".to_owned(), |it| format!("partition {it}"));
    let from = from.as_ref().map(|it| format!(" from {it}"));
    let from = from.unwrap_or_default();
    let what = format_args!("{verb} records of {partitions}{from} in the console");
    access.audit_change(op::Read, on::Topic(topic), what);
    Ok(())
}

/// Builds the JSON document for `/api/session`, which every user of the console may read.
pub(super) fn session_document(shard: &Shard, caller: &Caller) -> Value {
    json!({
        "node": shard.node().0,
        "user": is_login_required(&shard.config).then(|| caller.principal.name()),
        "restricted": !caller.is_trusted(),
        "describes_cluster": Permission::DescribeCluster.is_held(caller, &shard.image()),
    })
}

/// A page, style sheet or script of the console.
#[derive(Debug)]
pub struct ConsoleFile {
    pub path: &'static str,
    pub content_type: &'static str,
    pub content: &'static [u8],
}

pub(super) fn static_file(files: &[ConsoleFile], path: &str) -> Option<Response> {
    let file = files.iter().find(|it| it.path == path)?;
    Some(Response {
        status: "200 OK",
        content_type: file.content_type,
        body: Bytes::from_static(file.content),
    })
}

/// The maximum number of partition faults in the live document.
const FAULTS_MAX: usize = 20;

/// Builds the JSON document for `/api/live`.
pub(super) fn live_document(node: &NodeReport, reports: &[ShardReport], shard: &Shard) -> Value {
    let mut server = server::Metrics::default();
    let mut syncs = Latencies::default();
    for report in reports {
        server.merge(&report.server);
        for store in &report.stores {
            syncs.merge(&store.sync_latencies);
        }
    }
    let mut apis = Map::new();
    let mut errors: Map<String, Value> = Map::new();
    for (key, api) in server.apis.iter().filter(|(_, api)| api.requests > 0) {
        apis.insert(
            key.api().name.to_owned(),
            json!({
                "requests": api.requests,
                "errors": api.errors,
                "received_bytes": api.bytes_in,
                "sent_bytes": api.bytes_out,
                "latencies": histogram(&api.latencies),
                "buckets": buckets(&api.latencies),
            }),
        );
        for (&code, count) in &api.error_codes {
            let name = ErrorCode::from_wire(code).map_or("OTHER", ErrorCode::name);
            let known = errors.get(name).and_then(Value::as_u64).unwrap_or(0);
            errors.insert(name.to_owned(), json!(known + count));
        }
    }
    let partitions = reports.iter().flat_map(|report| &report.partitions);
    let (received, sent) = partitions.fold((0, 0), |(received, sent), it| {
        (received + it.traffic.received.0, sent + it.traffic.sent.0)
    });
    let faults = reports.iter().flat_map(|report| &report.faults);
    json!({
        "node": shard.node().0,
        "version": env!("CARGO_PKG_VERSION"),
        "service_manager": service_manager(),
        "time_ms": runtime::wall_clock().0,
        "started_at_ms": node.usage.map(|it| it.started_at.as_millis()),
        "cpu_seconds": node.usage.map(|it| it.cpu_time.as_secs_f64()),
        "memory_bytes": node.memory_bytes,
        "received_bytes": received,
        "sent_bytes": sent,
        "apis": apis,
        "errors": errors,
        "syncs": histogram(&syncs),
        "sync_buckets": buckets(&syncs),
        "shards": reports.iter().map(shard_document).collect::<Vec<_>>(),
        "disks": node.disks.iter().map(|(directory, space)| json!({
            "directory": directory.display().to_string(),
            "size_bytes": space.total.0,
            "free_bytes": space.free.0,
        })).collect::<Vec<_>>(),
        "disk_full": reports.iter().flat_map(|it| &it.stores).any(|it| it.is_full),
        "faults": faults.take(FAULTS_MAX).map(ToString::to_string).collect::<Vec<_>>(),
    })
}

/// Returns what has started this process, so that the console's advice can name its commands.
fn service_manager() -> Option<&'static str> {
    let (variable, pid) = (|name| std::env::var(name).ok(), std::process::id());
    if variable("KUBERNETES_SERVICE_HOST").is_some() {
        Some("kubernetes")
    } else if variable("SYSTEMD_EXEC_PID") == Some(pid.to_string()) {
        Some("systemd")
    } else {
        (pid == 1).then_some("container")
    }
}

fn shard_document(report: &ShardReport) -> Value {
    json!({
        "shard": report.shard.0,
        "ready": report.ready,
        "connections": report.server.connections,
        "partitions": report.partitions.len(),
        "stalls": report.stalls.count,
        "longest_stall_seconds": report.stalls.longest.as_secs_f64(),
    })
}

/// Returns the bucket counts of a histogram. The upper bounds are 1 µs, 2 µs, 4 µs and so on.
fn histogram(latencies: &Latencies) -> Value {
    let counts = Latencies::coarse_bounds_us().map(|end| latencies.count_within(end / 2..end));
    let mut counts: Vec<u64> = counts.collect();
    counts.push(latencies.count() - counts.iter().sum::<u64>());
    counts.into()
}

/// Returns the start and the end in microseconds, and the count, of each bucket that is not empty.
fn buckets(latencies: &Latencies) -> Value {
    let rows = latencies.buckets();
    rows.map(|(it, count)| json!([it.start, it.end, count]))
        .collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn queries_are_parsed_with_their_parameters() {
        let topic = ConsoleQuery::Topic {
            name: "a b&c/ä".to_owned(),
        };
        let parsed = ConsoleQuery::parse("/api/topic", "name=a+b%26c%2F%C3%A4");
        assert_eq!(parsed, Some(topic));
        let records = |partition, from: Option<&str>, count| {
            Some(ConsoleQuery::Records {
                topic: "t".to_owned(),
                partition,
                from: from.map(str::to_owned),
                count,
            })
        };
        let parse = |query| ConsoleQuery::parse("/api/records", query);
        assert_eq!(parse("topic=t"), records(None, None, RECORDS_DEFAULT));
        let query = "topic=t&partition=3&from=17&count=9999999";
        assert_eq!(parse(query), records(Some(3), Some("17"), RECORDS_MAX));
        assert_eq!(
            parse("topic=t&partition=&from="),
            records(None, None, RECORDS_DEFAULT)
        );
        for bad in [
            "",
            "topic=",
            "topic=t&partition=-1",
            "topic=t&partition=x",
            "topic=t&count=-1",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        assert_eq!(ConsoleQuery::parse("/api/topic", ""), None);
        assert_eq!(ConsoleQuery::parse("/api/else", ""), None);
    }
}
