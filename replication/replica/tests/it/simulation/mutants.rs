//! Enables each mutant in turn and checks that a test or a simulation run catches it.

use std::panic;

use Detector::{SimRun, Test};
use replica::mutants::{Mutant, choose};

use crate::follower::{
    a_follower_restarts_if_it_misses_tombstones_within_an_epoch,
    a_log_inherits_the_log_start_and_epoch_of_its_leader,
    an_electable_follower_never_restarts_at_a_lower_offset,
};
use crate::leader::{
    a_readded_replica_does_not_inherit_earlier_progress,
    leadership_is_confirmed_when_no_newer_leader_can_have_committed,
};
use crate::linger::the_wait_follows_the_jitter_and_not_the_distance;
use crate::simulation::campaign::{ALTERED, STREAMED, SYNCED, WRITTEN, try_run};
use crate::simulation::cluster_mutants::{self, ClusterMutant};
use crate::simulation::world::{Kind, World};
use crate::tiered::a_log_that_ends_at_the_leaders_start_is_compared_with_the_tier;
use crate::{load, streams};

/// The number of seeds to try if the recorded one no longer catches a mutant. Any change to the
/// simulation changes the runs.
const SEEDS_MAX: u64 = 2_000;

/// The simulation run or test that catches a mutant.
enum Detector {
    SimRun(Kind, u64),
    Test(fn()),
}

impl Detector {
    fn catches(self) -> bool {
        let breaks = |(kind, seed)| try_run(&mut World::new(seed, kind, false)).is_err();
        match self {
            Test(test) => panic::catch_unwind(test).is_err(),
            SimRun(kind, seed) => {
                let others = (0..SEEDS_MAX)
                    .flat_map(|seed| [SYNCED, WRITTEN, ALTERED, STREAMED].map(|it| (it, seed)));
                std::iter::once((kind, seed)).chain(others).any(breaks)
            }
        }
    }
}

fn detector(mutant: Mutant) -> Detector {
    match mutant {
        Mutant::PendingJoinIgnored => SimRun(WRITTEN, 108),
        Mutant::PendingRemovalTaken => SimRun(SYNCED, 3),
        Mutant::ProposalForgotten => SimRun(SYNCED, 251),
        Mutant::JoinBelowWatermark => SimRun(WRITTEN, 73),
        Mutant::JoinBelowEpochStart => SimRun(WRITTEN, 515),
        Mutant::SilentReplicaIgnored => SimRun(WRITTEN, 1),
        Mutant::DivergingFetchCounts => SimRun(WRITTEN, 6),
        Mutant::WatermarkBelowMinimum => SimRun(SYNCED, 2),
        Mutant::LeaderCountsWritten => SimRun(SYNCED, 0),
        Mutant::FollowerPromisesWritten => SimRun(SYNCED, 33),
        Mutant::TruncatedToWatermark => SimRun(SYNCED, 14),
        Mutant::TruncatedByLateAnswer => SimRun(SYNCED, 15),
        // Thousands of simulation runs do not catch this mutant.
        Mutant::EmptyEpochIgnored => Test(a_log_inherits_the_log_start_and_epoch_of_its_leader),
        Mutant::ShortLogKeepsPlace => SimRun(SYNCED, 7),
        Mutant::PowerFailureIgnored => SimRun(WRITTEN, 5),
        // This simulation never reads from a stale leader. The cluster simulation does.
        Mutant::NewerLeaderIgnored => {
            Test(leadership_is_confirmed_when_no_newer_leader_can_have_committed)
        }
        Mutant::FalseGapCopied | Mutant::LastBatchNotCompared => SimRun(ALTERED, 0),
        Mutant::StreamGapCopied | Mutant::StreamOutlivesLeader | Mutant::StreamTruncates => {
            SimRun(STREAMED, 0)
        }
        // In this simulation, logs accept all records and links have no queues. The simulation of
        // whole nodes catches these too.
        Mutant::DroppedRecordsAwaited => Test(streams::dropped_records_are_fetched_again),
        Mutant::WindowIgnored => Test(streams::only_persisted_records_leave_the_window),
        Mutant::CatchUpNotLimited => Test(streams::catching_up_fills_a_link_but_not_its_queue),
        Mutant::CatchUpIgnoresGrowth => Test(streams::catching_up_outruns_the_producers),
        Mutant::LatencyTimedFromReport => Test(crate::peers::a_busy_distant_follower_leaves_once),
        Mutant::BacklogCountsAsSlow => Test(load::a_backlog_removes_no_follower_of_a_similar_speed),
        Mutant::LoadExcusesSlowNode => {
            Test(load::a_slow_follower_of_a_saturated_cluster_leaves_within_seconds)
        }
        Mutant::CheckpointCountsAsSlow => {
            Test(load::a_checkpoint_removes_no_follower_but_a_disk_that_writes_nothing_does)
        }
        Mutant::BurstsCountAsCapacity => Test(load::nodes_that_take_turns_at_a_backlog_stay),
        Mutant::StatedLimitIgnored => Test(load::a_stated_bandwidth_bounds_what_is_expected),
        Mutant::TrickleCountsAsCapacity => {
            Test(load::a_trickle_to_other_nodes_hides_no_slow_follower)
        }
        Mutant::QueuedProbesCount => Test(load::probes_that_wait_behind_a_backlog_show_no_distance),
        Mutant::LoneFollowerCondemned => {
            Test(load::a_follower_without_a_comparison_gives_no_slow_sample)
        }
        Mutant::LastFollowerRemoved => {
            Test(load::the_last_follower_leaves_only_for_more_than_being_slow)
        }
        Mutant::LeaderStallBlamed => {
            Test(load::a_stall_of_the_leader_is_not_the_latency_of_its_follower)
        }
        Mutant::IdleLinkLosesLeaders
        | Mutant::SlowLinkKeepsLeaders
        | Mutant::SaturatedLinkLosesLeaders => {
            Test(load::a_leader_hands_over_only_if_other_links_are_much_faster)
        }
        Mutant::FrameAwaitsReport => Test(the_wait_follows_the_jitter_and_not_the_distance),
        Mutant::LossForgotten => SimRun(WRITTEN, 27),
        // This simulation has no reassignment, topic deletion or compaction. The cluster simulation
        // does.
        Mutant::ProgressOutlivesReplica => {
            Test(a_readded_replica_does_not_inherit_earlier_progress)
        }
        Mutant::ElectableFollowerEmptied => {
            Test(an_electable_follower_never_restarts_at_a_lower_offset)
        }
        Mutant::MissedTombstoneIgnored => {
            Test(a_follower_restarts_if_it_misses_tombstones_within_an_epoch)
        }
        // Tiered partitions are simulated in the controller's tests.
        Mutant::FollowerTrustsLeader => {
            Test(a_log_that_ends_at_the_leaders_start_is_compared_with_the_tier)
        }
    }
}

