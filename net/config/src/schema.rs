//! Validates dynamic configs for the controller before it commits them.

use std::sync::Arc;

use controller::image::{Configs, REMOTE_STORAGE_ENABLE, Topic};
use controller::record::ConfigScope;
use controller::{ConfigRefusal, ConfigSchema, Image, ResourceKind};
use storage::Durability;

use super::key::{Key, nearest, normalized};
use super::kind::{InvalidValue, Kind, Value};
use super::layers::{ConfigSource, layers, restriction};
use super::node::{self, NodeConfig};
use super::security::is_security_name;
use super::topic::TopicConfig;
use super::topic_keys::{self, TOPIC_KEYS};
use super::{
    advice, broker_keys, dead_letters, group_keys, kafka_names, remote_keys, runtime_keys,
    stored_defaults, unused_keys,
};

/// The controller's view of the tables of keys.
#[derive(Clone, Debug)]
pub struct Schema {
    node: Arc<NodeConfig>,
}

impl Schema {
    /// Creates the schema. The node's static configuration supplies the defaults of list configs.
    pub fn new(node: Arc<NodeConfig>) -> Self {
        Self { node }
    }
}

impl ConfigSchema for Schema {
    fn check(&self, kind: ResourceKind, name: &str, value: &str) -> Result<String, ConfigRefusal> {
        let key = find(kind, name).ok_or_else(|| refusal(kind, name))?;
        match key.parse(&whole_rate(name, value)) {
            Ok(_)
                if name == broker_keys::ADDRESS_LIMITS
                    && runtime_keys::parse_address_limits(value).is_none() =>
            {
                let reason = "the value must be a list of IP addresses with their limits, as in 10.0.0.7:0,10.0.0.8:500";
                Err(ConfigRefusal::Conflict { reason })
            }
            Ok(Value::Boolean(true))
                if name == REMOTE_STORAGE_ENABLE && !self.node.remote.is_enabled =>
            {
                let reason = if self.node.remote.lacks_url {
                    "tiered storage has no store; set remote.storage.url on every node"
                } else {
                    "tiered storage is disabled; set remote.log.storage.system.enable on every node"
                };
                Err(ConfigRefusal::Conflict { reason })
            }
            Ok(value) => Ok(value.to_string()),
            Err(InvalidValue::Config(refusal)) => Err(refusal),
            // Addresses and paths cannot change while the node runs.
            Err(
                InvalidValue::Address(_)
                | InvalidValue::Listeners(_)
                | InvalidValue::Paths(_)
                | InvalidValue::Voters(_)
                | InvalidValue::Proxies(_),
            ) => Err(ConfigRefusal::ReadOnly),
        }
    }

    fn check_scope(&self, scope: ConfigScope, name: &str) -> Result<(), ConfigRefusal> {
        let source = match scope {
            ConfigScope::Topic(_) => ConfigSource::Topic,
            ConfigScope::Broker(_) => ConfigSource::Broker,
            ConfigScope::AllBrokers => ConfigSource::AllBrokers,
        };
        let allowed = restriction(&self.node, name, source);
        allowed.map_or(Ok(()), |allowed| Err(ConfigRefusal::Scope { allowed }))
    }

    /// Checks constraints between configs. As in Kafka, topics and groups are checked, including
    /// the values that they inherit from the broker.
    fn check_together(
        &self,
        image: &Image,
        kind: ResourceKind,
        configs: &Configs,
    ) -> Result<(), (&'static str, ConfigRefusal)> {
        if kind == ResourceKind::Group {
            if let Some(name) = dead_letters::topic_name(Some(configs)) {
                let checked = dead_letters::check_name(&self.node, image, name);
                checked.map_err(|refusal| (dead_letters::TOPIC_NAME, refusal))?;
            }
            return group_keys::check(&self.node, configs);
        }
        let value = |name: &str| {
            let row = topic_keys::find(name).expect("the config is in the table");
            let layers = layers(row, Some(configs), &self.node, image);
            row.key.parse(layers.first()?.value).ok()
        };
        let (min_name, other) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
        match (kind, value(min_name), value(other)) {
            (ResourceKind::Topic, Some(Value::Integer(value)), Some(Value::Integer(max)))
                if value > max =>
            {
                Err((min_name, ConfigRefusal::MoreThan { value, other, max }))
            }
            (ResourceKind::Topic, ..) => remote_keys::check_topic(value),
            _ => Ok(()),
        }
    }

    fn is_internal(&self, topic: &str) -> bool {
        super::topic::is_internal(topic)
    }

    fn list_default<'a>(
        &'a self,
        image: &'a Image,
        kind: ResourceKind,
        name: &str,
    ) -> Option<&'a str> {
        let key = find(kind, name)?;
        let is_list = matches!(key.kind, Kind::List(_) | Kind::Words | Kind::Replicas);
        let default = self.node.file_value(image, key.name).or(key.default);
        default.filter(|_| is_list)
    }

    fn keeps_more<'a>(&self, key: &str, one: &'a str, other: &'a str) -> Option<&'a str> {
        stored_defaults::keeps_more(key, one, other)
    }

    fn survives_power_loss(&self, image: &Image, topic: &Topic) -> bool {
        TopicConfig::effective(&self.node, image, topic).durability() == Durability::Group
    }
}

