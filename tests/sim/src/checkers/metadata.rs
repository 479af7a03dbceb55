//! Checks that topics, partition counts and configs keep their acknowledged state until another
//! change is requested.

use std::collections::{BTreeMap, BTreeSet};

use types::TopicId;

use crate::history::{Event, History, Mark};

/// The requested and acknowledged changes of one topic.
#[derive(Debug, Default)]
struct Topic {
    created: Option<Mark>,
    deletion_requested: bool,
    deleted: Option<Mark>,
    /// The acknowledged partition counts, in order.
    partitions: Vec<(Mark, i32)>,
    partitions_requested: i32,
    configs: BTreeMap<&'static str, Config>,
}

/// The values of one config in the order in which they were set. Only the topic's owner sets them.
#[derive(Debug, Default)]
struct Config {
    acknowledged: Vec<(Mark, String)>,
    /// Every requested value, whether or not it was acknowledged.
    requested: Vec<(Mark, String)>,
}

pub(super) fn check(history: &History) -> Vec<String> {
    let mut topics: BTreeMap<TopicId, Topic> = BTreeMap::new();
    let mut violations = Vec::new();
    for (now, event) in history.events() {
        match event {
            Event::TopicsSeen {
                requested_at,
                topics: seen,
            } => violations.extend(check_topics(&topics, *requested_at, seen)),
            Event::ConfigSeen {
                topic,
                requested_at,
                key,
                value,
            } => {
                let config = topics.get(topic).and_then(|topic| topic.configs.get(key));
                if let Some(problem) =
                    config.and_then(|it| it.check_value(*requested_at, value.as_deref()))
                {
                    violations.push(format!("config {key} of topic {topic}: {problem}"));
                }
            }
            _ => record_change(&mut topics, now, event),
        }
    }
    violations
}

/// Records a requested or acknowledged change.
fn record_change(topics: &mut BTreeMap<TopicId, Topic>, now: Mark, event: &Event) {
    match event {
        Event::TopicCreated {
            topic, partitions, ..
        } => {
            let entry = topics.entry(*topic).or_default();
            entry.created.get_or_insert(now);
            entry.partitions.push((now, *partitions));
            entry.partitions_requested = entry.partitions_requested.max(*partitions);
        }
        Event::PartitionsRequested { topic, count } => {
            let entry = topics.entry(*topic).or_default();
            entry.partitions_requested = entry.partitions_requested.max(*count);
        }
        Event::PartitionsAdded { topic, count } => {
            topics
                .entry(*topic)
                .or_default()
                .partitions
                .push((now, *count));
        }
        Event::TopicDeletionRequested { topic } => {
            topics.entry(*topic).or_default().deletion_requested = true;
        }
        Event::TopicDeleted { topic } => {
            topics.entry(*topic).or_default().deleted.get_or_insert(now);
        }
        Event::ConfigRequested { topic, key, value } => {
            let configs = &mut topics.entry(*topic).or_default().configs;
            configs
                .entry(key)
                .or_default()
                .requested
                .push((now, value.clone()));
        }
        Event::ConfigChanged { topic, key, value } => {
            let configs = &mut topics.entry(*topic).or_default().configs;
            configs
                .entry(key)
                .or_default()
                .acknowledged
                .push((now, value.clone()));
        }
        _ => {}
    }
}

fn check_topics(
    topics: &BTreeMap<TopicId, Topic>,
    requested_at: Mark,
    seen: &[(TopicId, i32)],
) -> Vec<String> {
    let mut violations = Vec::new();
    let present: BTreeSet<TopicId> = seen.iter().map(|(topic, _)| *topic).collect();
    for (id, topic) in topics {
        let must_exist =
            topic.created.is_some_and(|at| at < requested_at) && !topic.deletion_requested;
        if must_exist && !present.contains(id) {
            violations.push(format!("topic {id} is gone"));
        }
        if topic.deleted.is_some_and(|at| at < requested_at) && present.contains(id) {
            violations.push(format!("topic {id} is back after its deletion"));
        }
    }
    for (id, count) in seen {
        let Some(topic) = topics.get(id) else {
            continue;
        };
        let before = topic.partitions.iter().filter(|(at, _)| *at < requested_at);
        let least = before.map(|(_, count)| *count).max().unwrap_or(0);
        if *count < least || *count > topic.partitions_requested {
            violations.push(format!(
                "topic {id} has {count} partitions, and {least} were acknowledged"
            ));
        }
    }
    violations
}

