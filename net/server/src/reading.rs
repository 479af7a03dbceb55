//! The reading half: frames in, calls of the service in their order.
//!
//! One round: a place in the window, the frame's length, the end of a mute, memory, the frame, the call. Everything
//! up to the frame may be dropped when the server drains, unless the whole frame has been read; a call is finished unless the connection
//! is cut.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, FrameReader};
use types::{ByteCount, ErrorCode, Monotonic, ShardId};
use wire::Message;
use wire::api::{Api, ApiKey};
use wire::header::{HeaderError, RequestHeader};
use wire::messages::api_versions;
use wire::primitive::{Reader, Text};

use crate::connection::{Connection, Pending};
use crate::error::{Error, RequestName};
use crate::liveness::Reading;
use crate::memory::{Account, Charge};
use crate::room::Room;
use crate::service::{Outcome, Reply, Request, Response, Service};
use crate::session::Session;

/// Answers up to this size wait in the window without being charged.
const UNCHARGED_MAX: ByteCount = ByteCount::kib(1);

/// A mute may last for ever, a timer may not.
const NAP_MAX: Duration = Duration::from_hours(1);

/// Whether more requests are read after one.
#[derive(PartialEq, Eq)]
enum Next {
    Read,
    Stop,
}

/// Why reading ended, if not by an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadEnd {
    /// The client ended its side between two frames.
    ByClient,
    /// The server drains, or the service refused a request; the client may still be sending.
    Stopped,
    /// The connection is to move; the client may still be sending.
    Moves(ShardId),
}

/// Reads and calls until the client ends its side, the server drains, or something is wrong.
pub(crate) async fn read_requests<S: Service>(
    connection: &Rc<Connection<S>>,
    reader: &mut FrameReader,
) -> Result<ReadEnd, Error> {
    loop {
        let next = {
            let frame = pin!(next_frame(connection, reader));
            runtime::race(connection.liveness.draining(), frame).await
        };
        let frame = match next {
            Either::Right(frame) => frame,
            // It has been read from the socket already, so it gets a response.
            Either::Left(()) if reader.has_frame() => {
                Box::pin(next_frame(connection, reader)).await
            }
            Either::Left(()) => return Ok(ReadEnd::Stopped),
        };
        let Some((frame, charge)) = frame? else {
            return Ok(ReadEnd::ByClient);
        };
        if take_on(connection, frame, charge).await? == Next::Stop {
            return Ok(ReadEnd::Stopped);
        }
        connection.liveness.reading.set(Reading::Serving);
        if let Some(shard) = connection.session.moves_to() {
            return Ok(ReadEnd::Moves(shard));
        }
        // A connection that always has a frame ready must not keep the others waiting.
        runtime::yield_if_due().await;
    }
}

/// Waits for the next frame and everything it needs; `None` at the client's end.
async fn next_frame<S>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
) -> Result<Option<(Bytes, Charge)>, Error> {
    let (options, liveness) = (&connection.shared.options, &connection.liveness);
    connection.window.vacancy().await;
    if !reader.has_frame() {
        liveness.reading.set(Reading::Quiet {
            since: runtime::recently(),
        });
    }
    let announced = reader.announced_size(options.frame_max).await;
    let Some(length) = announced.map_err(frame_error)? else {
        return Ok(None);
    };
    liveness.reading.set(Reading::Serving);
    // Here and not earlier: an answer may have muted the connection while this waited for the length.
    runtime::race(unmuted(&connection.session), liveness.draining()).await;
    let key = reader
        .peek()
        .map(i16::from_be_bytes)
        .and_then(ApiKey::from_wire);
    let charge = connection.shared.budget.charge_frame(length, key).await;
    if !reader.has_frame() {
        liveness.reading.set(Reading::Frame {
            since: runtime::recently(),
            length,
        });
    }
    let frame = reader.frame(options.frame_max).await.map_err(frame_error)?;
    liveness.reading.set(Reading::Serving);
    Ok(frame.map(|frame| (frame, charge)))
}

/// Waits until the connection is not muted.
///
/// *Cost*: one comparison if it never was.
async fn unmuted(session: &Session) {
    while session.muted_until() > Monotonic::ZERO {
        let now = runtime::now();
        if now >= session.muted_until() {
            return;
        }
        let nap_end = now.after(NAP_MAX).min(session.muted_until());
        runtime::sleep_until(nap_end).await;
    }
}

