//! Groups the results in a history file into one time series per scenario, figure and CPU model.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

use perf::statistics::{median, real};
use time::UtcDateTime;

use super::changes::changes;
use crate::error::Error;
use crate::report::{Allowance, Comparison, Cost, Kind, Outcome, Report, Scenario, title};
use crate::repository::Revision;
use crate::verdict::Verdict;

/// The minimum number of results that establish a new level in a load scenario.
const LEVEL_MIN: usize = 3;

/// 99 % of normally distributed values lie within this many standard deviations of the mean.
const WITHIN_99: f64 = 2.576;

/// The contents of a history file.
#[derive(Debug)]
pub(crate) struct History {
    /// One sentence for each head that had wrong records, and therefore no figures.
    pub(crate) violations: Vec<String>,
    pub(crate) series: Vec<Series>,
}

/// One deciding figure of a scenario over time.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) scenario: String,
    pub(crate) figure: String,
    /// Whether the figure is the scenario's main one.
    pub(crate) is_cost: bool,
    pub(crate) processor: String,
    pub(crate) points: Vec<Point>,
    pub(crate) changes: Vec<Change>,
}

impl Series {
    pub(crate) fn name(&self) -> String {
        if self.is_cost {
            return self.scenario.clone();
        }
        format!("{}, {}", self.scenario, title(&self.figure))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Point {
    /// The time of the comparison.
    pub(crate) time: UtcDateTime,
    pub(crate) revision: String,
    pub(crate) subject: String,
    pub(crate) cost: f64,
    /// The smallest detectable change in this result, as a log-ratio.
    visible: f64,
    /// The revision and cost of the base that was measured beside it.
    pub(super) base: (String, f64),
    /// Tells the states of the working copy apart.
    tree: String,
    /// The result of the comparison with that base, with the change as a log-ratio.
    verdict: Verdict,
    own: f64,
}

/// A lasting change in cost.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Change {
    /// The index of the first point after the change.
    pub(crate) at: usize,
    /// The median after the change divided by the median before it.
    pub(crate) ratio: f64,
    pub(crate) origin: Origin,
}

/// The revisions that made a change.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Origin {
    /// The first point after the change, whose own comparison shows it too.
    Commit,
    /// The first revision lacks the change and the second has it, but no comparison shows it.
    Between(String, String),
}

/// Reads a history file, which has one JSON result per line.
pub(crate) fn read(file: &Path) -> Result<History, Error> {
    let text = fs::read_to_string(file).map_err(Error::file(file))?;
    let mut comparisons = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if !line.trim().is_empty() {
            let comparison = serde_json::from_str(line).map_err(|error| Error::Config {
                file: file.to_owned(),
                problem: format!("line {}: {error}", index + 1),
            })?;
            comparisons.push(comparison);
        }
    }
    Ok(History {
        violations: comparisons.iter().filter_map(violation).collect(),
        series: series(&comparisons),
    })
}

fn violation(comparison: &Comparison) -> Option<String> {
    let report = Report::new(comparison, Allowance::default());
    let head = comparison.head.short();
    (report.outcome == Outcome::Wrong).then(|| format!("{head}: {}", report.summary))
}

fn series(comparisons: &[Comparison]) -> Vec<Series> {
    let mut all: BTreeMap<_, (Kind, Vec<Point>)> = BTreeMap::new();
    for comparison in comparisons {
        let time = i64::try_from(comparison.time).ok();
        let time = time.and_then(|it| UtcDateTime::from_unix_timestamp(it).ok());
        for scenario in comparison
            .scenarios
            .iter()
            .filter(|it| it.unmeasured.is_none())
        {
            for cost in figures(scenario) {
                // A result with too few pairs has no threshold, and would look like a change.
                let Some(visible) = cost.visible else {
                    continue;
                };
                let (figure, processor) = (&cost.compared.figure, &comparison.machine.processor);
                let key = (
                    &scenario.name,
                    Reverse(is_cost(scenario, cost)),
                    figure,
                    processor,
                );
                let (_, points) = all.entry(key).or_insert((scenario.kind, Vec::new()));
                let base = (comparison.base.short().to_owned(), cost.compared.base);
                let verdict = verdict(scenario, cost);
                let point = |revision: &Revision, cost, verdict, own| Point {
                    time: time.unwrap_or(UtcDateTime::MAX),
                    revision: revision.short().to_owned(),
                    subject: revision.subject.clone().unwrap_or_default(),
                    cost,
                    visible: visible.ln(),
                    base: base.clone(),
                    tree: revision.tree.clone(),
                    verdict,
                    own,
                };
                if points.is_empty() {
                    points.push(point(
                        &comparison.base,
                        cost.compared.base,
                        Verdict::Same,
                        0.0,
                    ));
                }
                let own = cost.compared.ratio.ln();
                points.push(point(&comparison.head, cost.compared.head, verdict, own));
            }
        }
    }
    let mut series = Vec::new();
    for ((scenario, Reverse(is_cost), figure, processor), (kind, points)) in all {
        series.push(Series {
            scenario: scenario.clone(),
            figure: figure.clone(),
            is_cost,
            processor: processor.clone(),
            changes: significant_changes(kind, &points),
            points,
        });
    }
    series
}

