//! SASL authentication of a connection, at its start and again before its session ends (KIP-368).
//!
//! ```text
//!  ApiVersions* ─► SaslHandshake v1 ─► SaslAuthenticate+ ─► requests ─► SaslHandshake ─► ...
//!               └► SaslHandshake v0 ─► bare tokens+ ──────►
//! ```
//!
//! The reading half runs this in place of its loop, so no later frame is served before the verdict.
//! Responses go through the window, behind those of earlier requests.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use runtime::{Either, FrameReader};
use sasl::{Identity, Mechanism, Reason, ServerExchange, Step};
use types::{ByteCount, ErrorCode, Monotonic, Principal};
use wire::api::ApiKey;
use wire::header::{HeaderError, RequestHeader};
use wire::messages::{api_versions, sasl_authenticate, sasl_handshake};
use wire::{Call, Message};

use crate::account::Account;
use crate::authenticator::{Authenticator, LoginPolicy};
use crate::connection::{Connection, Pending};
use crate::error::{Error, LoginError, Refusal, RequestSummary};
use crate::liveness::Reading;
use crate::memory::Charge;
use crate::reservation::ResponseBudget;
use crate::service::{Outcome, Reply, Request, Response, Service};
use crate::session::Login;

/// The maximum number of frames in one login. Clients need at most five.
const FRAMES_MAX: u32 = 16;

/// The memory for serving ApiVersions to a client that has not authenticated.
const VERSIONS_MEMORY: ByteCount = ByteCount::mib(8);

/// The minimum time between two re-authentications.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The time limit for a re-authentication, from the end of the earlier requests.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the connection can serve requests after a login that had no error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginEnd {
    Authenticated,
    /// The client closed the connection, or the server is draining.
    Abandoned,
}

/// Authenticates a new connection.
pub(crate) async fn authenticate<S: Service>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
) -> Result<LoginEnd, Error> {
    let mut dialog = Dialog::new(connection, reader)?;
    unless_draining(connection, async {
        let handshake = dialog.negotiate().await?;
        dialog.run(&handshake).await
    })
    .await
}

/// Handles a SASL request on a connection that has authenticated or does not need to.
pub(crate) async fn renew<S: Service>(
    connection: &Connection<S>,
    reader: &mut FrameReader,
    frame: Bytes,
) -> Result<LoginEnd, Error> {
    let message = Frame::parse(connection, &frame)?;
    let now = runtime::now();
    let is_allowed = connection.session.login().is_some_and(|login| {
        let is_due = |renewed: Monotonic| now.since(renewed) >= RENEWAL_INTERVAL_MIN;
        connection.session.expires().is_some() && login.renewed.is_none_or(is_due)
    });
    if message.header.key != ApiKey::SaslHandshake || !is_allowed {
        refuse(connection, &message).await?;
        return Ok(LoginEnd::Authenticated);
    }
    let mut dialog = Dialog::new(connection, reader)?;
    unless_draining(connection, async {
        connection.window.wait_until_below(1).await;
        let renewal = runtime::timeout(RENEWAL_TIMEOUT, dialog.run(&message)).await;
        renewal.unwrap_or_else(|_| Err(LoginError::RenewalTimedOut.into()))
    })
    .await
}

async fn unless_draining<S>(
    connection: &Connection<S>,
    login: impl Future<Output = Result<(), Error>>,
) -> Result<LoginEnd, Error> {
    connection.liveness.reading.set(Reading::Serving);
    match runtime::race(connection.liveness.draining(), pin!(login)).await {
        Either::Left(()) | Either::Right(Err(Error::Login(LoginError::Closed))) => {
            Ok(LoginEnd::Abandoned)
        }
        Either::Right(result) => result.map(|()| LoginEnd::Authenticated),
    }
}

/// Responds to a SASL request that the connection does not expect. As in Kafka, it stays open.
async fn refuse<S>(connection: &Connection<S>, frame: &Frame) -> Result<(), Error> {
    if connection.session.has_expired() {
        return Err(LoginError::Expired.into());
    }
    let code = ErrorCode::IllegalSaslState;
    let response = if frame.header.key == ApiKey::SaslHandshake {
        frame.decode::<sasl_handshake::Request>()?;
        handshake_response(frame, code, Vec::new())
    } else {
        frame.decode::<sasl_authenticate::Request>()?;
        let text = "SaslAuthenticate request received after successful authentication";
        failure_response(frame, code, text.to_owned())
    };
    queue(connection, frame, Reply::Now(response)).await;
    Ok(())
}

