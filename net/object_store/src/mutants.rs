//! Deliberate bugs that the simulator must catch.

types::mutants! {
    /// A rule for the responses of a store that is broken on purpose.
    pub enum Mutant {
        /// Any response with status 200 counts as an upload.
        ErrorPageIsUpload,
    }
}
