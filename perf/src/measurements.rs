//! Collects the paired runs of one scenario, retrying runs that were disturbed.

use std::collections::{BTreeMap, BTreeSet};

use crate::callgrind::Profile;
use crate::collapse::Sample;
use crate::error::Error;
use crate::figures::is_rate;
use crate::load::{Disturbance, LoadResult};
use crate::pairs::{Pairs, Side, order};
use crate::verification::Verification;

/// The maximum number of attempts per run.
const ATTEMPTS: usize = 3;

/// After this many dropped pairs, the machine is considered too busy to continue.
const DROPPED_MAX: usize = 3;

/// What both sides' topics must have in common. The configs also show a change of a broker whose
/// durability is unknown.
const TOPIC_PROPERTIES: [&str; 7] = [
    "durability",
    "replication_factor",
    "partitions",
    "configs/durability",
    "configs/flush.messages",
    "configs/write.caching",
    "configs/min.insync.replicas",
];

#[derive(Debug)]
pub(crate) enum Run {
    Load(LoadResult),
    Count(Profile),
}

impl Run {
    fn load(&self) -> Option<&LoadResult> {
        match self {
            Self::Load(loaded) => Some(loaded),
            Self::Count(_) => None,
        }
    }

    fn unresolved(&self, pointer: &str) -> Option<String> {
        self.load()?.unresolved(pointer)
    }

    /// Looks up a figure by JSON pointer. A count run has only one figure and ignores the pointer.
    fn figure(&self, pointer: &str) -> Option<f64> {
        match self {
            Self::Load(loaded) => loaded.figure(pointer),
            Self::Count(profile) => Some(profile.instructions),
        }
    }
}

/// All runs of one scenario.
#[derive(Debug, Default)]
pub(crate) struct Measurements {
    /// The base and head runs of each valid pair.
    runs: BTreeMap<usize, (Run, Run)>,
    /// The number of discarded runs, by reason.
    pub(crate) repeated: BTreeMap<Disturbance, usize>,
    /// The runs that are in no valid pair, with their sides and pair numbers.
    unpaired: Vec<(Side, usize, LoadResult)>,
    /// The number of pairs in which one side had no valid run.
    dropped: usize,
    checks: BTreeMap<Side, Checks>,
    /// The error message of a base that cannot run the scenario, although the head can.
    pub(crate) base_failure: Option<String>,
}

/// The checks of one side's records in all of its runs, including the discarded ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checks {
    pub(crate) records: Verification,
    pub(crate) unchecked_runs: usize,
}

impl Measurements {
    /// Measures until there are as many valid pairs as `wanted` asks for, or the head violates a
    /// guarantee. `measure` takes a side and the pair number, and its inner error describes a
    /// failure of that revision.
    pub(crate) fn collect(
        wanted: impl Fn(&Self) -> Result<usize, Error>,
        mut measure: impl FnMut(Side, usize) -> Result<Result<Run, String>, Error>,
        failed: impl Fn(Side, &str) -> Error,
    ) -> Result<Self, Error> {
        let mut all = Self::default();
        let mut pair = 0;
        while all.dropped < DROPPED_MAX {
            let total = wanted(&all)?;
            if pair - all.dropped >= total {
                break;
            }
            perf::log!("  pair {} of {total}", pair - all.dropped + 1);
            let mut both = BTreeMap::new();
            for side in order(pair) {
                // Without a base there is nothing to compare, but the head's records still count.
                if side == Side::Base && all.is_without_base() {
                    continue;
                }
                match all.attempt(side, pair, &mut measure)? {
                    Ok(run) => both.extend(run.map(|run| (side, run))),
                    Err(problem) if side == Side::Base && pair == 0 => {
                        all.base_failure = Some(problem);
                    }
                    Err(problem) => return Err(failed(side, &problem)),
                }
                if all.checks(Side::Head).records.is_violated() {
                    return Ok(all);
                }
            }
            match (both.remove(&Side::Base), both.remove(&Side::Head)) {
                (Some(base), Some(head)) => {
                    all.runs.insert(pair, (base, head));
                }
                // Only the records of a load can be wrong in one run and right in another.
                (None, Some(Run::Count(_))) => break,
                _ if all.is_without_base() => {}
                (base, head) => {
                    all.dropped += 1;
                    perf::log!(
                        "    dropped the pair ({} of at most {DROPPED_MAX})",
                        all.dropped
                    );
                    for (side, run) in [(Side::Base, base), (Side::Head, head)] {
                        if let Some(Run::Load(loaded)) = run {
                            all.unpaired.push((side, pair, loaded));
                        }
                    }
                }
            }
            pair += 1;
        }
        Ok(all)
    }

