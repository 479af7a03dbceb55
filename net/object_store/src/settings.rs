//! The `remote.storage.*` keys of a node, which name a store.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use ureq::Proxy;
use ureq::http::Uri;

const URL: &str = "remote.storage.url";
const ENDPOINT: &str = "remote.storage.endpoint";
const ADDRESSING: &str = "remote.storage.addressing";
const PROXY: &str = "remote.storage.proxy";
const REGION: &str = "remote.storage.region";
const SOURCE: &str = "remote.storage.credentials.source";
const FILE: &str = "remote.storage.credentials.file";
pub(crate) const TRUSTSTORE: &str = "remote.storage.truststore.location";

/// Leaves enough of S3's 1,024 bytes for the rest of a key.
const PREFIX_LENGTH_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settings {
    S3(S3Settings),
    Directory(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Settings {
    pub(crate) bucket: String,
    /// The HTTP address of the bucket, without a final slash.
    pub(crate) bucket_url: String,
    /// Empty, or with a final slash.
    pub(crate) prefix: String,
    pub(crate) region: String,
    pub(crate) source: Source,
    pub(crate) truststore: Option<String>,
    /// Its `Debug` omits the password.
    pub(crate) proxy: Option<Proxy>,
}

/// The one source of credentials. There is no fallback to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    File(PathBuf),
    Environment,
    WebIdentity,
    Container,
    Instance,
}

/// A key has a value that cannot be used. The message omits the value, which may have a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {reason}")]
pub struct InvalidSettings {
    pub key: &'static str,
    pub reason: &'static str,
}

impl Settings {
    /// Reads the keys without any I/O. Without a URL, the store is the directory `default`.
    pub fn from_keys<'a>(
        get: impl Fn(&str) -> Option<&'a str>,
        default: PathBuf,
    ) -> Result<Self, InvalidSettings> {
        let get = |key: &str| get(key).map(str::trim).filter(|text| !text.is_empty());
        if let Some(rest) = get(URL).and_then(|url| url.strip_prefix("s3://")) {
            return S3Settings::from_keys(rest, &get).map(Self::S3);
        }
        let root = get(URL).map_or(Some(default), |url| {
            tls::file_of_url(url).filter(|it| it.is_absolute())
        });
        let root =
            root.ok_or_else(|| invalid(URL, "must be s3://bucket/prefix or file:///path"))?;
        // Records would otherwise go to a local directory while the operator expects them in a bucket.
        match [ENDPOINT, PROXY, REGION, FILE, TRUSTSTORE]
            .into_iter()
            .find(|key| get(key).is_some())
        {
            Some(key) => Err(invalid(key, "needs an s3:// address in remote.storage.url")),
            None => Ok(Self::Directory(root)),
        }
    }
}

impl S3Settings {
    fn from_keys<'a>(
        location: &str,
        get: &dyn Fn(&str) -> Option<&'a str>,
    ) -> Result<Self, InvalidSettings> {
        let location = location.trim_end_matches('/');
        if !location.split('/').all(is_plain) || location.len() > PREFIX_LENGTH_MAX {
            let reason = "must have a bucket, and up to 512 letters, digits, dots, hyphens, \
                          underscores and single slashes";
            return Err(invalid(URL, reason));
        }
        let (bucket, prefix) = match location.split_once('/') {
            Some((bucket, prefix)) => (bucket, format!("{prefix}/")),
            None => (location, String::new()),
        };
        let region = get(REGION).filter(|it| is_plain(it));
        let region = region.ok_or_else(|| {
            invalid(
                REGION,
                "must name the region of the bucket, such as us-east-1",
            )
        })?;
        let bucket_url = bucket_url(bucket, region, get)?;
        let proxy = get(PROXY).map(proxy).transpose()?;
        let source = match (get(SOURCE).unwrap_or("static"), get(FILE)) {
            ("static", Some(path)) => Source::File(path.into()),
            ("static", None) => Source::Environment,
            (_, Some(_)) => return Err(invalid(FILE, "applies only to static credentials")),
            ("web-identity", None) => Source::WebIdentity,
            ("container", None) => Source::Container,
            ("instance", None) => Source::Instance,
            _ => {
                return Err(invalid(
                    SOURCE,
                    "must be static, web-identity, container or instance",
                ));
            }
        };
        Ok(Self {
            bucket: bucket.to_owned(),
            bucket_url,
            prefix,
            region: region.to_owned(),
            source,
            truststore: get(TRUSTSTORE).map(str::to_owned),
            proxy,
        })
    }
}

