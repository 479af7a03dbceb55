//! `riverrun group reset`: changes a group's committed offsets, or shows the changes as a dry run.
//!
//! | target | new offset | if it is outside the log |
//! |---|---|---|
//! | earliest | the log start offset | |
//! | latest | the high watermark | |
//! | an offset | that offset | the nearest end |
//! | a time | the first record at or after that time | the high watermark |
//! | a shift | the committed offset plus the shift | the nearest end |

use std::collections::BTreeMap;
use std::fmt::Write as _;

use client::admin::{Committed, GroupOffset, OffsetQuery, PartitionKey, PartitionResults};
use client::blocking::{Admin, Cluster};
use serde_json::json;
use types::{CollectMap, Offset, OffsetRange, TimestampMs};

use super::args::{Reset, ResetTarget, TopicSelector};
use super::state::GroupStatus;
use crate::connect::{partitions_of, topic_error};
use crate::failure::Failure;
use crate::offsets::{all_log_ends, offsets, offsets_error};
use crate::output::{Report, counted};
use crate::table::{Align, Table, escape_control, or_dash};
use crate::timestamp::ago;

/// Computes and reports the new offsets, and commits them if `--execute` was given.
pub(super) fn reset(cluster: &mut Cluster, args: &Reset) -> Result<Report, Failure> {
    let name = args.name.as_str();
    let status = GroupStatus::of(cluster, name)?;
    status.check_idle(name)?;
    let committed = Admin::new(cluster).group_offsets(name, status.is_share())?;
    let keys = if args.scope.all_topics {
        committed.keys().cloned().collect()
    } else {
        selected_partitions(cluster, &args.scope.topics)?
    };
    if keys.is_empty() {
        let text = format!("{name} has no committed offsets; select topics with --topic TOPIC");
        return Err(text.into());
    }
    let target = target(&args.target);
    let positions = positions(cluster, &keys, &committed, target)?;
    let mut changes = BTreeMap::new();
    for (key, position) in positions {
        let (topic, partition) = &key;
        let planned = OffsetChange::new(target, position).ok_or_else(|| {
            format!("{name} has no committed offset to shift for {topic} partition {partition}")
        })?;
        changes.insert(key, planned);
    }
    if args.execute {
        execute(cluster, name, &status, &changes)?;
    }
    report(args, &changes)
}

/// Resolves the `--topic` arguments to partitions.
fn selected_partitions(
    cluster: &mut Cluster,
    selectors: &[TopicSelector],
) -> Result<Vec<PartitionKey>, Failure> {
    let mut keys = Vec::new();
    for TopicSelector { topic, partitions } in selectors {
        let found = cluster.await_topic(topic, false);
        found.map_err(|error| topic_error(topic, error))?;
        let all = partitions_of(cluster, topic);
        let Some(wanted) = partitions else {
            keys.extend(all);
            continue;
        };
        for &partition in wanted {
            let key = (topic.clone(), partition);
            if !all.contains(&key) {
                let count = all.len();
                let text = format!(
                    "{topic} has no partition {partition}: it has {count}, numbered from 0"
                );
                return Err(text.into());
            }
            keys.push(key);
        }
    }
    Ok(keys)
}

/// Converts the target arguments. clap ensures that exactly one is given.
fn target(args: &ResetTarget) -> Target {
    let since = args.to_datetime.or(args.to_timestamp);
    let since = since.or_else(|| args.by_duration.map(ago));
    let named = args.to_offset.map(Target::At);
    let named = named.or_else(|| since.map(Target::Since));
    let named = named.or_else(|| args.shift_by.map(Target::Shift));
    let end = if args.to_earliest {
        Target::Earliest
    } else {
        Target::Latest
    };
    named.unwrap_or(end)
}

/// Looks up the offsets that are needed to reset each partition.
fn positions(
    cluster: &mut Cluster,
    keys: &[PartitionKey],
    committed: &PartitionResults<GroupOffset>,
    target: Target,
) -> Result<BTreeMap<PartitionKey, Position>, Failure> {
    let mut since = match target {
        Target::Since(time) => offsets(cluster, keys, OffsetQuery::Since(time))?,
        _ => PartitionResults::new(),
    };
    let mut positions = BTreeMap::new();
    for (key, log) in all_log_ends(cluster, keys)? {
        let refused = |refusal| offsets_error(key.clone(), refusal);
        let log = log.map_err(refused)?;
        let since = since.remove(&key).transpose().map_err(refused)?.flatten();
        let committed = committed.get(&key).cloned().transpose();
        let committed = committed.map_err(refused)?.map(|it| it.start);
        positions.insert(
            key,
            Position {
                committed,
                log,
                since,
            },
        );
    }
    Ok(positions)
}

fn execute(
    cluster: &mut Cluster,
    name: &str,
    status: &GroupStatus,
    changes: &BTreeMap<PartitionKey, OffsetChange>,
) -> Result<(), Failure> {
    let offsets = changes.iter().map(|(key, it)| (key.clone(), it.to));
    let results = if status.is_share() {
        Admin::new(cluster).reset_share_offsets(name, &offsets.collect_map())?
    } else {
        let commits = offsets.map(|(key, it)| (key, Committed::at(it)));
        Admin::new(cluster).commit_offsets(name, &commits.collect_map())?
    };
    let refused = results.into_iter().find_map(|(key, result)| {
        let refusal = result.err()?;
        Some((key, refusal))
    });
    let Some(((topic, partition), refusal)) = refused else {
        return Ok(());
    };
    // A member may have joined since the first check, which gives a clearer error.
    GroupStatus::of(cluster, name)?.check_idle(name)?;
    Err(format!("cannot reset {name}: {topic} partition {partition}: {refusal}").into())
}

