//! Mutants: deliberate bugs in the broker that the simulator must catch to prove that it is
//! sensitive enough.

use broker::mutants::Mutant as Broker;
use broker::mutants::shares::Mutant as Serving;
use config::mutants::Mutant as Config;
use controller::mutants::Mutant as Controller;
use coordinator::mutants::Mutant as Group;
use mirror::mutants::Mutant as Mirror;
use quorum::mutants::Mutant as Quorum;
use replica::mutants::Mutant as Replica;
use share::mutants::Mutant as Share;
use storage::mutants::Mutant as Storage;
use tier::mutants::Mutant as Tier;
use transaction::Mutant as Transaction;

use crate::run::Kind;

/// A mutant of any crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    Storage(Storage),
    /// A mutant of the group coordinator.
    Group(Group),
    Replica(Replica),
    Controller(Controller),
    Quorum(Quorum),
    Broker(Broker),
    Transaction(Transaction),
    /// A mutant of the mirror's copier or commands.
    Mirror(Mirror),
    Config(Config),
    Share(Share),
    /// A mutant of the broker's part of share groups.
    Serving(Serving),
    Tier(Tier),
}

/// The mutants that node and storage runs catch, by name. The remaining coordinator mutants need
/// longer runs or other clients, and are covered by the coordinator's own simulation.
const NODE_MUTANTS: &[(&str, Mutant)] = &[
    (
        "acknowledge-before-sync",
        Mutant::Storage(Storage::AcknowledgeBeforeSync),
    ),
    (
        "checkpoint-without-segment-sync",
        Mutant::Storage(Storage::CheckpointWithoutSegmentSync),
    ),
    (
        "stale-frame-accepted",
        Mutant::Storage(Storage::StaleFrameAccepted),
    ),
    (
        "frame-kept-until-response",
        Mutant::Broker(Broker::FrameKeptUntilResponse),
    ),
    (
        "fetch-waits-for-memory",
        Mutant::Broker(Broker::FetchWaitsForMemory),
    ),
    (
        "fetch-parks-after-change",
        Mutant::Broker(Broker::FetchParksAfterChange),
    ),
    (
        "fetch-checks-changes-late",
        Mutant::Broker(Broker::FetchChecksChangesLate),
    ),
    (
        "directories-share-append-queue",
        Mutant::Broker(Broker::DirectoriesShareAppendQueue),
    ),
    (
        "append-waits-without-limit",
        Mutant::Broker(Broker::AppendWaitsWithoutLimit),
    ),
    (
        "marker-waits-without-limit",
        Mutant::Broker(Broker::MarkerWaitsWithoutLimit),
    ),
    (
        "refused-plain-batch-overtaken",
        Mutant::Broker(Broker::RefusedPlainBatchOvertaken),
    ),
    ("padded-redo", Mutant::Storage(Storage::PaddedRedo)),
    (
        "stale-sync-moves-durable",
        Mutant::Storage(Storage::StaleSyncMovesDurable),
    ),
    (
        "directory-not-synced",
        Mutant::Storage(Storage::DirectoryNotSynced),
    ),
    (
        "checksums-without-secret",
        Mutant::Storage(Storage::ChecksumsWithoutSecret),
    ),
    (
        "damaged-head-passed-over",
        Mutant::Storage(Storage::DamagedHeadPassedOver),
    ),
    (
        "direct-frame-before-sync",
        Mutant::Storage(Storage::DirectFrameBeforeSync),
    ),
    (
        "freed-before-written",
        Mutant::Storage(Storage::FreedBeforeWritten),
    ),
    (
        "deletion-told-early",
        Mutant::Storage(Storage::DeletionToldEarly),
    ),
    (
        "unknown-log-removed",
        Mutant::Storage(Storage::UnknownLogRemoved),
    ),
    (
        "tombstone-removed-early",
        Mutant::Storage(Storage::TombstoneRemovedEarly),
    ),
    (
        "compacted-before-sync",
        Mutant::Storage(Storage::CompactedBeforeSync),
    ),
    ("copy-restamped", Mutant::Storage(Storage::CopyRestamped)),
    (
        "older-epoch-dropped",
        Mutant::Storage(Storage::OlderEpochDropped),
    ),
    (
        "watermark-ahead-of-sync",
        Mutant::Storage(Storage::WatermarkAheadOfSync),
    ),
    (
        "commit-before-durable",
        Mutant::Group(Group::AcknowledgeBeforeDurable),
    ),
    (
        "sync-before-durable",
        Mutant::Group(Group::SyncBeforeDurable),
    ),
    (
        "sessions-forgotten-at-load",
        Mutant::Group(Group::SessionsForgottenAtLoad),
    ),
    ("first-commit-stays", Mutant::Group(Group::FirstCommitStays)),
    ("generation-stays", Mutant::Group(Group::GenerationStays)),
    (
        "missing-segment-skipped",
        Mutant::Storage(Storage::MissingSegmentSkipped),
    ),
    (
        "truncation-forgets-producers",
        Mutant::Storage(Storage::TruncationForgetsProducers),
    ),
    (
        "discarded-group-is-clean",
        Mutant::Storage(Storage::DiscardedGroupIsClean),
    ),
    (
        "repair-keeps-aborted",
        Mutant::Storage(Storage::RepairKeepsAborted),
    ),
    (
        "last-stable-guessed",
        Mutant::Storage(Storage::LastStableGuessed),
    ),
];

