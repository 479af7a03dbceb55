//! Collects security settings from all sources, and checks them once the listeners are known.

use std::collections::BTreeMap;

use types::Secret;

use super::jaas_file::JaasFile;
use super::keys::{PROTOCOL_MAP, find, is_mechanism, keys, shown_name};
use super::protocol::{Protocol, parse_map};
use super::requirements::restricts;
use super::settings::{Entry, ListenerSecurity, Security, listener_prefix};
use crate::error::{Ignored, Location, NodeConfigError};
use crate::key::{nearest, normalized, unquoted};
use crate::listeners::ListenerAddress;

/// The beginnings of the names of security settings, after any prefix of a listener.
const FAMILIES: &[&str] = &[
    "ssl.",
    "sasl.",
    "security.",
    "principal.builder.",
    "delegation.token.",
    "connections.max.reauth.",
    "connection.failed.authentication.",
];

const BETWEEN_NODES: &str =
    "nodes encrypt their own connections and authenticate with cluster.secret.file";
const NO_KERBEROS: &str = "Kerberos is not supported";
const NO_TOKENS: &str = "delegation tokens are not supported";
const FOR_CLIENTS: &str = "it is a setting of clients";

/// Settings that are accepted, although they have no effect.
const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("security.inter.broker.protocol", BETWEEN_NODES),
    ("sasl.mechanism.inter.broker.protocol", BETWEEN_NODES),
    ("sasl.mechanism.controller.protocol", BETWEEN_NODES),
    ("security.protocol", FOR_CLIENTS),
    ("sasl.mechanism", FOR_CLIENTS),
    // These only tune a feature. The settings that turn it on are refused.
    ("sasl.kerberos.kinit.cmd", NO_KERBEROS),
    ("sasl.kerberos.min.time.before.relogin", NO_KERBEROS),
    ("sasl.kerberos.principal.to.local.rules", NO_KERBEROS),
    ("sasl.kerberos.ticket.renew.jitter", NO_KERBEROS),
    ("sasl.kerberos.ticket.renew.window.factor", NO_KERBEROS),
    ("delegation.token.expiry.check.interval.ms", NO_TOKENS),
    ("delegation.token.expiry.time.ms", NO_TOKENS),
    ("delegation.token.max.lifetime.ms", NO_TOKENS),
];

/// The beginnings of the settings by which Kafka's brokers log in to each other. They may have the
/// prefix of a listener.
const OWN_LOGIN: &[&str] = &[
    "sasl.login.",
    "sasl.client.",
    "sasl.oauthbearer.token.endpoint.",
    "sasl.oauthbearer.client.credentials.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.jwt.retriever.",
    "sasl.oauthbearer.header.urlencode",
];

/// The beginnings of listener names that promise a protection.
const PROTECTED_NAMES: &[&str] = &["SSL", "TLS", "MTLS", "SASL"];

/// The keys that have no purpose unless a listener uses TLS or SASL.
const PROTECTIONS: &[&str] = &[
    "ssl.keystore.location",
    "ssl.keystore.key",
    "ssl.client.auth",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
];

/// The reasons why some families of Kafka's settings are not supported.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("kerberos", NO_KERBEROS),
    ("gssapi", NO_KERBEROS),
    ("delegation.token.", NO_TOKENS),
    (".class", "riverrun cannot load Java classes"),
    ("provider", "riverrun cannot load Java classes"),
];

/// Returns whether a normalized name belongs in [`GivenSecurity`], even if it is not supported.
pub(crate) fn is_security_name(name: &str) -> bool {
    let has_family = |name: &str| FAMILIES.iter().any(|family| name.starts_with(family));
    match name.strip_prefix("listener.name.") {
        Some(rest) => {
            // The listener's name may itself look like a family, as `SSL` does.
            let tails = rest.match_indices('.').map(|(dot, _)| &rest[dot + 1..]);
            tails.into_iter().any(has_family)
        }
        None => name == PROTOCOL_MAP || name.starts_with("admin.ssl.") || has_family(name),
    }
}

/// Security settings as they were typed, by normalized name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GivenSecurity {
    entries: BTreeMap<String, Entry>,
    pub(crate) jaas_file: Option<JaasFile>,
    /// The names of Kafka's controller listeners, whose settings are not for clients.
    pub(crate) controller_listeners: Vec<String>,
}

