//! Runs the simulation with many seeds, and checks that it catches every mutant.

use crate::simulation::run::SimRun;

const SEEDS: std::ops::Range<u64> = 0..100;

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant() {
    let mut synced = 0;
    for seed in SEEDS {
        let mut sim = SimRun::new(seed);
        sim.run();
        synced += sim.invariants.synced_count();
    }
    assert!(synced > 1_000, "too few members got an assignment");
}

#[test]
fn a_run_is_determined_by_its_seed() {
    let trace = |seed| {
        let mut sim = SimRun::new(seed);
        sim.run();
        sim.trace()
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}

mod mutants {
    use std::panic;

    use coordinator::mutants::{Mutant, choose};

    use crate::share_simulation::SHARE_MUTANTS;
    use crate::simulation::run::SimRun;

    /// Every mutant must be caught within this many runs.
    const SEEDS_MAX: u64 = 50;

    fn assert_caught(mutant: Mutant) {
        // The mutant is thread-local, so other tests are unaffected.
        choose(Some(mutant));
        let caught = (0..SEEDS_MAX).find(|&seed| {
            panic::catch_unwind(|| {
                SimRun::new(seed).run();
                crate::consumer_simulation::run(seed);
                crate::pending::run(seed);
                crate::expiry::run(seed);
            })
            .is_err()
        });
        choose(None);
        assert!(caught.is_some(), "{mutant:?} was not caught");
    }

    #[test]
    #[ignore = "it runs many seeds, so it belongs to the gate"]
    fn every_mutant_is_caught() {
        let others = Mutant::ALL.iter().filter(|it| !SHARE_MUTANTS.contains(it));
        others.copied().for_each(assert_caught);
    }
}
