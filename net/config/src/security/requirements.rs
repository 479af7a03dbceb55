//! Finds the settings that demand a certificate or a login, while clients would be served without.

use tls::ClientAuth;
use types::Secret;

use super::jaas_file::{has_own_users, has_users};
use super::keys::{find, is_mechanism};
use super::protocol::Protocol;
use super::settings::{ListenerSecurity, Security, listener_prefix};
use crate::error::NodeConfigError;
use crate::key::unquoted;

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const TRUSTSTORES: [&str; 2] = ["ssl.truststore.location", "ssl.truststore.certificates"];
const MECHANISMS: &str = "sasl.enabled.mechanisms";

/// Returns whether a setting limits the clients of a listener, whatever its prefix.
pub(crate) fn restricts(name: &str, value: &str) -> bool {
    if name.ends_with(CLIENT_AUTH) {
        return value.eq_ignore_ascii_case("required");
    }
    is_restriction(name) && !["", "DEFAULT"].contains(&value)
}

/// Returns whether [`restricts`] holds for any value of this key.
pub(crate) fn is_restriction(name: &str) -> bool {
    let mut keys = [CLIENT_AUTH, MAPPING_RULES].into_iter().chain(TRUSTSTORES);
    keys.any(|it| name.ends_with(it))
        || find(name).is_some_and(|it| it.1.key.name.starts_with("sasl."))
}

impl Security {
    /// Returns the TLS listeners to which no value of `ssl.client.auth` applies.
    pub(crate) fn undecided_listeners(&self) -> impl Iterator<Item = &ListenerSecurity> {
        self.listeners().iter().filter(|it| {
            let scope = self.client_auth_scope(it);
            scope.is_some_and(|it| !it.has_client_auth())
        })
    }

    /// Returns the listeners on which a certificate is a login, each with the rules that it was given.
    pub(crate) fn mapping_rules(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.certificate_listeners().map(|it| {
            let rules = self.listener(&it.name).secret(MAPPING_RULES);
            (it.name.as_str(), rules.map(Secret::expose))
        })
    }

    /// Fails if a setting that should keep clients out does not reach the listeners.
    pub(crate) fn check_requirements(&self) -> Result<(), NodeConfigError> {
        let strays = self.strays.iter().map(|(name, entry)| (name, entry));
        for (name, entry) in self.entries().iter().chain(strays) {
            let Some((prefix, row)) = find(name) else {
                continue;
            };
            let value = unquoted(entry.value.expose().trim());
            let gap = match row.key.name {
                CLIENT_AUTH if value.eq_ignore_ascii_case("required") && prefix != "admin." => self.certificate_gap(prefix),
                "sasl.jaas.config" if (prefix.contains(".scram.sha.") || prefix.ends_with(".oauthbearer.")) && has_users(value) && value.contains("PlainLoginModule") => {
                    Some("these users are for PLAIN, so the key needs `plain` as its mechanism".to_owned())
                }
                MAPPING_RULES if restricts(name, value) => self.rules_gap(prefix),
                MECHANISMS if !value.is_empty() && !self.authenticates() => {
                    self.undecided_listeners().next().map(|it| {
                        format!(
                            "the listener {} has no SASL, and would serve clients without a login; use \
                             SASL_SSL, or set ssl.client.auth=none",
                            it.name
                        )
                    })
                }
                _ => None,
            };
            let is_stray = !self.entries().contains_key(name);
            let stray_gap = || {
                let open = listener_prefix(&self.escaping(name, value).filter(|_| is_stray)?.name);
                let key = row.key.name;
                Some(format!(
                    "this node has no client listener of that name; remove it, or set {open}{key} in its place"
                ))
            };
            if let Some(why) = gap.or_else(stray_gap) {
                return Err(entry.error(why));
            }
        }
        Ok(())
    }

    /// Returns whether a listener, or one of its mechanisms, has a value of its own for a key.
    pub(crate) fn has_own(&self, listener: &str, key: &str) -> bool {
        let prefix = listener_prefix(listener);
        let mut rests = self
            .entries()
            .iter()
            .filter(|it| !it.1.value.expose().trim().is_empty())
            .filter_map(|(it, _)| it.strip_prefix(&prefix)?.strip_suffix(key));
        rests.any(|it| it.is_empty() || is_mechanism(it))
    }

