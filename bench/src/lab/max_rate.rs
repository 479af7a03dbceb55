//! `max-rate` finds the highest rate of a workload that meets a latency target.

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::Serialize;

use super::publisher::Publisher;
use super::testbed::{Plan, Testbed};
use crate::args;
use crate::capacity;
use crate::error::Error;
use crate::interrupt;
use crate::latency::Distribution;
use crate::output::{Heading, RunResult};
use crate::verification::{self, Verification};
use crate::workload::{self, Acks, Rate, Workload};

/// The result of a search.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct MaxRate {
    #[serde(flatten)]
    heading: Heading,
    /// The target for p99 latency.
    p99_us_max: f64,
    /// The highest passing rate, or 0 if none passed.
    rate_per_second: u32,
    /// Whether the broker, rather than the generator, limited the rate.
    valid: bool,
    verification: Verification,
    /// All runs, in order.
    points: Vec<RunResult>,
}

/// Runs `max-rate`.
pub(crate) fn run(options: &args::MaxRate) -> Result<(), Error> {
    let workload = match &options.workload {
        Some(path) => workload::load(path)?,
        None => Workload {
            name: "single records".to_owned(),
            warm_up: 1,
            duration: NonZeroU32::MIN.saturating_add(2),
            ..Workload::default()
        },
    };
    let clusters = options.peer.clusters(&options.load);
    let mut publisher = Publisher::new(&options.outputs, clusters.len())?;
    let searched = Plan::for_clusters(&workload, &clusters)?
        .iter()
        .try_for_each(|plan| search(plan, options.p99.0, &mut publisher));
    publisher.finish(searched)
}

/// Searches on one cluster, and publishes the result even if the search fails on the way.
fn search(plan: &Plan, bound: Duration, publisher: &mut Publisher<'_>) -> Result<(), Error> {
    let workload = &plan.workload;
    let Rate::PerSecond(first) = workload.rate else {
        return Err(Error::Usage(
            "the search needs a numeric starting rate, not max",
        ));
    };
    if workload.acks == Acks::None && workload.subscriptions == 0 {
        return Err(Error::Usage(
            "with acks = 0, only a subscription has a latency to search by",
        ));
    }
    let testbed = Testbed::create(plan)?;
    let mut points: Vec<RunResult> = Vec::new();
    let mut highest = 0;
    let searched = capacity::search(first, |rate| {
        // Try each rate twice, because a short stall of the machine would fail any rate.
        for _ in 0..2 {
            let point = testbed.run(&workload.at_rate(rate), None, &mut |_| Ok(()))?;
            let held = passes(&point, bound);
            points.push(point);
            verification::check(testbed.verification().failure())?;
            interrupt::check()?;
            if held {
                highest = rate.get();
                return Ok(true);
            }
        }
        Ok(false)
    });
    if points.is_empty() {
        return searched.and(Err(Error::NothingMeasured));
    }
    let result = MaxRate {
        heading: testbed.heading("max-rate", workload),
        p99_us_max: bound.as_secs_f64() * 1e6,
        rate_per_second: highest,
        valid: is_broker_limited(&points, highest, bound),
        verification: testbed.verification(),
        points,
    };
    publisher.add(&result)?;
    searched.map(drop)
}

/// Returns the latency that decides. With acks=0, only consumers have one.
fn latency(point: &RunResult) -> Option<&Distribution> {
    match point.heading.workload.acks {
        Acks::None => point.end_to_end.as_ref(),
        Acks::Leader | Acks::All => point.latency.as_ref(),
    }
}

fn passes(point: &RunResult, bound: Duration) -> bool {
    let is_prompt = latency(point).is_some_and(|it| it.p99_us <= bound.as_secs_f64() * 1e6);
    point.findings().is_sustained() && is_prompt && point.requirements.iter().all(|it| it.met)
}

/// Returns whether the lowest failing rate still misses the target after subtracting the
/// generator's slip.
fn is_broker_limited(points: &[RunResult], highest: u32, bound: Duration) -> bool {
    let failed = points.iter().filter(|point| !passes(point, bound));
    let rate = |point: &RunResult| match point.heading.workload.rate {
        Rate::PerSecond(rate) => rate.get(),
        Rate::Max => u32::MAX,
    };
    let lowest = limiting_rate(failed.clone().map(rate), highest);
    let mut lowest = failed
        .filter(|point| Some(rate(point)) == lowest)
        .peekable();
    lowest.peek().is_none()
        || lowest.any(|point| {
            let latency_us = latency(point).map_or(0.0, |it| it.p99_us);
            let slip_us = point.slip.map_or(0.0, |slip| slip.p99_us);
            // A rate that failed within the bound missed a requirement, built a queue, or had
            // records that never arrived.
            let bound_us = bound.as_secs_f64() * 1e6;
            latency_us <= bound_us || latency_us - slip_us > bound_us
        })
}

/// A rate up to `highest` has held at its second attempt, so it did not end the search.
fn limiting_rate(failed: impl Iterator<Item = u32>, highest: u32) -> Option<u32> {
    failed.filter(|&it| it > highest).min()
}

impl fmt::Display for MaxRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = Duration::from_secs_f64(self.p99_us_max / 1e6);
        for it in &self.points {
            let verdict = if passes(it, bound) { "held" } else { "failed" };
            let rate = it.heading.workload.rate.to_string();
            write!(f, "{rate:>9}/s {verdict:6}  ")?;
            if let Some(latency) = latency(it) {
                write!(f, "{latency}")?;
            }
            writeln!(f, "{}", it.findings().suffix())?;
        }
        write!(
            f,
            "{}: {} records/s with a p99 latency of at most {bound:?}\n  checked    {}\n{}",
            self.heading.name(),
            self.rate_per_second,
            self.verification,
            self.heading
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_that_held_at_the_second_attempt_is_not_the_limit() {
        assert_eq!(
            limiting_rate([100, 800, 400, 440].into_iter(), 400),
            Some(440)
        );
    }
}
