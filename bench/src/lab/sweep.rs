//! `sweep` measures the latency of a workload at several rates.

use std::fmt;
use std::num::NonZeroU32;

use serde::Serialize;

use super::run::write_result;
use super::testbed::{self, Testbed};
use crate::args;
use crate::error::Error;
use crate::output::{Heading, RunResult};
use crate::workload::{Rate, Workload};

/// The maximum number of rates to try if `--rates` is not set.
const STEPS_MAX: usize = 16;

/// The broker is keeping up if it acknowledges at least this fraction of the requested rate.
const THROUGHPUT_FRACTION_MIN: f64 = 0.95;

/// The result of a sweep, with one run per rate.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Sweep {
    #[serde(flatten)]
    heading: Heading,
    points: Vec<RunResult>,
}

/// Runs `sweep`. If the generator was late at a requested rate, this writes the result and then
/// fails with [`Error::Slipped`].
pub(crate) fn run(options: &args::Sweep) -> Result<(), Error> {
    let workload = testbed::workload(&options.workload, &options.load)?;
    let first = match workload.rate {
        Rate::PerSecond(rate) => rate,
        Rate::Max => {
            return Err(Error::Usage(
                "a sweep needs a numeric starting rate, not max",
            ));
        }
    };
    let testbed = Testbed::create(&options.load, &workload)?;
    let points = if options.rates.is_empty() {
        search(&testbed, &workload, first)?
    } else {
        let mut points = Vec::new();
        for &rate in &options.rates {
            points.push(run_at_rate(&testbed, &workload, rate)?);
        }
        points
    };
    testbed.clean_up()?;
    let sweep = Sweep {
        heading: Heading::new("sweep", options.load.label.as_ref(), workload),
        points,
    };
    write_result(&options.outputs, &sweep, &[])?;
    sweep.points.iter().try_for_each(testbed::check)
}

/// Doubles the rate until the broker falls behind.
fn search(
    testbed: &Testbed<'_>,
    workload: &Workload,
    mut rate: NonZeroU32,
) -> Result<Vec<RunResult>, Error> {
    let mut points = Vec::new();
    for _ in 0..STEPS_MAX {
        let point = run_at_rate(testbed, workload, rate)?;
        if !point.valid && !points.is_empty() {
            eprintln!("riverrun-bench: stopping the sweep: the generator was late at {rate}/s");
            break;
        }
        let keeps_up =
            point.throughput.records_per_second >= THROUGHPUT_FRACTION_MIN * f64::from(rate.get());
        points.push(point);
        if !keeps_up {
            break;
        }
        rate = rate.saturating_mul(NonZeroU32::MIN.saturating_add(1));
    }
    Ok(points)
}

fn run_at_rate(
    testbed: &Testbed<'_>,
    workload: &Workload,
    rate: NonZeroU32,
) -> Result<RunResult, Error> {
    let workload = Workload {
        rate: Rate::PerSecond(rate),
        ..workload.clone()
    };
    testbed.run(&workload, None, &mut |_| Ok(()))
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.heading.workload.name)?;
        for it in &self.points {
            let rate = it.heading.workload.rate.to_string();
            write!(f, "\n{rate:>9}/s  ")?;
            match &it.latency {
                Some(latency) => write!(f, "{latency}")?,
                None => write!(f, "{:.0} records/s", it.throughput.records_per_second)?,
            }
            if it.unanswered_records > 0 {
                write!(f, "; overload")?;
            }
            if !it.valid {
                write!(f, "; the generator was late: INVALID")?;
            }
        }
        Ok(())
    }
}
