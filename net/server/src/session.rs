//! Per-connection client state.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use runtime::Stopwatch;
use sasl::{Basis, Mechanism};
use types::{ClientId, Monotonic, Principal, ShardId};

use crate::endpoint::Endpoint;
use crate::error::LoginError;
use crate::first_batches::FirstBatches;
use crate::handshake::ClientCertificate;
use crate::rejected_batches::RejectedBatches;
use crate::usage::Usage;

/// The client's software name and version, from ApiVersions v3 and later (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSoftware {
    /// For example, `apache-kafka-java`.
    pub name: String,
    /// For example, `4.3.0`.
    pub version: String,
}

/// The client state of one connection. All of the connection's requests share it, and it moves with
/// the connection to another shard.
#[derive(Clone, Debug)]
pub struct Session {
    peer: SocketAddr,
    local: SocketAddr,
    opened: Monotonic,
    endpoint: Option<Arc<Endpoint>>,
    is_forwarded: bool,
    principal: RefCell<Principal>,
    login: Cell<Option<Login>>,
    basis: RefCell<Basis>,
    certificate: RefCell<Option<Box<ClientCertificate>>>,
    /// The end of the session, which a revocation moves into the past.
    expires: Cell<Option<Monotonic>>,
    revocation: Cell<Option<LoginError>>,
    client_id: RefCell<ClientId>,
    client_id_raw: RefCell<String>,
    software: RefCell<Option<ClientSoftware>>,
    usage: RefCell<Usage>,
    is_closed_by_client: Cell<bool>,
    omits_acks: Cell<bool>,
    muted_until: Cell<Monotonic>,
    held_until: Cell<Monotonic>,
    remote_streak: Cell<Option<RemoteStreak>>,
    has_affinity: Cell<bool>,
    moves_to: Cell<Option<ShardId>>,
    moves: Cell<u32>,
    is_closing: Cell<bool>,
    reports_end: Cell<bool>,
    rejected_batches: RefCell<RejectedBatches>,
    first_batches: RefCell<FirstBatches>,
    stopwatch: Stopwatch,
}

/// The result of a SASL authentication.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Login {
    pub(crate) mechanism: Mechanism,
    /// The start of the latest re-authentication.
    pub(crate) renewed: Option<Monotonic>,
}

/// Consecutive requests that were served entirely by the same remote shard.
#[derive(Clone, Copy, Debug)]
struct RemoteStreak {
    to: ShardId,
    requests: u32,
}

impl Session {
    /// Creates the session for a new connection.
    pub fn new(peer: SocketAddr, local: SocketAddr, opened: Monotonic) -> Self {
        Self {
            peer,
            local,
            opened,
            endpoint: None,
            is_forwarded: false,
            principal: RefCell::default(),
            login: Cell::new(None),
            basis: RefCell::new(Basis::Fixed),
            certificate: RefCell::new(None),
            expires: Cell::new(None),
            revocation: Cell::new(None),
            client_id: RefCell::new(ClientId::sanitised("")),
            client_id_raw: RefCell::new(String::new()),
            software: RefCell::new(None),
            usage: RefCell::new(Usage::of_new_connection()),
            is_closed_by_client: Cell::new(false),
            omits_acks: Cell::new(false),
            muted_until: Cell::new(Monotonic::ZERO),
            held_until: Cell::new(Monotonic::ZERO),
            remote_streak: Cell::new(None),
            has_affinity: Cell::new(false),
            moves_to: Cell::new(None),
            moves: Cell::new(0),
            is_closing: Cell::new(false),
            reports_end: Cell::new(false),
            rejected_batches: RefCell::default(),
            first_batches: RefCell::default(),
            stopwatch: Stopwatch::default(),
        }
    }

    /// Records the listener that accepted the connection.
    #[must_use]
    pub fn on(self, endpoint: Arc<Endpoint>) -> Self {
        let endpoint = Some(endpoint);
        Self { endpoint, ..self }
    }

    /// Marks this as the session of a single request that did not arrive on its client's connection.
    #[must_use]
    pub fn forwarded(mut self, principal: Principal, client_id: &str) -> Self {
        self.is_forwarded = true;
        self.set_principal(principal);
        self.note_request(Some(client_id));
        self
    }

    /// Returns whether the session was [forwarded](Self::forwarded), and so knows nothing of its
    /// client's earlier requests.
    pub fn is_forwarded(&self) -> bool {
        self.is_forwarded
    }

