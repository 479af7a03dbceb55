//! The configs of share groups, and the node keys that hold their defaults and bounds.

use std::time::Duration;

use controller::ConfigRefusal;
use controller::image::Configs;
use coordinator::{ShareSettings, Timing};
use share::Limits;
use types::ByteCount;

use super::dead_letter_keys::topic_name;
use super::key::{INT_MAX, Key};
use super::kind::{Kind, Unit, Value};

/// The prefix of all group configs in this file.
pub const SHARE_PREFIX: &str = "share.";

pub(super) const ASSIGNMENT_INTERVAL: &str = "share.assignment.interval.ms";
pub(super) const OFFSET_RESET: &str = "share.auto.offset.reset";
pub(super) const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
pub(super) const HEARTBEAT_INTERVAL: &str = "share.heartbeat.interval.ms";
pub(super) const ISOLATION: &str = "share.isolation.level";
pub(super) const LOCKS_MAX: &str = "share.partition.max.record.locks";
pub(super) const LOCK_DURATION: &str = "share.record.lock.duration.ms";
pub(super) const RENEW: &str = "share.renew.acknowledge.enable";
pub(super) const SESSION_TIMEOUT: &str = "share.session.timeout.ms";

/// The group configs that have node keys for their minimum and maximum.
const BOUNDED: [&str; 5] = [
    DELIVERY_LIMIT,
    HEARTBEAT_INTERVAL,
    LOCKS_MAX,
    LOCK_DURATION,
    SESSION_TIMEOUT,
];

macro_rules! integer_keys {
    ($($(#[doc = $doc:literal])+ $name:literal, $min:literal..=$max:expr, $unit:ident, $default:literal;)+) => {
        &[$(Key {
            name: $name,
            kind: Kind::Integer { min: $min, max: $max },
            unit: Unit::$unit,
            default: Some($default),
            doc: concat!($($doc),+),
        }),+]
    };
}

/// The node keys, in documentation order.
pub(super) const SHARE_KEYS: &[Key] = integer_keys! {
    /// How long a member of a share group holds a record before it is delivered again.
    "group.share.record.lock.duration.ms", 1_000..=3_600_000, Milliseconds, "30000";
    /// The minimum for a group's own `share.record.lock.duration.ms`.
    "group.share.min.record.lock.duration.ms", 1_000..=30_000, Milliseconds, "15000";
    /// The maximum for a group's own `share.record.lock.duration.ms`.
    "group.share.max.record.lock.duration.ms", 30_000..=3_600_000, Milliseconds, "60000";
    /// The number of failed deliveries after which a share group gives a record up.
    "group.share.delivery.count.limit", 2..=25, None, "5";
    /// The minimum for a group's own `share.delivery.count.limit`.
    "group.share.min.delivery.count.limit", 2..=5, None, "2";
    /// The maximum for a group's own `share.delivery.count.limit`.
    "group.share.max.delivery.count.limit", 5..=25, None, "10";
    /// The number of records in one partition that a share group may have begun but not finished.
    "group.share.partition.max.record.locks", 100..=10_000, None, "2000";
    /// The minimum for a group's own `share.partition.max.record.locks`.
    "group.share.min.partition.max.record.locks", 100..=2_000, None, "100";
    /// The maximum for a group's own `share.partition.max.record.locks`.
    "group.share.max.partition.max.record.locks", 2_000..=10_000, None, "4000";
    /// The time after its last heartbeat at which a member of a share group is removed.
    "group.share.session.timeout.ms", 1..=INT_MAX, Milliseconds, "45000";
    /// The minimum for a group's own `share.session.timeout.ms`.
    "group.share.min.session.timeout.ms", 1..=INT_MAX, Milliseconds, "45000";
    /// The maximum for a group's own `share.session.timeout.ms`.
    "group.share.max.session.timeout.ms", 1..=INT_MAX, Milliseconds, "60000";
    /// The time between two heartbeats of a member of a share group. It must be shorter than the
    /// session timeout.
    "group.share.heartbeat.interval.ms", 1..=INT_MAX, Milliseconds, "5000";
    /// The minimum for a group's own `share.heartbeat.interval.ms`.
    "group.share.min.heartbeat.interval.ms", 1..=INT_MAX, Milliseconds, "5000";
    /// The maximum for a group's own `share.heartbeat.interval.ms`.
    "group.share.max.heartbeat.interval.ms", 1..=INT_MAX, Milliseconds, "15000";
    /// The minimum time between two computations of a share group's assignment.
    "group.share.assignment.interval.ms", 0..=INT_MAX, Milliseconds, "0";
    /// The maximum number of members in a share group.
    "group.share.max.size", 1..=INT_MAX, None, "5000";
    /// The maximum number of share sessions, divided evenly among the shards. A member has one on
    /// each broker from which it fetches. One group can use about four fifths of what the others
    /// leave.
    "group.share.max.share.sessions", 1..=INT_MAX, None, "10000";
};

/// The group configs that have no node key.
pub(super) const GROUP_ONLY_KEYS: &[Key] = &[
    Key {
        name: OFFSET_RESET,
        kind: Kind::Text,
        unit: Unit::None,
        default: Some("latest"),
        doc: "Where a share group starts in a partition that it has never read: `latest`, \
              `earliest`, or `by_duration:` and an age such as `PT1H`.",
    },
    Key {
        name: ISOLATION,
        kind: Kind::Choice(&["read_uncommitted", "read_committed"]),
        unit: Unit::None,
        default: Some("read_uncommitted"),
        doc: "Whether a share group skips aborted transactions and waits for open ones.",
    },
    Key {
        name: RENEW,
        kind: Kind::Boolean,
        unit: Unit::None,
        default: Some("true"),
        doc: "Whether members of a share group may renew their locks.",
    },
];

/// The values of the node keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareDefaults {
    pub membership: ShareSettings,
    pub sessions_max: usize,
    /// The size of a shard's pool before it is fitted to the budget. It has no key.
    pub memory_max: ByteCount,
    limits: Limits,
    /// The minimum and maximum of each config in [`BOUNDED`].
    bounds: [(i64, i64); BOUNDED.len()],
}

/// The effective configs with which a leader serves one share group.
#[derive(Clone, Copy, Debug)]
pub struct ShareConfig {
    pub limits: Limits,
    pub is_read_committed: bool,
}

/// The value of `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// The first record that is at most this old.
    ByDuration(Duration),
}

