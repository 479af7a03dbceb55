//! The checked security settings of a node, as each listener and mechanism sees them.

use std::collections::BTreeMap;

use tls::{ClientAuth, MappingRules};
use types::Secret;

use super::keys::{PROTOCOL_MAP, find};
use super::protocol::{Protocol, parse_map};
use super::row::SecurityKey;
use crate::error::{Ignored, Location, NodeConfigError};
use crate::key::normalized;
use crate::listeners::ListenerAddress;

/// A setting that the user has given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) location: Location,
    /// The name as it was typed, with its prefix.
    pub(super) name: String,
    /// An empty value hides one without a prefix, and otherwise counts as not set.
    pub(super) value: Secret,
}

impl Entry {
    pub(super) fn error(&self, why: String) -> NodeConfigError {
        NodeConfigError::Security {
            location: self.location,
            name: self.name.clone(),
            why,
        }
    }
}

/// The protocol of a client listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerSecurity {
    /// The listener's name in upper case.
    pub name: String,
    pub protocol: Protocol,
}

/// The security settings of a node. `Debug` prints no value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    listeners: Vec<ListenerSecurity>,
    /// Keyed by normalized name.
    entries: BTreeMap<String, Entry>,
    ignored: Vec<Ignored>,
    /// The settings that restrict client certificates on a listener that the node does not have.
    pub(super) strays: Vec<(String, Entry)>,
    /// The listeners whose users are from the general section of a JAAS file.
    pub(super) with_general_users: Vec<String>,
}

pub(crate) fn listener_prefix(name: &str) -> String {
    format!("listener.name.{}.", normalized(name))
}

impl Security {
    pub(super) fn new(listeners: Vec<ListenerSecurity>) -> Self {
        Self {
            listeners,
            ..Self::default()
        }
    }

    /// Returns the settings of a node that has none.
    pub fn plaintext(listen: &[ListenerAddress]) -> Self {
        let plaintext = |it: &ListenerAddress| ListenerSecurity {
            name: it.name.clone(),
            protocol: Protocol::Plaintext,
        };
        Self::new(listen.iter().map(plaintext).collect())
    }

    pub(super) fn insert(&mut self, name: String, entry: Entry) {
        self.entries.insert(name, entry);
    }

    /// Returns the settings by normalized name.
    pub(super) fn entries(&self) -> &BTreeMap<String, Entry> {
        &self.entries
    }

    /// Returns whether `listener.security.protocol.map` has a listener.
    pub(crate) fn is_mapped(&self, listener: &str) -> bool {
        let map = self.node().text(PROTOCOL_MAP).map(parse_map);
        matches!(map, Some(Ok(map)) if map.contains_key(listener))
    }

    pub(super) fn ignore(&mut self, ignored: Ignored) {
        self.ignored.push(ignored);
    }

    /// Returns the settings that were accepted but have no effect.
    pub fn ignored(&self) -> &[Ignored] {
        &self.ignored
    }

    /// Returns the client listeners, in the order of `listen`.
    pub fn listeners(&self) -> &[ListenerSecurity] {
        &self.listeners
    }

    /// Returns the protocol of the listener with this name.
    pub fn protocol(&self, name: &str) -> Protocol {
        let listener = self.listeners.iter().find(|it| it.name == name);
        listener.map_or(Protocol::Plaintext, |it| it.protocol)
    }

