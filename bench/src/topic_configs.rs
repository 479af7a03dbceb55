//! The configs of a topic as its broker describes them.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::{self, ConfigResource};
use record::TimestampType;

use crate::connection::Connection;

/// A broker's clock may be this far ahead.
const CLOCK_SKEW_USUAL: Duration = Duration::from_secs(1);

/// A record that is removed earlier by more than this is lost.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(1);

/// The reason for not verifying records whose removal is [`Removal::Unproven`].
pub(crate) const UNPROVEN: &str = "they are missing, and the configs that the broker describes do \
    not prove that retention or compaction removed them";

/// Whether a broker had the right to remove records. Of two rules, the higher value applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Removal {
    #[default]
    Forbidden,
    Unproven,
    Allowed,
}

/// The evidence about a log whose start offset has passed records of the run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    /// At least one of these records is no older than this.
    pub(crate) age: Duration,
    /// The size of the batches that were read after them.
    pub(crate) kept_bytes: u64,
    pub(crate) is_read_to_end: bool,
}

/// The effective configs of a topic. It is empty if the broker does not describe them.
#[derive(Clone, Debug, Default)]
pub(crate) struct TopicConfigs(BTreeMap<String, String>);

impl TopicConfigs {
    pub(crate) fn fetch(connection: &mut Connection, topic: &str) -> Self {
        let resource = ConfigResource::Topic(topic.to_owned());
        let response = connection.call(&admin::describe_configs(&[resource], None));
        let results = response.map_or_default(admin::configs);
        let configs = results.into_iter().filter_map(|it| it.1.ok()).flatten();
        // The values come from the network and are printed on terminals.
        let pair = |it: admin::Config| Some((it.name, it.value?.replace(char::is_control, " ")));
        Self(configs.filter_map(pair).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn timestamp_type(&self) -> Option<TimestampType> {
        match self.get("message.timestamp.type")? {
            "CreateTime" => Some(TimestampType::CreateTime),
            "LogAppendTime" => Some(TimestampType::LogAppendTime),
            _ => None,
        }
    }

    /// Judges gaps between records of unknown origin, after a record of this `age`. Compaction stops
    /// at the first record that is too recent. A mirror has the gaps of its source.
    pub(crate) fn gaps(&self, age: Duration) -> Removal {
        if self.get("mirror.source").is_some_and(|it| !it.is_empty()) {
            return Removal::Allowed;
        }
        self.compaction(age)
    }

    /// Judges the compaction of records that are at most `age` old.
    pub(crate) fn compaction(&self, age: Duration) -> Removal {
        let lag_ms = self.number("min.compaction.lag.ms").unwrap_or(0);
        self.policy("compact").min(by_age(lag_ms, age))
    }

    /// Judges an advance of the log start offset. As in Kafka, retention by size must leave at
    /// least `retention.bytes`.
    pub(crate) fn retention(&self, expiry: Expiry) -> Removal {
        // Compaction may have shrunk what retention left.
        let is_size_known = expiry.is_read_to_end && self.policy("compact") == Removal::Forbidden;
        let by_size = match self.number("retention.bytes") {
            Some(limit) if limit < 0 => Removal::Forbidden,
            Some(limit) if limit.unsigned_abs() <= expiry.kept_bytes => Removal::Allowed,
            Some(_) if is_size_known => Removal::Forbidden,
            _ => Removal::Unproven,
        };
        let limit_ms = self.number("retention.ms");
        let by_time = limit_ms.map_or(Removal::Unproven, |it| by_age(it, expiry.age));
        self.policy("delete").min(by_size.max(by_time))
    }

    fn policy(&self, wanted: &str) -> Removal {
        match self.get("cleanup.policy") {
            Some(policy) if policy.contains(wanted) => Removal::Allowed,
            Some(_) => Removal::Forbidden,
            None => Removal::Unproven,
        }
    }

    fn number(&self, name: &str) -> Option<i64> {
        self.get(name)?.parse().ok()
    }
}

/// A negative limit keeps records forever.
fn by_age(limit_ms: i64, age: Duration) -> Removal {
    match u64::try_from(limit_ms).map(Duration::from_millis) {
        Ok(limit) if limit <= age + CLOCK_SKEW_USUAL => Removal::Allowed,
        Ok(limit) if limit <= age + CLOCK_SKEW_MAX => Removal::Unproven,
        _ => Removal::Forbidden,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_needs_a_limit_that_the_log_has_reached() {
        let expiry = Expiry {
            age: Duration::from_secs(10),
            kept_bytes: 1000,
            is_read_to_end: true,
        };
        for (values, wanted) in [
            (["delete", "1000", "-1"], Removal::Allowed),
            (["delete", "1001", "-1"], Removal::Forbidden),
            (["delete", "-1", "10000"], Removal::Allowed),
            (["delete", "-1", "60000"], Removal::Unproven),
            (["delete", "-1", "80000"], Removal::Forbidden),
            (["delete", "many", "-1"], Removal::Unproven),
            (["compact", "1", "1"], Removal::Forbidden),
            (["compact,delete", "1001", "-1"], Removal::Unproven),
        ] {
            let names = ["cleanup.policy", "retention.bytes", "retention.ms"].map(String::from);
            let configs = TopicConfigs(names.into_iter().zip(values.map(String::from)).collect());
            assert_eq!(configs.retention(expiry), wanted, "{values:?}");
        }
    }
}
