//! Deliberate faults of storage, each of which the tests must catch.

types::mutants! {
    /// A rule of storage that can be broken on purpose.
    pub enum Mutant {
        /// Appends are acknowledged before the journal's sync.
        AcknowledgeBeforeSync,
        /// A checkpoint frees journal files without syncing the segments.
        CheckpointWithoutSegmentSync,
        /// A valid chunk that an earlier lap left in a recycled file is taken for the next one.
        StaleFrameAccepted,
        /// Replay writes whole blocks, zeros around the frame's bytes included.
        PaddedRedo,
        /// A segment sync that began before a truncation moves the durable end after it.
        StaleSyncMovesDurable,
        /// New segments' names are not synced.
        DirectoryNotSynced,
        /// The journal is read and written as if its secret were not there.
        ChecksumsWithoutSecret,
        /// A journal file whose head is damaged counts as one that was never begun.
        DamagedHeadPassedOver,
        /// A frame names a batch in its segment before the segment is synced.
        DirectFrameBeforeSync,
        /// A deletion is answered although another one that asked for it is not durable yet.
        DeletionToldEarly,
        /// A log that the metadata does not know is taken for a deleted one.
        UnknownLogRemoved,
        /// Compaction removes tombstones at once.
        TombstoneRemovedEarly,
        /// A file of compaction takes the place of segments before it is synced.
        CompactedBeforeSync,
        /// A copy gets offsets and an epoch as if it were appended.
        CopyRestamped,
        /// Truncations are ordered by epochs: what has an older one than was there before does not count.
        OlderEpochDropped,
        /// The journal is told of a high watermark above what it has of the log.
        WatermarkAheadOfSync,
        /// Compaction removes tombstones although it has skipped a damaged segment before them.
        TombstoneRemovedPastDamage,
        /// The last segment stays on disk although all of its records are deleted.
        EmptiedSegmentKept,
        /// A truncation does not restore the producer state that the removed batches displaced.
        TruncationForgetsProducers,
        /// A segment that is missing between two others goes unnoticed.
        MissingSegmentSkipped,
    }
}
