//! `riverrun recover-quorum`: recovers the controller quorum after a majority of voters is lost.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use broker::node::{Recovered, recover_quorum};
use config::{NodeConfig, Voter};

use crate::config::load;
use crate::failure::Failure;
use crate::output::print;
use crate::shard::on_shard;
use crate::start::ConfigSources;

/// Arguments of `riverrun recover-quorum`.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoverQuorum {
    #[command(flatten)]
    pub(crate) node: ConfigSources,
    /// Confirm that the other voters are lost, along with any metadata that only they had
    #[arg(long, required = true)]
    pub(crate) accept_data_loss: bool,
}

/// The timeout for connecting to another voter.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes this stopped node the only voter. Fails if a majority of the voters is still running.
pub(crate) fn run(args: &RecoverQuorum) -> Result<(), Failure> {
    let config = Arc::new(load(args.node.config.as_deref(), &args.node.set)?.config);
    let running: Vec<String> = running_voters(&config);
    if running.len() * 2 > config.quorum_voters.len() {
        let running = running.join(", ");
        return Err(format!(
            "a majority of the voters is running ({running}); recovery would create a second quorum"
        )
        .into());
    }
    let node = config.node_id;
    let recovered = on_shard(config.io_backend, async move || {
        recover_quorum(&config).await
    })??;
    if recovered == Recovered::Empty {
        print(format!(
            "node {node} had no metadata: it will start without topics, users or ACLs, and move its logs to unknown/\n"
        ))?;
    }
    Ok(print(format!(
        "node {node} is now the only voter of the controller quorum; start it first, then the others\n"
    ))?)
}

/// Returns the IDs of the other voters whose address accepts a connection.
fn running_voters(config: &NodeConfig) -> Vec<String> {
    let others = config.quorum_voters.iter();
    let others = others.filter(|voter| voter.node != config.node_id);
    let runs = |voter: &&Voter| {
        let address = &voter.address;
        let found = (address.host(), address.port()).to_socket_addrs();
        let found = found.into_iter().flatten();
        found
            .into_iter()
            .any(|at| TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).is_ok())
    };
    others
        .filter(runs)
        .map(|voter| voter.node.to_string())
        .collect()
}
