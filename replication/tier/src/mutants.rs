//! Deliberate bugs in the rules of tiered storage, each of which the tests must catch.

types::mutants! {
    /// A bug that can be switched on for a test.
    pub enum Mutant {
        /// The controller accepts a commit from a deposed leader.
        CommitIgnoresEpoch,
        /// The controller accepts an object whose parent is no longer the head.
        CommitIgnoresHead,
        /// A replica whose log does not match the tier deletes local segments.
        DeleteLocalWithoutMatch,
        /// A log matches the tier if it is long enough.
        LeaderComparesOnlyOffsets,
        /// A sweep deletes an object that can still be committed.
        SweepDeletesPending,
        /// A sweep deletes a rival of the head, which a recovery may adopt.
        SweepDeletesHeadSequence,
        /// A leader overtakes and deletes objects whose commits the metadata has lost.
        LostCommitsSwept,
        /// A tier is deleted although this metadata never removed it.
        UnknownTierDeleted,
        /// A node uploads and deletes although its claim is not in the store.
        ClaimIgnored,
        /// A recovered quorum trusts the heads in its metadata.
        RecoveryTrustsPointer,
        /// Epochs alone decide whether a log matches, even after a loss of records or metadata.
        SuspectLogTrusted,
        /// The controller moves the claim to its own store although the cluster has other nodes.
        ClaimMovesInCluster,
        /// Retention takes records for expired that were deleted locally after their upload.
        EvictionExpires,
    }
}
