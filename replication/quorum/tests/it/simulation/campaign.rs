//! Runs the simulation with many seeds, and checks that it detects every mutant.

use crate::simulation::invariants::Invariants;
use crate::simulation::run::SimRun;

/// Simulates one quorum size with each seed, and sums the statistics.
fn simulate(seeds: std::ops::Range<u64>, voters: u64) -> Invariants {
    let mut total = Invariants::default();
    for seed in seeds {
        let mut sim = SimRun::new(seed, voters);
        sim.run();
        total.decisions += sim.invariants.decisions;
        total.reads += sim.invariants.reads;
        total.removals += sim.invariants.removals;
        total.installs += sim.invariants.installs;
    }
    total
}

fn assert_busy(total: &Invariants, seeds: u64) {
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
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn three_voters_uphold_all_invariants() {
    assert_busy(&simulate(0..150, 3), 150);
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn five_voters_uphold_all_invariants() {
    assert_busy(&simulate(0..80, 5), 80);
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn a_quorum_growing_from_one_voter_upholds_all_invariants() {
    assert_busy(&simulate(0..100, 1), 100);
}

#[test]
fn a_seed_reproduces_its_run() {
    let trace = |seed| {
        let mut sim = SimRun::new(seed, 3);
        sim.run();
        sim.invariants.trace()
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}

mod mutants {
    use std::panic;

    use quorum::mutants::{Mutant, choose};

    use crate::simulation::run::SimRun;

    /// Each mutant must be detected within this many runs.
    const SEEDS_MAX: u64 = 400;

    /// These require a restored disk or distant voters, which only the cluster simulator provides.
    const CLUSTER_ONLY: [Mutant; 7] = [
        Mutant::TimeoutsFixed,
        Mutant::LostEntriesNotReported,
        Mutant::RestoredVoterVotesFreely,
        Mutant::OlderCopyVotes,
        Mutant::TermIdsIgnored,
        Mutant::RolledBackLeaderStays,
        Mutant::StalledLeaderStays,
    ];

    fn assert_detected(mutant: Mutant) {
        // The chosen mutant is thread-local, so other tests are not affected.
        choose(Some(mutant));
        let is_detected = |&seed: &u64| {
            let voters = if seed.is_multiple_of(2) { 1 } else { 3 };
            panic::catch_unwind(|| SimRun::new(seed, voters).run()).is_err()
        };
        let detected = (0..SEEDS_MAX).find(is_detected);
        choose(None);
        assert!(detected.is_some(), "{mutant:?} was not detected");
    }

    #[test]
    #[ignore = "it runs many seeds, so it belongs to the gate"]
    fn every_mutant_is_detected() {
        let all = Mutant::ALL.iter().copied();
        all.filter(|it| !CLUSTER_ONLY.contains(it))
            .for_each(assert_detected);
    }
}
