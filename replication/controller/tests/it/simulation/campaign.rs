//! Many lives, each from its own seed; and for each mutant as many as it takes to notice it.

use crate::simulation::world::World;

/// Seeds that are lived each time.
const SEEDS: std::ops::Range<u64> = 0..100;
const STEPS: usize = 2_000;

fn live(seed: u64) -> World {
    println!("seed {seed}"); // shown if the life fails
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

    /// A mutant is noticed within this many lives.
    const SEEDS_MAX: u64 = 200;

    /// Only the cluster simulator, which has clients and an operator, can notice these.
    const OF_CLUSTERS: &[Mutant] = &[Mutant::RecreatedEpochsRestart];

    fn notice(mutant: Mutant) {
        // The mutant is this thread's alone.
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
