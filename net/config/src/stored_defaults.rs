//! The node keys whose values the cluster stores, because a lower one deletes or endangers the data
//! of all replicas. This file knows which of two values keeps more, and the controller does the rest.

use std::time::Duration;

use controller::Image;
use controller::image::{Configs, MIN_INSYNC_REPLICAS, PROTECTIONS, UNSET};

use super::kind::Value;
use super::node::{self, NodeConfig};
use super::remote_keys::AS_RETENTION;
use crate::mutants::{self, Mutant};

const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
const CLEANER: &str = "log.cleaner.enable";

/// The keys that brokers read. [`MIN_INSYNC_REPLICAS`] is stored too, but belongs to the voters.
const BROKER_KEYS: [&str; 10] = [
    "log.retention.ms",
    "log.retention.bytes",
    "log.local.retention.ms",
    "log.local.retention.bytes",
    "log.cleanup.policy",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleaner.max.compaction.lag.ms",
    "log.cleaner.delete.retention.ms",
    CLEANER,
    OFFSETS_RETENTION,
];

impl NodeConfig {
    /// Returns the stored keys in which this node has a say, each with its value or [`UNSET`].
    pub fn defaults_to_store(&self) -> Configs {
        let is_voter =
            !self.is_broker() || (self.quorum_voters.iter()).any(|it| it.node == self.node_id);
        let decides_min_isr = !self.quorum_voters.is_empty()
            && (is_voter || self.given(MIN_INSYNC_REPLICAS).is_some())
            && !mutants::is_on(Mutant::MinIsrShownNotEnforced);
        let keys = BROKER_KEYS.into_iter().filter(|_| self.is_broker());
        let mut all = Configs::new();
        for key in keys.chain(decides_min_isr.then_some(MIN_INSYNC_REPLICAS)) {
            all.insert(key.to_owned(), self.given(key).unwrap_or(UNSET).to_owned());
        }
        let protections = Some(self.protections()).filter(|it| !it.is_empty());
        all.extend(protections.map(|it| (PROTECTIONS.to_owned(), it)));
        all
    }

    /// Returns the value that stands for this node's file, or `None` for the built-in default. For a
    /// stored key, that is the cluster's value, unless the file keeps more and is not reported yet.
    pub(super) fn file_value<'a>(&'a self, image: &'a Image, key: &str) -> Option<&'a str> {
        let given = self.given(key);
        if !BROKER_KEYS.contains(&key) || mutants::is_on(Mutant::OwnFileDeletes) {
            return given;
        }
        let stored = image.stored_default(key);
        let stored = stored.filter(|&it| it != given.unwrap_or(UNSET));
        let value = stored.and_then(|it| keeps_more(key, it, given.unwrap_or(it)));
        value.or(given).filter(|&it| it != UNSET)
    }

    /// Returns the keys of this node's file for which another value applies, with both values.
    pub fn overruled_defaults<'a>(
        &'a self,
        image: &'a Image,
    ) -> impl Iterator<Item = (&'static str, &'a str, &'a str)> {
        let keys = BROKER_KEYS.into_iter().filter(|_| self.is_broker());
        keys.filter_map(|key| {
            let given = self.given(key).unwrap_or(UNSET);
            let effective = self.file_value(image, key).unwrap_or(UNSET);
            (given != effective).then_some((key, given, effective))
        })
    }

    /// Returns `offsets.retention.minutes` if it is set.
    pub fn offsets_retention(&self, image: &Image) -> Option<Duration> {
        let minutes = self.file_value(image, OFFSETS_RETENTION)?.parse().ok()?;
        Some(Duration::from_mins(minutes))
    }

    /// Returns whether every broker's file has `offsets.retention.minutes`. Otherwise the default rule
    /// applies as well, because it can keep an offset for longer than any fixed time.
    pub fn expires_offsets_by_time(&self, image: &Image) -> bool {
        let mut reports = image.all_reports();
        self.given(OFFSETS_RETENTION).is_some()
            && !reports.any(|it| it == (OFFSETS_RETENTION, UNSET))
    }

    /// Returns `log.cleaner.enable`.
    pub(super) fn compacts(&self, image: &Image) -> bool {
        self.compaction_enabled && self.file_value(image, CLEANER) != Some("false")
    }
}

pub(super) fn is_stored(name: &str) -> bool {
    BROKER_KEYS.contains(&name) || name == MIN_INSYNC_REPLICAS
}

