//! A client's TLS and SASL settings, read from Kafka's properties.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use sasl::{Credentials, Mechanism, jaas, oauth};
use tls::ClientTls;
use types::Secret;

use crate::error::Error;
use crate::login::Login;
use crate::properties::{ConfigError, Properties, read_bounded};

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// How a client connects. The default is plaintext without authentication. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Security {
    tls: Option<ClientTls>,
    sasl: Option<Arc<Source>>,
}

/// Where the credentials for each authentication come from.
#[derive(Debug)]
enum Source {
    Fixed(Credentials),
    Token(TokenSource, Vec<(String, String)>),
}

#[derive(Debug)]
enum TokenSource {
    /// A file that something else keeps current.
    File(PathBuf),
    /// OAuth's client credentials grant.
    Endpoint {
        http: tls::HttpClient,
        authorization: Secret,
        scope: Option<String>,
    },
}

impl Security {
    /// Reads `security.protocol` with the `ssl.*` and `sasl.*` properties that it needs, and loads
    /// the key and trust stores. Other properties are ignored.
    pub fn from_properties(properties: &Properties) -> Result<Self, ConfigError> {
        let protocol = properties.get("security.protocol").unwrap_or("PLAINTEXT");
        let (has_tls, has_sasl) = match protocol.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                let reason = "must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
                return Err(invalid("security.protocol", reason));
            }
        };
        let mut security = Self::default();
        if has_sasl {
            security.sasl = Some(Arc::new(Source::of(properties)?));
        }
        if has_tls {
            let settings = tls::Settings::from_properties(|key| properties.get(key))?;
            security.tls = Some(ClientTls::new(&settings)?);
        }
        Ok(security)
    }

    /// Replaces the SASL settings with fixed credentials.
    #[must_use]
    pub fn with_credentials(mut self, credentials: Credentials) -> Self {
        self.sasl = Some(Arc::new(Source::Fixed(credentials)));
        self
    }

    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub fn has_sasl(&self) -> bool {
        self.sasl.is_some()
    }

    /// Returns the hash of the SCRAM credential with which the client logs in, if it uses SCRAM.
    pub fn scram_hash(&self) -> Option<sasl::scram::Hash> {
        match self.sasl.as_deref()? {
            Source::Fixed(Credentials::Scram { hash, .. }) => Some(*hash),
            Source::Fixed(_) | Source::Token(..) => None,
        }
    }

    /// Creates the TLS state for a connection to `host:port`, or returns `None` without TLS.
    pub fn tls(&self, address: &str) -> Result<Option<rustls::ClientConnection>, Error> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']);
        let connection = self.tls.as_ref().map(|tls| tls.connection(host));
        connection.transpose().map_err(|source| Error::Tls {
            address: address.to_owned(),
            source,
        })
    }

    /// Prepares one authentication, or returns `None` without SASL.
    pub fn login(&self) -> Result<Option<Login>, Error> {
        let credentials = self.credentials()?;
        Ok(credentials.map(|credentials| Login::new(&credentials, entropy())))
    }

    /// Returns the current credentials. This may read a token from a file or request one.
    pub fn credentials(&self) -> Result<Option<Credentials>, Error> {
        let credentials = |source: &Source| match source {
            Source::Fixed(credentials) => Ok(credentials.clone()),
            Source::Token(source, extensions) => Ok(Credentials::Bearer {
                token: source.token().map_err(Error::Token)?,
                extensions: extensions.clone(),
            }),
        };
        self.sasl.as_deref().map(credentials).transpose()
    }
}

/// Returns random bytes from the operating system, for nonces and salts.
pub fn entropy() -> [u8; 32] {
    let mut bytes = [0; 32];
    let filled = tls::provider().secure_random.fill(&mut bytes);
    filled.expect("the operating system provides random bytes");
    bytes
}

impl Source {
    fn of(properties: &Properties) -> Result<Self, ConfigError> {
        // The second name is librdkafka's.
        let name = (properties.get("sasl.mechanism")).or_else(|| properties.get("sasl.mechanisms"));
        let reason = "must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";
        let mechanism = name.and_then(|it| Mechanism::from_name(&it.to_ascii_uppercase()));
        let mechanism = mechanism.ok_or_else(|| invalid("sasl.mechanism", reason))?;
        let entry = properties.get(JAAS).map(jaas::parse).transpose();
        let entry = entry.map_err(|error| invalid(JAAS, error.to_string()))?;
        let options = Options {
            properties,
            entry: &entry.unwrap_or_default(),
        };
        if mechanism == Mechanism::OAuthBearer {
            let extensions = options.entry.options.iter().filter_map(|(key, value)| {
                let key = key.strip_prefix("extension_")?;
                Some((key.to_owned(), value.expose().to_owned()))
            });
            return Ok(Self::Token(TokenSource::of(options)?, extensions.collect()));
        }
        let user = options.require(&["sasl.username"], "username")?.to_owned();
        let password = Secret::new(options.require(&["sasl.password"], "password")?);
        Ok(Self::Fixed(match mechanism {
            Mechanism::Scram(hash) => Credentials::Scram {
                hash,
                user,
                password,
            },
            Mechanism::Plain | Mechanism::OAuthBearer => Credentials::Plain { user, password },
        }))
    }
}

