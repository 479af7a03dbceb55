//! The content of a store, whatever its format.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The keys and certificates of a store, in their stored order.
#[derive(Default)]
pub(crate) struct Entries {
    /// Empty for a trust store, whose keys are not decrypted.
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

/// The use of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Keys,
    /// As in Java, a key entry contributes only its own certificate. The authorities in its chain
    /// vouch for this side, and nobody has chosen to trust them.
    Trust,
}
