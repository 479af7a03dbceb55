//! Bugs that can be injected into the quorum to verify that the tests detect them.

types::mutants! {
    /// A deliberate violation of one of the quorum's rules.
    pub enum Mutant {
        /// Votes and entries are acknowledged before they are synced.
        AnswerBeforeSync,
        /// The commit index is not persisted.
        CommitNotWritten,
        /// Entries are applied as soon as they are written, even if they are not committed.
        ApplyBeforeCommit,
        /// A removed leader does not step down.
        RemovedLeaderStays,
        /// The leader waits forever for the response to a lost snapshot.
        LostSnapshotNotNoticed,
        /// Outgoing voters are released as soon as the membership change is committed.
        FormerVotersLetGoEarly,
        /// A member that has lost acknowledged entries drops the leader's heartbeats and never
        /// catches up.
        LostEntriesNotReported,
        /// A voter compares a candidate only with its own log, which may be an older copy.
        RestoredVoterVotesFreely,
        /// The vote of a data directory that is known to be an older copy counts.
        OlderCopyVotes,
        /// Histories are compared by their terms and indexes only.
        TermIdsIgnored,
        /// A leader keeps leading although the members have committed entries that it lacks.
        RolledBackLeaderStays,
        /// A leader resumes its term after a stall in which it may have been replaced.
        StalledLeaderStays,
        /// The timeouts do not grow after failed elections.
        TimeoutsFixed,
    }
}
