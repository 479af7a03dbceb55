//! `riverrun-bench` generates load on a Kafka-compatible broker and measures the results.
//!
//! The generator is cheap enough to share two cores with the broker. It encodes requests ahead of
//! time, never spins, and speaks the protocol directly through `wire`. Its primary figure is the
//! broker's CPU time per unit of work, read from /proc. That figure is repeatable, whereas
//! throughput is limited by the client and p99 latency varies between runs.
//!
//! The subcommands in `lab` run workload files on the engine in `load`, and those in `presets` run
//! fixed loads on it. Each of the others has a module of the same name.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod cache;
mod capacity;
mod clock;
mod cold;
mod compare;
mod connection;
mod consumer_perf;
mod deliveries;
mod description;
mod error;
mod fetch;
mod findings;
mod floor;
mod groups;
mod identity;
mod idle;
mod incidents;
mod interrupt;
mod lab;
mod latency;
mod load;
mod measured;
mod neighbours;
mod observations;
mod observed;
mod output;
mod overload;
mod pacer;
mod poller;
mod presets;
mod procfs;
mod queue;
mod report;
mod run;
mod saved;
mod security;
mod statistics;
mod tally;
mod threads;
mod topic;
mod topic_configs;
mod transactions;
mod units;
mod usage;
mod verification;
mod workload;

use std::process::ExitCode;

use crate::args::{Arguments, Command, Groups};

fn main() -> ExitCode {
    // If this fails, late wakeups show up in the reported slip.
    clock::minimize_timer_slack();
    match dispatch(&Arguments::parse_or_exit()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            perf::log!("riverrun-bench: {}", error.line());
            ExitCode::from(error.exit_code())
        }
    }
}

fn dispatch(arguments: &Arguments) -> Result<(), error::Error> {
    security::set(&security::read(arguments.command_config.as_deref())?)?;
    match &arguments.command {
        Command::Produce(options) => presets::produce(options),
        Command::Fetch(options) => fetch::run(options),
        Command::Unbatched(options) => presets::unbatched(options),
        Command::Transactions(options) => transactions::run(options),
        Command::Queue(options) => queue::run(options),
        Command::OpenLoop(options) => presets::open_loop(options),
        Command::Capacity(options) => capacity::run(options),
        Command::Idle(options) => idle::run(options),
        Command::Cold(options) => cold::run(options),
        Command::Neighbours(options) => neighbours::run(options),
        Command::Groups(Groups::Join(options)) => groups::join::run(options),
        Command::Groups(Groups::Large(options)) => groups::large::run(options),
        Command::Groups(Groups::Commit(options)) => groups::commit::run(options),
        Command::Compare(options) => compare::run(options),
        Command::Run(options) => lab::run::run(options),
        Command::Sweep(options) => lab::sweep::run(options),
        Command::MaxRate(options) => lab::max_rate::run(options),
        Command::Versus(options) => lab::versus::run(options),
        Command::ProducerPerf(options) => lab::producer_perf::run(options),
        Command::ConsumerPerf(options) => consumer_perf::run(options),
        Command::Floor(options) => floor::run(options),
        Command::Report(options) => lab::run::report(options),
    }
}
