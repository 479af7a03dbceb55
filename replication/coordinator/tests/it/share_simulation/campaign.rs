//! Runs the simulation with many seeds, and checks that it catches the mutants of share groups.

use super::world::run;

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn no_run_violates_a_guarantee() {
    let is_full = std::env::var_os("RIVERRUN_FULL").is_some();
    let seeds = 0..if is_full { 2_000 } else { 100 };
    let confirmed: usize = seeds.map(run).sum();
    assert!(confirmed > 2_000, "too few records were acknowledged");
}

pub(super) mod mutants {
    use std::fmt::Debug;

    use coordinator::mutants::Mutant;

    /// The coordinator's mutants that only this simulation has to catch.
    pub(crate) const SHARE_MUTANTS: [Mutant; 10] = [
        Mutant::TokenNotRecorded,
        Mutant::LeaderChoosesToken,
        Mutant::OpenOvertakesStore,
        Mutant::OlderLeaderOpens,
        Mutant::LateStoreWins,
        Mutant::SequenceNotRecorded,
        Mutant::LatestResolvedAgain,
        Mutant::ResetKeepsEpoch,
        Mutant::OpenSetsEpoch,
        Mutant::FailedDeletionStaysInLog,
    ];

    /// Every mutant must be caught within this many runs.
    const SEEDS_MAX: u64 = 500;

    fn assert_caught<M: Copy + Debug>(mutants: &[M], choose: fn(Option<M>)) {
        for mutant in mutants {
            choose(Some(*mutant));
            let fails = |seed: &u64| std::panic::catch_unwind(|| super::run(*seed)).is_err();
            let caught = (0..SEEDS_MAX).find(fails);
            choose(None);
            println!("{mutant:?} is caught by seed {caught:?}");
            assert!(caught.is_some_and(|it| !fails(&it)));
        }
    }

    #[test]
    #[ignore = "it runs many seeds, so it belongs to the gate"]
    fn every_mutant_of_the_leader_is_caught() {
        use share::mutants::Mutant::{LateRejectSucceeds, RetentionEndsLock};
        // These concern no call, so the share crate's own random runs catch them.
        let mut mutants = share::mutants::Mutant::ALL.to_vec();
        mutants.retain(|it| !matches!(it, RetentionEndsLock | LateRejectSucceeds));
        assert_caught(&mutants, share::mutants::choose);
    }

    #[test]
    #[ignore = "it runs many seeds, so it belongs to the gate"]
    fn every_mutant_of_the_coordinator_is_caught() {
        assert_caught(&SHARE_MUTANTS, coordinator::mutants::choose);
    }
}