    /// Returns the settings without a prefix.
    pub fn node(&self) -> Scope<'_> {
        self.scope(vec![String::new()])
    }

    /// Returns the settings of a listener, which default to those without a prefix.
    pub fn listener(&self, name: &str) -> Scope<'_> {
        self.scope(vec![listener_prefix(name), String::new()])
    }

    /// Returns the settings of the admin port, which all have the prefix `admin.`.
    pub fn admin(&self) -> Scope<'_> {
        self.scope(vec!["admin.".to_owned()])
    }

    fn scope(&self, prefixes: Vec<String>) -> Scope<'_> {
        Scope {
            security: self,
            prefixes,
        }
    }

    pub fn has_tls_listener(&self) -> bool {
        self.listeners.iter().any(|it| it.protocol.has_tls())
    }

    /// Returns whether the admin port uses TLS, which any of its settings asks for.
    pub fn has_admin_tls(&self) -> bool {
        self.given()
            .any(|(name, ..)| normalized(name).starts_with("admin."))
    }

    /// Returns whether any listener identifies its clients, by SASL or by certificates.
    pub fn authenticates(&self) -> bool {
        let authenticates = |it: &ListenerSecurity| {
            it.protocol.has_sasl() || self.client_auth(it) != ClientAuth::None
        };
        self.listeners.iter().any(authenticates)
    }

    /// Returns the listeners on which a certificate is a login.
    pub fn certificate_listeners(&self) -> impl Iterator<Item = &ListenerSecurity> {
        let listeners = self.listeners.iter();
        listeners.filter(|it| !it.protocol.has_sasl() && self.client_auth(it) != ClientAuth::None)
    }

    /// Returns whether a listener asks for client certificates.
    pub fn client_auth(&self, listener: &ListenerSecurity) -> ClientAuth {
        let scope = self.client_auth_scope(listener);
        scope.map_or(ClientAuth::None, |it| it.client_auth())
    }

    /// Returns the settings in which a TLS listener looks for `ssl.client.auth`.
    pub(super) fn client_auth_scope(&self, listener: &ListenerSecurity) -> Option<Scope<'_>> {
        match listener.protocol {
            Protocol::Ssl => Some(self.listener(&listener.name)),
            // Kafka ignores the key without a prefix here, so clients may have no certificates.
            Protocol::SaslSsl => Some(self.scope(vec![listener_prefix(&listener.name)])),
            Protocol::Plaintext | Protocol::SaslPlaintext => None,
        }
    }

    /// Returns the name, the key and the value of every setting. Secrets have no value.
    pub(crate) fn given(&self) -> impl Iterator<Item = (&str, &'static SecurityKey, Option<&str>)> {
        let entries = self.entries.iter();
        let entries = entries.filter(|(_, entry)| !entry.value.expose().is_empty());
        entries.filter_map(|(name, entry)| {
            let (_, row) = find(name)?;
            let value = entry.value.expose();
            // A URL can have a password or a token in it.
            let is_secret =
                row.is_secret || name.ends_with("endpoint.url") && value.contains(['@', '?', '#']);
            Some((entry.name.as_str(), row, (!is_secret).then_some(value)))
        })
    }

    /// Returns the name and value of every setting, with `[hidden]` in place of secrets.
    pub fn shown(&self) -> impl Iterator<Item = (&str, &str)> {
        let given = self.given();
        given.map(|(name, _, value)| (name, value.unwrap_or("[hidden]")))
    }

    /// Returns whether `name` is the location of a store, and `path` is its present value.
    pub fn is_store_at(&self, name: &str, path: &str) -> bool {
        let name = normalized(name);
        let Some((prefix, row)) = find(&name) else {
            return false;
        };
        let scope = self.scope(vec![prefix.to_owned(), String::new()]);
        row.key.name.ends_with("store.location") && scope.text(row.key.name) == Some(path.trim())
    }

    /// Checks the TLS settings as far as that is possible without opening a file.
    pub(super) fn check_tls(&self) -> Result<(), NodeConfigError> {
        let listeners = self.listeners.iter().filter(|it| it.protocol.has_tls());
        let scopes = listeners.map(|it| self.listener(&it.name));
        for scope in scopes.chain(self.has_admin_tls().then(|| self.admin())) {
            let checked = scope.tls().and_then(|_| scope.mapping_rules());
            if let Err(error) = checked
                && let Some(entry) = scope.entry(&error.origin)
            {
                return Err(entry.error(error.reason));
            }
        }
        Ok(())
    }
}

/// The settings as one listener, one of its mechanisms or the admin port sees them.
///
/// The methods take the name of a key without any prefix.
#[derive(Clone, Debug)]
pub struct Scope<'a> {
    security: &'a Security,
    /// The prefixes to try, from the most specific one.
    prefixes: Vec<String>,
}

impl<'a> Scope<'a> {
    /// Narrows the scope of a listener to one SASL mechanism.
    #[must_use]
    pub fn mechanism(&self, mechanism: &str) -> Self {
        let mut scope = self.clone();
        let prefix = format!("{}{}.", self.prefixes[0], normalized(mechanism));
        scope.prefixes.insert(0, prefix);
        scope
    }

    fn entry(&self, key: &str) -> Option<&'a Entry> {
        let mut names = self.prefixes.iter().map(|prefix| format!("{prefix}{key}"));
        names.find_map(|name| self.security.entries.get(&name))
    }

    /// Returns a value that the user has given.
    pub fn secret(&self, key: &str) -> Option<&'a Secret> {
        let value = self.entry(key).map(|entry| &entry.value);
        value.filter(|value| !value.expose().is_empty())
    }

    /// Returns the value or else the default of a key that is not secret.
    pub fn text(&self, key: &str) -> Option<&'a str> {
        let (_, row) = find(key).filter(|(_, row)| !row.is_secret)?;
        self.secret(key).map(Secret::expose).or(row.key.default)
    }

    pub fn number(&self, key: &str) -> Option<i64> {
        self.text(key)?.parse().ok()
    }

    pub fn flag(&self, key: &str) -> bool {
        self.text(key) == Some("true")
    }

    pub fn list(&self, key: &str) -> Vec<&'a str> {
        let items = self.text(key).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).collect()
    }

    /// Returns the name under which the key is set, or could be. It is meant for messages.
    pub fn name_of(&self, key: &str) -> String {
        let general = || format!("{}{key}", self.prefixes[self.prefixes.len() - 1]);
        self.entry(key).map_or_else(general, |it| it.name.clone())
    }

    /// Returns the stores, versions and cipher suites.
    pub fn tls(&self) -> Result<tls::Settings, tls::Error> {
        tls::Settings::from_properties(|key| self.secret(key).map(Secret::expose))
    }

    pub fn mapping_rules(&self) -> Result<MappingRules, tls::Error> {
        const KEY: &str = "ssl.principal.mapping.rules";
        let security = self.security;
        if self.prefixes == security.admin().prefixes && self.entry(KEY).is_none() {
            // A certificate must have the same principal on the admin port as on the listeners, or
            // it would escape the ACLs that deny something to that principal.
            let first = security.certificate_listeners().next();
            let scope = first.map_or_else(|| security.node(), |it| security.listener(&it.name));
            return scope.mapping_rules();
        }
        MappingRules::parse(self.text(KEY).unwrap_or_default())
    }

    pub fn has_client_auth(&self) -> bool {
        self.secret("ssl.client.auth").is_some()
    }

    pub fn client_auth(&self) -> ClientAuth {
        match self.text("ssl.client.auth") {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        }
    }
}
