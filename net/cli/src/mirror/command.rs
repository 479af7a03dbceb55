//! The subcommands of `riverrun mirror`.

use clap::Subcommand;

use super::access::{self, Access};
use super::args::{Clusters, Selection};
use super::copy::{self, Run};
use super::promote::{self, Promote};
use super::status;
use super::verify::{self, Verify};
use crate::failure::Failure;

const MIRROR_HELP: &str = "\
--source names the cluster to copy from, which may be Kafka or riverrun and is only read. -b names
the riverrun cluster to copy to.

To move a cluster:
  riverrun mirror access  --source kafka:9092 -b riverrun:9092 --execute
  riverrun mirror run     --source kafka:9092 -b riverrun:9092    keep this running
  riverrun mirror verify  --source kafka:9092 -b riverrun:9092
  stop the clients
  riverrun mirror promote --source kafka:9092 -b riverrun:9092
  start the clients with the new address";

/// Arguments of `riverrun mirror`.
#[derive(Debug, clap::Args)]
#[command(after_help = MIRROR_HELP)]
pub(crate) struct Mirror {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    clusters: Clusters,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Copy topics, configs and group offsets until stopped
    Run(Run),
    /// Show the state, lag and groups of each topic
    Status(Selection),
    /// Copy ACLs, quotas and group configs, and list the missing users; a preview without --execute
    Access(Access),
    /// Read both clusters and compare their committed records; exit with 1 if they differ
    Verify(Verify),
    /// Make mirror topics writable once the copy is complete
    Promote(Promote),
}

pub(crate) fn run(command: &Mirror) -> Result<(), Failure> {
    let clusters = &command.clusters;
    if !matches!(&command.action, Action::Promote(it) if it.force) {
        clusters.require_source()?;
    }
    match &command.action {
        Action::Run(command) => copy::run(clusters, command),
        Action::Status(selection) => status::run(clusters, selection),
        Action::Access(command) => access::run(clusters, command),
        Action::Verify(command) => verify::run(clusters, command),
        Action::Promote(command) => promote::run(clusters, command),
    }
}
