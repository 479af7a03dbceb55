//! Connections being handed to a shard.

use std::net::SocketAddr;

use runtime::{Accepted, ChunkWriter, FrameReader};
use types::ShardId;

use crate::error::Error;
use crate::session::Session;

/// A connection being handed to a shard. It is either new or moving from another shard with its
/// session.
#[derive(Debug)]
pub struct Arrival {
    pub(crate) accepted: Accepted,
    /// `None` for a new connection.
    pub(crate) session: Option<Session>,
}

impl Arrival {
    /// Wraps a newly accepted connection. The result is boxed to keep the serving task small.
    pub fn new(accepted: Accepted) -> Box<Self> {
        Box::new(Self {
            accepted,
            session: None,
        })
    }

    pub fn peer_addr(&self) -> SocketAddr {
        self.accepted.peer_addr()
    }

    /// Detaches a connection from its shard. Every request read so far must have been completed.
    pub(crate) async fn departing(
        session: &Session,
        reader: FrameReader,
        writer: ChunkWriter,
    ) -> Result<Self, Error> {
        Ok(Self {
            accepted: Accepted::reunite(reader, writer).await?,
            session: Some(session.moved()),
        })
    }
}

const _: () = {
    const fn sendable<T: Send>() {}
    sendable::<Arrival>();
};

/// The reason a shard stopped serving a connection.
#[derive(Debug)]
pub enum Served {
    /// The connection was closed.
    Ended,
    /// The connection must be handed to another shard.
    Moves { to: ShardId, arrival: Box<Arrival> },
}
