//! Mutants: deliberate bugs in the broker that the simulator must catch to prove that it is
//! sensitive enough.

use broker::mutants::Mutant as Broker;
use controller::mutants::Mutant as Controller;
use coordinator::mutants::Mutant as Group;
use quorum::mutants::Mutant as Quorum;
use replica::mutants::Mutant as Replica;
use storage::mutants::Mutant as Storage;

use crate::life::Kind;

/// A mutant of any crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chosen {
    Storage(Storage),
    /// A mutant of the group coordinator.
    Group(Group),
    Replica(Replica),
    Controller(Controller),
    Quorum(Quorum),
    Broker(Broker),
}

/// The mutants that node and storage runs catch, by name. The remaining coordinator mutants need
/// longer runs or other clients, and are covered by the coordinator's own simulation.
const OF_NODES: &[(&str, Chosen)] = &[
    (
        "acknowledge-before-sync",
        Chosen::Storage(Storage::AcknowledgeBeforeSync),
    ),
    (
        "checkpoint-without-segment-sync",
        Chosen::Storage(Storage::CheckpointWithoutSegmentSync),
    ),
    (
        "stale-frame-accepted",
        Chosen::Storage(Storage::StaleFrameAccepted),
    ),
    ("padded-redo", Chosen::Storage(Storage::PaddedRedo)),
    (
        "stale-sync-moves-durable",
        Chosen::Storage(Storage::StaleSyncMovesDurable),
    ),
    (
        "directory-not-synced",
        Chosen::Storage(Storage::DirectoryNotSynced),
    ),
    (
        "checksums-without-secret",
        Chosen::Storage(Storage::ChecksumsWithoutSecret),
    ),
    (
        "damaged-head-passed-over",
        Chosen::Storage(Storage::DamagedHeadPassedOver),
    ),
    (
        "direct-frame-before-sync",
        Chosen::Storage(Storage::DirectFrameBeforeSync),
    ),
    (
        "deletion-told-early",
        Chosen::Storage(Storage::DeletionToldEarly),
    ),
    (
        "unknown-log-removed",
        Chosen::Storage(Storage::UnknownLogRemoved),
    ),
    (
        "tombstone-removed-early",
        Chosen::Storage(Storage::TombstoneRemovedEarly),
    ),
    (
        "compacted-before-sync",
        Chosen::Storage(Storage::CompactedBeforeSync),
    ),
    ("copy-restamped", Chosen::Storage(Storage::CopyRestamped)),
    (
        "older-epoch-dropped",
        Chosen::Storage(Storage::OlderEpochDropped),
    ),
    (
        "watermark-ahead-of-sync",
        Chosen::Storage(Storage::WatermarkAheadOfSync),
    ),
    (
        "commit-before-durable",
        Chosen::Group(Group::AcknowledgeBeforeDurable),
    ),
    (
        "sync-before-durable",
        Chosen::Group(Group::SyncBeforeDurable),
    ),
    (
        "sessions-forgotten-at-load",
        Chosen::Group(Group::SessionsForgottenAtLoad),
    ),
    ("first-commit-stays", Chosen::Group(Group::FirstCommitStays)),
    ("generation-stays", Chosen::Group(Group::GenerationStays)),
    (
        "missing-segment-skipped",
        Chosen::Storage(Storage::MissingSegmentSkipped),
    ),
    (
        "truncation-forgets-producers",
        Chosen::Storage(Storage::TruncationForgetsProducers),
    ),
];

/// The mutants that only cluster runs catch.
const OF_CLUSTERS: &[(&str, Chosen)] = &[
    (
        "power-failure-ignored",
        Chosen::Replica(Replica::PowerFailureIgnored),
    ),
    (
        "newer-leader-ignored",
        Chosen::Replica(Replica::NewerLeaderIgnored),
    ),
];

