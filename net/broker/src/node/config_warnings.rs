//! Logs the configs that a client has set in vain. Kafka's responses have no field for a warning.

use config::{
    broker_config_warning, describe_topic_keys, group_config_warning, topic_config_warning,
};
use controller::Record;
use controller::image::STORED;
use controller::record::ConfigScope;
use types::{ShardId, TopicId};

use crate::controller::warn_about_defaults;
use crate::shard::Shard;

/// The most warnings for one metadata change, which can create thousands of topics.
const WARNINGS_MAX: usize = 20;

/// Warns about the configs in records that were just applied, unless they are replayed at startup.
pub(super) fn log(shard: &Shard, records: &[Record]) {
    if shard.id() != ShardId(0) || !shard.is_ready() {
        return;
    }
    let stores_defaults = |record: &Record| {
        matches!(record, Record::ConfigsChanged(it) if it.scope == ConfigScope::AllBrokers
            && it.changes.iter().any(|(name, _)| name.starts_with(STORED)))
    };
    if records.iter().any(stores_defaults) {
        warn_about_defaults(shard);
    }
    let warnings = records.iter().flat_map(|record| match record {
        Record::TopicCreated(created) => of_topic(shard, created.topic),
        Record::ConfigsChanged(changed) => match changed.scope {
            ConfigScope::Topic(topic) => of_topic(shard, topic),
            ConfigScope::Broker(_) | ConfigScope::AllBrokers => (changed.changes.iter())
                .filter_map(|(name, value)| broker_config_warning(name, value.as_ref()?))
                .collect(),
        },
        Record::GroupConfigsChanged(changed) => (changed.changes.iter())
            .filter_map(|(name, value)| group_config_warning(name, value.as_ref()?))
            .map(|warning| format!("group {}: {warning}", runtime::loggable(&changed.group)))
            .collect(),
        _ => Vec::new(),
    });
    for warning in warnings.take(WARNINGS_MAX) {
        tracing::warn!("{warning}");
    }
}

fn of_topic(shard: &Shard, id: TopicId) -> Vec<String> {
    let image = shard.image();
    // A mirror keeps its source's configs for the time after its promotion.
    let Some(topic) = image.topic(id).filter(|it| !it.is_mirror()) else {
        return Vec::new();
    };
    let value = |name: &str| {
        let mut found = describe_topic_keys(
            &shard.config,
            &image,
            &topic.configs,
            topic.replication_factor(),
            |it| it == name,
        );
        found.pop()?.value
    };
    (topic.configs.keys())
        .filter_map(|name| topic_config_warning(topic.name.as_str(), name, &value))
        .map(|warning| format!("topic {}: {warning}", topic.name))
        .collect()
}
