//! `riverrun-perf` checks whether one revision of a broker costs more than another.
//!
//! It builds both revisions, runs them alternately and gives one verdict per scenario. Verdicts are
//! based on CPU time and instruction counts, which are reproducible. Latency and throughput are
//! only reported. The broker and the load generator run as external programs, so the tool works
//! with any broker that speaks the Kafka protocol.
//!
//! ```text
//! args ──► comparator ──► builds ───────► repository, cache
//!            │  └───────► measurements ─► load (broker, process) | callgrind
//!            └──────────► verdict ──────► statistics
//!          report ◄── comparison ──► history
//! ```
//!
//! The load generator is in `bench`, and the workloads for instruction counts are in
//! `tests/sim/src/work`.

mod args;
mod bisect;
mod broker;
mod builds;
mod cache;
mod callgrind;
mod commands;
mod comparator;
mod config;
mod error;
mod figures;
mod history;
mod load;
mod measurements;
mod noise;
mod pairs;
mod process;
mod report;
mod repository;
mod template;
mod verdict;

use std::process::ExitCode;

use clap::Parser;

use crate::error::Error;

/// The exit code for a regression.
const WORSE: u8 = 1;
/// The exit code for invalid usage and all other failures.
const FAILED: u8 = 2;
/// After a signal, the exit code is this plus the signal number, as in shells.
const SIGNAL: u8 = 128;

fn main() -> ExitCode {
    match commands::run(&args::Arguments::parse().command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => WORSE.into(),
        Err(error) => {
            eprintln!("riverrun-perf: {}", error.line());
            match error {
                Error::Interrupted { signal } => SIGNAL.saturating_add(signal).into(),
                _ => FAILED.into(),
            }
        }
    }
}
