//! The configs of dead-letter topics (KIP-1191), which belong to groups, topics and the cluster.

use controller::image::Configs;

use super::key::Key;
use super::kind::{Kind, Unit};

pub const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
pub const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";

/// The group config in which the broker records who has chosen the topic or the copying of records,
/// unless that client may do everything. It is described only by name, and only such a client can
/// set it, which lets a mirror's group keep its owner.
pub const OWNER: &str = "errors.deadletterqueue.owner";

/// The topic config that lets a topic receive dead letters.
pub const GROUP_ENABLE: &str = "errors.deadletterqueue.group.enable";

pub(super) const NAME_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
pub(super) const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// The configs of a topic that is created for its first dead letter.
pub const NEW_TOPIC_CONFIGS: &[(&str, &str)] = &[
    (GROUP_ENABLE, "true"),
    ("cleanup.policy", "delete"),
    ("message.timestamp.type", "CreateTime"),
];

pub(super) const NODE_KEYS: &[Key] = &[
    Key {
        name: NAME_PREFIX,
        kind: Kind::TextOrEmpty,
        unit: Unit::None,
        default: Some("dlq."),
        doc: "The text with which the name of a share group's dead-letter topic must begin.",
    },
    Key {
        name: AUTO_CREATE,
        kind: Kind::Boolean,
        unit: Unit::None,
        default: Some("false"),
        doc: "Whether a dead-letter topic that does not exist is created for its first record.",
    },
];

pub(super) const GROUP_KEYS: &[Key] = &[
    Key {
        name: TOPIC_NAME,
        kind: Kind::TextOrEmpty,
        unit: Unit::None,
        default: Some(""),
        doc: "The topic that gets a record for each one that the share group rejects or gives up. \
              If it is empty, there is none.",
    },
    Key {
        name: COPY_RECORD,
        kind: Kind::Boolean,
        unit: Unit::None,
        default: Some("false"),
        doc: "Whether a dead letter has the key, the value and the headers of its record.",
    },
    Key {
        name: OWNER,
        kind: Kind::Text,
        unit: Unit::None,
        default: None,
        doc: "The client whose permissions apply to the group's dead letters.",
    },
];

/// Returns the name of a group's dead-letter topic.
pub fn topic_name(group: Option<&Configs>) -> Option<&str> {
    let name = group?.get(TOPIC_NAME)?;
    (!name.is_empty()).then_some(name)
}
