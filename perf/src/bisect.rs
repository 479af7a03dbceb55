//! Finds the commit that changed the cost of a scenario.
//!
//! Git picks the midpoint, which is then compared with the good revision. A commit counts as bad if
//! it shows more than half of the total change.

use crate::comparator::{Comparator, Revisions};
use crate::error::Error;
use crate::report::{Allowance, Comparison, Outcome, Report};
use crate::repository::Revision;
use crate::verdict::Verdict;

/// The maximum number of retries for an unclear commit. Each retry doubles the number of pairs.
const RETRIES_MAX: u32 = 2;

/// The result of a bisection.
#[derive(Debug)]
pub(crate) struct Found {
    /// The first commit with the change, compared with the good revision.
    pub(crate) comparison: Comparison,
    /// Commits that could not be classified and may already contain the change.
    pub(crate) skipped: Vec<Revision>,
}

/// The position of a commit relative to the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Before,
    After,
    Unclear,
}

/// Bisects the range from `good` to `bad`.
///
/// Fails with [`Error::Usage`] if the two revisions do not differ measurably.
pub(crate) fn bisect(
    comparator: &mut Comparator<'_>,
    good: &str,
    bad: &str,
) -> Result<Found, Error> {
    let first = comparator.revision(good)?;
    let mut last = comparator.revision(bad)?;
    let (Some(good), Some(_)) = (&first.commit, &last.commit) else {
        return Err(Error::Usage(
            "bisect needs two commits, not the working copy".to_owned(),
        ));
    };
    let revisions = Revisions {
        base: &first,
        head: &last,
    };
    let mut comparison = comparator.compare(revisions, 1)?;
    let (figure, total) = change(&comparison)?;
    let mut good = vec![good.clone()];
    let mut skipped: Vec<Revision> = Vec::new();
    loop {
        let bad = last.commit.clone().unwrap_or_default();
        let mut candidates = comparator.repository().candidates(&bad, &good)?;
        candidates.retain(|it| *it != bad);
        // Ancestors of a good commit are no longer candidates.
        skipped.retain(|it| it.commit.as_ref().is_some_and(|it| candidates.contains(it)));
        let is_new = |it: &String| {
            !skipped
                .iter()
                .any(|known| known.commit.as_ref() == Some(it))
        };
        let Some(middle) = candidates.into_iter().find(is_new) else {
            return Ok(Found {
                comparison,
                skipped,
            });
        };
        let middle = comparator.revision(&middle)?;
        perf::log!("testing {}", middle.short());
        match locate(comparator, &first, &middle, &figure, total)? {
            (Position::Before, _) => good.extend(middle.commit),
            (Position::After, Some(measured)) => {
                comparison = measured;
                last = middle;
            }
            _ => skipped.push(middle),
        }
    }
}

/// Returns the figure that changed in the comparison's single scenario, and its log-ratio.
fn change(comparison: &Comparison) -> Result<(String, f64), Error> {
    let [scenario] = comparison.scenarios.as_slice() else {
        return Err(Error::Usage(
            "bisect needs exactly one scenario; select it with --scenarios".to_owned(),
        ));
    };
    let with = |verdict| scenario.decided.iter().find(|it| it.verdict == verdict);
    if let Some(changed) = with(Verdict::Worse).or_else(|| with(Verdict::Better)) {
        let compared = &changed.cost.compared;
        return Ok((compared.figure.clone(), compared.ratio.ln()));
    }
    let summary = Report::new(comparison, Allowance::default()).summary;
    Err(match scenario.verdict {
        Verdict::Wrong => Error::Wrong(summary),
        Verdict::Unmeasured | Verdict::Worse => Error::Usage(summary),
        verdict => {
            let (name, verdict) = (&scenario.name, verdict.word());
            Error::Usage(format!(
                "there is nothing to search for: {name} is {verdict}"
            ))
        }
    })
}

fn locate(
    comparator: &mut Comparator<'_>,
    first: &Revision,
    middle: &Revision,
    figure: &str,
    total: f64,
) -> Result<(Position, Option<Comparison>), Error> {
    let revisions = Revisions {
        base: first,
        head: middle,
    };
    for retry in 0..=RETRIES_MAX {
        let comparison = match comparator.compare(revisions, 1 << retry) {
            Ok(comparison) => comparison,
            Err(Error::Head { .. }) => return Ok((Position::Unclear, None)),
            Err(error) => return Err(error),
        };
        let report = Report::new(&comparison, Allowance::default());
        if report.outcome == Outcome::Wrong {
            perf::log!("{}", report.summary);
            break;
        }
        let costs = comparison.scenarios.iter().flat_map(|it| &it.decided);
        let costs = costs
            .map(|it| &it.cost)
            .find(|it| it.compared.figure == figure);
        let position = costs.map_or(Position::Unclear, |cost| {
            let it = &cost.compared;
            let [low, high] = [it.low, it.high].map(|end| end.unwrap_or(it.ratio).ln());
            side(low, high, total)
        });
        if position != Position::Unclear {
            return Ok((position, Some(comparison)));
        }
    }
    Ok((Position::Unclear, None))
}

/// Classifies an interval by comparing it with half of the total change.
fn side(low: f64, high: f64, total: f64) -> Position {
    let (low, high) = if total < 0.0 {
        (-high, -low)
    } else {
        (low, high)
    };
    let half = total.abs() / 2.0;
    if low > half {
        Position::After
    } else if high < half {
        Position::Before
    } else {
        Position::Unclear
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_that_contains_half_the_change_is_unclear() {
        assert_eq!(side(0.06, 0.12, 0.1), Position::After);
        assert_eq!(side(-0.02, 0.04, 0.1), Position::Before);
        assert_eq!(side(0.02, 0.08, 0.1), Position::Unclear);
        // The same cases for an improvement.
        assert_eq!(side(-0.12, -0.06, -0.1), Position::After);
        assert_eq!(side(-0.04, 0.02, -0.1), Position::Before);
    }
}
