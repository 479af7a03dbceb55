//! Results of preflight checks.

/// The name prefix of the file that the direct I/O check writes. The process ID follows. A process
/// that is killed during the check may leave the file behind.
pub const TRIAL_PREFIX: &str = ".preflight-";

/// The result of one preflight check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// A short name for the requirement.
    pub name: &'static str,
    pub outcome: Outcome,
}

/// Whether the machine meets a requirement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The requirement is met.
    Ok {
        /// The observed value, short enough for a table cell.
        detail: String,
    },
    /// The requirement is not met, so the node cannot start.
    Failed {
        /// A description of the problem.
        what: String,
        /// A one-line suggestion for fixing it.
        fix: String,
    },
    /// The disk is too full to run the check. The node can still start, and resumes writing once
    /// space is freed.
    Full {
        /// A description of the problem.
        what: String,
        /// A one-line suggestion for fixing it.
        fix: String,
    },
}

impl Check {
    pub fn is_ok(&self) -> bool {
        matches!(self.outcome, Outcome::Ok { .. })
    }
}
