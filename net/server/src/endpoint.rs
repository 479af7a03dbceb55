//! What a listener requires of its connections.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use runtime::Cipher;
use types::Principal;

use crate::ip_range::IpRange;

/// One listener, as its connections see it. The default is a plaintext listener.
#[derive(Clone, Debug, Default)]
pub struct Endpoint {
    /// The position among the node's listeners.
    pub index: usize,
    pub name: String,
    pub tls: Option<Arc<dyn Encryption>>,
    /// Whether clients must authenticate with SASL.
    pub needs_login: bool,
    /// Unless this is empty, only these addresses may connect, and they must use the PROXY protocol.
    pub proxies: Vec<IpRange>,
}

impl Endpoint {
    /// Returns whether connections begin with a handshake or a login.
    pub fn is_secured(&self) -> bool {
        self.tls.is_some() || self.needs_login
    }
}

/// The TLS settings of a listener.
pub trait Encryption: fmt::Debug + Send + Sync {
    /// Starts a session with the current certificates.
    fn cipher(&self) -> io::Result<Box<dyn Cipher>>;

    /// Returns the principal of a verified client certificate, or `None` if SASL provides the
    /// principal. The error says why the client is rejected.
    fn principal(&self, certificate: &[u8]) -> Result<Option<Principal>, String>;

    /// Returns the time until a verified client certificate expires, if it does.
    fn lifetime(&self, certificate: &[u8]) -> Option<Duration>;

    /// Returns a number that changes after a certificate has left the trust store.
    fn withdrawals(&self) -> u64;
}