    /// Returns the listener that accepted the connection, or else the default one.
    pub fn endpoint(&self) -> &Endpoint {
        static DEFAULT: Endpoint = Endpoint {
            index: 0,
            name: String::new(),
            tls: None,
            needs_login: false,
            proxies: Vec::new(),
        };
        self.endpoint.as_deref().unwrap_or(&DEFAULT)
    }

    /// Returns the stopwatch of the writing half, which runs each [`crate::Reply::Later`].
    pub fn stopwatch(&self) -> &Stopwatch {
        &self.stopwatch
    }

    /// Returns the client's address.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the address that the client connected to.
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Returns the time at which the connection was opened.
    pub fn opened(&self) -> Monotonic {
        self.opened
    }

    /// Returns whether the client has closed or reset the connection. Only a
    /// [`crate::Reply::Later`] can see this, because nothing is read during a call.
    pub fn is_closed_by_client(&self) -> bool {
        self.is_closed_by_client.get()
    }

    pub(crate) fn note_closed_by_client(&self) {
        self.is_closed_by_client.set(true);
    }

    /// Returns whether a Produce request with `acks=0` has arrived under a quota.
    pub(crate) fn omits_acks(&self) -> bool {
        self.omits_acks.get()
    }

    pub(crate) fn note_omitted_acks(&self) {
        self.omits_acks.set(true);
    }

