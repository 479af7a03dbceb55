//! Deliberate faults of the quorum, each of which the tests must catch.

types::mutants! {
    /// A rule of the quorum that can be broken on purpose.
    pub enum Mutant {
        /// Votes and entries are confirmed before they are synced.
        AnswerBeforeSync,
        /// A member does not write down what is committed.
        CommitNotWritten,
        /// Entries are carried out when they are written, committed or not.
        ApplyBeforeCommit,
        /// A removed leader goes on.
        RemovedLeaderStays,
        /// A snapshot that was lost is waited for.
        LostSnapshotNotNoticed,
        /// The former voters are let go as soon as a change is committed.
        FormerVotersLetGoEarly,
        /// A member that has lost acknowledged entries drops the leader's heartbeats and never catches up.
        LostEntriesNotReported,
        /// A voter compares a candidate only with its own log, which may be an older copy.
        RestoredVoterVotesFreely,
    }
}
