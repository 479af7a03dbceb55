//! What keeps a node from starting.

use std::net::SocketAddr;

use runtime::PeerGone;

use crate::cluster::CallError;
use crate::drivers::ControlError;
use crate::drivers::metadata::MetadataError;
use crate::drivers::quorum::Departure;

/// Why a node did not start, or did not stop well.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory or a log.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}")]
    Listen {
        address: SocketAddr,
        /// What the kernel said.
        #[source]
        source: std::io::Error,
    },
    #[error(
        "cannot listen on {address} for other nodes: change it in quorum.voters on all nodes, or set cluster.listen"
    )]
    ListenForNodes {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("cannot resolve {address}")]
    Unresolved { address: String },
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The broker could not be registered.
    #[error("the broker cannot be registered")]
    Register(#[from] ControlError),
    /// The controller of the cluster refuses it.
    #[error("the broker cannot be registered")]
    RegisterAt(#[from] CallError),
    /// Its data belongs to a cluster of several nodes.
    #[error(
        "this node belongs to a cluster of several nodes: set quorum.voters and cluster.secret.file"
    )]
    Alone,
    #[error("this node has no metadata to recover the controller quorum from")]
    NothingToRecover,
    /// Clients are told the addresses of all brokers.
    #[error(
        "clients cannot connect to {address}: set advertised to the address at which they reach this node"
    )]
    NotAdvertised { address: SocketAddr },
    #[error(
        "the metadata log failed, and without it this node cannot take part in the cluster: {reason}"
    )]
    LeftQuorum { reason: String },
    /// The node has stopped in order, and is to be started again.
    #[error("the controller quorum was recovered: this node has to start again with its metadata")]
    QuorumRecovered,
    #[error(
        "the controller refuses to register this broker again: check that no other node has its node.id"
    )]
    RegistrationLost,
    /// A shard ended before the others.
    #[error("a shard ended unexpectedly")]
    Shard(#[from] PeerGone),
}

impl From<Departure> for StartError {
    fn from(departure: Departure) -> Self {
        match departure {
            Departure::Failed(reason) => Self::LeftQuorum { reason },
            Departure::Recovered => Self::QuorumRecovered,
        }
    }
}
