//! Finds the settings that demand a certificate or a login, while clients would be served without.

use tls::ClientAuth;
use types::Secret;

use super::keys::find;
use super::protocol::Protocol;
use super::settings::{ListenerSecurity, Security, listener_prefix};
use crate::error::NodeConfigError;
use crate::key::unquoted;

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";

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
                MAPPING_RULES if value != "DEFAULT" => self.rules_gap(prefix, value),
                "sasl.enabled.mechanisms" if !value.is_empty() && !self.authenticates() => {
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
            if let Some(why) = gap {
                return Err(entry.error(why));
            }
        }
        Ok(())
    }

    fn has_own(&self, listener: &str, key: &str) -> bool {
        self.entries()
            .contains_key(&(listener_prefix(listener) + key))
    }

    /// Describes the clients that escape mapping rules whose prefix names no listener.
    fn rules_gap(&self, prefix: &str, rules: &str) -> Option<String> {
        let mut listeners = self.listeners().iter();
        let is_stray = prefix.starts_with("listener.name.")
            && listeners.all(|it| listener_prefix(&it.name) != prefix);
        let differs = |it: &(&str, Option<&str>)| {
            it.1.map(str::trim) != Some(rules) && !self.has_own(it.0, MAPPING_RULES)
        };
        let (open, _) = self.mapping_rules().find(|it| is_stray && differs(it))?;
        Some(format!(
            "this node has no client listener of that name; set {}{MAPPING_RULES} to its rules or to DEFAULT",
            listener_prefix(open)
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
        // The prefix may be a misspelling of any listener that only inherits its value.
        let inherits_less = |it: &&ListenerSecurity| {
            !prefix.is_empty()
                && it.protocol.has_tls()
                && self.client_auth(it) != ClientAuth::Required
                && !self.has_own(&it.name, CLIENT_AUTH)
        };
        let open = (self.undecided_listeners().next())
            .or_else(|| self.listeners().iter().find(inherits_less))
            .filter(|_| own.is_none())?;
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
