//! A minimal blocking connection to a broker.
//!
//! Requests are encoded ahead of time, and responses are read into a reused buffer. Versions are
//! negotiated once with ApiVersions v0, which every broker supports.

use std::collections::BTreeMap;
use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sasl::{ClientExchange, Credentials};
use types::limits::FRAME_SIZE_MAX;
use wire::api::{ApiKey, VersionRange};
use wire::header::ResponseHeader;
use wire::messages::{api_versions, sasl_authenticate, sasl_handshake};
use wire::primitive::Text;
use wire::{Call, Message, frame};

use crate::error::Error;
use crate::security;
use crate::socket::Socket;

pub(crate) const CLIENT_ID: &str = "riverrun-bench";

/// The default read and write timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// The size of the read buffer. Larger frames bypass it.
const READ_SIZE: usize = 64 << 10;

/// The first bytes of a TLS alert, which as a frame length would exceed the limit.
const TLS_ALERT: [u8; 2] = [21, 3];

/// The two halves of a connection, and the API versions that the broker supports.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) outgoing: Socket,
    pub(crate) incoming: ResponseReader,
    address: String,
    versions: BTreeMap<i16, VersionRange>,
}

/// The receiving half of a connection.
#[derive(Debug)]
pub(crate) struct ResponseReader {
    reader: BufReader<Socket>,
    /// The previous frame's buffer, kept for reuse.
    buffer_cache: BytesMut,
}

impl Connection {
    /// Connects, requests the broker's supported API versions, and authenticates if necessary.
    pub(crate) fn open(address: &str) -> Result<Self, Error> {
        Self::open_with_timeout(address, RESPONSE_TIMEOUT)
    }

    /// Like [`Self::open`], with a custom read and write timeout.
    pub(crate) fn open_with_timeout(address: &str, timeout: Duration) -> Result<Self, Error> {
        let connect = |source| Error::Connect {
            address: address.to_owned(),
            source,
        };
        let stream = connect_within(address, timeout).map_err(connect)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        let security = security::current();
        let outgoing = match security.tls(address)? {
            Some(session) => Socket::with_tls(stream, session).map_err(connect)?,
            None => Socket::from(stream),
        };
        let reader = BufReader::with_capacity(READ_SIZE, outgoing.clone());
        let incoming = ResponseReader {
            reader,
            buffer_cache: BytesMut::new(),
        };
        let mut connection = Self {
            outgoing,
            incoming,
            address: address.to_owned(),
            versions: BTreeMap::new(),
        };
        let response = connection.call_with_version(&api_versions::Request::default(), 0)?;
        Error::check(ApiKey::ApiVersions, response.error_code)?;
        for api in response.api_keys {
            let range = VersionRange {
                min: api.min_version,
                max: api.max_version,
            };
            connection.versions.insert(api.api_key, range);
        }
        if let Some(credentials) = security.credentials()? {
            connection.authenticate(&credentials)?;
        }
        Ok(connection)
    }

    fn authenticate(&mut self, credentials: &Credentials) -> Result<(), Error> {
        let address = self.address.clone();
        let failed = |reason: String| Error::Authentication {
            address: address.clone(),
            reason: reason.replace(char::is_control, " "),
        };
        let mechanism = credentials.mechanism().name();
        let response = self.call(&sasl_handshake::Request {
            mechanism: mechanism.to_owned(),
        })?;
        if response.error_code != 0 {
            return Err(failed(format!(
                "the broker does not offer {mechanism}, only [{}]",
                response.mechanisms.join(", ")
            )));
        }
        let (mut exchange, first) = ClientExchange::start(credentials, client::security::entropy());
        let mut next = Some(first);
        while let Some(token) = next {
            let response = self.call(&sasl_authenticate::Request {
                auth_bytes: token.into(),
            })?;
            if let Err(error) = Error::check(ApiKey::SaslAuthenticate, response.error_code) {
                return Err(failed(
                    response.error_message.unwrap_or_else(|| error.line()),
                ));
            }
            next = exchange
                .respond(&response.auth_bytes)
                .map_err(|it| failed(it.to_string()))?;
        }
        Ok(())
    }

    /// Returns the highest version of an API that both sides support. Fails with
    /// [`Error::UnsupportedApi`] if there is none.
    pub(crate) fn version(&self, key: ApiKey) -> Result<i16, Error> {
        let supported = self.versions.get(&key.wire());
        supported
            .and_then(|supported| key.api().served.highest_common(*supported))
            .ok_or(Error::UnsupportedApi { key })
    }

    /// Sends a request and waits for the response. No other request may be in flight.
    pub(crate) fn call<C: Call>(&mut self, request: &C) -> Result<C::Response, Error> {
        self.call_with_version(request, self.version(C::KEY)?)
    }

    /// Sends a request. Call [`Self::receive`] before sending another.
    pub(crate) fn send<C: Call>(&mut self, request: &C) -> Result<(), Error> {
        EncodedRequest::of(request, self.version(C::KEY)?)?.send(&mut self.outgoing, 0)
    }

    pub(crate) fn receive<C: Call>(&mut self) -> Result<C::Response, Error> {
        self.incoming.receive::<C, _>(self.version(C::KEY)?, 0, Ok)
    }

    /// Returns whether the connection was opened to this address.
    pub(crate) fn is_to(&self, host: &str, port: i32) -> bool {
        self.address == format!("{host}:{port}")
    }

    fn call_with_version<C: Call>(
        &mut self,
        request: &C,
        version: i16,
    ) -> Result<C::Response, Error> {
        EncodedRequest::of(request, version)?.send(&mut self.outgoing, 0)?;
        self.incoming.receive::<C, _>(version, 0, Ok)
    }
}