#[expect(clippy::match_same_arms, reason = "one run can catch several mutants")]
fn cluster_detector(mutant: ClusterMutant) -> Detector {
    match mutant {
        ClusterMutant::BlankDiskKeepsPlace => SimRun(SYNCED, 0),
        ClusterMutant::UncleanElection => SimRun(SYNCED, 0),
        ClusterMutant::LeadershipSurvivesRestart => SimRun(SYNCED, 1),
        ClusterMutant::OldMetadataObeyed => SimRun(SYNCED, 0),
        ClusterMutant::OutdatedProposalTaken => SimRun(SYNCED, 621),
        ClusterMutant::OldProcessRegistered => SimRun(WRITTEN, 5_093),
        ClusterMutant::AnyRegistrationReplaced => SimRun(SYNCED, 307),
        ClusterMutant::EligibleStayAtMinimum => SimRun(SYNCED, 127),
        ClusterMutant::EligibleGoBelowMinimum => SimRun(SYNCED, 1),
        ClusterMutant::MinimumFromFile => SimRun(SYNCED, 45),
        ClusterMutant::ReplacedDiskRefused => SimRun(WRITTEN, 8),
        ClusterMutant::RecoveredCountsAsSynced => SimRun(SYNCED, 284),
        ClusterMutant::FirstLogElected => SimRun(WRITTEN, 1),
        ClusterMutant::FewLogsCompared => SimRun(WRITTEN, 23),
        ClusterMutant::OldLogEndsCompared => SimRun(WRITTEN, 119),
    }
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn every_mutant_of_leaders_and_followers_is_caught() {
    for &mutant in Mutant::ALL {
        // The mutant is thread-local, so other tests are unaffected.
        choose(Some(mutant));
        let is_caught = detector(mutant).catches();
        choose(None);
        assert!(is_caught, "{mutant:?} was not caught");
    }
}

#[test]
#[ignore = "it runs many seeds, so it belongs to the gate"]
fn every_mutant_of_the_cluster_is_caught() {
    for &mutant in ClusterMutant::ALL {
        cluster_mutants::choose(Some(mutant));
        let is_caught = cluster_detector(mutant).catches();
        cluster_mutants::choose(None);
        assert!(is_caught, "{mutant:?} was not caught");
    }
}
