//! `riverrun-perf` checks whether one revision of a broker costs more than another.
//!
//! It builds both revisions, runs them alternately and gives one verdict per scenario. A comparison
//! passes only if it had enough valid runs to find a regression, and no run found a wrong record.
//! The broker and the load generator run as external programs, so the tool works with any broker
//! that speaks the Kafka protocol.
//!
//! ```text
//! args ──► comparator ──► builds ───────► checkout, repository, cache
//!            │  └───────► measurements ─► load (broker, process) | callgrind
//!            └──────────► judgement ────► figures, collapse, verdict, statistics
//!          report ◄── comparison ──► history
//! ```
//!
//! The load generator is in `bench`, and the workloads for instruction counts are in
//! `tests/sim/src/work`.

#![deny(clippy::print_stdout, clippy::print_stderr)]

mod args;
mod bisect;
mod broker;
mod builds;
mod cache;
mod callgrind;
mod checkout;
mod collapse;
mod commands;
mod comparator;
mod config;
mod error;
mod figures;
mod findings;
mod history;
mod init;
mod judgement;
mod load;
mod measurements;
mod noise;
mod pairs;
mod process;
mod report;
mod repository;
mod template;
mod verdict;
mod verification;

use std::process::ExitCode;

use clap::Parser;

use crate::error::Error;
use crate::report::Outcome;

/// The exit code for a regression.
const WORSE: u8 = 1;
/// The exit code for invalid usage and all other failures.
const FAILED: u8 = 2;
/// The exit code of a comparison that could not have found a regression.
const UNMEASURED: u8 = 3;
/// The exit code for wrong records. A script that accepts [`WORSE`] does not accept them with it.
const WRONG: u8 = 4;
/// After a signal, the exit code is this plus the signal number, as in shells.
const SIGNAL: u8 = 128;

fn main() -> ExitCode {
    match commands::run(&args::Arguments::parse().command) {
        Ok(Outcome::Passed) => ExitCode::SUCCESS,
        Ok(Outcome::Worse) => WORSE.into(),
        Ok(Outcome::Unmeasured) => UNMEASURED.into(),
        Ok(Outcome::Wrong) => WRONG.into(),
        Err(error) => {
            perf::terminal::log_lines(&format!("riverrun-perf: {}", error.line()));
            match error {
                Error::Interrupted { signal } => SIGNAL.saturating_add(signal).into(),
                Error::Wrong(_) => WRONG.into(),
                _ => FAILED.into(),
            }
        }
    }
}
