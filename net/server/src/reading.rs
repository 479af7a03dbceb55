//! The reading half of a connection: reads frames and calls the service in request order.
//!
//! For each request it waits for a window slot, the frame's length, its quotas, memory and
//! the frame, and then calls the service. When the server drains, an incomplete frame is abandoned.
//! A call runs to completion unless the connection is aborted.

use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use runtime::{Either, FrameReader, Phase};
use types::{ByteCount, Monotonic, ShardId};
use wire::api::{Api, ApiKey};
use wire::header::{HeaderError, RequestHeader};
use wire::primitive::{Reader, Text};

use crate::account::Account;
use crate::connection::{Connection, Pending};
use crate::error::{Error, LoginError, RequestSummary};
use crate::gate::await_turn;
use crate::liveness::Reading;
use crate::login::{self, LoginEnd};
use crate::memory::Charge;
use crate::receiving::{note_appended, receive};
use crate::service::{Outcome, Reply, Request, Service};
use crate::timing::default_phase;

/// Responses up to this size are not charged while they are queued in the window.
const UNCHARGED_MAX: ByteCount = ByteCount::kib(1);

/// The part of a SaslHandshake that is kept. It fits the longest client ID and mechanism name.
const SASL_SIZE_MAX: usize = 65 * 1024;

/// Whether to keep reading after a request.
enum Next {
    Read,
    /// The frame is a SASL request, which the service does not see.
    Authenticate(Bytes),
    Stop,
}

/// The reason reading ended without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadEnd {
    /// The client shut down its side between two frames.
    ByClient,
    /// The server is draining, or the service refused a request. The client may still be sending.
    Stopped,
    /// The connection is moving to another shard. The client may still be sending.
    Moves(ShardId),
}

/// Reads and dispatches requests until the client closes, the server drains, the connection moves,
/// or an error occurs.
pub(crate) async fn read_requests<S: Service>(
    connection: &Rc<Connection<S>>,
    reader: &mut FrameReader,
) -> Result<ReadEnd, Error> {
    let session = &connection.session;
    connection.review()?;
    if session.endpoint().needs_login
        && session.login().is_none()
        && Box::pin(login::authenticate(connection, reader)).await? == LoginEnd::Abandoned
    {
        return Ok(ReadEnd::Stopped);
    }
    let is_new_user = session.moves() == 0 && !session.principal().is_anonymous();
    if is_new_user && !Box::pin(connection.shared.service.admit_user(session)).await {
        return Err(LoginError::TooManyConnections.into());
    }
    loop {
        let next = {
            let frame = pin!(next_frame(connection, reader));
            runtime::race(connection.liveness.draining(), frame).await
        };
        let frame = match next {
            Either::Right(frame) => frame,
            // The frame has already been read from the socket, so it gets a response.
            Either::Left(()) if reader.has_frame() => {
                Box::pin(next_frame(connection, reader)).await
            }
            Either::Left(()) => {
                let revocation = session.revocation();
                return revocation.map_or(Ok(ReadEnd::Stopped), |it| Err(it.into()));
            }
        };
        let Some((frame, charge)) = frame? else {
            return Ok(ReadEnd::ByClient);
        };
        match dispatch(connection, frame, charge).await? {
            Next::Read => {}
            Next::Authenticate(frame) => {
                if Box::pin(login::renew(connection, reader, frame)).await? == LoginEnd::Abandoned {
                    return Ok(ReadEnd::Stopped);
                }
            }
            Next::Stop => return Ok(ReadEnd::Stopped),
        }
        connection.liveness.reading.set(Reading::Serving);
        if session.is_closing() {
            connection.liveness.drain();
        } else if let Some(shard) = connection.session.moves_to() {
            return Ok(ReadEnd::Moves(shard));
        }
        // Yield, so that a connection that always has a frame ready cannot starve the others. One
        // with a single request in flight is about to wait anyway, or yields after its second.
        if connection.window.in_flight() != 1 || reader.has_frame() {
            runtime::yield_if_due().await;
        }
    }
}

/// Waits for a window slot, memory and the next frame. Returns `None` at end of stream.
async fn next_frame<S: Service>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
) -> Result<Option<(Bytes, Charge)>, Error> {
    let (options, liveness) = (&connection.shared.options, &connection.liveness);
    connection.window.wait_for_slot().await;
    if !reader.has_frame() {
        liveness.reading.set(Reading::Idle {
            since: runtime::coarse_now(),
        });
    }
    let announced = reader.announced_size(options.frame_max).await;
    let Some(length) = announced.map_err(Error::of_frame)? else {
        return Ok(None);
    };
    liveness.reading.set(Reading::Serving);
    // Check the mute only now, because a response may have muted the connection during the wait for
    // the length.
    if connection.session.muted_until() > Monotonic::ZERO || connection.shared.service.has_quotas()
    {
        Box::pin(await_turn(connection, reader, length)).await?;
    }
    let stopwatch = &connection.stopwatch;
    stopwatch.reset();
    connection.request_began.set(runtime::coarse_now());
    let frame = pin!(receive(connection, reader, length));
    stopwatch.measure(Phase::Socket.during(frame)).await
}

