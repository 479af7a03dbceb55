//! The store that a node's keys name, and the limits on its traffic.

use controller::Image;
use object_store::{InvalidSettings, Settings};

use super::kafka_sources::KafkaSetting;
use super::layers::layers;
use super::node::NodeConfig;
use super::remote_keys::{RATE_KEYS, URL};

/// The store of a standalone node, in its first data directory.
pub const DEFAULT_REMOTE_DIRECTORY: &str = "remote";

/// The prefixes of the settings of Kafka's plugins for tiered storage.
const PLUGIN_PREFIXES: [&str; 4] = [
    "remote.log.storage.manager.",
    "remote.log.metadata.manager.",
    "rsm.config.",
    "rlmm.config.",
];

/// The limits of a whole node, in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteRates {
    pub copy: Option<u64>,
    pub fetch: Option<u64>,
}

pub fn remote_rates(node: &NodeConfig, image: &Image) -> RemoteRates {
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

    /// Returns a warning if tiered storage is disabled although its key enables it.
    pub fn remote_store_warning(&self) -> Option<&'static str> {
        const WARNING: &str = "tiered storage stays disabled despite remote.log.storage.system.enable, \
            because remote.storage.url is not set; it must name a store that all nodes share, and \
            replaces Kafka's plugins";
        self.remote.lacks_url.then_some(WARNING)
    }

    pub(super) fn check_remote_store(&mut self) -> Result<(), InvalidSettings> {
        if !self.quorum_voters.is_empty() {
            self.forbid_default_store();
        }
        if self.remote.is_enabled {
            self.parse_remote_store()?;
        }
        Ok(())
    }

    /// Keeps records that Kafka's settings send to a plugin from filling the default directory.
    pub(super) fn check_plugins(&mut self, settings: &[KafkaSetting]) {
        let is_plugin = |key: String| PLUGIN_PREFIXES.iter().any(|&it| key.starts_with(it));
        if settings.iter().map(KafkaSetting::key).any(is_plugin) {
            self.forbid_default_store();
        }
    }

    /// Disables the feature unless a store is named. The start must not fail, because releases
    /// without tiered storage have accepted such settings.
    fn forbid_default_store(&mut self) {
        if self.remote.is_enabled && self.given(URL).is_none_or(|it| it.trim().is_empty()) {
            self.remote.is_enabled = false;
            self.remote.lacks_url = true;
        }
    }
}
