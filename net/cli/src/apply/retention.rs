//! Decides whether a change of a topic config lets the broker delete records sooner.

/// Compares the effective values before and after. One that is unknown counts as a reduction.
pub(super) fn may_reduce(key: &str, before: Option<&str>, after: Option<&str>) -> bool {
    let keeps: fn(&str, &str) -> bool = match key {
        "retention.ms"
        | "retention.bytes"
        | "delete.retention.ms"
        | "min.compaction.lag.ms"
        | "max.compaction.lag.ms" => {
            |before, after| (limit(before).zip(limit(after))).is_some_and(|it| it.0 <= it.1)
        }
        // Each policy removes records that the other keeps.
        "cleanup.policy" => {
            |before, after| policies(after).all(|new| policies(before).any(|old| old == new))
        }
        "remote.storage.enable" => return before != Some("false") && after != Some("true"),
        // A record with an old timestamp from its producer expires at once.
        "message.timestamp.type" => {
            return before != Some("CreateTime") && after != Some("LogAppendTime");
        }
        _ => return false,
    };
    !(before.zip(after)).is_some_and(|(before, after)| keeps(before, after))
}

/// A negative number means that there is no limit.
fn limit(text: &str) -> Option<i64> {
    let number: i64 = text.trim().parse().ok()?;
    Some(if number < 0 { i64::MAX } else { number })
}

fn policies(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}