/// The mutants that only cluster runs catch.
const CLUSTER_MUTANTS: &[(&str, Mutant)] = &[
    (
        "power-failure-ignored",
        Mutant::Replica(Replica::PowerFailureIgnored),
    ),
    (
        "newer-leader-ignored",
        Mutant::Replica(Replica::NewerLeaderIgnored),
    ),
    (
        "hung-shard-keeps-lease",
        Mutant::Broker(Broker::HungShardKeepsLease),
    ),
    (
        "hung-shard-keeps-clients",
        Mutant::Broker(Broker::HungShardKeepsClients),
    ),
    (
        "deaf-broker-keeps-lease",
        Mutant::Broker(Broker::DeafBrokerKeepsLease),
    ),
    (
        "hung-disk-keeps-lease",
        Mutant::Broker(Broker::HungDiskKeepsLease),
    ),
    (
        "isolated-leader-serves",
        Mutant::Broker(Broker::IsolatedLeaderServes),
    ),
    (
        "followers-not-probed",
        Mutant::Broker(Broker::FollowersNotProbed),
    ),
    (
        "stale-metadata-keeps-clients",
        Mutant::Broker(Broker::StaleMetadataKeepsClients),
    ),
    (
        "stale-leader-hinted",
        Mutant::Broker(Broker::StaleLeaderHinted),
    ),
    (
        "leader-without-followers-stays",
        Mutant::Broker(Broker::LeaderWithoutFollowersStays),
    ),
    ("slow-leader-stays", Mutant::Broker(Broker::SlowLeaderStays)),
    (
        "follower-disks-ignored",
        Mutant::Broker(Broker::FollowerDisksIgnored),
    ),
];