    /// Returns a listener that admits clients which it would not with a setting that the node
    /// skips. A prefix that names no listener may be a misspelling of any.
    pub(crate) fn escaping(&self, name: &str, value: &str) -> Option<&ListenerSecurity> {
        let (prefix, row) = find(name).filter(|it| it.0 != "admin." && restricts(name, value))?;
        let (key, auth) = (row.key.name, |it| self.client_auth(it));
        let differs = |it: &ListenerSecurity| {
            let own = self.listener(&it.name).secret(key);
            own.map(|it| it.expose().trim()) != Some(value)
        };
        let enables = |it: &ListenerSecurity, mechanism| {
            let mechanisms = self.listener(&it.name).text(MECHANISMS).unwrap_or_default();
            mechanisms.to_ascii_uppercase().contains(mechanism)
        };
        let mut all = self.listeners().iter();
        let named = all.find(|it| listener_prefix(&it.name) == prefix);
        self.listeners().iter().find(|&it| {
            let (is_wider, keys) = match key {
                CLIENT_AUTH => (
                    it.protocol.has_tls() && auth(it) != ClientAuth::Required,
                    &[key][..],
                ),
                MAPPING_RULES => (
                    self.mapping_rules().any(|one| one.0 == it.name) && differs(it),
                    &[key][..],
                ),
                "sasl.jaas.config" if prefix.ends_with(".plain.") || has_users(value) => {
                    let has_general = prefix.is_empty() && self.entries().contains_key(key);
                    let is_set = has_general || has_own_users(self, &it.name);
                    (
                        it.protocol.has_sasl() && enables(it, "PLAIN") && !is_set,
                        &[][..],
                    )
                }
                _ if key.starts_with("sasl.") => {
                    let checks_tokens =
                        key.contains(".oauthbearer.expected.") && enables(it, "OAUTHBEARER");
                    let applies = checks_tokens || self.entries().contains_key(key);
                    (it.protocol.has_sasl() && applies && differs(it), &[key][..])
                }
                _ => (
                    auth(it) != ClientAuth::None && differs(it),
                    &TRUSTSTORES[..],
                ),
            };
            let has_general = |key: &str| prefix.is_empty() && self.entries().contains_key(key);
            let has_decided =
                (keys.iter()).any(|key| self.has_own(&it.name, key) || has_general(key));
            is_wider && !has_decided && named.is_none_or(|one| one.name == it.name)
        })
    }

    /// Describes the clients that escape mapping rules, because nothing asks them for a certificate.
    fn rules_gap(&self, prefix: &str) -> Option<String> {
        let mut open = self
            .undecided_listeners()
            .filter(|it| it.protocol == Protocol::Ssl);
        let open = open.find(|it| prefix.is_empty() || prefix == listener_prefix(&it.name))?;
        Some(format!(
            "the listener {} asks for no certificate; set {CLIENT_AUTH} to required or none",
            open.name
        ))
    }

    /// Describes the clients that escape `ssl.client.auth=required` with this prefix.
    fn certificate_gap(&self, prefix: &str) -> Option<String> {
        let mut listeners = self.listeners().iter();
        let own = listeners.find(|it| listener_prefix(&it.name) == prefix);
        if !own.map_or_else(|| self.has_tls_listener(), |it| it.protocol.has_tls()) {
            let why = "it applies to no listener that uses TLS, so no client would need a \
                       certificate; use SSL or SASL_SSL, or remove it";
            return Some(why.to_owned());
        }
        let open = (self.undecided_listeners().next()).filter(|_| own.is_none())?;
        let cause = if prefix.is_empty() && open.protocol == Protocol::SaslSsl {
            "on a SASL_SSL listener, it counts only with the listener's prefix"
        } else {
            "this node has no client listener of that name"
        };
        let name = open.name.to_ascii_lowercase();
        Some(format!(
            "{cause}; set listener.name.{name}.{CLIENT_AUTH} to required or none"
        ))
    }
}
