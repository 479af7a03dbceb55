//! Kafka's `ssl.*` properties that clients and listeners have in common.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{ALL_CIPHER_SUITES, default_provider};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};
use types::Secret;
use types::properties::split_list;

use crate::error::Error;

/// The properties that [`Settings::from_properties`] reads.
pub const KEYS: &[&str] = &[
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.key.password",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "ssl.endpoint.identification.algorithm",
];

/// Versions that old configurations list, and that Java no longer negotiates either.
const OBSOLETE_VERSIONS: &[&str] = &["TLSv1", "TLSv1.1"];

/// Returns the cryptography that all of riverrun's TLS uses.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(default_provider())
}

/// The stores, versions and cipher suites of one side.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    pub(crate) keystore: Option<Store>,
    pub(crate) truststore: Option<Store>,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    suites: Vec<SupportedCipherSuite>,
    pub(crate) verifies_host: bool,
}

/// A key store or a trust store. Its format is recognized by its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Store {
    /// The property that names or contains it.
    pub(crate) key: &'static str,
    pub(crate) source: Source,
    /// The passwords to try, in order.
    pub(crate) passwords: Vec<Secret>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    File(PathBuf),
    Inline(Secret),
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::File(path) => write!(f, "{} {}", self.key, path.display()),
            Source::Inline(_) => f.write_str(self.key),
        }
    }
}

impl Store {
    /// Returns the property with the password of a store in a file.
    pub(crate) fn password_key(&self) -> String {
        self.key.replace("location", "password")
    }

    pub(crate) fn error(&self, reason: impl Into<String>) -> Error {
        Error::new(self.to_string(), reason)
    }
}

impl Settings {
    /// Reads the properties in [`KEYS`] without opening any file.
    pub fn from_properties<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, Error> {
        let set = |key: &str| get(key).filter(|text| !text.trim().is_empty());
        let passwords = |keys: &[&str]| -> Vec<Secret> {
            let given = keys.iter().filter_map(|key| get(key));
            given.map(Secret::new).collect()
        };
        let (key, chain) = ("ssl.keystore.key", "ssl.keystore.certificate.chain");
        let inline = match (set(key), set(chain)) {
            (Some(key), Some(chain)) => Some(format!("{key}\n{chain}")),
            (None, None) => None,
            (Some(_), None) => return Err(Error::new(key, format!("{chain} must be set too"))),
            (None, Some(_)) => return Err(Error::new(chain, format!("{key} must be set too"))),
        };
        let (keys, trusted) = ("ssl.keystore.location", "ssl.truststore.location");
        let certificates = "ssl.truststore.certificates";
        let suites = suites(set("ssl.cipher.suites"))?;
        let identification = "ssl.endpoint.identification.algorithm";
        Ok(Self {
            keystore: store(
                (keys, set(keys)),
                (key, inline.as_deref()),
                passwords(&["ssl.keystore.password", "ssl.key.password"]),
            )?,
            truststore: store(
                (trusted, set(trusted)),
                (certificates, set(certificates)),
                passwords(&["ssl.truststore.password"]),
            )?,
            versions: versions(set("ssl.enabled.protocols"), &suites)?,
            suites,
            verifies_host: match get(identification).map(str::trim) {
                Some("") => false,
                Some(other) if !other.eq_ignore_ascii_case("https") => {
                    let reason = "use https, or leave it empty to accept any host name";
                    return Err(Error::new(identification, reason));
                }
                _ => true,
            },
        })
    }

    /// Returns the property of the key store, followed by its path if it is a file.
    pub fn keystore_name(&self) -> Option<String> {
        self.keystore.as_ref().map(ToString::to_string)
    }

    /// Returns the provider, limited to the configured cipher suites.
    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        Arc::new(CryptoProvider {
            cipher_suites: self.suites.clone(),
            ..default_provider()
        })
    }
}

fn store(
    file: (&'static str, Option<&str>),
    inline: (&'static str, Option<&str>),
    passwords: Vec<Secret>,
) -> Result<Option<Store>, Error> {
    let (key, source) = match (file, inline) {
        ((_, None), (_, None)) => return Ok(None),
        ((key, Some(path)), (_, None)) => {
            if path.contains("-----BEGIN") {
                let reason = format!("this is PEM text, not a path; use {}", inline.0);
                return Err(Error::new(key, reason));
            }
            (key, Source::File(path.trim().into()))
        }
        ((_, None), (key, Some(text))) => (key, Source::Inline(Secret::new(text))),
        ((key, Some(_)), (other, Some(_))) => {
            return Err(Error::new(key, format!("{other} is set too; remove one")));
        }
    };
    Ok(Some(Store {
        key,
        source,
        passwords,
    }))
}

/// Returns the listed versions that have a cipher suite.
fn versions(
    list: Option<&str>,
    suites: &[SupportedCipherSuite],
) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    const KEY: &str = "ssl.enabled.protocols";
    let mut versions = Vec::new();
    for name in split_list(list.unwrap_or("TLSv1.2,TLSv1.3")) {
        match name {
            _ if name.eq_ignore_ascii_case("TLSv1.2") => versions.push(&TLS12),
            _ if name.eq_ignore_ascii_case("TLSv1.3") => versions.push(&TLS13),
            _ if OBSOLETE_VERSIONS.contains(&name) => {}
            _ => {
                let reason = format!("{name:?} is not supported; use TLSv1.2 and TLSv1.3");
                return Err(Error::new(KEY, reason));
            }
        }
    }
    if versions.is_empty() {
        return Err(Error::new(KEY, "only TLSv1.2 and TLSv1.3 are supported"));
    }
    versions.retain(|&version| suites.iter().any(|suite| suite.version() == version));
    if versions.is_empty() {
        let reason = "no suite in ssl.cipher.suites belongs to these versions";
        return Err(Error::new(KEY, reason));
    }
    Ok(versions)
}

/// Returns the listed suites that rustls has. Leaving out the others only narrows the list.
fn suites(list: Option<&str>) -> Result<Vec<SupportedCipherSuite>, Error> {
    let all = ALL_CIPHER_SUITES;
    let Some(list) = list else {
        return Ok(all.to_vec());
    };
    let name = |suite: &SupportedCipherSuite| {
        let name = suite.suite().as_str().unwrap_or_default();
        name.replace("TLS13_", "TLS_")
    };
    let find = |wanted: &str| all.iter().copied().find(|suite| name(suite) == wanted);
    let suites: Vec<_> = split_list(list).filter_map(find).collect();
    let is_name = |it: &str| it.starts_with("TLS_") || it.starts_with("SSL_");
    let problem = match split_list(list).find(|it| !is_name(it)) {
        Some(other) => format!("{other:?} is not the standard name of a suite"),
        None if suites.is_empty() => "none of these suites is supported".to_owned(),
        None => return Ok(suites),
    };
    let known: Vec<_> = all.iter().map(name).collect();
    let reason = format!("{problem}; choose from {}", known.join(", "));
    Err(Error::new("ssl.cipher.suites", reason))
}
