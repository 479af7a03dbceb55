//! Interprets the configs of dead-letter topics.

use controller::image::{Configs, Topic};
use controller::{ConfigRefusal, Image};
use types::TopicName;

use super::dead_letter_keys::{AUTO_CREATE, NAME_PREFIX};
pub use super::dead_letter_keys::{
    COPY_RECORD, GROUP_ENABLE, NEW_TOPIC_CONFIGS, OWNER, TOPIC_NAME, topic_name,
};
use super::node::NodeConfig;
use super::runtime_keys;

pub fn copies_records(group: &Configs) -> bool {
    group.get(COPY_RECORD).is_some_and(|it| it == "true")
}

/// Returns whether a topic may receive dead letters.
pub fn is_enabled(topic: &Topic) -> bool {
    (topic.configs.get(GROUP_ENABLE)).is_some_and(|it| it == "true")
}

pub fn creates_topics(node: &NodeConfig, image: &Image) -> bool {
    value(AUTO_CREATE, node, image)
        .trim()
        .eq_ignore_ascii_case("true")
}

/// Checks the name of a dead-letter topic, which does not have to exist.
pub fn check_name(node: &NodeConfig, image: &Image, name: &str) -> Result<(), ConfigRefusal> {
    name.parse::<TopicName>()?;
    let prefix = value(NAME_PREFIX, node, image).trim();
    if name.starts_with("__") {
        let reason = "the value must not begin with __, as internal topics do";
        Err(ConfigRefusal::Conflict { reason })
    } else if name.starts_with(prefix) {
        Ok(())
    } else {
        Err(ConfigRefusal::WrongPrefix {
            prefix: prefix.to_owned(),
            other: NAME_PREFIX,
        })
    }
}

fn value<'a>(name: &str, node: &'a NodeConfig, image: &'a Image) -> &'a str {
    let key = runtime_keys::find(name).expect("the key can change at runtime");
    let layers = runtime_keys::layers(key, node, image);
    layers.first().map_or("", |it| it.value)
}
