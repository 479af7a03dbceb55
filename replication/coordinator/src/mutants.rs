//! Deliberate bugs in the coordinator, each of which the tests must catch.

types::mutants! {
    /// A bug that can be switched on for a test.
    pub enum Mutant {
        /// Commits are acknowledged before they are durable.
        AcknowledgeBeforeDurable,
        /// Commits from earlier generations are accepted.
        OldGenerationCommits,
        /// Assignments are sent before the generation is durable.
        SyncBeforeDurable,
        /// A static member is not fenced by its successor.
        StaticMemberNotFenced,
        /// Members of a loaded group have no session timeout.
        SessionsForgottenAtLoad,
        /// A commit never overwrites an existing offset.
        FirstCommitStays,
        /// A group stays in memory although the log has no live record for it.
        GroupWithoutRecord,
        /// The offsets of a group with members expire.
        ActiveOffsetsExpire,
        /// The age of an offset counts from its commit, also while its topic has a subscriber.
        AgeCountsFromCommit,
        /// An offset expires although its topic keeps records for longer.
        TopicRetentionIgnored,
        /// An offset expires although the record at it still exists.
        UnreadRecordsIgnored,
        /// Offsets that are kept beyond the retention time never make room for others.
        OverdueOffsetsStay,
        /// A rebalance does not increment the generation.
        GenerationStays,
        /// A transaction's offset overwrites a plain commit that is later in the log.
        PendingOffsetWins,
        /// A partition is assigned before its owner has revoked it.
        AssignedBeforeRevoked,
        /// A partition that returns to a member during its revocation gets no owner.
        ReturningPartitionLost,
        /// A member is told its epoch and assignment before they are durable.
        HeartbeatBeforeDurable,
        /// A heartbeat without a list of partitions confirms a revocation.
        NullConfirmsRevocation,
        /// A member that has missed a response is fenced.
        PreviousEpochFenced,
        /// Heartbeats restart the time in which a member must revoke.
        HeartbeatsRenewRebalance,
        /// A member commits with an old epoch for a partition that it has lost.
        OldEpochCommitsLostPartition,
        /// A new coordinator does not check whether topics have changed.
        TopicChangeMissedAtLoad,
        /// The conversion to a classic group leaves the members' targets in the log.
        ConversionForgetsTombstone,
        /// A coordinator that has once been confirmed goes on responding after it is cut off.
        LeaseNeverEnds,
        /// All members with the same pattern get the topics that one of them may see.
        PatternResolvedAsAnother,
        /// A member moves to its target although that has topics that it no longer subscribes to.
        DroppedTopicAssigned,
        /// A heartbeat that changes nothing passes an earlier one of its member.
        AbandonedHeartbeatWins,
        /// A Store of a share-partition passes with any token.
        TokenNotRecorded,
        /// A repeated Open gets the same token again.
        LeaderChoosesToken,
        /// An Open does not wait for the Stores in flight.
        OpenOvertakesStore,
        /// A leader opens a share-partition after its successor has.
        OlderLeaderOpens,
        /// A Store replaces one with a higher sequence number.
        LateStoreWins,
        /// A new coordinator does not know the sequence number of the last Store.
        SequenceNotRecorded,
        /// Each Open sets the start offset again, until there has been a Store.
        LatestResolvedAgain,
        /// A reset keeps the epoch of the old snapshot.
        ResetKeepsEpoch,
        /// An Open records its leader epoch as that of the snapshot.
        OpenSetsEpoch,
        /// A write of a share group may be reported as failed although it is in the log.
        FailedDeletionStaysInLog,
    }
}
