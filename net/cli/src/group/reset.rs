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

use client::admin::{Committed, OffsetQuery, PartitionKey, PartitionResults};
use client::blocking::{Admin, Cluster, wall_clock};
use serde_json::json;
use types::{Offset, OffsetRange, TimestampMs};

use super::args::{Reset, ResetTarget, TopicPart};
use super::state::Standing;
use crate::connect::{missing, places_of};
use crate::failure::Failure;
use crate::offsets::{all_log_ends, offsets, unknown};
use crate::output::Answer;
use crate::table::{Side, Table, or_dash};

/// Computes and reports the new offsets, and commits them if `--execute` was given.
pub(super) fn reset(cluster: &mut Cluster, args: &Reset) -> Result<Answer, Failure> {
    let name = args.name.as_str();
    let standing = Standing::of(cluster, name)?;
    standing.check_commits(name)?;
    standing.check_idle(name)?;
    let committed = Admin::new(cluster).committed_offsets(name)?;
    let places = if args.scope.all_topics {
        committed.keys().cloned().collect()
    } else {
        places(cluster, &args.scope.topics)?
    };
    if places.is_empty() {
        let text = format!("{name} has no committed offsets; select topics with --topic TOPIC");
        return Err(text.into());
    }
    let target = target(&args.target);
    let lies = lies(cluster, &places, &committed, target)?;
    let mut moves = BTreeMap::new();
    for (place, lie) in lies {
        let (topic, partition) = &place;
        let planned = Move::new(target, lie).ok_or_else(|| {
            format!("{name} has no committed offset to shift for {topic} partition {partition}")
        })?;
        moves.insert(place, planned);
    }
    if args.execute {
        execute(cluster, name, &moves)?;
    }
    answer(args, &moves)
}

/// Resolves the `--topic` arguments to partitions.
fn places(cluster: &mut Cluster, parts: &[TopicPart]) -> Result<Vec<PartitionKey>, Failure> {
    let mut places = Vec::new();
    for TopicPart { topic, partitions } in parts {
        let found = cluster.await_topic(topic, false);
        found.map_err(|error| missing(topic, error))?;
        let all = places_of(cluster, topic);
        let Some(wanted) = partitions else {
            places.extend(all);
            continue;
        };
        for &partition in wanted {
            let place = (topic.clone(), partition);
            if !all.contains(&place) {
                let count = all.len();
                let text = format!(
                    "{topic} has no partition {partition}: it has {count}, numbered from 0"
                );
                return Err(text.into());
            }
            places.push(place);
        }
    }
    Ok(places)
}

/// Converts the target arguments. clap ensures that exactly one is given.
fn target(typed: &ResetTarget) -> Target {
    let ago = |duration: std::time::Duration| {
        let milliseconds = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        TimestampMs(wall_clock().0.saturating_sub(milliseconds).max(0))
    };
    let since = typed.to_datetime.or(typed.to_timestamp);
    let since = since.or_else(|| typed.by_duration.map(ago));
    let named = typed.to_offset.map(Target::At);
    let named = named.or_else(|| since.map(Target::Since));
    let named = named.or_else(|| typed.shift_by.map(Target::Shift));
    let end = if typed.to_earliest {
        Target::Earliest
    } else {
        Target::Latest
    };
    named.unwrap_or(end)
}

/// Looks up the offsets that are needed to reset each partition.
fn lies(
    cluster: &mut Cluster,
    places: &[PartitionKey],
    committed: &PartitionResults<Committed>,
    target: Target,
) -> Result<BTreeMap<PartitionKey, Lie>, Failure> {
    let mut since = match target {
        Target::Since(time) => offsets(cluster, places, OffsetQuery::Since(time))?,
        _ => PartitionResults::new(),
    };
    let mut lies = BTreeMap::new();
    for (place, log) in all_log_ends(cluster, places)? {
        let refused = |refusal| unknown(place.clone(), refusal);
        let log = log.map_err(refused)?;
        let since = since.remove(&place).transpose().map_err(refused)?.flatten();
        let committed = committed.get(&place).cloned().transpose();
        let committed = committed.map_err(refused)?.map(|it| it.offset);
        lies.insert(
            place,
            Lie {
                committed,
                log,
                since,
            },
        );
    }
    Ok(lies)
}

