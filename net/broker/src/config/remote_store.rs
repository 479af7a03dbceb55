//! The store that a node's keys name, and the limits on its traffic.

use controller::Image;
use remote::{InvalidSettings, Settings};

use super::error::NodeConfigError;
use super::kafka_sources::KafkaSetting;
use super::layers::layers;
use super::node::NodeConfig;
use super::remote_keys::{RATE_KEYS, URL};

/// The store of a standalone node, in its first data directory.
pub const DEFAULT_REMOTE_DIRECTORY: &str = "remote";

/// The prefixes of the settings of Kafka's plugins for tiered storage.
const PLUGIN_PREFIXES: [&str; 4] = [
    "remote.log.storage.manager.class.name",
    "remote.log.metadata.manager.class.name",
    "rsm.config.",
    "rlmm.config.",
];

/// The limits of a whole node, in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemoteRates {
    pub(crate) copy: Option<u64>,
    pub(crate) fetch: Option<u64>,
}

pub(crate) fn remote_rates(node: &NodeConfig, image: &Image) -> RemoteRates {
    let [copy, fetch] = RATE_KEYS.each_ref().map(|row| {
        let rate: i64 = layers(row, None, node, image)
            .first()?
            .value
            .trim()
            .parse()
            .ok()?;
        (rate < i64::MAX).then_some(rate.unsigned_abs())
    });
    RemoteRates { copy, fetch }
}

impl NodeConfig {
    /// Returns the store, or `None` if tiered storage is disabled.
    pub fn remote_store(&self) -> Option<Settings> {
        self.parse_remote_store()
            .ok()
            .filter(|_| self.remote.is_enabled)
    }

    fn parse_remote_store(&self) -> Result<Settings, InvalidSettings> {
        let default = self.first_data_dir().0.join(DEFAULT_REMOTE_DIRECTORY);
        Settings::from_keys(|key| self.given(key), default)
    }

    pub(super) fn check_remote_store(&self) -> Result<(), InvalidSettings> {
        if !self.remote.is_enabled {
            return Ok(());
        }
        if !self.quorum_voters.is_empty() && self.given(URL).is_none() {
            let reason =
                "must name a store that all nodes share, because tiered storage is enabled";
            return Err(InvalidSettings { key: URL, reason });
        }
        self.parse_remote_store().map(drop)
    }

    /// Fails if Kafka's settings expect a plugin to upload the records, which would instead fill the
    /// default directory.
    pub(super) fn refuse_plugins(&self, settings: &[KafkaSetting]) -> Result<(), NodeConfigError> {
        let is_plugin = |it: &&KafkaSetting| {
            PLUGIN_PREFIXES
                .iter()
                .any(|start| it.key().starts_with(start))
        };
        match settings.iter().find(is_plugin) {
            Some(setting) if self.remote.is_enabled && self.given(URL).is_none() => {
                Err(NodeConfigError::Plugin {
                    location: setting.location,
                    name: setting.shown_name(),
                })
            }
            _ => Ok(()),
        }
    }
}
