//! Loads the configuration from a file, environment variables and `--set`, in increasing order of
//! precedence.

use super::file::{self, Given, Ignored, Location, NodeConfigError};
use super::kafka_cluster::Context;
use super::kafka_sources::{read_properties, read_variables, variable_name};
use super::node::{self, NodeConfig};
use super::security::is_security_name;
use super::{advice, server_properties};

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
        let overridden = |key: &str| overriding_value(key, environment, settings);
        let host_name = environment.iter().find(|(name, _)| name == "HOSTNAME");
        let context = Context {
            host_name: host_name.map(|(_, value)| value.as_str()),
            overridden: &overridden,
        };
        let variables = read_variables(environment);
        let (mut given, mut ignored) = match text {
            ConfigText::None => server_properties::read(variables, &context)?,
            ConfigText::Toml(bytes) => {
                let mut text = file::decode(bytes)?;
                if !text.contains('\n') {
                    // Classic Mac OS editors end lines with a lone carriage return.
                    text = text.replace('\r', "\n");
                }
                let why = "Kafka's variables apply to `serve` with a .properties file or no file";
                let ignored = variables.into_iter().map(|it| it.ignored(why));
                (file::read(&text)?, ignored.collect())
            }
            ConfigText::Properties(bytes) => {
                let mut all = read_properties(bytes)?;
                all.extend(variables);
                let (mut given, ignored) = server_properties::read(all, &context)?;
                // This is Kafka's default.
                given
                    .entry("listen")
                    .or_insert_with(|| "0.0.0.0:9092".to_owned());
                (given, ignored)
            }
        };
        for (variable, value) in environment {
            apply_variable(&variable_name(variable), value, &mut given, &mut ignored)?;
        }
        file::settings(&mut given, settings)?;
        let mut config = Self::from_checked(given)?;
        // Whatever source enables security, an open port for nodes must not bypass it.
        let mut listeners = config.security.listeners().iter();
        config.cluster_secret_required |= listeners
            .any(|it| it.protocol.has_tls() || it.protocol.has_sasl())
            || config.has_authorizer();
        ignored.extend_from_slice(config.security.ignored());
        Ok((config, ignored))
    }
}

/// Returns the value that a `RIVERRUN_*` variable or a setting gives to a key.
fn overriding_value<S: AsRef<str>>(
    key: &str,
    environment: &[(String, String)],
    settings: &[S],
) -> Option<String> {
    let variables = environment.iter().filter_map(|(name, value)| {
        Some((
            variable_name(name)
                .strip_prefix(VARIABLE_PREFIX)?
                .to_owned(),
            value.as_str(),
        ))
    });
    let settings = settings.iter().filter_map(|it| it.as_ref().split_once('='));
    let all = variables.chain(settings.map(|(name, value)| (name.to_owned(), value)));
    let values = all.filter(|(name, _)| file::normalized(name.trim()) == key);
    let mut values = values.map(|(_, value)| file::unquoted(value.trim()));
    values.rfind(|it| !it.is_empty()).map(str::to_owned)
}

/// Applies an environment variable if it names a key. Other variables with the prefix are not
/// errors, because Kubernetes sets `RIVERRUN_SERVICE_HOST` and others for a service named riverrun.
fn apply_variable(
    variable: &str,
    value: &str,
    given: &mut Given,
    ignored: &mut Vec<Ignored>,
) -> Result<(), NodeConfigError> {
    let fallback = variable.strip_prefix(FALLBACK_PREFIX);
    let Some(name) = fallback.or_else(|| variable.strip_prefix(VARIABLE_PREFIX)) else {
        return Ok(());
    };
    let name = name.to_ascii_lowercase().replace('_', ".");
    let is_of_service = name
        .split('.')
        .any(|word| ["service", "port"].contains(&word));
    // Quotes and spaces may be part of a password.
    let (verbatim, value) = (value, file::unquoted(value.trim()));
    if is_security_name(&name) && !is_of_service && fallback.is_none() {
        if !value.trim().is_empty() {
            given.security.set(Location::Environment, &name, verbatim);
        }
    } else if let Some(key) = node::find(&name) {
        let is_overridden = fallback.is_some() && given.contains_key(key.name);
        if !value.trim().is_empty() && !is_overridden {
            given.insert(key.name, file::check(Location::Environment, key, value)?);
        }
    } else if let Some(nearest) = advice::nearest_key(&name) {
        let nearest = nearest.to_ascii_uppercase().replace('.', "_");
        ignored.push(Ignored {
            location: Location::Environment,
            name: variable.to_owned(),
            why: format!("there is no such key; did you mean {VARIABLE_PREFIX}{nearest}?"),
        });
    }
    Ok(())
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
