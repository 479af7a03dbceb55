//! The rows for SASL in the table of security keys.

use super::row::{SecurityKey, key, secret, text};
use crate::key::INT_MAX;
use crate::kind::{Kind, Unit};

const fn number(
    name: &'static str,
    (min, max): (i64, i64),
    unit: Unit,
    default: &'static str,
    doc: &'static str,
) -> SecurityKey {
    let mut row = key(name, Kind::Integer { min, max }, Some(default), doc);
    row.key.unit = unit;
    row
}

const RETRIES: &str = "No effect: a failed download of the key set is retried every ten seconds.";

pub(super) const SASL_KEYS: &[SecurityKey] = &[
    key(
        "sasl.enabled.mechanisms",
        Kind::List(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]),
        None,
        "The mechanisms with which clients can authenticate.",
    ),
    secret(
        "sasl.jaas.config",
        "The JAAS entry of a mechanism. For PLAIN, each option `user_NAME=\"password\"` defines a \
         user.",
    ),
    text(
        "sasl.server.callback.handler.class",
        "The name of Kafka's own handler for the mechanism. Other classes are not supported.",
    ),
    key(
        "sasl.oauthbearer.jwt.validator.class",
        Kind::Choice(&[
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
            "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
        ]),
        None,
        "No effect: only Kafka's own validators are supported.",
    ),
    text(
        "sasl.login.callback.handler.class",
        "No effect: nodes authenticate each other with the cluster secret.",
    ),
    number(
        "sasl.server.max.receive.size",
        (1024, 1 << 22),
        Unit::Bytes,
        "65536",
        "The maximum size of a request from a client that has not authenticated.",
    ),
    text(
        "sasl.scram.bootstrap.file",
        "The path of a file with `name:password` lines. They become SCRAM users if the cluster \
         has never had one.",
    ),
    text(
        "sasl.oauthbearer.jwks.endpoint.url",
        "The `https:`, `http:` or `file:` URL of the keys that sign tokens.",
    ),
    number(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        (1, i64::MAX),
        Unit::Milliseconds,
        "3600000",
        "How often the key set is downloaded.",
    ),
    text("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", RETRIES),
    text(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        RETRIES,
    ),
    text(
        "sasl.oauthbearer.expected.issuer",
        "The issuer that a token must name.",
    ),
    text(
        "sasl.oauthbearer.expected.audience",
        "The audiences of which a token must name one, separated by commas.",
    ),
    key(
        "sasl.oauthbearer.allow.unverified.issuer",
        Kind::Boolean,
        Some("false"),
        "Whether the node starts without an expected issuer.",
    ),
    key(
        "sasl.oauthbearer.allow.unverified.audience",
        Kind::Boolean,
        Some("false"),
        "Whether the node starts without an expected audience.",
    ),
    key(
        "sasl.oauthbearer.sub.claim.name",
        Kind::Text,
        Some("sub"),
        "The claim that holds the user name.",
    ),
    key(
        "sasl.oauthbearer.scope.claim.name",
        Kind::Text,
        Some("scope"),
        "No effect: ACLs do not use scopes.",
    ),
    number(
        "sasl.oauthbearer.clock.skew.seconds",
        (0, INT_MAX),
        Unit::None,
        "30",
        "The seconds by which the clocks of the node and the issuer may differ.",
    ),
    number(
        "connections.max.reauth.ms",
        (0, i64::MAX),
        Unit::Milliseconds,
        "0",
        "A client must authenticate again after this long. With 0, only the expiry of a token \
         ends a session.",
    ),
    number(
        "connection.failed.authentication.delay.ms",
        (0, INT_MAX),
        Unit::Milliseconds,
        "100",
        "The delay before the response to a failed authentication.",
    ),
    number(
        "connection.failed.authentication.max.per.minute",
        (0, INT_MAX),
        Unit::None,
        "20",
        "After this many failed logins in a minute, the logins from an address are slowed down. \
         With 0, they never are.",
    ),
];
