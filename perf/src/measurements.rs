//! Collects the paired runs of one scenario, retrying runs that were disturbed.

use std::collections::BTreeMap;

use crate::callgrind::Profile;
use crate::error::Error;
use crate::load::{Disturbance, LoadResult};
use crate::pairs::{Pairs, Side, order};

/// The maximum number of attempts per run.
const ATTEMPTS: usize = 3;

/// After this many dropped pairs, the machine is considered too busy to continue.
const DROPPED_MAX: usize = 3;

#[derive(Debug)]
pub(crate) enum Run {
    Load(LoadResult),
    Count(Profile),
}

impl Run {
    fn disturbed(&self) -> Option<Disturbance> {
        match self {
            Self::Load(loaded) => loaded.disturbed,
            Self::Count(_) => None,
        }
    }

    /// Looks up a figure by JSON pointer. A count run has only one figure and ignores the pointer.
    pub(crate) fn figure(&self, pointer: &str) -> Option<f64> {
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
    /// The number of pairs in which one side had no valid run.
    pub(crate) dropped: usize,
}

/// The outcome of measuring one scenario.
pub(crate) enum Measured {
    Both(Measurements),
    /// Only the head can run the scenario. Holds the base's error message.
    OnlyHead(String),
}

impl Measurements {
    /// Measures until there are `pairs` valid pairs. `measure` takes a side and the pair number,
    /// and its inner error describes a failure of that revision.
    pub(crate) fn collect(
        pairs: usize,
        mut measure: impl FnMut(Side, usize) -> Result<Result<Run, String>, Error>,
        failed: impl Fn(Side, &str) -> Error,
    ) -> Result<Measured, Error> {
        let mut measurements = Self::default();
        for pair in 0.. {
            if measurements.runs.len() == pairs || measurements.dropped == DROPPED_MAX {
                break;
            }
            let mut both = BTreeMap::new();
            for side in order(pair) {
                match measurements.attempt(side, pair, &mut measure)? {
                    Ok(run) => {
                        both.insert(side, run);
                    }
                    Err(problem) if side == Side::Base && pair == 0 => {
                        let head = measure(Side::Head, pair)?;
                        return match head {
                            Ok(_) => Ok(Measured::OnlyHead(problem)),
                            Err(problem) => Err(failed(Side::Head, &problem)),
                        };
                    }
                    Err(problem) => return Err(failed(side, &problem)),
                }
            }
            match (both.remove(&Side::Base), both.remove(&Side::Head)) {
                (Some(Some(base)), Some(Some(head))) => {
                    measurements.runs.insert(pair, (base, head));
                }
                _ => measurements.dropped += 1,
            }
        }
        Ok(Measured::Both(measurements))
    }

    /// Retries until a run is undisturbed. Returns `None` if all attempts are disturbed.
    fn attempt(
        &mut self,
        side: Side,
        pair: usize,
        measure: &mut impl FnMut(Side, usize) -> Result<Result<Run, String>, Error>,
    ) -> Result<Result<Option<Run>, String>, Error> {
        for _ in 0..ATTEMPTS {
            let run = match measure(side, pair)? {
                Ok(run) => run,
                Err(problem) => return Ok(Err(problem)),
            };
            let Some(disturbance) = run.disturbed() else {
                return Ok(Ok(Some(run)));
            };
            *self.repeated.entry(disturbance).or_insert(0) += 1;
        }
        Ok(Ok(None))
    }

    /// Extracts one figure from all pairs.
    pub(crate) fn figure(&self, pointer: &str) -> Pairs {
        let mut pairs = Pairs::default();
        for (&pair, (base, head)) in &self.runs {
            if let (Some(base), Some(head)) = (base.figure(pointer), head.figure(pointer)) {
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
    fn a_scenario_that_the_base_cannot_run_is_new() {
        let measure = |side, _| {
            Ok(match side {
                Side::Base => Err("no such work".to_owned()),
                Side::Head => Ok(counted(1.0)),
            })
        };
        let measured = Measurements::collect(3, measure, failed).unwrap();
        assert!(matches!(measured, Measured::OnlyHead(why) if why == "no such work"));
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
            let measured = Measurements::collect(3, measure, failed);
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
        let Measured::Both(measurements) = Measurements::collect(3, measure, failed).unwrap()
        else {
            panic!("both revisions can run the scenario");
        };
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
        let Measured::Both(measurements) = Measurements::collect(10, measure, failed).unwrap()
        else {
            panic!("both revisions can run the scenario");
        };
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
        let Measured::Both(measurements) = Measurements::collect(2, measure, failed).unwrap()
        else {
            panic!("both revisions can run the scenario");
        };
        assert_eq!(
            measurements.functions(),
            BTreeMap::from([("work", (20.0, 22.0))])
        );
    }
}
