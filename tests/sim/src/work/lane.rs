//! A client connection that encodes its requests before the measurement and decodes the responses
//! after it.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use client::connection::{Connection, Negotiation, Outgoing};
use runtime::{Chunk, ChunkWriter, FrameReader};
use types::limits::FRAME_SIZE_MAX;
use wire::Call;

/// The backoff between attempts to connect to a node that is not listening yet.
const DIAL_AGAIN: Duration = Duration::from_millis(5);

/// The reason why a scenario failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failed {
    #[error("the connection failed")]
    Connection(#[from] io::Error),
    #[error("an answer that makes no sense")]
    Nonsense(#[from] client::Error),
    #[error("the node refuses: error {0}")]
    Refused(i16),
    #[error("{got} answers, {want} requests")]
    Count { got: usize, want: usize },
}

pub(super) struct Lane {
    protocol: Connection,
    reader: FrameReader,
    writer: ChunkWriter,
    prepared: VecDeque<Outgoing>,
    answers: Vec<Bytes>,
}

impl Lane {
    /// Connects as soon as the node is listening, and negotiates API versions.
    pub(super) async fn open(address: SocketAddr) -> Result<Self, Failed> {
        let connection = loop {
            match runtime::connect(address).await {
                Ok(connection) => break connection,
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    runtime::sleep(DIAL_AGAIN).await;
                }
                Err(error) => return Err(error.into()),
            }
        };
        let (reader, writer) = connection.split();
        let mut protocol = Connection::new("work");
        let mut greeting = protocol.start_negotiation()?;
        let mut lane = Self {
            protocol,
            reader,
            writer,
            prepared: VecDeque::new(),
            answers: Vec::new(),
        };
        loop {
            lane.write(greeting).await?;
            let answer = lane.read().await?;
            match lane.protocol.continue_negotiation(&answer)? {
                Negotiation::Retry(next) => greeting = next,
                Negotiation::Ready => return Ok(lane),
            }
        }
    }

    /// Sends a request and waits for its response.
    pub(super) async fn call<C: Call>(&mut self, request: &C) -> Result<C::Response, Failed> {
        let outgoing = self.protocol.request(request)?;
        self.write(outgoing).await?;
        let answer = self.read().await?;
        Ok(self.protocol.handle_response(&answer)?.decode::<C>()?)
    }

    /// Encodes a request to be sent by [`send_all`].
    pub(super) fn prepare<C: Call>(&mut self, request: &C) -> Result<(), Failed> {
        self.prepared.push_back(self.protocol.request(request)?);
        Ok(())
    }

    /// Decodes the responses to the prepared requests.
    pub(super) fn answers<C: Call>(&mut self) -> Result<Vec<C::Response>, Failed> {
        let answers = std::mem::take(&mut self.answers).into_iter();
        let read = answers.map(|frame| Ok(self.protocol.handle_response(&frame)?.decode::<C>()?));
        read.collect()
    }

    async fn write(&mut self, outgoing: Outgoing) -> Result<(), Failed> {
        for piece in outgoing.pieces {
            self.writer.queue(Chunk::Memory(piece));
        }
        Ok(self.writer.flush().await?)
    }

    async fn read(&mut self) -> Result<Bytes, Failed> {
        let frame = self.reader.frame(FRAME_SIZE_MAX).await?;
        Ok(frame.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?)
    }
}

/// Sends all prepared requests, `in_flight` at a time on each connection.
pub(super) async fn send_all(lanes: &mut [Lane], in_flight: usize) -> Result<(), Failed> {
    while lanes.iter().any(|lane| !lane.prepared.is_empty()) {
        for lane in lanes.iter_mut() {
            let count = lane.prepared.len().min(in_flight);
            for outgoing in lane.prepared.drain(..count).collect::<Vec<_>>() {
                lane.write(outgoing).await?;
            }
        }
        for lane in lanes.iter_mut() {
            while lane.answers.len() + lane.prepared.len() < lane.protocol.in_flight() {
                let answer = lane.read().await?;
                lane.answers.push(answer);
            }
        }
    }
    Ok(())
}