/// Rounds the rate of compaction, which is a floating-point number in Kafka.
fn whole_rate(name: &str, value: &str) -> String {
    let is_fraction = name == runtime_keys::COMPACTION_RATE && value.trim().parse::<i64>().is_err();
    match value.trim().parse::<f64>() {
        #[expect(clippy::cast_possible_truncation, reason = "Kafka's default saturates")]
        Ok(rate) if is_fraction => (rate.ceil() as i64).to_string(),
        _ => value.to_owned(),
    }
}

/// Finds a config that can be changed at runtime.
fn find(kind: ResourceKind, name: &str) -> Option<&'static Key> {
    let row = match kind {
        ResourceKind::Broker if runtime_keys::find(name).is_some() => {
            return runtime_keys::find(name);
        }
        ResourceKind::Topic => topic_keys::find(name),
        ResourceKind::Broker => topic_keys::find_by_key(name)
            .or_else(|| broker_keys::find(name))
            .or_else(|| remote_keys::find_rate(name))
            .or_else(|| unused_keys::find_of_broker(name)),
        ResourceKind::Group => return group_keys::find(name),
    };
    row.map(|row| &row.key)
}

fn refusal(kind: ResourceKind, name: &str) -> ConfigRefusal {
    // By its spelling, `log.retention.hours` is closer to `log.retention.bytes` than to its own key.
    let in_unit = advice::in_another_unit(name);
    let in_unit = in_unit.or_else(|| advice::in_another_unit(&format!("log.{name}")));
    let meant = in_unit.map(|(key, _)| key.name);
    let nearest = match kind {
        ResourceKind::Topic => match topic_keys::find_by_key(meant.unwrap_or(name)) {
            Some(row) => Some(row.name),
            None => nearest(name, topic_keys::rows().map(|row| row.name)),
        },
        ResourceKind::Broker if is_fixed(name) => return ConfigRefusal::ReadOnly,
        ResourceKind::Broker if meant.is_some() => meant,
        ResourceKind::Broker if unused_keys::is_kafka_broker_key(name) => {
            return ConfigRefusal::ReadOnly;
        }
        ResourceKind::Broker => nearest(name, TOPIC_KEYS.iter().map(|row| row.key.name)),
        ResourceKind::Group => nearest(name, group_keys::NAMES.into_iter()),
    };
    ConfigRefusal::Unknown { nearest }
}

/// Returns whether `name` is a static broker config, which can be described but not altered.
fn is_fixed(name: &str) -> bool {
    node::find(name).is_some()
        || kafka_names::find(name).is_some()
        || is_security_name(&normalized(name))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn schema() -> Schema {
        Schema::new(Arc::new(NodeConfig::default()))
    }

    #[test]
    fn topics_and_brokers_have_their_own_names() {
        let check = |kind, name| schema().check(kind, name, "5").map(|_| ());
        assert_eq!(check(ResourceKind::Topic, "retention.ms"), Ok(()));
        assert_eq!(check(ResourceKind::Broker, "log.retention.ms"), Ok(()));
        assert_eq!(
            check(ResourceKind::Topic, "log.retention.ms"),
            Err(ConfigRefusal::Unknown {
                nearest: Some("retention.ms")
            })
        );
        assert_eq!(
            check(ResourceKind::Topic, "message.format.version"),
            Err(ConfigRefusal::Unknown { nearest: None })
        );
        for fixed in ["num.partitions", "advertised.listeners", "num.io.threads"] {
            let checked = check(ResourceKind::Broker, fixed);
            assert_eq!(checked, Err(ConfigRefusal::ReadOnly), "{fixed}");
        }
    }

    #[test]
    fn a_name_in_another_unit_leads_to_the_key_for_the_same_thing() {
        use ResourceKind::{Broker, Topic};
        for (kind, name, want) in [
            (Broker, "log.retention.hours", "log.retention.ms"),
            (Broker, "log.retention.minutes", "log.retention.ms"),
            (Broker, "log.retention.gb", "log.retention.bytes"),
            (Broker, "log.roll.hours", "log.roll.ms"),
            (Broker, "log.roll.jitter.hours", "log.roll.jitter.ms"),
            (Broker, "retention.hours", "log.retention.ms"),
            (Topic, "retention.hours", "retention.ms"),
            (Topic, "log.retention.hours", "retention.ms"),
            (Topic, "log.roll.hours", "segment.ms"),
        ] {
            let nearest = Some(want);
            let checked = schema().check(kind, name, "48");
            assert_eq!(checked, Err(ConfigRefusal::Unknown { nearest }), "{name}");
        }
    }

    #[test]
    fn list_defaults_come_from_the_file() {
        let image = Image::empty();
        let schema = schema();
        assert_eq!(
            schema.list_default(&image, ResourceKind::Topic, "cleanup.policy"),
            Some("delete")
        );
        assert_eq!(
            schema.list_default(&image, ResourceKind::Topic, "retention.ms"),
            None
        );
        assert_eq!(
            schema.list_default(&image, ResourceKind::Topic, "no.such"),
            None
        );
        let node = NodeConfig::parse("", &["log.cleanup.policy="]).unwrap();
        let schema = Schema::new(Arc::new(node));
        assert_eq!(
            schema.list_default(&image, ResourceKind::Topic, "cleanup.policy"),
            Some("")
        );
        assert_eq!(
            schema.list_default(&image, ResourceKind::Broker, "log.cleanup.policy"),
            Some("")
        );
    }
}
