//! `versus` runs the same workload alternately on two running clusters.
//!
//! A machine's speed drifts, so only adjacent runs are compared. The order A B B A makes the drift
//! affect both sides equally.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::Value;

use super::publisher::Publisher;
use super::testbed::{self, Plan, Testbed};
use crate::args;
use crate::description::Description;
use crate::error::Error;
use crate::identity::Software;
use crate::output::{FIGURES, Heading, RunResult};
use crate::statistics::{Ratio, Spread};
use crate::verification::{self, Verification};
use crate::workload;

/// The result of a comparison.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Versus {
    #[serde(flatten)]
    heading: Heading,
    /// The figures that both sides reported, by name, over the pairs of valid runs.
    ratios: Ratios,
    /// The same over all pairs. Present if the invalid runs leave too few pairs.
    #[serde(skip_serializing_if = "Option::is_none")]
    doubtful_ratios: Option<Ratios>,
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

type Ratios = BTreeMap<&'static str, Comparison>;

/// Runs `versus`. If the generator was late in any run, this writes the result and then fails with
/// [`Error::Slipped`].
pub(crate) fn run(options: &args::Versus) -> Result<(), Error> {
    let workload = workload::load(&options.workload)?;
    let mut publisher = Publisher::new(&options.outputs, 1)?;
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
    let pairs = a
        .iter()
        .zip(&b)
        .map(|(a, b)| Ok([serde_json::to_value(a)?, serde_json::to_value(b)?]));
    let mut pairs = pairs.collect::<Result<Vec<_>, Error>>()?;
    let of_all = ratios(&pairs);
    let needed = pairs.len().min(Ratio::pairs_min());
    pairs.retain(|pair| pair.iter().all(|it| it["valid"] == true));
    // The first run knows the topic's real shape.
    let mut effective = a[0].heading.workload.clone();
    effective.rate = own.workload.rate;
    let mut heading = Heading::new("versus", None, effective, None);
    heading.adopt_notes(&a);
    heading.adopt_notes(&b);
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
        heading,
        ratios: ratios(&pairs),
        doubtful_ratios: (pairs.len() < needed).then_some(of_all),
        verification: total,
        a: side(own, a, a_checks),
        b: side(peer, b, b_checks),
    };
    let all = versus.a.runs.iter().chain(&versus.b.runs);
    let sides = [&versus.a, &versus.b].map(|it| (it.name.as_str(), &it.verification));
    let failure = verification::named_failures(sides);
    publisher.add(&versus, failure)?;
    publisher.finish()?;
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

fn ratios(pairs: &[[Value; 2]]) -> Ratios {
    let comparisons = FIGURES.iter().filter_map(|figure| {
        let both = pairs.iter().map(|[a, b]| figure.of(a).zip(figure.of(b)));
        let both: Vec<(f64, f64)> = both.collect::<Option<_>>()?;
        let (a, b): (Vec<f64>, Vec<f64>) = both.iter().copied().unzip();
        let comparison = Comparison {
            a: Spread::of(&a)?,
            b: Spread::of(&b)?,
            ratio: Ratio::of(&both)?,
        };
        Some((figure.key, comparison))
    });
    comparisons.collect()
}

impl fmt::Display for Versus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let workload = &self.heading.workload;
        write!(f, "{}: {workload}", workload.name)?;
        let [a, b] = [&self.a.name, &self.b.name];
        let width = a.chars().count().max(b.chars().count()).max(18);
        write!(
            f,
            "\n  {:31} {a:width$} {b:width$} ratio, with its 95 % interval",
            ""
        )?;
        let ratios = self.doubtful_ratios.as_ref().unwrap_or(&self.ratios);
        let doubt = self.doubtful_ratios.as_ref().map_or("", |_| " (doubtful)");
        for figure in &FIGURES {
            if let Some(it) = ratios.get(figure.key) {
                let [a, b] = [it.a.median, it.b.median].map(|value| figure.format(value));
                write!(
                    f,
                    "\n  {:31} {a:width$} {b:width$} {}{doubt}",
                    figure.label, it.ratio
                )?;
            }
        }
        let all = self.a.runs.iter().chain(&self.b.runs);
        let late = all.clone().filter(|it| !it.valid).count();
        if late > 0 {
            write!(f, "\n  invalid    {late} of {} runs", all.count())?;
        }
        for side in [&self.a, &self.b] {
            if let Some((cluster, topic)) = side.cluster.as_ref().zip(side.topic.as_ref()) {
                write!(f, "\n  cluster    {}: {cluster}; {topic}", side.name)?;
            }
        }
        write!(f, "\n  checked    {}\n{}", self.verification, self.heading)
    }
}
