//! Loads a node's configuration from its file, the environment and the command line.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use broker::rpc::ClusterSettings;
use broker::security::{Certificates, check_logins};
use config::{ConfigText, Ignored, NodeConfig, NodeConfigError, Reading};
use serde_json::json;
use types::CollectMap;

use crate::args::OutputFormat;
use crate::failure::Failure;
use crate::output::Report;
use crate::table::{Align, Table};
use crate::{protections, secret_files};

/// Arguments of `riverrun config check`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigCheck {
    /// The file to check, in TOML or Kafka's server.properties format
    pub(crate) file: PathBuf,
    /// Set a configuration key; overrides the file
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
}

/// The configuration file is unreadable or invalid.
#[derive(Debug, thiserror::Error)]
enum ConfigFileError {
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("{path}")]
    Invalid {
        path: PathBuf,
        #[source]
        source: NodeConfigError,
    },
}

/// A node's configuration, with the settings that were ignored.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) config: NodeConfig,
    ignored: Vec<Ignored>,
    ambiguities: Vec<String>,
}

impl From<Reading> for Loaded {
    fn from(reading: Reading) -> Self {
        Self {
            config: reading.config,
            ignored: reading.ignored,
            ambiguities: reading.ambiguities,
        }
    }
}

impl Loaded {
    /// Drops the warnings about the variables with this prefix, which the caller reads itself.
    pub(crate) fn accept_variables(&mut self, prefix: &str) {
        self.ignored.retain(|it| !it.name.starts_with(prefix));
    }

    /// Logs a warning for each ignored setting. Logging must have been started.
    pub(crate) fn warn(&self) {
        for warning in &self.ambiguities {
            tracing::warn!("{warning}");
        }
        for ignored in &self.ignored {
            tracing::warn!("{ignored}");
        }
        if let Some(warning) = secret_warning(&self.config) {
            tracing::warn!("{warning}");
        }
        for warning in self.config.effect_warnings() {
            tracing::warn!("{warning}");
        }
        if let Some(warning) = self.config.remote_store_warning() {
            tracing::warn!("{warning}");
        }
    }
}

/// Returns a warning if the cluster has no secret, or two.
fn secret_warning(config: &NodeConfig) -> Option<String> {
    // No rule can tell every label from a weak secret that is being replaced.
    const TWO: &str = "cluster.secret.file has two lines, and each alone lets a node join; unless \
                       you are replacing the secret, keep only a random one";
    let cluster = ClusterSettings::read(config).ok().flatten();
    let has_two = cluster.is_some_and(|it| it.secret.has_two_lines());
    (config.missing_secret_warning()).or_else(|| has_two.then(|| TWO.to_owned()))
}

/// Loads the file, if any, then applies the environment and `set`. A file whose name ends in
/// `.properties` is parsed in Kafka's format, any other as TOML.
pub(crate) fn load(path: Option<&Path>, set: &[String]) -> Result<Loaded, Failure> {
    let environment = environment();
    let Some(path) = path else {
        return Ok(Reading::of(ConfigText::None, &environment, set)?.into());
    };
    let file = sasl::providers::read_bytes(path).map_err(|source| ConfigFileError::Read {
        path: path.to_path_buf(),
        source,
    })?;
    let text = if is_properties(path) {
        ConfigText::Properties(&file)
    } else {
        ConfigText::Toml(&file)
    };
    let loaded = Reading::of(text, &environment, set);
    let reading = loaded.map_err(|source| ConfigFileError::Invalid {
        path: path.to_path_buf(),
        source,
    })?;
    Ok(reading.into())
}

/// Returns whether a file is in Kafka's format, so that Kafka's variables apply too.
pub(crate) fn is_properties(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    extension.eq_ignore_ascii_case("properties")
}

/// Loads the configuration of `riverrun dev`, to which the `KAFKA_*` variables of a developer's
/// shell do not apply. Tiered storage is enabled by default. `defaults` has lines of TOML.
pub(crate) fn load_for_dev(defaults: &str, set: &[String]) -> Result<Loaded, Failure> {
    let load = |text: &str| Reading::of(ConfigText::Toml(text.as_bytes()), &environment(), set);
    let mut reading = load(defaults)?;
    // The default store is not shared, so it does not suit a member of a cluster.
    if reading.config.quorum_voters.is_empty() {
        reading = load(&format!(
            "{defaults}remote.log.storage.system.enable = true"
        ))?;
    }
    Ok(reading.into())
}

/// Returns the environment, with the machine's name as `HOSTNAME`.
fn environment() -> Vec<(String, String)> {
    let all = std::env::vars_os().filter(|(name, _)| name != "HOSTNAME");
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
    let host = host.map(|host| ("HOSTNAME".to_owned(), host.trim().to_owned()));
    all.map(|(name, value)| (text(name), text(value)))
        .chain(host)
        .collect()
}

/// Runs `riverrun config check`, which shows how a node would interpret a file.
pub(super) fn check(command: &ConfigCheck) -> Result<(), Failure> {
    let Loaded {
        config,
        ignored,
        ambiguities,
    } = load(Some(&command.file), &command.set)?;
    // Run the same checks across keys as `serve` does.
    let cluster = ClusterSettings::read(&config)?;
    let mut warnings: Vec<_> = Certificates::load(&config)?.warnings().collect();
    warnings.extend(ambiguities);
    warnings.extend(secret_warning(&config));
    warnings.extend(config.remote_store_warning().map(str::to_owned));
    warnings.extend(config.effect_warnings());
    // This shell may lack the node's KAFKA_OPTS or its data, so the file itself may still be right.
    let omission = protections::check(&config).err();
    let refusals = check_logins(&config).err().into_iter().chain(omission);
    warnings.extend(secret_files::weakness(&config, cluster.as_ref()));
    warnings.extend(refusals.map(|reason| format!("a node would not start here: {reason}")));
    let mut given: BTreeMap<&str, &str> = config.security.shown().collect_map();
    for (key, value) in config.all_given() {
        given.insert(key, value);
    }
    let mut table = Table::new([("key", Align::Left), ("value", Align::Left)]);
    for (key, value) in &given {
        table.row([(*key).to_owned(), config::annotated(key, value)]);
    }
    let mut text = format!("{} is valid\n\n{table}", command.file.display());
    if !ignored.is_empty() {
        text.push('\n');
    }
    for ignored in &ignored {
        writeln!(text, "{ignored}")?;
    }
    for warning in &warnings {
        writeln!(text, "{warning}")?;
    }
    let ignored = ignored
        .iter()
        .map(|it| json!({ "place": it.location.to_string(), "name": it.name, "reason": it.why }));
    let report = Report {
        text,
        json: json!({
            "file": command.file,
            "configs": given,
            "ignored": ignored.collect::<Vec<_>>(),
            "warnings": warnings,
        }),
    };
    Ok(report.print(command.output)?)
}
