//! How a scenario draws from all faults.

use std::sync::LazyLock;

use super::fault::Fault;
use crate::rng::{Rng, mix};

/// The weight of a fault that a scenario does not mention.
pub(crate) const DEFAULT_WEIGHT: u64 = 5;

/// The faults that `RIVERRUN_SIM_FAULTS` lists. An unknown name fails every run.
static FAVORED: LazyLock<Vec<Fault>> = LazyLock::new(|| {
    let names = std::env::var("RIVERRUN_SIM_FAULTS").unwrap_or_default();
    let find = |name: &str| Fault::ALL.iter().copied().find(|it| it.name() == name);
    let faults: Option<_> = names.split_terminator(',').map(find).collect();
    faults.expect("RIVERRUN_SIM_FAULTS lists names of faults")
});

const FAVORED_WEIGHT: u64 = 1_000;

/// The faults of a scenario whose runs have a plan of type `P`: all that it does not exclude.
pub(crate) struct Faults<P: 'static> {
    /// The faults that are more or less common than [`DEFAULT_WEIGHT`]. No weight is 0, because
    /// that would exclude a fault without a reason.
    pub(crate) weights: &'static [(Fault, u64)],
    pub(crate) exclusions: &'static [Exclusion<P>],
}

/// Some faults that a scenario does without.
pub(crate) struct Exclusion<P> {
    pub(crate) faults: fn(Fault) -> bool,
    /// The runs to which the exclusion applies, or `None` for all.
    pub(crate) when: Option<fn(&P) -> bool>,
    /// Complete sentences for the table in docs/simulator.md.
    #[cfg_attr(not(test), expect(dead_code, reason = "a test writes the table"))]
    pub(crate) reason: &'static str,
}

impl<P> Faults<P> {
    pub(crate) fn allows(&self, plan: &P, fault: Fault) -> bool {
        let applies = |it: &Exclusion<P>| (it.faults)(fault) && it.when.is_none_or(|it| it(plan));
        !self.exclusions.iter().any(applies)
    }

    /// Draws one of the allowed faults that `is_possible` accepts. Panics if there is none.
    ///
    /// Each fault holds as many lottery tickets as its weight, and their numbers depend only on its
    /// name and on one random number. Adding or excluding a fault thus changes only the draws that
    /// this fault wins, and most recorded seeds keep their runs.
    pub(crate) fn draw(
        &self,
        plan: &P,
        rng: &mut Rng,
        is_possible: impl Fn(Fault) -> bool,
    ) -> Fault {
        let lottery = rng.next_u64();
        let best_ticket = |&fault: &Fault| {
            let mut tickets = rng_of(fault, lottery);
            (0..self.weight(fault)).map(|_| tickets.next_u64()).max()
        };
        let faults = Fault::ALL.iter().copied();
        let faults = faults.filter(|&it| self.allows(plan, it) && is_possible(it));
        faults
            .max_by_key(best_ticket)
            .expect("some fault is possible")
    }

    /// Draws a subset of the allowed faults, in which a weight is the percentage of the subsets that
    /// have its fault.
    pub(crate) fn draw_subset(&self, plan: &P, rng: &mut Rng) -> Vec<Fault> {
        let lottery = rng.next_u64();
        let mut faults = Fault::ALL.to_vec();
        faults.retain(|&it| self.allows(plan, it) && rng_of(it, lottery).percent(self.weight(it)));
        faults
    }

    fn weight(&self, fault: Fault) -> u64 {
        if FAVORED.contains(&fault) {
            return FAVORED_WEIGHT;
        }
        let listed = self.weights.iter().find(|it| it.0 == fault);
        let weight = listed.map_or(DEFAULT_WEIGHT, |it| it.1);
        assert!(weight > 0, "{fault:?} needs an exclusion with a reason");
        weight
    }
}

fn rng_of(fault: Fault, lottery: u64) -> Rng {
    let bytes = fault.name().bytes();
    Rng::new(bytes.fold(lottery, |hash, byte| mix(hash ^ u64::from(byte))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULTS: Faults<bool> = Faults {
        weights: &[(Fault::Kill, 10 * DEFAULT_WEIGHT)],
        exclusions: &[
            Exclusion {
                faults: |it| it == Fault::Pause,
                when: None,
                reason: "",
            },
            Exclusion {
                faults: Fault::needs_peer,
                when: Some(|is_alone| *is_alone),
                reason: "",
            },
        ],
    };

    fn draws(is_alone: bool) -> Vec<Fault> {
        let mut rng = Rng::new(1);
        let draw = |_| FAULTS.draw(&is_alone, &mut rng, |_| true);
        (0..3_000).map(draw).collect()
    }

    #[test]
    fn every_fault_that_is_not_excluded_is_drawn_by_its_weight() {
        let (drawn, mut rng) = (draws(false), Rng::new(1));
        let subsets = (0..3_000).flat_map(|_| FAULTS.draw_subset(&false, &mut rng));
        let subsets: Vec<Fault> = subsets.collect();
        for drawn in [drawn, subsets] {
            let count = |fault| drawn.iter().filter(|&&it| it == fault).count();
            for &fault in Fault::ALL {
                assert_eq!(count(fault) > 0, fault != Fault::Pause, "{fault:?}");
            }
            assert!((7..14).contains(&(count(Fault::Kill) / count(Fault::Stop))));
        }
    }

    #[test]
    fn an_exclusion_changes_only_the_draws_of_its_faults() {
        for (with_peers, alone) in draws(false).into_iter().zip(draws(true)) {
            assert!(!alone.needs_peer());
            assert!(alone == with_peers || with_peers.needs_peer());
        }
    }
}
