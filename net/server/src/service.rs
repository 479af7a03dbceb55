//! The interface between the server and the broker's handlers.
//!
//! ```text
//!  frame ─► Service::call(session, request).await ─► Reply ─► queued in request order ─► the client
//!           (fixes the order of appends)             Now | Later(future) | None | Close
//! ```
//!
//! A request is handled in two stages. While `call` runs, the next request on the *same* connection
//! is not read, so any step that must happen in order (such as queueing an append) is done before
//! it returns. The second stage is the [`Reply`]. A [`Reply::Later`] resolves when the response is
//! ready, and the connection keeps reading in the meantime.
//!
//! The contract for a service:
//! 1. Responses are sent in request order, regardless of the order in which they become ready.
//! 2. A `Later` is only polled after all earlier responses have been queued for writing. It must
//!    therefore either *wait* for work that runs elsewhere, or do work that may start late. Its
//!    deadlines count from [`Request::received`]. In return, a connection builds at most one
//!    response at a time. If the SASL session has ended by then, it is dropped, except for Produce.
//! 3. Both futures can be dropped at any `.await` if the connection is aborted. Work that must
//!    complete belongs in its own task.
//! 4. A request's memory is released when its reply resolves, or earlier with
//!    [`ResponseBudget::release_frame`]. Code that keeps a slice of [`Request::body`] for longer
//!    must account for it separately.

use std::any::Any;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use runtime::{Chunk, Payer, Traffic};
use types::{ByteCount, ClientId, Monotonic};
use wire::api::ApiKey;
use wire::frame::Part;
use wire::primitive::Writer;

use crate::authenticator::Authenticator;
use crate::error::{LoginError, Refusal};
use crate::reservation::ResponseBudget;
use crate::session::Session;

/// A request handler. The broker has the only implementation.
pub trait Service: 'static {
    /// Handles one request. Calls on one connection are sequential and in arrival order. Calls on
    /// different connections run concurrently.
    ///
    /// The future is embedded in the task of every connection, even an idle one, so box any large
    /// state that is not on the hot path.
    fn call(&self, session: &Rc<Session>, request: Request) -> impl Future<Output = Reply>;

    /// Returns whether requests must go through [`Self::admit`].
    fn has_quotas(&self) -> bool {
        false
    }

    /// Waits until a request may be read, or refuses it, which closes the connection. Returns `None`
    /// if the service has no quotas. A request skips this if it began before the quota, or the server drains.
    fn admit<'a>(
        &'a self,
        _session: &'a Rc<Session>,
        _arrival: &'a Arrival<'a>,
    ) -> Option<Admitting<'a>> {
        None
    }

    /// Returns whether the user that has just logged in may have this connection too.
    fn admit_user(&self, _session: &Session) -> impl Future<Output = bool> {
        std::future::ready(true)
    }

    /// Called once when a connection whose handler has called [`Session::report_end`] sends no more
    /// requests. Its deferred replies may still be running.
    fn connection_ended(&self, _session: &Session) {}

    /// Returns the reason if a session must end. The server asks when a connection arrives or logs
    /// in, once a second, and when [`crate::Server::reviewer`] is called.
    fn objection(&self, _session: &Session) -> Option<LoginError> {
        None
    }

    /// Returns what checks SASL credentials. Without it, no client of a SASL listener is served.
    fn authenticator(&self) -> Option<&dyn Authenticator> {
        None
    }
}

/// A request of which only the header has been read.
pub struct Arrival<'a> {
    pub key: ApiKey,
    /// The size of the body.
    pub size: ByteCount,
    pub(crate) session: &'a Session,
    pub(crate) poll_earlier: &'a dyn Fn(&mut Context<'_>) -> Poll<()>,
    pub(crate) traffic: &'a Traffic,
}

impl Arrival<'_> {
    /// Returns whether the client would repeat its requests if the connection were closed.
    pub fn is_refusable(&self) -> bool {
        !self.session.omits_acks()
    }

    /// Returns whether the client has given up on the request. This makes a system call.
    pub fn is_abandoned(&self) -> bool {
        self.is_refusable() && self.traffic.has_peer_closed()
    }

    /// Waits until the connection's earlier requests have their responses.
    pub async fn await_earlier(&self) {
        poll_fn(self.poll_earlier).await;
    }
}

/// The service's permission to read a request.
pub struct Pass {
    /// Pays for the connection's own work from now on.
    pub payer: Payer,
    /// Returned to the service in [`Request::admitted`].
    pub admitted: Box<dyn Any>,
}

/// The result of [`Service::admit`].
pub type Admitting<'a> = Pin<Box<dyn Future<Output = Result<Pass, Refusal>> + 'a>>;

/// A request whose header has been parsed, and whose API key and version are supported.
#[derive(Debug)]
pub struct Request {
    pub key: ApiKey,
    pub version: i16,
    pub client_id: ClientId,
    /// The unparsed bytes after the header. This is a slice of the frame.
    pub body: Bytes,
    /// The time at which the frame was fully received.
    pub received: Monotonic,
    /// Whether all earlier requests on the connection have completed.
    pub is_only_in_flight: bool,
    /// The budget for the decoded request and its response.
    pub budget: ResponseBudget,
    /// The result of [`Service::admit`], if it has seen the request.
    pub admitted: Option<Box<dyn Any>>,
}

/// The result of [`Service::call`].
pub enum Reply {
    /// The response is ready.
    Now(Response),
    /// The response is ready when the future resolves.
    Later(Pin<Box<dyn Future<Output = DeferredReply>>>),
    /// The request has no response (`acks=0`).
    None,
    /// Close the connection after sending the earlier responses.
    Close(Refusal),
}

