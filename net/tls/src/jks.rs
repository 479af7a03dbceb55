//! Reads Java's own key store format, JKS, and the certificates of its variant JCEKS.

use aws_lc_rs::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use bytes::Buf as _;
use rustls::pki_types::PrivateKeyDer;
use types::Secret;

use crate::der;
use crate::entries::{Entries, Purpose};
use crate::settings::Store;

const JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS: [u8; 4] = [0xce; 4];

const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

/// The text that the format mixes into its checksum.
const SALT: &[u8] = b"Mighty Aphrodite";

const CONVERT: &str = "convert it with `keytool -importkeystore -srckeystore FILE -destkeystore NEW -deststoretype PKCS12`";

pub(crate) fn is_store(bytes: &[u8]) -> bool {
    bytes.starts_with(&JKS) || bytes.starts_with(&JCEKS)
}

pub(crate) fn parse(store: &Store, bytes: &[u8], purpose: Purpose) -> Result<Entries, String> {
    let damaged = || format!("the JKS store is damaged or not supported; {CONVERT}");
    let (body, checksum) = bytes
        .split_last_chunk::<SHA1_OUTPUT_LEN>()
        .ok_or_else(damaged)?;
    let passwords = store.passwords.iter().map(Secret::expose);
    let passwords: Vec<Vec<u8>> = passwords
        .filter(|it| !it.is_empty())
        .map(|it| it.encode_utf16().flat_map(u16::to_be_bytes).collect())
        .collect();
    // As in Java, a trust store can be read without its password, which only protects its checksum.
    let is_intact = |password: &Vec<u8>| sha1(&[password, SALT, body]).as_ref() == checksum;
    if !passwords.is_empty() && !passwords.iter().any(is_intact) {
        let key = store.password_key();
        return Err(format!("{key} is wrong, or the JKS store is damaged"));
    }
    let mut entries = Entries::default();
    for (key, mut chain) in read_entries(body).ok_or_else(damaged)? {
        match (key, purpose) {
            (Some(_), Purpose::Trust) => chain.truncate(1),
            (Some(_), Purpose::Keys) if bytes.starts_with(&JCEKS) => {
                return Err(format!(
                    "the keys of a JCEKS store are not supported; {CONVERT}"
                ));
            }
            (Some(key), Purpose::Keys) => {
                let key = passwords.iter().find_map(|it| decrypt(key, it));
                let key = key.ok_or(if passwords.is_empty() {
                    "the JKS store has a password, but ssl.keystore.password is not set"
                } else {
                    "the key cannot be decrypted: ssl.key.password is wrong or not set"
                })?;
                entries.keys.push(PrivateKeyDer::Pkcs8(key.into()));
            }
            (None, _) => {}
        }
        entries
            .certificates
            .extend(chain.into_iter().map(|it| it.to_vec().into()));
    }
    Ok(entries)
}

/// An encrypted key with its chain, or a trusted certificate.
type Entry<'a> = (Option<&'a [u8]>, Vec<&'a [u8]>);

fn read_entries(body: &[u8]) -> Option<Vec<Entry<'_>>> {
    let rest = &mut body
        .strip_prefix(&JKS)
        .or_else(|| body.strip_prefix(&JCEKS))?;
    let has_types = match rest.try_get_u32().ok()? {
        1 => false,
        2 => true,
        _ => return None,
    };
    let mut entries = Vec::new();
    for _ in 0..rest.try_get_u32().ok()? {
        let kind = rest.try_get_u32().ok()?;
        let (_alias, _created) = (text(rest)?, rest.try_get_u64().ok()?);
        let (key, count) = match kind {
            KEY_ENTRY => (Some(blob(rest)?), rest.try_get_u32().ok()?),
            CERTIFICATE_ENTRY => (None, 1),
            _ => return None,
        };
        let mut chain = Vec::new();
        for _ in 0..count {
            if has_types {
                text(rest)?;
            }
            chain.push(blob(rest)?);
        }
        entries.push((key, chain));
    }
    rest.is_empty().then_some(entries)
}

fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u16().ok()?;
    rest.split_off(..usize::from(length))
}

fn blob<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32().ok()?;
    rest.split_off(..usize::try_from(length).ok()?)
}

/// Decrypts a key. The key stream is a chain of digests of the password, which starts at a salt.
fn decrypt(encrypted: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let data = der::content(der::children(encrypted)?.get(1)?)?;
    let (salt, rest) = data.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (cipher_text, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let (mut key, mut block) = (Vec::new(), sha1(&[password, salt]));
    for chunk in cipher_text.chunks(SHA1_OUTPUT_LEN) {
        key.extend(chunk.iter().zip(block.as_ref()).map(|(a, b)| a ^ b));
        block = sha1(&[password, block.as_ref()]);
    }
    (sha1(&[password, &key]).as_ref() == checksum).then_some(key)
}

fn sha1(parts: &[&[u8]]) -> Digest {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn counts_are_bounded_by_the_size(rest in prop::collection::vec(prop_oneof![4 => Just(0), 2 => 1..3u8, 1 => any::<u8>()], 0..80)) {
            let body = [&JKS[..], &[0, 0, 0, 2], &rest].concat();
            prop_assert!(read_entries(&body).is_none_or(|it| it.len() * 18 < body.len()));
            prop_assert!(decrypt(&der::sequence(&[b"\x05\x00", &der::tagged(4, &rest)]), b"").is_none());
        }
    }
}