fn connect_within(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in address.to_socket_addrs()? {
        result = TcpStream::connect_timeout(&address, timeout);
        if result.is_ok() {
            break;
        }
    }
    result
}

impl ResponseReader {
    /// Waits for the next frame and decodes it as the response to `correlation_id`.
    ///
    /// The response may share the frame's buffer. The result of `read` should not, or the buffer
    /// cannot be reused for the next frame.
    pub(crate) fn receive<C: Call, T>(
        &mut self,
        version: i16,
        correlation_id: i32,
        read: impl FnOnce(C::Response) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.frame(|frame| {
            let (header, body) = ResponseHeader::parse(frame, C::KEY.api(), version)?;
            if header.correlation_id != correlation_id {
                return Err(Error::CorrelationMismatch {
                    got: header.correlation_id,
                    want: correlation_id,
                });
            }
            read(C::Response::decode(&body, version)?)
        })
    }

    /// Returns whether part or all of another response has already been read from the socket.
    pub(crate) fn has_buffered_data(&self) -> bool {
        !self.reader.buffer().is_empty() || self.reader.get_ref().has_buffered_data()
    }

    fn frame<T>(&mut self, read: impl FnOnce(&Bytes) -> Result<T, Error>) -> Result<T, Error> {
        let mut length = [0; frame::LENGTH_SIZE];
        self.reader.read_exact(&mut length)?;
        if length.starts_with(&TLS_ALERT) {
            return Err(Error::Usage(
                "the broker expects TLS: set security.protocol in --command-config",
            ));
        }
        let length = i32::from_be_bytes(length);
        let size_max = FRAME_SIZE_MAX.as_usize();
        let size = usize::try_from(length)
            .ok()
            .filter(|&size| size <= size_max);
        let size = size.ok_or_else(|| Error::FrameTooLarge {
            size: length.into(),
            size_max,
        })?;
        let mut buffer = std::mem::take(&mut self.buffer_cache);
        if buffer.len() < size {
            buffer.resize(size, 0);
        }
        let target = buffer
            .get_mut(..size)
            .expect("the buffer was resized to fit");
        self.reader.read_exact(target)?;
        let buffer = buffer.freeze();
        let result = read(&buffer.slice(..size));
        self.buffer_cache = buffer.try_into_mut().unwrap_or_default();
        result
    }
}

/// The position of the correlation ID in a frame, after the length, API key and version.
pub(crate) const CORRELATION_AT: std::ops::Range<usize> = 8..12;

/// Requests up to this size are copied into one buffer. Larger ones keep their records in place.
const COPY_SIZE_MAX: usize = 16 << 10;

/// An encoded request that can be sent repeatedly with different correlation IDs.
///
/// Sending it patches the correlation ID and normally takes one system call.
#[derive(Clone, Debug)]
pub(crate) struct EncodedRequest {
    /// The start of the frame, up to and including the correlation ID at least.
    head: Vec<u8>,
    /// The remaining pieces, in order.
    rest: Vec<Bytes>,
}

impl EncodedRequest {
    pub(crate) fn of<C: Call>(request: &C, version: i16) -> Result<Self, Error> {
        let client_id = Text::new(Bytes::from_static(CLIENT_ID.as_bytes()));
        let mut rest = frame::request(request, version, 0, client_id.as_ref())?;
        let size: usize = rest.iter().map(Bytes::len).sum();
        let mut head = Vec::new();
        while head.len() < CORRELATION_AT.end || (size <= COPY_SIZE_MAX && !rest.is_empty()) {
            head.extend_from_slice(&rest.remove(0));
        }
        Ok(Self { head, rest })
    }

    pub(crate) fn send(
        &mut self,
        stream: &mut impl Write,
        correlation_id: i32,
    ) -> Result<(), Error> {
        let target = self.head.get_mut(CORRELATION_AT);
        target
            .expect("the head holds the request header")
            .copy_from_slice(&correlation_id.to_be_bytes());
        if self.rest.is_empty() {
            return Ok(stream.write_all(&self.head)?);
        }
        let pieces =
            std::iter::once(&self.head[..]).chain(self.rest.iter().map(|piece| &piece[..]));
        let mut slices: Vec<IoSlice<'_>> = pieces.map(IoSlice::new).collect();
        let mut left = &mut slices[..];
        while !left.is_empty() {
            match stream.write_vectored(left)? {
                0 => return Err(Error::Disconnected),
                written => IoSlice::advance_slices(&mut left, written),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use wire::messages::produce;

    use super::*;

    /// Returns a request with `size` bytes of records.
    fn request(size: usize) -> produce::Request {
        let partition = produce::PartitionData {
            index: 0,
            records: Some(Bytes::from(vec![7; size])),
        };
        produce::Request {
            acks: -1,
            topic_data: vec![produce::TopicData {
                name: "t".to_owned(),
                partition_data: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn a_request_is_sent_intact_with_the_given_correlation_id() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        for (size, correlation_id) in [(100, 1), (60 << 10, -2), (100, i32::MAX)] {
            let mut outgoing = EncodedRequest::of(&request(size), 9).unwrap();
            outgoing.send(&mut sender, correlation_id).unwrap();
            let mut length = [0; 4];
            receiver.read_exact(&mut length).unwrap();
            let length = usize::try_from(i32::from_be_bytes(length)).unwrap();
            let mut frame = vec![0; length];
            receiver.read_exact(&mut frame).unwrap();
            let (header, body) = wire::header::RequestHeader::parse(&frame.into()).unwrap();
            assert_eq!(header.correlation_id, correlation_id);
            assert_eq!(produce::Request::decode(&body, 9).unwrap(), request(size));
        }
    }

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
