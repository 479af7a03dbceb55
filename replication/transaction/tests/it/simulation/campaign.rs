//! Runs many seeds, with and without mutants. `RIVERRUN_FULL=1` runs fifty times as many.
//!
//! A seed that fails is run again with a trace of its events.

use super::world::run;

#[test]
fn transactions_are_atomic_and_never_hang() {
    let is_full = std::env::var_os("RIVERRUN_FULL").is_some();
    let seeds = if is_full { 25_000 } else { 500 };
    let mut committed = 0;
    for seed in 0..seeds {
        committed += run(seed, false).unwrap_or_else(|violation| {
            assert_eq!(
                run(seed, true).as_ref(),
                Err(&violation),
                "runs are deterministic"
            );
            panic!("seed {seed}: {violation}")
        });
    }
    println!("{committed} transactions were committed in {seeds} seeds");
    assert!(committed as u64 > 5 * seeds, "only {committed} commits");
}

#[cfg(feature = "mutants")]
#[test]
fn every_mutant_is_caught() {
    let mut survivors = Vec::new();
    for &mutant in transaction::Mutant::ALL {
        transaction::choose(Some(mutant));
        match (0..1_500).find_map(|seed| Some((seed, run(seed, false).err()?))) {
            Some((seed, violation)) => println!("{mutant:?}: seed {seed}: {violation}"),
            None => survivors.push(mutant),
        }
    }
    assert_eq!(survivors, []);
}
