//! Says of every topic config whether changing it can delete records or weaken durability.

use Direction::{Away, Higher, Lower, MorePolicies};
use Rule::{Compacts, Deletes, Harmless, Hastens, Resizes, Weakens};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    Deletion,
    Durability,
    /// The config is not in the table, so it may delete records.
    Unknown,
}

#[derive(Clone, Copy)]
enum Rule {
    Deletes(Direction),
    /// Lets compaction delete records sooner.
    Compacts(Direction),
    /// Changes the stored size of records.
    Resizes,
    /// Closes segments or starts compaction sooner. That deletes records of any age if the topic is
    /// compacted or limited in size, and otherwise only those that have expired.
    Hastens(Direction),
    Weakens(Direction),
    Harmless,
}

/// The changes that do the harm. A negative number means that there is no limit.
#[derive(Clone, Copy)]
enum Direction {
    Lower,
    Higher,
    /// From this value, which is the safe one of two.
    Away(&'static str),
    /// Each policy removes records that the other keeps.
    MorePolicies,
}

/// A config that has no effect in riverrun is judged by its effect in Kafka.
const RULES: &[(&str, Rule)] = &[
    ("retention.ms", Deletes(Lower)),
    ("retention.bytes", Deletes(Lower)),
    ("cleanup.policy", Deletes(MorePolicies)),
    ("delete.retention.ms", Compacts(Lower)),
    ("min.compaction.lag.ms", Compacts(Lower)),
    ("max.compaction.lag.ms", Compacts(Lower)),
    // A record with an old timestamp from its producer expires at once.
    ("message.timestamp.type", Deletes(Away("LogAppendTime"))),
    ("remote.storage.enable", Deletes(Away("true"))),
    ("remote.log.delete.on.disable", Deletes(Away("false"))),
    ("segment.bytes", Hastens(Lower)),
    ("internal.segment.bytes", Hastens(Lower)),
    ("segment.ms", Hastens(Lower)),
    ("segment.jitter.ms", Hastens(Higher)),
    // Kafka closes a segment when its index is full.
    ("segment.index.bytes", Hastens(Lower)),
    ("index.interval.bytes", Hastens(Lower)),
    ("min.cleanable.dirty.ratio", Hastens(Lower)),
    ("compression.type", Resizes),
    ("compression.gzip.level", Resizes),
    ("compression.lz4.level", Resizes),
    ("compression.zstd.level", Resizes),
    ("durability", Weakens(Away("group"))),
    ("min.insync.replicas", Weakens(Lower)),
    ("unclean.leader.election.enable", Weakens(Away("false"))),
    ("flush.messages", Weakens(Higher)),
    ("flush.ms", Weakens(Higher)),
    ("remote.log.copy.disable", Weakens(Away("false"))),
    // A local segment is deleted only once it is in the object store.
    ("local.retention.ms", Harmless),
    ("local.retention.bytes", Harmless),
    ("max.message.bytes", Harmless),
    ("message.timestamp.before.max.ms", Harmless),
    ("message.timestamp.after.max.ms", Harmless),
    ("file.delete.delay.ms", Harmless),
    ("preallocate", Harmless),
    ("max.decompressed.message.bytes", Harmless),
    ("errors.deadletterqueue.group.enable", Harmless),
    ("remote.copy.lag.ms", Harmless),
    ("remote.copy.lag.bytes", Harmless),
    ("leader.replication.throttled.replicas", Harmless),
    ("follower.replication.throttled.replicas", Harmless),
    // Any change promotes a mirror, whose own retention then begins. No value is a number.
    ("mirror.source", Deletes(Lower)),
];

/// Returns whether some value of a topic config, or of a broker's default for it, deletes records.
pub(crate) fn can_delete(name: &str) -> bool {
    let known = config::topic_configs().find(|it| [it.0, it.1].contains(&name));
    match known.and_then(|it| rule(it.0)) {
        Some(rule) => matches!(rule, Deletes(_) | Compacts(_) | Hastens(_)),
        None => name.contains("retention"),
    }
}

/// Judges the change of one config on one broker. `after` returns the value that any config has
/// there afterwards. A value that is not known is assumed to be the worst.
pub(crate) fn of_change<'a>(
    key: &str,
    before: Option<&str>,
    after: &dyn Fn(&str) -> Option<&'a str>,
) -> Option<Harm> {
    if before.is_some() && before == after(key) {
        return None;
    }
    if deletes_by_size(after) && may_enlarge(key, before, after("cleanup.policy")) {
        return Some(Harm::Deletion);
    }
    let (direction, harm) = match rule(key) {
        None => return Some(Harm::Unknown),
        Some(Harmless | Resizes) => return None,
        Some(Hastens(_)) if deletes_only_by_age(after) => return None,
        Some(Deletes(direction) | Compacts(direction) | Hastens(direction)) => {
            (direction, Harm::Deletion)
        }
        Some(Weakens(direction)) => (direction, Harm::Durability),
    };
    direction.includes(before, after(key)).then_some(harm)
}

