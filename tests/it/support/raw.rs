//! A connection for sending arbitrary bytes.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use super::{DEADLINE, Node};

/// A TCP connection with read and write timeouts.
pub(crate) struct Raw(TcpStream);

impl Raw {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the broker accepts")
    }

    /// Like [`Self::connect`], but returns `None` if the connection fails.
    pub(crate) fn try_connect(address: SocketAddr) -> Option<Self> {
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.set_write_timeout(Some(DEADLINE)).unwrap();
        Some(Self(stream))
    }

    /// Returns the address that the broker sees.
    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.0.local_addr().expect("it is connected")
    }

    /// Sends raw bytes. Ignores errors, because the broker may have closed the connection.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        let _closed_already = self.0.write_all(bytes);
    }

    /// Sends `bytes` with a length prefix.
    pub(crate) fn send_frame(&mut self, bytes: &[u8]) {
        let length = i32::try_from(bytes.len()).expect("a test frame is small");
        self.send(&length.to_be_bytes());
        self.send(bytes);
    }

    /// Reads one frame. Returns `None` if the broker closed the connection.
    pub(crate) fn frame(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        unless_closed(self.0.read_exact(&mut length))?;
        let length = usize::try_from(i32::from_be_bytes(length)).expect("a valid frame length");
        let mut frame = vec![0; length];
        unless_closed(self.0.read_exact(&mut frame))?;
        Some(frame)
    }

    /// Whether unread bytes have arrived.
    pub(crate) fn has_bytes(&self) -> bool {
        self.0.set_nonblocking(true).expect("a socket");
        let peeked = self.0.peek(&mut [0; 1]);
        self.0.set_nonblocking(false).expect("a socket");
        peeked.is_ok()
    }

    /// Whether the broker closes the connection without responding.
    pub(crate) fn is_closed(&mut self) -> bool {
        unless_closed(self.0.read(&mut [0; 1])).is_none_or(|count| count == 0)
    }

    /// Shuts down the write half of the connection.
    pub(crate) fn finish(&mut self) {
        let _closed_already = self.0.shutdown(std::net::Shutdown::Write);
    }
}

/// Returns `None` if a read failed. Panics if it timed out, which must not pass for a close.
fn unless_closed<T>(read: std::io::Result<T>) -> Option<T> {
    let kind = read.as_ref().err().map(std::io::Error::kind);
    assert_ne!(
        kind,
        Some(std::io::ErrorKind::WouldBlock),
        "the broker neither responds nor closes the connection"
    );
    read.ok()
}

/// Returns an ApiVersions request of version 0.
pub(crate) fn api_versions(correlation: i32) -> Vec<u8> {
    request(18, 0, correlation, &[])
}

/// Returns a request with a version 1 header and no client ID.
pub(crate) fn request(key: i16, version: i16, correlation: i32, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.extend(key.to_be_bytes());
    bytes.extend(version.to_be_bytes());
    bytes.extend(correlation.to_be_bytes());
    bytes.extend((-1_i16).to_be_bytes());
    bytes.extend(body);
    bytes
}

/// Asserts that a well-behaved client still gets a response.
pub(crate) fn assert_still_serves(broker: &mut Node) {
    let mut client = Raw::connect(broker.address());
    client.send_frame(&api_versions(7));
    let response = client.frame().expect("a valid request gets a response");
    assert_eq!(response[..4], 7_i32.to_be_bytes(), "correlation id");
    assert!(broker.is_alive());
}
