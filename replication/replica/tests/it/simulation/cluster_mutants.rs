//! Deliberate bugs in the simulated controller and broker startup. They show that each rule of the
//! cluster is necessary.

types::mutants! {
    /// A bug that can be switched on for a test.
    pub enum ClusterMutant {
        /// A replica stays in the ISR after its disk was replaced.
        BlankDiskKeepsPlace,
        /// A leader is elected from outside the ISR and the eligible replicas.
        UncleanElection,
        /// A restarted broker stays leader in the same epoch.
        LeadershipSurvivesRestart,
        /// A broker acts on metadata from before its registration.
        OldMetadataObeyed,
        /// A proposal with a stale partition epoch is accepted.
        OutdatedProposalTaken,
        /// A delayed registration from a dead process overrides that of its successor.
        OldProcessRegistered,
        /// A registration is accepted without naming the broker epoch that it replaces.
        AnyRegistrationReplaced,
        /// The eligible replicas are kept when `min.insync.replicas` drops to the size of the ISR.
        EligibleStayAtMinimum,
        /// The eligible replicas are cleared when `min.insync.replicas` changes to more than the
        /// size of the ISR.
        EligibleGoBelowMinimum,
        /// `min.insync.replicas` comes from a config file that is updated one node at a time.
        MinimumFromFile,
        /// A broker whose disk was replaced cannot come back with the old disk.
        ReplacedDiskRefused,
        /// After a process crash, unsynced data from the page cache counts as synced.
        RecoveredCountsAsSynced,
        /// With durability `os`, the first replica to return is elected instead of the one with the
        /// longest log.
        FirstLogElected,
        /// With durability `os`, only the logs of the last ISR are compared instead of all logs.
        FewLogsCompared,
        /// With durability `os`, the election uses log positions reported before the partition lost
        /// its leader.
        OldLogEndsCompared,
    }
}
