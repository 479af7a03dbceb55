//! Runs the simulation with many seeds.

use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};

use replica::Durability;

use crate::simulation::world::{Kind, World};

pub(crate) const SYNCED: Kind = Kind {
    replicas: 3,
    durability: Durability::Synced,
};
pub(crate) const WRITTEN: Kind = Kind {
    replicas: 3,
    durability: Durability::Written,
};

/// Runs a simulation, and returns the panic message if an invariant is violated.
pub(crate) fn live(world: &mut World) -> Result<(), String> {
    let result = panic::catch_unwind(AssertUnwindSafe(|| world.live()));
    result.map_err(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic
            .downcast::<&str>()
            .map_or_else(|_| String::new(), |text| (*text).into()),
    })
}

/// Runs every seed. A failing seed is run again with tracing, and its trace is printed.
fn live_all(seeds: Range<u64>, kind: Kind) {
    let mut acknowledged = 0;
    let count = seeds.end - seeds.start;
    for seed in seeds {
        let mut world = World::new(seed, kind, false);
        if live(&mut world).is_err() {
            let mut again = World::new(seed, kind, true);
            let broken = live(&mut again).unwrap_err();
            panic!("{}\nseed {seed} of {kind:?}: {broken}", again.story());
        }
        acknowledged += world.acknowledged;
    }
    assert!(
        acknowledged > 500 * count,
        "only {acknowledged} records were acknowledged"
    );
}

#[test]
fn no_life_breaks_a_promise() {
    live_all(0..400, SYNCED);
}

#[test]
fn no_life_breaks_a_promise_with_durability_os() {
    live_all(0..400, WRITTEN);
}

#[test]
fn no_life_of_five_replicas_breaks_a_promise() {
    for kind in [SYNCED, WRITTEN] {
        let replicas = 5;
        live_all(0..50, Kind { replicas, ..kind });
    }
}

#[test]
fn a_life_repeats_by_its_seed() {
    let story = |seed| {
        let mut world = World::new(seed, SYNCED, true);
        world.live();
        world.story()
    };
    assert_eq!(story(7), story(7));
    assert_ne!(story(7), story(8));
}