    /// Returns the user that the connection acts as. Do not hold the borrow across an `await`.
    pub fn principal(&self) -> Ref<'_, Principal> {
        self.principal.borrow()
    }

    /// Records the result of a successful authentication.
    pub fn set_principal(&self, principal: Principal) {
        *self.principal.borrow_mut() = principal;
    }

    pub(crate) fn login(&self) -> Option<Login> {
        self.login.get()
    }

    pub(crate) fn set_login(&self, login: Login, basis: Basis, expires: Option<Monotonic>) {
        self.login.set(Some(login));
        self.basis.replace(basis);
        if self.revocation().is_none() {
            self.expires.set(expires);
        }
    }

    /// Returns the credential of the SASL login. Do not hold the borrow across an `await`.
    pub fn basis(&self) -> Ref<'_, Basis> {
        self.basis.borrow()
    }

    pub(crate) fn set_certificate(&self, certificate: ClientCertificate) {
        self.certificate.replace(Some(Box::new(certificate)));
    }

    /// Returns whether the client has presented a certificate that no longer counts.
    pub(crate) fn has_lost_trust(&self) -> bool {
        let certificate = self.certificate.borrow();
        let both = certificate.as_ref().zip(self.endpoint().tls.as_ref());
        both.is_some_and(|(certificate, tls)| !certificate.is_trusted_by(&**tls))
    }

    /// Ends the session for good.
    pub(crate) fn revoke(&self, reason: LoginError) {
        self.revocation.set(Some(reason));
        self.expires.set(Some(Monotonic::ZERO));
    }

    pub(crate) fn revocation(&self) -> Option<LoginError> {
        self.revocation.get()
    }

    /// Returns the end of the session, if it has one.
    pub fn expires(&self) -> Option<Monotonic> {
        self.expires.get()
    }

    /// Returns whether the client must authenticate again. Only a session with an end reads the
    /// clock.
    pub fn has_expired(&self) -> bool {
        self.expires().is_some_and(|end| runtime::now() >= end)
    }

    /// Returns the number of requests read, including the current one.
    pub fn requests(&self) -> u64 {
        self.usage.borrow().total.requests
    }

    pub(crate) fn usage(&self) -> RefMut<'_, Usage> {
        self.usage.borrow_mut()
    }

    /// Returns the sanitised client ID of the latest request, which is empty if there was none.
    pub fn client_id(&self) -> ClientId {
        self.client_id.borrow().clone()
    }

    /// Returns the client ID of the latest request exactly as it was sent.
    ///
    /// Do not hold the borrow across an `await`. The client controls the length, so store only a
    /// bounded part of it.
    pub fn client_id_raw(&self) -> Ref<'_, str> {
        Ref::map(self.client_id_raw.borrow(), String::as_str)
    }

    /// Returns the software name and version, if the client has sent them.
    pub fn software(&self) -> Option<ClientSoftware> {
        self.software.borrow().clone()
    }

    /// Stores the software name and version. The caller must have validated them.
    pub fn set_software(&self, software: ClientSoftware) {
        *self.software.borrow_mut() = Some(software);
    }

    /// Do not hold the borrow across an `await`.
    pub fn rejected_batches(&self) -> RefMut<'_, RejectedBatches> {
        self.rejected_batches.borrow_mut()
    }

    pub fn first_batches(&self) -> RefMut<'_, FirstBatches> {
        self.first_batches.borrow_mut()
    }

    /// Closes the connection once the requests that have arrived have their responses.
    pub fn close_after_response(&self) {
        self.is_closing.set(true);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.get()
    }

    /// Asks for a call of [`crate::Service::connection_ended`], on the shard that then has the
    /// connection.
    pub fn report_end(&self) {
        self.reports_end.set(true);
    }

    pub(crate) fn take_reports_end(&self) -> bool {
        self.reports_end.take()
    }

    /// Stops reading requests until `until`. This never shortens an existing mute.
    ///
    /// Requests that were already read still get their responses, so the response with the throttle
    /// time is sent immediately (KIP-219). A partly received request is not read any further, so a
    /// muted connection holds no request memory.
    pub fn mute(&self, until: Monotonic) {
        self.muted_until.update(|earlier| earlier.max(until));
    }

    /// Mutes the connection for a quota's delay, and counts the part that is not muted already.
    pub fn throttle(&self, now: Monotonic, delay: Duration) {
        let until = now.after(delay);
        let added = until.since(self.muted_until.get().clamp(now, until));
        let added = u64::try_from(added.as_micros().div_ceil(1000)).unwrap_or(u64::MAX);
        let total = &mut self.usage().total;
        total.throttled_ms = total.throttled_ms.saturating_add(added);
        self.mute(until);
    }

    /// Records that shard `to` serves this request entirely. Returns the number of consecutive
    /// requests that it has served.
    pub fn note_remote_request(&self, to: ShardId) -> u32 {
        let before = self.remote_streak.get().filter(|streak| streak.to == to);
        let requests = before.map_or(0, |streak| streak.requests).saturating_add(1);
        self.remote_streak.set(Some(RemoteStreak { to, requests }));
        requests
    }

    /// Records that this request does not favour a move, because it involves the connection's own
    /// shard or several shards.
    pub fn note_local_request(&self) {
        self.remote_streak.set(None);
        self.has_affinity.set(true);
    }

    /// Returns whether [`Self::note_local_request`] was ever called, or the connection has moved.
    pub fn has_affinity(&self) -> bool {
        self.has_affinity.get()
    }

    /// Returns the number of times that the connection has moved.
    pub fn moves(&self) -> u32 {
        self.moves.get()
    }

    /// Moves the connection to another shard after the requests already read have completed.
    pub fn move_to(&self, shard: ShardId) {
        self.moves_to.set(Some(shard));
    }

    /// Returns the target of a requested move.
    pub fn moves_to(&self) -> Option<ShardId> {
        self.moves_to.get()
    }

    /// Returns the session to use on the target shard of a move.
    #[must_use]
    pub fn moved(&self) -> Self {
        let moved = self.clone();
        moved.moves.set(self.moves.get().saturating_add(1));
        moved.moves_to.set(None);
        moved.note_local_request();
        moved
    }

    /// Returns the end of the latest mute, or [`Monotonic::ZERO`] if there has been none.
    pub fn muted_until(&self) -> Monotonic {
        self.muted_until.get()
    }

    /// Records that a quota keeps a request waiting, and will look at it again before `until`.
    pub fn note_held(&self, until: Monotonic) {
        self.held_until.set(until);
    }

    /// Returns whether a quota has muted the connection or keeps a request waiting.
    pub(crate) fn is_throttled(&self, now: Monotonic) -> bool {
        self.muted_until.get().max(self.held_until.get()) > now
    }

    /// Counts a request and records its client ID.
    pub(crate) fn note_request(&self, client_id: Option<&str>) {
        self.usage().total.requests += 1;
        self.note_client_id(client_id);
    }

    /// Allocates only if the ID has changed.
    #[inline]
    pub(crate) fn note_client_id(&self, client_id: Option<&str>) {
        let client_id = client_id.unwrap_or_default();
        let mut raw = self.client_id_raw.borrow_mut();
        if raw.as_str() != client_id {
            *self.client_id.borrow_mut() = ClientId::sanitised(client_id);
            client_id.clone_into(&mut raw);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_client_id_is_kept() {
        let address = SocketAddr::from(([127, 0, 0, 1], 9092));
        let session = Session::new(address, address, Monotonic::ZERO);
        assert_eq!(session.client_id().as_str(), "");
        for name in [Some("a"), Some("a"), Some("b\n")] {
            session.note_request(name);
        }
        assert_eq!(session.client_id().as_str(), "b?");
        session.note_request(None);
        assert_eq!(session.client_id().as_str(), "");
        assert_eq!(session.requests(), 4);
    }
}
