//! The node keys that an operator can change during an incident, without a restart.
//!
//! The metadata stores a value under the name that the client has used, because tools compare what
//! they have set with what they read back. A key that Kafka names differently thus has two names.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use controller::Image;
use controller::image::Configs;
use storage::BackgroundRates;
use types::ByteCount;

use super::broker_keys::ADDRESS_LIMITS;
use super::dead_letter_keys::{AUTO_CREATE, NAME_PREFIX};
use super::kafka_names::{Equivalent, KAFKA_NAMES};
use super::key::Key;
use super::kind::Value;
use super::layers::{ConfigSource, Layer};
use super::node::{self, NodeConfig};
use super::setting::Setting;

const LOG_LEVEL: &str = "logging.level";
const CONNECTIONS: &str = "connections.max";
const PER_ADDRESS: &str = "connections.per.address.max";
const IDLE_TIMEOUT: &str = "connections.idle.ms";
pub(super) const COMPACTION_RATE: &str = "log.cleaner.io.max.bytes.per.second";
const SCRUBBER_RATE: &str = "log.scrubber.io.max.bytes.per.second";

const KEYS: [&str; 8] = [
    LOG_LEVEL,
    CONNECTIONS,
    PER_ADDRESS,
    IDLE_TIMEOUT,
    COMPACTION_RATE,
    SCRUBBER_RATE,
    NAME_PREFIX,
    AUTO_CREATE,
];

/// Returns each key's own name, and Kafka's name if that differs.
fn pairs() -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    KEYS.into_iter().map(|own| {
        let mut rows = KAFKA_NAMES.iter();
        let alias = rows.find(|row| matches!(row.equivalent, Equivalent::Key(key) if key == own));
        (own, alias.map(|row| row.name))
    })
}

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    pairs().flat_map(|(own, alias)| [own].into_iter().chain(alias))
}

/// Finds one of these keys by either of its names.
pub(super) fn find(name: &str) -> Option<&'static Key> {
    let (own, _) = pairs().find(|&(own, alias)| own == name || alias == Some(name))?;
    node::find(own)
}

/// Returns the other name of a key that has two. A change under one name must delete the other.
pub fn other_broker_config_name(name: &str) -> Option<&'static str> {
    pairs().find_map(|(own, alias)| match alias? {
        alias if own == name => Some(alias),
        alias => (alias == name).then_some(own),
    })
}

/// Returns the values of one of these keys in order of precedence.
pub(super) fn layers<'a>(key: &Key, node: &'a NodeConfig, image: &'a Image) -> Vec<Layer<'a>> {
    let layer = |source, name, value| Layer {
        source,
        name,
        value,
    };
    let stored = |source, configs: Option<&'a Configs>| {
        let mut names = [key.name]
            .into_iter()
            .chain(other_broker_config_name(key.name));
        names.find_map(|name| {
            let value = configs?.get(name).filter(|it| key.parse(it).is_ok())?;
            Some(layer(source, name, value.as_str()))
        })
    };
    let given = node.given(key.name);
    let all = [
        stored(ConfigSource::Broker, image.broker_configs(node.node_id)),
        stored(ConfigSource::AllBrokers, Some(image.all_brokers_configs())),
        given.map(|it| layer(ConfigSource::File, key.name, it)),
        (key.default).map(|it| layer(ConfigSource::Default, key.name, it)),
    ];
    all.into_iter().flatten().collect()
}

/// Parses a list of `address:count`. An IPv6 address may have brackets.
pub(super) fn parse_address_limits(text: &str) -> Option<BTreeMap<IpAddr, usize>> {
    let parse = |item: &str| {
        let (address, count) = item.rsplit_once(':')?;
        let address: IpAddr = address.trim().trim_matches(['[', ']']).parse().ok()?;
        Some((address.to_canonical(), count.trim().parse().ok()?))
    };
    text.split(',').map(parse).collect()
}

