//! Deliberate bugs that the simulation must catch.

types::mutants! {
    /// A rule of the client that is broken on purpose.
    pub enum Mutant {
        /// A batch that gets `NOT_LEADER_OR_FOLLOWER` counts as not appended.
        FormerLeaderTrusted,
        /// The success of a batch counts for the older ones that wait for a retry.
        DeliveryInferred,
        /// A batch goes to a new leader while an older one is in flight to the former leader.
        FormerLeaderNotAwaited,
        /// A batch that a later one has overtaken is sent again under a new producer ID.
        PassedBatchResent,
        /// A batch goes on a new connection before those that the old one has lost.
        LostBatchesOvertaken,
        /// A blocking call fails when its connection is lost.
        LostConnectionNotRetried,
    }
}
