//! Mutants: deliberate bugs in the broker or its client that the simulator must catch to prove that it is
//! sensitive enough.

use broker::mutants::Mutant as Broker;
use broker::mutants::shares::Mutant as Serving;
use client::mutants::Mutant as Client;
use config::mutants::Mutant as Config;
use controller::mutants::Mutant as Controller;
use coordinator::mutants::Mutant as Group;
use mirror::mutants::Mutant as Mirror;
use object_store::mutants::Mutant as Store;
use quorum::mutants::Mutant as Quorum;
use replica::mutants::Mutant as Replica;
use share::mutants::Mutant as Share;
use storage::mutants::Mutant as Storage;
use tier::mutants::Mutant as Tier;
use transaction::Mutant as Transaction;

use crate::checkers::Violation;
use crate::outcome::Verbosity;
use crate::run::{Kind, SimRun};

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
    Store(Store),
    /// A mutant of the shipped client.
    Client(Client),
}

/// The mutants that node and storage runs catch. The remaining coordinator mutants need
/// longer runs or other clients, and are covered by the coordinator's own simulation.
const NODE_MUTANTS: &[Mutant] = &[
    Mutant::Storage(Storage::AcknowledgeBeforeSync),
    Mutant::Storage(Storage::CheckpointWithoutSegmentSync),
    Mutant::Storage(Storage::StaleFrameAccepted),
    Mutant::Broker(Broker::FrameKeptUntilResponse),
    Mutant::Broker(Broker::FetchWaitsForMemory),
    Mutant::Broker(Broker::FetchParksAfterChange),
    Mutant::Broker(Broker::FetchChecksChangesLate),
    Mutant::Broker(Broker::UnreadPartitionRests),
    Mutant::Broker(Broker::MinimumIgnoresFound),
    Mutant::Broker(Broker::DirectoriesShareAppendQueue),
    Mutant::Broker(Broker::SmallAppendOvertakesItsPartition),
    Mutant::Broker(Broker::AppendWaitsWithoutLimit),
    Mutant::Broker(Broker::MarkerWaitsWithoutLimit),
    Mutant::Broker(Broker::RefusedPlainBatchOvertaken),
    Mutant::Storage(Storage::CopyAcknowledgedBeforeSync),
    Mutant::Storage(Storage::CopiesAcknowledgedOutOfOrder),
    Mutant::Storage(Storage::CopyCountsAsWritten),
    Mutant::Storage(Storage::CopiesNotRepeated),
    Mutant::Storage(Storage::ClosingHeadDropsCopies),
    Mutant::Storage(Storage::CopiesNotReplayed),
    Mutant::Storage(Storage::CopiesBeforeHeadIgnored),
    Mutant::Storage(Storage::SyncedWriteTakenForTorn),
    Mutant::Storage(Storage::MissingJournalIgnored),
    Mutant::Storage(Storage::FullFileNotSealed),
    Mutant::Storage(Storage::AcknowledgeBeforeSpool),
    Mutant::Storage(Storage::SpoolReusedEarly),
    Mutant::Storage(Storage::SpoolIgnoresTruncation),
    Mutant::Storage(Storage::SpoolOvertakesEntry),
    Mutant::Storage(Storage::SpoolOvertakesFlag),
    Mutant::Storage(Storage::FlagClearedEarly),
    Mutant::Storage(Storage::SpoolExceedsWindow),
    Mutant::Storage(Storage::SpoolHoldsTooLong),
    Mutant::Storage(Storage::QuietJournalKept),
    Mutant::Storage(Storage::QuietJournalNotErased),
    Mutant::Storage(Storage::ClosedJournalNotErased),
    Mutant::Storage(Storage::NeededJournalErased),
    Mutant::Storage(Storage::BusySpoolNotErased),
    Mutant::Storage(Storage::LastWriteNotProven),
    Mutant::Storage(Storage::OfferWithoutGuard),
    Mutant::Storage(Storage::HungWriterAwaited),
    Mutant::Storage(Storage::PaddedRedo),
    Mutant::Storage(Storage::TailExceedsReserve),
    Mutant::Storage(Storage::FullDiskReleasesDebt),
    Mutant::Storage(Storage::StaleSyncMovesDurable),
    Mutant::Storage(Storage::DirectoryNotSynced),
    Mutant::Storage(Storage::GroupDirectoriesNotSynced),
    Mutant::Storage(Storage::ChecksumsWithoutSecret),
    Mutant::Storage(Storage::DamagedHeadPassedOver),
    Mutant::Storage(Storage::DirectFrameBeforeSync),
    Mutant::Storage(Storage::FreedBeforeWritten),
    Mutant::Storage(Storage::CacheKeepsTruncated),
    Mutant::Storage(Storage::CacheKeepsReset),
    Mutant::Storage(Storage::CacheKeepsReplaced),
    Mutant::Storage(Storage::CacheKeepsDeleted),
    Mutant::Storage(Storage::DeletionToldEarly),
    Mutant::Storage(Storage::UnknownLogRemoved),
    Mutant::Storage(Storage::TombstoneRemovedEarly),
    Mutant::Storage(Storage::CompactedBeforeSync),
    Mutant::Storage(Storage::CopyRestamped),
    Mutant::Storage(Storage::OlderEpochDropped),
    Mutant::Storage(Storage::WatermarkAheadOfSync),
    Mutant::Group(Group::AcknowledgeBeforeDurable),
    Mutant::Group(Group::SyncBeforeDurable),
    Mutant::Group(Group::SessionsForgottenAtLoad),
    Mutant::Group(Group::FirstCommitStays),
    Mutant::Group(Group::GenerationStays),
    Mutant::Storage(Storage::MissingSegmentSkipped),
    Mutant::Storage(Storage::TruncationForgetsProducers),
    Mutant::Storage(Storage::DiscardedGroupIsClean),
    Mutant::Storage(Storage::RepairKeepsAborted),
    Mutant::Storage(Storage::MovedOffsetAccepted),
    Mutant::Storage(Storage::LastStableGuessed),
    Mutant::Client(Client::FormerLeaderTrusted),
    Mutant::Client(Client::DeliveryInferred),
    Mutant::Client(Client::PassedBatchResent),
    Mutant::Client(Client::LostBatchesOvertaken),
];

