//! The uses of RSASSA-PSS (RFC 8017) that Java and OpenSSL have, and rustls lacks: certificates
//! with any length of salt, and keys that are marked for PSS alone.

use std::sync::{Arc, OnceLock};

use aws_lc_rs::digest::{self, digest};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, alg_id,
};
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use x509_parser::num_bigint::BigUint;

use crate::der::{children, content, sequence, tagged};

/// The object identifier of RSASSA-PSS, for both keys and signatures.
pub(crate) const OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
const MGF1: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";

/// The beginning of the object identifiers of SHA-256, SHA-384 and SHA-512, which end in 1 to 3.
const SHA2: &[u8] = b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02";
static DIGESTS: [&digest::Algorithm; 3] = [&digest::SHA256, &digest::SHA384, &digest::SHA512];

const MODULUS_BITS: std::ops::RangeInclusive<u64> = 2048..=8192;
const EXPONENT_BITS_MAX: u64 = 33;
const SALT_LENGTH_DEFAULT: u16 = 20;
const SALT_LENGTHS: usize = 1024;

/// The handshake's schemes for PSS keys, each with the same scheme for ordinary RSA keys.
pub(crate) const SCHEMES: [(SignatureScheme, SignatureScheme); 3] = [
    (
        SignatureScheme::Unknown(0x0809),
        SignatureScheme::RSA_PSS_SHA256,
    ),
    (
        SignatureScheme::Unknown(0x080a),
        SignatureScheme::RSA_PSS_SHA384,
    ),
    (
        SignatureScheme::Unknown(0x080b),
        SignatureScheme::RSA_PSS_SHA512,
    ),
];

/// Verifies the signatures with one set of parameters, by one type of key.
#[derive(Debug)]
pub(crate) struct Algorithm {
    key_id: AlgorithmIdentifier,
    signature_id: AlgorithmIdentifier,
    digest: &'static digest::Algorithm,
    salt_length: usize,
}

impl Algorithm {
    /// Returns the algorithms for a signature's identifier, which are none unless it is PSS.
    pub(crate) fn for_signature(id: &[u8]) -> Vec<Self> {
        let Some(salt_length) = salt_length(id) else {
            return Vec::new();
        };
        let mut forms = (0..DIGESTS.len()).flat_map(|index| [(index, false), (index, true)]);
        let found = forms.find_map(|(index, has_null)| {
            let known = identifier(index, has_null, salt_length)?;
            (known == id).then_some((DIGESTS[index], AlgorithmIdentifier::from_slice(known)))
        });
        let Some((digest, signature_id)) = found else {
            return Vec::new();
        };
        let key_ids = [
            alg_id::RSA_ENCRYPTION,
            AlgorithmIdentifier::from_slice(OID),
            signature_id,
        ];
        let algorithm = |key_id| Self {
            key_id,
            signature_id,
            digest,
            salt_length: salt_length.into(),
        };
        key_ids.map(algorithm).into()
    }