/// Returns a scenario's cost, and then its other deciding figures.
fn figures(scenario: &Scenario) -> impl Iterator<Item = &Cost> {
    let others = scenario.decided.iter().map(|it| &it.cost);
    let others = others.filter(|it| !is_cost(scenario, it));
    scenario.cost.iter().chain(others)
}

fn is_cost(scenario: &Scenario, figure: &Cost) -> bool {
    let cost = scenario.cost.as_ref();
    cost.is_some_and(|it| it.compared.figure == figure.compared.figure)
}

/// Returns the verdict on one figure. Earlier releases have only that of the scenario.
fn verdict(scenario: &Scenario, figure: &Cost) -> Verdict {
    let mut all = scenario.decided.iter();
    let own = all.find(|it| it.cost.compared.figure == figure.compared.figure);
    own.map_or(scenario.verdict, |it| it.verdict)
}

/// Finds the changes that exceed the average detection threshold of the points.
fn significant_changes(kind: Kind, points: &[Point]) -> Vec<Change> {
    let costs: Vec<f64> = points.iter().map(|point| point.cost.ln()).collect();
    let visible: f64 = points.iter().map(|point| point.visible).sum();
    let visible = visible / real(points.len().max(1));
    let length = match kind {
        Kind::Load => LEVEL_MIN,
        Kind::Count => 1,
    };
    let starts = changes(&costs, visible / WITHIN_99, length);
    let ends = starts.iter().skip(1).copied().chain([costs.len()]);
    let befores = [0].into_iter().chain(starts.iter().copied());
    let levels = befores.zip(starts.iter().copied()).zip(ends);
    let mut found = Vec::new();
    for ((before, start), end) in levels {
        let medians = median(&costs[start..end]).zip(median(&costs[before..start]));
        let step = medians.map_or(0.0, |(after, before)| after - before);
        // Noise and the minimum length of a level can move its start past the commit that made it.
        let near = (start + 1).saturating_sub(length).max(before + 1)..end.min(start + length);
        let shown =
            near.filter(|&it| own_change(points, it, step).is_some_and(|it| it / step > 0.5));
        let at = shown.min_by_key(|it| it.abs_diff(start)).unwrap_or(start);
        if step.abs() > visible && !is_drift(&points[at - 1], &points[at], step) {
            found.extend(attribute(points, at, before..end, step, visible));
        }
    }
    found
}

/// Returns the change that a point's own comparison found. One that was inconclusive counts if it
/// has most of the `step`. None counts if any comparison of the same revisions found them the same.
fn own_change(points: &[Point], at: usize, step: f64) -> Option<f64> {
    let point = &points[at];
    let is_cleared = points.iter().any(|it| {
        it.verdict == Verdict::Same
            && (&it.revision, &it.tree, &it.base.0) == (&point.revision, &point.tree, &point.base.0)
    });
    let is_decided = matches!(point.verdict, Verdict::Worse | Verdict::Better);
    (!is_cleared && (is_decided || point.own / step > 0.5)).then_some(point.own)
}

/// Divides the `step` before the point `at` among its origins. A commit gets only what its own
/// comparison found. `levels` are the points on both sides of the step.
fn attribute(
    points: &[Point],
    at: usize,
    levels: Range<usize>,
    step: f64,
    visible: f64,
) -> Vec<Change> {
    let (previous, point) = (&points[at - 1], &points[at]);
    let change = |size: f64, origin| Change {
        at,
        ratio: size.exp(),
        origin,
    };
    let between = |size, first: &str, last: &str| {
        change(size, Origin::Between(first.to_owned(), last.to_owned()))
    };
    let base = &point.base.0;
    match own_change(points, at, step) {
        Some(own) if (step - own).abs() <= visible => vec![change(step, Origin::Commit)],
        // The rest of the step is the machine's, or belongs to the commits around this one.
        Some(own) if *base == previous.revision && own / step > 0.5 => {
            vec![change(own, Origin::Commit)]
        }
        _ if *base == previous.revision => {
            let (first, last) = (&points[levels.start], &points[levels.end - 1]);
            vec![between(step, &first.revision, &last.revision)]
        }
        // Both were compared with a third revision, and not with each other.
        _ if *base == previous.base.0 => vec![between(step, &previous.revision, &point.revision)],
        // The commits up to the base were not measured.
        Some(own) => vec![
            between(step - own, &previous.revision, base),
            change(own, Origin::Commit),
        ],
        None => vec![between(step, &previous.revision, base)],
    }
}

