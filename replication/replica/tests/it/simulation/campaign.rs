//! Runs the simulation with many seeds.

use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};

use replica::Durability;

use crate::simulation::world::{Kind, World};

pub(crate) const SYNCED: Kind = Kind {
    replicas: 3,
    durability: Durability::Synced,
    keeps_fetches: false,
    streams: false,
    alters_records: false,
};
pub(crate) const WRITTEN: Kind = Kind {
    replicas: 3,
    durability: Durability::Written,
    keeps_fetches: false,
    streams: false,
    alters_records: false,
};
pub(crate) const STREAMED: Kind = Kind {
    keeps_fetches: true,
    streams: true,
    ..SYNCED
};
pub(crate) const ALTERED: Kind = Kind {
    alters_records: true,
    ..SYNCED
};

/// Runs a simulation, and returns the panic message if an invariant is violated.
pub(crate) fn try_run(world: &mut World) -> Result<(), String> {
    let result = panic::catch_unwind(AssertUnwindSafe(|| world.run()));
    result.map_err(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic
            .downcast::<&str>()
            .map_or_else(|_| String::new(), |text| (*text).into()),
    })
}

/// Runs every seed. A failing seed is run again with tracing, and its trace is printed.
fn run_all(seeds: Range<u64>, kind: Kind) {
    let mut acknowledged = 0;
    let count = seeds.end - seeds.start;
    for seed in seeds {
        let mut world = World::new(seed, kind, false);
        if try_run(&mut world).is_err() {
            let mut traced = World::new(seed, kind, true);
            let violation = try_run(&mut traced).unwrap_err();
            panic!("{}\nseed {seed} of {kind:?}: {violation}", traced.trace());
        }
        acknowledged += world.acknowledged;
    }
    assert!(
        acknowledged > 500 * count,
        "only {acknowledged} records were acknowledged"
    );
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant() {
    run_all(0..400, SYNCED);
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant_with_durability_os() {
    run_all(0..400, WRITTEN);
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant_with_five_replicas() {
    for kind in [SYNCED, WRITTEN] {
        let replicas = 5;
        run_all(0..50, Kind { replicas, ..kind });
    }
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant_when_high_watermarks_are_sent_alone() {
    for mut kind in [SYNCED, WRITTEN] {
        kind.keeps_fetches = true;
        run_all(0..100, kind);
    }
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant_with_false_gaps_and_reused_epochs() {
    run_all(0..100, ALTERED);
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_an_invariant_with_streams() {
    run_all(0..200, STREAMED);
    for mut kind in [WRITTEN, ALTERED] {
        kind.streams = true;
        run_all(0..50, kind);
    }
}

#[test]
fn a_run_is_determined_by_its_seed() {
    let trace = |seed| {
        let mut world = World::new(seed, SYNCED, true);
        world.run();
        world.trace()
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}
