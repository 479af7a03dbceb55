//! Connects a console thread with the shard that has the browser's connection.
//!
//! The thread runs a Kafka client. On a secured node it has no credentials, so it hands each
//! request to the shard, which executes it as the console's user, here or on another node.
//! Other nodes learn the user's name and address, never the credentials.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use types::NodeId;
use wire::api::ApiKey;
use wire::cluster::calls::{ForwardToLeader, FoundMetrics, ReadMetrics};
use wire::header::{RequestHeader, ResponseHeader};
use wire::primitive::Writer;

use super::permission::Permission;
use super::protocol::Response;
use crate::api::{Caller, Meter, is_read_only};
use crate::causes::with_causes;
use crate::controller::PeerBackend;
use crate::metrics::page_size_max;
use crate::rpc::{CallError, RpcClient};
use crate::shard::Shard;

/// The time limit for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for a node's metrics. A node that hangs must not delay the charts of the others.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// A query waits for a debt of processing time up to this, and fails if it is longer.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// The bounds of the pause between two looks at the channel. A thread cannot wake a shard.
const PAUSE_MIN: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(5);

enum Message {
    Request {
        node: Option<NodeId>,
        frame: Bytes,
        response: Sender<io::Result<Bytes>>,
    },
    Permissions {
        wanted: Vec<Permission>,
        response: Sender<Vec<bool>>,
    },
    Metrics {
        nodes: Vec<NodeId>,
        names: Vec<String>,
        response: Sender<Vec<Result<Bytes, MetricsError>>>,
    },
    Done(Response, Written),
}

/// The reason why there are no metrics of a node.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    #[error(
        "it requires a login with the permission {}, and applies its own super.users",
        Permission::DescribeCluster
    )]
    Forbidden,
    /// The node runs an older release, is starting, or has no admin port.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Unreachable(String),
}

/// Keeps a console thread waiting until it is dropped. This limits the number of documents in
/// memory to the number of threads.
pub(super) type Written = Sender<()>;

/// Acts as the console's user.
#[derive(Clone, Debug)]
pub struct Relay {
    shard: Sender<Message>,
    is_restricted: bool,
}

impl Relay {
    /// Sends a request to a node, or to the console's own if there is none, and waits for the
    /// response. Neither frame has a length prefix.
    pub fn call(&self, node: Option<NodeId>, frame: Bytes) -> io::Result<Bytes> {
        let received = self.ask(|response| Message::Request {
            node,
            frame,
            response,
        });
        received.unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
    }

    /// Returns whether ACLs apply to the user.
    pub fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    /// Returns whether the user has each permission, according to the console's node.
    pub fn permits(&self, wanted: Vec<Permission>) -> Vec<bool> {
        let count = wanted.len();
        let held = self.ask(|response| Message::Permissions { wanted, response });
        held.unwrap_or_else(|| vec![false; count])
    }

    /// Reads the samples with these names from all of the nodes at once. The result is in the order
    /// of `nodes`, or empty if the browser has gone.
    pub fn metrics(&self, nodes: &[NodeId], names: &[&str]) -> Vec<Result<Bytes, MetricsError>> {
        let pages = self.ask(|response| Message::Metrics {
            nodes: nodes.to_vec(),
            names: names.iter().map(|&name| name.to_owned()).collect(),
            response,
        });
        pages.unwrap_or_default()
    }

    fn ask<T>(&self, message: impl FnOnce(Sender<T>) -> Message) -> Option<T> {
        let (response, receiver) = mpsc::channel();
        self.shard.send(message(response)).ok()?;
        receiver.recv().ok()
    }
}

/// The way to respond to a console query.
pub struct Reply(Sender<Message>);

impl Reply {
    /// Sends a JSON document, and waits until it has been written or the browser has gone.
    pub fn send(self, document: &Value) {
        let _ended = self.respond(Response::json("200 OK", document)).recv();
    }

    /// Sends an error message with status 502, without waiting.
    pub fn fail(self, reason: &str) {
        self.respond(Response::json(
            "502 Bad Gateway",
            &json!({ "error": reason }),
        ));
    }

    /// Sends an error message with status 403, without waiting.
    pub fn forbid(self, reason: &str) {
        self.respond(Response::json("403 Forbidden", &json!({ "error": reason })));
    }

    fn respond(self, response: Response) -> Receiver<()> {
        let (written, receiver) = mpsc::channel();
        let _disconnected = self.0.send(Message::Done(response, written));
        receiver
    }
}

/// The shard's end of one query.
pub(super) struct Query(Receiver<Message>);

impl Query {
    pub(super) fn new(caller: &Caller) -> (Self, Relay, Reply) {
        let (sender, receiver) = mpsc::channel();
        let relay = Relay {
            shard: sender.clone(),
            is_restricted: !caller.is_trusted(),
        };
        (Self(receiver), relay, Reply(sender))
    }

