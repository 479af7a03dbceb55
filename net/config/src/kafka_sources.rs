//! Collects Kafka's settings from a `server.properties` and from the environment variables of the
//! `apache/kafka`, Confluent and Bitnami container images.

use std::collections::BTreeMap;

use tls::ClientAuth;

use super::file::{self, EncodingError, Ignored, Location, NodeConfigError, normalized, unquoted};
use super::protections::{AUTHORIZER, SWITCHES};
use super::secrets::shown_name;
use super::security::{ListenerSecurity, Protocol, Security};
use super::{properties, security};

/// Variables after `KAFKA_` that configure the JVM, the image's scripts or clients. A name that
/// ends in `_` is a prefix.
const NOT_SETTINGS: &[&str] = &[
    "HOME",
    "VERSION",
    "OPTS",
    "HEAP_OPTS",
    "JVM_",
    "JMX_",
    "GC_LOG_OPTS",
    "LOG4J_",
    "DEBUG",
    "TOOLS_LOG4J_LOGLEVEL",
    "ENABLE_KRAFT",
    "BOOTSTRAP_",
    "BROKERS",
];

const MAPPING_RULES: &str = "ssl.principal.mapping.rules";

/// One setting in Kafka's terms.
#[derive(Clone, PartialEq, Eq)]
pub struct KafkaSetting {
    pub location: Location,
    /// The name of the property or variable as the user wrote it.
    pub name: String,
    /// The name of the property. For a variable, it is derived as the images derive it.
    pub(super) property: String,
    /// The value as it was written, which may be a password.
    pub(super) verbatim: String,
}

impl std::fmt::Debug for KafkaSetting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.location, self.shown_name())
    }
}

impl KafkaSetting {
    /// Returns the property's name in lower case, with dots as separators.
    pub fn key(&self) -> String {
        normalized(&self.property)
    }

    /// Returns the name for messages, unless it may be a part of a secret.
    pub fn shown_name(&self) -> String {
        match self.location {
            Location::Environment => self.name.clone(),
            // The padding of Base64 looks like a separator and a value.
            _ => shown_name(
                self.name.trim_matches(is_blank),
                !self.value().trim_matches('=').is_empty(),
            ),
        }
    }

    /// Returns the value without surrounding quotes, which Kafka keeps but are never intended.
    pub fn value(&self) -> &str {
        unquoted(self.verbatim.trim()).trim()
    }

    /// Returns the items of a comma-separated value.
    pub(super) fn items(&self) -> impl Iterator<Item = &str> {
        properties::split_list(self.value())
    }

    /// Derives another setting, whose errors point at this one.
    pub(super) fn derive(&self, property: &str, value: impl Into<String>) -> Self {
        Self {
            property: property.to_owned(),
            verbatim: value.into(),
            ..self.clone()
        }
    }

    pub(super) fn ignored(self, why: impl Into<String>) -> Ignored {
        let (location, name, why) = (self.location, self.shown_name(), why.into());
        Ignored {
            location,
            name,
            why,
        }
    }

    pub(super) fn refused(&self, why: impl Into<String>) -> NodeConfigError {
        if security::find(&self.key()).is_some_and(|it| it.1.is_secret) {
            return NodeConfigError::Security {
                location: self.location,
                name: self.shown_name(),
                why: why.into(),
            };
        }
        NodeConfigError::Untranslatable {
            location: self.location,
            name: self.shown_name(),
            typed: self.value().to_owned(),
            why: why.into(),
        }
    }
}

/// Settings by key. As in Java, the last occurrence of a name wins.
#[derive(Debug, Default)]
pub(super) struct KafkaSettings(pub(super) BTreeMap<String, KafkaSetting>);

impl KafkaSettings {
    pub(super) fn insert(&mut self, setting: KafkaSetting) {
        self.0.insert(setting.key(), setting);
    }

    /// Returns a setting unless it is missing or empty.
    pub(super) fn get(&self, key: &str) -> Option<&KafkaSetting> {
        self.0.get(key).filter(|it| !it.value().is_empty())
    }

    pub(super) fn take(&mut self, key: &str) -> Option<KafkaSetting> {
        self.0.remove(key).filter(|it| !it.value().is_empty())
    }

    /// Returns the items of a list in upper case. A missing setting is an empty list.
    pub(super) fn words(&self, key: &str) -> Vec<String> {
        let items = self.get(key).into_iter().flat_map(KafkaSetting::items);
        items.map(str::to_ascii_uppercase).collect()
    }
}

