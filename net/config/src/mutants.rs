//! Deliberate bugs that the simulation must catch.

types::mutants! {
    /// A rule of the configuration that is broken on purpose.
    pub enum Mutant {
        /// `min.insync.replicas` is 1 after it is unset for all brokers, and the file's value is
        /// shown.
        MinIsrShownNotEnforced,
        /// A node deletes by its own file, and not by the defaults that the cluster has stored.
        OwnFileDeletes,
    }
}
