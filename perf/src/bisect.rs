//! Finds the commit that changed the cost of a scenario.
//!
//! Git picks the midpoint, which is then compared with the good revision. A commit counts as bad if
//! it shows more than half of the total change.

use crate::error::Error;
use crate::judge::{Judge, Revisions};
use crate::report::{Comparison, Ruling};
use crate::repository::Revision;

/// The maximum number of retries for an unclear commit. Each retry doubles the number of pairs.
const DOUBLED_MAX: u32 = 2;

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
enum Place {
    Before,
    Behind,
    Unclear,
}

/// Bisects the range from `good` to `bad`.
///
/// Fails with [`Error::Usage`] if the two revisions do not differ measurably.
pub(crate) fn bisect(judge: &mut Judge<'_>, good: &str, bad: &str) -> Result<Found, Error> {
    let first = judge.revision(good)?;
    let mut last = judge.revision(bad)?;
    let (Some(good), Some(_)) = (&first.commit, &last.commit) else {
        return Err(Error::Usage("only commits can be searched".to_owned()));
    };
    let revisions = Revisions {
        base: &first,
        head: &last,
    };
    let mut comparison = judge.compare(revisions, 1)?;
    let whole = change(&comparison)?;
    let mut good = vec![good.clone()];
    let mut skipped: Vec<Revision> = Vec::new();
    loop {
        let bad = last.commit.clone().unwrap_or_default();
        let mut halves = judge.repository().halves(&bad, &good)?;
        halves.retain(|it| *it != bad);
        // Ancestors of a good commit are no longer candidates.
        skipped.retain(|it| it.commit.as_ref().is_some_and(|it| halves.contains(it)));
        let is_new = |it: &String| {
            !skipped
                .iter()
                .any(|known| known.commit.as_ref() == Some(it))
        };
        let Some(middle) = halves.into_iter().find(is_new) else {
            return Ok(Found {
                comparison,
                skipped,
            });
        };
        let middle = judge.revision(&middle)?;
        eprintln!("looking at {}", middle.short());
        match place(judge, &first, &middle, whole)? {
            (Place::Before, _) => good.extend(middle.commit),
            (Place::Behind, Some(measured)) => {
                comparison = measured;
                last = middle;
            }
            _ => skipped.push(middle),
        }
    }
}

/// Returns the change of the comparison's single scenario as a log-ratio.
fn change(comparison: &Comparison) -> Result<f64, Error> {
    let [scenario] = comparison.scenarios.as_slice() else {
        return Err(Error::Usage("a search needs one scenario".to_owned()));
    };
    match (scenario.verdict, &scenario.cost) {
        (Ruling::Worse | Ruling::Better, Some(cost)) => Ok(cost.told.ratio.ln()),
        (verdict, _) => Err(Error::Usage(format!(
            "there is nothing to search for: {} is {}",
            scenario.name,
            verdict.word()
        ))),
    }
}

fn place(
    judge: &mut Judge<'_>,
    first: &Revision,
    middle: &Revision,
    whole: f64,
) -> Result<(Place, Option<Comparison>), Error> {
    let revisions = Revisions {
        base: first,
        head: middle,
    };
    for doubled in 0..=DOUBLED_MAX {
        let comparison = match judge.compare(revisions, 1 << doubled) {
            Ok(comparison) => comparison,
            Err(Error::Head { .. }) => return Ok((Place::Unclear, None)),
            Err(error) => return Err(error),
        };
        let costs = comparison.scenarios.iter().find_map(|it| it.cost.as_ref());
        let place = costs.map_or(Place::Unclear, |cost| {
            side(cost.told.low.ln(), cost.told.high.ln(), whole)
        });
        if place != Place::Unclear {
            return Ok((place, Some(comparison)));
        }
    }
    Ok((Place::Unclear, None))
}

/// Classifies an interval by comparing it with half of the total change.
fn side(low: f64, high: f64, whole: f64) -> Place {
    let (low, high) = if whole < 0.0 {
        (-high, -low)
    } else {
        (low, high)
    };
    let half = whole.abs() / 2.0;
    if low > half {
        Place::Behind
    } else if high < half {
        Place::Before
    } else {
        Place::Unclear
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_decides_only_beside_half_of_the_change() {
        assert_eq!(side(0.06, 0.12, 0.1), Place::Behind);
        assert_eq!(side(-0.02, 0.04, 0.1), Place::Before);
        assert_eq!(side(0.02, 0.08, 0.1), Place::Unclear);
        // The same cases for an improvement.
        assert_eq!(side(-0.12, -0.06, -0.1), Place::Behind);
        assert_eq!(side(-0.04, 0.02, -0.1), Place::Before);
    }
}
