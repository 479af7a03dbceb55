//! `sweep` measures the latency of a workload at several rates.

use std::fmt;
use std::num::NonZeroU32;

use serde::Serialize;

use super::files;
use super::stage::{self, Stage};
use crate::args;
use crate::error::Error;
use crate::output::{Heading, RunResult};
use crate::workload::{Rate, Workload};

/// The maximum number of rates to try if `--rates` is not set.
const STEPS_MAX: usize = 16;

/// The broker is keeping up if it acknowledges at least this fraction of the requested rate.
const KEPT_UP: f64 = 0.95;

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
    let workload = stage::workload(&options.workload, &options.load)?;
    let first = match workload.rate {
        Rate::PerSecond(rate) => rate,
        Rate::Max => return Err(Error::Usage("a sweep begins at a rate, not at max")),
    };
    let stage = Stage::set(&options.load, &workload)?;
    let points = if options.rates.is_empty() {
        search(&stage, &workload, first)?
    } else {
        let mut points = Vec::new();
        for &rate in &options.rates {
            points.push(at(&stage, &workload, rate)?);
        }
        points
    };
    stage.clear()?;
    let sweep = Sweep {
        heading: Heading::new("sweep", options.load.label.as_ref(), workload),
        points,
    };
    files::write(&options.outputs, &sweep, &[])?;
    sweep.points.iter().try_for_each(stage::check)
}

/// Doubles the rate until the broker falls behind.
fn search(
    stage: &Stage<'_>,
    workload: &Workload,
    mut rate: NonZeroU32,
) -> Result<Vec<RunResult>, Error> {
    let mut points = Vec::new();
    for _ in 0..STEPS_MAX {
        let point = at(stage, workload, rate)?;
        if !point.valid && !points.is_empty() {
            eprintln!(
                "riverrun-bench: the sweep ends before {rate}/s: the generator was late there"
            );
            break;
        }
        let keeps_up = point.moved.records_per_second >= KEPT_UP * f64::from(rate.get());
        points.push(point);
        if !keeps_up {
            break;
        }
        rate = rate.saturating_mul(NonZeroU32::MIN.saturating_add(1));
    }
    Ok(points)
}

fn at(stage: &Stage<'_>, workload: &Workload, rate: NonZeroU32) -> Result<RunResult, Error> {
    let workload = Workload {
        rate: Rate::PerSecond(rate),
        ..workload.clone()
    };
    stage.run(&workload, None, &mut |_| Ok(()))
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.heading.workload.name)?;
        for it in &self.points {
            let rate = it.heading.workload.rate.to_string();
            write!(f, "\n{rate:>9}/s  ")?;
            match &it.latency {
                Some(latency) => write!(f, "{latency}")?,
                None => write!(f, "{:.0} records/s", it.moved.records_per_second)?,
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
