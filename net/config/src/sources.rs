//! Loads the configuration from a file, environment variables and `--set`, in increasing order of
//! precedence.

use sasl::providers;

use super::file::{self, Given, Ignored, Location, NodeConfigError};
use super::kafka_cluster::Context;
use super::kafka_sources::{
    KafkaSetting, check_client_auth, check_mapping_rules, is_of_service, read_properties,
    read_variables, variable_name,
};
use super::node::{self, NodeConfig};
use super::placeholders::{RawSetting, Resolver};
use super::security::{JaasFile, is_security_name};
use super::{advice, refusals, server_properties};

/// The prefix of environment variables that set keys.
const VARIABLE_PREFIX: &str = "RIVERRUN_";

/// The prefix of variables that set a key only if no other source does, for container images.
const FALLBACK_PREFIX: &str = "RIVERRUN_FALLBACK_";

/// The contents of a configuration file, tagged with its format.
#[derive(Clone, Copy, Debug)]
pub enum ConfigText<'a> {
    /// There is no file, so Kafka's environment variables may take its place.
    None,
    /// Riverrun's native format.
    Toml(&'a [u8]),
    /// Kafka's `server.properties`.
    Properties(&'a [u8]),
}

/// A configuration, with what its author should be told about it.
#[derive(Debug)]
pub struct Reading {
    pub config: NodeConfig,
    pub ignored: Vec<Ignored>,
    /// A warning for each value that has two readings.
    pub ambiguities: Vec<String>,
}

impl NodeConfig {
    /// Reads a file, then environment variables, then `key=value` settings. Later sources override
    /// earlier ones. `HOSTNAME` in the environment is the name that Kafka would advertise.
    ///
    /// Returns the first error in that order.
    pub fn load<S: AsRef<str>>(
        text: ConfigText<'_>,
        environment: &[(String, String)],
        settings: &[S],
    ) -> Result<(Self, Vec<Ignored>), NodeConfigError> {
        Reading::of(text, environment, settings).map(|it| (it.config, it.ignored))
    }
}

impl Reading {
    /// Reads the same sources as [`NodeConfig::load`].
    pub fn of<S: AsRef<str>>(
        text: ConfigText<'_>,
        environment: &[(String, String)],
        settings: &[S],
    ) -> Result<Self, NodeConfigError> {
        let sources = Sources::read(text, environment, settings)?;
        let resolver = Resolver::new(&sources.provider_settings()?, environment)?;
        let loaded = sources.interpret(environment, &resolver);
        loaded.map_err(|error| resolver.without_supplied(error))
    }
}

/// The settings of all sources, before they are interpreted.
struct Sources<'a> {
    text: ConfigText<'a>,
    /// The decoded file, if it is in TOML.
    toml: Option<String>,
    /// Kafka's settings from a properties file, followed by those from variables.
    kafka: Vec<KafkaSetting>,
    variables: Vec<Variable<'a>>,
    settings: Vec<&'a str>,
}

/// A variable with the prefix `RIVERRUN_`.
struct Variable<'a> {
    name: String,
    key: String,
    value: &'a str,
    is_fallback: bool,
}

impl<'a> Sources<'a> {
    fn read<S: AsRef<str>>(
        text: ConfigText<'a>,
        environment: &'a [(String, String)],
        settings: &'a [S],
    ) -> Result<Self, NodeConfigError> {
        let (toml, mut kafka) = match text {
            ConfigText::None => (None, Vec::new()),
            ConfigText::Toml(bytes) => {
                let mut text = file::decode(bytes)?;
                if !text.contains('\n') {
                    // Classic Mac OS editors end lines with a lone carriage return.
                    text = text.replace('\r', "\n");
                }
                (Some(text), Vec::new())
            }
            ConfigText::Properties(bytes) => (None, read_properties(bytes)?),
        };
        kafka.extend(read_variables(environment));
        Ok(Self {
            text,
            toml,
            kafka,
            variables: environment.iter().filter_map(Variable::read).collect(),
            settings: settings.iter().map(AsRef::as_ref).collect(),
        })
    }

    /// Returns the names and values of the variables and of `--set`, which override the file.
    fn overrides(&self) -> impl DoubleEndedIterator<Item = (Location, &str, &str)> {
        let variables = self.variables.iter().filter(|it| !it.is_fallback);
        let variables = variables.map(|it| (Location::Environment, it.key.as_str(), it.value));
        let settings = self.settings.iter().filter_map(|it| it.split_once('='));
        variables.chain(settings.map(|(name, value)| (Location::Setting, name.trim(), value)))
    }

