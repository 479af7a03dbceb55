//! A client connection that runs the protocol of the `client` crate over simulated TCP.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use client::connection::{ClientResponse, Connection, Negotiation, Outgoing};
use client::group::{GroupRequest, RequestBody};
use runtime::{Chunk, ChunkWriter, Elapsed, FrameReader};
use types::limits::FRAME_SIZE_MAX;
use wire::Call;

use super::context::ClientContext;
use crate::rng::Rng;

/// The default time after which a client gives up on a response and drops the connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The reason why a connection must be dropped. Pending requests may or may not have been executed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("the connection failed")]
    Io(#[from] io::Error),
    #[error("the request timed out")]
    TimedOut(#[from] Elapsed),
    #[error("an invalid response: {0}")]
    Protocol(#[from] client::Error),
    #[error("another broker is the leader or coordinator")]
    WrongBroker,
}

/// The API version limits of producers and consumers: topics by ID, topics by name, and the last
/// versions without tagged fields.
pub(crate) const DATA_VERSIONS_MAX: &[i16] = &[i16::MAX, i16::MAX, 12, 8];

/// The API version limits of admin clients. Metadata returns topic IDs from version 10 on.
pub(crate) const ADMIN_VERSIONS_MAX: &[i16] = &[i16::MAX, i16::MAX, 11, 10];

/// The API version limits of simple committers. From version 10 on, topics are identified by ID.
pub(crate) const COMMIT_VERSIONS_MAX: &[i16] = &[9, 8, 7, 5, 2];

/// A connection whose API versions have been negotiated.
pub(crate) struct Link {
    protocol: Connection,
    reader: FrameReader,
    writer: ChunkWriter,
    /// The highest API version to use for any request.
    version_max: i16,
    request_timeout: Duration,
}

impl Link {
    /// Connects to the broker and negotiates API versions, up to `version_max`.
    ///
    /// Like the other methods, it records protocol errors in the history.
    pub(crate) async fn dial(context: &ClientContext, version_max: i16) -> Result<Self, LinkError> {
        Self::dial_at(context, context.address.get(), version_max).await
    }

    /// Like [`Self::dial`], for a specific address.
    pub(crate) async fn dial_at(
        context: &ClientContext,
        address: SocketAddr,
        version_max: i16,
    ) -> Result<Self, LinkError> {
        let dialled = Self::dial_and_negotiate(address, version_max).await;
        dialled.inspect_err(|error| report(context, error))
    }

    /// Retries [`Self::dial`] until it succeeds.
    pub(crate) async fn dial_until_connected(
        context: &ClientContext,
        rng: &mut Rng,
        version_max: i16,
    ) -> Self {
        loop {
            if let Ok(link) = Self::dial(context, version_max).await {
                return link;
            }
            pause(rng, 5, 40).await;
        }
    }

    async fn dial_and_negotiate(address: SocketAddr, version_max: i16) -> Result<Self, LinkError> {
        let connection = runtime::timeout(REQUEST_TIMEOUT, runtime::connect(address));
        let (reader, writer) = connection.await??.split();
        let mut protocol = Connection::new("sim");
        let negotiation = protocol.start_negotiation()?;
        let mut link = Self {
            protocol,
            reader,
            writer,
            version_max,
            request_timeout: REQUEST_TIMEOUT,
        };
        link.write(negotiation).await?;
        loop {
            let frame = link.read().await?;
            match link.protocol.continue_negotiation(&frame)? {
                Negotiation::Retry(negotiation) => link.write(negotiation).await?,
                Negotiation::Ready => return Ok(link),
            }
        }
    }

    pub(crate) fn set_request_timeout(&mut self, request_timeout: Duration) {
        self.request_timeout = request_timeout;
    }

    /// Takes the connection apart, for a client that reads while it writes.
    pub(crate) fn into_parts(self) -> (Connection, FrameReader, ChunkWriter) {
        (self.protocol, self.reader, self.writer)
    }

    pub(crate) fn version_max(&self) -> i16 {
        self.version_max
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn call<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
    ) -> Result<C::Response, LinkError> {
        self.call_at_most(context, request, i16::MAX).await
    }

    /// Like [`Self::call`], with an API version no higher than `version_max`.
    pub(crate) async fn call_at_most<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
        version_max: i16,
    ) -> Result<C::Response, LinkError> {
        self.send_at_most(context, request, version_max).await?;
        self.receive::<C>(context).await
    }

    /// Sends a group member's request and waits for its response.
    pub(crate) async fn call_group(
        &mut self,
        context: &ClientContext,
        request: &GroupRequest,
    ) -> Result<ClientResponse, LinkError> {
        let version_max = self.version_max.min(request.version_max);
        let exchange = async {
            let outgoing = match &request.body {
                RequestBody::FindCoordinator(it) => self.protocol.request_at_most(it, version_max),
                RequestBody::JoinGroup(it) => self.protocol.request_at_most(it, version_max),
                RequestBody::SyncGroup(it) => self.protocol.request_at_most(it, version_max),
                RequestBody::OffsetFetch(it) => self.protocol.request_at_most(it, version_max),
                RequestBody::OffsetCommit(it) => self.protocol.request_at_most(it, version_max),
                RequestBody::Heartbeat(it) => self.protocol.request_at_most(it, version_max),
                RequestBody::LeaveGroup(it) => self.protocol.request_at_most(it, version_max),
            };
            self.write(outgoing?).await?;
            let frame = self.read().await?;
            Ok(self.protocol.handle_response(&frame)?)
        };
        exchange.await.inspect_err(|error| report(context, error))
    }

    /// Lets a caller encode a request for [`Self::exchange`].
    pub(crate) fn encode(
        &mut self,
        context: &ClientContext,
        encode: impl FnOnce(&mut Connection) -> Result<Outgoing, client::Error>,
    ) -> Result<Outgoing, LinkError> {
        let encoded = encode(&mut self.protocol).map_err(LinkError::from);
        encoded.inspect_err(|error| report(context, error))
    }

    /// Sends an encoded request and waits for its response.
    pub(crate) async fn exchange(
        &mut self,
        context: &ClientContext,
        outgoing: Outgoing,
    ) -> Result<ClientResponse, LinkError> {
        let exchange = async {
            self.write(outgoing).await?;
            let frame = self.read().await?;
            Ok(self.protocol.handle_response(&frame)?)
        };
        exchange.await.inspect_err(|error| report(context, error))
    }

    /// Sends a request without waiting for its response.
    pub(crate) async fn send<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
    ) -> Result<(), LinkError> {
        self.send_at_most(context, request, i16::MAX).await
    }

    /// Like [`Self::send`], with an API version no higher than `version_max`.
    pub(crate) async fn send_at_most<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
        version_max: i16,
    ) -> Result<(), LinkError> {
        let version_max = self.version_max.min(version_max);
        let sent = async {
            let outgoing = self.protocol.request_at_most(request, version_max)?;
            self.write(outgoing).await
        };
        sent.await.inspect_err(|error| report(context, error))
    }

    /// Sends a request that has no response, such as a Produce with `acks=0`.
    pub(crate) async fn send_without_response<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
    ) -> Result<(), LinkError> {
        let sent = async {
            let outgoing = self
                .protocol
                .request_without_response(request, self.version_max)?;
            self.write(outgoing).await
        };
        sent.await.inspect_err(|error| report(context, error))
    }

    /// Waits for the response to the oldest request in flight.
    pub(crate) async fn receive<C: Call>(
        &mut self,
        context: &ClientContext,
    ) -> Result<C::Response, LinkError> {
        let received = async {
            let frame = self.read().await?;
            Ok(self.protocol.handle_response(&frame)?.decode::<C>()?)
        };
        received.await.inspect_err(|error| report(context, error))
    }

    /// Sends a request in pieces of `size` bytes, with a pause after each.
    pub(crate) async fn send_slowly<C: Call>(
        &mut self,
        request: &C,
        size: usize,
        pause: Duration,
    ) -> Result<(), LinkError> {
        let outgoing = self.protocol.request_at_most(request, self.version_max)?;
        for piece in outgoing.pieces.concat().chunks(size) {
            self.writer
                .queue(Chunk::Memory(Bytes::copy_from_slice(piece)));
            self.writer.flush().await?;
            runtime::sleep(pause).await;
        }
        Ok(())
    }

    /// Reads whatever arrives, with a pause after each read, until the connection ends.
    pub(crate) async fn discard_slowly(mut self, pause: Duration) {
        while let Ok(Some(_)) = self.reader.bytes().await {
            runtime::sleep(pause).await;
        }
    }

    async fn write(&mut self, outgoing: Outgoing) -> Result<(), LinkError> {
        for piece in outgoing.pieces {
            self.writer.queue(Chunk::Memory(piece));
        }
        Ok(runtime::timeout(self.request_timeout, self.writer.flush()).await??)
    }

    async fn read(&mut self) -> Result<Bytes, LinkError> {
        let frame =
            runtime::timeout(self.request_timeout, self.reader.frame(FRAME_SIZE_MAX)).await??;
        let ended = || io::Error::from(io::ErrorKind::UnexpectedEof);
        Ok(frame.ok_or_else(ended)?)
    }
}

/// Records malformed frames and responses as unexpected. Faults can break a connection, but never
/// corrupt its data.
fn report(context: &ClientContext, error: &LinkError) {
    match error {
        LinkError::Protocol(_) => context.unexpected(error.to_string()),
        LinkError::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            context.unexpected(format!("an invalid frame: {error}"));
        }
        LinkError::Io(_) | LinkError::TimedOut(_) | LinkError::WrongBroker => {}
    }
}

/// Sleeps for a random time in the given range.
pub(crate) async fn pause(rng: &mut Rng, least_ms: u64, most_ms: u64) {
    runtime::sleep(Duration::from_micros(
        rng.between(least_ms * 1000, most_ms * 1000),
    ))
    .await;
}
