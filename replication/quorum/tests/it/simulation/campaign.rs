//! Runs the simulation with many seeds, and checks that it detects every mutant.

use crate::simulation::life::Life;
use crate::simulation::promises::Promises;

/// Simulates one quorum size with each seed, and sums the statistics.
fn live(seeds: std::ops::Range<u64>, voters: u64) -> Promises {
    let mut total = Promises::default();
    for seed in seeds {
        let mut life = Life::new(seed, voters);
        life.live();
        total.decisions += life.promises.decisions;
        total.reads += life.promises.reads;
        total.removals += life.promises.removals;
        total.installs += life.promises.installs;
    }
    total
}

fn assert_busy(total: &Promises, seeds: u64) {
    let least = (total.decisions / 100).min(total.reads / 50);
    assert!(
        least > seeds,
        "{} decisions, {} reads",
        total.decisions,
        total.reads
    );
    assert!(total.removals > seeds / 4, "{} removals", total.removals);
    assert!(total.installs > seeds, "{} snapshots", total.installs);
}

#[test]
fn three_voters_keep_every_promise() {
    assert_busy(&live(0..150, 3), 150);
}

#[test]
fn five_voters_keep_every_promise() {
    assert_busy(&live(0..80, 5), 80);
}

#[test]
fn one_voter_that_gets_others_keeps_every_promise() {
    assert_busy(&live(0..100, 1), 100);
}

#[test]
fn a_life_repeats_by_its_seed() {
    let trace = |seed| {
        let mut life = Life::new(seed, 3);
        life.live();
        life.promises.trace()
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}

#[cfg(feature = "mutants")]
mod mutants {
    use std::panic;

    use quorum::mutants::{Mutant, choose};

    use crate::simulation::life::Life;

    /// Each mutant must be detected within this many runs.
    const SEEDS_MAX: u64 = 400;

    /// These require a restored disk, which only the cluster simulator provides.
    const CLUSTER_ONLY: [Mutant; 2] = [
        Mutant::LostEntriesNotReported,
        Mutant::RestoredVoterVotesFreely,
    ];

    fn notice(mutant: Mutant) {
        // The chosen mutant is thread-local, so other tests are not affected.
        choose(Some(mutant));
        let is_noticed = |&seed: &u64| {
            let voters = if seed.is_multiple_of(2) { 1 } else { 3 };
            panic::catch_unwind(|| Life::new(seed, voters).live()).is_err()
        };
        let noticed = (0..SEEDS_MAX).find(is_noticed);
        choose(None);
        assert!(noticed.is_some(), "{mutant:?} was not noticed");
    }

    #[test]
    fn every_mutant_is_noticed() {
        let all = Mutant::ALL.iter().copied();
        all.filter(|it| !CLUSTER_ONLY.contains(it)).for_each(notice);
    }
}
