//! `versus` runs the same workload alternately on two running clusters.
//!
//! A machine's speed drifts, so only adjacent runs are compared. The order A B B A makes the drift
//! affect both sides equally.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::fairness;
use super::publisher::Publisher;
use super::testbed::{Plan, Testbed};
use crate::args;
use crate::description::Description;
use crate::error::Error;
use crate::findings::Findings;
use crate::identity::Software;
use crate::interrupt;
use crate::measured::{Measured, WarmUp};
use crate::output::{FIGURES, Heading, RunResult};
use crate::statistics::{Ratio, Spread};
use crate::units::{self, as_f64};
use crate::verification::{self, Verification};
use crate::workload::{self, Workload};

/// The result of a comparison.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Versus {
    #[serde(flatten)]
    heading: Heading,
    /// The figures that both sides reported, by name, over the pairs of valid runs. Empty if the
    /// sides cannot be compared.
    ratios: Ratios,
    /// The same over all pairs. Present if the invalid runs leave too few pairs.
    #[serde(skip_serializing_if = "Option::is_none")]
    doubtful_ratios: Option<Ratios>,
    /// The runs of the pairs that the ratios leave out.
    discarded_runs: u64,
    verification: Verification,
    a: Side,
    b: Side,
}

/// One cluster and its runs.
#[derive(Clone, Debug, Default, Serialize)]
struct Side {
    name: String,
    address: String,
    cluster: Option<Software>,
    topic: Option<Description>,
    warm_up: WarmUp,
    /// The evidence that the side is faster with more connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    connection_limit: Option<String>,
    /// The faults in the runs that are not measured.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_runs: Vec<String>,
    /// Includes the runs that are not measured.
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

/// Runs `versus`.
pub(crate) fn run(options: &args::Versus) -> Result<(), Error> {
    let workload = workload::load(&options.workload)?;
    let mut publisher = Publisher::new(&options.outputs, 1)?;
    let plans = Plan::for_clusters(&workload, &options.peer.clusters(&options.load))?;
    let [own, peer] = &plans[..] else {
        return Err(Error::Usage("--peer is missing"));
    };
    let mut sides = [own, peer].map(|plan| Side {
        name: plan.options.label.clone().unwrap_or_default(),
        address: plan.broker().to_owned(),
        ..Side::default()
    });
    let alternated = alternate(options, &plans, &mut sides);
    let [a, b] = sides;
    let total = Verification::sum([&a.verification, &b.verification]);
    let Some(first) = a.runs.first() else {
        return verification::check(total.failure()).and(alternated);
    };
    // The first run knows the topic's real shape.
    let mut effective = first.heading.workload.clone();
    effective.rate = own.workload.rate;
    let mut heading = Heading::new("versus", None, effective, None);
    heading.adopt_notes(&a.runs);
    heading.adopt_notes(&b.runs);
    let mut versus = Versus {
        heading,
        ratios: Ratios::new(),
        doubtful_ratios: None,
        discarded_runs: 0,
        verification: total,
        a,
        b,
    };
    if Findings::of(&Measured::from_result(&versus)).is_comparable() {
        versus.compare();
    }
    publisher.add(&versus)?;
    publisher.finish(alternated)
}

fn alternate(options: &args::Versus, plans: &[Plan], sides: &mut [Side; 2]) -> Result<(), Error> {
    for (side, plan) in sides.iter_mut().zip(plans) {
        side.warm_up(plan, options.warm_up_runs.get())?;
    }
    for pair in 0..options.pairs.get() {
        for index in [pair % 2, 1 - pair % 2] {
            let run = sides[index].run(&plans[index], &plans[index].workload)?;
            sides[index].runs.push(run);
        }
    }
    for (side, plan) in sides.iter_mut().zip(plans) {
        let costs: Vec<_> = side.runs.iter().filter_map(cpu_us_per_record).collect();
        side.warm_up.flat = fairness::is_flat(&side.warm_up.cpu_us_per_record, &costs);
        side.try_more_connections(plan)?;
    }
    Ok(())
}

impl Side {
    /// Runs a workload on new topics. Fails if a signal cut the run short.
    fn run(&mut self, plan: &Plan, workload: &Workload) -> Result<RunResult, Error> {
        let result = Testbed::create(plan)?.measure(workload, &mut |_| Ok(()));
        let result = result.map_err(|error| self.explain(error))?;
        self.verification.add(&result.verification);
        if self.runs.is_empty() {
            self.cluster.clone_from(&result.heading.origin.cluster);
            self.topic.clone_from(&result.heading.topic);
        }
        interrupt::check().map(|()| result)
    }