    /// Retries until a run is undisturbed. Returns `None` if all attempts are disturbed, or if one
    /// has a violation.
    fn attempt(
        &mut self,
        side: Side,
        pair: usize,
        measure: &mut impl FnMut(Side, usize) -> Result<Result<Run, String>, Error>,
    ) -> Result<Result<Option<Run>, String>, Error> {
        for _ in 0..ATTEMPTS {
            let loaded = match measure(side, pair)? {
                Ok(Run::Load(loaded)) => loaded,
                other => return Ok(other.map(Some)),
            };
            let checks = self.checks.entry(side).or_default();
            checks.records.add(loaded.verification);
            checks.unchecked_runs += usize::from(loaded.verification.checked == 0);
            if loaded.verification.is_violated() || self.is_without_base() {
                break;
            }
            let Some(disturbance) = loaded.disturbed else {
                return Ok(Ok(Some(Run::Load(loaded))));
            };
            *self.repeated.entry(disturbance).or_insert(0) += 1;
            perf::log!(
                "    discarded a run of the {}: {}",
                side.word(),
                disturbance.reason()
            );
            self.unpaired.push((side, pair, loaded));
        }
        Ok(Ok(None))
    }

    fn is_without_base(&self) -> bool {
        self.base_failure.is_some() || self.checks(Side::Base).records.is_violated()
    }

    pub(crate) fn checks(&self, side: Side) -> Checks {
        self.checks.get(&side).copied().unwrap_or_default()
    }

    /// Returns the number of valid pairs.
    pub(crate) fn pairs(&self) -> usize {
        self.runs.len()
    }

    /// Returns the most frequent reason for discarding runs, if they ended the scenario early.
    pub(crate) fn obstacle(&self) -> Option<Disturbance> {
        let (reason, _) = self.repeated.iter().max_by_key(|(_, count)| **count)?;
        (self.dropped == DROPPED_MAX).then_some(*reason)
    }

    /// Returns all load runs of one side, including the discarded ones, with their pair numbers.
    pub(crate) fn attempts(&self, side: Side) -> impl Iterator<Item = (usize, &LoadResult)> {
        let paired = self.runs.iter().filter_map(move |(pair, (base, head))| {
            let run = if side == Side::Base { base } else { head };
            Some((*pair, run.load()?))
        });
        let unpaired = self.unpaired.iter().filter(move |it| it.0 == side);
        paired.chain(unpaired.map(|(_, pair, run)| (*pair, run)))
    }

    /// Returns the number of pairs in which a side had such a run.
    pub(crate) fn pairs_with(&self, side: Side, is_such: impl Fn(&LoadResult) -> bool) -> usize {
        let such = self.attempts(side).filter(|(_, run)| is_such(run));
        such.map(|(pair, _)| pair).collect::<BTreeSet<_>>().len()
    }