/// Looks up settings that may be either properties or options of the JAAS line.
#[derive(Clone, Copy)]
struct Options<'a> {
    properties: &'a Properties,
    entry: &'a jaas::Entry,
}

impl<'a> Options<'a> {
    fn get(self, keys: &[&str], option: &str) -> Option<&'a str> {
        let property = keys.iter().find_map(|key| self.properties.get(key));
        property.or_else(|| self.entry.options.get(option).map(Secret::expose))
    }

    fn require(self, keys: &[&str], option: &str) -> Result<&'a str, ConfigError> {
        let value = self.get(keys, option);
        value.ok_or_else(|| invalid(JAAS, format!("the option {option}=\"...\" is missing")))
    }
}

impl TokenSource {
    fn of(options: Options<'_>) -> Result<Self, ConfigError> {
        let reason = "must be a file: URL with a token, or the URL of a token endpoint";
        let url = options.properties.get(TOKEN_URL).unwrap_or_default();
        if let Some(path) = tls::file_of_url(url) {
            return Ok(Self::File(path));
        }
        if !tls::is_http_url(url) {
            return Err(invalid(TOKEN_URL, reason));
        }
        let id = [
            "sasl.oauthbearer.client.credentials.client.id",
            "sasl.oauthbearer.client.id",
        ];
        let secret = [
            "sasl.oauthbearer.client.credentials.client.secret",
            "sasl.oauthbearer.client.secret",
        ];
        let id = options.require(&id, "clientId")?;
        let secret = options.require(&secret, "clientSecret")?;
        // As in Kafka, the trust store for the endpoint is set in the JAAS line.
        let settings = tls::Settings::from_properties(|key| options.get(&[], key))?;
        let scope = options.get(&["sasl.oauthbearer.scope"], "scope");
        Ok(Self::Endpoint {
            http: tls::HttpClient::new(url, &settings)?,
            authorization: oauth::basic_authorization(id, secret),
            scope: scope.map(str::to_owned),
        })
    }

    fn token(&self) -> io::Result<Secret> {
        match self {
            Self::File(path) => {
                let bytes = read_bounded(path).map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
                })?;
                Ok(Secret::new(String::from_utf8_lossy(&bytes).trim()))
            }
            Self::Endpoint {
                http,
                authorization,
                scope,
            } => {
                let mut form = vec![("grant_type", "client_credentials")];
                form.extend(scope.as_deref().map(|scope| ("scope", scope)));
                let response = http.post_form(authorization, &form)?;
                let token = oauth::access_token(&response);
                token.ok_or_else(|| io::Error::other("the endpoint's response has no access_token"))
            }
        }
    }
}

fn invalid(key: &'static str, reason: impl Into<String>) -> ConfigError {
    let reason = reason.into();
    ConfigError::Invalid { key, reason }
}

#[cfg(test)]
mod tests {
    use sasl::scram::Hash;

    use super::*;

    fn read(text: &str) -> Result<Security, String> {
        Security::from_properties(&Properties::parse(text)).map_err(|error| error.to_string())
    }

    #[test]
    fn credentials_are_read_in_the_forms_of_java_and_librdkafka() {
        let java = "\u{feff}security.protocol\t= sasl_plaintext \r\nsasl.mechanism: SCRAM-SHA-512\r\n\
            sasl.jaas.config=a.ScramLoginModule required \\\r\n\tusername=\"alice\" \\\r\n\
            \tpassword=\"a=b; c\";\r\n";
        let librdkafka = "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=SCRAM-SHA-512\n\
            sasl.username=alice\nsasl.password=a=b; c";
        for text in [java, librdkafka] {
            let want = Credentials::Scram {
                hash: Hash::Sha512,
                user: "alice".to_owned(),
                password: Secret::new("a=b; c"),
            };
            let security = read(text).unwrap();
            assert_eq!(security.credentials().unwrap(), Some(want));
            let shown = format!("{security:?} {:?}", Properties::parse(text));
            assert!(!shown.contains("a=b"), "{shown}");
        }
    }

    #[test]
    fn an_error_names_the_property_and_quotes_no_value() {
        for (rest, want) in [
            ("", "sasl.mechanism: must be"),
            ("sasl.mechanism=OAUTHBEARER", TOKEN_URL),
            ("sasl.mechanism=PLAIN\nsasl.password=hunter2", "username"),
            (
                "sasl.mechanism=PLAIN\nsasl.jaas.config=M required p=hunter2",
                "semicolon",
            ),
        ] {
            let error = read(&format!("security.protocol=SASL_PLAINTEXT\n{rest}")).unwrap_err();
            assert!(
                error.contains(want) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
