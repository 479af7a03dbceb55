//! One client's connection to the broker: the protocol of `client`, the bytes by simulated TCP.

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

/// How long a client waits for an answer before it gives up the connection.
const PATIENCE: Duration = Duration::from_secs(8);

/// Why a connection is of no more use; what was asked may or may not have been done.
#[derive(Debug, thiserror::Error)]
pub(super) enum Lost {
    #[error("the connection failed")]
    Broken(#[from] io::Error),
    #[error("no answer in time")]
    Silent(#[from] Elapsed),
    #[error("an answer that makes no sense: {0}")]
    Nonsense(#[from] client::Error),
    #[error("another broker leads")]
    Elsewhere,
}

/// Versions that clients of the data plane restrict themselves to: topics by id, by name, and the
/// last ones without tagged fields.
pub(super) const DATA_VERSIONS_MAX: &[i16] = &[i16::MAX, i16::MAX, 12, 8];

/// Versions that admins restrict themselves to; from 10 on Metadata tells topic ids.
pub(super) const ADMIN_VERSIONS_MAX: &[i16] = &[i16::MAX, i16::MAX, 11, 10];

/// Versions that simple committers restrict themselves to; from 10 on topics are named by id.
pub(super) const COMMIT_VERSIONS_MAX: &[i16] = &[9, 8, 7, 5, 2];

/// A connection that was greeted.
pub(super) struct Link {
    protocol: Connection,
    reader: FrameReader,
    writer: ChunkWriter,
    /// No request is written in a newer version than this.
    version_max: i16,
    patience: Duration,
}

impl Link {
    /// Dials the broker and greets it; requests are written in versions up to `version_max`.
    ///
    /// Nonsense goes into the history.
    pub(super) async fn dial(context: &ClientContext, version_max: i16) -> Result<Self, Lost> {
        Self::dial_at(context, context.address.get(), version_max).await
    }

    /// Does what [`Self::dial`] does, at another address.
    pub(super) async fn dial_at(
        context: &ClientContext,
        address: SocketAddr,
        version_max: i16,
    ) -> Result<Self, Lost> {
        let dialled = Self::dial_and_greet(address, version_max).await;
        dialled.inspect_err(|lost| tell(context, lost))
    }

    /// Dials until the broker is there.
    pub(super) async fn dial_patiently(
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

    async fn dial_and_greet(address: SocketAddr, version_max: i16) -> Result<Self, Lost> {
        let connection = runtime::timeout(PATIENCE, runtime::connect(address));
        let (reader, writer) = connection.await??.split();
        let mut protocol = Connection::new("sim");
        let greeting = protocol.start_negotiation()?;
        let mut link = Self {
            protocol,
            reader,
            writer,
            version_max,
            patience: PATIENCE,
        };
        link.write(greeting).await?;
        loop {
            let frame = link.read().await?;
            match link.protocol.continue_negotiation(&frame)? {
                Negotiation::Retry(greeting) => link.write(greeting).await?,
                Negotiation::Ready => return Ok(link),
            }
        }
    }

    /// Waits so long for an answer from now on.
    pub(super) fn set_patience(&mut self, patience: Duration) {
        self.patience = patience;
    }

    /// Returns the version that no request is newer than.
    pub(super) fn version_max(&self) -> i16 {
        self.version_max
    }

    /// Asks and waits for the answer.
    pub(super) async fn call<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
    ) -> Result<C::Response, Lost> {
        self.call_at_most(context, request, i16::MAX).await
    }

    /// Asks in a version up to `version_max`, and waits for the answer.
    pub(super) async fn call_at_most<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
        version_max: i16,
    ) -> Result<C::Response, Lost> {
        self.send_at_most(context, request, version_max).await?;
        self.receive::<C>(context).await
    }

    /// Carries a group member's order, and waits for the answer.
    pub(super) async fn carry(
        &mut self,
        context: &ClientContext,
        order: &GroupRequest,
    ) -> Result<ClientResponse, Lost> {
        let version_max = self.version_max.min(order.version_max);
        let carried = async {
            let outgoing = match &order.body {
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
        carried.await.inspect_err(|lost| tell(context, lost))
    }

    /// Asks without waiting.
    pub(super) async fn send<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
    ) -> Result<(), Lost> {
        self.send_at_most(context, request, i16::MAX).await
    }

    async fn send_at_most<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
        version_max: i16,
    ) -> Result<(), Lost> {
        let version_max = self.version_max.min(version_max);
        let sent = async {
            let outgoing = self.protocol.request_at_most(request, version_max)?;
            self.write(outgoing).await
        };
        sent.await.inspect_err(|lost| tell(context, lost))
    }

    /// Asks for something that is not answered.
    pub(super) async fn send_unanswered<C: Call>(
        &mut self,
        context: &ClientContext,
        request: &C,
    ) -> Result<(), Lost> {
        let sent = async {
            let outgoing = self
                .protocol
                .request_without_response(request, self.version_max)?;
            self.write(outgoing).await
        };
        sent.await.inspect_err(|lost| tell(context, lost))
    }

    /// Waits for the answer to the oldest question.
    pub(super) async fn receive<C: Call>(
        &mut self,
        context: &ClientContext,
    ) -> Result<C::Response, Lost> {
        let received = async {
            let frame = self.read().await?;
            Ok(self.protocol.handle_response(&frame)?.decode::<C>()?)
        };
        received.await.inspect_err(|lost| tell(context, lost))
    }

    async fn write(&mut self, outgoing: Outgoing) -> Result<(), Lost> {
        for piece in outgoing.pieces {
            self.writer.queue(Chunk::Memory(piece));
        }
        Ok(runtime::timeout(self.patience, self.writer.flush()).await??)
    }

    async fn read(&mut self) -> Result<Bytes, Lost> {
        let frame = runtime::timeout(self.patience, self.reader.frame(FRAME_SIZE_MAX)).await??;
        let ended = || io::Error::from(io::ErrorKind::UnexpectedEof);
        Ok(frame.ok_or_else(ended)?)
    }
}

/// Notes what no fault explains: whatever happens to a connection, what arrives makes sense.
fn tell(context: &ClientContext, lost: &Lost) {
    match lost {
        Lost::Nonsense(_) => context.unexpected(lost.to_string()),
        Lost::Broken(error) if error.kind() == io::ErrorKind::InvalidData => {
            context.unexpected(format!("a frame that cannot be one: {error}"));
        }
        Lost::Broken(_) | Lost::Silent(_) | Lost::Elsewhere => {}
    }
}

/// Does nothing for a while, drawn in milliseconds.
pub(super) async fn pause(rng: &mut Rng, least_ms: u64, most_ms: u64) {
    runtime::sleep(Duration::from_micros(
        rng.between(least_ms * 1000, most_ms * 1000),
    ))
    .await;
}