fn bucket_url<'a>(
    bucket: &str,
    region: &str,
    get: &dyn Fn(&str) -> Option<&'a str>,
) -> Result<String, InvalidSettings> {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    let amazon = format!("https://s3.{region}.{domain}");
    let endpoint = get(ENDPOINT).map_or(&*amazon, |it| it.trim_end_matches('/'));
    let (Some(host), Some((scheme, authority))) = (host_of(endpoint), endpoint.split_once("://"))
    else {
        let reason = "must be http://host:port or https://host:port";
        return Err(invalid(ENDPOINT, reason));
    };
    let is_virtual = match get(ADDRESSING).map(str::to_ascii_lowercase).as_deref() {
        // Amazon's certificates do not cover a host name with further dots.
        None | Some("auto") => get(ENDPOINT).is_none() && !bucket.contains('.'),
        Some("path") => false,
        Some("virtual") if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() => {
            let reason = "cannot be virtual, because remote.storage.endpoint has an IP address";
            return Err(invalid(ADDRESSING, reason));
        }
        Some("virtual") => true,
        Some(_) => return Err(invalid(ADDRESSING, "must be auto, path or virtual")),
    };
    Ok(if is_virtual {
        format!("{scheme}://{bucket}.{authority}")
    } else {
        format!("{endpoint}/{bucket}")
    })
}

fn proxy(text: &str) -> Result<Proxy, InvalidSettings> {
    let is_valid = |rest: &str| {
        let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        // With one of these, a part of the password would become the host.
        !login.contains(['/', '?', '#']) && host_of(&format!("http://{address}")).is_some()
    };
    let rest = text.trim_end_matches('/').strip_prefix("http://");
    let proxy = rest
        .filter(|it| is_valid(it))
        .and_then(|_| always_tunnelling(&Proxy::new(text).ok()?));
    let reason =
        "must be http://host:port or http://user:password@host:port, with percent-encoding";
    proxy.ok_or_else(|| invalid(PROXY, reason))
}

/// The proxy may allow nothing but `CONNECT`, and by default ureq forwards plain HTTP without it.
fn always_tunnelling(proxy: &Proxy) -> Option<Proxy> {
    let builder = Proxy::builder(proxy.protocol()).force_tunnel(true);
    let mut builder = builder.host(proxy.host()).port(proxy.port());
    if let Some(user) = proxy.username() {
        builder = builder.username(user);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    builder.build().ok()
}

/// Returns whether the value of a key is an address that may have a password or a token in it.
pub fn is_secret_address(key: &str, value: &str) -> bool {
    let is_path = key == URL && tls::file_of_url(value.trim()).is_some_and(|it| it.is_absolute());
    [URL, ENDPOINT, PROXY].contains(&key) && !is_path && value.contains(['@', '?', '#'])
}

/// Shows where the objects are.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::S3(s3) => write!(f, "{}/{}", s3.bucket_url, s3.prefix),
            Self::Directory(root) => root.display().fmt(f),
        }
    }
}

fn invalid(key: &'static str, reason: &'static str) -> InvalidSettings {
    InvalidSettings { key, reason }
}

/// Returns whether a name means the same to every store, proxy and file system.
fn is_plain(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !matches!(name, "" | "." | "..") && name.bytes().all(is_allowed)
}

/// Returns the host of an HTTP address that has only a host and a port.
fn host_of(text: &str) -> Option<String> {
    let authority = text
        .strip_prefix("http://")
        .or_else(|| text.strip_prefix("https://"))
        .filter(|it| !it.contains(['@', '/', '?', '#']))?;
    let uri: Uri = text.parse().ok()?;
    let host = uri.host().filter(|it| !it.is_empty())?;
    (uri.port_u16().is_some() || host == authority).then(|| host.to_owned())
}
