//! Connects a console thread with the shard that has the browser's connection.
//!
//! The thread runs a Kafka client. On a secured node it has no credentials, so it hands each
//! request to the shard, which executes it as the console's user, here or on another node.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use types::NodeId;
use wire::cluster::calls::ForwardToLeader;
use wire::header::{RequestHeader, ResponseHeader};
use wire::primitive::Writer;

use super::protocol::Response;
use crate::api::{Caller, is_read_only};
use crate::causes::with_causes;
use crate::controller::PeerBackend;
use crate::rpc::RpcClient;
use crate::shard::Shard;

/// The time limit for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The bounds of the pause between two looks at the channel. A thread cannot wake a shard.
const PAUSE_MIN: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(5);

enum Message {
    Request {
        node: Option<NodeId>,
        frame: Bytes,
        response: Sender<io::Result<Bytes>>,
    },
    Done(Response, Written),
}

/// Keeps a console thread waiting until it is dropped. This limits the number of documents in
/// memory to the number of threads.
pub(super) type Written = Sender<()>;

/// Executes Kafka requests as the console's user.
#[derive(Clone, Debug)]
pub struct Relay(Sender<Message>);

impl Relay {
    /// Sends a request to a node, or to the console's own if there is none, and waits for the
    /// response. Neither frame has a length prefix.
    pub fn call(&self, node: Option<NodeId>, frame: Bytes) -> io::Result<Bytes> {
        let (response, receiver) = mpsc::channel();
        let request = Message::Request {
            node,
            frame,
            response,
        };
        let received = self
            .0
            .send(request)
            .ok()
            .and_then(|()| receiver.recv().ok());
        received.unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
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
    pub(super) fn new() -> (Self, Relay, Reply) {
        let (sender, receiver) = mpsc::channel();
        (Self(receiver), Relay(sender.clone()), Reply(sender))
    }

    /// Executes the thread's requests until it responds. Returns `None` if it has stopped.
    pub(super) async fn run(
        self,
        shard: &Shard,
        local: &dyn PeerBackend,
        caller: &Caller,
    ) -> Option<(Response, Written)> {
        // The query has its own connections, so that large fetches cannot delay heartbeats.
        let nodes = shard.dialer().cloned().map(RpcClient::new);
        let mut pause = PAUSE_MIN;
        loop {
            match self.0.try_recv() {
                Ok(Message::Done(response, written)) => return Some((response, written)),
                Ok(Message::Request {
                    node,
                    frame,
                    response,
                }) => {
                    let remote = node.filter(|&it| it != shard.node()).zip(nodes.as_ref());
                    let executed = Box::pin(execute(&frame, caller, local, remote));
                    let result = runtime::timeout(REQUEST_TIMEOUT, executed).await;
                    let timed_out = |_| Err(io::ErrorKind::TimedOut.into());
                    let _stopped = response.send(result.unwrap_or_else(timed_out));
                    pause = PAUSE_MIN;
                }
                Err(TryRecvError::Empty) => {
                    runtime::sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
                Err(TryRecvError::Disconnected) => return None,
            }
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