/// One login in progress.
struct Dialog<'a, S> {
    connection: &'a Connection<S>,
    reader: &'a mut FrameReader,
    authenticator: &'a dyn Authenticator,
    policy: &'a LoginPolicy,
    /// The session that is being renewed, if any.
    earlier: Option<Login>,
    frames: u32,
    /// The size of all frames so far. Parts of each may be kept until the login ends.
    size: ByteCount,
    /// The request memory of the latest frame of a re-authentication.
    charge: Option<Charge>,
    /// Whether the mechanism's messages have no Kafka header.
    is_bare: bool,
}

impl<'a, S: Service> Dialog<'a, S> {
    fn new(connection: &'a Connection<S>, reader: &'a mut FrameReader) -> Result<Self, Error> {
        let authenticator = connection.shared.service.authenticator();
        let authenticator = authenticator.ok_or(LoginError::Failed)?;
        let policy = authenticator.policy(&connection.session);
        Ok(Self {
            connection,
            reader,
            authenticator,
            policy: policy.ok_or(LoginError::Failed)?,
            earlier: connection.session.login(),
            frames: 0,
            size: ByteCount::ZERO,
            charge: None,
            is_bare: false,
        })
    }

    /// Serves ApiVersions until the handshake arrives, and returns that.
    async fn negotiate(&mut self) -> Result<Frame, Error> {
        let connection = self.connection;
        loop {
            let bytes = self.read().await?;
            let frame = match Frame::parse(connection, &bytes) {
                Err(Error::Header {
                    cause:
                        HeaderError::UnknownVersion {
                            key: ApiKey::ApiVersions,
                            correlation_id,
                            ..
                        },
                    ..
                }) => {
                    let frame = Frame::headless(ApiKey::ApiVersions, correlation_id, bytes);
                    queue(connection, &frame, Reply::Now(unsupported_version())).await;
                    continue;
                }
                parsed => parsed?,
            };
            match frame.header.key {
                ApiKey::SaslHandshake => return Ok(frame),
                ApiKey::ApiVersions => {}
                _ => return Err(LoginError::Unexpected(frame.summary()).into()),
            }
            let request = Request {
                key: frame.header.key,
                version: frame.header.version,
                client_id: connection.session.client_id(),
                body: frame.body.clone(),
                received: frame.received,
                is_only_in_flight: connection.window.in_flight() == 0,
                budget: ResponseBudget::of(VERSIONS_MEMORY),
                admitted: None,
            };
            let service = &connection.shared.service;
            match Box::pin(service.call(&connection.session, request)).await {
                Reply::Close(refusal) => return Err(frame.refused(refusal)),
                reply => queue(connection, &frame, reply).await,
            }
        }
    }

    /// Runs the handshake and the mechanism's exchange.
    async fn run(&mut self, handshake: &Frame) -> Result<(), Error> {
        let mut exchange = ServerExchange::new(self.select(handshake).await?);
        let (mechanism, session) = (exchange.mechanism(), &*self.connection.session);
        loop {
            let (frame, token) = self.read_token().await?;
            if self.earlier.is_some_and(|it| it.mechanism != mechanism) {
                let text = "Cannot change the SASL mechanism during re-authentication";
                self.penalize(mechanism.name(), None, &text).await?;
                return self.fail(&frame, text.to_owned()).await;
            }
            match self
                .authenticator
                .step(session, &mut exchange, &token)
                .await
            {
                Step::Challenge(challenge) => self.send_token(&frame, challenge, None).await,
                Step::Accepted(identity, last) => {
                    let lifetime = self.accept(&frame, mechanism, &identity, handshake).await?;
                    self.send_token(&frame, last, lifetime).await;
                    return Ok(());
                }
                Step::Rejected(rejection) if rejection.reason == Reason::NoKeySet => {
                    // Clients give up after an error code, but retry after a closed connection.
                    (self.authenticator).report(session, mechanism.name(), None, &rejection.reason);
                    return Err(LoginError::Failed.into());
                }
                Step::Rejected(rejection) => {
                    let (user, reason) = (rejection.user.as_deref(), rejection.reason);
                    self.penalize(mechanism.name(), user, &reason).await?;
                    let mut frame = frame;
                    if let Some(challenge) = exchange.failure_challenge() {
                        self.send_token(&frame, challenge.to_vec(), None).await;
                        // Some clients take the challenge for a success and send a request.
                        (frame, _) = (self.read_token().await).or(Err(LoginError::Failed))?;
                    }
                    return self.fail(&frame, exchange.failure_message()).await;
                }
            }
        }
    }

