//! The configuration of a node, as its file, the environment and the command line have it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use broker::config::{ConfigText, Ignored, NodeConfig, NodeConfigError, VARIABLE_PREFIX};
use broker::rpc::ClusterSettings;
use serde_json::json;

use crate::args::OutputFormat;
use crate::failure::Failure;
use crate::output::Answer;
use crate::table::{Side, Table};

/// `riverrun config check`
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigCheck {
    /// The file: TOML, or a server.properties of Kafka
    pub(crate) file: PathBuf,
    /// Set a configuration key; overrides the file
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
}

/// The configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
enum ConfigFile {
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("{path}")]
    Refused {
        path: PathBuf,
        #[source]
        source: NodeConfigError,
    },
}

/// A configuration, and what of it has no effect.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) config: NodeConfig,
    ignored: Vec<Ignored>,
}

impl Loaded {
    /// Logs what has no effect; the log must have been started.
    pub(crate) fn warn(&self) {
        for ignored in &self.ignored {
            tracing::warn!("{ignored}");
        }
    }
}

/// Reads a file, if there is one, then the environment and the settings.
///
/// *Layout*: a file whose name ends in `.properties` is one of Kafka's.
pub(crate) fn load(path: Option<&Path>, set: &[String]) -> Result<Loaded, Failure> {
    let environment = environment();
    let Some(path) = path else {
        let (config, ignored) = NodeConfig::load(ConfigText::Toml(b""), &environment, set)?;
        return Ok(Loaded { config, ignored });
    };
    let file = std::fs::read(path).map_err(|source| ConfigFile::Read {
        path: path.to_path_buf(),
        source,
    })?;
    let extension = path.extension().unwrap_or_default();
    let text = if extension.eq_ignore_ascii_case("properties") {
        ConfigText::Properties(&file)
    } else {
        ConfigText::Toml(&file)
    };
    let loaded = NodeConfig::load(text, &environment, set);
    let (config, ignored) = loaded.map_err(|source| ConfigFile::Refused {
        path: path.to_path_buf(),
        source,
    })?;
    Ok(Loaded { config, ignored })
}

/// Returns the variables that may be meant for us. One that is no text names no key.
fn environment() -> Vec<(String, String)> {
    let all = std::env::vars_os();
    let text =
        all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    text.filter(|(name, _)| name.starts_with(VARIABLE_PREFIX))
        .collect()
}

/// `riverrun config check`: says what a node would make of a file.
pub(super) fn check(command: &ConfigCheck) -> Result<(), Failure> {
    let Loaded { config, ignored } = load(Some(&command.file), &command.set)?;
    // What `serve` refuses when it looks at all keys together.
    ClusterSettings::read(&config)?;
    let mut table = Table::new([("key", Side::Left), ("value", Side::Left)]);
    for (key, value) in config.all_given() {
        table.row([key.to_owned(), value.to_owned()]);
    }
    let mut text = format!("{} can be used\n\n{table}", command.file.display());
    if !ignored.is_empty() {
        text.push('\n');
    }
    for ignored in &ignored {
        writeln!(text, "{ignored}")?;
    }
    let ignored = ignored
        .iter()
        .map(|it| json!({ "place": it.place.to_string(), "name": it.name, "reason": it.why }));
    let answer = Answer {
        text,
        json: json!({
            "file": command.file,
            "configs": config.all_given().collect::<std::collections::BTreeMap<_, _>>(),
            "ignored": ignored.collect::<Vec<_>>(),
        }),
    };
    Ok(answer.print(command.output)?)
}
