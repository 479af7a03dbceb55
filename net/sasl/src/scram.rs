//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802 and RFC 7677): keys, proofs and messages.
//!
//! As in Kafka, names and passwords are used as their UTF-8 bytes, without SASLprep.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use subtle::ConstantTimeEq as _;

use crate::reason::Reason;

/// The iteration counts that a stored credential may have.
pub const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// The iteration count that Kafka's tools use unless told otherwise.
pub const ITERATIONS_DEFAULT: u32 = 4_096;

/// The GS2 header of a client without channel binding and without an authorization ID.
pub(crate) const GS2_HEADER: &str = "n,,";

/// The hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the number of the mechanism in Kafka's credential APIs.
    pub const fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.code() == code)
    }

    /// Returns the size of a key, in bytes.
    pub fn size(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    pub(crate) fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let key = hmac::Key::new(self.algorithm(), key);
        hmac::sign(&key, message).as_ref().to_vec()
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        let algorithm = self.algorithm().digest_algorithm();
        digest::digest(algorithm, bytes).as_ref().to_vec()
    }
}

/// Derives the key from which all others follow. This takes milliseconds.
pub fn salted_password(hash: Hash, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let algorithm = match hash {
        Hash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
        Hash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
    };
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    let mut key = vec![0; hash.size()];
    pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut key);
    key
}

/// Turns random bytes into a salt or a nonce.
///
/// The result has the form that Kafka's tools use, a 130-bit number in base 36, so that the salt
/// invented for an unknown user looks like a real one.
pub fn random_text(entropy: &[u8; 32]) -> String {
    let mut number = [0; 17];
    number.copy_from_slice(&entropy[..17]);
    number[0] &= 0b11;
    let mut digits = Vec::new();
    loop {
        let mut remainder = 0;
        for byte in &mut number {
            let value = remainder * 256 + u32::from(*byte);
            *byte = u8::try_from(value / 36).expect("the remainder is below 36");
            remainder = value % 36;
        }
        digits.extend(char::from_digit(remainder, 36));
        if number == [0; 17] {
            return digits.into_iter().rev().collect();
        }
    }
}

/// What a server stores for a user. It verifies a password, but cannot be used in its place.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl Credential {
    /// Hashes a password. This takes milliseconds.
    pub fn of_password(hash: Hash, password: &str, salt: &[u8], iterations: u32) -> Self {
        let salted = salted_password(hash, password, salt, iterations);
        Self::of_salted_password(hash, &salted, salt, iterations)
    }

    pub fn of_salted_password(hash: Hash, salted: &[u8], salt: &[u8], iterations: u32) -> Self {
        Self {
            salt: salt.to_vec(),
            iterations,
            stored_key: hash.digest(&client_key(hash, salted)),
            server_key: hash.sign(salted, b"Server Key"),
        }
    }

    /// Invents a credential that no password matches. The same key and user give the same salt.
    pub fn invented(hash: Hash, key: &[u8], user: &str) -> Self {
        let subject = [&hash.code().to_be_bytes()[..], user.as_bytes()].concat();
        let entropy = Hash::Sha256.sign(key, &subject);
        let entropy = entropy.try_into().expect("SHA-256 has 32 bytes");
        Self {
            salt: random_text(&entropy).into_bytes(),
            iterations: ITERATIONS_DEFAULT,
            stored_key: vec![0; hash.size()],
            server_key: vec![0; hash.size()],
        }
    }

    /// Checks a password that was sent in the clear. This takes milliseconds.
    pub fn matches(&self, hash: Hash, password: &str) -> bool {
        let given = Self::of_password(hash, password, &self.salt, self.iterations);
        given.stored_key.ct_eq(&self.stored_key).into()
    }

    /// Checks a client's proof over the messages of an exchange.
    pub(crate) fn accepts(&self, hash: Hash, transcript: &str, proof: &[u8]) -> bool {
        let signature = hash.sign(&self.stored_key, transcript.as_bytes());
        let stored_key = hash.digest(&xor(proof, &signature));
        bool::from(stored_key.ct_eq(&self.stored_key)) && proof.len() == hash.size()
    }

    /// Returns the server's final message, which proves that it has this credential.
    pub(crate) fn server_final(&self, hash: Hash, transcript: &str) -> String {
        let signature = hash.sign(&self.server_key, transcript.as_bytes());
        format!("v={}", BASE64_STANDARD.encode(signature))
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({} iterations)", self.iterations)
    }
}

