//! A minimal client that sends requests with riverrun's own codec.

use std::net::SocketAddr;

use bytes::Bytes;
use wire::header::ResponseHeader;
use wire::primitive::Text;
use wire::{Call, Message as _};

use super::raw::Raw;

const CORRELATION_ID: i32 = 7;

/// A connection with a client ID.
pub(crate) struct Caller {
    raw: Raw,
    name: &'static str,
}

impl Caller {
    pub(crate) fn new(address: SocketAddr, name: &'static str) -> Self {
        Self::try_new(address, name).expect("the broker accepts")
    }

    /// Like [`Self::new`], but returns `None` if the connection fails.
    pub(crate) fn try_new(address: SocketAddr, name: &'static str) -> Option<Self> {
        let raw = Raw::try_connect(address)?;
        Some(Self { raw, name })
    }

    /// Sends bytes that are not a request, such as a PROXY protocol header.
    pub(crate) fn send_raw(&mut self, bytes: &[u8]) {
        self.raw.send(bytes);
    }

    /// Sends a request and returns its size.
    pub(crate) fn send<C: Call>(&mut self, request: &C, version: i16) -> usize {
        let name = Text::new(Bytes::from_static(self.name.as_bytes())).unwrap();
        let parts = wire::frame::request(request, version, CORRELATION_ID, Some(&name)).unwrap();
        let bytes = parts.concat();
        self.raw.send(&bytes);
        bytes.len()
    }

    /// Whether an unread response has arrived.
    pub(crate) fn has_response(&self) -> bool {
        self.raw.has_bytes()
    }

    /// Reads the response to the oldest request. Returns `None` if the connection was closed.
    pub(crate) fn try_receive<C: Call>(&mut self, version: i16) -> Option<C::Response> {
        let api = C::KEY.api();
        let frame = Bytes::from(self.raw.frame()?);
        let (header, body) = ResponseHeader::parse(&frame, api, version).unwrap();
        assert_eq!(header.correlation_id, CORRELATION_ID);
        let response = C::Response::decode(&body, version);
        Some(response.unwrap_or_else(|error| panic!("{} {version}: {error}", api.name)))
    }

    /// Reads the response to the oldest request. Panics if the connection was closed.
    pub(crate) fn receive<C: Call>(&mut self, version: i16) -> C::Response {
        let response = self.try_receive::<C>(version);
        response.unwrap_or_else(|| panic!("{} {version}: closed", C::KEY.api().name))
    }

    /// Sends a request and reads its response. Panics if the connection was closed.
    pub(crate) fn call<C: Call>(&mut self, request: &C, version: i16) -> C::Response {
        self.send(request, version);
        self.receive::<C>(version)
    }

    /// Like [`Self::call`], but returns `None` if the connection was closed.
    pub(crate) fn try_call<C: Call>(&mut self, request: &C, version: i16) -> Option<C::Response> {
        self.send(request, version);
        self.try_receive::<C>(version)
    }
}