impl GivenSecurity {
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.entries.contains_key(&normalized(name))
    }

    /// Records a setting, and returns the location of the one that it overrides.
    pub(crate) fn set(&mut self, location: Location, name: &str, value: &str) -> Option<Location> {
        let entry = Entry {
            location,
            name: shown_name(name),
            // A Kubernetes Secret that was made with `echo` has a line end, which Kafka trims.
            value: Secret::new(value.trim_end_matches(['\r', '\n'])),
        };
        self.entries
            .insert(normalized(name), entry)
            .map(|it| it.location)
    }

    /// Returns a key which shows that the operator expects TLS or SASL on a listener.
    pub(crate) fn first_protection(&self) -> Option<&'static str> {
        self.entries.iter().find_map(|(name, entry)| {
            let (prefix, row) = find(name)?;
            let value = unquoted(entry.value.expose().trim());
            let is_on = !value.is_empty() && !value.eq_ignore_ascii_case("none");
            Some(row.key.name)
                .filter(|key| is_on && prefix != "admin." && PROTECTIONS.contains(key))
        })
    }

    /// Returns a warning for each duration or size that has two readings.
    pub(crate) fn ambiguities(&self) -> impl Iterator<Item = String> {
        self.entries.iter().filter_map(|(name, entry)| {
            let typed = unquoted(entry.value.expose().trim());
            let found = find(name)?.1.key.unit.ambiguity(typed)?;
            Some(format!("{}: {name}: {}", entry.location, found.warning()))
        })
    }

    /// Checks all settings against the table and the node's client listeners.
    pub(crate) fn check(mut self, listen: &[ListenerAddress]) -> Result<Security, NodeConfigError> {
        let listeners = self.listeners(listen)?;
        let mut entries: Vec<_> = std::mem::take(&mut self.entries).into_iter().collect();
        entries.sort_by_key(|(_, entry)| match entry.location {
            Location::Line(line) => line,
            _ => usize::MAX,
        });
        let mut security = Security::new(listeners);
        for (name, mut entry) in entries {
            if let Some(why) = no_effect(&name, &security) {
                security.ignore(ignored(&entry, why));
                if self.is_for_clients(&name)
                    && restricts(&name, unquoted(entry.value.expose().trim()))
                {
                    security.strays.push((name, entry));
                }
                continue;
            }
            let is_empty = entry.value.expose().trim().is_empty();
            let Some((prefix, row)) = find(&name) else {
                // A key that runs on into its value lacks the separator, and is not empty.
                if is_empty && !keys().any(|row| name.contains(row.key.name)) {
                    continue;
                }
                return Err(entry.error(unsupported(&name)));
            };
            if !row.is_secret {
                let typed = unquoted(entry.value.expose().trim()).trim();
                if typed.contains("PRIVATE KEY-----") {
                    let why = "this is PEM text; use ssl.keystore.key for a private key";
                    return Err(entry.error(why.to_owned()));
                }
                let text = match (typed, row.key.nearest_reachable(typed)) {
                    ("", _) => Ok(String::new()),
                    (_, Some(nearest)) => {
                        security.ignore(ignored(&entry, &nearest.to_string()));
                        Ok(nearest.value().to_string())
                    }
                    (_, None) => row.key.read(typed),
                };
                let text =
                    text.map_err(|it| entry.error(format!("{typed:?} is not supported: {it}")))?;
                entry.value = Secret::new(text);
            }
            if !is_mechanism_known(prefix, row.key.name, &security) {
                return Err(entry.error(unsupported(&name)));
            }
            let never_read = || {
                row.key
                    .no_effect()
                    .filter(|_| !ALWAYS_MET.contains(&row.key.name))
            };
            let why = unused(prefix, row.key.name, &security).or_else(never_read);
            if let Some(why) = why.filter(|_| !is_empty) {
                security.ignore(ignored(&entry, why));
            }
            security.insert(name, entry);
        }
        security.check_tls()?;
        if let Some(file) = &self.jaas_file {
            file.apply(&mut security, &self.controller_listeners)?;
        }
        Ok(security)
    }

    fn is_for_clients(&self, name: &str) -> bool {
        let mut controllers = self.controller_listeners.iter();
        !controllers.any(|it| name.starts_with(&listener_prefix(it)))
    }

    fn listeners(
        &self,
        listen: &[ListenerAddress],
    ) -> Result<Vec<ListenerSecurity>, NodeConfigError> {
        let entry = self.entries.get(PROTOCOL_MAP);
        let parse =
            |it: &Entry| parse_map(unquoted(it.value.expose())).map_err(|why| it.error(why));
        let map = entry.map(parse).transpose()?.unwrap_or_default();
        let listener = |listener: &ListenerAddress| {
            let name = listener.name.clone();
            let protocol = map.get(&name).copied();
            let protocol = match (protocol.or_else(|| Protocol::from_name(&name)), entry) {
                (Some(protocol), _) => protocol,
                (None, Some(entry)) if !map.is_empty() => {
                    return Err(entry.error(format!("the listener {name} is missing")));
                }
                (None, _) => self.default_protocol(&name)?,
            };
            Ok(ListenerSecurity { name, protocol })
        };
        listen.iter().map(listener).collect()
    }

    /// Returns the protocol of a listener that is not named after one and is not in the map. It is
    /// plaintext, unless anything suggests that the operator expects more.
    fn default_protocol(&self, listener: &str) -> Result<Protocol, NodeConfigError> {
        let protects = |(name, entry): &(&String, &Entry)| {
            let is_for_listeners = find(name).is_some_and(|(prefix, row)| {
                prefix != "admin." && row.key.name != "sasl.scram.bootstrap.file"
            });
            is_for_listeners && !entry.value.expose().trim().is_empty()
        };
        if self.entries.iter().any(|it| protects(&it))
            || PROTECTED_NAMES.iter().any(|it| listener.starts_with(it))
        {
            let name = listener.to_owned();
            return Err(NodeConfigError::NoProtocol { name });
        }
        Ok(Protocol::Plaintext)
    }
}

