//! JSON Web Key Sets (RFC 7517), and the signatures that their keys verify (RFC 7518).

use std::sync::{Arc, Weak};

use aws_lc_rs::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::Value;

use crate::reason::Reason;

/// The maximum number of keys that one token is tried with. It matters only without key IDs.
const CANDIDATES_MAX: usize = 8;

/// The sizes of an RSA modulus that can be verified, in bytes.
const MODULUS_SIZES: std::ops::RangeInclusive<usize> = 256..=1_024;

/// The standard has no padding, but some identity providers add it.
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_URL.decode(text).ok()
}

/// The reason that a document is not a usable key set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it is not a JSON object with an array named \"keys\"")]
    Malformed,
    #[error("it has no signature key of type RSA (2,048 to 8,192 bits), P-256, P-384 or P-521")]
    NoKeys,
}

/// The public keys of an identity provider. The default set verifies nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Arc<Key>>);

/// The key that has verified a token. It does not keep the key alive.
#[derive(Clone, Debug)]
pub struct SigningKey(Weak<Key>);

impl SigningKey {
    /// Returns whether the key's set, or a [successor](KeySet::succeeding) with that key, still
    /// exists.
    pub fn is_published(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl PartialEq for SigningKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl Eq for SigningKey {}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the set names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An uncompressed point.
    Point(Curve, Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy)]
enum Algorithm {
    Rsa(&'static RsaParameters),
    Ecdsa(Curve),
}

impl KeySet {
    /// Parses a key set, and skips the keys that cannot verify a supported signature.
    pub fn parse(json: &[u8]) -> Result<Self, Error> {
        let document: Value = serde_json::from_slice(json).map_err(|_| Error::Malformed)?;
        let keys = document.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or(Error::Malformed)?.iter().filter_map(Key::parse);
        let keys: Vec<_> = keys.map(Arc::new).collect();
        if keys.is_empty() {
            return Err(Error::NoKeys);
        }
        Ok(Self(keys))
    }

    /// Takes over the keys that an earlier set has too, so that their tokens stay valid.
    #[must_use]
    pub fn succeeding(mut self, earlier: &Self) -> Self {
        for key in &mut self.0 {
            if let Some(same) = earlier.0.iter().find(|it| *it == key) {
                *key = Arc::clone(same);
            }
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies a signature with the key that has the ID, or with any key if there is no ID.
    pub(crate) fn verify(
        &self,
        algorithm_name: &str,
        id: Option<&str>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<SigningKey, Reason> {
        let algorithm = Algorithm::from_name(algorithm_name).ok_or(Reason::Algorithm)?;
        let candidates = self.0.iter().filter(|key| {
            (id.is_none() || key.id.as_deref() == id)
                && key.algorithm.as_ref().is_none_or(|it| it == algorithm_name)
        });
        let verdicts =
            candidates.filter_map(|key| Some((key, key.verify(algorithm, message, signature)?)));
        let mut failure = Reason::UnknownKey;
        for (key, is_valid) in verdicts.take(CANDIDATES_MAX) {
            if is_valid {
                return Ok(SigningKey(Arc::downgrade(key)));
            }
            failure = Reason::Signature;
        }
        Err(failure)
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name| key.get(name).and_then(Value::as_str);
        let number = |name| {
            let bytes = decode_base64(text(name)?)?;
            Some(
                bytes
                    .into_iter()
                    .skip_while(|&it| it == 0)
                    .collect::<Vec<u8>>(),
            )
        };
        let operations = key.get("key_ops").and_then(Value::as_array);
        if text("use").is_some_and(|it| it != "sig")
            || operations.is_some_and(|all| !all.iter().any(|it| it == "verify"))
        {
            return None;
        }
        let material = match text("kty")? {
            "RSA" => Material::Rsa {
                modulus: number("n").filter(|it| MODULUS_SIZES.contains(&it.len()))?,
                exponent: number("e")?,
            },
            "EC" => {
                let (curve, size) = match text("crv")? {
                    "P-256" => (Curve::P256, 32_usize),
                    "P-384" => (Curve::P384, 48),
                    "P-521" => (Curve::P521, 66),
                    _ => return None,
                };
                let mut point = vec![4];
                for coordinate in [number("x")?, number("y")?] {
                    point.extend(std::iter::repeat_n(0, size.checked_sub(coordinate.len())?));
                    point.extend(coordinate);
                }
                Material::Point(curve, point)
            }
            _ => return None,
        };
        Some(Self {
            id: text("kid").map(str::to_owned),
            algorithm: text("alg").map(str::to_owned),
            material,
        })
    }

    /// Returns whether the signature is valid, or `None` if the key does not fit the algorithm.
    fn verify(&self, algorithm: Algorithm, message: &[u8], signed: &[u8]) -> Option<bool> {
        let verified = match (&self.material, algorithm) {
            (Material::Rsa { modulus, exponent }, Algorithm::Rsa(parameters)) => {
                let (n, e) = (modulus, exponent);
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signed)
            }
            (Material::Point(curve, point), Algorithm::Ecdsa(wanted)) if *curve == wanted => {
                let parameters = match curve {
                    Curve::P256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Curve::P384 => &signature::ECDSA_P384_SHA384_FIXED,
                    Curve::P521 => &signature::ECDSA_P521_SHA512_FIXED,
                };
                UnparsedPublicKey::new(parameters, point).verify(message, signed)
            }
            _ => return None,
        };
        Some(verified.is_ok())
    }
}

impl Algorithm {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Ecdsa(Curve::P256),
            "ES384" => Self::Ecdsa(Curve::P384),
            "ES512" => Self::Ecdsa(Curve::P521),
            _ => return None,
        })
    }
}
