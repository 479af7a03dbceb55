//! Reads PEM text, in which line ends may have become spaces, and decrypts its keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use types::Secret;

/// The keys and certificates of a store, in their stored order.
#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

pub(crate) const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// Parses PEM text. Keys are skipped if `passwords` is `None`, and so is text between the sections.
pub(crate) fn parse(text: &str, passwords: Option<&[Secret]>) -> Result<Entries, String> {
    let mut entries = Entries::default();
    for section in text.split(BEGIN).skip(1) {
        let (label, rest) = section.split_once(DASHES).unwrap_or_default();
        let body = rest.split_once("-----END ").map(|(body, _)| body);
        let body = body.ok_or("a PEM section has no END line; the file may be truncated")?;
        match (label, passwords) {
            ("CERTIFICATE" | "X509 CERTIFICATE", _) => {
                entries.certificates.push(decode(body)?.into());
            }
            (label, Some(passwords)) if label.ends_with("PRIVATE KEY") => {
                entries.keys.push(key(label, body, passwords)?);
            }
            _ => {}
        }
    }
    Ok(entries)
}

fn decode(body: &str) -> Result<Vec<u8>, String> {
    // Environment variables often spell out their line ends.
    let mut text = body.replace("\\n", "").replace("\\r", "");
    text.retain(|it| !it.is_whitespace() && it != '\\');
    // The decoder's error would quote a byte of the key.
    let decoded = STANDARD.decode(text);
    decoded.map_err(|_| "a PEM section is not valid Base64".to_owned())
}

fn key(label: &str, body: &str, passwords: &[Secret]) -> Result<PrivateKeyDer<'static>, String> {
    const CONVERT: &str = "convert it with `openssl pkcs8 -topk8 -in KEY -out NEW`";
    if body.contains("DEK-Info") {
        return Err(format!(
            "the key is encrypted in OpenSSL's traditional format; {CONVERT}"
        ));
    }
    let der = decode(body)?;
    match label {
        "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(der.into())),
        "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(der.into())),
        "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(der.into())),
        "ENCRYPTED PRIVATE KEY" if passwords.is_empty() => {
            Err("the key is encrypted, but ssl.key.password is not set".to_owned())
        }
        "ENCRYPTED PRIVATE KEY" => {
            let found = passwords.iter().find_map(|it| decrypt(&der, it.expose()));
            let key = found.ok_or_else(|| {
                format!(
                    "the key cannot be decrypted: ssl.key.password is wrong, or the cipher is \
                     neither PBES2 nor 3DES; in the second case, {CONVERT}"
                )
            })?;
            Ok(PrivateKeyDer::Pkcs8(key.into()))
        }
        _ => Err("the key is not an RSA, ECDSA or Ed25519 key".to_owned()),
    }
}

fn decrypt(der: &[u8], password: &str) -> Option<Vec<u8>> {
    if let Ok(encrypted) = EncryptedPrivateKeyInfoRef::try_from(der) {
        return Some(encrypted.decrypt(password).ok()?.as_bytes().to_vec());
    }
    // Kafka's manual encrypts keys with the 3DES scheme of PKCS12. Only the PKCS12 library
    // implements it, so the key is given to it as a store with one entry.
    let archive = Pkcs12Archive::from_pkcs12(&as_pkcs12(der), password).ok()?;
    Some(archive.keys.first()?.key.as_der().to_vec())
}

/// Wraps an encrypted PKCS8 key in a PKCS12 store without a MAC (RFC 7292).
fn as_pkcs12(key: &[u8]) -> Vec<u8> {
    const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    const KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    const VERSION_3: &[u8] = b"\x02\x01\x03";
    let sequence = |content: &[u8]| tagged(0x30, content);
    let typed = |oid: &[u8], value: &[u8]| sequence(&[oid, &tagged(0xa0, value)].concat());
    let list_of = |item: &[u8]| typed(DATA, &tagged(0x04, &sequence(item)));
    let safes = list_of(&list_of(&typed(KEY_BAG, key)));
    sequence(&[VERSION_3, &safes].concat())
}

/// Encodes a DER value with a one-byte tag.
pub(crate) fn tagged(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits: Vec<u8> = length.into_iter().skip_while(|&it| it == 0).collect();
    let mut der = vec![tag];
    if let Ok(short @ ..0x80) = u8::try_from(content.len()) {
        der.push(short);
    } else {
        der.push(0x80 | digits.len().to_le_bytes()[0]);
        der.extend(digits);
    }
    der.extend_from_slice(content);
    der
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn line_ends_may_be_spaces_or_escapes() {
        for end in ["\n", "\r\n", " ", "\\n", " \\\n  "] {
            let text = format!(
                "note{end}-----BEGIN CERTIFICATE-----{end}AQID{end}BA=={end}-----END CERTIFICATE-----"
            );
            let entries = parse(&text, None).unwrap();
            assert_eq!(entries.certificates, [vec![1, 2, 3, 4].into()], "{end:?}");
        }
    }

    proptest! {
        #[test]
        fn errors_never_quote_the_text(
            body in "[Zz9+/= \\n\\\\-]{0,80}",
            label in "(ENCRYPTED |RSA |)PRIVATE KEY|CERTIFICATE",
        ) {
            let text = format!("-----BEGIN {label}-----Zz9Z{body}-----END {label}-----");
            if let Err(reason) = parse(&text, Some(&[Secret::new("Zz9")])) {
                prop_assert!(!reason.contains("Zz9"));
            }
        }
    }
}
