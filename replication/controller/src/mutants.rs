//! Deliberate faults of the controller, each of which the tests must catch.

types::mutants! {
    /// A rule of the controller that can be broken on purpose.
    pub enum Mutant {
        /// A partition without candidates is led by any active replica.
        AnyoneLeads,
        /// An in-sync set is taken though the partition has changed since it was proposed.
        OldProposalCounts,
        /// An in-sync set may name a broker that has started again since.
        MemberEpochsIgnored,
        /// A refused in-sync set leaves the partition epoch, so that a late copy may still count.
        RefusalLeavesEpoch,
        /// A broker that starts again keeps its leaderships.
        LeaderSurvivesRestart,
        /// A replica that lost data stays in sync or eligible.
        LostLogCounts,
        /// A directory that is new counts as the one before.
        ReplacedDirectoryCounts,
        /// Eligible replicas stay so while records are committed without them.
        EligibleForEver,
        /// An earlier process of a broker takes over from a later one.
        OlderRunRegisters,
        /// A registration need not name the one that it replaces.
        RegistrationReplacesAny,
        /// A reassignment removes replicas before the new ones are in sync.
        RemovedBeforeCopied,
        /// The end of a log counts though its broker has started again since.
        OldLogEndCounts,
        /// A new controller fences brokers that it has not heard of yet.
        LeasesNotRenewed,
        /// A broker may stop before the others know who leads instead.
        StopsBeforeOthersKnow,
        /// Records of a level are written before it is in force.
        LevelIgnored,
        /// The leader epochs of a re-created topic start at 0.
        RecreatedEpochsRestart,
    }
}
