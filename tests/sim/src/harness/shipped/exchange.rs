//! The connections of one shipped client, which behave like those of `client::blocking::Exchange`.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::connection::{ClientResponse, Connection};
use client::request::RequestId;
use runtime::{Chunk, ChunkWriter, FrameReader, LocalQueue, Queue, Task};
use types::limits::FRAME_SIZE_MAX;
use types::{Monotonic, NodeId};
use wire::Call;

use super::state::State;
use crate::harness::link::Link;

/// The time after which a connection is closed if its oldest request has no response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

const INBOX_FRAMES_MAX: usize = 256;

/// The frames of all connections, each with the number of its connection. `None` ends one.
type Inbox = LocalQueue<(u64, Option<Bytes>)>;

/// A request with its response, or with `None` if it will get none.
pub(super) type Completion = (RequestId, Option<ClientResponse>);

struct Line {
    number: u64,
    protocol: Connection,
    writer: ChunkWriter,
    /// The requests in flight, and the times at which they were sent.
    pending: VecDeque<(RequestId, Monotonic)>,
    _reader: Task<()>,
}

pub(super) struct Exchange {
    state: Rc<State>,
    /// The delay of each response.
    lag: Duration,
    lines: BTreeMap<NodeId, Line>,
    line_next: u64,
    inbox: Rc<Inbox>,
    completions: VecDeque<Completion>,
}

impl Exchange {
    pub(super) fn new(state: &Rc<State>, lag: Duration) -> Self {
        Self {
            state: Rc::clone(state),
            lag,
            lines: BTreeMap::new(),
            line_next: 0,
            inbox: Rc::new(LocalQueue::new(INBOX_FRAMES_MAX)),
            completions: VecDeque::new(),
        }
    }

    /// Returns whether the connection on which a request was sent is still open.
    pub(super) fn is_open_for(&mut self, node: NodeId, id: RequestId) -> bool {
        self.poll_inbox();
        let is_pending = |line: &Line| line.pending.iter().any(|it| it.0 == id);
        let is_answered = |it: &Completion| it.0 == id && it.1.is_some();
        let line = self.lines.get(&node);
        line.is_some_and(|it| is_pending(it) || self.completions.iter().any(is_answered))
    }

    /// Sends a request, on a new connection if need be. Returns whether a completion will follow.
    pub(super) async fn send<C: Call>(
        &mut self,
        node: NodeId,
        id: RequestId,
        request: &C,
        version_max: i16,
    ) -> bool {
        self.poll_inbox();
        if !self.lines.contains_key(&node) {
            Box::pin(self.open(node)).await;
        }
        let Some(line) = self.lines.get_mut(&node) else {
            return false;
        };
        let outgoing = line.protocol.request_at_most(request, version_max);
        for piece in outgoing.expect("a node serves the request").pieces {
            line.writer.queue(Chunk::Memory(piece));
        }
        let written = runtime::timeout(REQUEST_TIMEOUT, line.writer.flush()).await;
        if !matches!(written, Ok(Ok(()))) {
            self.close(node);
            return false;
        }
        line.pending.push_back((id, runtime::now()));
        true
    }

    /// Like [`Self::send`], but the connection closes before the request reaches the node.
    pub(super) fn lose(&mut self, node: NodeId, id: RequestId) {
        self.close(node);
        self.completions.push_back((id, None));
    }

    /// Waits up to `wait` for a completion, and closes the connections that have timed out.
    pub(super) async fn receive(&mut self, wait: Duration) -> Option<Completion> {
        self.poll_inbox();
        let now = runtime::now();
        let is_late = |it: &(RequestId, Monotonic)| now.since(it.1) > REQUEST_TIMEOUT;
        let late = (self.lines.iter()).find(|it| it.1.pending.front().is_some_and(is_late));
        if let Some((&node, _)) = late {
            self.close(node);
        }
        if self.completions.is_empty()
            && !wait.is_zero()
            && let Ok(Some((number, frame))) = runtime::timeout(wait, self.inbox.pop()).await
        {
            self.handle_frame(number, frame);
        }
        self.completions.pop_front()
    }

    async fn open(&mut self, node: NodeId) {
        let index = usize::try_from(node.0 - 1).expect("node IDs start at 1");
        let dialled = Link::dial_at(&self.state.context, self.state.addresses[index], i16::MAX);
        let Ok(Ok(link)) = runtime::timeout(REQUEST_TIMEOUT, Box::pin(dialled)).await else {
            return;
        };
        let (protocol, reader, writer) = link.into_parts();
        self.line_next += 1;
        let reading = read_frames(reader, self.line_next, self.lag, Rc::clone(&self.inbox));
        let line = Line {
            number: self.line_next,
            protocol,
            writer,
            pending: VecDeque::new(),
            _reader: runtime::spawn(Queue::Latency, reading),
        };
        self.lines.insert(node, line);
    }

    fn poll_inbox(&mut self) {
        while let Some((number, frame)) = self.inbox.try_pop() {
            self.handle_frame(number, frame);
        }
    }

    fn handle_frame(&mut self, number: u64, frame: Option<Bytes>) {
        let Some((&node, line)) = self.lines.iter_mut().find(|it| it.1.number == number) else {
            return;
        };
        match frame.map(|it| line.protocol.handle_response(&it)) {
            Some(Ok(response)) => {
                let (id, _) = line.pending.pop_front().expect("a request is in flight");
                self.completions.push_back((id, Some(response)));
            }
            Some(Err(error)) => {
                (self.state.context).unexpected(format!("an invalid response: {error}"));
                self.close(node);
            }
            None => self.close(node),
        }
    }

    fn close(&mut self, node: NodeId) {
        let lost = self
            .lines
            .remove(&node)
            .into_iter()
            .flat_map(|it| it.pending);
        self.completions.extend(lost.map(|(id, _)| (id, None)));
    }
}

async fn read_frames(mut reader: FrameReader, number: u64, lag: Duration, inbox: Rc<Inbox>) {
    loop {
        let frame = reader.frame(FRAME_SIZE_MAX).await.ok().flatten();
        if !lag.is_zero() {
            runtime::sleep(lag).await;
        }
        let is_last = frame.is_none();
        if inbox.push((number, frame)).await.is_err() || is_last {
            return;
        }
    }
}
