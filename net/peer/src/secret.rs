//! The shared secret of a cluster.

use std::fmt;

use bytes::Bytes;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;

/// The shared secret that a node must know to join the cluster. `Debug` does not print it.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

/// The side that makes a proof. It is part of the HMAC input, which prevents reflection attacks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Dials,
    Listens,
}

impl Secret {
    pub fn new(text: &str) -> Self {
        Self(text.as_bytes().to_vec())
    }

    /// Computes the proof of the secret for one handshake.
    pub(crate) fn prove(&self, side: Side, handshake: &[Bytes]) -> Bytes {
        let proof = self.mac(side, handshake).finalize().into_bytes();
        Bytes::copy_from_slice(&proof)
    }

    /// Verifies the peer's proof in constant time.
    pub(crate) fn accepts(&self, side: Side, handshake: &[Bytes], proof: &[u8]) -> bool {
        self.mac(side, handshake).verify_slice(proof).is_ok()
    }

    fn mac(&self, side: Side, handshake: &[Bytes]) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("a key may have any length");
        mac.update(match side {
            Side::Dials => b"riverrun dials",
            Side::Listens => b"riverrun listens",
        });
        for part in handshake {
            let length = u64::try_from(part.len()).unwrap_or(u64::MAX);
            mac.update(&length.to_be_bytes());
            mac.update(part);
        }
        mac
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}