impl ShareDefaults {
    /// `value` returns the effective value of a node key.
    pub(super) fn new(value: impl Fn(&str) -> Option<Value>) -> Self {
        let number = |name: &str| match value(&format!("group.{name}")) {
            Some(Value::Integer(number)) => number,
            _ => unreachable!("every key is an integer with a default"),
        };
        let time = |name: &str| Duration::from_millis(number(name).unsigned_abs());
        let in_range = "the key's range fits its type";
        let bound = |name: &str, side| number(&name.replacen('.', side, 1));
        Self {
            membership: ShareSettings {
                timing: Timing {
                    session_timeout: time(SESSION_TIMEOUT),
                    heartbeat_interval: time(HEARTBEAT_INTERVAL),
                    assignment_interval: time(ASSIGNMENT_INTERVAL),
                },
                group_max_size: number("share.max.size").try_into().expect(in_range),
            },
            sessions_max: (number("share.max.share.sessions").try_into()).expect(in_range),
            memory_max: ByteCount::mib(32),
            limits: Limits {
                lock_duration: time(LOCK_DURATION),
                delivery_limit: number(DELIVERY_LIMIT).try_into().expect(in_range),
                locks_max: number(LOCKS_MAX).try_into().expect(in_range),
                may_renew: true,
                has_dead_letter_topic: false,
            },
            bounds: BOUNDED.map(|name| (bound(name, ".min."), bound(name, ".max."))),
        }
    }

