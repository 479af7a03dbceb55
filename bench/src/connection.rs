//! A blocking connection to one broker, made of the client's socket and protocol state.
//!
//! Unlike the client's own connections, it needs no reader thread, and it reads every response into
//! the same buffer.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use client::blocking::{ClusterOptions, Socket};
use client::connection::{ClientResponse, Connection as Protocol, Negotiation, Outgoing};
use client::login::{Login, LoginStep};
use client::security::Security;
use types::limits::FRAME_SIZE_MAX;
use wire::Call;
use wire::api::ApiKey;
use wire::frame::LENGTH_SIZE;

use crate::error::Error;
use crate::incidents::INCIDENTS;
use crate::security;

pub(crate) const CLIENT_ID: &str = "riverrun-bench";

/// The default read and write timeout.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// The size of the read buffer. Larger frames bypass it.
const READ_SIZE: usize = 64 << 10;

/// The first bytes of a TLS alert, which as a frame length would exceed the limit.
const TLS_ALERT: [u8; 2] = [21, 3];

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) protocol: Protocol,
    /// Unset if being throttled says nothing about the measurement, as in a read-back.
    pub(crate) is_measured: bool,
    socket: BufReader<Socket>,
    address: String,
    /// The previous frame's buffer, kept for reuse.
    buffer_cache: BytesMut,
}

impl Connection {
    /// Connects, negotiates the API versions, and authenticates if necessary.
    pub(crate) fn open(address: &str) -> Result<Self, Error> {
        Self::open_with_timeout(address, RESPONSE_TIMEOUT)
    }

    /// Like [`Self::open`], with a custom read and write timeout.
    pub(crate) fn open_with_timeout(address: &str, timeout: Duration) -> Result<Self, Error> {
        Self::open_as(address, &security::current(), timeout)
    }

    /// Like [`Self::open_with_timeout`], with other security settings than those of the process.
    pub(crate) fn open_as(
        address: &str,
        security: &Security,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let socket = Socket::connect(address, security, timeout).map_err(|error| match error {
            client::Error::Unreachable { address, source }
            | client::Error::Tls { address, source } => Error::Connect { address, source },
            other => other.into(),
        })?;
        socket.tcp().set_read_timeout(Some(timeout))?;
        let mut it = Self::new(socket, address);
        let mut step = Negotiation::Retry(it.protocol.start_negotiation()?);
        while let Negotiation::Retry(request) = step {
            it.write(&request)?;
            step = it.frame(|protocol, frame| Ok(protocol.continue_negotiation(frame)?))?;
        }
        if let Some(login) = security.login()? {
            it.authenticate(login)?;
        }
        Ok(it)
    }

    /// Wraps a socket on which nothing has been sent.
    pub(crate) fn new(socket: Socket, address: &str) -> Self {
        Self {
            protocol: Protocol::new(CLIENT_ID),
            is_measured: true,
            socket: BufReader::with_capacity(READ_SIZE, socket),
            address: address.to_owned(),
            buffer_cache: BytesMut::new(),
        }
    }

    fn authenticate(&mut self, mut login: Login) -> Result<(), Error> {
        let mut step = LoginStep::Send(login.start(&mut self.protocol)?);
        while let LoginStep::Send(request) = step {
            self.write(&request)?;
            let response = self.receive(|it| Ok(it.clone()))?;
            let next = login.advance(&mut self.protocol, &response);
            step = next.map_err(|error| Error::Authentication {
                address: self.address.clone(),
                reason: error.to_string().replace(char::is_control, " "),
            })?;
        }
        Ok(())
    }

    /// Returns the highest version of an API that both sides support. Fails if there is none.
    pub(crate) fn version(&self, key: ApiKey) -> Result<i16, Error> {
        let versions = self.protocol.versions();
        let version = versions.and_then(|it| it.choose(key, i16::MAX));
        Ok(version.ok_or(client::Error::UnsupportedApi { key })?)
    }

    /// Sends a request and waits for the response. No other request may be in flight.
    pub(crate) fn call<C: Call>(&mut self, request: &C) -> Result<C::Response, Error> {
        self.send(request)?;
        self.receive(|it| Ok(it.decode::<C>()?))
    }

    pub(crate) fn send<C: Call>(&mut self, request: &C) -> Result<(), Error> {
        let request = self.protocol.request(request)?;
        self.write(&request)
    }

    /// Writes a request. Requests must be written in the order in which `protocol` encoded them.
    pub(crate) fn write(&mut self, request: &Outgoing) -> Result<(), Error> {
        Ok(self.socket().write_all(&request.pieces.concat())?)
    }

    /// Waits for the response to the oldest request in flight.
    ///
    /// The response shares the frame's buffer. The result of `read` should not, or the buffer
    /// cannot be reused for the next frame.
    pub(crate) fn receive<T>(
        &mut self,
        read: impl FnOnce(&ClientResponse) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let is_measured = self.is_measured;
        self.frame(|protocol, frame| {
            let response = protocol.handle_response(frame)?;
            if is_measured {
                INCIDENTS.leading_throttle(&response);
            }
            read(&response)
        })
    }

    /// Returns whether part or all of another response has already been read from the socket.
    pub(crate) fn has_buffered_data(&self) -> bool {
        !self.socket.buffer().is_empty() || self.socket.get_ref().has_buffered_data()
    }

    /// Returns whether the connection was opened to this address.
    pub(crate) fn is_to(&self, host: &str, port: i32) -> bool {
        self.address == types::name::host_and_port(host, port)
    }

    pub(crate) fn socket(&mut self) -> &mut Socket {
        self.socket.get_mut()
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        self.socket.get_ref().tcp()
    }

    fn frame<T>(
        &mut self,
        read: impl FnOnce(&mut Protocol, &Bytes) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut length = [0; LENGTH_SIZE];
        self.socket.read_exact(&mut length)?;
        let size = frame_size(length)?;
        let mut buffer = std::mem::take(&mut self.buffer_cache);
        if buffer.len() < size {
            buffer.resize(size, 0);
        }
        self.socket.read_exact(&mut buffer[..size])?;
        let buffer = buffer.freeze();
        let result = read(&mut self.protocol, &buffer.slice(..size));
        self.buffer_cache = buffer.try_into_mut().unwrap_or_default();
        result
    }
}

/// Returns the options for the loads that use the client's own connections.
pub(crate) fn client_options() -> ClusterOptions {
    ClusterOptions {
        client_id: CLIENT_ID.to_owned(),
        security: security::current(),
        observer: Some(&*INCIDENTS),
        ..ClusterOptions::default()
    }
}

/// Reads the length prefix of a frame. Fails if it exceeds the limit.
pub(crate) fn frame_size(prefix: [u8; LENGTH_SIZE]) -> Result<usize, Error> {
    if prefix.starts_with(&TLS_ALERT) {
        return Err(Error::Usage(
            "the broker expects TLS: set security.protocol in --command-config",
        ));
    }
    let (length, size_max) = (i32::from_be_bytes(prefix), FRAME_SIZE_MAX.as_usize());
    let size = usize::try_from(length).ok().filter(|&it| it <= size_max);
    size.ok_or_else(|| Error::FrameTooLarge {
        size: length.into(),
        size_max,
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_oversized_frame_is_rejected() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let broker = std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                stream.write_all(&i32::MAX.to_be_bytes()).unwrap();
                stream
            });
            Connection::open(&address)
        });
        assert!(matches!(broker, Err(Error::FrameTooLarge { .. })));
    }
}