/// Parses a properties file in UTF-8, UTF-16 or Latin-1, the format's traditional encoding.
pub fn read_properties(bytes: &[u8]) -> Result<Vec<KafkaSetting>, EncodingError> {
    let text = match file::decode(bytes) {
        Err(EncodingError::NotUtf8 { .. }) => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            bytes.iter().copied().map(char::from).collect()
        }
        decoded => decoded?,
    };
    let settings = properties::parse(&text).into_iter().map(|it| KafkaSetting {
        location: Location::Line(it.line),
        property: it.name.trim_matches(is_blank).to_owned(),
        name: it.name,
        verbatim: it.value,
    });
    let is_setting = |it: &KafkaSetting| !it.property.starts_with('#');
    Ok(settings.filter(is_setting).collect())
}

/// Joining files leaves byte-order marks in the middle, and web pages supply no-break spaces.
fn is_blank(character: char) -> bool {
    character.is_whitespace() || character == '\u{feff}'
}

/// Returns whether a variable is one of those that Kubernetes sets for each Service in the
/// namespace. `name` lacks the prefix `KAFKA_` or `RIVERRUN_`.
pub(super) fn is_of_service(name: &str, value: &str) -> bool {
    let key = normalized(name.strip_prefix("CFG_").unwrap_or(name));
    if security::find(&key).is_some() {
        return false;
    }
    let (words, value) = (name.split('_').collect::<Vec<_>>(), value.trim());
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    let is_link = |port, protocol| is_port(port) && matches!(protocol, "TCP" | "UDP" | "SCTP");
    let is_url = value
        .split_once("://")
        .is_some_and(|(it, _)| matches!(it, "tcp" | "udp" | "sctp"));
    match words[..] {
        [.., "SERVICE", "HOST" | "PORT"] => true,
        [.., "PORT"] if is_url => true,
        [.., "PORT", port, protocol] | [.., "PORT", port, protocol, "PROTO" | "PORT" | "ADDR"]
            if is_link(port, protocol) =>
        {
            true
        }
        // A named port of a Service.
        _ => is_port(value) && words.windows(2).any(|it| it == ["SERVICE", "PORT"]),
    }
}

/// Returns a variable's name in upper case, without what an environment file may add to it.
pub(super) fn variable_name(name: &str) -> String {
    let name = name.trim_start_matches('\u{feff}').trim();
    let name = name.strip_prefix("export ").unwrap_or(name);
    name.trim().to_ascii_uppercase()
}

/// Returns the broker settings among the variables. Bitnami's `KAFKA_CFG_*` come last, so they win.
pub(super) fn read_variables(environment: &[(String, String)]) -> Vec<KafkaSetting> {
    let mut settings: Vec<_> = environment.iter().filter_map(read_variable).collect();
    // An unset variable of a Compose file is empty, and must not erase the file's requirement.
    // It may clear a trust store that another variable replaces.
    let given = settings.iter().filter(|it| !it.value().is_empty());
    let given: Vec<String> = given.map(KafkaSetting::key).collect();
    let is_replaced = |key: &str| {
        let other = (key
            .strip_suffix("truststore.location")
            .map(|it| (it, "certificates")))
        .or_else(|| Some((key.strip_suffix("truststore.certificates")?, "location")));
        other.is_some_and(|(stem, last)| given.contains(&format!("{stem}truststore.{last}")))
    };
    settings
        .retain(|it| !it.value().is_empty() || !is_protective(&it.key()) || is_replaced(&it.key()));
    settings.sort_by_key(|it| it.name.starts_with("KAFKA_CFG_"));
    settings
}

fn is_protective(key: &str) -> bool {
    key == AUTHORIZER || SWITCHES.contains(&key) || security::is_restriction(key)
}