/// The mutants that only cluster runs catch.
const CLUSTER_MUTANTS: &[Mutant] = &[
    Mutant::Client(Client::FormerLeaderNotAwaited),
    Mutant::Storage(Storage::ScrubberSkipsClosedSegments),
    Mutant::Replica(Replica::PowerFailureIgnored),
    Mutant::Replica(Replica::NewerLeaderIgnored),
    Mutant::Replica(Replica::LastBatchNotCompared),
    Mutant::Controller(Controller::OlderCopyCounts),
    Mutant::Broker(Broker::HungShardKeepsLease),
    Mutant::Broker(Broker::HungShardKeepsClients),
    Mutant::Broker(Broker::DeafBrokerKeepsLease),
    Mutant::Broker(Broker::HungDiskKeepsLease),
    Mutant::Broker(Broker::UnlistedControllerNamed),
    Mutant::Broker(Broker::IsolatedLeaderServes),
    Mutant::Broker(Broker::FollowersNotProbed),
    Mutant::Broker(Broker::StaleMetadataKeepsClients),
    Mutant::Broker(Broker::StaleLeaderHinted),
    Mutant::Broker(Broker::LeaderWithoutFollowersStays),
    Mutant::Broker(Broker::SlowLeaderStays),
    Mutant::Broker(Broker::FollowerDisksIgnored),
    Mutant::Broker(Broker::HungReadsIgnored),
];

