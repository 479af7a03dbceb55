//! `capacity` finds the highest rate of single records that meets a latency target.
//!
//! It runs open loops on one topic, doubles the rate until one fails, and then bisects on a
//! logarithmic scale. A failed rate is retried once, because a short stall of the machine would
//! fail any rate.

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::Serialize;

use crate::args;
use crate::description::Description;
use crate::error::Error;
use crate::findings::Findings;
use crate::incidents::{INCIDENTS, Incidents};
use crate::latency::Percentiles;
use crate::measured::Measured;
use crate::observed::Observed;
use crate::pacer::Slip;
use crate::presets::Load;
use crate::report::Header;
use crate::run::with_topic;
use crate::topic::Topic;
use crate::verification::Verification;

/// The warm-up time at each rate.
const WARM_UP: Duration = Duration::from_millis(500);

/// The search ends when the lowest failing rate is within this factor of the highest passing rate.
const PRECISION: f64 = 1.1;

/// The search stops at this rate, which is beyond any broker and generator on one machine.
const RATE_MAX: u32 = 4_000_000;

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
    topic: Description,
    /// The highest passing rate, or 0 if none passed.
    rate_per_second: u32,
    /// All attempts, in order.
    attempts: Vec<Attempt>,
    verification: Verification,
}

#[derive(Debug, Serialize)]
struct Attempt {
    rate_per_second: u32,
    held: bool,
    latency: Percentiles,
    slip: Slip,
    incidents: Incidents,
    #[serde(flatten)]
    observed: Observed,
    verification: Verification,
}

pub(crate) fn run(options: &args::Capacity) -> Result<(), Error> {
    let report = with_topic(&options.target, &options.topic, "capacity", |topic| {
        measure(options, topic)
    })?;
    options.target.print(&report)
}

fn measure(options: &args::Capacity, topic: &Topic) -> Result<Report, Error> {
    let mut attempts = Vec::new();
    let highest = search(options.pace.rate, |rate| {
        for _ in 0..2 {
            let attempt = attempt(options, topic, rate)?;
            let held = attempt.held;
            attempts.push(attempt);
            if held {
                return Ok(true);
            }
        }
        Ok(false)
    })?;
    Ok(Report {
        header: options.target.header("capacity", options)?,
        topic: Description::fetch(&options.target.broker, topic, options.acks)?,
        rate_per_second: highest.map_or(0, NonZeroU32::get),
        verification: Verification::sum(attempts.iter().map(|it| &it.verification)),
        attempts,
    })
}

fn attempt(options: &args::Capacity, topic: &Topic, rate: NonZeroU32) -> Result<Attempt, Error> {
    let pace = args::Pace {
        rate,
        ..options.pace
    };
    let duration = Duration::from_secs(options.seconds.into());
    let round =
        Load::open(&pace, options.acks, false)?.run(&options.target, topic, WARM_UP, duration)?;
    let latency = round.acked.latencies.percentiles();
    if latency.count == 0 {
        return Err(Error::NothingMeasured);
    }
    let mut attempt = Attempt {
        rate_per_second: rate.get(),
        held: latency.p99_us <= options.p99_ms * 1000.0,
        latency,
        slip: round.slips.slip(),
        verification: round.verification,
        incidents: INCIDENTS.take(),
        observed: round.observed,
    };
    attempt.held &= Findings::of(&Measured::from_result(&attempt)).is_sustained();
    Ok(attempt)
}

/// Returns the highest passing rate, to within [`PRECISION`]. Returns `None` if every rate fails,
/// down to a thousandth of `first`.
pub(crate) fn search(
    first: NonZeroU32,
    mut passes: impl FnMut(NonZeroU32) -> Result<bool, Error>,
) -> Result<Option<NonZeroU32>, Error> {
    let lowest = first.get() / 1000;
    let (mut held, mut failed) = (None, None);
    let mut rate = first;
    loop {
        if passes(rate)? {
            held = Some(rate);
        } else {
            failed = Some(rate);
        }
        rate = match (held, failed) {
            (Some(held), None) if held.get() >= RATE_MAX => return Ok(Some(held)),
            (Some(held), None) => held.saturating_mul(NonZeroU32::MIN.saturating_add(1)),
            (None, Some(failed)) => match NonZeroU32::new(failed.get() / 2) {
                Some(half) if half.get() > lowest => half,
                _ => return Ok(None),
            },
            (Some(held), Some(failed)) => match between(held, failed) {
                Some(rate) => rate,
                None => return Ok(Some(held)),
            },
            (None, None) => unreachable!("every attempt passes or fails"),
        };
    }
}

/// Returns the geometric mean of the two rates, or `None` if they are close enough.
fn between(held: NonZeroU32, failed: NonZeroU32) -> Option<NonZeroU32> {
    let (low, high) = (f64::from(held.get()), f64::from(failed.get()));
    if high / low <= PRECISION {
        return None;
    }
    let mean = u64::from(held.get()) * u64::from(failed.get());
    let mean = u32::try_from(mean.isqrt()).ok().and_then(NonZeroU32::new)?;
    (held < mean && mean < failed).then_some(mean)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for it in &self.attempts {
            let verdict = if it.held { "held" } else { "failed" };
            writeln!(f, "{:>9}/s {verdict:6}  {}", it.rate_per_second, it.latency)?;
            if !it.slip.valid {
                writeln!(f, "               the generator was late: {}", it.slip)?;
            }
        }
        write!(f, "capacity: {} requests/s", self.rate_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(first: u32, limit: u32) -> (Option<u32>, usize) {
        let mut tried = 0;
        let first = NonZeroU32::new(first).unwrap();
        let rate = search(first, |rate| {
            tried += 1;
            Ok(rate.get() <= limit)
        });
        (rate.unwrap().map(NonZeroU32::get), tried)
    }

    #[test]
    fn the_search_converges_from_above_and_below() {
        for limit in [3, 900, 1_000, 1_001, 8_500, 59_500, 1_000_000] {
            for first in [1_000, 64_000] {
                let (rate, tried) = found(first, limit);
                let Some(rate) = rate else {
                    assert!(limit <= first / 500, "{first} {limit}");
                    continue;
                };
                assert!(rate <= limit, "{first} {limit}: {rate}");
                let below = f64::from(limit) / f64::from(rate);
                assert!(
                    below <= PRECISION || limit - rate <= 1,
                    "{first} {limit}: {rate}"
                );
                assert!(tried <= 18, "{tried}");
            }
        }
    }

    #[test]
    fn the_search_ends_if_all_rates_pass_or_all_fail() {
        assert_eq!(found(1_000, 0).0, None);
        assert!(found(1_000, u32::MAX).0.unwrap() >= RATE_MAX);
    }
}