/// Judges a change that gives a topic with `durability=os` Kafka's window, or takes it away. The usual window is
/// shorter, although the topic then reports Kafka's defaults. `is_set` tells whether the topic has a config of its own
/// before and after. Any other change is left to [`of_change`].
#[expect(clippy::option_option, reason = "a change may be judged harmless")]
pub(crate) fn of_window(
    key: &str,
    is_set: &dyn Fn(&str) -> (bool, bool),
    durability: Option<&str>,
) -> Option<Option<Harm>> {
    let keys = ["flush.messages", "flush.ms"];
    let [first, second] = keys.map(is_set);
    let (before, after) = (first.0 || second.0, first.1 || second.1);
    (keys.contains(&key) && durability == Some("os") && before != after)
        .then_some(after.then_some(Harm::Durability))
}

fn rule(key: &str) -> Option<Rule> {
    RULES.iter().find(|it| it.0 == key).map(|it| it.1)
}

/// Returns whether the same records may take more space, so that a size limit keeps fewer of them.
fn may_enlarge(key: &str, before: Option<&str>, new_policy: Option<&str>) -> bool {
    match rule(key) {
        Some(Resizes) => true,
        Some(Compacts(_) | Hastens(_)) => new_policy.is_none_or(|it| it.contains("compact")),
        Some(Deletes(MorePolicies)) => MorePolicies.includes(new_policy, before),
        _ => false,
    }
}

fn deletes_by_size<'a>(value: &dyn Fn(&str) -> Option<&'a str>) -> bool {
    value("cleanup.policy").is_none_or(|it| it.contains("delete"))
        && limit(value("retention.bytes")).is_none_or(f64::is_finite)
}

fn deletes_only_by_age<'a>(value: &dyn Fn(&str) -> Option<&'a str>) -> bool {
    value("cleanup.policy").is_some_and(|it| !it.contains("compact"))
        && limit(value("retention.bytes")).is_some_and(f64::is_infinite)
}

impl Direction {
    fn includes(self, before: Option<&str>, after: Option<&str>) -> bool {
        match self {
            Lower => limit(after).unwrap_or(0.0) < limit(before).unwrap_or(f64::INFINITY),
            Higher => Lower.includes(after, before),
            Away(safe) => before.is_none_or(|it| it == safe) && after != Some(safe),
            MorePolicies => policies(after.unwrap_or("compact,delete"))
                .any(|new| policies(before.unwrap_or_default()).all(|old| old != new)),
        }
    }
}

fn limit(text: Option<&str>) -> Option<f64> {
    let number = text?
        .trim()
        .parse()
        .ok()
        .filter(|it: &f64| it.is_finite())?;
    Some(if number < 0.0 { f64::INFINITY } else { number })
}

