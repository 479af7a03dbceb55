//! The text of a health check's problems: the causes, and then a summary of their effects.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::problem::{PartitionProblem, Problem};
use crate::output::line;

/// More effects of one kind than this are summarized.
const LISTED_MAX: usize = 5;

/// The number of topics that a summary names, and of the reasons that it quotes.
const NAMED_MAX: usize = 3;

/// A kind of problem of which one cause can make thousands, in order of decreasing severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Leaderless,
    Faulty,
    UnderMinInSync,
    UnderReplicated,
    StaleMirror,
}

pub(super) fn format_problems(problems: &[Problem]) -> String {
    let mut lines = Vec::new();
    let mut effects = BTreeMap::<Effect, Vec<(&str, &Problem)>>::new();
    for problem in problems {
        match effect(problem) {
            Some((kind, topic)) => effects.entry(kind).or_default().push((topic, problem)),
            None => lines.push(problem.to_string()),
        }
    }
    for (&kind, found) in &effects {
        let problems = found.iter().map(|it| it.1);
        if found.len() <= LISTED_MAX {
            lines.extend(problems.map(Problem::to_string));
            continue;
        }
        let explained = problems.filter(|it| {
            matches!(
                it,
                Problem::Partition {
                    reason: Some(_),
                    ..
                }
            )
        });
        lines.extend(explained.take(NAMED_MAX).map(Problem::to_string));
        lines.push(summarize(kind, found));
    }
    if effects.values().any(|it| it.len() > LISTED_MAX) {
        lines.push("use --output json to list them all".to_owned());
    }
    lines.iter().map(|it| line(it)).collect()
}

/// Returns the kind and the topic of an effect, or `None` for a cause.
fn effect(problem: &Problem) -> Option<(Effect, &str)> {
    match problem {
        Problem::StaleMirror { topic } => Some((Effect::StaleMirror, topic)),
        Problem::Partition { topic, problem, .. } => {
            let kind = match problem {
                PartitionProblem::Leaderless => Effect::Leaderless,
                PartitionProblem::Faulty => Effect::Faulty,
                PartitionProblem::UnderMinInSync { .. } => Effect::UnderMinInSync,
                PartitionProblem::UnderReplicated { .. } => Effect::UnderReplicated,
            };
            Some((kind, topic))
        }
        _ => None,
    }
}

fn summarize(kind: Effect, found: &[(&str, &Problem)]) -> String {
    let what = match kind {
        Effect::Leaderless => "partitions have no leader",
        Effect::Faulty => "partitions have a part that cannot be read or written",
        Effect::UnderMinInSync => "partitions are below min.insync.replicas and reject acks=all",
        Effect::UnderReplicated => "partitions are under-replicated",
        Effect::StaleMirror => "mirrors have a copier that has stopped or lags",
    };
    // The health check finds the problems in the order of their topics.
    let mut topics: Vec<_> = found.chunk_by(|one, next| one.0 == next.0).collect();
    topics.sort_by_key(|it| Reverse(it.len()));
    let names = topics.iter().take(NAMED_MAX).map(|it| match it.len() {
        1 => it[0].0.to_owned(),
        count => format!("{} ({count})", it[0].0),
    });
    let names = names.collect::<Vec<_>>().join(", ");
    match topics.len().saturating_sub(NAMED_MAX) {
        0 => format!("{} {what}: {names}", found.len()),
        more => format!("{} {what}: {names} and {more} more", found.len()),
    }
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;

    #[test]
    fn causes_come_first_and_many_effects_take_one_line() {
        let mut problems = Vec::new();
        for (topic, count) in [("a", 1), ("b", 200), ("c", 2), ("d", 1)] {
            problems.extend((0..count).map(|partition| Problem::Partition {
                topic: topic.into(),
                partition,
                problem: PartitionProblem::Leaderless,
                reason: (partition == 150).then(|| "a file is missing".into()),
            }));
        }
        problems.push(Problem::StaleMirror { topic: "m".into() });
        problems.push(Problem::Fenced {
            node: NodeId(3),
            fault: None,
        });
        assert_eq!(
            format_problems(&problems),
            "broker 3 is not active\n\
             b partition 150: no leader: a file is missing\n\
             204 partitions have no leader: b (200), c (2), a and 1 more\n\
             the copier of the mirror m has stopped or lags\n\
             use --output json to list them all\n"
        );
    }
}