/// The mutants that only operations runs catch.
const OPERATIONS_MUTANTS: &[(&str, Mutant)] = &[
    (
        "restored-disk-trusted",
        Mutant::Broker(Broker::RestoredDiskTrusted),
    ),
    (
        "new-log-start-not-sent",
        Mutant::Broker(Broker::NewLogStartNotSent),
    ),
    (
        "progress-outlives-replica",
        Mutant::Replica(Replica::ProgressOutlivesReplica),
    ),
    (
        "electable-follower-emptied",
        Mutant::Replica(Replica::ElectableFollowerEmptied),
    ),
    (
        "missed-tombstone-ignored",
        Mutant::Replica(Replica::MissedTombstoneIgnored),
    ),
    (
        "tombstone-removed-past-damage",
        Mutant::Storage(Storage::TombstoneRemovedPastDamage),
    ),
    (
        "emptied-segment-kept",
        Mutant::Storage(Storage::EmptiedSegmentKept),
    ),
    (
        "recreated-epochs-restart",
        Mutant::Controller(Controller::RecreatedEpochsRestart),
    ),
    (
        "lost-entries-not-reported",
        Mutant::Quorum(Quorum::LostEntriesNotReported),
    ),
    (
        "restored-voter-votes-freely",
        Mutant::Quorum(Quorum::RestoredVoterVotesFreely),
    ),
    ("older-copy-votes", Mutant::Quorum(Quorum::OlderCopyVotes)),
    ("term-ids-ignored", Mutant::Quorum(Quorum::TermIdsIgnored)),
    (
        "rolled-back-leader-stays",
        Mutant::Quorum(Quorum::RolledBackLeaderStays),
    ),
    (
        "stalled-leader-stays",
        Mutant::Quorum(Quorum::StalledLeaderStays),
    ),
    (
        "undone-epochs-reused",
        Mutant::Controller(Controller::UndoneEpochsReused),
    ),
    (
        "controller-gets-replicas",
        Mutant::Controller(Controller::ControllerGetsReplicas),
    ),
    (
        "demoted-voter-removed",
        Mutant::Broker(Broker::DemotedVoterRemoved),
    ),
    (
        "removed-broker-stays-member",
        Mutant::Broker(Broker::RemovedBrokerStaysMember),
    ),
    (
        "one-address-dialed",
        Mutant::Broker(Broker::OneAddressDialed),
    ),
    ("lone-member-waits", Mutant::Broker(Broker::LoneMemberWaits)),
    (
        "recovery-keeps-image",
        Mutant::Broker(Broker::RecoveryKeepsImage),
    ),
    (
        "recovery-applied-while-running",
        Mutant::Broker(Broker::RecoveryAppliedWhileRunning),
    ),
    (
        "forward-falls-back",
        Mutant::Broker(Broker::ForwardFallsBack),
    ),
    (
        "min-isr-shown-not-enforced",
        Mutant::Config(Config::MinIsrShownNotEnforced),
    ),
    (
        "forwarded-client-trusted",
        Mutant::Broker(Broker::ForwardedClientTrusted),
    ),
    (
        "serves-before-metadata",
        Mutant::Broker(Broker::ServesBeforeMetadata),
    ),
    (
        "login-before-metadata",
        Mutant::Broker(Broker::LoginBeforeMetadata),
    ),
];

/// The mutants that transactions runs catch. The transaction crate's own simulation catches all of
/// its mutants, and those here show that whole nodes and real clients would notice them too.
const TRANSACTIONS_MUTANTS: &[(&str, Mutant)] = &[
    (
        "ongoing-before-markers",
        Mutant::Transaction(Transaction::OngoingBeforeMarkers),
    ),
    (
        "previous-markers-sent-again",
        Mutant::Transaction(Transaction::PreviousMarkersSentAgain),
    ),
    (
        "previous-partitions-inherited",
        Mutant::Transaction(Transaction::PreviousPartitionsInherited),
    ),
    (
        "inherited-connections-closed",
        Mutant::Transaction(Transaction::InheritedConnectionsClosed),
    ),
    (
        "connection-outlives-epoch",
        Mutant::Transaction(Transaction::ConnectionOutlivesEpoch),
    ),
    (
        "end-on-older-connection",
        Mutant::Transaction(Transaction::EndOnOlderConnection),
    ),
    (
        "marker-restarts-sequences",
        Mutant::Transaction(Transaction::MarkerRestartsSequences),
    ),
    (
        "deletion-restarts-sequences",
        Mutant::Transaction(Transaction::DeletionRestartsSequences),
    ),
    (
        "only-sequence-zero-comes-first",
        Mutant::Broker(Broker::OnlySequenceZeroComesFirst),
    ),
    (
        "high-watermark-not-sent",
        Mutant::Broker(Broker::HighWatermarkNotSent),
    ),
];

/// The mutants that queues runs catch. The simulation of the coordinator catches all those of the
/// share crate, and those here show that whole nodes would reveal them too.
const QUEUES_MUTANTS: &[(&str, Mutant)] = &[
    (
        "window-survives-reset",
        Mutant::Share(Share::WindowSurvivesReset),
    ),
    (
        "old-deadline-ends-new-lock",
        Mutant::Share(Share::OldDeadlineEndsNewLock),
    ),
    ("wake-up-lost", Mutant::Serving(Serving::WakeUpLost)),
    (
        "aborted-list-read-later",
        Mutant::Serving(Serving::AbortedListReadLater),
    ),
    (
        "acknowledged-before-stored",
        Mutant::Share(Share::AcknowledgedBeforeStored),
    ),
    (
        "snapshot-omits-acquired",
        Mutant::Share(Share::SnapshotOmitsAcquired),
    ),
    (
        "aborted-delivered",
        Mutant::Serving(Serving::AbortedDelivered),
    ),
    (
        "acquired-beyond-response",
        Mutant::Serving(Serving::AcquiredBeyondResponse),
    ),
];