/// Returns a value that keeps whatever `one` or `other` keeps. Either may be [`UNSET`]. Returns
/// `None` if the key is not stored or a value is invalid.
pub(super) fn keeps_more<'a>(name: &str, one: &'a str, other: &'a str) -> Option<&'a str> {
    if !is_stored(name) {
        return None;
    }
    let key = node::find(name)?;
    let parse = |text: &str| match text {
        UNSET => key.default_value(),
        text => key.parse(text).ok(),
    };
    // Between equals an explicit value wins, so that it is shown as the file's. The built-in default
    // of these two keys can keep more than its number says.
    let default_grows = name == OFFSETS_RETENTION || name == MIN_INSYNC_REPLICAS;
    let wins_tie = |text: &str| (text == UNSET) == default_grows;
    let (first, second) = (parse(one)?, parse(other)?);
    let (first, second) = match (&first, &second) {
        // A topic with fewer cleanup policies keeps more.
        (Value::List(first), Value::List(second)) => {
            let first_is_within = first.iter().all(|it| second.contains(it));
            let second_is_within = second.iter().all(|it| first.contains(it));
            if !first_is_within && !second_is_within {
                return Some("");
            }
            (u64::from(first_is_within), u64::from(second_is_within))
        }
        _ => (amount_kept(name, &first), amount_kept(name, &second)),
    };
    let takes_other = (second, wins_tie(other)) > (first, wins_tie(one));
    Some(if takes_other { other } else { one })
}

fn amount_kept(name: &str, value: &Value) -> u64 {
    match *value {
        // The total retention, which no local one exceeds.
        Value::Integer(AS_RETENTION) if name.starts_with("log.local.") => u64::MAX - 1,
        Value::Integer(number) => u64::try_from(number).unwrap_or(u64::MAX),
        Value::Boolean(is_enabled) => (!is_enabled).into(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_values_the_one_that_keeps_more_is_chosen() {
        for (key, less, more) in [
            ("log.retention.ms", "3600000", UNSET),
            ("log.retention.ms", UNSET, "604800000"),
            ("log.retention.ms", "9223372036854775807", "-1"),
            ("log.retention.bytes", "1000", UNSET),
            ("log.retention.bytes", "1000", "-2"),
            ("log.local.retention.ms", "1000", "-2"),
            ("log.local.retention.bytes", UNSET, "-1"),
            ("log.cleanup.policy", "compact,delete", "compact"),
            ("log.cleanup.policy", "compact,delete", UNSET),
            ("log.cleanup.policy", UNSET, ""),
            ("log.cleaner.min.compaction.lag.ms", UNSET, "1"),
            ("log.cleaner.max.compaction.lag.ms", "1", UNSET),
            ("log.cleaner.delete.retention.ms", "0", UNSET),
            (CLEANER, UNSET, "false"),
            (OFFSETS_RETENTION, "10080", UNSET),
            (OFFSETS_RETENTION, UNSET, "10081"),
            (MIN_INSYNC_REPLICAS, "1", UNSET),
            (MIN_INSYNC_REPLICAS, UNSET, "2"),
        ] {
            assert_eq!(keeps_more(key, less, more), Some(more), "{key}");
            assert_eq!(keeps_more(key, more, less), Some(more), "{key}");
        }
        assert_eq!(keeps_more("log.cleanup.policy", "compact", UNSET), Some(""));
        assert_eq!(keeps_more("log.retention.ms", "soon", "1"), None);
        assert_eq!(keeps_more("log.roll.ms", "1", "2"), None);
    }

    #[test]
    fn a_node_reports_only_the_keys_of_its_roles() {
        let keys = |settings: &[&str]| {
            let all = NodeConfig::parse("", settings).unwrap().defaults_to_store();
            ["log.retention.ms", MIN_INSYNC_REPLICAS].map(|it| all.contains_key(it))
        };
        let voters = "quorum.voters=1@localhost:9093";
        let observer = [voters, "node.id=2", "cluster.listen=localhost:9094"];
        assert_eq!(keys(&["min.insync.replicas=2"]), [true, false]);
        assert_eq!(keys(&[voters]), [true, true]);
        assert_eq!(keys(&[voters, "process.roles=controller"]), [false, true]);
        assert_eq!(keys(&observer), [true, false]);
        let with_line = [&observer[..], &["min.insync.replicas=2"]].concat();
        assert_eq!(keys(&with_line), [true, true]);
    }
}