fn read_variable((name, value): &(String, String)) -> Option<KafkaSetting> {
    let name = variable_name(name);
    let rest = match name.as_str() {
        "CLUSTER_ID" | "KAFKA_KRAFT_CLUSTER_ID" => "CLUSTER_ID",
        name => name.strip_prefix("KAFKA_")?,
    };
    let is_listed = |it: &&str| *it == rest || it.ends_with('_') && rest.starts_with(it);
    if NOT_SETTINGS.iter().any(is_listed) || is_of_service(rest, value) {
        return None;
    }
    // One underscore stands for a dot, two for an underscore, and three for a dash.
    let words = rest
        .strip_prefix("CFG_")
        .unwrap_or(rest)
        .replace("___", "-");
    let words: Vec<_> = words.split("__").map(|it| it.replace('_', ".")).collect();
    let property = words.join("_").to_ascii_lowercase();
    // An environment file with Windows line endings leaves a carriage return.
    let mut verbatim = value.trim_end_matches('\r').to_owned();
    // The images copy a variable into a properties file, so Kafka reads two backslashes as one. A
    // rule that failed to match would give a client another principal, without its Deny rules.
    if normalized(&property).ends_with(MAPPING_RULES) {
        verbatim = verbatim.replace(r"\\", r"\");
    }
    Some(KafkaSetting {
        location: Location::Environment,
        name,
        property,
        verbatim,
    })
}

/// Fails if a variable has mapping rules whose backslashes the images do not all read alike.
pub(super) fn check_mapping_rules(environment: &[(String, String)]) -> Result<(), NodeConfigError> {
    for variable @ (_, raw) in environment {
        let setting = read_variable(variable).filter(|it| it.key().ends_with(MAPPING_RULES));
        let Some(setting) = setting else {
            continue;
        };
        let is_mixed = raw.contains(r"\\") && raw.replace(r"\\", "").contains('\\');
        // Some of Bitnami's scripts halve the backslashes once more.
        let is_doubled_twice = setting.name.starts_with("KAFKA_CFG_") && raw.contains(r"\\\\");
        if is_mixed || is_doubled_twice {
            let verbatim = raw.clone();
            let setting = KafkaSetting {
                verbatim,
                ..setting
            };
            return Err(setting.refused(
                "its backslashes are ambiguous; move the rules, without doubling, to a RIVERRUN_ variable",
            ));
        }
    }
    Ok(())
}

/// Returns whether a listener has a setting that overrides `KAFKA_TLS_CLIENT_AUTH`.
fn has_own_client_auth(settings: &[KafkaSetting], listener: &str) -> bool {
    let listener = normalized(listener);
    let keys = [
        format!("tls.{listener}.client.auth"),
        format!("listener.name.{listener}.ssl.client.auth"),
    ];
    settings.iter().any(|it| {
        let value = it.value().to_ascii_lowercase();
        keys.contains(&it.key()) && matches!(&*value, "none" | "requested" | "required")
    })
}

/// Fails if a variable of Bitnami's scripts asks for client certificates on a listener that would
/// serve clients without one.
pub(super) fn check_client_auth(
    settings: &[KafkaSetting],
    security: &Security,
) -> Result<(), NodeConfigError> {
    let is_given = |it: &KafkaSetting| it.key() == "tls.client.auth" && !it.value().is_empty();
    let is_unset = |it: &ListenerSecurity| {
        it.protocol == Protocol::Ssl
            && !security.listener(&it.name).has_client_auth()
            && !has_own_client_auth(settings, &it.name)
    };
    if let Some(origin) = settings.iter().find(|it| it.name == "KAFKA_CFG_LISTENERS")
        && !settings.iter().any(is_given)
        && security.listeners().iter().any(is_unset)
    {
        return Err(origin.refused(
            "Bitnami's image requires client certificates by default; set ssl.client.auth to required or none",
        ));
    }
    let is_known = |name: &str| {
        let mut listeners = security.listeners().iter();
        let lines = settings
            .iter()
            .filter(|it| it.key() == "controller.listener.names");
        ["controller", "inter.broker"].contains(&name)
            || lines
                .flat_map(KafkaSetting::items)
                .any(|it| normalized(it) == name)
            || listeners.any(|it| normalized(&it.name) == name)
    };
    for setting in settings {
        let (key, value) = (setting.key(), setting.value().to_ascii_lowercase());
        let name = (key.strip_prefix("tls.")).and_then(|it| it.strip_suffix("client.auth"));
        let Some(name) = name.filter(|_| !matches!(&*value, "" | "none")) else {
            continue;
        };
        let is_open = |it: &&ListenerSecurity| {
            let inherits = !has_own_client_auth(settings, &it.name)
                && !security.has_own(&it.name, "ssl.client.auth");
            let is_meant = match name.strip_suffix('.') {
                Some(name) if is_known(name) => {
                    it.protocol.has_tls() && name == normalized(&it.name)
                }
                // The name may be a misspelling of any listener.
                Some(_) => it.protocol.has_tls() && inherits,
                None => it.protocol == Protocol::Ssl && inherits,
            };
            let actual = security.client_auth(it);
            let is_weaker = actual == ClientAuth::None
                || actual == ClientAuth::Requested && value != "requested";
            is_meant && is_weaker
        };
        if let Some(open) = security.listeners().iter().find(is_open) {
            let listener = open.name.to_ascii_lowercase();
            return Err(setting.refused(format!(
                "only Bitnami's scripts read this; set listener.name.{listener}.ssl.client.auth"
            )));
        }
    }
    Ok(())
}