/// The mutants that only operations runs catch.
const OF_OPERATIONS: &[(&str, Chosen)] = &[
    (
        "restored-disk-trusted",
        Chosen::Broker(Broker::RestoredDiskTrusted),
    ),
    (
        "new-log-start-not-sent",
        Chosen::Broker(Broker::NewLogStartNotSent),
    ),
    (
        "progress-outlives-replica",
        Chosen::Replica(Replica::ProgressOutlivesReplica),
    ),
    (
        "electable-follower-emptied",
        Chosen::Replica(Replica::ElectableFollowerEmptied),
    ),
    (
        "missed-tombstone-ignored",
        Chosen::Replica(Replica::MissedTombstoneIgnored),
    ),
    (
        "tombstone-removed-past-damage",
        Chosen::Storage(Storage::TombstoneRemovedPastDamage),
    ),
    (
        "emptied-segment-kept",
        Chosen::Storage(Storage::EmptiedSegmentKept),
    ),
    (
        "recreated-epochs-restart",
        Chosen::Controller(Controller::RecreatedEpochsRestart),
    ),
    (
        "lost-entries-not-reported",
        Chosen::Quorum(Quorum::LostEntriesNotReported),
    ),
    (
        "restored-voter-votes-freely",
        Chosen::Quorum(Quorum::RestoredVoterVotesFreely),
    ),
    (
        "demoted-voter-removed",
        Chosen::Broker(Broker::DemotedVoterRemoved),
    ),
    (
        "removed-broker-stays-member",
        Chosen::Broker(Broker::RemovedBrokerStaysMember),
    ),
    (
        "one-address-dialed",
        Chosen::Broker(Broker::OneAddressDialed),
    ),
    ("lone-member-waits", Chosen::Broker(Broker::LoneMemberWaits)),
    (
        "recovery-keeps-image",
        Chosen::Broker(Broker::RecoveryKeepsImage),
    ),
    (
        "recovery-applied-while-running",
        Chosen::Broker(Broker::RecoveryAppliedWhileRunning),
    ),
    (
        "own-registration-expected",
        Chosen::Broker(Broker::OwnRegistrationExpected),
    ),
    (
        "forward-falls-back",
        Chosen::Broker(Broker::ForwardFallsBack),
    ),
    (
        "min-isr-shown-not-enforced",
        Chosen::Broker(Broker::MinIsrShownNotEnforced),
    ),
];

fn all() -> impl Iterator<Item = &'static (&'static str, Chosen)> {
    OF_NODES.iter().chain(OF_CLUSTERS).chain(OF_OPERATIONS)
}

/// Returns a mutant's name on the command line.
pub(crate) fn name(mutant: Chosen) -> &'static str {
    let found = all().find(|(_, it)| *it == mutant);
    found.map_or("a rule without a name", |(name, _)| name)
}

/// Looks up a mutant by name. `all` selects every mutant.
pub(crate) fn named(text: &str) -> Option<Vec<Chosen>> {
    let found = all().filter(|(name, _)| text == "all" || text == *name);
    let found: Vec<Chosen> = found.map(|(_, mutant)| *mutant).collect();
    (!found.is_empty()).then_some(found)
}

/// Returns the kinds of run that can catch a mutant, or `None` if the default kinds can.
pub(crate) fn kinds(mutant: Chosen) -> Option<Vec<Kind>> {
    let tables = [
        (OF_CLUSTERS, Kind::Cluster),
        (OF_OPERATIONS, Kind::Operations),
    ];
    let has_it = |(table, _): &(&[(&str, Chosen)], Kind)| table.iter().any(|(_, it)| *it == mutant);
    tables.into_iter().find(has_it).map(|(_, kind)| vec![kind])
}

/// Enables or disables a mutant. Returns whether this build supports mutants.
#[cfg(feature = "mutants")]
pub(crate) fn choose(mutant: Chosen, is_on: bool) -> bool {
    match mutant {
        Chosen::Storage(mutant) => storage::mutants::choose(is_on.then_some(mutant)),
        Chosen::Group(mutant) => coordinator::mutants::choose(is_on.then_some(mutant)),
        Chosen::Replica(mutant) => replica::mutants::choose(is_on.then_some(mutant)),
        Chosen::Controller(mutant) => controller::mutants::choose(is_on.then_some(mutant)),
        Chosen::Quorum(mutant) => quorum::mutants::choose(is_on.then_some(mutant)),
        Chosen::Broker(mutant) => broker::mutants::choose(is_on.then_some(mutant)),
    }
    true
}

/// Returns `false`, because this build has no mutants.
#[cfg(not(feature = "mutants"))]
pub(crate) fn choose(_: Chosen, _: bool) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_is_found_by_its_name() {
        for &(text, mutant) in all() {
            assert_eq!(named(text), Some(vec![mutant]));
            assert_eq!(name(mutant), text);
        }
        assert_eq!(named("all").map(|all| all.len()), Some(all().count()));
        let storage = all().filter(|(_, it)| matches!(it, Chosen::Storage(_)));
        assert_eq!(storage.count(), Storage::ALL.len());
        let broker = all().filter(|(_, it)| matches!(it, Chosen::Broker(_)));
        assert_eq!(broker.count(), Broker::ALL.len());
    }
}
