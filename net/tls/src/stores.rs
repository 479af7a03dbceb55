//! Loads key stores and trust stores in PEM, PKCS12 and JKS format.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;
use crate::entries::{Entries, Purpose};
use crate::error::Error;
use crate::settings::{Settings, Source, Store, provider};
use crate::{jks, pem, pkcs12, pss};

/// The maximum size of a store. A bundle of all public authorities has about 200 KiB.
const SIZE_MAX: u64 = 16 << 20;

/// The unparsed bytes of both stores. Comparing them is a cheap way to detect a change.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreContents {
    pub(crate) keystore: Vec<u8>,
    pub(crate) truststore: Vec<u8>,
}

impl StoreContents {
    /// Reads the files, following symbolic links. This blocks.
    pub fn read(settings: &Settings) -> Result<Self, Error> {
        let read = |store: &Option<Store>| match store {
            None => Ok(Vec::new()),
            Some(store) => match &store.source {
                Source::Inline(text) => Ok(text.expose().as_bytes().to_vec()),
                Source::File(path) => {
                    read_file(path, SIZE_MAX).map_err(|reason| store.error(reason))
                }
            },
        };
        Ok(Self {
            keystore: read(&settings.keystore)?,
            truststore: read(&settings.truststore)?,
        })
    }
}

/// Reads a regular file of up to `size_max` bytes. This blocks.
pub fn read_file(path: &Path, size_max: u64) -> Result<Vec<u8>, String> {
    let unreadable = |error: std::io::Error| format!("the file cannot be read: {error}");
    // Opening a pipe could block forever.
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err("this is not a regular file".to_owned());
    }
    let mut bytes = Vec::new();
    let mut file = File::open(path).map_err(unreadable)?.take(size_max + 1);
    file.read_to_end(&mut bytes).map_err(unreadable)?;
    if file.limit() == 0 {
        return Err(format!(
            "the file is too large: the limit is {size_max} bytes"
        ));
    }
    Ok(bytes)
}

/// A private key with its certificates, beginning with its own.
pub(crate) struct Identity {
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) chain: Vec<Certificate>,
}

impl Identity {
    /// Parses a key store, and checks that its key belongs to a certificate that is valid at `now`.
    pub(crate) fn parse(store: &Store, bytes: &[u8], now: i64) -> Result<Self, Error> {
        let entries = entries(store, bytes, Purpose::Keys)?;
        let certificates = certificates(store, &entries)?;
        let mut problem = "there is no private key".to_owned();
        for key in entries.keys {
            match Self::of(key, &certificates, now) {
                Ok(identity) => return Ok(identity),
                Err(reason) => problem = reason,
            }
        }
        Err(store.error(problem))
    }

    fn of(key: PrivateKeyDer<'static>, all: &[Certificate], now: i64) -> Result<Self, String> {
        let key = pss::unmarked_key(&key).unwrap_or(key);
        let mut key = provider().key_provider.load_private_key(key).map_err(|_| {
            "the private key is damaged or not supported; use RSA with 2048 to 8192 bits, ECDSA \
             with P-256, P-384 or P-521, or Ed25519"
        })?;
        let public = key.public_key().map_or_default(|it| it.to_vec());
        let own = all.iter().filter(|it| {
            it.public_key == public || it.unmarked_pss_key().as_ref() == Some(&public)
        });
        let own = own.max_by_key(|it| (it.check_validity(now).is_ok(), it.not_after));
        let own = own.ok_or_else(|| {
            let subject = &all[0].subject;
            format!("the private key does not match the certificate of {subject:?}")
        })?;
        own.check_validity(now)?;
        if own.public_key != public {
            key = Arc::new(pss::MarkedKey(key));
        }
        // PKCS12 has no order, and may hold unrelated certificates.
        let mut chain = vec![own.clone()];
        while let Some(last) = chain.last().filter(|it| !it.is_self_issued())
            && let Some(issuer) = (all.iter())
                .filter(|it| it.subject.eq_ignore_ascii_case(&last.issuer) && !chain.contains(it))
                .max_by_key(|it| (it.check_validity(now).is_ok(), !it.is_self_issued()))
        {
            chain.push(issuer.clone());
        }
        let ders = chain.iter().map(|it| it.der.clone()).collect();
        Ok(Self {
            key: Arc::new(CertifiedKey::new(ders, key)),
            chain,
        })
    }
}

/// Parses a trust store.
pub(crate) fn trusted(store: &Store, bytes: &[u8]) -> Result<Vec<Certificate>, Error> {
    certificates(store, &entries(store, bytes, Purpose::Trust)?)
}

/// Parses the certificates of a store, of which there must be at least one.
fn certificates(store: &Store, entries: &Entries) -> Result<Vec<Certificate>, Error> {
    if entries.certificates.is_empty() {
        return Err(store.error("there is no certificate"));
    }
    let parse = |der: &CertificateDer<'_>| Certificate::parse(der);
    let parsed: Option<_> = entries.certificates.iter().map(parse).collect();
    parsed.ok_or_else(|| store.error("a certificate is damaged"))
}

fn entries(store: &Store, bytes: &[u8], purpose: Purpose) -> Result<Entries, Error> {
    let text = String::from_utf8_lossy(bytes);
    let parsed = if jks::is_store(bytes) {
        jks::parse(store, bytes, purpose)
    } else if text.contains(pem::BEGIN) {
        pem::parse(
            &text,
            (purpose == Purpose::Keys).then_some(store.passwords.as_slice()),
        )
    } else if bytes.is_empty() {
        Err("the file is empty".to_owned())
    } else if Certificate::parse(bytes).is_some() {
        Ok(Entries {
            keys: Vec::new(),
            certificates: vec![bytes.to_vec().into()],
        })
    } else if bytes.starts_with(&[0x30]) {
        pkcs12::parse(store, bytes, purpose)
    } else {
        Err("the content is neither PEM, PKCS12 nor JKS".to_owned())
    };
    parsed.map_err(|reason| store.error(reason))
}