/// The keys that are never read, but whose every valid value describes what the node does anyway.
const ALWAYS_MET: &[&str] = &[
    "ssl.keystore.type",
    "ssl.truststore.type",
    "principal.builder.class",
    "sasl.oauthbearer.jwt.validator.class",
];

fn ignored(entry: &Entry, why: &str) -> Ignored {
    Ignored {
        location: entry.location,
        name: entry.name.clone(),
        why: why.to_owned(),
    }
}

/// Returns the reason if a setting is not even checked, as those of a controller listener.
fn no_effect(name: &str, security: &Security) -> Option<&'static str> {
    // A listener's name, such as `SASL_CLIENT`, can itself look like the beginning of a key.
    let prefixes = security
        .listeners()
        .iter()
        .map(|it| listener_prefix(&it.name));
    let unprefixed = prefixes
        .filter_map(|it| name.strip_prefix(it.as_str()))
        .max_by_key(|it| it.len());
    let key = unprefixed.map_or(name, |it| it.strip_prefix("oauthbearer.").unwrap_or(it));
    let is_own_login = OWN_LOGIN.iter().any(|start| key.starts_with(start));
    if find(name).is_none() && (is_own_login || key == "sasl.oauthbearer.scope") {
        return Some(BETWEEN_NODES);
    }
    if name.starts_with("listener.name.") {
        let mut listeners = security.listeners().iter();
        let is_own = |it: &ListenerSecurity| {
            let own = listener_prefix(&it.name);
            // `listener.name.sasl.ssl.ssl.protocol` is not for a listener named `SASL`.
            name.starts_with(&own)
                && find(name).is_none_or(|(prefix, _)| {
                    prefix
                        .strip_prefix(&own)
                        .is_some_and(|rest| rest.is_empty() || is_mechanism(rest))
                })
        };
        return (!listeners.any(is_own)).then_some("this node has no client listener of that name");
    }
    let row = WITHOUT_EFFECT.iter().find(|(known, _)| *known == name);
    row.map(|&(_, why)| why)
}

/// Returns false if a prefix names a mechanism that is not supported, or that the key cannot have.
fn is_mechanism_known(prefix: &str, key: &str, security: &Security) -> bool {
    let mut listeners = security.listeners().iter();
    let is_only_listener = listeners.any(|it| listener_prefix(&it.name) == prefix);
    let has_mechanism = prefix.starts_with("listener.name.") && !is_only_listener;
    !has_mechanism || !(prefix.ends_with(".gssapi.") || key.starts_with("ssl."))
}

/// Returns the reason if a valid setting applies to no listener.
fn unused(prefix: &str, key: &str, security: &Security) -> Option<&'static str> {
    let is_affected = |it: &&ListenerSecurity| {
        prefix.is_empty() || prefix.starts_with(&listener_prefix(&it.name))
    };
    let mut protocols = security
        .listeners()
        .iter()
        .filter(is_affected)
        .map(|it| it.protocol);
    match key {
        _ if prefix == "admin." || key == "sasl.scram.bootstrap.file" => None,
        _ if key.starts_with("ssl.") && !protocols.clone().any(Protocol::has_tls) => {
            Some("it applies to no listener that uses TLS")
        }
        "ssl.client.auth" if prefix.is_empty() && !protocols.any(|it| it == Protocol::Ssl) => {
            Some("on a SASL_SSL listener, it needs the prefix listener.name.NAME.")
        }
        _ if key.starts_with("sasl.") && !protocols.any(Protocol::has_sasl) => {
            Some("it applies to no listener that uses SASL")
        }
        _ => None,
    }
}

fn unsupported(name: &str) -> String {
    if let Some((_, why)) = UNSUPPORTED.iter().find(|(part, _)| name.contains(part)) {
        return (*why).to_owned();
    }
    let tails = name.match_indices('.').map(|(dot, _)| &name[dot + 1..]);
    let mut tails = std::iter::once(name)
        .chain(tails)
        .filter(|it| is_security_name(it));
    match tails.find_map(|tail| nearest(tail, keys().map(|row| row.key.name))) {
        Some(key) => format!("this security setting is not supported; did you mean {key}?"),
        None => "this security setting is not supported".to_owned(),
    }
}