/// The mutants that only operations runs catch.
const OPERATIONS_MUTANTS: &[Mutant] = &[
    Mutant::Broker(Broker::RestoredDiskTrusted),
    Mutant::Broker(Broker::NewLogStartNotSent),
    Mutant::Replica(Replica::ProgressOutlivesReplica),
    Mutant::Replica(Replica::ElectableFollowerEmptied),
    Mutant::Replica(Replica::MissedTombstoneIgnored),
    Mutant::Storage(Storage::TombstoneRemovedPastDamage),
    Mutant::Storage(Storage::EmptiedSegmentKept),
    Mutant::Storage(Storage::WrittenDataTrusted),
    Mutant::Storage(Storage::ReadErrorNotRepaired),
    Mutant::Controller(Controller::RecreatedEpochsRestart),
    Mutant::Quorum(Quorum::LostEntriesNotReported),
    Mutant::Quorum(Quorum::RestoredVoterVotesFreely),
    Mutant::Quorum(Quorum::OlderCopyVotes),
    Mutant::Quorum(Quorum::TermIdsIgnored),
    Mutant::Quorum(Quorum::RolledBackLeaderStays),
    Mutant::Quorum(Quorum::StalledLeaderStays),
    Mutant::Controller(Controller::UndoneEpochsReused),
    Mutant::Controller(Controller::ControllerGetsReplicas),
    Mutant::Broker(Broker::DemotedVoterRemoved),
    Mutant::Broker(Broker::RemovedBrokerStaysMember),
    Mutant::Broker(Broker::OneAddressDialed),
    Mutant::Broker(Broker::LoneMemberWaits),
    Mutant::Broker(Broker::RecoveryKeepsImage),
    Mutant::Broker(Broker::RecoveryAppliedWhileRunning),
    Mutant::Broker(Broker::ForwardFallsBack),
    Mutant::Config(Config::MinIsrShownNotEnforced),
    Mutant::Broker(Broker::ForwardedClientTrusted),
    Mutant::Broker(Broker::ServesBeforeMetadata),
    Mutant::Broker(Broker::LoginBeforeMetadata),
];

/// The mutants that transactions runs catch. The transaction crate's own simulation catches all of
/// its mutants, and those here show that whole nodes and real clients would notice them too.
const TRANSACTIONS_MUTANTS: &[Mutant] = &[
    Mutant::Transaction(Transaction::OngoingBeforeMarkers),
    Mutant::Transaction(Transaction::PreviousMarkersSentAgain),
    Mutant::Transaction(Transaction::PreviousPartitionsInherited),
    Mutant::Transaction(Transaction::InheritedConnectionsClosed),
    Mutant::Transaction(Transaction::ConnectionOutlivesEpoch),
    Mutant::Transaction(Transaction::EndOnOlderConnection),
    Mutant::Transaction(Transaction::MarkerRestartsSequences),
    Mutant::Transaction(Transaction::DeletionRestartsSequences),
    Mutant::Broker(Broker::OnlySequenceZeroComesFirst),
    Mutant::Broker(Broker::HighWatermarkNotSent),
    Mutant::Storage(Storage::OtherKeysNotSynced),
    Mutant::Controller(Controller::UnsyncedLogsSuffice),
    Mutant::Controller(Controller::NewDurabilityTrusted),
];

/// The mutants that queues runs catch. The simulations of the state machines catch all those of the
/// share crate, and those here show that whole nodes would reveal them too.
const QUEUES_MUTANTS: &[Mutant] = &[
    Mutant::Share(Share::WindowSurvivesReset),
    Mutant::Share(Share::OldDeadlineEndsNewLock),
    Mutant::Serving(Serving::WakeUpLost),
    Mutant::Serving(Serving::AbortedListReadLater),
    Mutant::Share(Share::AcknowledgedBeforeStored),
    Mutant::Share(Share::SnapshotOmitsAcquired),
    Mutant::Serving(Serving::AbortedDelivered),
    Mutant::Serving(Serving::AcquiredBeyondResponse),
    Mutant::Serving(Serving::AssignedBeforeStart),
    Mutant::Serving(Serving::StartFromStaleConfig),
    Mutant::Serving(Serving::OpenFromStaleConfig),
    Mutant::Serving(Serving::FinishedBeforeCopy),
    Mutant::Serving(Serving::CopyAcknowledgedEarly),
];

/// The mutants that only mirror runs catch.
const MIRROR_MUTANTS: &[Mutant] = &[
    Mutant::Broker(Broker::ProducerIdKept),
    Mutant::Broker(Broker::SourceEpochKept),
    Mutant::Broker(Broker::EndNotChecked),
    Mutant::Broker(Broker::SweepAbortsMirror),
    Mutant::Broker(Broker::LateCommitAccepted),
    Mutant::Mirror(Mirror::SkippedMarkerLeftOpen),
    Mutant::Mirror(Mirror::ResumeNotCompared),
    Mutant::Mirror(Mirror::SourceIdIgnored),
    Mutant::Mirror(Mirror::OffsetsBeforeRecords),
    Mutant::Mirror(Mirror::OffsetsBeforeReplication),
    Mutant::Mirror(Mirror::PromotedWhileBehind),
    Mutant::Mirror(Mirror::UnreplicatedIgnored),
    Mutant::Mirror(Mirror::ShareGroupsIgnored),
    Mutant::Mirror(Mirror::TrimsBeforeOffsets),
    Mutant::Mirror(Mirror::MissedTombstonesIgnored),
];