    /// Executes the thread's requests until it responds. Returns `None` if it has stopped.
    pub(super) async fn run(
        self,
        shard: &Shard,
        local: &dyn PeerBackend,
        caller: &Caller,
        meter: &Meter,
    ) -> Option<(Response, Written)> {
        // The query has its own connections, so that large fetches cannot delay heartbeats.
        let nodes = shard.dialer().cloned().map(RpcClient::new);
        let remote =
            |node: Option<NodeId>| node.filter(|&it| it != shard.node()).zip(nodes.as_ref());
        let mut pause = PAUSE_MIN;
        let mut room = page_size_max(shard.config.memory_max).as_usize();
        loop {
            match self.0.try_recv() {
                Ok(Message::Done(response, written)) => return Some((response, written)),
                Ok(Message::Request {
                    node,
                    frame,
                    response,
                }) => {
                    if let Err(refusal) = Box::pin(await_quota(meter)).await {
                        return Some((refusal, mpsc::channel().0));
                    }
                    let executed = Box::pin(execute(&frame, caller, local, remote(node)));
                    let result = runtime::timeout(REQUEST_TIMEOUT, executed).await;
                    let timed_out = |_| Err(io::ErrorKind::TimedOut.into());
                    let result = result.unwrap_or_else(timed_out);
                    if let Err(refusal) = take_room(&mut room, &frame, &result) {
                        return Some((refusal, mpsc::channel().0));
                    }
                    let _stopped = response.send(result);
                }
                Ok(Message::Permissions { wanted, response }) => {
                    let mut held = Vec::with_capacity(wanted.len());
                    for permission in wanted {
                        held.push(permission.is_held(caller, &shard.image()));
                        runtime::yield_if_due().await;
                    }
                    let _stopped = response.send(held);
                }
                Ok(Message::Metrics {
                    nodes,
                    names,
                    response,
                }) => {
                    let read = |node| read_metrics(&names, caller, local, remote(Some(node)));
                    let pages = runtime::join_all(nodes.into_iter().map(read).collect()).await;
                    let _stopped = response.send(pages);
                }
                Err(TryRecvError::Empty) => {
                    runtime::sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                    continue;
                }
                Err(TryRecvError::Disconnected) => return None,
            }
            pause = PAUSE_MIN;
        }
    }
}

/// Charges the time of the query's thread, and waits for a short debt to end.
async fn await_quota(meter: &Meter) -> Result<(), Response> {
    let debt = meter.time_debt().await;
    if debt > DEBT_MAX {
        let seconds = debt.as_secs().saturating_add(1);
        let error = format!("your user is over its request_percentage; try again in {seconds} s");
        return Err(Response::json(
            "429 Too Many Requests",
            &json!({ "error": error }),
        ));
    }
    if !debt.is_zero() {
        runtime::sleep(debt).await;
    }
    Ok(())
}

/// Counts a response from which the page is built. Records do not count, because few are kept.
fn take_room(
    room: &mut usize,
    request: &[u8],
    response: &io::Result<Bytes>,
) -> Result<(), Response> {
    let is_fetch = request.starts_with(&ApiKey::Fetch.wire().to_be_bytes());
    let size = response
        .as_ref()
        .ok()
        .filter(|_| !is_fetch)
        .map_or(0, Bytes::len);
    *room = room.checked_sub(size).ok_or_else(|| {
        let error =
            "this page needs more than a sixteenth of memory.max.bytes; use the command line";
        Response::json("502 Bad Gateway", &json!({ "error": error }))
    })?;
    Ok(())
}

async fn read_metrics(
    names: &[String],
    caller: &Caller,
    local: &dyn PeerBackend,
    remote: Option<(NodeId, &RpcClient)>,
) -> Result<Bytes, MetricsError> {
    let call = ReadMetrics {
        request: caller.forward(ApiKey::DescribeCluster, 0, "", Bytes::new()),
        names: names.to_vec(),
    };
    let found = if let Some((node, nodes)) = remote {
        nodes.call(node, &call, METRICS_TIMEOUT).await
    } else {
        let read = runtime::timeout(METRICS_TIMEOUT, local.read_metrics(call)).await;
        read.ok().flatten().ok_or(CallError::TimedOut)
    };
    match found {
        Ok(FoundMetrics { is_allowed, page }) => {
            is_allowed.then_some(page).ok_or(MetricsError::Forbidden)
        }
        Err(CallError::NotController) => Err(MetricsError::Unavailable("it is starting".into())),
        Err(error @ (CallError::Refused { .. } | CallError::Malformed)) => {
            Err(MetricsError::Unavailable(error.to_string()))
        }
        Err(error @ (CallError::Unreachable(_) | CallError::Lost | CallError::TimedOut)) => {
            Err(MetricsError::Unreachable(with_causes(&error)))
        }
    }
}

async fn execute(
    frame: &Bytes,
    caller: &Caller,
    local: &dyn PeerBackend,
    remote: Option<(NodeId, &RpcClient)>,
) -> io::Result<Bytes> {
    let (header, body) = RequestHeader::parse(frame).map_err(io::Error::other)?;
    if !is_read_only(header.key) {
        return Err(io::Error::other("the console can only read"));
    }
    let client_id = header.client_id.as_deref().unwrap_or_default();
    let request = caller.forward(header.key, header.version, client_id, body);
    // Only the controller knows the quorum, and another node would not pass the request on to it.
    let remote = remote.filter(|_| header.key != ApiKey::DescribeQuorum);
    let body = if let Some((node, nodes)) = remote {
        let call = ForwardToLeader { request };
        let response = nodes.call(node, &call, REQUEST_TIMEOUT).await;
        (response.map_err(|error| io::Error::other(with_causes(&error)))?).body
    } else {
        let response = local.execute(request).await;
        (response.ok_or_else(|| io::Error::other("the request produced no response"))?).body
    };
    let mut head = Writer::new();
    let correlation_id = header.correlation_id;
    ResponseHeader { correlation_id }.encode(&mut head, header.key.api(), header.version);
    Ok([head.into_bytes(), body].concat().into())
}
