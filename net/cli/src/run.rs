//! The top-level arguments, and dispatch to the subcommands.

use std::process::ExitCode;

use broker::causes::with_causes;
use clap::{CommandFactory as _, Parser, Subcommand};

use crate::acl::{self, Acl};
use crate::apply::{self, Apply, Export};
use crate::clients::{self, Clients};
use crate::cluster::{self, Cluster};
use crate::config::{self, Config};
use crate::consume::{self, Consume};
use crate::debug::{self, Debug};
use crate::doctor::{self, Doctor};
use crate::failure::{self, Failure};
use crate::generate::{self, Generate};
use crate::group::{self, Group};
use crate::interrupt::Interrupted;
use crate::mirror::{self, Mirror};
use crate::output::print;
use crate::produce::{self, Produce};
use crate::profile::{self, Profile};
use crate::quota::{self, Quota};
use crate::recover_quorum::{self, RecoverQuorum};
use crate::salvage::{self, Salvage};
use crate::start::{self, Dev, Serve};
use crate::top::{self, Top};
use crate::topic::{self, Topic};
use crate::txn::{self, Txn};
use crate::user::{self, User};

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(
    name = "riverrun",
    version,
    about = "A Kafka-compatible broker on io_uring that syncs records to disk before acknowledging them",
    arg_required_else_help = true,
    max_term_width = 100,
    after_help = "Get started:\n  \
        riverrun dev                          run a local broker\n  \
        echo hello | riverrun produce demo    write a record\n  \
        riverrun consume demo                 read it"
)]
pub struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a broker for development, with no setup or configuration file
    Dev(Dev),
    /// Run a node from a configuration file
    Serve(Serve),
    /// Make a stopped node the only voter of the controller quorum, after a majority is permanently
    /// lost
    RecoverQuorum(RecoverQuorum),
    /// Print the records that are left beside a damaged journal, as JSON for `produce`
    Salvage(Salvage),
    /// Create, list, describe, alter, trim and delete topics on any Kafka cluster
    Topic(Topic),
    /// List, describe, set and unset client quotas on any Kafka cluster
    Quota(Quota),
    /// List, add and remove SCRAM users on any Kafka cluster
    User(User),
    /// List, add, remove and test ACLs on any Kafka cluster
    Acl(Acl),
    /// Make the topics, ACLs and quotas of any Kafka cluster match a file
    Apply(Apply),
    /// Print the topics, ACLs and quotas of any Kafka cluster as a file for `apply`
    Export(Export),
    /// Write lines or JSON to a topic on any Kafka cluster
    Produce(Produce),
    /// Read topics on any Kafka cluster as lines or JSON
    Consume(Consume),
    /// List, describe, reset and delete consumer groups on any Kafka cluster, and show their lag
    Group(Group),
    /// List, describe and abort transactions on any Kafka cluster
    Txn(Txn),
    /// Show and change configurations on any Kafka cluster, and explain riverrun's keys
    #[command(subcommand)]
    Config(Config),
    /// Describe any Kafka cluster, check its health and manage its brokers
    Cluster(Cluster),
    /// Copy a Kafka or riverrun cluster with every offset unchanged, to move it or as a standby
    Mirror(Mirror),
    /// Save the addresses and client settings of clusters under a name
    Profile(Profile),
    /// Show live activity of the nodes in a riverrun cluster
    Top(Top),
    /// Show the busiest clients of a riverrun cluster, with their traffic, errors and throttling
    Clients(Clients),
    /// Check whether this machine can run a node, and measure disk and loopback latency
    Doctor(Doctor),
    /// Collect diagnostic information
    #[command(subcommand)]
    Debug(Debug),
    /// Print the version
    #[command(hide = true)]
    Version,
    /// Generate shell completions and man pages
    #[command(subcommand, hide = true)]
    Generate(Generate),
}

/// Runs the subcommand, prints any error and returns the exit code.
pub fn run(args: Args) -> ExitCode {
    let done = match args.command {
        Command::Dev(dev) => start::dev(&dev),
        Command::Serve(serve) => start::serve(&serve),
        Command::RecoverQuorum(serve) => recover_quorum::run(&serve),
        Command::Salvage(command) => salvage::run(command),
        Command::Topic(command) => topic::run(&command),
        Command::Quota(command) => quota::run(&command),
        Command::Acl(command) => acl::run(&command),
        Command::Apply(command) => apply::run(&command),
        Command::Export(command) => apply::export(&command),
        Command::User(command) => user::run(&command),
        Command::Produce(command) => produce::run(&command),
        Command::Consume(command) => consume::run(command),
        Command::Group(command) => group::run(&command),
        Command::Txn(command) => txn::run(&command),
        Command::Cluster(command) => cluster::run(&command),
        Command::Mirror(command) => mirror::run(&command),
        Command::Config(command) => config::run(&command),
        Command::Profile(command) => profile::run(&command),
        Command::Top(command) => top::run(&command),
        Command::Clients(command) => clients::run(&command),
        Command::Doctor(command) => doctor::run(&command),
        Command::Debug(Debug::Bundle(command)) => debug::run(&command),
        Command::Version => print(Args::command().render_version()).map_err(Failure::from),
        Command::Generate(command) => generate::run(&command, Args::command()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if failure::is_broken_pipe(error.as_ref()) => ExitCode::SUCCESS,
        Err(error) => {
            failure::print_stderr(&with_causes(error.as_ref()));
            if error.is::<apply::NotCompared>() {
                return apply::NotCompared::EXIT_CODE.into();
            }
            let interrupted = error.downcast_ref::<Interrupted>();
            interrupted.map_or(ExitCode::FAILURE, |it| it.exit_code().into())
        }
    }
}