fn execute(
    cluster: &mut Cluster,
    name: &str,
    moves: &BTreeMap<PartitionKey, Move>,
) -> Result<(), Failure> {
    let commit =
        |(place, planned): (&PartitionKey, &Move)| (place.clone(), Committed::at(planned.to));
    let commits = moves.iter().map(commit).collect();
    let results = Admin::new(cluster).commit_offsets(name, &commits)?;
    let refused = results.into_iter().find_map(|(place, result)| {
        let refusal = result.err()?;
        Some((place, refusal))
    });
    let Some(((topic, partition), refusal)) = refused else {
        return Ok(());
    };
    // A member may have joined since the first check, which gives a clearer error.
    Standing::of(cluster, name)?.check_idle(name)?;
    Err(format!("{name} is not reset, {topic} partition {partition}: {refusal}").into())
}

fn answer(args: &Reset, moves: &BTreeMap<PartitionKey, Move>) -> Result<Answer, Failure> {
    let name = &args.name;
    let mut table = Table::new([
        ("topic", Side::Left),
        ("partition", Side::Right),
        ("from", Side::Right),
        ("to", Side::Right),
        ("change", Side::Right),
        ("", Side::Left),
    ]);
    let mut partitions = Vec::new();
    for ((topic, partition), planned) in moves {
        let note = if planned.is_bounded {
            "limited to the log"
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
            "bounded": planned.is_bounded,
        }));
    }
    let count = moves.len();
    let plural = if count == 1 { "" } else { "s" };
    let mut text = table.to_string();
    if args.execute {
        writeln!(text, "\nreset {count} partition{plural} of {name}")?;
    } else {
        writeln!(text, "\nnothing was changed; add --execute to apply")?;
    }
    let json = json!({ "group": name, "executed": args.execute, "partitions": partitions });
    Ok(Answer { text, json })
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
pub(super) struct Lie {
    pub(super) committed: Option<Offset>,
    pub(super) log: OffsetRange,
    /// For [`Target::Since`], the offset of the first matching record, if there is one.
    pub(super) since: Option<Offset>,
}

/// The change of one partition's committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Move {
    from: Option<Offset>,
    to: Offset,
    /// Whether the target was outside the log and was clamped to the nearest end.
    is_bounded: bool,
}

impl Move {
    /// Returns `None` for a shift without a committed offset.
    pub(super) fn new(target: Target, lie: Lie) -> Option<Self> {
        let OffsetRange { start, end } = lie.log;
        let wanted = match target {
            Target::Earliest => start.get(),
            Target::Latest => end.get(),
            Target::At(offset) => offset.get(),
            Target::Since(_) => lie.since.unwrap_or(end).get(),
            Target::Shift(count) => lie.committed?.get().saturating_add(count),
        };
        let to = Offset::new(wanted).unwrap_or(start).min(end).max(start);
        Some(Self {
            from: lie.committed,
            to,
            is_bounded: to.get() != wanted,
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
    fn lie(since: i64) -> Lie {
        Lie {
            committed: Some(at(15)),
            log: OffsetRange {
                start: at(10),
                end: at(20),
            },
            since: Offset::new(since),
        }
    }

    #[test]
    fn every_target_is_an_offset_that_the_log_has() {
        let time = Target::Since(TimestampMs(1));
        for (target, since, to, is_bounded) in [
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
            let want = Move {
                from,
                to,
                is_bounded,
            };
            assert_eq!(Move::new(target, lie(since)), Some(want), "{target:?}");
            assert_eq!(want.distance(), Some(to.get() - 15));
        }
    }

    #[test]
    fn nothing_committed_can_be_set_but_not_shifted() {
        let lie = Lie {
            committed: None,
            ..lie(-1)
        };
        assert_eq!(Move::new(Target::Shift(1), lie), None);
        let set = Move::new(Target::Latest, lie).unwrap();
        assert_eq!((set.from, set.to, set.distance()), (None, at(20), None));
    }
}