    /// Returns one figure of each run of a side.
    pub(crate) fn samples(&self, side: Side, pointer: &str) -> Vec<Sample> {
        let loads = self.attempts(side).filter_map(|(pair, run)| {
            let cost = match run.figure(pointer) {
                Some(rate) if is_rate(pointer) => rate.recip(),
                Some(cost) => cost,
                None if side == Side::Base || run.unresolved(pointer).is_some() => return None,
                None => f64::INFINITY,
            };
            Some(Sample {
                pair,
                cost,
                is_discarded: run.disturbed.is_some(),
            })
        });
        // Each pair of counts has its own seed, so only their ratios are comparable.
        let counts = self.runs.iter().filter_map(|(&pair, runs)| {
            let (Run::Count(base), Run::Count(head)) = runs else {
                return None;
            };
            let run = if side == Side::Base { base } else { head };
            Some(Sample {
                pair,
                cost: run.instructions / base.instructions,
                is_discarded: false,
            })
        });
        loads.chain(counts).collect()
    }

    fn both_sides(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().flat_map(|(base, head)| [base, head])
    }

    /// Returns whether any valid run reports a figure, even as zero.
    pub(crate) fn has(&self, pointer: &str) -> bool {
        self.both_sides().any(|run| run.figure(pointer).is_some())
    }

    /// Returns the reason why the figures of a run describe only a part of the load. Discarded
    /// runs of the head count too, because waiting for records can make a run look disturbed.
    pub(crate) fn omission(&self) -> Option<&str> {
        let of_valid = self.both_sides().find_map(|run| run.load()?.omission());
        of_valid.or_else(|| {
            self.attempts(Side::Head)
                .find_map(|(_, run)| run.omission())
        })
    }

    fn loads(&self) -> impl Iterator<Item = (&LoadResult, &LoadResult)> {
        self.runs
            .values()
            .filter_map(|(base, head)| base.load().zip(head.load()))
    }

    /// Describes a property of the topic that differs in every pair, so that the sides did different
    /// work. An old base may not describe it, but a head must not stop doing so.
    pub(crate) fn difference(&self) -> Option<String> {
        TOPIC_PROPERTIES.into_iter().find_map(|property| {
            let describe = |(base, head): (&LoadResult, &LoadResult)| {
                let base = base.topic(property)?;
                let head = head.topic(property).unwrap_or_else(|| "unknown".to_owned());
                let name = property.trim_start_matches("configs/");
                (base != head).then(|| format!("the base has {name} {base}, and the head {head}"))
            };
            self.loads()
                .map(describe)
                .collect::<Option<Vec<_>>>()?
                .pop()
        })
    }

    /// Returns whether records escaped the check on the head alone, or far more of them. Retention
    /// and `--no-read-back` rightly leave some unchecked on both sides.
    pub(crate) fn is_head_checked_less(&self) -> bool {
        let share = |run: &LoadResult| {
            let [checked, unchecked, removed] = ["checked", "unchecked", "removed"]
                .map(|it| run.figure(&format!("/verification/{it}")).unwrap_or(0.0));
            checked / (checked + unchecked + removed).max(1.0)
        };
        let (base, head): (Vec<_>, Vec<_>) =
            self.loads().map(|it| (share(it.0), share(it.1))).unzip();
        let is_whole = |shares: &[f64]| shares.iter().all(|it| *it >= 1.0);
        (is_whole(&base) && !is_whole(&head))
            || head.iter().sum::<f64>() < base.iter().sum::<f64>() / 2.0
    }

    pub(crate) fn is_open_loop(&self) -> bool {
        let mut loads = self.both_sides().filter_map(Run::load);
        loads.any(LoadResult::is_open_loop)
    }

    /// Returns the reason why a run was too short for a figure, if one was.
    pub(crate) fn unresolved(&self, pointer: &str) -> Option<String> {
        self.both_sides().find_map(|run| run.unresolved(pointer))
    }

    /// Returns the values of one figure on both sides, in the pairs that resolve it.
    pub(crate) fn values(&self, pointer: &str) -> Vec<f64> {
        let pairs = self.figure(pointer);
        [pairs.of(Side::Base), pairs.of(Side::Head)].concat()
    }

    /// Extracts one figure from the pairs in which both runs resolve it.
    pub(crate) fn figure(&self, pointer: &str) -> Pairs {
        let value = |run: &Run| {
            let value = run.figure(pointer);
            value.filter(|_| run.unresolved(pointer).is_none())
        };
        let mut pairs = Pairs::default();
        for (&pair, (base, head)) in &self.runs {
            if let (Some(base), Some(head)) = (value(base), value(head)) {
                pairs.add(pair, base, head);
            }
        }
        pairs
    }

