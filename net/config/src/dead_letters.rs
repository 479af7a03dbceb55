//! Interprets the configs of dead-letter topics.

use controller::image::{Configs, Topic};
use controller::{ConfigRefusal, Image};
use record::Keys;
use types::TopicName;

use super::dead_letter_keys::{AUTO_CREATE, NAME_PREFIX};
pub use super::dead_letter_keys::{
    COPY_RECORD, GROUP_ENABLE, NEW_TOPIC_CONFIGS, OWNER, TOPIC_NAME, topic_name,
};
use super::node::NodeConfig;
use super::runtime_keys;
use super::topic::TopicConfig;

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

/// Returns the topic that takes dead letters under a name, or `None` if the first of them creates
/// it. Fails with the reason and the remedy.
pub fn find_topic<'a>(
    node: &NodeConfig,
    image: &'a Image,
    name: &str,
) -> Result<Option<&'a Topic>, String> {
    match image.topic_named(name) {
        None if creates_topics(node, image) => Ok(None),
        None => Err(format!(
            "topic {name} does not exist; create it with {GROUP_ENABLE}=true"
        )),
        Some(topic) if !is_enabled(topic) => Err(format!("topic {name} lacks {GROUP_ENABLE}=true")),
        Some(topic) if TopicConfig::effective(node, image, topic).keys() == Keys::Required => {
            Err(format!(
                "topic {name} is compacted, which would delete dead letters; choose another topic"
            ))
        }
        Some(topic) => Ok(Some(topic)),
    }
}

fn value<'a>(name: &str, node: &'a NodeConfig, image: &'a Image) -> &'a str {
    let key = runtime_keys::find(name).expect("the key can change at runtime");
    let layers = runtime_keys::layers(key, node, image);
    layers.first().map_or("", |it| it.value)
}
