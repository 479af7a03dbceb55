//! Deliberate bugs in this crate, each of which the tests must catch.

types::mutants! {
    /// A storage rule that tests can break on purpose.
    pub enum Mutant {
        /// Appends are acknowledged before the journal's sync.
        AcknowledgeBeforeSync,
        /// A shard reports the copies in its write before that write is synced.
        CopyAcknowledgedBeforeSync,
        /// A synced copy also acknowledges the earlier chunks of its shard.
        CopiesAcknowledgedOutOfOrder,
        /// A chunk with a synced copy counts as synced in its own journal.
        CopyCountsAsWritten,
        /// A new journal file does not repeat the copies that are still needed.
        CopiesNotRepeated,
        /// A closing store empties its journal although that has the only copy of a chunk.
        ClosingHeadDropsCopies,
        /// Recovery ignores the copies in other journals.
        CopiesNotReplayed,
        /// Recovery looks for copies only in the newest file, even if that has no chunk yet.
        CopiesBeforeHeadIgnored,
        /// Recovery drops a damaged last write, although another journal's head says that it was synced.
        SyncedWriteTakenForTorn,
        /// Recovery takes a missing journal for one that the last run never began.
        MissingJournalIgnored,
        /// A full journal file does not record that another one follows it.
        FullFileNotSealed,
        /// Unsynced batches are acknowledged before they are in the spool.
        AcknowledgeBeforeSpool,
        /// The spool overwrites batches that are not durable yet.
        SpoolReusedEarly,
        /// A replay takes spooled batches that have been truncated since.
        SpoolIgnoresTruncation,
        /// A batch is spooled while the journal lacks an entry that must precede it.
        SpoolOvertakesEntry,
        /// A batch is spooled before the journal records that its replica may lose records.
        SpoolOvertakesFlag,
        /// A replica counts as synced again while its spool still has acknowledged batches.
        FlagClearedEarly,
        /// Batches are acknowledged without a sync although the window is full.
        SpoolExceedsWindow,
        /// Spooled batches do not set out for the disk when their time is up.
        SpoolHoldsTooLong,
        /// Write-outs and checkpoints start all their writes at once.
        LazyWorkNotPaced,
        /// A quiet journal is never checkpointed.
        QuietJournalKept,
        /// The records in a checkpointed journal file stay until its next use overwrites them.
        QuietJournalNotErased,
        /// A clean shutdown leaves the records in the journal.
        ClosedJournalNotErased,
        /// A journal file is erased before its checkpoint.
        NeededJournalErased,
        /// The records in a spool stay for as long as it is in use.
        BusySpoolNotErased,
        /// No chunk follows the last write before a pause, so damage in it looks like a torn write.
        LastWriteNotProven,
        /// A chunk is offered although earlier releases would still replay its journal.
        OfferWithoutGuard,
        /// Shards wait for the write of another without a deadline.
        HungWriterAwaited,
        /// No piece waits long for the disk's budget, so many tasks together exceed its limits.
        LongQueueExceedsLimit,
        /// Other work does not leave room for the journal's writes.
        JournalNotCharged,
        /// A checkpoint frees journal files without syncing the segments.
        CheckpointWithoutSegmentSync,
        /// A stale but valid chunk in a recycled file is accepted as the next one.
        StaleFrameAccepted,
        /// Replay writes whole blocks, which zeroes the bytes around a frame's payload.
        PaddedRedo,
        /// A segment sync that began before a truncation advances the durable end afterwards.
        StaleSyncMovesDurable,
        /// The directory entries of new segments are not synced.
        DirectoryNotSynced,
        /// The log directories that a closing store creates together are not synced in their parent.
        GroupDirectoriesNotSynced,
        /// The journal is read and written without its secret.
        ChecksumsWithoutSecret,
        /// A journal file with a damaged head is treated as unused.
        DamagedHeadPassedOver,
        /// A direct frame is journaled before its segment is synced.
        DirectFrameBeforeSync,
        /// The pool may reuse the memory of batches as soon as their segment write is submitted.
        FreedBeforeWritten,
        /// The cache keeps batches that a truncation has removed.
        CacheKeepsTruncated,
        /// The cache keeps the batches from before a reset.
        CacheKeepsReset,
        /// The cache keeps the batches of segments that a compaction or a repair has replaced.
        CacheKeepsReplaced,
        /// The cache keeps the batches of deleted segments.
        CacheKeepsDeleted,
        /// A deletion returns while a concurrent deletion to the same offset is not durable yet.
        DeletionToldEarly,
        /// A log that is missing from the metadata is treated as deleted.
        UnknownLogRemoved,
        /// Compaction removes tombstones immediately.
        TombstoneRemovedEarly,
        /// A compacted file replaces segments before it is synced.
        CompactedBeforeSync,
        /// A copied batch is assigned offsets and an epoch as if it were appended.
        CopyRestamped,
        /// Truncations are ordered by epoch, so entries with an older epoch than the log's are
        /// ignored.
        OlderEpochDropped,
        /// The journal records a high watermark above the journaled end of the log.
        WatermarkAheadOfSync,
        /// Compaction removes tombstones although it has skipped a damaged segment before them.
        TombstoneRemovedPastDamage,
        /// The last segment stays on disk although all of its records are deleted.
        EmptiedSegmentKept,
        /// A truncation does not restore the producer state that the removed batches displaced.
        TruncationForgetsProducers,
        /// A segment that is missing between two others goes unnoticed.
        MissingSegmentSkipped,
        /// The scrubber checks only the last segment of each log.
        ScrubberSkipsClosedSegments,
        /// The last stable offset advances when a marker is appended, before it is committed.
        StableBeforeMarkerCommitted,
        /// A producer with an open transaction is evicted like any other.
        OpenProducerEvicted,
        /// A segment without an `.aborted` file is taken to have no aborted transactions.
        MissingSummaryIsEmpty,
        /// A transaction stays ended although a truncation has removed its marker.
        TruncatedMarkerStillEnds,
        /// Aborted records supersede earlier records of their key.
        AbortedKeyMapped,
        /// With `durability=os`, transactional batches and markers are acknowledged before a sync.
        TransactionNotSynced,
        /// With `durability=os` on `__consumer_offsets`, more than offset commits skip the sync.
        OtherKeysNotSynced,
        /// A pass goes on after it has discarded the new file of a group of segments.
        DiscardedGroupIsClean,
        /// A repair that restores transactional batches keeps the lists of aborted transactions.
        RepairKeepsAborted,
        /// The last stable offset is reported without loading the log.
        LastStableGuessed,
        /// A batch whose marker was compacted away opens a transaction.
        CompactedTransactionReopened,
        /// The same, but only while a follower copies the batch.
        CopiedTransactionReopened,
        /// A producer's last batch before a gap in the offsets determines its next sequence.
        GapKeepsSequences,
        /// An object includes records at or above the last stable offset.
        UploadAboveStable,
        /// The checksums of an object's batches are not verified.
        UploadUnchecked,
        /// An object lists only the aborted transactions whose markers it contains.
        AbortsByMarkerOnly,
        /// An object's state has the aborted transactions that are still open at its end.
        StateKeepsOpenTransactions,
        /// A log that restarts at the tiered end does not install the producers.
        RestartDropsProducers,
        /// Batches that this run has written are not checked when they are read back.
        WrittenDataTrusted,
        /// An unreadable block is an I/O error instead of damage, so it is never repaired.
        ReadErrorNotRepaired,
        /// A verification and a recovery do not read a block again that has recently failed.
        PassedErrorBelieved,
        /// Compaction turns the offsets that a recovery has dropped into an ordinary gap.
        LossCompactedAway,
        /// An unreadable block in a journal fails the start, even if no replay needs it.
        BadSectorStopsStart,
        /// The files from before a rebuild return only the records in their segments.
        SalvageSkipsJournal,
        /// A base offset that fits between its neighbors is not compared with the index.
        MovedOffsetAccepted,
        /// The reserve does not grow with the batches that are only in the journal.
        TailExceedsReserve,
        /// A full disk releases the part of the reserve that the next replay needs.
        FullDiskReleasesDebt,
        /// A write to the metadata log overwrites the only copy of the block that it repeats.
        MetadataCopyOverwritten,
    }
}

pub mod append_times {
    types::mutants! {
        /// A deliberate bug in the times of appends.
        pub enum Mutant {
            /// Records expire by their timestamps alone.
            AppendTimesIgnored,
            /// A start does not read the saved times.
            SavedTimesIgnored,
            /// The records that a crash has left without a time expire by their timestamps.
            UnsavedAppendsExpire,
            /// A new replica counts from the time of its copy.
            LeaderTimesIgnored,
            /// A clock that is behind lowers the times for good.
            FutureTimesLowered,
            /// A time from a clock that was ahead stops retention until it has come.
            FutureTimesBelieved,
            /// A segment does not roll while its timestamps stand still.
            RollsByTimestampsOnly,
            /// After a crash, a producer counts as idle since the timestamp of its last batch.
            ProducerSeenAtTimestamp,
        }
    }
}
