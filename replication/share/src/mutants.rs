//! Deliberate bugs in a share-partition, each of which the tests must catch.

types::mutants! {
    /// A bug that can be switched on for a test.
    pub enum Mutant {
        /// An acknowledgement succeeds before it is stored.
        AcknowledgedBeforeStored,
        /// An acknowledgement that changes nothing does not wait for a Store.
        RepeatSkipsStore,
        /// A change counts as stored by a Store that was sent before it.
        ChangeJoinsStoreInFlight,
        /// A failed Store is repeated with its old sequence number.
        RepeatKeepsSequence,
        /// A snapshot counts locked records as finished.
        SnapshotOmitsAcquired,
        /// A new session is served without a check that its window is still current.
        WindowSurvivesReset,
        /// An opened window is not cut at the end of its epoch.
        TruncationIgnored,
        /// A redelivery moves the snapshot's epoch back, as that of an older batch would.
        RedeliverySetsEpoch,
        /// An end offset is stored before the log is durable up to it.
        StoredBeforeDurable,
        /// A renewed lock ends at its old deadline.
        OldDeadlineEndsNewLock,
        /// The acknowledgements before a refused one take effect.
        PartialAcknowledgement,
        /// The offsets before an outdated read are finished as a gap.
        AcquiredAfterStaleRead,
        /// A record that the log has deleted is finished although a member holds it.
        RetentionEndsLock,
        /// The Reject of a finished record succeeds, although it gets no dead letter.
        LateRejectSucceeds,
    }
}