/// The mutants that only mirror runs catch.
const MIRROR_MUTANTS: &[(&str, Mutant)] = &[
    ("producer-id-kept", Mutant::Broker(Broker::ProducerIdKept)),
    ("source-epoch-kept", Mutant::Broker(Broker::SourceEpochKept)),
    ("end-not-checked", Mutant::Broker(Broker::EndNotChecked)),
    (
        "sweep-aborts-mirror",
        Mutant::Broker(Broker::SweepAbortsMirror),
    ),
    (
        "late-commit-accepted",
        Mutant::Broker(Broker::LateCommitAccepted),
    ),
    (
        "skipped-marker-left-open",
        Mutant::Mirror(Mirror::SkippedMarkerLeftOpen),
    ),
    (
        "resume-not-compared",
        Mutant::Mirror(Mirror::ResumeNotCompared),
    ),
    ("source-id-ignored", Mutant::Mirror(Mirror::SourceIdIgnored)),
    (
        "offsets-before-records",
        Mutant::Mirror(Mirror::OffsetsBeforeRecords),
    ),
    (
        "offsets-before-replication",
        Mutant::Mirror(Mirror::OffsetsBeforeReplication),
    ),
    (
        "promoted-while-behind",
        Mutant::Mirror(Mirror::PromotedWhileBehind),
    ),
    (
        "unreplicated-ignored",
        Mutant::Mirror(Mirror::UnreplicatedIgnored),
    ),
];

/// The mutants that only tiered runs catch. The others of `tier` need rarer interleavings, and are
/// covered by the controller's simulation and the crate's own tests.
const TIERED_MUTANTS: &[(&str, Mutant)] = &[
    (
        "upload-above-stable",
        Mutant::Storage(Storage::UploadAboveStable),
    ),
    (
        "aborts-by-marker-only",
        Mutant::Storage(Storage::AbortsByMarkerOnly),
    ),
    (
        "restart-drops-producers",
        Mutant::Storage(Storage::RestartDropsProducers),
    ),
    (
        "delete-local-before-commit",
        Mutant::Broker(Broker::DeleteLocalBeforeCommit),
    ),
    (
        "size-counts-overlap",
        Mutant::Broker(Broker::SizeCountsOverlap),
    ),
    (
        "fetch-awaits-store",
        Mutant::Broker(Broker::FetchAwaitsStore),
    ),
    (
        "leader-compares-only-offsets",
        Mutant::Tier(Tier::LeaderComparesOnlyOffsets),
    ),
    (
        "unknown-tier-deleted",
        Mutant::Tier(Tier::UnknownTierDeleted),
    ),
    ("claim-ignored", Mutant::Tier(Tier::ClaimIgnored)),
    (
        "recovery-trusts-pointer",
        Mutant::Tier(Tier::RecoveryTrustsPointer),
    ),
    ("suspect-log-trusted", Mutant::Tier(Tier::SuspectLogTrusted)),
    (
        "claim-moves-in-cluster",
        Mutant::Tier(Tier::ClaimMovesInCluster),
    ),
    (
        "restart-keeps-no-copy",
        Mutant::Broker(Broker::RestartKeepsNoCopy),
    ),
    (
        "allocated-tier-deleted",
        Mutant::Broker(Broker::AllocatedTierDeleted),
    ),
    (
        "inherited-claim-trusted",
        Mutant::Broker(Broker::InheritedClaimTrusted),
    ),
];

fn all() -> impl Iterator<Item = &'static (&'static str, Mutant)> {
    NODE_MUTANTS
        .iter()
        .chain(CLUSTER_MUTANTS)
        .chain(OPERATIONS_MUTANTS)
        .chain(TRANSACTIONS_MUTANTS)
        .chain(QUEUES_MUTANTS)
        .chain(MIRROR_MUTANTS)
        .chain(TIERED_MUTANTS)
}

/// Returns a mutant's name on the command line.
pub(crate) fn name(mutant: Mutant) -> &'static str {
    let found = all().find(|(_, it)| *it == mutant);
    found.map_or("an unnamed mutant", |(name, _)| name)
}

