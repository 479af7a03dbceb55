//! Reads PEM text, in which line ends may have become spaces, and decrypts its keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::PrivateKeyDer;
use types::Secret;

use crate::cost::Budget;
use crate::entries::Entries;
use crate::pkcs12;

pub(crate) const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// Parses PEM text. Keys are skipped if `passwords` is `None`, and so is text between the sections.
pub(crate) fn parse(text: &str, passwords: Option<&[Secret]>) -> Result<Entries, String> {
    let mut entries = Entries::default();
    let mut budget = Budget::default();
    for section in text.split(BEGIN).skip(1) {
        let (label, rest) = section.split_once(DASHES).unwrap_or_default();
        let body = rest.split_once("-----END ").map(|(body, _)| body);
        let body = body.ok_or("a PEM section has no END line; the file may be truncated")?;
        match (label, passwords) {
            ("CERTIFICATE" | "X509 CERTIFICATE", _) => {
                entries.certificates.push(decode(body)?.into());
            }
            (label, Some(passwords)) if label.ends_with("PRIVATE KEY") => {
                entries.keys.push(key(label, body, passwords, &mut budget)?);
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

fn key(
    label: &str,
    body: &str,
    passwords: &[Secret],
    budget: &mut Budget,
) -> Result<PrivateKeyDer<'static>, String> {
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
            budget.charge(&der)?;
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
    // Kafka's manual encrypts keys with the 3DES scheme of PKCS12.
    pkcs12::decrypt_key(der, password)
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
