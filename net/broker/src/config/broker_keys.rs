//! Configs of brokers that are no default of a topic's: they change at runtime alone.

use controller::image::{DRAINED, VOTE};

use super::key::Key;
use super::kind::{Kind, Unit};
use super::throttle::THROTTLE_KEYS;
use super::topic_key::TopicKey;

const DRAINED_KEY: TopicKey = TopicKey {
    name: DRAINED,
    key: Key {
        name: DRAINED,
        kind: Kind::Boolean,
        unit: Unit::None,
        default: Some("false"),
        doc: "Whether the broker gets no replicas of new partitions. `riverrun cluster drain` sets it.",
    },
};

const VOTE_KEY: TopicKey = TopicKey {
    name: VOTE,
    key: Key {
        name: VOTE,
        kind: Kind::Choice(&["configured", "true", "false"]),
        unit: Unit::None,
        default: Some("configured"),
        doc: "Whether the node votes in the controller quorum. `configured`: if `quorum.voters` lists it. \
              `riverrun cluster quorum --add` and `--remove` set it.",
    },
};

/// The rows, in the order in which people read them.
pub(super) fn rows() -> impl Iterator<Item = &'static TopicKey> {
    THROTTLE_KEYS.iter().chain([&DRAINED_KEY, &VOTE_KEY])
}

/// Finds one of them.
pub(super) fn find(name: &str) -> Option<&'static TopicKey> {
    rows().find(|row| row.name == name)
}
