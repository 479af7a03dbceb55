//! Loads key stores and trust stores in PEM and PKCS12 format.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error as Pkcs12Error;
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use types::Secret;

use crate::certificate::Certificate;
use crate::error::Error;
use crate::pem::{self, Entries};
use crate::settings::{Settings, Source, Store, provider};

/// The maximum size of a store. A bundle of all public authorities has about 200 KiB.
const SIZE_MAX: u64 = 16 << 20;

/// The first bytes of Java's own formats, JKS and JCEKS.
const JAVA_MAGIC: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];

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
                Source::File(path) => read_file(path).map_err(|reason| store.error(reason)),
            },
        };
        Ok(Self {
            keystore: read(&settings.keystore)?,
            truststore: read(&settings.truststore)?,
        })
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let unreadable = |error: std::io::Error| format!("the file cannot be read: {error}");
    // Opening a pipe could block forever.
    if !path.metadata().map_err(unreadable)?.is_file() {
        return Err("this is not a regular file".to_owned());
    }
    let mut bytes = Vec::new();
    let mut file = File::open(path).map_err(unreadable)?.take(SIZE_MAX);
    file.read_to_end(&mut bytes).map_err(unreadable)?;
    if file.limit() == 0 {
        return Err("the file is too large for a key store or trust store".to_owned());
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
        let entries = entries(store, bytes, true)?;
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
        let key = provider().key_provider.load_private_key(key).map_err(|_| {
            "the private key is damaged or not supported; use RSA with 2048 to 4096 bits, ECDSA \
             with P-256 or P-384, or Ed25519"
        })?;
        let public = key.public_key().map(|it| it.to_vec()).unwrap_or_default();
        let own = all.iter().filter(|it| it.public_key == public);
        let own = own.max_by_key(|it| (it.check_validity(now).is_ok(), it.not_after));
        let own = own.ok_or_else(|| {
            let subject = &all[0].subject;
            format!("the private key does not match the certificate of {subject:?}")
        })?;
        own.check_validity(now)?;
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

/// The certificates that one side trusts.
#[derive(Debug)]
pub(crate) struct Trusted {
    pub(crate) roots: Arc<RootCertStore>,
    /// Empty for the system's authorities.
    pub(crate) certificates: Vec<Certificate>,
}

impl Trusted {
    pub(crate) fn parse(store: &Store, bytes: &[u8]) -> Result<Self, Error> {
        let certificates = certificates(store, &entries(store, bytes, false)?)?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.der.clone()).map_err(|error| {
                let subject = &certificate.subject;
                store.error(format!(
                    "the certificate of {subject:?} is unusable: {error}"
                ))
            })?;
        }
        Ok(Self {
            roots: Arc::new(roots),
            certificates,
        })
    }

    /// Returns the authorities of the operating system, which may be none.
    pub(crate) fn system() -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Self {
            roots: Arc::new(roots),
            certificates: Vec::new(),
        }
    }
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

fn entries(store: &Store, bytes: &[u8], has_keys: bool) -> Result<Entries, Error> {
    let text = String::from_utf8_lossy(bytes);
    let parsed = if JAVA_MAGIC.iter().any(|magic| bytes.starts_with(magic)) {
        let path = match &store.source {
            Source::File(path) => path.display().to_string(),
            Source::Inline(_) => "FILE".to_owned(),
        };
        Err(format!(
            "the JKS format is not supported; convert it with `keytool -importkeystore \
             -srckeystore {path} -destkeystore {path}.p12 -deststoretype PKCS12`"
        ))
    } else if text.contains(pem::BEGIN) {
        pem::parse(&text, has_keys.then_some(store.passwords.as_slice()))
    } else if bytes.is_empty() {
        Err("the file is empty".to_owned())
    } else if Certificate::parse(bytes).is_some() {
        Ok(Entries {
            keys: Vec::new(),
            certificates: vec![bytes.to_vec().into()],
        })
    } else if bytes.starts_with(&[0x30]) {
        pkcs12(store, bytes)
    } else {
        Err("the content is neither PEM nor PKCS12".to_owned())
    };
    parsed.map_err(|reason| store.error(reason))
}

fn pkcs12(store: &Store, bytes: &[u8]) -> Result<Entries, String> {
    let open = |password: &str| Pkcs12Archive::from_pkcs12(bytes, password);
    let first = open(store.passwords.first().map_or("", Secret::expose));
    let others = || store.passwords.iter().skip(1).map(|it| open(it.expose()));
    let opened = first.or_else(|error| others().find_map(Result::ok).ok_or(error));
    let key = store.key.replace("location", "password");
    let archive = opened.map_err(|error| match error {
        Pkcs12Error::MacError(_) if store.passwords.is_empty() => {
            format!("the PKCS12 store has a password, but {key} is not set")
        }
        Pkcs12Error::MacError(_) => format!("{key} is wrong, or the PKCS12 store is damaged"),
        Pkcs12Error::UnpadError | Pkcs12Error::Pkcs5Error(_) => {
            format!("an entry of the PKCS12 store cannot be decrypted with {key}")
        }
        other => format!("the PKCS12 store is damaged or not supported: {other}"),
    })?;
    let keys = archive.keys.iter().map(|it| it.key.as_der().to_vec());
    let certificates = archive.certs.iter().map(|it| it.cert.as_der().to_vec());
    Ok(Entries {
        keys: keys.map(|it| PrivateKeyDer::Pkcs8(it.into())).collect(),
        certificates: certificates.map(Into::into).collect(),
    })
}