/// The mutants that only tiered runs catch. The others of `tier` need rarer interleavings, and are
/// covered by the controller's simulation and the crate's own tests.
const TIERED_MUTANTS: &[Mutant] = &[
    Mutant::Storage(Storage::UploadAboveStable),
    Mutant::Storage(Storage::AbortsByMarkerOnly),
    Mutant::Storage(Storage::RestartDropsProducers),
    Mutant::Broker(Broker::DeleteLocalBeforeCommit),
    Mutant::Broker(Broker::SizeCountsOverlap),
    Mutant::Broker(Broker::FetchAwaitsStore),
    Mutant::Tier(Tier::LeaderComparesOnlyOffsets),
    Mutant::Tier(Tier::UnknownTierDeleted),
    Mutant::Tier(Tier::ClaimIgnored),
    Mutant::Tier(Tier::RecoveryTrustsPointer),
    Mutant::Tier(Tier::SuspectLogTrusted),
    Mutant::Tier(Tier::ClaimMovesInCluster),
    Mutant::Broker(Broker::RestartKeepsNoCopy),
    Mutant::Broker(Broker::AllocatedTierDeleted),
    Mutant::Broker(Broker::InheritedClaimTrusted),
];

/// The mutants that combined runs catch, by the guarantee that they break.
const COMBINED_MUTANTS: &[Mutant] = &[
    // An irreversible step needs evidence.
    Mutant::Store(Store::ErrorPageIsUpload),
    Mutant::Broker(Broker::EvictionTrustsCommit),
    Mutant::Mirror(Mirror::CompactsWithDefaults),
    // The cluster recovers when a cause ends.
    Mutant::Broker(Broker::FullLeadersRotate),
    Mutant::Broker(Broker::FullDiskKeepsTiered),
    // One stuck thing stops only what depends on it.
    Mutant::Broker(Broker::UnreadableObjectAwaited),
    Mutant::Mirror(Mirror::WaitingGroupGetsNothing),
    Mutant::Mirror(Mirror::StoppedTopicIgnored),
    // Every replica shows the same records.
    Mutant::Broker(Broker::LostMarkerIgnored),
    Mutant::Mirror(Mirror::NextMarkerTrusted),
];

/// The mutants that repair runs catch.
const REPAIRS_MUTANTS: &[Mutant] = &[
    Mutant::Broker(Broker::DamageShownToClients),
    Mutant::Broker(Broker::DamagedLeaderStays),
    Mutant::Broker(Broker::FailedReadsIgnored),
    Mutant::Broker(Broker::OtherHistoryCopied),
    Mutant::Broker(Broker::PartialCopyIgnored),
    Mutant::Broker(Broker::LastCopyDiscarded),
    Mutant::Broker(Broker::RefetchForgotten),
    Mutant::Broker(Broker::RepairAwaitsFollowers),
    Mutant::Broker(Broker::AbandonedCompactionKept),
    Mutant::Broker(Broker::AbandonedGapCopied),
    Mutant::Storage(Storage::LossCompactedAway),
    Mutant::Storage(Storage::BadSectorStopsStart),
    Mutant::Broker(Broker::RebuildTrustsMetadata),
    Mutant::Broker(Broker::RecoveryIgnoresOldLogs),
    Mutant::Broker(Broker::InSyncSupersedesOldLogs),
    Mutant::Storage(Storage::SalvageSkipsJournal),
    Mutant::Storage(Storage::PassedErrorBelieved),
];

/// The mutants that only rollback runs catch.
const ROLLBACKS_MUTANTS: &[Mutant] = &[
    Mutant::Broker(Broker::ProducerIdsNotSkipped),
    Mutant::Broker(Broker::StandaloneTrustsCounters),
    Mutant::Broker(Broker::CopiedFilesTrusted),
    Mutant::Broker(Broker::RestoredProducersContinue),
    Mutant::Broker(Broker::LostOffsetsKept),
    Mutant::Transaction(Transaction::InheritedProducerIdKept),
    Mutant::Storage(Storage::MetadataCopyOverwritten),
];

