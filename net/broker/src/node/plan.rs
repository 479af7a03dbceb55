//! What a node is started with, and how far its start has come.

use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::start_error::StartError;
use crate::cluster::ClusterSettings;
use crate::config::NodeConfig;
use crate::listeners::admin::Inquiry;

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
    pub inquire: Box<dyn Fn(Inquiry) + Send + Sync>,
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
