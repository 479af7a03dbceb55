//! Enables each mutant in turn and checks that a test catches it.

use std::panic;

use tier::mutants::{Mutant, choose};

use crate::{commits, garbage, recovery};

fn detector(mutant: Mutant) -> fn() {
    match mutant {
        Mutant::CommitIgnoresEpoch => commits::a_deposed_leader_cannot_commit,
        Mutant::CommitIgnoresHead => commits::only_a_child_of_the_head_is_committed,
        Mutant::DeleteLocalWithoutMatch => {
            commits::a_replica_deletes_only_committed_records_that_the_tier_has
        }
        Mutant::LeaderComparesOnlyOffsets => commits::a_log_matches_if_it_has_the_last_tiered_batch,
        Mutant::SweepDeletesPending | Mutant::SweepDeletesHeadSequence => {
            garbage::an_object_that_may_be_committed_or_adopted_is_overtaken_first
        }
        Mutant::LostCommitsSwept => {
            garbage::objects_of_lost_commits_are_kept_until_their_offsets_are_deleted
        }
        Mutant::UnknownTierDeleted => garbage::a_tier_is_retired_only_if_it_was_removed,
        Mutant::ClaimIgnored => recovery::a_cluster_stops_when_its_claim_is_gone,
        Mutant::RecoveryTrustsPointer => recovery::an_unverified_tier_deletes_and_uploads_nothing,
        Mutant::SuspectLogTrusted => recovery::a_log_from_before_a_recovery_is_compared_in_any_role,
        Mutant::ClaimMovesInCluster => recovery::a_committed_claim_is_in_one_store,
        Mutant::EvictionExpires => {
            garbage::records_that_are_tiered_and_deleted_locally_meanwhile_have_not_expired
        }
    }
}

#[test]
fn every_mutant_is_caught() {
    for &mutant in Mutant::ALL {
        // The mutant is thread-local, so other tests are unaffected.
        choose(Some(mutant));
        let is_caught = panic::catch_unwind(detector(mutant)).is_err();
        choose(None);
        assert!(is_caught, "{mutant:?} was not caught");
    }
}
