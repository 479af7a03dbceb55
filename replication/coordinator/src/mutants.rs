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
        /// A rebalance does not increment the generation.
        GenerationStays,
    }
}
