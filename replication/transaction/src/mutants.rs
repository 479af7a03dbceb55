//! Deliberate bugs that the simulation must catch.

types::mutants! {
    /// A rule of the coordinator or of a partition's leader that is broken on purpose.
    pub enum Mutant {
        /// Markers are sent before the decision is committed.
        MarkerBeforeDecision,
        /// The next transaction and its timeout start before the previous markers are committed.
        OngoingBeforeMarkers,
        /// The next Ongoing record makes a new coordinator send the previous markers again.
        PreviousMarkersSentAgain,
        /// The next Ongoing record makes a new coordinator add the previous partitions.
        PreviousPartitionsInherited,
        /// A partition is confirmed before the Ongoing record is committed.
        ConfirmedBeforeOngoing,
        /// A timeout does not bump the epoch.
        TimeoutKeepsEpoch,
        /// A timeout at the last epoch does not allocate a new producer ID.
        TimeoutKeepsProducerId,
        /// A coordinator only bumps the epoch of a producer ID that it has read from its log.
        InheritedProducerIdKept,
        /// A repeated EndTxn succeeds without a leadership check.
        DeposedRepeats,
        /// AddPartitionsToTxn succeeds without a record or a leadership check.
        DeposedAdds,
        /// A partition is confirmed without a record or a leadership check.
        DeposedConfirms,
        /// A new coordinator accepts a version 1 EndTxn on a connection that the client has closed.
        EndOnClosedConnection,
        /// A new coordinator closes every connection that is older than itself.
        InheritedConnectionsClosed,
        /// The connection of a replaced producer makes that of its successor count as abandoned.
        ConnectionOutlivesEpoch,
        /// A version 1 EndTxn is accepted from an abandoned connection.
        EndOnOlderConnection,
        /// The same, but only for a transaction with version 2 writes.
        EndAfterV2WritesOnOlderConnection,
        /// A version 1 EndTxn after version 2 writes succeeds before the markers are committed.
        EndAfterV2WritesBeforeMarkers,
        /// A version 1 batch is appended without a confirmation.
        BatchWithoutConfirmation,
        /// A confirmation is accepted although a later marker is in the log.
        StaleConfirmation,
        /// The same, but only if the log has forgotten that marker.
        ConfirmationOutlivesForgottenMarker,
        /// A producer of which the log has only a marker must start at sequence 0.
        MarkerRestartsSequences,
        /// A version 2 producer must start at sequence 0, even if its batches were deleted.
        DeletionRestartsSequences,
        /// The same, but only if the log still has a marker of the producer.
        ExpiryRestartsSequences,
        /// A batch of an unknown producer is appended although an earlier one was refused.
        RefusedBatchOvertaken,
        /// A marker is appended again.
        RepeatedMarkerAppended,
        /// A repeated marker is acknowledged before the first one is committed.
        RepeatedMarkerAcknowledgedEarly,
    }
}