fn client_key(hash: Hash, salted: &[u8]) -> Vec<u8> {
    hash.sign(salted, b"Client Key")
}

/// Computes the client's proof over the messages of an exchange.
pub(crate) fn proof(hash: Hash, salted: &[u8], transcript: &str) -> Vec<u8> {
    let key = client_key(hash, salted);
    xor(&key, &hash.sign(&hash.digest(&key), transcript.as_bytes()))
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}

/// Escapes a user name for a message.
pub(crate) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        text.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        text.push_str(rest);
    }
    (!text.contains('\0')).then_some(text)
}

/// The start of a client's first message, which OAUTHBEARER shares (RFC 5801).
pub(crate) struct Gs2Header<'a> {
    pub(crate) text: &'a str,
    /// Empty if there is none.
    pub(crate) authorization_id: String,
}

impl<'a> Gs2Header<'a> {
    /// Splits a message into its header and the rest.
    pub(crate) fn split(message: &'a [u8]) -> Result<(Self, &'a str), Reason> {
        let message = str::from_utf8(message).map_err(|_| Reason::Malformed)?;
        let (binding, rest) = message.split_once(',').ok_or(Reason::Malformed)?;
        match binding {
            "n" | "y" => {}
            _ if binding.starts_with("p=") => return Err(Reason::ChannelBinding),
            _ => return Err(Reason::Malformed),
        }
        let (id, rest) = rest.split_once(',').ok_or(Reason::Malformed)?;
        let authorization_id = match id {
            "" => Some(String::new()),
            _ => id.strip_prefix("a=").and_then(unescape),
        };
        let header = Self {
            text: &message[..message.len() - rest.len()],
            authorization_id: authorization_id.ok_or(Reason::Malformed)?,
        };
        Ok((header, rest))
    }
}

pub(crate) struct ClientFirst<'a> {
    pub(crate) header: Gs2Header<'a>,
    /// The message without its header.
    pub(crate) bare: &'a str,
    pub(crate) user: String,
    pub(crate) nonce: &'a str,
}

impl<'a> ClientFirst<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, Reason> {
        let (header, bare) = Gs2Header::split(message)?;
        let mut fields = bare.split(',');
        let user = field(&mut fields, "n=").and_then(unescape);
        let nonce = field(&mut fields, "r=");
        let nonce = nonce.filter(|nonce| nonce.bytes().all(|it| it.is_ascii_graphic()));
        if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(Reason::DelegationToken);
        }
        Ok(Self {
            header,
            bare,
            user: user.ok_or(Reason::Malformed)?,
            nonce: nonce.ok_or(Reason::Malformed)?,
        })
    }
}

pub(crate) struct ServerFirst<'a> {
    pub(crate) nonce: &'a str,
    pub(crate) salt: Vec<u8>,
    pub(crate) iterations: u32,
}

impl<'a> ServerFirst<'a> {
    pub(crate) fn parse(message: &'a str) -> Option<Self> {
        let mut fields = message.split(',');
        Some(Self {
            nonce: field(&mut fields, "r=")?,
            salt: BASE64_STANDARD.decode(field(&mut fields, "s=")?).ok()?,
            iterations: field(&mut fields, "i=")?.parse().ok()?,
        })
    }

    pub(crate) fn encode(&self) -> String {
        let salt = BASE64_STANDARD.encode(&self.salt);
        format!("r={},s={salt},i={}", self.nonce, self.iterations)
    }
}

pub(crate) struct ClientFinal<'a> {
    /// The client's copy of its GS2 header.
    pub(crate) header: Vec<u8>,
    pub(crate) nonce: &'a str,
    pub(crate) without_proof: &'a str,
    pub(crate) proof: Vec<u8>,
}

impl<'a> ClientFinal<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut fields = without_proof.split(',');
        Some(Self {
            header: BASE64_STANDARD.decode(field(&mut fields, "c=")?).ok()?,
            nonce: field(&mut fields, "r=")?,
            without_proof,
            proof: BASE64_STANDARD.decode(proof).ok()?,
        })
    }
}

/// Takes the next field, which must have the prefix and a value.
fn field<'a>(fields: &mut impl Iterator<Item = &'a str>, prefix: &str) -> Option<&'a str> {
    let value = fields.next()?.strip_prefix(prefix)?;
    (!value.is_empty()).then_some(value)
}
