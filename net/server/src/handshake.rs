//! The server side of a TLS handshake, within the limits for unauthenticated connections.

use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

use bytes::Bytes;
use runtime::{Chunk, ChunkWriter, FrameReader, Pacer, Pacing};
use types::{ByteCount, Principal};

use crate::endpoint::Encryption;
use crate::error::{Error, ProxyError};
use crate::unauthenticated::Ticket;

/// An estimate of the memory of a handshake, apart from what the client has sent.
const STATE_SIZE: ByteCount = ByteCount::kib(8);

/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 22;

/// A fatal `unexpected_message` alert, by which clients recognize a TLS listener.
const ALERT: &[u8] = &[21, 3, 3, 0, 2, 2, 10];

/// Encrypts a new connection, and returns the principal of the client's certificate, if any.
///
/// The caller must race this against [`Ticket::ended`]. A client that closes without sending
/// anything, such as a health probe, fails with [`Error::Io`].
pub async fn handshake(
    encryption: &dyn Encryption,
    reader: &mut FrameReader,
    writer: &mut ChunkWriter,
    ticket: &Ticket,
    pacer: &Pacer,
) -> Result<Option<Principal>, Error> {
    // A silent connection gets no TLS state.
    let bytes = reader.peek_bytes().await?;
    match bytes.first().copied() {
        None => return Err(Error::Io(UnexpectedEof.into())),
        Some(HANDSHAKE_RECORD) => {}
        Some(_) if wire::proxy::begins_header(bytes) => return Err(ProxyError::Unexpected.into()),
        Some(_) => {
            writer.queue(Chunk::Memory(Bytes::from_static(ALERT)));
            let reason = "the client does not use TLS, but this listener requires it";
            return Err(Error::Tls(reason.to_owned()));
        }
    }
    let holds = |received: ByteCount| ticket.charge(ByteCount(STATE_SIZE.0 + received.0));
    let pacing = Pacing::InBackground(pacer);
    let done = runtime::paced_handshake(reader, writer, encryption.cipher()?, pacing, holds);
    done.await.map_err(|error| match error.kind() {
        UnexpectedEof | ConnectionReset | BrokenPipe => Error::TlsAbandoned,
        _ => Error::Tls(error.to_string()),
    })?;
    ticket.charge(STATE_SIZE);
    match reader.peer_credential() {
        Some(certificate) => encryption.principal(&certificate).map_err(Error::Tls),
        None => Ok(None),
    }
}