    fn provider_settings(&self) -> Result<Vec<RawSetting>, NodeConfigError> {
        let mut all = self
            .toml
            .as_deref()
            .map_or(Ok(Vec::new()), file::provider_settings)?;
        let kafka = self.kafka.iter().filter(|_| self.toml.is_none());
        let kafka = kafka.map(|it| (it.location, it.property.as_str(), it.value()));
        let others = kafka
            .chain(self.overrides())
            .filter(|it| providers::is_setting(it.1));
        all.extend(others.map(|(location, name, value)| RawSetting {
            location,
            name: name.to_owned(),
            value: value.to_owned(),
        }));
        Ok(all)
    }

    /// Returns the value that a `RIVERRUN_*` variable or a setting gives to a key.
    fn overriding_value(&self, key: &str, resolver: &Resolver) -> Option<String> {
        let own = self.overrides().filter(|it| file::normalized(it.1) == key);
        // An error is reported when the value is applied.
        let values =
            own.filter_map(|(location, _, value)| resolver.resolve(location, key, value).ok());
        let mut values = values.map(|value| file::unquoted(value.trim()).to_owned());
        values.rfind(|it| !it.is_empty())
    }

    fn interpret(
        &self,
        environment: &[(String, String)],
        resolver: &Resolver,
    ) -> Result<Reading, NodeConfigError> {
        if self.toml.is_none() {
            check_mapping_rules(environment)?;
        }
        let (mut given, mut ignored) = self.interpret_file(environment, resolver)?;
        for variable in &self.variables {
            variable.apply(&mut given, &mut ignored, resolver)?;
        }
        file::settings(&mut given, &self.settings, resolver)?;
        let ambiguities = given.ambiguities();
        let mut config = NodeConfig::from_checked(given)?;
        check_client_auth(&self.kafka, &config.security)?;
        if self.toml.is_none() {
            config.check_plugins(&self.kafka);
        } else {
            refusals::check_unread(&self.kafka, &config)?;
        }
        // Whatever source enables security, an open port for nodes must not bypass it.
        let mut listeners = config.security.listeners().iter();
        config.cluster_secret_required |= listeners
            .any(|it| it.protocol.has_tls() || it.protocol.has_sasl())
            || config.has_authorizer();
        ignored.extend_from_slice(config.security.ignored());
        Ok(Reading {
            config,
            ignored,
            ambiguities,
        })
    }

    /// Interprets the file together with Kafka's variables.
    fn interpret_file(
        &self,
        environment: &[(String, String)],
        resolver: &Resolver,
    ) -> Result<(Given, Vec<Ignored>), NodeConfigError> {
        let variable = |wanted: &str| {
            let found = environment
                .iter()
                .find(|(name, _)| variable_name(name) == wanted);
            found.map(|(_, value)| value.as_str())
        };
        let jaas_file = variable("KAFKA_OPTS").and_then(JaasFile::in_options);
        if let Some(toml) = &self.toml {
            let why = "Kafka's variables apply to `serve` with a .properties file or no file";
            let ignored = self.kafka.iter().map(|it| it.clone().ignored(why));
            let ignored = ignored.chain(jaas_file.map(|it| it.ignored(why)));
            return Ok((file::read(toml, resolver)?, ignored.collect()));
        }
        let mut kafka = self.kafka.clone();
        kafka.retain(|it| !providers::is_setting(&it.property));
        for it in &mut kafka {
            it.verbatim = resolver.resolve(it.location, &it.property, &it.verbatim)?;
        }
        let host_name = environment.iter().find(|(name, _)| name == "HOSTNAME");
        let context = Context {
            host_name: host_name.map(|(_, value)| value.as_str()),
            overridden: &|key| self.overriding_value(key, resolver),
        };
        let (mut given, ignored) = server_properties::read(kafka, &context)?;
        given.security.jaas_file = jaas_file;
        if matches!(self.text, ConfigText::Properties(_)) {
            // This is Kafka's default.
            given
                .entry("listen")
                .or_insert_with(|| "0.0.0.0:9092".to_owned());
        }
        Ok((given, ignored))
    }
}

impl<'a> Variable<'a> {
    fn read((name, value): &'a (String, String)) -> Option<Self> {
        let name = variable_name(name);
        let fallback = name.strip_prefix(FALLBACK_PREFIX);
        let rest = fallback.or_else(|| name.strip_prefix(VARIABLE_PREFIX))?;
        let key = rest.to_ascii_lowercase().replace('_', ".");
        let (is_fallback, is_skipped) = (fallback.is_some(), is_of_service(rest, value));
        (!is_skipped).then_some(Self {
            name,
            key,
            value,
            is_fallback,
        })
    }

