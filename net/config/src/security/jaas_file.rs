//! Reads the JAAS file that `KAFKA_OPTS` names for Kafka's JVM.

use std::collections::BTreeMap;
use std::path::Path;

use sasl::{Mechanism, jaas, plain, providers};
use types::{CollectMap, Secret};

use super::settings::{Entry, Security, listener_prefix};
use crate::error::{Ignored, Location, NodeConfigError};
use crate::key::{normalized, unquoted};

const PROPERTY: &str = "java.security.auth.login.config";
const SECTION: &str = "KafkaServer";
const KEY: &str = "sasl.jaas.config";

/// A JAAS file that has not been read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JaasFile {
    path: String,
    /// The JVM's system properties, to which the file can refer as `${name}`.
    properties: BTreeMap<String, Secret>,
}

impl JaasFile {
    /// Finds the file among the options of a JVM.
    pub(crate) fn in_options(options: &str) -> Option<Self> {
        let words = unquoted(options.trim()).split_whitespace().map(unquoted);
        let pairs = words.filter_map(|it| it.strip_prefix("-D")?.split_once('='));
        let properties: BTreeMap<_, _> = pairs
            .map(|(name, value)| (name.to_owned(), Secret::new(unquoted(value))))
            .collect_map();
        // A second equals sign tells Java to read no other file.
        let path = properties.get(PROPERTY)?.expose().trim_start_matches('=');
        let url = tls::file_of_url(path).map(|it| it.display().to_string());
        let path = url.unwrap_or_else(|| path.to_owned());
        Some(Self { path, properties })
    }

    fn name(&self) -> String {
        format!("the JAAS file {} in KAFKA_OPTS", self.path)
    }

    pub(crate) fn ignored(&self, why: &str) -> Ignored {
        Ignored {
            location: Location::Environment,
            name: self.name(),
            why: why.to_owned(),
        }
    }

    fn error(&self, why: String) -> NodeConfigError {
        NodeConfigError::Security {
            location: Location::Environment,
            name: self.name(),
            why,
        }
    }

    /// Fails if general users would apply in place of those in a listener's own section.
    fn check_shadowed(&self, security: &Security) -> Result<(), NodeConfigError> {
        if !(security.entries().get(KEY)).is_some_and(|it| has_users(it.value.expose())) {
            return Ok(());
        }
        let text = providers::read_text(Path::new(&self.path)).unwrap_or_default();
        let sections = jaas::parse_file(&text).unwrap_or_default();
        let listeners = security.listeners().iter();
        let inheriting = listeners.filter(|it| !has_own_users(security, &it.name));
        let mut own = inheriting.map(|it| format!("{}.{SECTION}", it.name.to_ascii_lowercase()));
        own.find(|it| sections.get(it).is_some_and(|it| define_users(it)))
            .map_or(Ok(()), |it| {
                Err(self.error(format!(
                    "{KEY} would apply in place of its section {it}; remove one of them"
                )))
            })
    }

    /// Supplies the JAAS entry of each mechanism that needs one and has none in the settings.
    pub(super) fn apply(
        &self,
        security: &mut Security,
        controllers: &[String],
    ) -> Result<(), NodeConfigError> {
        self.check_shadowed(security)?;
        let wanted = mechanisms_without_entry(security);
        if wanted.is_empty() {
            security.ignore(self.ignored(
                "it is read only for PLAIN and OAUTHBEARER, unless sasl.jaas.config is set",
            ));
            return Ok(());
        }
        let text = providers::read_text(Path::new(&self.path));
        let text = text.map_err(|error| self.error(format!("it cannot be read: {error}")))?;
        let sections = jaas::parse_file(&text).map_err(|error| self.error(error.to_string()))?;
        let names = security
            .listeners()
            .iter()
            .map(|it| &it.name)
            .chain(controllers);
        let known =
            Vec::from_iter(names.map(|it| format!("{}.{SECTION}", it.to_ascii_lowercase())));
        let suffix = format!(".{SECTION}");
        for (listener, mechanism) in wanted {
            let own = format!("{}.{SECTION}", listener.to_ascii_lowercase());
            let is_slip =
                |it: &str| strsim::levenshtein(&it.to_lowercase(), &own.to_lowercase()) <= 2;
            let mut unknown = sections
                .keys()
                .filter(|it| !known.contains(it) && *it != SECTION);
            let stray = unknown.find(|it| {
                it.ends_with(&suffix)
                    || is_slip(it)
                    || is_named_after(it, &listener) && define_users(&sections[*it])
            });
            if let Some(stray) = stray.filter(|_| !sections.contains_key(&own)) {
                let why =
                    format!("its section {stray} names no listener; remove it, or call it {own}");
                return Err(self.error(why));
            }
            let section = sections.get(&own).or_else(|| sections.get(SECTION));
            let class = mechanism.login_module();
            let mut modules = section
                .into_iter()
                .flatten()
                .filter(|it| it.class == class)
                .peekable();
            if modules.peek().is_none() && mechanism == Mechanism::Plain {
                return Err(self.error(format!("its section {own} or {SECTION} needs {class}")));
            }
            if modules.clone().any(jaas::Entry::has_bare_variable) {
                return Err(self.unreplaced());
            }
            // As in Kafka, the first module that has an option decides.
            let mut options = BTreeMap::new();
            for (name, value) in modules.flat_map(|it| &it.options) {
                let value = jaas::quote(&self.expand(value.expose())?);
                options.entry(jaas::quote(name)).or_insert(value);
            }
            let options = options
                .iter()
                .flat_map(|(name, value)| [" ", name, "=", value]);
            let line = format!("{class} required{};", options.collect::<String>());
            let name = format!("{}{KEY}", mechanism_prefix(&listener, mechanism));
            let entry = Entry {
                location: Location::Environment,
                name: name.clone(),
                value: Secret::new(line),
            };
            security.insert(name, entry);
            if mechanism == Mechanism::Plain && !sections.contains_key(&own) {
                security.with_general_users.push(listener);
            }
        }
        Ok(())
    }