/// The mutants that only the runs with faults of links catch.
const LINKS_MUTANTS: &[Mutant] = &[
    Mutant::Broker(Broker::PeerLatencyIgnored),
    Mutant::Broker(Broker::ProbesStaySmall),
    Mutant::Broker(Broker::SingleLinkIgnored),
    Mutant::Broker(Broker::StrandedFollowerServes),
    Mutant::Broker(Broker::FollowerRateNotShared),
    Mutant::Broker(Broker::ThrottleSkipsMemory),
    Mutant::Quorum(Quorum::TimeoutsFixed),
    Mutant::Replica(Replica::BacklogCountsAsSlow),
    Mutant::Replica(Replica::LoadExcusesSlowNode),
    Mutant::Replica(Replica::QueuedProbesCount),
    Mutant::Replica(Replica::LastFollowerRemoved),
    Mutant::Replica(Replica::LeaderStallBlamed),
    Mutant::Replica(Replica::SlowLinkKeepsLeaders),
    Mutant::Replica(Replica::SaturatedLinkLosesLeaders),
];

fn all() -> impl Iterator<Item = Mutant> {
    NODE_MUTANTS
        .iter()
        .chain(CLUSTER_MUTANTS)
        .chain(OPERATIONS_MUTANTS)
        .chain(TRANSACTIONS_MUTANTS)
        .chain(QUEUES_MUTANTS)
        .chain(MIRROR_MUTANTS)
        .chain(TIERED_MUTANTS)
        .chain(COMBINED_MUTANTS)
        .chain(REPAIRS_MUTANTS)
        .chain(ROLLBACKS_MUTANTS)
        .chain(LINKS_MUTANTS)
        .copied()
}

/// Returns a mutant's name on the command line, such as `padded-redo` for `Storage(PaddedRedo)`.
pub(crate) fn name(mutant: Mutant) -> String {
    let path = format!("{mutant:?}");
    let variant = path.split(['(', ')']).nth(1).unwrap_or_default();
    let mut name = String::new();
    for letter in variant.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// Looks up mutants by their names, which commas separate. `all` selects every mutant.
pub(crate) fn named(text: &str) -> Option<Vec<Mutant>> {
    if text == "all" {
        return Some(all().collect());
    }
    let find = |wanted| all().find(|&it| wanted == name(it));
    text.split(',').map(find).collect()
}

/// Returns the run that `mutants.txt` gives for a mutant. It is only a hint, because any change to
/// the broker or to a scenario may change that run.
pub(crate) fn known_catch(mutant: Mutant) -> Option<SimRun> {
    let (name, mut lines) = (name(mutant), include_str!("../mutants.txt").lines());
    let run = lines.find_map(|it| it.strip_prefix(&name)?.strip_prefix(' '))?;
    run.parse().ok()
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
        (COMBINED_MUTANTS, Kind::Combined),
        (REPAIRS_MUTANTS, Kind::Repairs),
        (ROLLBACKS_MUTANTS, Kind::Rollbacks),
        (LINKS_MUTANTS, Kind::Links),
    ];
    let has_it = |(table, _): &(&[Mutant], Kind)| table.contains(&mutant);
    tables.into_iter().find(has_it).map(|(_, kind)| vec![kind])
}

/// Executes a run with these mutants enabled, and returns its violations.
pub(crate) fn execute(run: SimRun, mutants: &[Mutant]) -> Vec<Violation> {
    with(mutants, || run.execute(Verbosity::Outcome)).violations
}

/// Calls a function with these mutants enabled.
pub(crate) fn with<T>(mutants: &[Mutant], function: impl FnOnce() -> T) -> T {
    let switch_all = |is_enabled| mutants.iter().for_each(|&it| switch(it, is_enabled));
    switch_all(true);
    let result = function();
    switch_all(false);
    result
}