fn count_received<S: Service>(connection: &Connection<S>, api: ApiKey, size: ByteCount) {
    connection.shared.metrics.borrow_mut().read(api, size);
    connection.session.usage().total.received += size.0;
}

/// Calls the service for one frame and queues the reply in the window.
async fn dispatch<S: Service>(
    connection: &Rc<Connection<S>>,
    frame: Bytes,
    charge: Charge,
) -> Result<Next, Error> {
    let (shared, session) = (&connection.shared, &connection.session);
    let (received, admitted) = (runtime::now(), connection.gate.admitted.take());
    let (header, body) = match RequestHeader::parse(&frame) {
        Ok(parsed) => parsed,
        Err(cause) => return reject_header(connection, &frame, cause, charge),
    };
    if matches!(header.key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
        return Ok(login_frame(&frame));
    }
    if session.has_expired() {
        return Err(session.revocation().unwrap_or(LoginError::Expired).into());
    }
    session.note_request(header.client_id.as_deref());
    let api = header.key.api();
    count_received(connection, api.key, ByteCount::of(&frame));
    let header_size = frame.len() - body.len();
    drop(frame); // `body` keeps the buffer alive.
    let request = Request {
        key: api.key,
        version: header.version,
        client_id: session.client_id(),
        body,
        received,
        is_only_in_flight: connection.window.in_flight() == 0,
        budget: connection.budget.clone(),
        admitted,
    };
    connection.budget.replace_frame(Some(charge));
    let reply = {
        let call = pin!(shared.service.call(session, request));
        let call = default_phase(api.key).during(call);
        connection.stopwatch.measure(call).await
    };
    if api.key == ApiKey::Produce {
        note_appended(connection, received);
    }
    let charge = connection.budget.replace_frame(None);
    let charge = charge.expect("the service only shrinks the charge");
    let mut queued_charge = None;
    let next = match &reply {
        Reply::None => {
            complete_without_response(connection, api.key, received);
            return Ok(Next::Read);
        }
        Reply::Close(_) => Next::Stop,
        Reply::Now(response) if response.memory() > UNCHARGED_MAX => {
            let charge = shared.budget.open(Account::QueuedResponses);
            queued_charge.insert(charge).add(response.memory());
            Next::Read
        }
        Reply::Now(_) | Reply::Later(_) => Next::Read,
    };
    let must_drain = queued_charge.is_some() && shared.budget.has_many_responses();
    connection.window.push(Pending {
        api,
        version: header.version,
        correlation_id: header.correlation_id,
        header_size,
        received,
        timing: connection.timing(),
        reply,
        charge,
        queued_charge,
    });
    if must_drain {
        drain(connection).await;
    }
    Ok(next)
}

fn complete_without_response<S>(connection: &Connection<S>, key: ApiKey, received: Monotonic) {
    let now = runtime::now();
    connection.record_phases(key, connection.timing(), now);
    let mut metrics = connection.shared.metrics.borrow_mut();
    metrics.completed(key, ByteCount::ZERO, Outcome::Served, now.since(received));
}

/// Handles a frame with an invalid header. Only ApiVersions gets a response.
#[cold]
fn reject_header<S>(
    connection: &Connection<S>,
    frame: &Bytes,
    cause: HeaderError,
    charge: Charge,
) -> Result<Next, Error> {
    connection.session.note_request(client_id(frame).as_deref());
    if let HeaderError::UnknownVersion {
        key: ApiKey::ApiVersions,
        correlation_id,
        ..
    } = cause
    {
        queue_unsupported_version(connection, correlation_id, runtime::now(), charge);
        return Ok(Next::Read);
    }
    let request = RequestSummary::of(frame);
    Err(Error::Header { request, cause })
}

/// Copies a SASL request out of its block, because its memory is no longer charged.
fn login_frame(frame: &Bytes) -> Next {
    Next::Authenticate(Bytes::copy_from_slice(
        &frame[..frame.len().min(SASL_SIZE_MAX)],
    ))
}

/// Waits until the connection has no responses queued. This applies backpressure to the client that
/// causes the memory pressure before it affects the others.
async fn drain<S>(connection: &Connection<S>) {
    connection.liveness.reading.set(Reading::Serving);
    connection.window.wait_until_below(1).await;
}

/// Responds to an ApiVersions request of an unsupported version.
fn queue_unsupported_version<S>(
    connection: &Connection<S>,
    correlation_id: i32,
    received: Monotonic,
    charge: Charge,
) {
    const API: &Api = ApiKey::ApiVersions.api();
    connection.window.push(Pending {
        api: API,
        version: 0,
        correlation_id,
        header_size: 0,
        received,
        timing: connection.timing(),
        reply: Reply::Now(login::unsupported_version()),
        charge,
        queued_charge: None,
    });
}

/// Extracts the client ID from a frame whose header was rejected. It is at the same position in
/// every header version.
fn client_id(frame: &Bytes) -> Option<Text> {
    let mut reader = Reader::new(frame, ByteCount::ZERO);
    reader.bytes(RequestSummary::SIZE).ok()?;
    reader.nullable_text(false).ok().flatten()
}
