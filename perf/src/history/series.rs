//! Groups the results in a history file into one time series per scenario, figure and CPU model.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use perf::statistics::{median, real};

use super::changes::changes;
use crate::error::Error;
use crate::report::{Comparison, Kind};
use crate::repository::Revision;

/// The minimum number of results that establish a new level in a load scenario.
const LEVEL_MIN: usize = 3;

/// 99 % of normally distributed values lie within this many standard deviations of the mean.
const WITHIN_99: f64 = 2.576;

/// The cost of one scenario over time.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) scenario: String,
    pub(crate) figure: String,
    pub(crate) processor: String,
    pub(crate) points: Vec<Point>,
    pub(crate) changes: Vec<Change>,
}

#[derive(Clone, Debug)]
pub(crate) struct Point {
    pub(crate) revision: String,
    pub(crate) subject: String,
    pub(crate) cost: f64,
    /// The smallest detectable change in this result, as a log-ratio.
    visible: f64,
}

/// A lasting change in cost.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Change {
    /// The index of the first point after the change.
    pub(crate) at: usize,
    /// The median after the change divided by the median before it.
    pub(crate) ratio: f64,
}

/// Reads a history file, which has one JSON result per line.
pub(crate) fn read(file: &Path) -> Result<Vec<Series>, Error> {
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
    Ok(series(&comparisons))
}

fn series(comparisons: &[Comparison]) -> Vec<Series> {
    let mut all: BTreeMap<_, (Kind, Vec<Point>)> = BTreeMap::new();
    for comparison in comparisons {
        for scenario in &comparison.scenarios {
            let Some(cost) = &scenario.cost else { continue };
            // A result with too few pairs has no threshold, and would look like a change.
            let Some(visible) = cost.visible else {
                continue;
            };
            let processor = comparison.machine.processor.clone();
            let key = (
                scenario.name.clone(),
                cost.compared.figure.clone(),
                processor,
            );
            let (_, points) = all.entry(key).or_insert((scenario.kind, Vec::new()));
            let point = |revision: &Revision, cost_of| Point {
                revision: revision.short().to_owned(),
                subject: revision.subject.clone().unwrap_or_default(),
                cost: cost_of,
                visible: visible.ln(),
            };
            if points.is_empty() {
                points.push(point(&comparison.base, cost.compared.base));
            }
            points.push(point(&comparison.head, cost.compared.head));
        }
    }
    let mut series = Vec::new();
    for ((scenario, figure, processor), (kind, points)) in all {
        series.push(Series {
            scenario,
            figure,
            processor,
            changes: significant_changes(kind, &points),
            points,
        });
    }
    series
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
    let change = |((before, at), end): ((usize, usize), usize)| {
        let step = median(&costs[at..end])? - median(&costs[before..at])?;
        (step.abs() > visible).then(|| Change {
            at,
            ratio: step.exp(),
        })
    };
    levels.filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(costs: &[f64]) -> Vec<Point> {
        let point = |&cost| Point {
            revision: String::new(),
            subject: String::new(),
            cost,
            visible: 0.002,
        };
        costs.iter().map(point).collect()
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
