//! The SASL settings of each listener, parsed and checked.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use sasl::{Mechanism, jaas, jwt, plain};
use server::LoginPolicy;
use types::ByteCount;

use super::security::{Scope, Security};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";
const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";

/// The settings of one SASL listener.
#[derive(Clone, Debug)]
pub struct SaslConfig {
    pub policy: LoginPolicy,
    /// Empty unless PLAIN is enabled.
    pub passwords: plain::Users,
    /// Set if OAUTHBEARER is enabled.
    pub tokens: Option<TokenConfig>,
    /// Whether the client also needs a certificate.
    pub needs_certificate: bool,
}

#[derive(Clone, Debug)]
pub struct TokenConfig {
    pub rules: jwt::Rules,
    pub keys: KeyLocation,
}

/// Where the identity provider's key set is.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyLocation {
    File(PathBuf),
    Url {
        url: String,
        /// The trust store for HTTPS.
        tls: Box<tls::Settings>,
        refresh_interval: Duration,
    },
}

impl SaslConfig {
    /// Parses the settings of every listener, in order. A listener without SASL has none.
    pub fn of_listeners(security: &Security) -> Result<Vec<Option<Self>>, String> {
        let listeners = security.listeners().iter().map(|listener| {
            let has_sasl = listener.protocol.has_sasl();
            let needs_certificate = security.client_auth(listener) == tls::ClientAuth::Required;
            let scope = security.listener(&listener.name);
            let config = has_sasl.then(|| Self::of(&scope, needs_certificate));
            let config = config.transpose();
            config.map_err(|reason| format!("listener {}: {reason}", listener.name))
        });
        listeners.collect()
    }

    fn of(listener: &Scope<'_>, needs_certificate: bool) -> Result<Self, String> {
        let mut mechanisms = BTreeMap::new();
        let (mut passwords, mut tokens) = (plain::Users::default(), None);
        for name in listener.list(MECHANISMS) {
            let mechanism = Mechanism::from_name(&name.to_ascii_uppercase());
            let mechanism = mechanism.ok_or_else(|| unsupported(listener, name))?;
            let scope = listener.mechanism(mechanism.name());
            check_handler(&scope, mechanism)?;
            let entry = login_module(&scope, mechanism)?;
            match mechanism {
                Mechanism::Plain => passwords = users(&entry)?,
                Mechanism::Scram(_) => {}
                Mechanism::OAuthBearer => tokens = Some(TokenConfig::of(&scope, &entry)?),
            }
            let lifetime = milliseconds(&scope, "connections.max.reauth.ms");
            mechanisms.insert(mechanism, Some(lifetime).filter(|it| !it.is_zero()));
        }
        if mechanisms.is_empty() {
            return Err(format!("set {MECHANISMS}, for example to SCRAM-SHA-512"));
        }
        let policy = LoginPolicy {
            mechanisms,
            frame_max: ByteCount(count(listener, "sasl.server.max.receive.size")),
            failure_delay: milliseconds(listener, "connection.failed.authentication.delay.ms"),
            failures_max: Self::failures_max(listener),
        };
        Ok(Self {
            policy,
            passwords,
            tokens,
            needs_certificate,
        })
    }

    /// Returns the limit on failed logins, or `None` if it is off.
    pub fn failures_max(scope: &Scope<'_>) -> Option<NonZeroU32> {
        let limit = count(scope, "connection.failed.authentication.max.per.minute");
        NonZeroU32::new(u32::try_from(limit).unwrap_or(u32::MAX))
    }
}

fn unsupported(scope: &Scope<'_>, name: &str) -> String {
    let supported = Mechanism::ALL.map(Mechanism::name).join(", ");
    let key = scope.name_of(MECHANISMS);
    format!("{key}: {name:?} is not supported; use {supported}")
}

/// Accepts only Kafka's own callback handler, because another class would decide differently.
fn check_handler(scope: &Scope<'_>, mechanism: Mechanism) -> Result<(), String> {
    const KEY: &str = "sasl.server.callback.handler.class";
    let known: &[&str] = match mechanism {
        Mechanism::Plain => &["plain.internals.PlainServerCallbackHandler"],
        Mechanism::Scram(_) => &["scram.internals.ScramServerCallbackHandler"],
        Mechanism::OAuthBearer => &[
            "oauthbearer.OAuthBearerValidatorCallbackHandler",
            "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
        ],
    };
    let Some(class) = scope.text(KEY).map(str::trim) else {
        return Ok(());
    };
    let name = class.strip_prefix("org.apache.kafka.common.security.");
    if name.is_some_and(|name| known.contains(&name)) {
        return Ok(());
    }
    let key = scope.name_of(KEY);
    Err(format!(
        "{key}: {class:?} is not supported for {mechanism}: riverrun cannot load Java classes"
    ))
}