/// Calls the service for one frame and gives the reply its place.
async fn take_on<S: Service>(
    connection: &Rc<Connection<S>>,
    frame: Bytes,
    charge: Charge,
) -> Result<Next, Error> {
    let (shared, session) = (&connection.shared, &connection.session);
    let received = runtime::now();
    let name = RequestName::of(&frame);
    let (header, body) = match RequestHeader::parse(&frame) {
        Ok(parsed) => parsed,
        Err(HeaderError::UnknownVersion {
            key: ApiKey::ApiVersions,
            correlation_id,
            ..
        }) => {
            enter_unsupported_version(connection, correlation_id, received, charge);
            return Ok(Next::Read);
        }
        Err(cause) => {
            session.note_request(client_id(&frame).as_deref());
            return Err(Error::Header {
                request: name,
                cause,
            });
        }
    };
    session.note_request(header.client_id.as_deref());
    let api = header.key.api();
    let frame_size = ByteCount::of(&frame);
    shared.metrics.borrow_mut().read(api.key, frame_size);
    let header_size = frame.len() - body.len();
    drop(frame); // the body keeps what is needed of it
    let request = Request {
        key: api.key,
        version: header.version,
        client_id: session.client_id(),
        body,
        received,
        alone: connection.window.unanswered() == 0,
        room: Room(Rc::clone(&shared.budget)),
    };
    let reply = shared.service.call(session, request).await;
    let mut waiting = None;
    let next = match &reply {
        Reply::None => {
            let took = runtime::now().since(received);
            let mut metrics = shared.metrics.borrow_mut();
            metrics.answered(api.key, ByteCount::ZERO, Outcome::Served, took);
            return Ok(Next::Read);
        }
        Reply::Close(_) => Next::Stop,
        Reply::Now(response) if response.memory() > UNCHARGED_MAX => {
            let charge = shared.budget.open(Account::QueuedResponses);
            waiting.insert(charge).add(response.memory());
            Next::Read
        }
        Reply::Now(_) | Reply::Later(_) => Next::Read,
    };
    let must_drain = waiting.is_some() && shared.budget.has_many_responses();
    connection.window.enter(Pending {
        api,
        version: header.version,
        correlation_id: header.correlation_id,
        header_size,
        received,
        reply,
        charge,
        waiting,
    });
    if must_drain {
        drain(connection).await;
    }
    Ok(next)
}

/// Waits until every response of the connection is on its way: the client that causes them waits before all others
/// have to.
async fn drain<S>(connection: &Connection<S>) {
    connection.liveness.reading.set(Reading::Serving);
    connection.window.below(1).await;
}

/// Answers an ApiVersions of a version that is not served, so that the client can ask again.
///
/// *Source*: KIP-511: version 0, error 35, and the one row that tells which versions are served.
fn enter_unsupported_version<S>(
    connection: &Connection<S>,
    correlation_id: i32,
    received: Monotonic,
    charge: Charge,
) {
    const API: &Api = ApiKey::ApiVersions.api();
    let body = api_versions::Response::unsupported_version().encode(0);
    let body = body.expect("version 0 has a place for each of its fields");
    let response =
        Response::from(body).with_outcome(Outcome::Failed(ErrorCode::UnsupportedVersion.code()));
    connection.window.enter(Pending {
        api: API,
        version: 0,
        correlation_id,
        header_size: 0,
        received,
        reply: Reply::Now(response),
        charge,
        waiting: None,
    });
}

/// Reads what a client calls itself from a frame whose header is refused, where it stands in all of them.
fn client_id(frame: &Bytes) -> Option<Text> {
    let mut reader = Reader::new(frame, ByteCount::ZERO);
    reader.bytes(RequestName::SIZE).ok()?;
    reader.nullable_text(false).ok().flatten()
}

fn frame_error(error: io::Error) -> Error {
    let invalid = error.get_ref().and_then(|cause| cause.downcast_ref());
    match invalid {
        Some(&invalid) => Error::FrameLength(invalid),
        None => Error::Io(error),
    }
}
