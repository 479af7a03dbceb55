//! `sweep` measures the latency of a workload at several rates.

use std::fmt;
use std::num::NonZeroU32;

use serde::Serialize;

use super::publisher::Publisher;
use super::testbed::{Plan, Testbed};
use crate::args;
use crate::error::Error;
use crate::latency::Micros;
use crate::output::{Heading, RunResult};
use crate::verification::Verification;
use crate::workload::{self, Rate, Workload};

/// The maximum number of rates to try if `--rates` is not set.
const STEPS_MAX: usize = 16;

/// The result of a sweep, with one run per rate.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Sweep {
    #[serde(flatten)]
    heading: Heading,
    verification: Verification,
    discarded_runs: u64,
    /// Unset if the rate was doubled until the broker fell behind.
    fixed_rates: bool,
    points: Vec<RunResult>,
}

/// Runs `sweep`.
pub(crate) fn run(options: &args::Sweep) -> Result<(), Error> {
    let workload = workload::load(&options.workload)?;
    let clusters = options.peer.clusters(&options.load);
    let mut publisher = Publisher::new(&options.outputs, clusters.len())?;
    let plans = Plan::for_clusters(&workload, &clusters)?;
    let rates: Vec<_> = match plans[0].workload.rate {
        _ if !options.rates.is_empty() => options.rates.clone(),
        Rate::PerSecond(first) => {
            let double = |it: &NonZeroU32| it.checked_add(it.get());
            std::iter::successors(Some(first), double)
                .take(STEPS_MAX)
                .collect()
        }
        Rate::Max => {
            return Err(Error::Usage(
                "a sweep needs a numeric starting rate, not max",
            ));
        }
    };
    let swept = plans.iter().try_for_each(|plan| {
        let testbed = Testbed::create(plan)?;
        let mut points = Vec::new();
        let swept = sweep(
            &testbed,
            &plan.workload,
            &rates,
            options.rates.is_empty(),
            &mut points,
        );
        if !points.is_empty() {
            let mut heading = testbed.heading("sweep", &plan.workload);
            heading.adopt_notes(&points);
            let sweep = Sweep {
                heading,
                verification: testbed.verification(),
                discarded_runs: *swept.as_ref().unwrap_or(&0),
                fixed_rates: !options.rates.is_empty(),
                points,
            };
            publisher.add(&sweep)?;
        }
        swept.map(drop)
    });
    publisher.finish(swept)
}

/// Adds a point for each rate. With `until_behind`, stops when the broker or the generator falls
/// behind. Returns the number of discarded runs.
fn sweep(
    testbed: &Testbed<'_>,
    workload: &Workload,
    rates: &[NonZeroU32],
    until_behind: bool,
    points: &mut Vec<RunResult>,
) -> Result<u64, Error> {
    for &rate in rates {
        let point = testbed.run(&workload.at_rate(rate), None, &mut |_| Ok(()))?;
        let findings = point.findings();
        // A broker that collapses can make the generator late, which must not hide the collapse.
        if until_behind && !point.valid && findings.is_sustained() && !points.is_empty() {
            perf::log!("riverrun-bench: stopping the sweep: the generator was late at {rate}/s");
            return Ok(1);
        }
        points.push(point);
        if until_behind && !findings.keeps_up() {
            break;
        }
    }
    Ok(0)
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.heading.name())?;
        for it in &self.points {
            let rate = it.heading.workload.rate.to_string();
            write!(f, "\n{rate:>9}/s  ")?;
            match &it.latency {
                Some(latency) => write!(f, "{latency}")?,
                None => write!(f, "{:.0} records/s", it.throughput.records_per_second)?,
            }
            if let Some(latency) = it.end_to_end.as_ref().filter(|it| it.count >= 100) {
                write!(f, "; end to end p99 {}", Micros(latency.p99_us))?;
            }
            if !it.valid {
                write!(f, "; INVALID")?;
            }
            f.write_str(&it.findings().suffix())?;
        }
        write!(f, "\n  checked    {}\n{}", self.verification, self.heading)
    }
}
