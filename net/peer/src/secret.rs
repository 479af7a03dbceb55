//! The cluster's shared secret, and the proofs that nodes derive from it.

use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use aws_lc_rs::hmac;
use bytes::Bytes;
use runtime::Cipher;
use tls::NodeKey;

/// The length below which a secret causes a warning.
const LENGTH_ADVISED: usize = 32;

/// The length below which a line is taken for a label, or for the end of a wrapped secret.
const LINE_LENGTH_MIN: usize = 16;

/// The shared secret that a node must know to join the cluster, or two of them while one replaces
/// the other. `Debug` does not print it.
#[derive(Clone)]
pub struct Secret {
    /// The accepted secrets, in the order in which they are tried. The last is the whole file.
    texts: Vec<String>,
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
    /// Takes the content of the secret file, without whitespace around it.
    ///
    /// Each line of a file with two lines is a secret. Older releases take any file for one secret,
    /// so that stays valid too. It is the only reading if a line does not look like a secret.
    pub fn new(text: &str) -> Self {
        let is_whole = |line: &str| {
            line.len() >= LINE_LENGTH_MIN
                && !line.starts_with(['#', ';'])
                && !line.ends_with(':')
                && !line.contains(char::is_whitespace)
        };
        let mut texts = match text.lines().map(str::trim).collect::<Vec<_>>()[..] {
            [first, second] if is_whole(first) && is_whole(second) => {
                vec![first.to_owned(), second.to_owned()]
            }
            _ => Vec::new(),
        };
        texts.push(text.to_owned());
        Self {
            texts,
            key: Arc::default(),
        }
    }

    /// Returns whether an accepted secret could be guessed. A peer posing as a node gets a proof,
    /// and can test guesses against it offline.
    pub fn is_short(&self) -> bool {
        self.texts.iter().any(|it| is_short(it))
    }

    /// Returns whether each of two lines is accepted on its own.
    pub fn has_two_lines(&self) -> bool {
        self.texts.len() > 1
    }

    /// Derives a key from the first secret. Returns `None` if that is short, because whatever is
    /// computed from the key would allow guesses to be tested.
    pub fn derive(&self, purpose: &str) -> Option<Vec<u8>> {
        let text = self.texts.first().filter(|it| !is_short(it))?;
        let message = format!("derived key {purpose}");
        Some(hmac::sign(&key(text), message.as_bytes()).as_ref().to_vec())
    }

    /// Returns the accepted secrets in the order in which a dialer tries them. There is at least
    /// one, and the last is the one that older releases read from the same file.
    pub(crate) fn candidates(&self) -> impl DoubleEndedIterator<Item = Candidate<'_>> {
        self.texts.iter().map(|it| Candidate(it))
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
}

fn is_short(text: &str) -> bool {
    text.chars().count() < LENGTH_ADVISED
}

/// One of the accepted secrets.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a>(&'a str);

impl Candidate<'_> {
    /// Computes the proof of the secret for one handshake.
    pub(crate) fn prove(self, side: Side, transcript: &[Bytes]) -> Bytes {
        let proof = hmac::sign(&key(self.0), &message(side, transcript));
        Bytes::copy_from_slice(proof.as_ref())
    }

    /// Verifies the peer's proof in constant time.
    pub(crate) fn accepts(self, side: Side, transcript: &[Bytes], proof: &[u8]) -> bool {
        hmac::verify(&key(self.0), &message(side, transcript), proof).is_ok()
    }
}

fn key(secret: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())
}

/// Returns the bytes that a proof covers.
fn message(side: Side, transcript: &[Bytes]) -> Vec<u8> {
    let mut message = match side {
        Side::Dialer => b"riverrun dials".to_vec(),
        Side::Listener => b"riverrun listens".to_vec(),
    };
    for part in transcript {
        let length = u64::try_from(part.len()).unwrap_or(u64::MAX);
        message.extend(length.to_be_bytes());
        message.extend_from_slice(part);
    }
    message
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different releases must agree on these. The values come from Python's `hmac`.
    #[test]
    fn proofs_and_derived_keys_match_known_values() {
        const TEXT: &str = "0123456789abcdef0123456789abcdef";
        let hex = |bytes: &[u8]| format!("{:x}", Bytes::copy_from_slice(bytes));
        let (secret, transcript) = (Candidate(TEXT), [Bytes::from("hello"), Bytes::new()]);
        let proof = secret.prove(Side::Dialer, &transcript);
        assert_eq!(
            hex(&proof),
            "93d9f5f4400a93e10ca8ae986c778b6534a296282eee7a81a74b0eac629efc69"
        );
        assert_eq!(
            hex(&secret.prove(Side::Listener, &transcript)),
            "f1294bb3a846203ed60809891a8ed52a137c1aeb3219b7e0e726364874d308d6"
        );
        assert_eq!(
            hex(&Secret::new(TEXT).derive("x").unwrap()),
            "c99de705570f9a50930be64def2803706584ecb366435d42d3e9cf3fcd9f34bf"
        );
        assert!(secret.accepts(Side::Dialer, &transcript, &proof));
        assert!(!secret.accepts(Side::Listener, &transcript, &proof));
        assert!(!secret.accepts(Side::Dialer, &transcript, &proof[..16]));
    }
}
