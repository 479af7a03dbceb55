//! Deliberate bugs in the broker, each of which the cluster simulator must catch.

types::mutants! {
    /// A rule of the broker that can be broken on purpose.
    pub enum Mutant {
        /// A data directory that may be an older copy keeps its replicas in the ISR and the ELR.
        RestoredDiskTrusted,
        /// A node with a damaged journal relies on replicas whose nodes have not vouched for them.
        RebuildTrustsMetadata,
        /// A recovery drops records that a node has set aside for a rebuild and could not copy again.
        RecoveryIgnoresOldLogs,
        /// The files from before a rebuild count as dispensable as soon as the replica is in sync.
        InSyncSupersedesOldLogs,

        /// Followers are not notified when retention advances the log start offset.
        NewLogStartNotSent,
        /// Followers learn of a new high watermark only with the partition's next records.
        HighWatermarkNotSent,

        /// A voter that loses its vote is removed from the quorum instead of becoming a learner.
        DemotedVoterRemoved,
        /// A removed broker stays a member of the quorum.
        RemovedBrokerStaysMember,
        /// A node is dialed at one address only: the configured one, else the registered one.
        OneAddressDialed,
        /// A member of a multi-node quorum that is started standalone waits forever.
        LoneMemberWaits,
        /// A node that has lost its metadata founds a new cluster beside its old logs.
        FoundsBesideOldLogs,
        /// A controller allocates producer IDs from where its metadata ends.
        ProducerIdsNotSkipped,
        /// A standalone node continues with the leader epochs and incarnations of its metadata.
        StandaloneTrustsCounters,
        /// A node takes the files of a backup for those of its last run.
        CopiedFilesTrusted,
        /// The transactional producers from before a restore are not fenced.
        RestoredProducersContinue,
        /// A committed offset stays although its partition has lost the records below it.
        LostOffsetsKept,
        /// A new leader accepts any first sequence, although the batch before it went to the old one.
        NewLeaderAcceptsAnySequence,

        /// A recovery of the quorum keeps the epochs, IDs, incarnations and ISRs of the surviving
        /// log.
        RecoveryKeepsImage,
        /// A running node applies recovered metadata, and deletes the logs that are missing from
        /// it.
        RecoveryAppliedWhileRunning,

        /// A forwarded request that gets no response is executed again without its options.
        ForwardFallsBack,

        /// The controller does not check the ACLs for a forwarded request.
        ForwardedClientTrusted,
        /// A starting node serves Metadata before it has loaded its ACLs.
        ServesBeforeMetadata,
        /// A starting node checks passwords before it has loaded its users.
        LoginBeforeMetadata,
        /// A node without an authorizer starts although its cluster has ACLs.
        StartsWithoutAuthorizer,
        /// A running node without an authorizer keeps serving after the cluster's first ACL.
        ServesWithoutAuthorizer,
        /// Such a node keeps leading its partitions, which no client can then use.
        LeadsWithoutAuthorizer,
        /// The first ACL is accepted while a running node still lacks the authorizer.
        FirstAclStopsNodes,
        /// A node joins without a protection that the other nodes have, or that it had itself.
        JoinsUnprotected,
        /// A node that has registered before the others goes on without their protections.
        FounderStaysUnprotected,
        /// A session goes on after its user was removed.
        SessionOutlivesUser,
        /// A session goes on after its user's password was changed.
        SessionOutlivesPassword,
        /// A change of the metadata ends sessions only at the server's next sweep.
        SessionsEndLate,
        /// A node with `delete.topic.enable=false` forwards deletions to the controller.
        DisabledDeletionForwarded,
        /// A controller whose file lacks that line deletes topics although another node has it.
        OwnFileDeletesTopics,

        /// A node with a hung shard keeps its lease.
        HungShardKeepsLease,
        /// The clients of a node with a hung shard stay connected.
        HungShardKeepsClients,
        /// A node that receives no metadata keeps its lease.
        DeafBrokerKeepsLease,
        /// A node whose metadata log hangs keeps its lease.
        HungDiskKeepsLease,
        /// A Metadata response names a controller that is not among its brokers.
        UnlistedControllerNamed,
        /// A disk that hangs only reads keeps its leaders.
        HungReadsIgnored,
        /// A disk that fails every read keeps its leaders.
        FailedReadsIgnored,
        /// Consumers get `CORRUPT_MESSAGE` although another replica has the records.
        DamageShownToClients,
        /// A leader keeps its partition for as long as its repair takes.
        DamagedLeaderStays,
        /// A repair takes the batches of a replica without comparing its history.
        OtherHistoryCopied,
        /// A replica that has only the beginning of a damaged range counts as having none of it.
        PartialCopyIgnored,
        /// A follower discards records without having seen that its leader can supply them again.
        LastCopyDiscarded,
        /// A follower keeps no note of the records that it removes to fetch them again.
        RefetchForgotten,
        /// A leader repairs nothing above its high watermark, although its followers wait for that.
        RepairAwaitsFollowers,
        /// A log stays in use although it was compacted against abandoned records.
        AbandonedCompactionKept,
        /// A repair copies the gaps of a replica that was compacted against abandoned records.
        AbandonedGapCopied,
        /// A leader that is cut off from all other nodes keeps serving.
        IsolatedLeaderServes,
        /// A leader without a controller stops serving although its followers are there.
        FollowersNotProbed,
        /// A node that refuses a partition keeps the clients that ask it for the leader.
        StaleMetadataKeepsClients,
        /// A node that refuses a partition names itself as its leader in the error response.
        StaleLeaderHinted,
        /// A leader that reaches the controller but none of its followers keeps its partitions.
        LeaderWithoutFollowersStays,
        /// No probe is larger than a small packet.
        ProbesStaySmall,
        /// The controller ignores a broken link unless a broker has lost two.
        SingleLinkIgnored,
        /// Each partition judges its followers alone.
        PeerLatencyIgnored,
        /// A follower that has lost its leader keeps its consumers waiting.
        StrandedFollowerServes,
        /// Each leader sends at the whole rate of a throttled follower.
        FollowerRateNotShared,
        /// Records in memory pass the throttle.
        ThrottleSkipsMemory,
        /// A replica is stopped in the middle of a truncation.
        TruncationCancelled,
        /// A leader whose disk is slow keeps its partitions.
        SlowLeaderStays,
        /// A leader whose disk is slow hands over even if its followers are just as slow.
        FollowerDisksIgnored,

        /// A Produce request keeps its frame until its response.
        FrameKeptUntilResponse,
        /// A fetch waits for the memory that slow readers hold, instead of sending from the file.
        FetchWaitsForMemory,
        /// A fetch parks although a partition has changed since the fetch has checked it.
        FetchParksAfterChange,
        /// A fetch waits for its whole minimum on top of the bytes that it has found.
        MinimumIgnoresFound,
        /// A new fetch checks its watchlist for changes only if it is about to park.
        FetchChecksChangesLate,
        /// A partition of a fetch session comes to rest although it has unread records.
        UnreadPartitionRests,
        /// The appends from other shards have one queue for all data directories.
        DirectoriesShareAppendQueue,
        /// A small append from another shard overtakes a waiting one of the same partition.
        SmallAppendOvertakesItsPartition,
        /// An append waits for a hung directory without a limit.
        AppendWaitsWithoutLimit,

        /// A refused batch holds back the later ones on its connection only if its sequence is 0.
        OnlySequenceZeroComesFirst,
        /// A plain batch of a forgotten producer overtakes one that its shard has refused.
        RefusedPlainBatchOvertaken,
        /// A marker waits for a hung directory without a limit, and the later ones wait for it.
        MarkerWaitsWithoutLimit,

        /// A copied batch keeps the producer ID that it has in the source.
        ProducerIdKept,
        /// A copied batch keeps the leader epoch that it has in the source.
        SourceEpochKept,
        /// A mirror accepts batches although its log does not end where the copier expects.
        EndNotChecked,
        /// The sweep for hanging transactions aborts the open transactions of a mirror.
        SweepAbortsMirror,
        /// A copier's offset commit is accepted for a topic that has been promoted.
        LateCommitAccepted,

        /// A leader deletes its local records once they are uploaded, before their commit.
        DeleteLocalBeforeCommit,
        /// Retention counts the records twice that are both tiered and local.
        SizeCountsOverlap,
        /// A fetch waits for the object store, and its other partitions wait with it.
        FetchAwaitsStore,
        /// A log that restarts at the tiered end keeps no copy of its committed records.
        RestartKeepsNoCopy,
        /// A tier is deleted because the metadata has used its ID for something else.
        AllocatedTierDeleted,
        /// A node trusts a claim from before its start, which a copy of the store has too.
        InheritedClaimTrusted,
        /// Local retention deletes records without checking that the store still has them.
        EvictionTrustsCommit,
        /// A leader with a full disk hands over to a follower whose disk is full too.
        FullLeadersRotate,
        /// A full disk keeps its tiered segments.
        FullDiskKeepsTiered,
        /// An object that keeps failing is never bypassed.
        UnreadableObjectAwaited,
        /// A replica's own log decides the result of a tiered transaction whose marker is lost.
        LostMarkerIgnored,
    }
}

