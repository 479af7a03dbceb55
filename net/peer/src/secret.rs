//! The cluster's shared secret, and the proofs that nodes derive from it.

use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use bytes::Bytes;
use hmac::{Hmac, Mac as _};
use runtime::Cipher;
use sha2::Sha256;
use tls::NodeKey;

/// The shared secret that a node must know to join the cluster. `Debug` does not print it.
#[derive(Clone)]
pub struct Secret {
    text: String,
    /// This process's TLS key, which the secret vouches for. It is made on first use.
    key: Arc<OnceLock<NodeKey>>,
}

/// The side that makes a proof. It is part of the HMAC input, which prevents reflection attacks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Dialer,
    Listener,
}

impl Secret {
    pub fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
            key: Arc::default(),
        }
    }

    /// Returns whether the secret could be guessed. Whoever poses as a node gets a proof, and can
    /// test guesses against it offline.
    pub fn is_short(&self) -> bool {
        self.text.chars().count() < 32
    }

    /// Derives a key that all nodes share. Returns `None` if the secret is short, because whatever
    /// is computed from the key would allow guesses to be tested.
    pub fn derive(&self, purpose: &str) -> Option<Vec<u8>> {
        let mac = Hmac::<Sha256>::new_from_slice(self.text.as_bytes()).ok();
        let mac = mac.filter(|_| !self.is_short())?;
        let mac = mac.chain_update(b"derived key ").chain_update(purpose);
        Some(mac.finalize().into_bytes().to_vec())
    }

    /// Starts a TLS session, and returns it with the public key that the peer will see.
    pub(crate) fn cipher(&self, side: Side) -> io::Result<(Box<dyn Cipher>, Bytes)> {
        let simulated = runtime::random_bytes();
        if let Some(cipher) = runtime::simulated_cipher(simulated) {
            return Ok((cipher, Bytes::copy_from_slice(&simulated)));
        }
        let generate = || NodeKey::generate().expect("the kernel has random numbers");
        let key = self.key.get_or_init(generate);
        let cipher = match side {
            Side::Dialer => key.client()?,
            Side::Listener => key.server()?,
        };
        Ok((cipher, Bytes::copy_from_slice(key.public())))
    }

    /// Computes the proof of the secret for one handshake.
    pub(crate) fn prove(&self, side: Side, transcript: &[Bytes]) -> Bytes {
        let proof = self.mac(side, transcript).finalize().into_bytes();
        Bytes::copy_from_slice(&proof)
    }

    /// Verifies the peer's proof in constant time.
    pub(crate) fn accepts(&self, side: Side, transcript: &[Bytes], proof: &[u8]) -> bool {
        self.mac(side, transcript).verify_slice(proof).is_ok()
    }

    fn mac(&self, side: Side, transcript: &[Bytes]) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.text.as_bytes())
            .expect("a key may have any length");
        mac.update(match side {
            Side::Dialer => b"riverrun dials",
            Side::Listener => b"riverrun listens",
        });
        for part in transcript {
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
