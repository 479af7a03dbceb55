//! Handshake errors.

use std::io;

use types::NodeId;

/// A failure to connect to another node. Both sides log its `Display` text.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the connection failed")]
    Io(#[from] io::Error),
    /// The peer does not speak this protocol, or it closed the connection.
    #[error("no riverrun node answers there")]
    NoNode,
    #[error("no answer came in time")]
    TimedOut,
    #[error("the shared secrets differ (cluster.secret.file)")]
    SecretDiffers,
    #[error("node {node} belongs to another cluster")]
    OtherCluster { node: NodeId },
    #[error("both nodes have the same ID, {node} (node.id)")]
    SameNode { node: NodeId },
    #[error("node {node} has no common version of the cluster protocol with this one")]
    NoVersion { node: NodeId },
    /// The peer rejected the connection for the given reason.
    #[error("the node refuses the connection: {reason}")]
    Refused { reason: String },
}

impl From<wire::Malformed> for Error {
    fn from(_: wire::Malformed) -> Self {
        Self::NoNode
    }
}
