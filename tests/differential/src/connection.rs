//! A blocking connection to a broker, with one request in flight at a time.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use wire::{Malformed, Unencodable};

use crate::messages::{RESPONSE_SIZE_MAX, VersionedApi};
use crate::tree::Tree;

/// The time after which a response counts as missing. Normal responses take less than 1% of it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct Connection {
    address: SocketAddr,
    stream: TcpStream,
    client_id: String,
    correlation_next: i32,
}

/// The reason that a request got no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("the connection was closed")]
    Closed,
    #[error("the request timed out")]
    Timeout,
    #[error("cannot decode the response: {0}")]
    Malformed(#[from] Malformed),
    /// The response has the wrong correlation ID or exceeds the size limit.
    #[error("the response does not match the request")]
    Mismatch,
    #[error("cannot encode the request: {0}")]
    Unencodable(#[from] Unencodable),
}

impl From<io::Error> for CallError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::Timeout,
            _ => Self::Closed,
        }
    }
}

impl Connection {
    pub(crate) fn open(address: SocketAddr, client_id: String) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, RESPONSE_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        Ok(Self {
            address,
            stream,
            client_id,
            correlation_next: 0,
        })
    }

    /// Opens a new connection with the same address and client ID.
    pub(crate) fn reopen(&self) -> io::Result<Self> {
        Self::open(self.address, self.client_id.clone())
    }

    pub(crate) fn send(&mut self, api: VersionedApi, body: &Tree) -> Result<(), CallError> {
        self.correlation_next += 1;
        let frame = api.request(self.correlation_next, &self.client_id, body)?;
        Ok(self.stream.write_all(&frame)?)
    }

    /// Waits for the response to the most recent request.
    pub(crate) fn receive(&mut self, api: VersionedApi) -> Result<Tree, CallError> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = u64::from(u32::from_be_bytes(length));
        if length > RESPONSE_SIZE_MAX.0 {
            return Err(CallError::Mismatch);
        }
        let mut frame = Vec::new();
        (&mut self.stream).take(length).read_to_end(&mut frame)?;
        let (correlation_id, tree) = api.response(&Bytes::from(frame))?;
        if correlation_id != self.correlation_next {
            return Err(CallError::Mismatch);
        }
        Ok(tree)
    }

    /// Returns whether the socket is readable, without blocking.
    pub(crate) fn has_response(&self) -> bool {
        let waiting = self.stream.set_nonblocking(true);
        let peeked = waiting.and_then(|()| self.stream.peek(&mut [0]));
        // Restoring blocking mode cannot fail if enabling non-blocking mode succeeded.
        peeked.is_ok() & self.stream.set_nonblocking(false).is_ok()
    }

    /// Sends a request and waits for the response.
    pub(crate) fn call(&mut self, api: VersionedApi, body: &Tree) -> Result<Tree, CallError> {
        self.send(api, body)?;
        self.receive(api)
    }
}