    /// Names the side in an error about a run without progress.
    fn explain(&self, error: Error) -> Error {
        let remedy = match error {
            Error::NothingMeasured | Error::NoProgress { .. } => {
                "; the broker or this machine is overloaded, so lower --rate, raise --duration, or stop other programs"
            }
            // This has the errors that the broker returned.
            Error::Invalid(_) | Error::NothingCommitted => "",
            other => return other,
        };
        let Self { name, address, .. } = self;
        Error::Invalid(format!("{name} ({address}): {error}{remedy}"))
    }

    fn warm_up(&mut self, plan: &Plan, runs_max: usize) -> Result<(), Error> {
        let mut runs = Vec::new();
        for _ in 0..runs_max {
            let run = self.run(plan, &plan.workload)?;
            runs.push(Measured::from_result(&run));
            self.other_runs = Findings::of_runs(&Vec::from_iter(&runs)).faults("the warm-up");
            let Some(cost) = cpu_us_per_record(&run) else {
                break;
            };
            perf::log!(
                "riverrun-bench: warming up {}: {cost:.2} us of CPU time per record",
                self.name
            );
            let costs = &mut self.warm_up.cpu_us_per_record;
            costs.push(cost);
            self.warm_up.flat = fairness::is_flat(costs, &[]);
            // A side that leaves out records and gets no faster has too much load.
            let is_hopeless = !fairness::is_falling(costs) && !run.findings().is_comparable();
            if self.warm_up.flat || is_hopeless {
                break;
            }
        }
        Ok(())
    }

    fn try_more_connections(&mut self, plan: &Plan) -> Result<(), Error> {
        let Some(workload) = fairness::with_more_connections(&plan.workload) else {
            return Ok(());
        };
        let runs: Vec<_> = self.runs.iter().map(Measured::from_result).collect();
        self.connection_limit = match self.run(plan, &workload) {
            Ok(trial) => {
                let faults = trial.findings().faults("the run with more connections");
                self.other_runs.extend(faults);
                fairness::connection_limit(&plan.workload, &runs, &Measured::from_result(&trial))
            }
            Err(error @ (Error::Interrupted | Error::Verification(_))) => return Err(error),
            // The user did not ask for this load, and a broker may limit its connections.
            Err(error) => Some(format!(
                "A run with more connections failed: {}",
                error.line()
            )),
        };
        Ok(())
    }
}

fn cpu_us_per_record(run: &RunResult) -> Option<f64> {
    let per_request = run.usage.broker.as_ref()?.cpu_us_per_request?;
    Some(per_request * as_f64(run.throughput.requests) / as_f64(run.throughput.records.max(1)))
}

impl Versus {
    fn compare(&mut self) {
        let pairs = self.a.runs.iter().zip(&self.b.runs);
        let mut pairs: Vec<_> = pairs
            .map(|(a, b)| [a, b].map(Measured::from_result))
            .collect();
        let of_all = ratios(&pairs);
        let count = pairs.len();
        pairs.retain(|pair| pair.iter().all(Measured::is_valid));
        self.ratios = ratios(&pairs);
        if pairs.len() < count.min(Ratio::pairs_min()) {
            self.doubtful_ratios = Some(of_all);
        } else {
            self.discarded_runs = 2 * units::count(count - pairs.len());
        }
    }
}

fn ratios(pairs: &[[Measured; 2]]) -> Ratios {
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
        let ratios = self.doubtful_ratios.as_ref().unwrap_or(&self.ratios);
        if !ratios.is_empty() {
            write!(
                f,
                "\n  {:31} {a:width$} {b:width$} ratio, with its 95 % interval",
                ""
            )?;
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_a_response_names_its_broker_and_a_remedy() {
        let side = Side {
            name: "Kafka".to_owned(),
            address: "k:9092".to_owned(),
            ..Side::default()
        };
        let line = side.explain(Error::NothingMeasured).line();
        assert!(
            line.starts_with("Kafka (k:9092): no request completed"),
            "{line}"
        );
        assert!(line.contains("lower --rate, raise --duration"), "{line}");
        assert_eq!(side.explain(Error::Interrupted).exit_code(), 130);
    }
}