    /// Responds to the handshake, and returns its mechanism if that is enabled.
    async fn select(&mut self, handshake: &Frame) -> Result<Mechanism, Error> {
        let name = handshake.decode::<sasl_handshake::Request>()?.mechanism;
        self.is_bare = handshake.header.version == 0;
        let enabled = &self.policy.mechanisms;
        let mechanism = Mechanism::from_name(&name).filter(|it| enabled.contains_key(it));
        let mut code = ErrorCode::None;
        if mechanism.is_none() {
            let reason = "the listener has not enabled the mechanism";
            (self.authenticator).report(&self.connection.session, &name, None, &reason);
            runtime::sleep(self.policy.failure_delay).await;
            code = ErrorCode::UnsupportedSaslMechanism;
        }
        let names = enabled.keys().map(|it| it.name().to_owned()).collect();
        let response = handshake_response(handshake, code, names);
        queue(self.connection, handshake, Reply::Now(response)).await;
        Ok(mechanism.ok_or(LoginError::Failed)?)
    }

    /// Starts the session, and returns its lifetime.
    async fn accept(
        &self,
        frame: &Frame,
        mechanism: Mechanism,
        identity: &Identity,
        handshake: &Frame,
    ) -> Result<Option<Duration>, Error> {
        let (session, verified) = (&self.connection.session, runtime::now());
        let principal = Principal::user(&identity.user);
        if self.earlier.is_none() {
            self.await_turn(Some(&identity.user), false).await?;
        } else if *session.principal() != principal {
            let text = "Cannot change principals during re-authentication";
            self.penalize(mechanism.name(), Some(&identity.user), &text)
                .await?;
            self.fail(frame, text.to_owned()).await?;
        }
        let now = runtime::now();
        let limit = self.policy.mechanisms.get(&mechanism).copied().flatten();
        let token_end = identity.lifetime.map(|it| verified.after(it));
        let ends = [limit.map(|it| now.after(it)), token_end];
        let expires = ends.into_iter().flatten().min();
        session.set_principal(principal);
        let renewed = self.earlier.map(|_| handshake.received);
        let login = Login { mechanism, renewed };
        session.set_login(login, identity.basis.clone(), expires);
        // The credential may have been withdrawn while the result was held back.
        self.connection.review()?;
        self.authenticator.report_success(session, mechanism.name());
        if let Some(ticket) = &self.connection.ticket {
            ticket.finish();
        }
        Ok(expires.map(|end| end.since(now)))
    }

    /// Reports and counts a failure, and waits until the client may learn of it.
    async fn penalize(
        &self,
        mechanism: &str,
        user: Option<&str>,
        reason: &dyn std::fmt::Display,
    ) -> Result<(), Error> {
        (self.authenticator).report(&self.connection.session, mechanism, user, reason);
        self.await_turn(user, true).await?;
        runtime::sleep(self.policy.failure_delay).await;
        Ok(())
    }

    async fn await_turn(&self, user: Option<&str>, is_failure: bool) -> Result<(), Error> {
        let session = &self.connection.session;
        let wait = self.authenticator.count(session, user, is_failure).await;
        runtime::sleep(wait.ok_or(LoginError::TooManyAttempts)?).await;
        Ok(())
    }

    /// Tells the client that it was rejected, if the protocol has a way, and always fails.
    async fn fail(&self, frame: &Frame, text: String) -> Result<(), Error> {
        if !self.is_bare {
            let response = failure_response(frame, ErrorCode::SaslAuthenticationFailed, text);
            queue(self.connection, frame, Reply::Now(response)).await;
        }
        Err(LoginError::Failed.into())
    }

    async fn send_token(&self, frame: &Frame, token: Vec<u8>, lifetime: Option<Duration>) {
        let response = if self.is_bare {
            Response::bare(token.into())
        } else {
            // A lifetime of 0 would mean that the session never ends.
            let millis = |it: Duration| i64::try_from(it.as_millis()).unwrap_or(i64::MAX).max(1);
            let body = sasl_authenticate::Response {
                auth_bytes: token.into(),
                session_lifetime_ms: lifetime.map_or(0, millis),
                error_code: 0,
                error_message: Some(String::new()),
            };
            encode(&body, frame, ErrorCode::None)
        };
        queue(self.connection, frame, Reply::Now(response)).await;
    }

    /// Reads the mechanism's next message.
    async fn read_token(&mut self) -> Result<(Frame, Bytes), Error> {
        let bytes = self.read().await?;
        if self.is_bare {
            let key = ApiKey::SaslAuthenticate;
            let metrics = &self.connection.shared.metrics;
            metrics.borrow_mut().read(key, ByteCount::of(&bytes));
            return Ok((Frame::headless(key, 0, Bytes::new()), bytes));
        }
        let frame = Frame::parse(self.connection, &bytes)?;
        if frame.header.key != ApiKey::SaslAuthenticate {
            return Err(LoginError::Unexpected(frame.summary()).into());
        }
        let token = frame.decode::<sasl_authenticate::Request>()?.auth_bytes;
        Ok((frame, token))
    }

