//! The configs of a topic as its broker describes them.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::{self, ConfigResource};

use crate::connection::Connection;

/// Allows for a broker whose clock is ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(1);

/// The effective configs of a topic. It is empty if the broker does not describe them.
#[derive(Clone, Debug, Default)]
pub(crate) struct TopicConfigs(BTreeMap<String, String>);

impl TopicConfigs {
    pub(crate) fn fetch(connection: &mut Connection, topic: &str) -> Self {
        let resource = ConfigResource::Topic(topic.to_owned());
        let response = connection.call(&admin::describe_configs(&[resource], None));
        let results = response.map(admin::configs).unwrap_or_default();
        let configs = results.into_iter().filter_map(|it| it.1.ok()).flatten();
        // The values come from the network and are printed on terminals.
        let pair = |it: admin::Config| Some((it.name, it.value?.replace(char::is_control, " ")));
        Self(configs.filter_map(pair).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns whether the offsets may have gaps. A mirror has those of its source.
    pub(crate) fn may_compact(&self) -> bool {
        let policy = self.get("cleanup.policy");
        policy.is_none_or(|it| it.contains("compact"))
            || self.get("mirror.source").is_some_and(|it| !it.is_empty())
    }

    /// Returns whether retention may have deleted records that are at most `age` old.
    pub(crate) fn may_expire(&self, age: Duration) -> bool {
        let number = |name| self.get(name)?.parse::<i128>().ok();
        let age = (age + CLOCK_SKEW_MAX).as_millis();
        number("retention.bytes").is_none_or(|it| it >= 0)
            || number("retention.ms").is_none_or(|it| u128::try_from(it).is_ok_and(|it| it <= age))
    }
}