    /// Returns each function's instruction counts for base and head, summed over all runs.
    pub(crate) fn functions(&self) -> BTreeMap<&str, (f64, f64)> {
        let mut functions = BTreeMap::new();
        for (base, head) in self.runs.values() {
            for (run, side) in [(base, Side::Base), (head, Side::Head)] {
                let Run::Count(profile) = run else { continue };
                for (name, count) in &profile.functions {
                    let (base, head) = functions.entry(name.as_str()).or_insert((0.0, 0.0));
                    *(if side == Side::Base { base } else { head }) += count;
                }
            }
        }
        functions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(instructions: f64) -> Run {
        let functions = BTreeMap::from([("work".to_owned(), instructions)]);
        Run::Count(Profile {
            instructions,
            functions,
        })
    }

    fn failed(side: Side, problem: &str) -> Error {
        Error::Usage(format!("{side:?}: {problem}"))
    }

    #[test]
    fn a_base_that_cannot_run_the_scenario_is_reported() {
        let measure = |side, _| {
            Ok(match side {
                Side::Base => Err("no such work".to_owned()),
                Side::Head => Ok(counted(1.0)),
            })
        };
        let measured = Measurements::collect(|_| Ok(3), measure, failed).unwrap();
        assert_eq!(measured.base_failure.as_deref(), Some("no such work"));
    }

    #[test]
    fn a_head_that_fails_is_an_error_whatever_the_base_does() {
        for base_fails in [false, true] {
            let measure = |side, _| {
                let fails = side == Side::Head || base_fails;
                Ok(if fails {
                    Err("crash".to_owned())
                } else {
                    Ok(counted(1.0))
                })
            };
            let measured = Measurements::collect(|_| Ok(3), measure, failed);
            assert!(matches!(measured, Err(Error::Usage(it)) if it == "Head: crash"));
        }
    }

    #[test]
    fn disturbed_runs_are_retried_and_then_replaced_by_another_pair() {
        let mut calls = 0;
        let measure = |_, pair| {
            calls += 1;
            // The first pair needs one retry. Every run of the second pair is disturbed.
            let disturbed = (calls == 1 || pair == 1).then_some(Disturbance::Steal);
            Ok(Ok(Run::Load(LoadResult::of(
                serde_json::json!({"cost": 2}),
                disturbed,
            ))))
        };
        let measurements = Measurements::collect(|_| Ok(3), measure, failed).unwrap();
        assert_eq!(
            measurements.repeated,
            BTreeMap::from([(Disturbance::Steal, 1 + 3 + 3)])
        );
        assert_eq!(
            (
                measurements.dropped,
                measurements.figure("/cost").ratios().len()
            ),
            (1, 3)
        );
    }

    #[test]
    fn measuring_stops_if_the_machine_is_always_busy() {
        let mut calls = 0;
        let measure = |_, _| {
            calls += 1;
            let result = serde_json::json!({"cost": 2});
            Ok(Ok(Run::Load(LoadResult::of(
                result,
                Some(Disturbance::OtherPrograms),
            ))))
        };
        let measurements = Measurements::collect(|_| Ok(10), measure, failed).unwrap();
        assert_eq!(
            (
                measurements.dropped,
                measurements.figure("/cost").ratios().len()
            ),
            (DROPPED_MAX, 0)
        );
        assert_eq!(calls, DROPPED_MAX * 2 * ATTEMPTS);
    }

    #[test]
    fn functions_are_summed_on_each_side() {
        let measure = |side, _| Ok(Ok(counted(if side == Side::Base { 10.0 } else { 11.0 })));
        let measurements = Measurements::collect(|_| Ok(2), measure, failed).unwrap();
        assert_eq!(
            measurements.functions(),
            BTreeMap::from([("work", (20.0, 22.0))])
        );
    }
}