/// The mutants that only workers of share groups can reveal.
pub mod shares {
    types::mutants! {
        /// A deliberate bug in serving share groups.
        pub enum Mutant {
            /// No fetch is woken after an acknowledgement, or after a fetch that leaves records.
            WakeUpLost,
            /// The aborted transactions of a buffer are looked up some time after its batches.
            AbortedListReadLater,
            /// A group with `read_committed` gets aborted records.
            AbortedDelivered,
            /// A response lacks a batch whose records it has acquired.
            AcquiredBeyondResponse,
            /// A partition is assigned without a stored start, which is left to its first fetch.
            AssignedBeforeStart,
            /// A leader whose metadata lags finds a start by the group's former configs.
            StartFromStaleConfig,
            /// A leader whose metadata lags proposes such a start at a fetch.
            OpenFromStaleConfig,
            /// A record is finished before its copy in the dead-letter topic is committed.
            FinishedBeforeCopy,
            /// The leader of a dead-letter topic responds before the copy is committed.
            CopyAcknowledgedEarly,
            /// A topic is deleted although its records wait for their dead letters.
            DeletionDiscardsLetters,
        }
    }
}

/// The mutants that the simulator's fixed sequences for streams reveal.
pub mod streams {
    types::mutants! {
        /// A deliberate bug in streaming records to followers.
        pub enum Mutant {
            /// A follower whose window is full is not probed.
            ProbeWaitsForWindow,
            /// A probe carries records although the window is full.
            ProbeOverrunsWindow,
            /// A follower drops the responses that arrive while its log has no memory.
            BacklogSkipped,
            /// The backlog of one disk takes the memory that all partitions need for receiving.
            BacklogUnlimited,
            /// A follower does not fetch the records again that its backlog had no room for.
            OverflowIgnored,
            /// A leader sends a whole window again to a follower that has dropped most of it.
            WindowNotReduced,
            /// A follower reports no sync while later records wait for memory.
            BlockedFollowerSilent,
            /// A leader keeps reading from its disk for a follower that takes nothing.
            ReadsNotCharged,
            /// A replica whose records are in memory waits for the disk reads of others.
            MemoryWaitsForDisk,
        }
    }
}