    /// Reads a frame. Before the first login, its memory comes from the pool for unauthenticated
    /// connections, so that they cannot hold up requests.
    async fn read(&mut self) -> Result<Bytes, Error> {
        self.frames += 1;
        if self.frames > FRAMES_MAX {
            return Err(LoginError::TooManyFrames.into());
        }
        let announced = self.reader.announced_size(self.policy.frame_max).await;
        let size = announced.map_err(Error::of_frame)?;
        let size = size.ok_or(LoginError::Closed)?;
        self.size = ByteCount(self.size.0 + size.0);
        self.charge = None;
        match (&self.connection.ticket, self.earlier) {
            (Some(ticket), None) => ticket.charge(self.size),
            _ => self.charge = Some(self.connection.shared.budget.charge_frame(size, None).await),
        }
        let frame = self.reader.frame(self.policy.frame_max).await;
        Ok(frame.map_err(Error::of_frame)?.ok_or(LoginError::Closed)?)
    }
}

/// A request whose body has not been decoded.
struct Frame {
    header: RequestHeader,
    header_size: usize,
    body: Bytes,
    received: Monotonic,
}

impl Frame {
    fn parse<S>(connection: &Connection<S>, frame: &Bytes) -> Result<Self, Error> {
        let (header, body) = RequestHeader::parse(frame).map_err(|cause| Error::Header {
            request: RequestSummary::of(frame),
            cause,
        })?;
        (connection.session).note_request(header.client_id.as_deref());
        let mut metrics = connection.shared.metrics.borrow_mut();
        metrics.read(header.key, ByteCount::of(frame));
        Ok(Self {
            header,
            header_size: frame.len() - body.len(),
            body,
            received: runtime::now(),
        })
    }

    /// Stands in for a frame that has no usable header. Its response has version 0.
    fn headless(key: ApiKey, correlation_id: i32, body: Bytes) -> Self {
        let header = RequestHeader {
            key,
            version: 0,
            correlation_id,
            client_id: None,
        };
        Self {
            header,
            header_size: 0,
            body,
            received: runtime::now(),
        }
    }

    fn decode<C: Call>(&self) -> Result<C, Error> {
        let decoded = C::decode(&self.body, self.header.version);
        decoded.map_err(|malformed| self.refused(Refusal::Malformed(malformed)))
    }

    fn refused(&self, refusal: Refusal) -> Error {
        Error::Refused {
            request: self.summary(),
            refusal: refusal.offset_by_header(self.header_size),
        }
    }

    fn summary(&self) -> RequestSummary {
        RequestSummary {
            key: self.header.key.wire(),
            version: self.header.version,
            correlation_id: self.header.correlation_id,
        }
    }
}

/// Queues the reply to a frame, once the window has room.
async fn queue<S>(connection: &Connection<S>, frame: &Frame, reply: Reply) {
    connection.window.wait_for_slot().await;
    connection.window.push(Pending {
        api: frame.header.key.api(),
        version: frame.header.version,
        correlation_id: frame.header.correlation_id,
        header_size: frame.header_size,
        received: frame.received,
        timing: connection.login_timing(),
        reply,
        charge: connection.shared.budget.open(Account::ControlResponses),
        queued_charge: None,
    });
}

/// Returns the response to an ApiVersions request of an unsupported version, so that the client can
/// retry with a lower one.
///
/// As specified in KIP-511, it is version 0 with error 35, and lists only the supported versions of
/// ApiVersions.
pub(crate) fn unsupported_version() -> Response {
    let body = api_versions::Response::unsupported_version().encode(0);
    let body = body.expect("version 0 can encode every field that is set");
    Response::from(body).with_outcome(Outcome::Failed(ErrorCode::UnsupportedVersion.code()))
}

fn handshake_response(frame: &Frame, code: ErrorCode, mechanisms: Vec<String>) -> Response {
    let body = sasl_handshake::Response {
        error_code: code.code(),
        mechanisms,
    };
    encode(&body, frame, code)
}

fn failure_response(frame: &Frame, code: ErrorCode, text: String) -> Response {
    let body = sasl_authenticate::Response {
        error_code: code.code(),
        error_message: Some(text),
        ..Default::default()
    };
    encode(&body, frame, code)
}

fn encode(body: &impl Message, frame: &Frame, code: ErrorCode) -> Response {
    let body = body.encode(frame.header.version);
    let response = Response::from(body.expect("every version can encode these fields"));
    match code {
        ErrorCode::None => response,
        _ => response.with_outcome(Outcome::Failed(code.code())),
    }
}
