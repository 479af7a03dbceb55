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
const RECONNECT_BACKOFF: Duration = Duration::from_millis(5);

/// The time that a fetch gets to start waiting.
const TURN_TIME: Duration = Duration::from_millis(2);

/// The reason why a scenario failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failed {
    #[error("the connection failed")]
    Connection(#[from] io::Error),
    #[error("an invalid response")]
    Protocol(#[from] client::Error),
    #[error("the node returned error code {0}")]
    ErrorResponse(i16),
    #[error("{got} responses to {want} requests")]
    Count { got: usize, want: usize },
}

pub(super) struct Pipeline {
    protocol: Connection,
    reader: FrameReader,
    writer: ChunkWriter,
    prepared: VecDeque<Outgoing>,
    responses: Vec<Bytes>,
}

impl Pipeline {
    /// Connects as soon as the node is listening, and negotiates API versions.
    pub(super) async fn open(address: SocketAddr) -> Result<Self, Failed> {
        let connection = loop {
            match runtime::connect(address).await {
                Ok(connection) => break connection,
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    runtime::sleep(RECONNECT_BACKOFF).await;
                }
                Err(error) => return Err(error.into()),
            }
        };
        let (reader, writer) = connection.split();
        let mut protocol = Connection::new("work");
        let mut negotiation = protocol.start_negotiation()?;
        let mut pipeline = Self {
            protocol,
            reader,
            writer,
            prepared: VecDeque::new(),
            responses: Vec::new(),
        };
        loop {
            pipeline.write(negotiation).await?;
            let response = pipeline.read().await?;
            match pipeline.protocol.continue_negotiation(&response)? {
                Negotiation::Retry(next) => negotiation = next,
                Negotiation::Ready => return Ok(pipeline),
            }
        }
    }

    /// Sends a request and waits for its response.
    pub(super) async fn call<C: Call>(&mut self, request: &C) -> Result<C::Response, Failed> {
        let outgoing = self.protocol.request(request)?;
        self.write(outgoing).await?;
        let response = self.read().await?;
        Ok(self.protocol.handle_response(&response)?.decode::<C>()?)
    }

    /// Encodes a request to be sent by [`send_all`].
    pub(super) fn prepare<C: Call>(&mut self, request: &C) -> Result<(), Failed> {
        self.prepared.push_back(self.protocol.request(request)?);
        Ok(())
    }

    /// Decodes the responses to the prepared requests.
    pub(super) fn responses<C: Call>(&mut self) -> Result<Vec<C::Response>, Failed> {
        let responses = std::mem::take(&mut self.responses).into_iter();
        let read =
            responses.map(|frame| Ok(self.protocol.handle_response(&frame)?.decode::<C>()?));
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
pub(super) async fn send_all(pipelines: &mut [Pipeline], in_flight: usize) -> Result<(), Failed> {
    while pipelines
        .iter()
        .any(|pipeline| !pipeline.prepared.is_empty())
    {
        for pipeline in pipelines.iter_mut() {
            let count = pipeline.prepared.len().min(in_flight);
            for outgoing in pipeline.prepared.drain(..count).collect::<Vec<_>>() {
                pipeline.write(outgoing).await?;
            }
        }
        for pipeline in pipelines.iter_mut() {
            while pipeline.responses.len() + pipeline.prepared.len() < pipeline.protocol.in_flight()
            {
                let response = pipeline.read().await?;
                pipeline.responses.push(response);
            }
        }
    }
    Ok(())
}

/// Sends all prepared requests in pairs. Each fetch is already waiting when its batch is produced.
pub(super) async fn take_turns(
    consumer: &mut Pipeline,
    producer: &mut Pipeline,
) -> Result<(), Failed> {
    while let Some(fetch) = consumer.prepared.pop_front()
        && let Some(produce) = producer.prepared.pop_front()
    {
        consumer.write(fetch).await?;
        runtime::sleep(TURN_TIME).await;
        producer.write(produce).await?;
        for pipeline in [&mut *producer, &mut *consumer] {
            let response = pipeline.read().await?;
            pipeline.responses.push(response);
        }
    }
    Ok(())
}