impl Config {
    /// Checks that `value` is the last acknowledged value or one that was requested since.
    fn check_value(&self, requested_at: Mark, value: Option<&str>) -> Option<String> {
        let (at, last_acknowledged) = self
            .acknowledged
            .iter()
            .rfind(|(at, _)| *at < requested_at)?;
        // Any change requested after that acknowledgement may have taken effect as well.
        let later = self.requested.iter().filter(|(when, _)| when > at);
        let mut allowed = later.map(|(_, value)| value).chain([last_acknowledged]);
        (!allowed.any(|allowed| Some(allowed.as_str()) == value))
            .then(|| format!("{value:?} where {last_acknowledged:?} was acknowledged"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;
    use crate::history::Durability;

    fn topics_seen(requested_at: usize, topics: &[(TopicId, i32)]) -> Event {
        Event::TopicsSeen {
            requested_at: Mark(requested_at),
            topics: topics.to_vec(),
        }
    }

    fn set(value: &str) -> [Event; 2] {
        let (topic, key) = (TOPIC, "retention.ms");
        let (requested, changed) = (value.to_owned(), value.to_owned());
        [
            Event::ConfigRequested {
                topic,
                key,
                value: requested,
            },
            Event::ConfigChanged {
                topic,
                key,
                value: changed,
            },
        ]
    }

    fn config_seen(requested_at: usize, value: Option<&str>) -> Event {
        Event::ConfigSeen {
            topic: TOPIC,
            requested_at: Mark(requested_at),
            key: "retention.ms",
            value: value.map(str::to_owned),
        }
    }

    #[test]
    fn a_topic_that_is_gone_is_found() {
        let events = vec![created(Durability::Group), topics_seen(1, &[])];
        assert_eq!(check(&events.into()).len(), 1);
        let events = vec![created(Durability::Group), topics_seen(0, &[])];
        assert_eq!(
            check(&events.into()),
            [] as [String; 0],
            "requested before the creation"
        );
    }

    #[test]
    fn a_deleted_topic_that_is_back_is_found() {
        let mut events = vec![
            created(Durability::Group),
            Event::TopicDeletionRequested { topic: TOPIC },
            topics_seen(2, &[(TOPIC, 1)]),
            Event::TopicDeleted { topic: TOPIC },
            topics_seen(4, &[]),
        ];
        assert_eq!(check(&events.clone().into()), [] as [String; 0]);
        events.push(topics_seen(5, &[(TOPIC, 1)]));
        assert_eq!(check(&events.into()).len(), 1);
    }

    #[test]
    fn partitions_that_are_gone_are_found() {
        let mut events = vec![
            created(Durability::Group),
            Event::PartitionsRequested {
                topic: TOPIC,
                count: 3,
            },
            topics_seen(2, &[(TOPIC, 1)]),
            topics_seen(2, &[(TOPIC, 3)]),
            Event::PartitionsAdded {
                topic: TOPIC,
                count: 3,
            },
        ];
        assert_eq!(check(&events.clone().into()), [] as [String; 0]);
        events.push(topics_seen(5, &[(TOPIC, 1)]));
        events.push(topics_seen(5, &[(TOPIC, 4)]));
        assert_eq!(check(&events.into()).len(), 2);
    }

    #[test]
    fn a_config_that_falls_back_is_found() {
        let mut events = vec![created(Durability::Group)];
        events.extend(set("1"));
        events.extend(set("2"));
        events.push(config_seen(5, Some("2")));
        assert_eq!(check(&events.clone().into()), [] as [String; 0]);
        events.push(config_seen(5, Some("1")));
        events.push(config_seen(5, None));
        assert_eq!(check(&events.into()).len(), 2);
    }

    #[test]
    fn an_unacknowledged_config_change_may_or_may_not_apply() {
        let mut events = vec![created(Durability::Group)];
        events.extend(set("1"));
        let [requested, _] = set("2");
        events.extend([
            requested,
            config_seen(4, Some("1")),
            config_seen(4, Some("2")),
        ]);
        assert_eq!(check(&events.into()), [] as [String; 0]);
    }
}
