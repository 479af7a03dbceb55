//! Runs many seeds, with and without mutants. `RIVERRUN_FULL=1` runs twenty times as many.
//!
//! A seed that fails is run again with a trace of its events.

use super::world::run;

#[test]
fn transactions_are_atomic_and_never_hang() {
    let is_full = std::env::var_os("RIVERRUN_FULL").is_some();
    let seeds = if is_full { 6_000 } else { 300 };
    let mut committed = 0;
    for seed in 0..seeds {
        committed += run(seed, false).unwrap_or_else(|violation| {
            let traced = run(seed, true);
            assert_eq!(traced.as_ref(), Err(&violation), "runs are deterministic");
            panic!("seed {seed}: {violation}")
        });
    }
    println!("{committed} transactions were committed in {seeds} seeds");
    assert!(committed as u64 > 10 * seeds, "only {committed} commits");
}

mod mutants {
    use transaction::{Mutant, choose};

    use super::run;

    #[test]
    fn every_mutant_fails_a_seed_that_otherwise_passes() {
        // This log is never restored. The rollback runs of whole nodes catch that mutant.
        let is_reachable = |it: &&Mutant| **it != Mutant::InheritedProducerIdKept;
        for &mutant in Mutant::ALL.iter().filter(is_reachable) {
            choose(Some(mutant));
            let caught = (0..1_500).find_map(|seed| Some((seed, run(seed, false).err()?)));
            let (seed, violation) = caught.unwrap_or_else(|| panic!("{mutant:?} survives"));
            println!("{mutant:?}: seed {seed}: {violation}");
            choose(None);
            assert_eq!(run(seed, false).err(), None, "seed {seed}");
        }
    }
}
