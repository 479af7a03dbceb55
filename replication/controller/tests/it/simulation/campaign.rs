//! Runs the simulation with many seeds, and checks that it detects every mutant.

use crate::simulation::world::World;

const SEEDS: std::ops::Range<u64> = 0..100;
const STEPS: usize = 2_000;

fn live(seed: u64) -> World {
    println!("seed {seed}"); // The test harness shows this only if the run fails.
    let mut world = World::new(seed);
    world.live(STEPS);
    world.heal();
    world
}

#[test]
fn no_life_breaks_a_promise() {
    let mut committed = 0;
    for seed in SEEDS {
        let world = live(seed);
        committed += world.committed.values().map(Vec::len).sum::<usize>();
    }
    assert!(
        committed > 10_000,
        "hardly anything was written: {committed}"
    );
}

#[test]
fn a_life_repeats_by_its_seed() {
    assert_eq!(live(7).trace(), live(7).trace());
    assert_ne!(live(7).trace(), live(8).trace());
}

#[cfg(feature = "mutants")]
mod mutants {
    use std::panic;

    use controller::mutants::{Mutant, choose};

    /// Each mutant must be detected within this many runs.
    const SEEDS_MAX: u64 = 200;

    /// Only the cluster simulator, which has clients and an operator, can detect these.
    const OF_CLUSTERS: &[Mutant] = &[Mutant::RecreatedEpochsRestart];

    fn notice(mutant: Mutant) {
        // The chosen mutant is thread-local, so other tests are not affected.
        choose(Some(mutant));
        let noticed =
            (0..SEEDS_MAX).find(|&seed| panic::catch_unwind(|| super::live(seed)).is_err());
        choose(None);
        assert!(noticed.is_some(), "{mutant:?} was not noticed");
    }

    #[test]
    fn every_mutant_is_noticed() {
        let mutants = Mutant::ALL.iter().copied();
        mutants
            .filter(|it| !OF_CLUSTERS.contains(it))
            .for_each(notice);
    }
}
