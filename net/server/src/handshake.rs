//! The server side of a TLS handshake, within the limits for unauthenticated connections.

use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

use bytes::Bytes;
use runtime::{Chunk, ChunkWriter, FrameReader, Pacer, Pacing};
use types::{ByteCount, Monotonic, Principal};

use crate::endpoint::Encryption;
use crate::error::{Error, ProxyError};
use crate::unauthenticated::Ticket;

/// An estimate of the memory of a handshake, apart from what the client has sent.
const STATE_SIZE: ByteCount = ByteCount::kib(8);

/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 22;

/// A fatal `unexpected_message` alert, by which clients recognize a TLS listener.
const ALERT: &[u8] = &[21, 3, 3, 0, 2, 2, 10];

/// A client's verified certificate.
#[derive(Clone, Debug)]
pub struct ClientCertificate {
    /// `None` if SASL provides the principal.
    pub principal: Option<Principal>,
    expires: Option<Monotonic>,
    /// The value of [`Encryption::withdrawals`] before the certificate was verified.
    withdrawals: u64,
}

impl ClientCertificate {
    /// Returns false once the certificate has expired, or the trust store has lost any certificate.
    /// A client that is still trusted proves that with a new handshake.
    pub fn is_trusted_by(&self, encryption: &dyn Encryption) -> bool {
        self.withdrawals == encryption.withdrawals()
            && self.expires.is_none_or(|end| runtime::now() < end)
    }
}

/// Encrypts a new connection, and returns the client's certificate, if any.
///
/// The caller must race this against [`Ticket::ended`]. A client that closes without sending
/// anything, such as a health probe, fails with [`Error::Io`].
pub async fn handshake(
    encryption: &dyn Encryption,
    reader: &mut FrameReader,
    writer: &mut ChunkWriter,
    ticket: &Ticket,
    pacer: &Pacer,
) -> Result<Option<ClientCertificate>, Error> {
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
    let withdrawals = encryption.withdrawals();
    let done = runtime::paced_handshake(reader, writer, encryption.cipher()?, pacing, holds);
    done.await.map_err(|error| match error.kind() {
        UnexpectedEof | ConnectionReset | BrokenPipe => Error::TlsAbandoned,
        _ => Error::Tls(error.to_string()),
    })?;
    ticket.charge(STATE_SIZE);
    let Some(certificate) = reader.peer_credential() else {
        return Ok(None);
    };
    let lifetime = encryption.lifetime(&certificate);
    Ok(Some(ClientCertificate {
        principal: encryption.principal(&certificate).map_err(Error::Tls)?,
        expires: lifetime.map(|it| runtime::now().after(it)),
        withdrawals,
    }))
}