    /// Applies the variable if it names a key. Others are not errors, because the command line and
    /// scripts have variables with the same prefix.
    fn apply(
        &self,
        given: &mut Given,
        ignored: &mut Vec<Ignored>,
        resolver: &Resolver,
    ) -> Result<(), NodeConfigError> {
        let (location, name) = (Location::Environment, &self.key);
        // An environment file with Windows line endings leaves a carriage return.
        let resolve = || resolver.resolve(location, name, self.value.trim_end_matches('\r'));
        let is_empty = file::unquoted(self.value.trim()).trim().is_empty();
        if is_security_name(name) {
            let is_overridden = self.is_fallback && given.security.contains(name);
            if !is_empty && !is_overridden {
                // Quotes and spaces may be part of a password.
                given.security.set(location, name, &resolve()?);
            }
        } else if let Some(key) = node::find(name) {
            let is_overridden = self.is_fallback && given.contains_key(key.name);
            if !is_empty && !is_overridden {
                let value = resolve()?;
                given.set(location, key, file::unquoted(value.trim()))?;
            }
        } else {
            if !is_empty {
                refusals::check_spelling(location, &self.name, name, self.value.trim())?;
                refusals::check_keeping(location, &self.name, name, self.value.trim(), given)?;
            }
            let Some(nearest) = advice::nearest_key(name) else {
                return Ok(());
            };
            let nearest = nearest.to_ascii_uppercase().replace('.', "_");
            ignored.push(Ignored {
                location,
                name: self.name.clone(),
                why: advice::no_such_key(Some(&format!("{VARIABLE_PREFIX}{nearest}"))),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn load(
        text: &str,
        environment: &[(&str, &str)],
        settings: &[&str],
    ) -> Result<(NodeConfig, Vec<Ignored>), NodeConfigError> {
        let environment = environment.iter();
        let environment: Vec<_> = environment
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        NodeConfig::load(ConfigText::Toml(text.as_bytes()), &environment, settings)
    }

    #[test]
    fn the_environment_overrides_the_file_but_not_the_settings() {
        let file = "node.id = 1\nnum.partitions = 1\nrack = 'a'";
        let environment = [
            ("RIVERRUN_NUM_PARTITIONS", "2"),
            ("RIVERRUN_RACK", "b"),
            ("RIVERRUN_LOG_RETENTION_MS", "7d"),
            ("RIVERRUN_CORES", ""),
            ("RIVERRUN_SERVICE_HOST", "10.0.0.1"),
            ("RIVERRUN_PORT_9092_TCP", "tcp://10.0.0.1:9092"),
            ("NUM_PARTITIONS", "9"),
        ];
        let (config, ignored) = load(file, &environment, &["rack=c"]).unwrap();
        assert_eq!(config.node_id.0, 1);
        assert_eq!(config.num_partitions, 2);
        assert_eq!(config.rack.as_deref(), Some("c"));
        assert_eq!(config.given("log.retention.ms"), Some("604800000"));
        assert_eq!(config.cores, None);
        assert_eq!(ignored, []);
    }

    #[test]
    fn an_ambiguous_value_keeps_its_meaning_and_gives_a_warning() {
        let file = b"log.retention.ms=6M\nlog.roll.ms=1M\nconnections.max.reauth.ms=2M\n";
        for text in [ConfigText::Toml(file), ConfigText::Properties(file)] {
            let read = Reading::of(text, &[], &["log.roll.ms=1m", "rack=6M"]).unwrap();
            assert_eq!(read.config.given("log.retention.ms"), Some("360000"));
            assert_eq!(
                read.ambiguities,
                [
                    "line 1: log.retention.ms: 6M is ambiguous and is read as 6m (minutes); write \
                     that, or 180d (months)",
                    "line 3: connections.max.reauth.ms: 2M is ambiguous and is read as 2m \
                     (minutes); write that, or 60d (months)"
                ]
            );
        }
    }

    #[test]
    fn invalid_variables_are_reported() {
        let error = load("", &[("RIVERRUN_NODE_ID", "x")], &[]).unwrap_err();
        let want = "environment: node.id = x: the value is not a 32-bit integer";
        assert_eq!(error.to_string(), want);
        let (_, ignored) = load("", &[("RIVERRUN_NODEID", "1")], &[]).unwrap();
        let want = "environment: RIVERRUN_NODEID has no effect: there is no such key; did you mean RIVERRUN_NODE_ID?";
        assert_eq!(ignored[0].to_string(), want);
    }

    #[test]
    fn a_properties_file_may_be_in_latin_1() {
        let text = ConfigText::Properties(b"# Gr\xfcn\nbroker.rack=Gr\xfcn\n");
        let (config, _) = NodeConfig::load::<&str>(text, &[], &[]).unwrap();
        assert_eq!(config.rack.as_deref(), Some("Grün"));
    }
}
