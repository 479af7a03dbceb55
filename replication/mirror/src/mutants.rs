//! Deliberate bugs that the simulation must catch.

types::mutants! {
    /// A rule of mirroring that is broken on purpose.
    pub enum Mutant {
        /// A copy that skips deleted offsets leaves its open transactions open.
        SkippedMarkerLeftOpen,
        /// A copier resumes without comparing the copy's last batch with the source's.
        ResumeNotCompared,
        /// A mirror follows any source topic of its name.
        SourceIdIgnored,
        /// Group offsets are committed before the records below them are copied.
        OffsetsBeforeRecords,
        /// Group offsets wait only for the records below the source's high watermarks.
        OffsetsBeforeReplication,
        /// A mirror is promoted although it lacks records of the source.
        PromotedWhileBehind,
        /// A promotion ignores the source's records above its high watermark.
        UnreplicatedIgnored,
        /// A mirror is compacted although the target has refused the source's other configs.
        CompactsWithDefaults,
        /// A group gets no offset while any partition holds back the checkpoint.
        WaitingGroupGetsNothing,
        /// Group offsets do not wait for a topic that a refusal has stopped.
        StoppedTopicIgnored,
        /// A producer's next marker ends the copy of a tiered transaction whose own marker is lost.
        NextMarkerTrusted,
        /// The start offsets of share groups are not copied.
        ShareGroupsIgnored,
        /// A mirror deletes records as soon as its source has, although a group still needs them.
        TrimsBeforeOffsets,
        /// A copier that has paused trusts the records that compaction has left.
        MissedTombstonesIgnored,
    }
}