fn report(args: &Reset, changes: &BTreeMap<PartitionKey, OffsetChange>) -> Result<Report, Failure> {
    let name = &args.name;
    let mut table = Table::new([
        ("topic", Align::Left),
        ("partition", Align::Right),
        ("from", Align::Right),
        ("to", Align::Right),
        ("change", Align::Right),
        ("", Align::Left),
    ]);
    let mut partitions = Vec::new();
    for ((topic, partition), planned) in changes {
        let note = if planned.is_clamped {
            "clamped to the log"
        } else {
            ""
        };
        table.row([
            topic.clone(),
            partition.to_string(),
            or_dash(planned.from),
            planned.to.to_string(),
            or_dash(planned.distance().map(|it| format!("{it:+}"))),
            note.to_owned(),
        ]);
        partitions.push(json!({
            "topic": topic,
            "partition": partition,
            "from": planned.from.map(Offset::get),
            "to": planned.to.get(),
            "bounded": planned.is_clamped,
        }));
    }
    let count = counted(changes.len(), "partition");
    let mut text = table.to_string();
    if args.execute {
        writeln!(text, "\nreset {count} of {}", escape_control(name))?;
    } else {
        writeln!(text, "\nnothing was changed; add --execute to apply")?;
    }
    let json = json!({ "group": name, "executed": args.execute, "partitions": partitions });
    Ok(Report { text, json })
}

/// The position to reset to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    At(Offset),
    /// The first record at or after this timestamp.
    Since(TimestampMs),
    /// A distance from the committed offset. A negative value moves back.
    Shift(i64),
}

/// The current offsets of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) committed: Option<Offset>,
    pub(super) log: OffsetRange,
    /// For [`Target::Since`], the offset of the first matching record, if there is one.
    pub(super) since: Option<Offset>,
}

/// The change of one partition's committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OffsetChange {
    from: Option<Offset>,
    to: Offset,
    /// Whether the target was outside the log and was clamped to the nearest end.
    is_clamped: bool,
}

impl OffsetChange {
    /// Returns `None` for a shift without a committed offset.
    pub(super) fn new(target: Target, position: Position) -> Option<Self> {
        let OffsetRange { start, end } = position.log;
        let wanted = match target {
            Target::Earliest => start.get(),
            Target::Latest => end.get(),
            Target::At(offset) => offset.get(),
            Target::Since(_) => position.since.unwrap_or(end).get(),
            Target::Shift(count) => position.committed?.get().saturating_add(count),
        };
        let to = Offset::new(wanted).unwrap_or(start).min(end).max(start);
        Some(Self {
            from: position.committed,
            to,
            is_clamped: to.get() != wanted,
        })
    }

    /// Returns the signed distance from the committed offset, if there is one.
    pub(super) fn distance(&self) -> Option<i64> {
        Some(self.to.get() - self.from?.get())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    /// Returns a log with offsets 10 to 20 and a committed offset of 15.
    fn position(since: i64) -> Position {
        Position {
            committed: Some(at(15)),
            log: OffsetRange {
                start: at(10),
                end: at(20),
            },
            since: Offset::new(since),
        }
    }

    #[test]
    fn every_target_is_clamped_to_the_log() {
        let time = Target::Since(TimestampMs(1));
        for (target, since, to, is_clamped) in [
            (Target::Earliest, -1, 10, false),
            (Target::Latest, -1, 20, false),
            (Target::At(at(12)), -1, 12, false),
            (Target::At(at(10)), -1, 10, false),
            (Target::At(at(20)), -1, 20, false),
            (Target::At(at(0)), -1, 10, true),
            (Target::At(at(21)), -1, 20, true),
            (time, 17, 17, false),
            (time, -1, 20, false),
            (Target::Shift(0), -1, 15, false),
            (Target::Shift(3), -1, 18, false),
            (Target::Shift(-5), -1, 10, false),
            (Target::Shift(6), -1, 20, true),
            (Target::Shift(-6), -1, 10, true),
            (Target::Shift(-100), -1, 10, true),
            (Target::Shift(i64::MAX), -1, 20, true),
            (Target::Shift(i64::MIN), -1, 10, true),
        ] {
            let from = Some(at(15));
            let to = at(to);
            let want = OffsetChange {
                from,
                to,
                is_clamped,
            };
            assert_eq!(
                OffsetChange::new(target, position(since)),
                Some(want),
                "{target:?}"
            );
            assert_eq!(want.distance(), Some(to.get() - 15));
        }
    }

    #[test]
    fn a_missing_offset_can_be_set_but_not_shifted() {
        let position = Position {
            committed: None,
            ..position(-1)
        };
        assert_eq!(OffsetChange::new(Target::Shift(1), position), None);
        let set = OffsetChange::new(Target::Latest, position).unwrap();
        assert_eq!((set.from, set.to, set.distance()), (None, at(20), None));
    }
}
