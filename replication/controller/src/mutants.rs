//! Bugs that can be injected into the controller to verify that the tests detect them.

types::mutants! {
    /// A deliberate violation of one of the controller's rules.
    pub enum Mutant {
        /// Any active replica is elected when no replica is in sync or eligible.
        AnyoneLeads,
        /// An ISR proposal is accepted although the partition has changed since it was made.
        OldProposalCounts,
        /// An ISR proposal may include a broker that has restarted since it caught up.
        MemberEpochsIgnored,
        /// A rejected ISR proposal does not bump the partition epoch, so a delayed copy can still
        /// be accepted.
        RefusalLeavesEpoch,
        /// A restarted broker keeps its leaderships.
        LeaderSurvivesRestart,
        /// A replica that lost data stays in sync or eligible.
        LostLogCounts,
        /// A replaced data directory is treated as the original one.
        ReplacedDirectoryCounts,
        /// Replicas stay eligible while records are committed without them.
        EligibleForEver,
        /// An earlier process of a broker can replace the registration of a later one.
        OlderRunRegisters,
        /// A registration does not have to name the one that it replaces.
        RegistrationReplacesAny,
        /// A reassignment removes replicas before the new ones are in sync.
        RemovedBeforeCopied,
        /// A reported log end stays valid after its broker restarts.
        OldLogEndCounts,
        /// An election counts a log that ends below another replica's high watermark as complete.
        OlderCopyCounts,
        /// With `durability=os`, an election does not wait for replicas that have left the ISR.
        UnsyncedLogsSuffice,
        /// A pending election takes logs for synced as soon as their topic has `durability=group`.
        NewDurabilityTrusted,
        /// A new controller fences brokers that have not sent it a heartbeat yet.
        LeasesNotRenewed,
        /// A controlled shutdown completes before other brokers have seen the new leaders.
        StopsBeforeOthersKnow,
        /// Records are written before the metadata level that allows them is reached.
        LevelIgnored,
        /// The leader epochs of a re-created topic start at 0.
        RecreatedEpochsRestart,
        /// Leader epochs are not skipped after an election that may have undone changes.
        UndoneEpochsReused,
        /// The file of the node with the lowest ID decides the stored defaults.
        FirstFileWins,
        /// A line that a file lacks stands for the built-in default, and not for the stored value.
        MissingLineIsDefault,
        /// The default replication factor counts only the brokers that are active.
        AbsentBrokersIgnored,
        /// `min.insync.replicas` is 1 unless it is set.
        OneCopyCommits,
        /// Replicas are placed on dedicated controllers.
        ControllerGetsReplicas,
    }
}