/// Looks up a mutant by name. `all` selects every mutant.
pub(crate) fn named(text: &str) -> Option<Vec<Mutant>> {
    let found = all().filter(|(name, _)| text == "all" || text == *name);
    let found: Vec<Mutant> = found.map(|(_, mutant)| *mutant).collect();
    (!found.is_empty()).then_some(found)
}

/// Returns the kinds of run that can catch a mutant, or `None` if the default kinds can.
pub(crate) fn kinds(mutant: Mutant) -> Option<Vec<Kind>> {
    let tables = [
        (CLUSTER_MUTANTS, Kind::Cluster),
        (OPERATIONS_MUTANTS, Kind::Operations),
        (TRANSACTIONS_MUTANTS, Kind::Transactions),
        (QUEUES_MUTANTS, Kind::Queues),
        (MIRROR_MUTANTS, Kind::Mirror),
        (TIERED_MUTANTS, Kind::Tiered),
    ];
    let has_it = |(table, _): &(&[(&str, Mutant)], Kind)| table.iter().any(|(_, it)| *it == mutant);
    tables.into_iter().find(has_it).map(|(_, kind)| vec![kind])
}

/// Enables or disables a mutant. Returns whether this build supports mutants.
pub(crate) fn choose(mutant: Mutant, is_enabled: bool) -> bool {
    // The check for restored disks distrusts every log after a crash, which would hide this mutant.
    if mutant == Mutant::Replica(Replica::PowerFailureIgnored) {
        broker::mutants::choose(is_enabled.then_some(Broker::RestoredDiskTrusted));
    }
    // A leader also remembers the batches that it has refused, which would mostly hide this mutant.
    if mutant == Mutant::Broker(Broker::OnlySequenceZeroComesFirst) {
        transaction::choose(is_enabled.then_some(Transaction::RefusedBatchOvertaken));
    }
    match mutant {
        Mutant::Transaction(mutant) => transaction::choose(is_enabled.then_some(mutant)),
        Mutant::Storage(mutant) => storage::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Group(mutant) => coordinator::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Replica(mutant) => replica::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Controller(mutant) => controller::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Quorum(mutant) => quorum::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Share(mutant) => share::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Serving(mutant) => broker::mutants::shares::choose(is_enabled.then_some(mutant)),
        Mutant::Broker(mutant) => broker::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Tier(mutant) => tier::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Config(mutant) => config::mutants::choose(is_enabled.then_some(mutant)),
        Mutant::Mirror(mutant) => mirror::mutants::choose(is_enabled.then_some(mutant)),
    }
    types::mutants::HAS_MUTANTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_is_found_by_its_name() {
        for &(text, mutant) in all() {
            assert_eq!(named(text), Some(vec![mutant]));
            assert_eq!(name(mutant), text);
        }
        assert_eq!(named("all").map(|all| all.len()), Some(all().count()));
        let storage = all().filter(|(_, it)| matches!(it, Mutant::Storage(_)));
        // The transaction tests of the storage crate catch these.
        let of_transactions = [
            Storage::StableBeforeMarkerCommitted,
            Storage::OpenProducerEvicted,
            Storage::MissingSummaryIsEmpty,
            Storage::TruncatedMarkerStillEnds,
            Storage::AbortedKeyMapped,
            Storage::TransactionNotSynced,
            Storage::CompactedTransactionReopened,
            Storage::CopiedTransactionReopened,
            Storage::GapKeepsSequences,
        ];
        // Its tiering tests catch these.
        let of_tiering = [
            Storage::UploadUnchecked,
            Storage::StateKeepsOpenTransactions,
        ];
        let elsewhere = of_transactions.len() + of_tiering.len();
        assert_eq!(storage.count() + elsewhere, Storage::ALL.len());
        let broker = all().filter(|(_, it)| matches!(it, Mutant::Broker(_)));
        assert_eq!(broker.count(), Broker::ALL.len());
        let serving = all().filter(|(_, it)| matches!(it, Mutant::Serving(_)));
        assert_eq!(serving.count(), Serving::ALL.len());
        let config = all().filter(|(_, it)| matches!(it, Mutant::Config(_)));
        assert_eq!(config.count(), Config::ALL.len());
        let mirror = all().filter(|(_, it)| matches!(it, Mutant::Mirror(_)));
        assert_eq!(mirror.count(), Mirror::ALL.len());
    }
}
