//! Runs the simulation with many seeds, and checks that it detects every mutant.

use crate::simulation::world::World;

const SEEDS: std::ops::Range<u64> = 0..100;
const STEPS: usize = 2_000;

fn run(seed: u64) -> World {
    println!("seed {seed}"); // The test harness shows this only if the run fails.
    let mut world = World::new(seed);
    world.run(STEPS);
    world.heal();
    world.restore_snapshot();
    world
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant() {
    let mut committed = 0;
    for seed in SEEDS {
        let world = run(seed);
        committed += world.committed.values().map(Vec::len).sum::<usize>();
    }
    assert!(
        committed > 10_000,
        "hardly anything was written: {committed}"
    );
}

#[test]
fn a_seed_reproduces_its_run() {
    assert_eq!(run(7).trace(), run(7).trace());
    assert_ne!(run(7).trace(), run(8).trace());
}

mod mutants {
    use std::panic;

    use controller::mutants::{Mutant, choose};

    /// Each mutant must be detected within this many runs.
    const SEEDS_MAX: u64 = 200;

    /// Only the cluster simulator, which has clients and an operator, can detect these.
    const CLUSTER_ONLY: &[Mutant] = &[
        Mutant::RecreatedEpochsRestart,
        Mutant::UndoneEpochsReused,
        Mutant::FirstFileWins,
        Mutant::MissingLineIsDefault,
        Mutant::AbsentBrokersIgnored,
        Mutant::OneCopyCommits,
        Mutant::ControllerGetsReplicas,
        Mutant::UnsyncedLogsSuffice,
        Mutant::NewDurabilityTrusted,
    ];

    fn assert_detected(mutant: Mutant) {
        // The chosen mutant is thread-local, so other tests are not affected.
        choose(Some(mutant));
        let detected =
            (0..SEEDS_MAX).find(|&seed| panic::catch_unwind(|| super::run(seed)).is_err());
        choose(None);
        assert!(detected.is_some(), "{mutant:?} was not detected");
    }

    #[test]
    #[ignore = "it runs many seeds, so it belongs to the gate"]
    fn every_mutant_is_detected() {
        let mutants = Mutant::ALL.iter().copied();
        mutants
            .filter(|it| !CLUSTER_ONLY.contains(it))
            .for_each(assert_detected);
    }
}
