//! Combines the verdicts on several figures of a scenario, such as CPU time, latency and
//! throughput, without raising the rate of false alarms.

use perf::statistics::{pairs_min, real};

use crate::pairs::Pairs;
use crate::verdict::{ALPHA, Assessment, Rule, Verdict};

/// One figure of a scenario, measured on both revisions.
pub(crate) struct Figure<'a> {
    /// A JSON pointer into the load generator's result, or `instructions`.
    pub(crate) name: &'a str,
    pub(crate) pairs: Pairs,
    /// Log-ratios between runs of one build, from earlier comparisons.
    pub(crate) noise: &'a [f64],
    /// The resolution of the values, as a fraction.
    pub(crate) step: f64,
}

/// The broker's CPU time in a run.
pub(crate) const CPU_SECONDS: &str = "/broker/cpu_s";

/// The resolution of CPU times in /proc.
pub(crate) const CPU_STEP_S: f64 = 0.01;

/// Returns whether a figure is derived from [`CPU_SECONDS`].
pub(crate) fn is_cpu_time(figure: &str) -> bool {
    figure.starts_with("/broker/cpu_") || figure == "/broker/cores_busy"
}

/// Returns whether a higher value of a figure is an improvement, as it is for every rate.
pub(crate) fn is_rate(figure: &str) -> bool {
    figure.ends_with("per_second")
}

/// Returns the number of pairs that a comparison needs to decide on `figures` figures in all.
pub(crate) fn pairs_needed(figures: usize) -> usize {
    pairs_min(ALPHA / real(figures.max(1)))
}

/// Assesses each figure that has enough pairs, dividing the scenario's error probability among
/// them.
///
/// Each further figure needs more pairs. If there are too few for all, the last figures are left
/// out, so that the first ones can still show a regression.
pub(crate) fn assess(
    figures: &[Figure<'_>],
    rule: Rule,
    scenarios: usize,
) -> Vec<Option<Assessment>> {
    let pairs = figures.iter().map(|it| it.pairs.ratios().len()).max();
    let is_enough = |count: &usize| pairs >= Some(pairs_needed(scenarios * count));
    let count = (1..=figures.len()).rev().find(is_enough).unwrap_or(1);
    let assess = |(index, figure): (usize, &Figure<'_>)| {
        if index >= count {
            return None;
        }
        let noise = [&figure.pairs.noise()[..], figure.noise];
        let step = figure.step;
        let rule = Rule { step, ..rule };
        let mut it = Assessment::of(&figure.pairs.ratios(), &noise, rule, scenarios * count)?;
        it.verdict = match it.verdict {
            Verdict::Worse if is_rate(figure.name) => Verdict::Better,
            Verdict::Better if is_rate(figure.name) => Verdict::Worse,
            verdict => verdict,
        };
        Some(it)
    };
    figures.iter().enumerate().map(assess).collect()
}

/// Returns a scenario's verdict. An improvement in one figure never excuses a regression in
/// another. Without either, the first figure decides.
pub(crate) fn overall(assessments: &[Option<Assessment>]) -> Verdict {
    let verdicts = || assessments.iter().flatten().map(|it| it.verdict);
    let has = |verdict: &Verdict| verdicts().any(|it| it == *verdict);
    let change = [Verdict::Worse, Verdict::Better].into_iter().find(has);
    let first = verdicts().next();
    change.or(first).unwrap_or(Verdict::Unmeasured)
}

#[cfg(test)]
mod tests {
    use super::*;
    use perf::statistics::Random;

    const NAMES: [&str; 4] = [
        "/broker/cpu_s_per_gib",
        "/latency/p50_us",
        "/records_per_second",
        "/end_to_end/p50_us",
    ];

    /// Simulates a comparison in which the head multiplies each figure by its factor. Runs vary
    /// by 6 %, and one in thirty is disturbed and up to twice as slow.
    fn simulate(factors: [f64; 4], count: usize, random: &mut Random) -> Vec<Option<Assessment>> {
        let mut noise = || {
            let outlier = if random.below(30) == 0 {
                random.uniform()
            } else {
                0.0
            };
            (random.normal() * 0.06).exp() * (1.0 + outlier)
        };
        let figure = |(name, factor): (&'static str, f64)| {
            let mut pairs = Pairs::default();
            for pair in 0..count {
                pairs.add(pair, noise(), factor * noise());
            }
            Figure {
                name,
                pairs,
                noise: &[],
                step: 0.0,
            }
        };
        let figures: Vec<_> = NAMES.into_iter().zip(factors).map(figure).collect();
        assess(&figures, Rule::LOAD, 1)
    }

    fn count(trials: usize, factors: [f64; 4], seed: u64, wanted: &[Verdict]) -> usize {
        let mut random = Random(seed);
        let verdicts = (0..trials).map(|_| overall(&simulate(factors, 10, &mut random)));
        verdicts.filter(|it| wanted.contains(it)).count()
    }

    #[test]
    fn four_figures_raise_hardly_any_false_alarm() {
        let alarms = count(100, [1.0; 4], 21, &[Verdict::Better, Verdict::Worse]);
        // At an error rate of 1 %, more than three have a probability of 2 %.
        assert!(alarms <= 3, "{alarms} of 100");
    }

    #[test]
    fn thirty_percent_more_latency_is_worse_although_cpu_time_falls() {
        let found = count(30, [0.5, 1.3, 1.0, 1.0], 22, &[Verdict::Worse]);
        assert!(found >= 27, "{found} of 30");
    }

    #[test]
    fn a_higher_rate_is_better_and_a_lower_one_is_worse() {
        assert_eq!(count(1, [1.0, 1.0, 3.0, 1.0], 23, &[Verdict::Better]), 1);
        assert_eq!(count(1, [1.0, 1.0, 0.3, 1.0], 23, &[Verdict::Worse]), 1);
    }

    #[test]
    fn few_pairs_decide_on_fewer_figures() {
        let assessed = |pairs| simulate([3.0; 4], pairs, &mut Random(24));
        let decided = |pairs| assessed(pairs).iter().flatten().count();
        assert_eq!([2, 8, 9, 10].map(decided), [0, 1, 2, 4]);
        assert_eq!(overall(&assessed(8)), Verdict::Worse);
        assert_eq!(overall(&assessed(2)), Verdict::Unmeasured);
    }
}
