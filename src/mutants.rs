//! Deliberate faults of the broker, each of which the cluster simulator must catch.

types::mutants! {
    /// A rule of the broker that can be broken on purpose.
    pub enum Mutant {
        /// A voter that loses its vote is removed from the quorum instead of becoming a learner.
        DemotedVoterRemoved,

        /// A forwarded request that gets no response is executed again without its options.
        ForwardFallsBack,
        /// `min.insync.replicas` is 1 after it is unset for all brokers, and the file's value is shown.
        MinIsrShownNotEnforced,
    }
}