    /// Applies a group's configs to the defaults.
    pub fn config(&self, configs: Option<&Configs>) -> ShareConfig {
        let (limits, isolation) = (self.limits, configs.and_then(|it| it.get(ISOLATION)));
        let lock_duration = parsed(configs, LOCK_DURATION).map(Duration::from_millis);
        ShareConfig {
            limits: Limits {
                lock_duration: lock_duration.unwrap_or(limits.lock_duration),
                delivery_limit: parsed(configs, DELIVERY_LIMIT).unwrap_or(limits.delivery_limit),
                locks_max: parsed(configs, LOCKS_MAX).unwrap_or(limits.locks_max),
                may_renew: parsed(configs, RENEW).unwrap_or(limits.may_renew),
                has_dead_letter_topic: topic_name(configs).is_some(),
            },
            is_read_committed: isolation.is_some_and(|it| it == "read_committed"),
        }
    }

    /// Checks a group's configs against the bounds.
    pub(super) fn check(&self, configs: &Configs) -> Result<(), (&'static str, ConfigRefusal)> {
        for (name, (min, max)) in BOUNDED.into_iter().zip(self.bounds) {
            let value: Option<i64> = parsed(Some(configs), name);
            if let Some(value) = value.filter(|it| !(min..=max).contains(it)) {
                return Err((name, ConfigRefusal::OutOfRange { value, min, max }));
            }
        }
        if (configs.get(OFFSET_RESET)).is_some_and(|it| OffsetReset::parse(it).is_none()) {
            let allowed = &["earliest", "latest", "by_duration:PnDTnHnMnS"];
            return Err((OFFSET_RESET, ConfigRefusal::NotOneOf { allowed }));
        }
        Ok(())
    }
}

fn parsed<T: std::str::FromStr>(configs: Option<&Configs>, name: &str) -> Option<T> {
    configs?.get(name)?.parse().ok()
}

impl OffsetReset {
    pub fn of(configs: Option<&Configs>) -> Self {
        let text = configs.and_then(|it| it.get(OFFSET_RESET));
        text.and_then(|it| Self::parse(it)).unwrap_or(Self::Latest)
    }

    fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => iso_duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses a duration of ISO 8601 without signs, such as `P1DT2H30M0.5S`.
fn iso_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let text = text
        .strip_prefix('P')
        .filter(|_| !text.ends_with(['P', 'T']))?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let days: &[(char, f64)] = &[('D', 86_400.0)];
    let times: &[(char, f64)] = &[('H', 3_600.0), ('M', 60.0), ('S', 1.0)];
    let mut seconds = 0.0;
    for (mut rest, units) in [(date, days), (time, times)] {
        for &(unit, length) in units {
            if let Some((number, after)) = rest.split_once(unit) {
                let is_valid = |it: char| it.is_ascii_digit() || (it == '.' && unit == 'S');
                let count: f64 = number
                    .parse()
                    .ok()
                    .filter(|_| number.chars().all(is_valid))?;
                (seconds, rest) = (seconds + count * length, after);
            }
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults() -> ShareDefaults {
        let find = |name: &str| SHARE_KEYS.iter().find(|it| it.name == name);
        ShareDefaults::new(|name| find(name)?.default_value())
    }

    fn configs(name: &str, value: &str) -> Configs {
        Configs::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn durations_are_read_as_java_reads_them() {
        for (text, ms) in [("PT1H", 3_600_000), ("p1dt1m", 86_460_000), ("PT0.5S", 500)] {
            assert_eq!(
                iso_duration(text),
                Some(Duration::from_millis(ms)),
                "{text}"
            );
        }
        for text in [
            "", "P", "PT", "P1DT", "-PT1H", "PT-1H", "P1H", "PT1S1H", "PT1.5H", "PTH",
        ] {
            assert_eq!(iso_duration(text), None, "{text}");
        }
    }

    #[test]
    fn a_group_overrides_the_defaults_within_their_bounds() {
        let own = configs(DELIVERY_LIMIT, "10");
        assert_eq!(defaults().check(&own), Ok(()));
        let limits = defaults().config(Some(&own)).limits;
        assert_eq!((limits.delivery_limit, limits.locks_max), (10, 2_000));
        for (name, value) in [
            (DELIVERY_LIMIT, "11"),
            (LOCK_DURATION, "14999"),
            (LOCKS_MAX, "4001"),
            (SESSION_TIMEOUT, "1000"),
            (OFFSET_RESET, "none"),
        ] {
            let checked = defaults().check(&configs(name, value));
            assert_eq!(checked.map_err(|it| it.0), Err(name));
        }
    }
}
