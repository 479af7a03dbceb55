//! Reads PKCS12 stores (RFC 7292), whose keys may have a password of their own.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive};
use rustls::pki_types::PrivateKeyDer;
use types::Secret;

use crate::cost::Budget;
use crate::der::{children, content, sequence, tagged};
use crate::entries::{Entries, Purpose};
use crate::settings::Store;

const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
const VERSION_3: &[u8] = b"\x02\x01\x03";

pub(crate) fn parse(store: &Store, bytes: &[u8], purpose: Purpose) -> Result<Entries, String> {
    Budget::default().charge(bytes)?;
    let archive = open(store, bytes, purpose)?;
    let has_keys = archive.certs.iter().any(|it| it.local_key_id.is_some());
    // OpenSSL marks no certificate as trusted, so all count in a store without keys.
    let counts = |it: &&CertificateBag| {
        purpose == Purpose::Keys || !has_keys || it.trusted || it.local_key_id.is_some()
    };
    let certificates = archive.certs.iter().filter(counts);
    let keys = archive.keys.iter().filter(|_| purpose == Purpose::Keys);
    Ok(Entries {
        keys: keys
            .map(|it| PrivateKeyDer::Pkcs8(it.key.as_der().to_vec().into()))
            .collect(),
        certificates: certificates
            .map(|it| it.cert.as_der().to_vec().into())
            .collect(),
    })
}

fn open(store: &Store, bytes: &[u8], purpose: Purpose) -> Result<Pkcs12Archive, String> {
    let mut passwords: Vec<_> = store.passwords.iter().map(Secret::expose).collect();
    if passwords.is_empty() {
        passwords.push("");
    }
    let key = store.password_key();
    let mut failure = None;
    for password in &passwords {
        match Pkcs12Archive::from_pkcs12(bytes, password) {
            Ok(archive) => return Ok(archive),
            Err(Error::MacError(_)) => {}
            Err(other) => failure = Some(other),
        }
    }
    let Some(failure) = failure else {
        return Err(match store.passwords.len() {
            0 => format!("the PKCS12 store has a password, but {key} is not set"),
            _ => format!("{key} is wrong, or the PKCS12 store is damaged"),
        });
    };
    // The library has one password for everything, so each safe is opened as a store of its own.
    // That skips the MAC, which must therefore have been checked before the failure.
    let damaged = || format!("the PKCS12 store is damaged or not supported: {failure}");
    if !matches!(
        failure,
        Error::UnpadError | Error::Pkcs5Error(_) | Error::DerError(_) | Error::InvalidPrivateKey
    ) {
        return Err(damaged());
    }
    let mut archive = Pkcs12Archive::default();
    for safe in safes(bytes).ok_or_else(damaged)? {
        let alone = of_safe(safe);
        match passwords
            .iter()
            .find_map(|it| Pkcs12Archive::from_pkcs12(&alone, it).ok())
        {
            Some(part) => {
                archive.keys.extend(part.keys);
                archive.certs.extend(part.certs);
            }
            // A safe without encryption of its own holds the encrypted keys.
            None if children(safe).is_some_and(|it| it.first() == Some(&DATA)) => {
                if purpose == Purpose::Keys {
                    return Err(
                        "the key cannot be decrypted: ssl.key.password is wrong or not set"
                            .to_owned(),
                    );
                }
            }
            None => return Err(format!("the certificates cannot be decrypted with {key}")),
        }
    }
    Ok(archive)
}

/// Returns the parts of a store that are encrypted separately.
fn safes(store: &[u8]) -> Option<Vec<&[u8]>> {
    let all = *children(children(store)?.get(1)?)?.get(1)?;
    children(content(content(all)?)?)
}

fn typed(oid: &[u8], value: &[u8]) -> Vec<u8> {
    sequence(&[oid, &tagged(0xa0, value)])
}

fn list_of(item: &[u8]) -> Vec<u8> {
    typed(DATA, &tagged(0x04, &sequence(&[item])))
}

/// Returns a store without a MAC that has one safe.
fn of_safe(safe: &[u8]) -> Vec<u8> {
    sequence(&[VERSION_3, &list_of(safe)])
}

/// Decrypts a PKCS8 key with one of the schemes of PKCS12.
pub(crate) fn decrypt_key(key: &[u8], password: &str) -> Option<Vec<u8>> {
    let store = of_safe(&list_of(&typed(KEY_BAG, key)));
    let archive = Pkcs12Archive::from_pkcs12(&store, password).ok()?;
    Some(archive.keys.first()?.key.as_der().to_vec())
}
