//! A TCP connection to one broker. The owner writes to it, and a dedicated thread reads from it.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::sync::mpsc::SyncSender;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use types::ByteCount;

use crate::connection::{Connection, Outgoing};
use crate::error::Error;

/// The size of the largest response that is accepted.
const RESPONSE_SIZE_MAX: ByteCount = ByteCount::mib(256);

/// Identifies a link. A `Cluster` never reuses an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinkId(pub(super) u64);

/// A message from a reader thread, with either a frame or the error that ended the stream.
pub(super) type Incoming = (LinkId, io::Result<Bytes>);

/// A socket and its protocol state. Dropping it closes the socket and stops the reader thread.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) id: LinkId,
    pub(super) address: String,
    pub(super) connection: Connection,
    stream: TcpStream,
}

impl Link {
    /// Connects to the first reachable address that the host name resolves to.
    pub(super) fn open(
        (id, address): (LinkId, &str),
        client_id: &str,
        timeout: Duration,
        inbox: &SyncSender<Incoming>,
    ) -> Result<Self, Error> {
        let unreachable = |source| Error::Unreachable {
            address: address.to_owned(),
            source,
        };
        let stream = dial(address, timeout).map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        // A broker that accepts no data for this long is considered dead.
        stream
            .set_write_timeout(Some(timeout))
            .map_err(unreachable)?;
        let reading = stream.try_clone().map_err(unreachable)?;
        let inbox = inbox.clone();
        let builder = thread::Builder::new().name("client-read".to_owned());
        let reader = builder.spawn(move || read_frames(reading, id, &inbox));
        reader.map_err(unreachable)?;
        Ok(Self {
            id,
            address: address.to_owned(),
            connection: Connection::new(client_id),
            stream,
        })
    }

    /// Writes a request and returns once the kernel has accepted all of it.
    pub(super) fn send(&mut self, outgoing: &Outgoing) -> Result<(), Error> {
        let written = write_all(&mut self.stream, &outgoing.pieces);
        written.map_err(|source| self.broken(source))
    }

    /// Wraps an I/O error with the address of this link.
    pub(super) fn broken(&self, source: io::Error) -> Error {
        Error::Broken {
            address: self.address.clone(),
            source,
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        // Wake the reader thread. An error means that the socket is already closed.
        let _already_closed = self.stream.shutdown(Shutdown::Both);
    }
}

fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Writes all pieces, coalescing small ones so that a small request fits in one packet.
fn write_all(stream: &mut TcpStream, pieces: &[Bytes]) -> io::Result<()> {
    const JOINED_SIZE_MAX: usize = 64 * 1024;
    let mut joined = Vec::new();
    for piece in pieces {
        if joined.len() + piece.len() > JOINED_SIZE_MAX {
            stream.write_all(&joined)?;
            joined.clear();
        }
        if piece.len() > JOINED_SIZE_MAX {
            stream.write_all(piece)?;
        } else {
            joined.extend_from_slice(piece);
        }
    }
    stream.write_all(&joined)
}

/// Forwards frames to the inbox until the socket closes or fails, or the receiver is dropped.
fn read_frames(mut stream: TcpStream, id: LinkId, inbox: &SyncSender<Incoming>) {
    loop {
        let frame = read_frame(&mut stream);
        let is_last = frame.is_err();
        if inbox.send((id, frame)).is_err() || is_last {
            return;
        }
    }
}

/// Reads one frame and strips its length prefix. The buffer grows as data arrives, so a bogus
/// length cannot force a large allocation.
fn read_frame(stream: &mut impl Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let announced = u64::try_from(i32::from_be_bytes(length)).ok();
    let Some(length) = announced.filter(|&length| length <= RESPONSE_SIZE_MAX.0) else {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            describe_bad_length(length),
        ));
    };
    let mut frame = Vec::new();
    let read = stream.take(length).read_to_end(&mut frame)?;
    if ByteCount::from(read).0 < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Bytes::from(frame))
}

/// Explains an invalid length prefix, which usually comes from a server that speaks another
/// protocol.
fn describe_bad_length(start: [u8; 4]) -> &'static str {
    /// The TLS record types for alerts and handshakes. The protocol version follows this byte.
    const TLS_RECORDS: [u8; 2] = [21, 22];
    match start {
        [b'H', b'T', b'T', b'P'] => "the response is HTTP",
        [kind, 3, ..] if TLS_RECORDS.contains(&kind) => "the response is TLS",
        _ => "the length of the response is negative or above the limit",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_read_whole_or_not_at_all() {
        let bytes = [0, 0, 0, 2, 7, 8, 0, 0, 0, 3, 9];
        let mut stream = &bytes[..];
        assert_eq!(read_frame(&mut stream).unwrap(), [7, 8][..]);
        let truncated = read_frame(&mut stream).unwrap_err();
        assert_eq!(truncated.kind(), io::ErrorKind::UnexpectedEof);
        for announced in [-1, i32::MIN, i32::MAX] {
            let refused = read_frame(&mut &announced.to_be_bytes()[..]).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::InvalidData, "{announced}");
        }
        for (response, want) in [(&b"HTTP/1.1 400"[..], "HTTP"), (&[21, 3, 3, 0, 2], "TLS")] {
            let refused = read_frame(&mut &response[..]).unwrap_err();
            assert_eq!(refused.to_string(), format!("the response is {want}"));
        }
    }
}
