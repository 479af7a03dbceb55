//! Deliberate faults of leaders, followers and registrations, each of which the tests must catch.

types::mutants! {
    /// A rule of replication that can be broken on purpose.
    pub enum Mutant {
        /// A replica that is proposed as in sync does not count for the high watermark yet.
        PendingJoinIgnored,
        /// A replica that is proposed for removal does not count for the high watermark any more.
        PendingRemovalTaken,
        /// A proposal without an answer is forgotten.
        ProposalForgotten,
        /// A replica joins that lacks records below the high watermark.
        JoinBelowWatermark,
        /// A replica joins that has not reached the leader's epoch.
        JoinBelowEpochStart,
        /// The high watermark moves before every in-sync replica was heard of in the epoch.
        SilentReplicaIgnored,
        /// What a follower promises counts although its log is another one.
        DivergingFetchCounts,
        /// The high watermark moves with fewer in-sync replicas than the minimum.
        WatermarkBelowMinimum,
        /// The leader counts records that it has only written.
        LeaderCountsWritten,
        /// A follower promises records that it has only written.
        FollowerPromisesWritten,
        /// A follower truncates to its high watermark when the leader changes.
        TruncatedToWatermark,
        /// A follower truncates by an answer that is out of date.
        TruncatedByLateAnswer,
        /// Logs are compared by their last records alone.
        EmptyEpochIgnored,
        /// A log that ends below its high watermark keeps its place.
        ShortLogKeepsPlace,
        /// What a power failure may have taken keeps its place.
        PowerFailureIgnored,
        /// A leader does not ask whether somebody else leads by now.
        NewerLeaderIgnored,
        /// A loss that could not be reported is forgotten at the next start.
        LossForgotten,
        /// A replica that is removed and added again is credited with the progress of its predecessor.
        ProgressOutlivesReplica,
        /// An electable follower with an empty log starts again at the lower log start of its leader.
        ElectableFollowerEmptied,
        /// A follower checks for missed tombstones only with the first response of a leader epoch.
        MissedTombstoneIgnored,
    }
}