/// Returns whether a step was the machine's: the base of `next` had been measured before, and it
/// has taken most of the step itself.
fn is_drift(previous: &Point, next: &Point, step: f64) -> bool {
    let (base, cost) = &next.base;
    let earlier = if *base == previous.revision {
        previous.cost
    } else if *base == previous.base.0 {
        previous.base.1
    } else {
        return false;
    };
    (cost / earlier).ln() / step > 0.5
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(costs: &[f64]) -> Vec<Point> {
        let point = |&cost| Point {
            time: UtcDateTime::UNIX_EPOCH,
            revision: String::new(),
            subject: String::new(),
            cost,
            visible: 0.002,
            base: ("base".to_owned(), 100.0),
            tree: String::new(),
            verdict: Verdict::Inconclusive,
            own: (cost / 100.0).ln(),
        };
        costs.iter().map(point).collect()
    }

    /// Takes the base, its cost, the head and its cost of each comparison.
    fn origins(kind: Kind, comparisons: &[(char, f64, char, f64)]) -> Vec<String> {
        let point = |&(base, base_cost, head, cost): &(char, f64, char, f64)| {
            let own = (cost / base_cost).ln();
            Point {
                revision: head.to_string(),
                base: (base.to_string(), base_cost),
                verdict: match own {
                    0.02.. => Verdict::Worse,
                    ..-0.02 => Verdict::Better,
                    _ => Verdict::Same,
                },
                own,
                ..points(&[cost]).remove(0)
            }
        };
        let points: Vec<_> = comparisons.iter().map(point).collect();
        let describe = |it: Change| match it.origin {
            Origin::Commit => format!("{:.2} {}", it.ratio, points[it.at].revision),
            Origin::Between(first, last) => format!("{:.2} {first}..{last}", it.ratio),
        };
        significant_changes(kind, &points)
            .into_iter()
            .map(describe)
            .collect()
    }

    #[test]
    fn a_commit_gets_only_the_change_that_its_own_comparison_found() {
        for (base, base_cost, cost, wanted) in [
            ('c', 100.0, 200.0, &["2.00 e"][..]),
            ('d', 100.0, 200.0, &["2.00 e"]),
            ('d', 200.0, 200.0, &["2.00 c..d"]),
            ('d', 200.0, 220.0, &["2.00 c..d", "1.10 e"]),
            ('d', 200.0, 150.0, &["2.00 c..d", "0.75 e"]),
            ('c', 110.0, 220.0, &["2.00 e"]),
            ('c', 100.0, 101.0, &["1.01 b..f"]),
        ] {
            let all = [
                ('a', 100.0, 'b', 100.0),
                ('b', 100.0, 'c', 100.0),
                (base, base_cost, 'e', cost),
                ('e', cost, 'f', cost),
            ];
            assert_eq!(origins(Kind::Count, &all), wanted);
        }
    }

    #[test]
    fn a_branch_is_not_credited_with_lacking_the_regression_of_another() {
        let cost = |head| if head == 'c' { 130.0 } else { 100.0 };
        let all: Vec<_> = ('b'..'h').map(|it| ('a', 100.0, it, cost(it))).collect();
        assert_eq!(origins(Kind::Count, &all), ["1.30 c", "0.77 c..d"]);
    }

    #[test]
    fn a_level_that_is_still_too_short_starts_at_the_commit_that_made_it() {
        let mut all: Vec<_> = ('a'..'h')
            .zip('b'..)
            .map(|it| (it.0, 100.0, it.1, 100.0))
            .collect();
        all.extend([('h', 100.0, 'i', 130.0), ('i', 130.0, 'j', 130.0)]);
        assert_eq!(origins(Kind::Load, &all), ["1.30 i"]);
    }

    #[test]
    fn a_step_that_the_base_takes_too_is_no_change() {
        for (base, changes) in [(100.0, 1), (130.0, 0)] {
            for name in ["base", "parent"] {
                let mut points = points(&[100.0, 100.0, 100.0, 130.0, 130.0, 130.0]);
                points[2].revision = "parent".to_owned();
                points[3].base = (name.to_owned(), base);
                assert_eq!(significant_changes(Kind::Load, &points).len(), changes);
            }
        }
    }

    #[test]
    fn changes_have_an_index_and_a_ratio() {
        let points = points(&[100.0, 100.01, 100.0, 103.0, 103.0, 51.5]);
        let changes = significant_changes(Kind::Count, &points);
        let rounded = changes.iter().map(|it| (it.at, (it.ratio * 100.0).round()));
        let rounded: Vec<_> = rounded.collect();
        assert_eq!(rounded, [(3, 103.0), (5, 50.0)]);
    }
}
