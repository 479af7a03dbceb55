//! A member's connection: one request of the group on its way.

use wire::Call;
use wire::api::ApiKey;
use wire::messages::{heartbeat, join_group, leave_group, sync_group};

use crate::connection::{Connection, Outgoing};
use crate::error::Error;

use super::group::{Answer, Request};

/// A member's connection, which has at most one request in flight.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) connection: Connection,
    /// The API of the request in flight.
    asked: Option<ApiKey>,
    correlation_id: i32,
}

impl Caller {
    /// Wraps a connection that has no request in flight.
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            asked: None,
            correlation_id: 0,
        }
    }

    /// Sends a request. The previous response must have been received.
    pub(crate) fn send(&mut self, request: &Request) -> Result<(), Error> {
        match request {
            Request::Join(request) => self.ask(request),
            Request::Sync(request) => self.ask(request),
            Request::Heartbeat(request) => self.ask(request),
            Request::Leave(request) => self.ask(request),
        }
    }

    /// Reads the response, blocking until it is complete.
    ///
    /// Fails with [`Error::Disconnected`] if no request is in flight, because the socket can then
    /// only be readable at EOF.
    pub(crate) fn take(&mut self) -> Result<Answer, Error> {
        match self.asked.take() {
            Some(ApiKey::JoinGroup) => self.answer::<join_group::Request>().map(Answer::Join),
            Some(ApiKey::SyncGroup) => self.answer::<sync_group::Request>().map(Answer::Sync),
            Some(ApiKey::LeaveGroup) => self.answer::<leave_group::Request>().map(Answer::Leave),
            Some(_) => self.answer::<heartbeat::Request>().map(Answer::Heartbeat),
            None => Err(Error::Disconnected),
        }
    }

    fn ask<C: Call>(&mut self, request: &C) -> Result<(), Error> {
        self.asked = Some(C::KEY);
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let version = self.connection.version(C::KEY)?;
        let mut outgoing = Outgoing::of(request, version)?;
        outgoing.send(&mut self.connection.outgoing, self.correlation_id)
    }

    fn answer<C: Call>(&mut self) -> Result<C::Response, Error> {
        let version = self.connection.version(C::KEY)?;
        let incoming = &mut self.connection.incoming;
        incoming.answer::<C, _>(version, self.correlation_id, Ok)
    }
}
