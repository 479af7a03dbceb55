//! Why the controller did not do what was asked.

use controller::DecideError;

use super::quorum::QuorumError;

/// Why the controller did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The request as a whole was refused.
    #[error(transparent)]
    Refused(#[from] DecideError),
    /// The quorum did not take the decision, or it is not known whether it did.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// The deadline has passed. The request may still take effect.
    #[error(
        "the controller is not available, or did not respond within the timeout of the request"
    )]
    TimedOut,
    /// Another node decides, and could not be asked.
    #[error("the controller is not available")]
    Elsewhere,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
}