fn switch(mutant: Mutant, is_enabled: bool) {
    // The check for restored disks distrusts every log after a crash, which would hide this mutant.
    if mutant == Mutant::Replica(Replica::PowerFailureIgnored) {
        broker::mutants::switch(Broker::RestoredDiskTrusted, is_enabled);
    }
    // A leader also remembers the batches that it has refused, which would mostly hide this mutant.
    if mutant == Mutant::Broker(Broker::OnlySequenceZeroComesFirst) {
        transaction::switch(Transaction::RefusedBatchOvertaken, is_enabled);
    }
    match mutant {
        Mutant::Transaction(mutant) => transaction::switch(mutant, is_enabled),
        Mutant::Storage(mutant) => storage::mutants::switch(mutant, is_enabled),
        Mutant::Group(mutant) => coordinator::mutants::switch(mutant, is_enabled),
        Mutant::Replica(mutant) => replica::mutants::switch(mutant, is_enabled),
        Mutant::Controller(mutant) => controller::mutants::switch(mutant, is_enabled),
        Mutant::Quorum(mutant) => quorum::mutants::switch(mutant, is_enabled),
        Mutant::Share(mutant) => share::mutants::switch(mutant, is_enabled),
        Mutant::Serving(mutant) => broker::mutants::shares::switch(mutant, is_enabled),
        Mutant::Broker(mutant) => broker::mutants::switch(mutant, is_enabled),
        Mutant::Tier(mutant) => tier::mutants::switch(mutant, is_enabled),
        Mutant::Store(mutant) => object_store::mutants::switch(mutant, is_enabled),
        Mutant::Client(mutant) => client::mutants::switch(mutant, is_enabled),
        Mutant::Config(mutant) => config::mutants::switch(mutant, is_enabled),
        Mutant::Mirror(mutant) => mirror::mutants::switch(mutant, is_enabled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutant_is_found_by_its_name() {
        assert_eq!(name(Mutant::Storage(Storage::PaddedRedo)), "padded-redo");
        for mutant in all() {
            assert_eq!(named(&name(mutant)), Some(vec![mutant]));
        }
        assert_eq!(named("all").map(|all| all.len()), Some(all().count()));
        assert_eq!(
            named("padded-redo,wake-up-lost").map(|it| it.len()),
            Some(2)
        );
        assert_eq!(named("padded-redo,bogus"), None);
    }

    /// `.ci/mutants` takes the names from that file.
    #[test]
    fn every_mutant_has_a_recorded_run() {
        let missing = all().filter(|&it| known_catch(it).is_none());
        let names: Vec<String> = missing.map(name).collect();
        assert!(names.is_empty(), "mutants.txt lacks {names:?}");
    }

    #[test]
    fn every_mutant_belongs_to_a_campaign() {
        let storage = all().filter(|it| matches!(it, Mutant::Storage(_)));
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
        // The tests of the capacity model catch these.
        let of_budget = [
            Storage::LongQueueExceedsLimit,
            Storage::JournalNotCharged,
            Storage::LazyWorkNotPaced,
        ];
        let elsewhere = of_transactions.len() + of_tiering.len() + of_budget.len();
        assert_eq!(storage.count() + elsewhere, Storage::ALL.len());
        let broker = all().filter(|it| matches!(it, Mutant::Broker(_)));
        let directed = [
            Broker::TruncationCancelled,
            Broker::NewLeaderAcceptsAnySequence,
            Broker::FoundsBesideOldLogs,
            Broker::StartsWithoutAuthorizer,
            Broker::ServesWithoutAuthorizer,
            Broker::LeadsWithoutAuthorizer,
            Broker::FirstAclStopsNodes,
            Broker::JoinsUnprotected,
            Broker::FounderStaysUnprotected,
            Broker::SessionOutlivesUser,
            Broker::SessionOutlivesPassword,
            Broker::SessionsEndLate,
            Broker::DisabledDeletionForwarded,
            Broker::OwnFileDeletesTopics,
        ];
        assert_eq!(broker.count() + directed.len(), Broker::ALL.len());
        let serving = all().filter(|it| matches!(it, Mutant::Serving(_)));
        let directed = [Serving::DeletionDiscardsLetters];
        assert_eq!(serving.count() + directed.len(), Serving::ALL.len());
        let config = all().filter(|it| matches!(it, Mutant::Config(_)));
        let directed = [Config::OwnFileDeletes];
        assert_eq!(config.count() + directed.len(), Config::ALL.len());
        let mirror = all().filter(|it| matches!(it, Mutant::Mirror(_)));
        assert_eq!(mirror.count(), Mirror::ALL.len());
        let store = all().filter(|it| matches!(it, Mutant::Store(_)));
        assert_eq!(store.count(), Store::ALL.len());
        // The blocking calls need real sockets, so the client's own tests catch their mutant.
        let client = all().filter(|it| matches!(it, Mutant::Client(_)));
        assert_eq!(client.count() + 1, Client::ALL.len());
    }
}