    /// Replaces each `${name}` with a system property. As in Java, a missing one is an error.
    fn expand(&self, value: &str) -> Result<String, NodeConfigError> {
        let (mut expanded, mut rest) = (String::new(), value);
        while let Some((before, after)) = rest.split_once("${")
            && let Some((name, after)) = after.split_once('}')
        {
            let property = self.properties.get(name).ok_or_else(|| {
                self.error("an option has a placeholder that no -D option defines".to_owned())
            })?;
            if providers::is_bare_variable(property.expose()) {
                return Err(self.unreplaced());
            }
            expanded.extend([before, property.expose()]);
            rest = after;
        }
        expanded.push_str(rest);
        // The variable may be in the file, or in a property that Kubernetes was meant to fill.
        if providers::has_placeholder(&expanded) {
            return Err(self.unreplaced());
        }
        Ok(expanded)
    }

    fn unreplaced(&self) -> NodeConfigError {
        self.error("an option has a variable that nothing has replaced".to_owned())
    }
}

fn mechanism_prefix(listener: &str, mechanism: Mechanism) -> String {
    format!(
        "{}{}.",
        listener_prefix(listener),
        normalized(mechanism.name())
    )
}

/// Returns whether a section seems meant for a listener. `Client` is the one for ZooKeeper.
fn is_named_after(section: &str, listener: &str) -> bool {
    let (name, listener) = (section.to_lowercase(), listener.to_lowercase());
    let has_part = section != "Client" && name.split('.').any(|it| it == listener);
    has_part || name.contains(&listener) && name.contains("server")
}

fn define_users(section: &[jaas::Entry]) -> bool {
    section
        .iter()
        .any(|it| it.class == Mechanism::Plain.login_module() && !plain::Users::of(it).is_empty())
}

/// Returns whether a JAAS line defines users, or is malformed and seems meant to.
pub(crate) fn has_users(line: &str) -> bool {
    match jaas::parse(line) {
        Ok(entry) => !plain::Users::of(&entry).is_empty(),
        Err(_) => line.contains("user_"),
    }
}

/// Returns whether a listener's users are from a setting or a section that names it.
pub(super) fn has_own_users(security: &Security, listener: &str) -> bool {
    let prefixes = [
        mechanism_prefix(listener, Mechanism::Plain),
        listener_prefix(listener),
    ];
    let mut entries = prefixes
        .into_iter()
        .filter_map(|it| security.entries().get(&(it + KEY)));
    entries.any(|it| has_users(it.value.expose()))
        && !security.with_general_users.iter().any(|it| it == listener)
}

/// SCRAM is left out, because its entry has no options that a server uses.
fn mechanisms_without_entry(security: &Security) -> Vec<(String, Mechanism)> {
    let mut wanted = Vec::new();
    for listener in security
        .listeners()
        .iter()
        .filter(|it| it.protocol.has_sasl())
    {
        let scope = security.listener(&listener.name);
        for mechanism in [Mechanism::Plain, Mechanism::OAuthBearer] {
            let mut enabled = scope.list("sasl.enabled.mechanisms").into_iter();
            let scope = scope.mechanism(mechanism.name());
            // Without a prefix or users, the entry is the one by which Kafka logs in as a client.
            let is_for_server = |it: &Secret| {
                scope.name_of(KEY).len() > KEY.len()
                    || has_users(it.expose())
                    || mechanism != Mechanism::Plain
            };
            if enabled.any(|it| it.eq_ignore_ascii_case(mechanism.name()))
                && !scope.secret(KEY).is_some_and(is_for_server)
            {
                wanted.push((listener.name.clone(), mechanism));
            }
        }
    }
    wanted
}
