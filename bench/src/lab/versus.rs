//! `versus` runs the same workload alternately on two running clusters.
//!
//! A machine's speed drifts, so only adjacent runs are compared. The order A B B A makes the drift
//! affect both sides equally.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::run::{check_outputs, write_result};
use super::testbed::{self, Plan, Testbed};
use crate::args;
use crate::description::Description;
use crate::error::Error;
use crate::identity::Software;
use crate::output::{Heading, RunResult};
use crate::statistics::{Ratio, Spread};
use crate::verification::{self, Verification};
use crate::workload;

/// The result of a comparison.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Versus {
    #[serde(flatten)]
    heading: Heading,
    /// The figures that both sides reported, by name.
    ratios: BTreeMap<&'static str, Comparison>,
    verification: Verification,
    a: Side,
    b: Side,
}

/// One cluster and its runs.
#[derive(Clone, Debug, Serialize)]
struct Side {
    name: String,
    address: String,
    cluster: Option<Software>,
    topic: Option<Description>,
    /// Includes the run that warmed the cluster up.
    verification: Verification,
    runs: Vec<RunResult>,
}

/// One figure, compared between the two sides.
#[derive(Clone, Copy, Debug, Serialize)]
struct Comparison {
    a: Spread,
    b: Spread,
    /// The ratio `a / b`.
    ratio: Ratio,
}

/// A figure's name, and a function that extracts it from a result.
type Figure = (&'static str, fn(&RunResult) -> Option<f64>);

const FIGURES: [Figure; 7] = [
    ("records_per_second", |it| {
        Some(it.throughput.records_per_second)
    }),
    ("latency_p50_us", |it| Some(it.latency.as_ref()?.p50_us)),
    ("latency_p99_us", |it| Some(it.latency.as_ref()?.p99_us)),
    ("end_to_end_p50_us", |it| {
        Some(it.end_to_end.as_ref()?.p50_us)
    }),
    ("end_to_end_p99_us", |it| {
        Some(it.end_to_end.as_ref()?.p99_us)
    }),
    ("cpu_s_per_gib", |it| {
        it.usage.broker.as_ref()?.cpu_s_per_gib
    }),
    ("cpu_us_per_request", |it| {
        it.usage.broker.as_ref()?.cpu_us_per_request
    }),
];

/// Runs `versus`. If the generator was late in any run, this writes the result and then fails with
/// [`Error::Slipped`].
pub(crate) fn run(options: &args::Versus) -> Result<(), Error> {
    let workload = workload::load(&options.workload)?;
    check_outputs(&options.outputs)?;
    let plans = Plan::for_clusters(&workload, &options.peer.clusters(&options.load))?;
    let [own, peer] = &plans[..] else {
        return Err(Error::Usage("--peer is missing"));
    };
    let mut runs = [Vec::new(), Vec::new()];
    let mut checks = [Verification::default(), Verification::default()];
    let alternated = alternate([own, peer], options.pairs.get(), &mut runs, &mut checks);
    let total = Verification::sum(&checks);
    let [a_checks, b_checks] = checks;
    let [a, b] = runs;
    if a.is_empty() {
        return verification::check(total.failure()).and(alternated);
    }
    let ratios = ratios(&a, &b);
    // The first run knows the topic's real shape.
    let mut effective = a[0].heading.workload.clone();
    effective.rate = own.workload.rate;
    let notes = b.iter().take(1).flat_map(|it| it.heading.notes.clone());
    let notes: Vec<_> = notes.filter(|it| !effective.notes.contains(it)).collect();
    effective.notes.extend(notes);
    let side = |plan: &Plan, runs: Vec<RunResult>, verification| Side {
        name: plan.options.label.clone().unwrap_or_default(),
        address: plan.broker().to_owned(),
        cluster: runs
            .first()
            .and_then(|it| it.heading.origin.cluster.clone()),
        topic: runs.first().and_then(|it| it.heading.topic.clone()),
        verification,
        runs,
    };
    let versus = Versus {
        heading: Heading::new("versus", None, effective, None),
        ratios,
        verification: total,
        a: side(own, a, a_checks),
        b: side(peer, b, b_checks),
    };
    let all = versus.a.runs.iter().chain(&versus.b.runs);
    let sides = [&versus.a, &versus.b].map(|it| (it.name.as_str(), &it.verification));
    let failure = verification::named_failures(sides);
    write_result(&options.outputs, &versus, failure, all.clone())?;
    alternated?;
    testbed::check(all)
}

/// Adds the runs of `pairs` pairs, each with new topics. A run that a signal cut short is left out.
fn alternate(
    sides: [&Plan; 2],
    pairs: usize,
    runs: &mut [Vec<RunResult>; 2],
    checks: &mut [Verification; 2],
) -> Result<(), Error> {
    let mut run_once = |side: usize| {
        let plan = sides[side];
        let result = Testbed::create(plan)?.measure(&plan.workload, &mut |_| Ok(()))?;
        checks[side].add(&result.verification);
        crate::interrupt::check().map(|()| result)
    };
    // Warm up both sides with a run that is discarded.
    for side in 0..2 {
        run_once(side)?;
    }
    for pair in 0..pairs {
        for side in [pair % 2, 1 - pair % 2] {
            runs[side].push(run_once(side)?);
        }
    }
    Ok(())
}

/// Compares the pairs of runs in which the generator was on time.
fn ratios(a: &[RunResult], b: &[RunResult]) -> BTreeMap<&'static str, Comparison> {
    let pairs: Vec<_> = a
        .iter()
        .zip(b)
        .filter(|(a, b)| a.valid && b.valid)
        .collect();
    let comparison = |(name, figure): &Figure| {
        let both = pairs.iter().map(|(a, b)| figure(a).zip(figure(b)));
        let both: Vec<(f64, f64)> = both.collect::<Option<_>>()?;
        let (a, b): (Vec<f64>, Vec<f64>) = both.iter().copied().unzip();
        let comparison = Comparison {
            a: Spread::of(&a)?,
            b: Spread::of(&b)?,
            ratio: Ratio::of(&both)?,
        };
        Some((*name, comparison))
    };
    FIGURES.iter().filter_map(comparison).collect()
}

impl fmt::Display for Versus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let workload = &self.heading.workload;
        writeln!(f, "{}: {workload}", workload.name)?;
        let runs = self.a.runs.len() + self.b.runs.len();
        let all = self.a.runs.iter().chain(&self.b.runs);
        let late = all.filter(|it| !it.valid).count();
        write!(f, "a {}, b {}", self.a.name, self.b.name)?;
        if late > 0 {
            write!(
                f,
                "; {late} of {runs} runs are invalid: the generator was late"
            )?;
        }
        for (name, it) in &self.ratios {
            write!(
                f,
                "\n  {name:19} a {:<10.1} b {:<10.1} a/b {}",
                it.a.median, it.b.median, it.ratio
            )?;
        }
        for (name, side) in [("a", &self.a), ("b", &self.b)] {
            if let Some((cluster, topic)) = side.cluster.as_ref().zip(side.topic.as_ref()) {
                write!(f, "\n  cluster {name}  {cluster}; {topic}")?;
            }
        }
        write!(f, "\n  checked    {}\n{}", self.verification, self.heading)
    }
}
