//! Multiplexes RPCs to another node over one connection. Responses may arrive in any order.
//!
//! Each frame is an int64 request ID followed by the body.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{Buf as _, Bytes};
use runtime::{
    Chunk, ChunkWriter, FrameReader, LocalQueue, Queue, Semaphore, Sender, TaskGroup, oneshot,
};
use types::limits::FRAME_SIZE_MAX;

use crate::handshake::{Connected, Identity, queue_frame};

/// The maximum number of concurrent requests per connection. At the limit, reading pauses.
const CALLS_MAX: u64 = 256;

/// The maximum number of frames queued for sending.
const QUEUED_MAX: usize = 1_024;

/// The connection was lost. The request may or may not have been executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection to the node was lost")]
pub struct Lost;

/// The client side of an RPC connection. Dropping it closes the connection.
pub struct Caller {
    peer: Identity,
    version: i16,
    shared: Rc<Calls>,
    _tasks: TaskGroup,
}

struct Calls {
    outgoing: LocalQueue<(u64, Bytes)>,
    waiting: RefCell<BTreeMap<u64, Sender<Bytes>>>,
    next: Cell<u64>,
}

impl Calls {
    /// Fails all pending and future calls.
    fn end(&self) {
        self.outgoing.close();
        self.waiting.borrow_mut().clear();
    }
}

impl Caller {
    pub fn new(connected: Connected) -> Self {
        let Connected {
            peer,
            version,
            reader,
            writer,
        } = connected;
        let shared = Rc::new(Calls {
            outgoing: LocalQueue::new(QUEUED_MAX),
            waiting: RefCell::default(),
            next: Cell::new(0),
        });
        let tasks = TaskGroup::new();
        tasks.spawn(Queue::Latency, hear(Rc::clone(&shared), reader));
        tasks.spawn(Queue::Latency, say(Rc::clone(&shared), writer));
        Self {
            peer,
            version,
            shared,
            _tasks: tasks,
        }
    }

    pub fn peer(&self) -> &Identity {
        &self.peer
    }

    /// Returns the negotiated protocol version.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Returns whether the connection is gone, so that every call would fail.
    pub fn is_lost(&self) -> bool {
        self.shared.outgoing.is_closed()
    }

    /// Sends a request and waits for its response.
    pub async fn call(&self, body: Bytes) -> Result<Bytes, Lost> {
        let number = self.shared.next.replace(self.shared.next.get() + 1);
        let (sender, response) = oneshot();
        self.shared.waiting.borrow_mut().insert(number, sender);
        let given_up = GivenUp(&self.shared, number);
        let sent = self.shared.outgoing.push((number, body)).await;
        sent.map_err(|_| Lost)?;
        let response = response.await.map_err(|_| Lost);
        drop(given_up);
        response
    }
}

/// Removes a call from the pending map when its future is dropped.
struct GivenUp<'a>(&'a Calls, u64);

impl Drop for GivenUp<'_> {
    fn drop(&mut self) {
        self.0.waiting.borrow_mut().remove(&self.1);
    }
}

async fn hear(calls: Rc<Calls>, mut reader: FrameReader) {
    while let Some((number, body)) = next_frame(&mut reader).await {
        let waiting = calls.waiting.borrow_mut().remove(&number);
        if let Some(waiting) = waiting {
            // The caller may have been cancelled.
            let _unwanted = waiting.send(body);
        }
    }
    calls.end();
}

async fn say(calls: Rc<Calls>, mut writer: ChunkWriter) {
    while let Some((number, body)) = calls.outgoing.pop().await {
        queue_call(&mut writer, number, [Chunk::Memory(body)]);
        while let Some((number, body)) = calls.outgoing.try_pop() {
            queue_call(&mut writer, number, [Chunk::Memory(body)]);
        }
        if writer.flush().await.is_err() {
            break;
        }
    }
    calls.end();
}

async fn next_frame(reader: &mut FrameReader) -> Option<(u64, Bytes)> {
    let mut frame = reader.frame(FRAME_SIZE_MAX).await.ok()??;
    let number = frame.try_get_u64().ok()?;
    Some((number, frame))
}

fn queue_call(writer: &mut ChunkWriter, number: u64, body: impl IntoIterator<Item = Chunk>) {
    let head = Chunk::Memory(Bytes::copy_from_slice(&number.to_be_bytes()));
    queue_frame(writer, std::iter::once(head).chain(body));
}

/// A handler for RPCs from other nodes.
pub trait Service: 'static {
    /// Handles one request. Calls run concurrently.
    fn call(
        &self,
        from: &Identity,
        version: i16,
        request: Bytes,
    ) -> impl Future<Output = Vec<Chunk>>;
}

/// Serves RPCs on one connection until it closes.
pub async fn answer_calls<S: Service>(connected: Connected, service: Rc<S>) {
    let Connected {
        peer,
        version,
        mut reader,
        mut writer,
    } = connected;
    let answers: Rc<LocalQueue<(u64, Vec<Chunk>)>> = Rc::new(LocalQueue::new(QUEUED_MAX));
    let calls = TaskGroup::new();
    let places = Rc::new(Semaphore::new(CALLS_MAX));
    let to_send = Rc::clone(&answers);
    let writing = runtime::spawn(Queue::Latency, async move {
        while let Some((number, body)) = to_send.pop().await {
            queue_call(&mut writer, number, body);
            if writer.flush().await.is_err() {
                to_send.close();
            }
        }
    });
    loop {
        let place = places.acquire(1).await;
        let Some((number, request)) = next_frame(&mut reader).await else {
            break;
        };
        let (service, answers) = (Rc::clone(&service), Rc::clone(&answers));
        calls.spawn(Queue::Latency, async move {
            let answer = service.call(&peer, version, request).await;
            // The connection may have closed in the meantime.
            let _unwanted = answers.push((number, answer)).await;
            drop(place);
        });
    }
    answers.close();
    drop(writing);
}
