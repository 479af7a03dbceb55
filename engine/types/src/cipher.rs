//! The interface between the runtime, which moves a connection's bytes, and the TLS library, which
//! transforms them. It is here so that neither crate depends on the other.

use std::io;

use bytes::BytesMut;

/// The encrypted bytes of a connection that are in memory.
#[derive(Debug, Default)]
pub struct Records {
    /// Received bytes that the cipher has not consumed. The cipher may modify them in place.
    pub incoming: BytesMut,
    /// Records to send. The cipher only appends.
    pub outgoing: BytesMut,
}

/// One side of an encrypted session. It does no I/O, and is unusable after an error.
pub trait Cipher: Send {
    /// Consumes all complete incoming records and passes their data to `plaintext`. This also
    /// advances the handshake, which may add outgoing records, even on failure.
    fn decrypt(
        &mut self,
        records: &mut Records,
        plaintext: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()>;

    /// Appends `plaintext` to the outgoing records. The handshake must be complete.
    fn encrypt(&mut self, records: &mut Records, plaintext: &[u8]) -> io::Result<()>;

    /// Appends the record that ends the stream.
    fn close(&mut self, records: &mut Records) -> io::Result<()>;

    fn is_handshaking(&self) -> bool;

    /// Returns whether the peer has ended its stream.
    fn is_closed_by_peer(&self) -> bool;

    /// Returns the certificate or public key whose private key the peer has proved to hold.
    fn peer_credential(&self) -> Option<&[u8]>;
}