    /// Checks a signature as in sections 8.1.2 and 9.1.2 of the RFC. No input is secret.
    fn verify(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
        let number = |der| content(der).map(BigUint::from_bytes_be);
        let [modulus, exponent] = children(key)?.try_into().ok()?;
        let (modulus, exponent) = (number(modulus)?, number(exponent)?);
        let value = BigUint::from_bytes_be(signature);
        let is_usable = MODULUS_BITS.contains(&modulus.bits())
            && (2..=EXPONENT_BITS_MAX).contains(&exponent.bits())
            && u64::try_from(signature.len()) == Ok(modulus.bits().div_ceil(8))
            && value < modulus;
        is_usable.then_some(())?;
        let (encoded, bits) = (value.modpow(&exponent, &modulus), modulus.bits() - 1);
        (encoded.bits() <= bits).then_some(())?;
        let mut encoded = encoded.to_bytes_le();
        encoded.resize(usize::try_from(bits.div_ceil(8)).ok()?, 0);
        encoded.reverse();
        let encoded = encoded.strip_suffix(&[0xbc])?;
        let (masked, hash) = encoded.split_at(encoded.len() - self.digest.output_len());
        let hash_of = |parts: &[&[u8]]| digest(self.digest, &parts.concat()).as_ref().to_vec();
        let mask = (0_u32..).flat_map(|counter| hash_of(&[hash, &counter.to_be_bytes()]));
        let mut block: Vec<u8> = masked.iter().zip(mask).map(|(a, b)| a ^ b).collect();
        block[0] &= 0xff >> (bits.next_multiple_of(8) - bits);
        let (padding, salt) = block.split_at(block.len().checked_sub(self.salt_length)?);
        let is_valid = padding.strip_suffix(&[1])?.iter().all(|&it| it == 0)
            && hash_of(&[&[0; 8], &hash_of(&[message]), salt]) == hash;
        is_valid.then_some(())
    }
}

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        self.verify(key, message, signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key_id
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature_id
    }
}

fn salt_length(id: &[u8]) -> Option<u16> {
    let parameters = children(id.strip_prefix(OID)?)?;
    let Some(field) = parameters.iter().find(|it| it.starts_with(&[0xa2])) else {
        return Some(SALT_LENGTH_DEFAULT);
    };
    match *content(content(field)?)? {
        [low] => Some(low.into()),
        [high, low] => Some(u16::from_be_bytes([high, low])),
        _ => None,
    }
}

/// Returns the identifier of a set of parameters. Tools differ in whether a digest has a NULL.
///
/// webpki needs identifiers that live forever, so each is encoded once, into a table of fixed size.
fn identifier(digest: usize, has_null: bool, salt_length: u16) -> Option<&'static [u8]> {
    static TABLE: [[OnceLock<Box<[u8]>>; 6]; SALT_LENGTHS] =
        [const { [const { OnceLock::new() }; 6] }; SALT_LENGTHS];
    let encode = || {
        let null: &[u8] = if has_null { b"\x05\x00" } else { b"" };
        let hash = sequence(&[SHA2, &[[1, 2, 3][digest]], null]);
        let mask = sequence(&[MGF1, &hash]);
        let salt = match salt_length {
            SALT_LENGTH_DEFAULT => Vec::new(),
            _ => tagged(
                0xa2,
                &tagged(
                    2,
                    &salt_length.to_be_bytes()[usize::from(salt_length < 0x80)..],
                ),
            ),
        };
        let parameters = sequence(&[&tagged(0xa0, &hash), &tagged(0xa1, &mask), &salt]);
        [OID, &parameters].concat().into()
    };
    let row = TABLE.get(usize::from(salt_length))?;
    Some(row[2 * digest + usize::from(has_null)].get_or_init(encode))
}

/// Returns a private key that is marked for PSS as an ordinary RSA key.
pub(crate) fn unmarked_key(key: &PrivateKeyDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let parts = children(key.secret_der())?;
    content(parts.get(1)?)?.strip_prefix(OID)?;
    Some(PrivateKeyDer::Pkcs1(
        content(parts.get(2)?)?.to_vec().into(),
    ))
}

/// An RSA key whose certificate marks it for PSS. Its signatures are the same, but the handshake
/// has other names for their schemes.
#[derive(Debug)]
pub(crate) struct MarkedKey(pub(crate) Arc<dyn SigningKey>);

#[derive(Debug)]
struct RenamedSigner(Box<dyn Signer>, SignatureScheme);

impl SigningKey for MarkedKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (name, ordinary) = SCHEMES.into_iter().find(|it| offered.contains(&it.0))?;
        Some(Box::new(RenamedSigner(
            self.0.choose_scheme(&[ordinary])?,
            name,
        )))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl Signer for RenamedSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        self.0.sign(message)
    }

    fn scheme(&self) -> SignatureScheme {
        self.1
    }
}