fn policies(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_table_and_the_manual_have_every_topic_config() {
        let known: BTreeSet<_> = config::topic_configs().map(|it| it.0).collect();
        assert_eq!(RULES.iter().map(|it| it.0).collect::<BTreeSet<_>>(), known);
        assert_eq!(RULES.len(), known.len());
        let manual = std::fs::read_to_string("../../docs/apply.md").unwrap();
        for name in known {
            assert!(manual.contains(&format!("`{name}`")), "{name}");
        }
    }

    fn assert_harms(harm: Harm, key: &str, safe: &str, harmful: &str) {
        let judge = |before, after: Option<_>| {
            of_change(key, before, &|it| match it {
                _ if it == key => after,
                "retention.bytes" => Some("-1"),
                _ => None,
            })
        };
        assert_eq!(judge(Some(safe), Some(harmful)), Some(harm), "{key}");
        assert_eq!(judge(Some(safe), None), Some(harm), "{key}");
        assert_eq!(judge(None, Some(harmful)), Some(harm), "{key}");
        assert_eq!(judge(Some(harmful), Some(safe)), None, "{key}");
    }

    #[test]
    fn every_way_to_keep_fewer_records_is_a_deletion() {
        for (key, more, fewer) in [
            ("retention.ms", "10", "9"),
            ("retention.ms", "-1", "9"),
            ("retention.bytes", "-2", "0"),
            ("delete.retention.ms", "10", "9"),
            ("min.compaction.lag.ms", "10", "0"),
            ("cleanup.policy", "compact", "compact,delete"),
            ("cleanup.policy", "delete", "compact,delete"),
            ("cleanup.policy", "", "delete"),
            ("max.compaction.lag.ms", "10", "9"),
            ("message.timestamp.type", "LogAppendTime", "CreateTime"),
            ("remote.storage.enable", "true", "false"),
            ("remote.log.delete.on.disable", "false", "true"),
            ("min.cleanable.dirty.ratio", "0.5", "1.0E-4"),
            ("segment.jitter.ms", "0", "9"),
        ] {
            assert_harms(Harm::Deletion, key, more, fewer);
        }
        assert_eq!(
            of_change("vendor.ttl", Some("1"), &|_| Some("2")),
            Some(Harm::Unknown)
        );
    }

    #[test]
    fn fewer_copies_or_syncs_weaken_durability() {
        for (key, strong, weak) in [
            ("durability", "group", "os"),
            ("min.insync.replicas", "2", "1"),
            ("unclean.leader.election.enable", "false", "true"),
            ("flush.messages", "1", "2"),
            ("flush.ms", "0", "9"),
            ("remote.log.copy.disable", "false", "true"),
        ] {
            assert_harms(Harm::Durability, key, strong, weak);
        }
    }

    #[test]
    fn the_first_config_for_flushing_lengthens_the_window_of_an_unsynced_topic() {
        let judge = |key, is_set, durability| of_window(key, &|_| is_set, Some(durability));
        assert_eq!(
            judge("flush.ms", (false, true), "os"),
            Some(Some(Harm::Durability))
        );
        assert_eq!(judge("flush.ms", (true, false), "os"), Some(None));
        assert_eq!(judge("flush.ms", (true, true), "os"), None);
        assert_eq!(judge("flush.ms", (false, true), "group"), None);
        assert_eq!(judge("segment.ms", (false, true), "os"), None);
    }

    #[test]
    fn a_larger_log_is_a_deletion_only_under_a_size_limit() {
        for (key, before, new) in [
            ("cleanup.policy", "compact,delete", "delete"),
            ("min.compaction.lag.ms", "0", "9"),
            ("delete.retention.ms", "0", "9"),
            ("min.cleanable.dirty.ratio", "0.1", "0.9"),
            ("segment.ms", "1", "9"),
            ("compression.type", "lz4", "uncompressed"),
            ("compression.zstd.level", "9", "1"),
        ] {
            for size in [Some("-1"), Some("5"), None] {
                let after = |it: &str| match it {
                    _ if it == key => Some(new),
                    "cleanup.policy" => Some("compact,delete"),
                    _ => size,
                };
                let want = (size != Some("-1")).then_some(Harm::Deletion);
                assert_eq!(of_change(key, Some(before), &after), want, "{key}");
            }
        }
    }

    #[test]
    fn smaller_segments_harm_only_with_compaction_or_a_size_limit() {
        for (policy, size, want) in [
            ("delete", "-1", None),
            ("delete", "5", Some(Harm::Deletion)),
            ("compact", "-1", Some(Harm::Deletion)),
        ] {
            let after = |key: &str| match key {
                "cleanup.policy" => Some(policy),
                "retention.bytes" => Some(size),
                _ => Some("1"),
            };
            assert_eq!(of_change("segment.bytes", Some("2"), &after), want);
        }
    }
}
