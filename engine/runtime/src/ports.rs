//! What a supervisor can do to the listeners of its process.

use std::io;
use std::net::SocketAddr;

use crate::cipher::Cipher;

/// Starts the server side of an encrypted session.
pub type NewCipher<'a> = &'a dyn Fn() -> io::Result<Box<dyn Cipher>>;

/// Acts on the listeners of this process without the shards that own them. Failures are ignored,
/// because the supervisor repeats the calls for as long as it needs them.
pub trait Ports {
    /// Shuts down every connection that the listener at an address has accepted.
    fn disconnect(&self, listener: SocketAddr);

    /// Accepts the pending connections of a listener. Each one gets `response` to whatever it sends
    /// first, and is then closed. An empty response closes it at once.
    fn refuse(&self, listener: SocketAddr, response: &[u8], cipher: Option<NewCipher<'_>>);
}
