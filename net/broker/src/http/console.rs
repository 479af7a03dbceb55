//! The console: its static files, its queries, and the live counters of this node.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use types::{ErrorCode, Latencies};

use super::protocol::{Part, Response};
use crate::metrics::{NodeReport, ShardReport};
use crate::shard::Shard;

/// How long a browser may take to read a part of an answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// How many records one answer may have.
const RECORDS_MAX: usize = 500;

/// How many it has if nobody says.
const RECORDS: usize = 50;

/// Something that clients of the cluster can find out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsoleQuery {
    /// Its nodes, directories and problems.
    Cluster,
    /// What brokers have set.
    Configs,
    Topics,
    Topic {
        name: String,
    },
    /// Records of one partition, or of all.
    Records {
        topic: String,
        partition: Option<i32>,
        /// An offset or a time, as `riverrun consume --offset` takes it; nothing for the newest records.
        from: Option<String>,
        count: usize,
    },
    Groups,
    Group {
        name: String,
    },
}

/// A question that was asked over a connection, which gets the answer.
pub struct ConsoleRequest {
    pub question: ConsoleQuery,
    /// Where this node is reached as a broker.
    pub broker: SocketAddr,
    pub reply: Reply,
}

/// A connection that waits for its answer, on no shard.
pub struct Reply {
    pub(super) stream: TcpStream,
    pub(crate) part: Part,
}

impl Reply {
    /// Answers with a document, or with the reason why there is none.
    ///
    /// *Errors*: the connection failed.
    pub fn send(mut self, answer: Result<&Value, &str>) -> std::io::Result<()> {
        use std::io::Write as _;

        self.stream.set_write_timeout(Some(PATIENCE))?;
        let response = match answer {
            Ok(document) => Response::json("200 OK", document),
            Err(reason) => {
                let document = json!({ "error": reason });
                Response::json("502 Bad Gateway", &document)
            }
        };
        for piece in response.into_pieces(self.part) {
            self.stream.write_all(&piece)?;
        }
        self.stream.shutdown(std::net::Shutdown::Write)
    }
}

impl ConsoleQuery {
    /// Reads a question; `None`: there is none of this name, or something is missing.
    pub(crate) fn parse(path: &str, query: &str) -> Option<Self> {
        let values: Vec<_> = form_urlencoded::parse(query.as_bytes()).collect();
        let value = |name: &str| {
            let found = values.iter().find(|(key, _)| key == name);
            found
                .map(|(_, value)| value.to_string())
                .filter(|it| !it.is_empty())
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
                partition: match value("partition") {
                    Some(number) => Some(number.parse().ok().filter(|it| *it >= 0)?),
                    None => None,
                },
                from: value("from"),
                count: match value("count") {
                    Some(number) => number.parse::<usize>().ok()?.clamp(1, RECORDS_MAX),
                    None => RECORDS,
                },
            },
            "/api/groups" => Self::Groups,
            "/api/group" => Self::Group {
                name: value("name")?,
            },
            _ => return None,
        })
    }
}

/// Path, type and content of each.
const FILES: &[(&str, &str, &[u8])] = &[
    (
        "/",
        "text/html; charset=utf-8",
        include_bytes!("console/index.html"),
    ),
    (
        "/console.css",
        "text/css; charset=utf-8",
        include_bytes!("console/console.css"),
    ),
    (
        "/console.js",
        "text/javascript; charset=utf-8",
        include_bytes!("console/console.js"),
    ),
];

/// Returns the file of a path.
pub(super) fn static_file(path: &str) -> Option<Response> {
    let (_, content_type, content) = FILES.iter().find(|(name, ..)| *name == path)?;
    Some(Response {
        status: "200 OK",
        content_type,
        body: Bytes::from_static(content),
    })
}

/// So many faults are told in full.
const FAULTS_MAX: usize = 20;

/// Makes the document.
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
        "time_ms": runtime::wall_clock().0,
        "started_at_ms": node.usage.map(|it| it.started_at.as_millis()),
        "cpu_seconds": node.usage.map(|it| it.cpu_time.as_secs_f64()),
        "memory_bytes": node.memory_bytes,
        "received_bytes": received,
        "sent_bytes": sent,
        "apis": apis,
        "errors": errors,
        "syncs": histogram(&syncs),
        "shards": reports.iter().map(of_shard).collect::<Vec<_>>(),
        "disks": node.disks.iter().map(|(directory, space)| json!({
            "directory": directory.display().to_string(),
            "size_bytes": space.total.0,
            "free_bytes": space.free.0,
        })).collect::<Vec<_>>(),
        "faults": faults.take(FAULTS_MAX).map(ToString::to_string).collect::<Vec<_>>(),
    })
}

fn of_shard(report: &ShardReport) -> Value {
    json!({
        "shard": report.shard.0,
        "ready": report.ready,
        "connections": report.server.connections,
        "partitions": report.partitions.len(),
        "stalls": report.stalls.count,
        "longest_stall_seconds": report.stalls.longest.as_secs_f64(),
    })
}

/// Returns the counts of a histogram; its buckets end at 1 µs, 2 µs, 4 µs and so on.
fn histogram(latencies: &Latencies) -> Value {
    json!(latencies.counts())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn questions_are_read_with_what_they_name() {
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
        assert_eq!(parse("topic=t"), records(None, None, RECORDS));
        let query = "topic=t&partition=3&from=17&count=9999999";
        assert_eq!(parse(query), records(Some(3), Some("17"), RECORDS_MAX));
        assert_eq!(
            parse("topic=t&partition=&from="),
            records(None, None, RECORDS)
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

    #[test]
    fn the_console_is_small_and_loads_nothing_from_elsewhere() {
        let size: usize = FILES.iter().map(|(.., content)| content.len()).sum();
        assert!(size < 200_000, "{size}");
        for (name, _, content) in FILES {
            let text = std::str::from_utf8(content).unwrap();
            assert!(!text.contains("https://"), "{name}");
        }
    }
}
