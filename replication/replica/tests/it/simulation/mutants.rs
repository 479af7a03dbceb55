//! Enables each mutant in turn and checks that a test or a simulation run catches it.

use std::panic;

use replica::mutants::{Mutant, choose};

use crate::follower::{
    a_follower_that_falls_behind_removed_tombstones_within_an_epoch_starts_again,
    a_log_takes_over_the_start_and_the_epoch_of_its_leader,
    an_electable_follower_never_gives_up_its_end,
};
use crate::leader::a_replica_that_is_added_again_joins_only_by_what_its_new_log_has;
use crate::rivals::a_leader_is_sure_when_no_newer_one_can_have_committed_anything;
use crate::simulation::campaign::{SYNCED, WRITTEN, live};
use crate::simulation::cluster_mutants::{self, ClusterMutant};
use crate::simulation::world::{Kind, World};

/// The number of seeds to try if the recorded one no longer catches a mutant. Any change to the
/// simulation changes the runs.
const SEEDS_MAX: u64 = 2_000;

/// The simulation run or test that catches a mutant.
enum Witness {
    Life(Kind, u64),
    Test(fn()),
}

use Witness::{Life, Test};

impl Witness {
    fn notices(self) -> bool {
        let breaks = |(kind, seed)| live(&mut World::new(seed, kind, false)).is_err();
        match self {
            Test(test) => panic::catch_unwind(test).is_err(),
            Life(kind, seed) => {
                let others = (0..SEEDS_MAX).flat_map(|seed| [(SYNCED, seed), (WRITTEN, seed)]);
                std::iter::once((kind, seed)).chain(others).any(breaks)
            }
        }
    }
}

fn witness(mutant: Mutant) -> Witness {
    match mutant {
        Mutant::PendingJoinIgnored => Life(WRITTEN, 108),
        Mutant::PendingRemovalTaken => Life(SYNCED, 3),
        Mutant::ProposalForgotten => Life(SYNCED, 251),
        Mutant::JoinBelowWatermark => Life(WRITTEN, 73),
        Mutant::JoinBelowEpochStart => Life(WRITTEN, 515),
        Mutant::SilentReplicaIgnored => Life(WRITTEN, 1),
        Mutant::DivergingFetchCounts => Life(WRITTEN, 6),
        Mutant::WatermarkBelowMinimum => Life(SYNCED, 2),
        Mutant::LeaderCountsWritten => Life(SYNCED, 0),
        Mutant::FollowerPromisesWritten => Life(SYNCED, 33),
        Mutant::TruncatedToWatermark => Life(SYNCED, 14),
        Mutant::TruncatedByLateAnswer => Life(SYNCED, 15),
        // Thousands of simulation runs do not catch this mutant.
        Mutant::EmptyEpochIgnored => Test(a_log_takes_over_the_start_and_the_epoch_of_its_leader),
        Mutant::ShortLogKeepsPlace => Life(SYNCED, 7),
        Mutant::PowerFailureIgnored => Life(WRITTEN, 5),
        // This simulation never reads from a stale leader. The cluster simulation does.
        Mutant::NewerLeaderIgnored => {
            Test(a_leader_is_sure_when_no_newer_one_can_have_committed_anything)
        }
        Mutant::LossForgotten => Life(WRITTEN, 27),
        // This simulation has no reassignment, topic deletion or compaction. The cluster simulation
        // does.
        Mutant::ProgressOutlivesReplica => {
            Test(a_replica_that_is_added_again_joins_only_by_what_its_new_log_has)
        }
        Mutant::ElectableFollowerEmptied => Test(an_electable_follower_never_gives_up_its_end),
        Mutant::MissedTombstoneIgnored => {
            Test(a_follower_that_falls_behind_removed_tombstones_within_an_epoch_starts_again)
        }
    }
}

#[expect(clippy::match_same_arms, reason = "two may show in one life")]
fn cluster_witness(mutant: ClusterMutant) -> Witness {
    match mutant {
        ClusterMutant::BlankDiskKeepsPlace => Life(SYNCED, 0),
        ClusterMutant::UncleanElection => Life(SYNCED, 0),
        ClusterMutant::LeadershipSurvivesRestart => Life(SYNCED, 1),
        ClusterMutant::OldMetadataObeyed => Life(SYNCED, 0),
        ClusterMutant::OutdatedProposalTaken => Life(SYNCED, 621),
        ClusterMutant::OldProcessRegistered => Life(WRITTEN, 5_093),
        ClusterMutant::AnyRegistrationReplaced => Life(SYNCED, 307),
        ClusterMutant::EligibleStayAtMinimum => Life(SYNCED, 127),
        ClusterMutant::EligibleGoBelowMinimum => Life(SYNCED, 1),
        ClusterMutant::MinimumFromFile => Life(SYNCED, 45),
        ClusterMutant::ReplacedDiskRefused => Life(WRITTEN, 8),
        ClusterMutant::RecoveredCountsAsSynced => Life(SYNCED, 284),
        ClusterMutant::FirstLogElected => Life(WRITTEN, 1),
        ClusterMutant::FewLogsCompared => Life(WRITTEN, 23),
        ClusterMutant::OldLogEndsCompared => Life(WRITTEN, 119),
    }
}

#[test]
fn every_mutant_of_leaders_and_followers_is_noticed() {
    for &mutant in Mutant::ALL {
        // The mutant is thread-local, so other tests are unaffected.
        choose(Some(mutant));
        let is_noticed = witness(mutant).notices();
        choose(None);
        assert!(is_noticed, "{mutant:?} was not noticed");
    }
}

#[test]
fn every_mutant_of_the_cluster_is_noticed() {
    for &mutant in ClusterMutant::ALL {
        cluster_mutants::choose(Some(mutant));
        let is_noticed = cluster_witness(mutant).notices();
        cluster_mutants::choose(None);
        assert!(is_noticed, "{mutant:?} was not noticed");
    }
}