/// Parses a mechanism's JAAS line, if it has one.
fn login_module(scope: &Scope<'_>, mechanism: Mechanism) -> Result<jaas::Entry, String> {
    let Some(line) = scope.secret(JAAS) else {
        return Ok(jaas::Entry::default());
    };
    let key = scope.name_of(JAAS);
    let entry = jaas::parse(line.expose()).map_err(|error| format!("{key}: {error}"))?;
    let is_known = (Mechanism::ALL.iter()).any(|it| it.login_module() == entry.class);
    if !is_known {
        let class = mechanism.login_module();
        return Err(format!(
            "{key}: the login module is not supported; use {class}"
        ));
    }
    Ok(entry)
}

fn users(entry: &jaas::Entry) -> Result<plain::Users, String> {
    let users = plain::Users::of(entry);
    if users.is_empty() {
        let class = Mechanism::Plain.login_module();
        return Err(format!(
            "PLAIN has no users: set {JAAS} to {class} required user_NAME=\"PASSWORD\";"
        ));
    }
    Ok(users)
}

impl TokenConfig {
    fn of(scope: &Scope<'_>, entry: &jaas::Entry) -> Result<Self, String> {
        let text = |key| scope.text(key).map(str::trim).filter(|it| !it.is_empty());
        let keys = KeyLocation::of(scope, text(KEYS_URL), entry)?;
        let audiences = scope.list(AUDIENCE);
        for (is_set, key, waiver) in [
            (text(ISSUER).is_some(), ISSUER, "issuer"),
            (!audiences.is_empty(), AUDIENCE, "audience"),
        ] {
            let waiver = format!("sasl.oauthbearer.allow.unverified.{waiver}");
            if !is_set && !scope.flag(&waiver) {
                return Err(format!(
                    "set {key}, or tokens that are meant for other services would be accepted; to \
                     allow that, set {waiver}=true"
                ));
            }
        }
        let skew = count(scope, "sasl.oauthbearer.clock.skew.seconds");
        let subject_claim = text("sasl.oauthbearer.sub.claim.name");
        let rules = jwt::Rules {
            issuer: text(ISSUER).map(str::to_owned),
            audiences: audiences.into_iter().map(str::to_owned).collect(),
            subject_claim: subject_claim.unwrap_or("sub").to_owned(),
            clock_skew: Duration::from_secs(skew),
        };
        Ok(Self { rules, keys })
    }
}

impl KeyLocation {
    fn of(scope: &Scope<'_>, url: Option<&str>, entry: &jaas::Entry) -> Result<Self, String> {
        let Some(url) = url else {
            return Err(format!(
                "set {KEYS_URL}: OAUTHBEARER accepts only signed tokens"
            ));
        };
        if let Some(path) = tls::file_of_url(url) {
            return Ok(Self::File(path));
        }
        if !tls::is_http_url(url) {
            let key = scope.name_of(KEYS_URL);
            return Err(format!("{key} must start with https:, http: or file:"));
        }
        // As in Kafka, the trust store for the endpoint is set in the JAAS line.
        let option = |key: &str| entry.options.get(key).map(types::Secret::expose);
        let tls = tls::Settings::from_properties(option);
        Ok(Self::Url {
            url: url.to_owned(),
            tls: Box::new(tls.map_err(|error| format!("{}: {error}", scope.name_of(JAAS)))?),
            refresh_interval: milliseconds(scope, "sasl.oauthbearer.jwks.endpoint.refresh.ms"),
        })
    }
}

fn count(scope: &Scope<'_>, key: &str) -> u64 {
    let number = scope.number(key);
    number.and_then(|it| u64::try_from(it).ok()).unwrap_or(0)
}

fn milliseconds(scope: &Scope<'_>, key: &str) -> Duration {
    Duration::from_millis(count(scope, key))
}
