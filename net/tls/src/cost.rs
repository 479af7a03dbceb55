//! Limits the time and the memory that a store may demand for deriving keys from its password.

use crate::der::{children, content};

/// The iterations of all derivations in one file. Current advice is 600,000 for each.
const ITERATIONS_MAX: u64 = 10_000_000;

/// A derivation counts as at least this many iterations, which limits their number.
const ITERATIONS_MIN: u64 = 1_000;

/// The bytes that scrypt fills for one file, 128 × N × r × p. OpenSSL's keys need 16 MiB.
const SCRYPT_SIZE_MAX: u64 = 256 << 20;

/// The parameters are a salt, a few numbers and an algorithm.
const PARAMETERS_SIZE_MAX: usize = 2 << 10;

const PBKDF2: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
const SCRYPT: &[u8] = b"\x06\x09\x2b\x06\x01\x04\x01\xda\x47\x04\x0b";
/// The schemes of PKCS12, without the last byte, which names the cipher.
const PKCS12: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01";

/// The costs of one file so far.
#[derive(Default)]
pub(crate) struct Budget {
    iterations: u64,
    scrypt_size: u64,
}

impl Budget {
    /// Adds the derivations in an encrypted key or a PKCS12 store, and fails if they cost too much.
    ///
    /// They are found by their identifiers, at whatever depth. Those within encrypted data have
    /// only the limits of the library that reads PKCS12.
    pub(crate) fn charge(&mut self, der: &[u8]) -> Result<(), String> {
        for rest in (0..der.len()).map(|start| &der[start..]) {
            let of_pkcs12 = || rest.strip_prefix(PKCS12)?.get(1..);
            let mut iterations = ITERATIONS_MIN;
            if let Some(parameters) = rest.strip_prefix(PBKDF2).or_else(of_pkcs12) {
                iterations = iterations.max(product(parameters, 1));
            } else if let Some(parameters) = rest.strip_prefix(SCRYPT) {
                let size = product(parameters, 3).saturating_mul(128);
                // The library panics if N is zero.
                if size == 0 {
                    return Err("the parameters of scrypt are invalid".to_owned());
                }
                self.scrypt_size = self.scrypt_size.saturating_add(size);
            } else {
                continue;
            }
            self.iterations = self.iterations.saturating_add(iterations);
            if self.iterations > ITERATIONS_MAX || self.scrypt_size > SCRYPT_SIZE_MAX {
                return Err(format!(
                    "the encryption costs too much: the limits of a file are {ITERATIONS_MAX} \
                     iterations, and {} MiB for scrypt",
                    SCRYPT_SIZE_MAX >> 20
                ));
            }
        }
        Ok(())
    }
}

/// Multiplies the `count` numbers that follow the salt. Returns zero if the parameters are damaged.
fn product(parameters: &[u8], count: usize) -> u64 {
    let parameters = &parameters[..parameters.len().min(PARAMETERS_SIZE_MAX)];
    let fields = children(parameters).unwrap_or_default();
    let number = |field: &&[u8]| {
        let digits = content(field).unwrap_or_default().iter();
        digits.fold(0_u64, |sum, &it| {
            sum.saturating_mul(256).saturating_add(it.into())
        })
    };
    let numbers = fields.get(1..=count).unwrap_or_default().iter().map(number);
    numbers.reduce(u64::saturating_mul).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use crate::der::{sequence, tagged};
    use crate::settings::Settings;
    use crate::stores::Identity;

    fn derivation(algorithm: &[u8], numbers: &[u64]) -> Vec<u8> {
        let numbers = numbers.iter().flat_map(|it| tagged(2, &it.to_be_bytes()));
        let parameters = sequence(&[&tagged(4, &[7; 16]), &numbers.collect::<Vec<_>>()]);
        tagged(4, &sequence(&[algorithm, &parameters]))
    }

    #[test]
    fn the_derivations_of_a_file_share_the_limits() {
        let triple_des = [PKCS12, &[3]].concat();
        for (algorithm, numbers, allowed) in [
            (PBKDF2, &[600_000, 32][..], 16),
            (PBKDF2, &[1], 10_000),
            (PBKDF2, &[ITERATIONS_MAX], 1),
            (PBKDF2, &[ITERATIONS_MAX + 1], 0),
            (&triple_des, &[1_000_000], 10),
            (SCRYPT, &[1 << 14, 8, 1, 32], 16),
            (SCRYPT, &[1 << 14, 8, 17], 0),
            (SCRYPT, &[1 << 20, 8, 1], 0),
            (SCRYPT, &[1 << 63, 8, 1], 0),
            (SCRYPT, &[0, 8, 1], 0),
        ] {
            let der = derivation(algorithm, numbers);
            let mut budget = Budget::default();
            let charged = (0..20_000).take_while(|_| budget.charge(&der).is_ok());
            assert_eq!(charged.count(), allowed, "{numbers:?}");
        }
    }

    #[test]
    fn a_costly_key_is_refused_in_pem_and_in_pkcs12() {
        let der = sequence(&[&derivation(SCRYPT, &[1 << 40, 8, 1])]);
        let label = "ENCRYPTED PRIVATE KEY-----";
        let pem = format!(
            "-----BEGIN {label}{}-----END {label}",
            STANDARD.encode(&der)
        );
        let keys = ["ssl.keystore.location", "ssl.keystore.password"];
        let get = |key: &str| keys.contains(&key).then_some("/a");
        let store = Settings::from_properties(get).unwrap().keystore.unwrap();
        for bytes in [pem.as_bytes(), &der] {
            let error = Identity::parse(&store, bytes, 0).err().unwrap();
            assert!(error.reason.contains("costs too much"), "{error}");
        }
    }
}
