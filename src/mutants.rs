//! Deliberate faults of the broker, each of which the cluster simulator must catch.

types::mutants! {
    /// A rule of the broker that can be broken on purpose.
    pub enum Mutant {
        /// A voter that loses its vote is removed from the quorum instead of becoming a learner.
        DemotedVoterRemoved,

        /// A forwarded request that times out is executed again without its options.
        ForwardFallsBack,
    }
}
