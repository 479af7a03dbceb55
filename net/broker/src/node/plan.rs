//! The parameters of a start, its milestones, and its errors.

use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use runtime::PeerGone;

use crate::config::NodeConfig;
use crate::controller::{ControlError, Departure, MetadataError};
use crate::http::ConsoleRequest;
use crate::rpc::{CallError, ClusterSettings};

/// What a node is started with; shared by its shards.
pub struct Plan {
    /// The node's configuration.
    pub config: Arc<NodeConfig>,
    /// The cluster that the node is one of; `None` if it is one of its own.
    pub cluster: Option<Arc<ClusterSettings>>,
    /// Where clients connect to, in the order of the configured listeners; at least one.
    pub listen: Vec<SocketAddr>,
    /// Where metrics are served.
    pub admin: Option<SocketAddr>,
    /// Called on the first shard when clients can connect, and when partitions are served.
    pub announce: Box<dyn Fn(Milestone) + Send + Sync>,
    /// Given what the console asks of the cluster, to be answered elsewhere than on a shard.
    pub serve_console: Box<dyn Fn(ConsoleRequest) + Send + Sync>,
    /// How often to announce that all shards turn, if somebody wants to know.
    pub heartbeat: Option<Duration>,
    /// Why the node did not start, or did not stop well.
    pub failure: Mutex<Option<StartError>>,
    /// How many lines of the log could not be written.
    pub log_lines_lost: Arc<AtomicU64>,
}

/// How far a start has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// Connections are accepted.
    Listening {
        /// The address of the first listener, with the port that the system chose.
        address: SocketAddr,
        /// The admin address.
        admin: Option<SocketAddr>,
    },
    /// Partitions are served.
    Ready,
    /// All shards still turn. Announced every [`Plan::heartbeat`], from the first on after the node is ready.
    Turning,
    /// A signal was received, the node is stopping.
    Stopping,
    /// A second signal was received: whoever sent it does not want to wait.
    StoppingAtOnce,
}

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
