//! Deliberate bugs in leaders, followers and recovery checks, each of which the tests must catch.

types::mutants! {
    /// A bug that can be switched on for a test.
    pub enum Mutant {
        /// The high watermark ignores a replica that a pending proposal adds to the ISR.
        PendingJoinIgnored,
        /// The high watermark ignores a replica that a pending proposal removes from the ISR.
        PendingRemovalTaken,
        /// An unresolved proposal is dropped instead of being retried.
        ProposalForgotten,
        /// A replica joins the ISR before it has reached the high watermark.
        JoinBelowWatermark,
        /// A replica joins the ISR before it has reached the start of the leader's epoch.
        JoinBelowEpochStart,
        /// The high watermark advances before every in-sync replica has fetched in this epoch.
        SilentReplicaIgnored,
        /// A follower's progress counts although its log diverges.
        DivergingFetchCounts,
        /// The high watermark advances while the ISR is below `min.insync.replicas`.
        WatermarkBelowMinimum,
        /// The leader counts its own unsynced records as persisted.
        LeaderCountsWritten,
        /// A follower reports unsynced records as persisted.
        FollowerPromisesWritten,
        /// A follower truncates to its high watermark when the leader changes.
        TruncatedToWatermark,
        /// A follower truncates its log because of a stale response.
        TruncatedByLateAnswer,
        /// Log positions ignore epochs that have no records.
        EmptyEpochIgnored,
        /// A log that ends below its high watermark passes the recovery check.
        ShortLogKeepsPlace,
        /// A log that may have lost unsynced records in a power failure passes the recovery check.
        PowerFailureIgnored,
        /// A leader does not check for a newer leader.
        NewerLeaderIgnored,
        /// A loss that could not be reported is forgotten at the next start.
        LossForgotten,
        /// A replica that is removed and added again is credited with the progress of its
        /// predecessor.
        ProgressOutlivesReplica,
        /// An electable follower with an empty log starts again at the lower log start of its
        /// leader.
        ElectableFollowerEmptied,
        /// A follower checks for missed tombstones only with the first response of a leader epoch.
        MissedTombstoneIgnored,
        /// A follower of a tiered partition keeps records that its leader cannot vouch for.
        FollowerTrustsLeader,
        /// A follower copies records that end at another offset than in the leader's log.
        FalseGapCopied,
        /// Two logs match if their epochs do, although their last batches differ.
        LastBatchNotCompared,
        /// A follower appends a streamed response that does not continue its log.
        StreamGapCopied,
        /// A follower appends the records that a former leader has streamed.
        StreamOutlivesLeader,
        /// A follower truncates because of a report that is older than its streamed records.
        StreamTruncates,
        /// A follower that has dropped streamed records does not fetch them again.
        DroppedRecordsAwaited,
        /// A leader streams without a limit to a follower that persists nothing.
        WindowIgnored,
        /// Replicas that catch up fill the queues of the link and the disk.
        CatchUpNotLimited,
        /// A replica that catches up may be held to less than its partition's growth.
        CatchUpIgnoresGrowth,
        /// A small frame waits for the report of the previous one, even on a long link.
        FrameAwaitsReport,
        /// Records that are already on their way are timed from the follower's last report.
        LatencyTimedFromReport,
        /// The backlog of a saturated cluster counts against the follower that it waits for.
        BacklogCountsAsSlow,
        /// A node with much work is never slow, however fast the others are.
        LoadExcusesSlowNode,
        /// A follower is compared with the bursts of a node that has just had a backlog too.
        BurstsCountAsCapacity,
        /// A follower is compared with bursts that exceed the stated bandwidth of the disks.
        StatedLimitIgnored,
        /// A follower is compared with a node that has far less work.
        TrickleCountsAsCapacity,
        /// A leader with hardly any load takes late followers for a slow link.
        IdleLinkLosesLeaders,
        /// A node that waits for a checkpoint is slow, however much its disk writes.
        CheckpointCountsAsSlow,
        /// The time that probes wait behind records counts as distance.
        QueuedProbesCount,
        /// A partition with one follower compares it with the leader's disk, and condemns its node.
        LoneFollowerCondemned,
        /// The last follower leaves the ISR for being slow.
        LastFollowerRemoved,
        /// A stall of the leader counts as the latency of its followers.
        LeaderStallBlamed,
        /// A node keeps its leaders although its own link is much slower than those of the others.
        SlowLinkKeepsLeaders,
        /// A node with a saturated link hands over without a comparison.
        SaturatedLinkLosesLeaders,
    }
}
