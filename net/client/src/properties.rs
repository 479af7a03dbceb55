//! Kafka's client properties file, as given to `--command-config`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use sasl::providers::{self, InvalidProvider, Providers};
use types::CollectMap;

/// The size of the largest file that is read. It leaves room for inline certificates.
const FILE_SIZE_MAX: u64 = 4 << 20;

/// The reason that a client's settings cannot be used. It never quotes a secret.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{key}: {reason}")]
    Invalid { key: &'static str, reason: String },
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error(transparent)]
    Provider(#[from] InvalidProvider),
    #[error("a placeholder cannot be resolved: {0}")]
    Placeholder(String),
}

/// Names and values. If a name is repeated, its last value counts.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties(BTreeMap<String, String>);

impl Properties {
    /// Reads a file in UTF-8 or, failing that, in Latin-1, and resolves its placeholders.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let bytes = read_bounded(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        let properties = match str::from_utf8(&bytes) {
            Ok(text) => Self::parse(text),
            Err(_) => Self::parse(&bytes.into_iter().map(char::from).collect::<String>()),
        };
        let environment = std::env::vars_os();
        let text = |text: OsString| text.to_string_lossy().into_owned();
        let environment: Vec<_> = environment
            .map(|(name, value)| (text(name), text(value)))
            .collect();
        properties.resolved(&environment)
    }

    /// Replaces the placeholders of config providers, and drops the providers' own settings.
    fn resolved(mut self, environment: &[(String, String)]) -> Result<Self, ConfigError> {
        let providers = Providers::new(self.iter(), environment)?;
        self.0.retain(|name, _| !providers::is_setting(name));
        for value in self.0.values_mut() {
            *value = providers
                .resolve(value, &mut |_| ())
                .map_err(ConfigError::Placeholder)?;
        }
        Ok(self)
    }

    pub fn parse(text: &str) -> Self {
        let properties = types::properties::parse(text).into_iter();
        Self(properties.map(|it| (it.name, it.value)).collect_map())
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.0.insert(key.into(), value.into());
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (&**key, &**value))
    }
}

/// Shows only the names, because values may be passwords.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Reads a file, which may also be a pipe, up to [`FILE_SIZE_MAX`].
pub(crate) fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = fs::File::open(path)?.take(FILE_SIZE_MAX);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_resolved_or_refused() {
        let provider = "config.providers=env\nconfig.providers.env.class=\
                        org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";
        let environment = [("A".to_owned(), "b".to_owned())];
        let resolved = |text: &str| Properties::parse(text).resolved(&environment).ok();
        let line = "sasl.password=${env:A}";
        assert_eq!(
            resolved(&[provider, line].concat()),
            Some(Properties::parse("sasl.password=b"))
        );
        assert_eq!(resolved(line), None);
    }
}
