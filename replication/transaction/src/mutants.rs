//! Deliberate bugs that the simulation must catch.

types::mutants! {
    /// A rule of the coordinator or of a partition's leader that is broken on purpose.
    pub enum Mutant {
        /// Markers are sent before the decision is committed.
        MarkerBeforeDecision,
        /// A new coordinator does not send the markers of the previous transaction.
        PreviousDecisionForgotten,
        /// A partition is confirmed before the Ongoing record is committed.
        ConfirmedBeforeOngoing,
        /// A new coordinator ignores the partitions that only the previous decision names.
        OnlyOwnPartitionsInherited,
        /// A timeout does not bump the epoch.
        TimeoutKeepsEpoch,
        /// A timeout at the last epoch does not allocate a new producer ID.
        TimeoutKeepsProducerId,
        /// A repeated EndTxn succeeds without a leadership check.
        DeposedRepeats,
        /// AddPartitionsToTxn succeeds without a record or a leadership check.
        DeposedAdds,
        /// A version 1 EndTxn is accepted from an abandoned connection.
        EndOnOlderConnection,
        /// The same, but only for a transaction with version 2 writes.
        MixedEndOnOlderConnection,
        /// A version 1 EndTxn after version 2 writes succeeds before the markers are committed.
        MixedEndBeforeMarkers,
        /// A version 1 batch is appended without a confirmation.
        BatchWithoutConfirmation,
        /// A confirmation is accepted although a later marker is in the log.
        StaleConfirmation,
        /// A marker is appended again.
        RepeatedMarkerAppended,
        /// A repeated marker is acknowledged before the first one is committed.
        RepeatedMarkerAcknowledgedEarly,
    }
}
