//! The table of security keys, with the rows for listeners and TLS.

use super::row::{SecurityKey, key, secret, text};
use super::sasl_keys::SASL_KEYS;
use crate::key::normalized;
use crate::kind::Kind;

pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";

pub(crate) fn keys() -> impl Iterator<Item = &'static SecurityKey> {
    TLS_KEYS.iter().chain(SASL_KEYS)
}

/// Finds the key in a normalized name, which may have a prefix. Returns that prefix too.
pub(crate) fn find(name: &str) -> Option<(&str, &'static SecurityKey)> {
    let split = |row: &'static SecurityKey| {
        let prefix = name.strip_suffix(row.key.name)?;
        let is_listener = prefix.starts_with("listener.name.") && prefix.ends_with('.');
        let is_admin = prefix == "admin." && row.key.name.starts_with("ssl.");
        (prefix.is_empty() || is_listener || is_admin).then_some((prefix, row))
    };
    keys()
        .filter_map(split)
        .min_by_key(|(prefix, _)| prefix.len())
}

/// Returns the names of the settings with a secret value, including those that have no effect.
pub(crate) fn secret_keys() -> impl Iterator<Item = &'static str> {
    let rows = keys().filter(|row| row.is_secret);
    rows.map(|row| row.key.name).chain([
        "sasl.oauthbearer.client.credentials.client.secret",
        "sasl.oauthbearer.assertion.private.key.passphrase",
    ])
}

/// Returns whether a normalized prefix is that of a mechanism.
pub(super) fn is_mechanism(prefix: &str) -> bool {
    [
        "plain.",
        "scram.sha.256.",
        "scram.sha.512.",
        "oauthbearer.",
        "gssapi.",
    ]
    .contains(&prefix)
}

/// Returns the name of a security setting for messages. If it runs on after a secret key, a
/// separator is missing, and the rest is a part of the secret.
pub(crate) fn shown_name(name: &str) -> String {
    let key = normalized(name);
    let ends = secret_keys().filter_map(|secret| Some(key.find(secret)? + secret.len()));
    match ends.min().filter(|&end| end < name.len()) {
        Some(end) => format!("{}...", &name[..end]),
        None => name.to_owned(),
    }
}

const STORE_TYPES: Kind = Kind::Choice(&["JKS", "PKCS12", "PEM"]);
const ALGORITHMS: Kind = Kind::Choice(&["SunX509", "NewSunX509", "PKIX", "X509"]);
const BY_CONTENT: &str = "No effect: the format of a store is recognized by its content.";
const JAVA_ONLY: &str = "No effect: certificates are always verified as in RFC 5280.";
const ANY_CHANGE: &str = "No effect: any valid certificate can replace the current one.";

const TLS_KEYS: &[SecurityKey] = &[
    text(
        PROTOCOL_MAP,
        "The security protocol of each listener, as in `inside:PLAINTEXT,outside:SASL_SSL`. A \
         listener that is named after a protocol needs no entry. On a node without any TLS or SASL \
         setting, all other listeners use `PLAINTEXT`.",
    ),
    text(
        "ssl.keystore.location",
        "The path of a PEM, PKCS12 or JKS file with the listener's private key, its certificate and \
         any intermediate certificates. Changes to the file apply to new connections within five \
         seconds.",
    ),
    key("ssl.keystore.type", STORE_TYPES, None, BY_CONTENT),
    secret(
        "ssl.keystore.password",
        "The password of a PKCS12 or JKS key store.",
    ),
    secret(
        "ssl.key.password",
        "The password of the private key, if it has its own.",
    ),
    secret(
        "ssl.keystore.key",
        "The private key as PEM text, in place of `ssl.keystore.location`.",
    ),
    secret(
        "ssl.keystore.certificate.chain",
        "The certificates of `ssl.keystore.key` as PEM text.",
    ),
    text(
        "ssl.truststore.location",
        "The path of a PEM, PKCS12 or JKS file with the authorities of clients, or their own \
         certificates. \
         Changes to the file apply to new connections within five seconds.",
    ),
    key("ssl.truststore.type", STORE_TYPES, None, BY_CONTENT),
    secret(
        "ssl.truststore.password",
        "The password of a PKCS12 or JKS trust store.",
    ),
    secret(
        "ssl.truststore.certificates",
        "The authorities as PEM text, in place of `ssl.truststore.location`.",
    ),
    key(
        "ssl.client.auth",
        Kind::Choice(&["none", "requested", "required"]),
        Some("none"),
        "Whether clients may or must present a certificate. A client without one is \
         `User:ANONYMOUS`. On a `SASL_SSL` listener, this key counts only with the listener's \
         prefix, and SASL provides the principal.",
    ),
    key(
        "ssl.principal.mapping.rules",
        Kind::Text,
        Some("DEFAULT"),
        "The rules that turn a certificate's subject into a user name, separated by commas. \
         `RULE:pattern/replacement/` applies if the pattern matches the whole subject, and a \
         final `L` or `U` changes the case. `DEFAULT` keeps the subject. A client that no rule \
         matches is rejected.",
    ),
    key(
        "ssl.enabled.protocols",
        Kind::Text,
        Some("TLSv1.2,TLSv1.3"),
        "The versions of TLS that clients may use. Versions before 1.2 are never negotiated.",
    ),
    text(
        "ssl.cipher.suites",
        "The cipher suites that clients may use, by their standard names. Only suites with \
         forward secrecy and AES-GCM or ChaCha20 are negotiated. If not set, all of those are.",
    ),
    key(
        "ssl.protocol",
        Kind::Choice(&["TLS", "TLSv1.2", "TLSv1.3"]),
        None,
        "No effect: `ssl.enabled.protocols` selects the versions.",
    ),
    key(
        "ssl.endpoint.identification.algorithm",
        Kind::Choice(&["https"]),
        None,
        "No effect: nodes do not connect to each other's listeners.",
    ),
    key("ssl.keymanager.algorithm", ALGORITHMS, None, JAVA_ONLY),
    key("ssl.trustmanager.algorithm", ALGORITHMS, None, JAVA_ONLY),
    key(
        "ssl.secure.random.implementation",
        Kind::Choice(&["SHA1PRNG", "NativePRNG", "NativePRNGNonBlocking", "DRBG"]),
        None,
        "No effect: random numbers come from the kernel.",
    ),
    key("ssl.allow.dn.changes", Kind::Boolean, None, ANY_CHANGE),
    key("ssl.allow.san.changes", Kind::Boolean, None, ANY_CHANGE),
    key(
        "principal.builder.class",
        Kind::Choice(&[
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        ]),
        None,
        "No effect: only Kafka's default is supported.",
    ),
];
