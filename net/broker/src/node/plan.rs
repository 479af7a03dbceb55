//! Startup parameters, milestones and errors.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use config::NodeConfig;
use runtime::PeerGone;
use storage::Identity;
use types::{NodeId, ShardId};

use super::evidence::MissingEvidence;
use crate::controller::{ControlError, ExitReason, MetadataError};
use crate::http::{ConsoleFile, ConsoleRequest};
use crate::rpc::{CallError, ClusterSettings};
use crate::security::CertificateError;
use crate::shard::Loggers;

/// The startup parameters of a node, shared by its shards.
pub struct Plan {
    pub config: Arc<NodeConfig>,
    /// The cluster settings, or `None` for a standalone node.
    pub cluster: Option<Arc<ClusterSettings>>,
    /// The addresses to listen on for clients, in the order of the configured listeners. Never
    /// empty.
    pub listen: Vec<SocketAddr>,
    /// The address of the admin port.
    pub admin: Option<SocketAddr>,
    /// Called at each milestone, on shard 0 except for [`Milestone::Hung`].
    pub announce: Box<dyn Fn(Milestone) + Send + Sync>,
    pub console_files: &'static [ConsoleFile],
    /// Receives the console's requests, which must be served outside the shards.
    pub serve_console: Box<dyn Fn(ConsoleRequest) + Send + Sync>,
    /// The interval between [`Milestone::Alive`] announcements, or `None` to disable them.
    pub heartbeat: Option<Duration>,
    /// The error that prevented the node from starting or from stopping cleanly.
    pub failure: Mutex<Option<StartError>>,
    /// The number of log lines that could not be written.
    pub log_lines_lost: Arc<AtomicU64>,
    /// The size of the audit lines for changes that have not been written yet, in bytes.
    pub audit_backlog: Arc<AtomicU64>,
    pub loggers: Arc<Loggers>,
}

/// An event in a node's lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// Connections are accepted.
    Listening {
        /// The address of the first listener, with the port that the system chose.
        address: SocketAddr,
        /// The admin address.
        admin: Option<SocketAddr>,
    },
    /// Partitions are being served.
    Ready,
    /// All shards are responsive. Announced every [`Plan::heartbeat`] once the node is ready.
    Alive,
    /// A signal was received, and the node is stopping.
    Stopping,
    /// A second signal was received, so the process should exit immediately.
    ForcedStop,
    /// A shard has stayed hung, so the process should exit immediately.
    Hung { shard: ShardId },
}

/// The reason why a node failed to start or to stop cleanly.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A data directory or a log failed.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    #[error(
        "{damage}; this node may have the only copy, so it does not rebuild itself: {missing} (see \"A node does not \
         rebuild itself\" in docs/recovery.md)"
    )]
    NotRebuilt {
        damage: Box<storage::Error>,
        missing: MissingEvidence,
    },
    #[error("cannot listen on {address}")]
    Listen {
        address: SocketAddr,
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
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    /// The security settings cannot be used, or would leave the cluster open.
    #[error("{0}")]
    Security(String),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// A standalone node's own controller failed to register the broker.
    #[error("the broker cannot be registered")]
    Register(#[from] ControlError),
    /// The cluster's controller rejected the registration.
    #[error("the broker cannot be registered")]
    RegistrationRejected(#[from] CallError),
    /// The node was started standalone, but its data belongs to a cluster.
    #[error(
        "this node belongs to a cluster: set quorum.voters and cluster.secret.file, and start it with `riverrun serve`"
    )]
    NotStandalone,
    /// The node would have to found a new cluster in a data directory that has been used.
    #[error(
        "data directory {path} has been used, but has no metadata, and no other voter supplies it: put the files of \
         metadata/ back, or if this node belongs to a cluster, list a node that has them in quorum.voters; to start \
         without topics, users and ACLs instead, run `riverrun recover-quorum --accept-data-loss` (see \"The metadata \
         is missing\" in docs/recovery.md)"
    )]
    MetadataLost { path: PathBuf },
    #[error(
        "data directory {path} has no metadata, and has the data of cluster {own}, but the voters are in cluster \
         {cluster}: correct quorum.voters, or start with empty data directories to join that cluster (see \"The \
         metadata is missing\" in docs/recovery.md)"
    )]
    OtherCluster {
        path: PathBuf,
        own: Identity,
        cluster: Identity,
    },
    #[error(
        "this node has replicas of the tiered topic {topic}: set remote.log.storage.system.enable to true, and remote.storage.url to its store"
    )]
    TieringDisabled { topic: String },
    #[error("this node has no metadata to recover the controller quorum from")]
    NothingToRecover,
    /// A listener has a wildcard address, which cannot be advertised to clients.
    #[error(
        "clients cannot connect to {address}: set advertised to the address at which they reach this node"
    )]
    NotAdvertised { address: SocketAddr },
    #[error(
        "the metadata log failed, and without it this node cannot take part in the cluster: {reason}"
    )]
    LeftQuorum { reason: String },
    #[error(
        "this controller lacks metadata that node {other} has committed, because a voter was restored from an older \
         copy: keep the data directories of all nodes, and run `riverrun recover-quorum` on a node that has the \
         latest metadata (see \"The metadata has diverged\" in docs/recovery.md)"
    )]
    RolledBack { other: NodeId },
    #[error(
        "the controller, node {controller}, lacks metadata that this node has committed, because a voter was restored \
         from an older copy or the quorum was recovered twice: keep this node's data directories, which may hold the \
         only copy of acknowledged records (see \"The metadata has diverged\" in docs/recovery.md)"
    )]
    Diverged { controller: NodeId },
    #[error(
        "this node has started a new cluster, but node {other} expects it to be a voter of an existing one: if the \
         voters have lost their data, keep that of the brokers and run `riverrun recover-quorum` on one of them (see \
         \"The only controller is lost\" in docs/recovery.md); otherwise, correct quorum.voters on node {other}"
    )]
    ClusterExists { other: NodeId },
    /// The node has stopped cleanly and must be restarted.
    #[error(
        "the controller quorum was recovered: this node must restart with the recovered metadata"
    )]
    QuorumRecovered,
    #[error(
        "the controller refuses to register this broker again: check that no other node has its node.id"
    )]
    RegistrationLost,
    #[error("cannot start the thread that supervises the shards")]
    Supervisor(#[source] std::io::Error),
    #[error("a shard ended unexpectedly")]
    Shard(#[from] PeerGone),
}

impl StartError {
    /// Adds the remedy to an error of a standalone node's journal or metadata log, if it is damage.
    pub(super) fn of_standalone(error: storage::Error) -> Self {
        if error.is_damage() {
            Self::not_rebuilt(error, MissingEvidence::Standalone)
        } else {
            error.into()
        }
    }

    pub(super) fn not_rebuilt(damage: storage::Error, missing: MissingEvidence) -> Self {
        Self::NotRebuilt {
            damage: Box::new(damage),
            missing,
        }
    }
}

impl From<ExitReason> for StartError {
    fn from(exit_reason: ExitReason) -> Self {
        match exit_reason {
            ExitReason::Failed(reason) => Self::LeftQuorum { reason },
            ExitReason::Recovered => Self::QuorumRecovered,
            ExitReason::RolledBack { other } => Self::RolledBack { other },
            ExitReason::Diverged { controller } => Self::Diverged { controller },
            ExitReason::ClusterExists { other } => Self::ClusterExists { other },
        }
    }
}
