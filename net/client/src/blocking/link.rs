//! A TCP connection to one broker. The owner writes to it, and a dedicated thread reads from it.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread;

use bytes::Bytes;
use types::{ByteCount, Monotonic, NodeId};

use super::socket::Socket;
use crate::connection::{Connection, Outgoing};
use crate::error::Error;

/// The size of the largest response that is accepted.
const RESPONSE_SIZE_MAX: ByteCount = ByteCount::mib(256);

/// The most memory that is reserved for a response before its bytes arrive.
const RESERVED_SIZE_MAX: ByteCount = ByteCount::mib(8);

/// Identifies a link. A `Cluster` never reuses an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinkId(pub(super) u64);

/// A message from a reader thread, with either a frame or the error that ended the stream.
pub(super) type Incoming = (LinkId, io::Result<Bytes>);

/// Carries requests to brokers in place of the client's own connections.
pub trait Relay: std::fmt::Debug + Send + Sync {
    /// Sends a request to a node, or to any if there is none, and waits for the response. Neither
    /// frame has a length prefix.
    fn call(&self, node: Option<NodeId>, frame: Bytes) -> io::Result<Bytes>;
}

#[derive(Debug)]
enum Transport {
    Socket(Socket),
    Relay(Arc<dyn Relay>, Option<NodeId>, SyncSender<Incoming>),
}

/// A socket and its protocol state. Dropping it closes the socket and stops the reader thread.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) id: LinkId,
    pub(super) address: String,
    pub(super) connection: Connection,
    /// The time from which a request must be preceded by another authentication.
    pub(super) renew_at: Option<Monotonic>,
    transport: Transport,
}

impl Link {
    /// Starts the reader thread of a connected socket.
    pub(super) fn open(
        (id, address): (LinkId, &str),
        stream: Socket,
        client_id: &str,
        inbox: &SyncSender<Incoming>,
    ) -> Result<Self, Error> {
        let unreachable = |source| Error::Unreachable {
            address: address.to_owned(),
            source,
        };
        let reading = stream.try_clone().map_err(unreachable)?;
        let inbox = inbox.clone();
        let builder = thread::Builder::new().name("client-read".to_owned());
        let reader = builder.spawn(move || read_frames(reading, id, &inbox));
        reader.map_err(unreachable)?;
        Ok(Self::new(
            (id, address),
            client_id,
            Transport::Socket(stream),
        ))
    }

    /// Creates a link to `node` through a relay.
    pub(super) fn relayed(
        name: (LinkId, &str),
        (relay, node): (Arc<dyn Relay>, Option<NodeId>),
        client_id: &str,
        inbox: &SyncSender<Incoming>,
    ) -> Self {
        Self::new(
            name,
            client_id,
            Transport::Relay(relay, node, inbox.clone()),
        )
    }

    fn new((id, address): (LinkId, &str), client_id: &str, transport: Transport) -> Self {
        Self {
            id,
            address: address.to_owned(),
            connection: Connection::new(client_id),
            renew_at: None,
            transport,
        }
    }

    /// Writes a request and returns once the kernel has accepted all of it.
    pub(super) fn send(&mut self, outgoing: &Outgoing) -> Result<(), Error> {
        let written = match &mut self.transport {
            Transport::Socket(socket) => write_all(socket, &outgoing.pieces),
            Transport::Relay(relay, node, inbox) => {
                let frame = Bytes::from(outgoing.pieces.concat()).slice(wire::frame::LENGTH_SIZE..);
                relay.call(*node, frame).and_then(|response| {
                    let queued = inbox.try_send((self.id, Ok(response)));
                    queued.map_err(|_| io::Error::other("too many responses are unread"))
                })
            }
        };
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
        if let Transport::Socket(socket) = &self.transport {
            // Wake the reader thread. An error means that the socket is already closed.
            let _already_closed = socket.tcp().shutdown(Shutdown::Both);
        }
    }
}

/// Writes all pieces, coalescing small ones so that a small request fits in one packet.
fn write_all(stream: &mut Socket, pieces: &[Bytes]) -> io::Result<()> {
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
fn read_frames(mut stream: Socket, id: LinkId, inbox: &SyncSender<Incoming>) {
    loop {
        let frame = read_frame(&mut stream);
        let is_last = frame.is_err();
        if inbox.send((id, frame)).is_err() || is_last {
            return;
        }
    }
}

/// Reads one frame and strips its length prefix. Beyond [`RESERVED_SIZE_MAX`], the buffer grows as
/// data arrives, so a bogus length cannot force a large allocation.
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
    let reserved = usize::try_from(length.min(RESERVED_SIZE_MAX.0)).unwrap_or(0);
    let mut frame = Vec::with_capacity(reserved);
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