impl Reply {
    /// Boxes a future as a [`Reply::Later`].
    pub fn later(reply: impl Future<Output = DeferredReply> + 'static) -> Self {
        Self::Later(Box::pin(reply))
    }
}

/// The output of a [`Reply::Later`].
pub enum DeferredReply {
    Response(Response),
    /// The request has no response (`acks=0`).
    None,
    /// Close the connection after sending the earlier responses.
    Close(Refusal),
}

/// The body of a response, without the response header.
#[derive(Debug)]
pub struct Response {
    body: Body,
    outcome: Outcome,
    has_leading_throttle_time: bool,
    /// Whether the frame has no response header.
    pub(crate) is_bare: bool,
}

/// The result of a request, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request succeeded completely.
    Served,
    /// At least part of the request failed. Holds the first error code.
    Failed(i16),
    /// The connection was closed without a response.
    Refused,
}

impl Outcome {
    pub(crate) fn error_code(self) -> Option<i16> {
        match self {
            Self::Failed(code) => Some(code),
            Self::Served | Self::Refused => None,
        }
    }
}

/// Most responses are a single chunk, which needs no `Vec`.
#[derive(Debug)]
enum Body {
    One(Chunk),
    Many(Vec<Chunk>),
}

impl Response {
    /// Creates a response from consecutive chunks.
    pub fn new(chunks: Vec<Chunk>) -> Self {
        Self {
            body: Body::Many(chunks),
            outcome: Outcome::Served,
            has_leading_throttle_time: false,
            is_bare: false,
        }
    }

    /// Creates a frame without a header, for SASL after version 0 of the handshake.
    pub(crate) fn bare(token: Bytes) -> Self {
        Self {
            is_bare: true,
            ..Self::from(token)
        }
    }

    /// Sets the outcome that is reported in metrics.
    #[must_use]
    pub fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.outcome = outcome;
        self
    }

    /// Declares that the body starts with the int32 field `throttle_time_ms`.
    #[must_use]
    pub fn with_leading_throttle_time(mut self) -> Self {
        self.has_leading_throttle_time = true;
        self
    }

    /// Sets `throttle_time_ms` if the body starts with that field.
    ///
    /// This makes one small allocation and does not copy the body.
    pub fn set_throttle_time(&mut self, throttle_ms: i32) {
        const FIELD_SIZE: usize = size_of::<i32>();
        if !self.has_leading_throttle_time {
            return;
        }
        if let Body::One(Chunk::Memory(body)) = &self.body
            && body.len() >= FIELD_SIZE
        {
            let field = Bytes::copy_from_slice(&throttle_ms.to_be_bytes());
            let rest = body.slice(FIELD_SIZE..);
            self.body = Body::Many(vec![Chunk::Memory(field), Chunk::Memory(rest)]);
            self.has_leading_throttle_time = false;
        }
    }

    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Returns the size of the body.
    pub fn size(&self) -> ByteCount {
        ByteCount(self.chunks().iter().map(|chunk| chunk.size().0).sum())
    }

    /// Returns the size of the in-memory chunks, which excludes file ranges.
    pub(crate) fn memory(&self) -> ByteCount {
        let in_memory = |chunk: &&Chunk| matches!(chunk, Chunk::Memory(_));
        let chunks = self.chunks().iter().filter(in_memory);
        ByteCount(chunks.map(|chunk| chunk.size().0).sum())
    }

    pub fn chunks(&self) -> &[Chunk] {
        match &self.body {
            Body::One(chunk) => std::slice::from_ref(chunk),
            Body::Many(chunks) => chunks,
        }
    }

    pub(crate) fn into_chunks(self) -> impl Iterator<Item = Chunk> {
        let (one, many) = match self.body {
            Body::One(chunk) => (Some(chunk), Vec::new()),
            Body::Many(chunks) => (None, chunks),
        };
        one.into_iter().chain(many)
    }
}

impl From<Bytes> for Response {
    fn from(body: Bytes) -> Self {
        Self {
            body: Body::One(Chunk::Memory(body)),
            outcome: Outcome::Served,
            has_leading_throttle_time: false,
            is_bare: false,
        }
    }
}

/// Converts the output of a message's `encode`. Record data stays in separate chunks.
impl From<Writer> for Response {
    fn from(body: Writer) -> Self {
        Self::new(body.into_parts().into_iter().map(Chunk::Memory).collect())
    }
}

/// Converts the output of a streaming writer, which interleaves memory and file ranges.
impl From<Vec<Part<Chunk>>> for Response {
    fn from(parts: Vec<Part<Chunk>>) -> Self {
        let chunks = parts.into_iter().map(|part| match part {
            Part::Bytes(bytes) => Chunk::Memory(bytes),
            Part::Payload(chunk, size) => {
                assert_eq!(
                    chunk.size(),
                    ByteCount::from(size),
                    "a payload must have its declared size"
                );
                chunk
            }
        });
        Self::new(chunks.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(response: Response) -> Vec<u8> {
        let chunks = response.into_chunks().flat_map(|chunk| match chunk {
            Chunk::Memory(bytes) => bytes.to_vec(),
            Chunk::File { .. } => unreachable!("nothing here is in a file"),
        });
        chunks.collect()
    }

    #[test]
    fn the_throttle_time_is_set_only_if_the_body_has_the_field() {
        let body = || Response::from(Bytes::from_static(b"\0\0\0\0rest"));
        let mut without = body();
        without.set_throttle_time(258);
        assert_eq!(bytes(without), b"\0\0\0\0rest");
        let mut with = body().with_leading_throttle_time();
        with.set_throttle_time(258);
        assert_eq!(with.size(), ByteCount(8));
        assert_eq!(bytes(with), b"\0\0\x01\x02rest");
    }
}