/// The present values of these keys on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeSettings {
    pub log_level: &'static str,
    pub connections_max: usize,
    pub connections_per_address_max: Option<usize>,
    /// The addresses with a limit of their own.
    pub address_limits: BTreeMap<IpAddr, usize>,
    pub connection_idle_max: Duration,
    /// The rates of each store.
    pub rates: BackgroundRates,
}

impl RuntimeSettings {
    pub fn new(node: &NodeConfig, image: &Image, shards: u16) -> Self {
        // The fields of `node` are the fallback, because the start may have lowered them.
        fn or<T: Setting>(changed: Option<Value>, otherwise: T) -> T {
            changed.map_or(otherwise, |value| T::from_value(Some(value)))
        }
        let changed = |name| {
            let key = find(name)?;
            let layer = *layers(key, node, image).first()?;
            let is_changed = matches!(
                layer.source,
                ConfigSource::Broker | ConfigSource::AllBrokers
            );
            key.parse(layer.value).ok().filter(|_| is_changed)
        };
        let scopes = [
            image.broker_configs(node.node_id),
            Some(image.all_brokers_configs()),
        ];
        let address_limits = (scopes.into_iter())
            .find_map(|configs| parse_address_limits(configs?.get(ADDRESS_LIMITS)?));
        let compaction = or(changed(COMPACTION_RATE), node.compaction_bytes_per_second);
        let scrubber: ByteCount = or(changed(SCRUBBER_RATE), node.scrubber_bytes_per_second);
        Self {
            log_level: or(changed(LOG_LEVEL), node.log_level),
            connections_max: or(changed(CONNECTIONS), node.connections_max),
            connections_per_address_max: or(changed(PER_ADDRESS), node.connections_per_address_max),
            address_limits: address_limits.unwrap_or_default(),
            connection_idle_max: or(changed(IDLE_TIMEOUT), node.connection_idle_max),
            rates: BackgroundRates {
                compaction: compaction.map(|it| ByteCount::from(it).0 / node.store_count(shards)),
                scrubber: scrubber.0,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use controller::Record;
    use controller::record::{ConfigScope, ConfigsChanged};

    use super::*;

    #[test]
    fn a_value_under_either_name_overrides_the_file() {
        let file = ["connections.max=50", "connections.per.address.max=5"];
        let (node, mut image) = (NodeConfig::parse("", &file).unwrap(), Image::empty());
        let before = RuntimeSettings::new(&node, &image, 4);
        assert_eq!(before.connections_max, 50);
        assert_eq!(before.rates.compaction, None);
        let changes = [
            (COMPACTION_RATE, "1000"),
            (LOG_LEVEL, "a level of a later release"),
            ("max.connections.per.ip", "7"),
            (ADDRESS_LIMITS, "10.0.0.1:0"),
        ];
        let changes = changes.map(|(name, it)| (name.to_owned(), Some(it.to_owned())));
        let changed = ConfigsChanged {
            scope: ConfigScope::AllBrokers,
            changes: changes.into(),
        };
        image.apply(&Record::LevelRaised { level: 9 }).unwrap();
        image.apply(&Record::ConfigsChanged(changed)).unwrap();
        let want = RuntimeSettings {
            connections_per_address_max: Some(7),
            address_limits: BTreeMap::from([(IpAddr::from([10, 0, 0, 1]), 0)]),
            rates: BackgroundRates {
                compaction: Some(250),
                ..before.rates
            },
            ..before
        };
        assert_eq!(RuntimeSettings::new(&node, &image, 4), want);
    }

    #[test]
    fn limits_of_addresses_take_both_families() {
        let parsed = parse_address_limits("::ffff:10.0.0.1:3, [fd00::1]:0,::1:9").unwrap();
        let parsed: Vec<_> = parsed
            .iter()
            .map(|(ip, max)| format!("{ip} {max}"))
            .collect();
        assert_eq!(parsed, ["10.0.0.1 3", "::1 9", "fd00::1 0"]);
        for bad in ["10.0.0.1", "host:1", "10.0.0.1:-1", "10.0.0.1:1,"] {
            assert_eq!(parse_address_limits(bad), None, "{bad}");
        }
    }
}
