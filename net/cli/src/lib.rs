//! The command line of `riverrun`. Each subcommand has one module, with its arguments.
//!
//! Exit codes: 0 for success, 1 for a failure, 2 for invalid arguments. A command exits with 0 if the reader of its
//! standard output goes away.

mod args;
mod cluster;
mod config;
mod connect;
mod consume;
mod debug;
mod doctor;
mod duration;
mod failure;
mod generate;
mod group;
mod http;
mod interrupt;
mod json_record;
mod moves;
mod offsets;
mod output;
mod placement;
mod port_owner;
mod produce;
mod progress;
mod quota;
mod recover_quorum;
mod rfc3339;
mod run;
mod start;
mod start_at;
mod table;
mod top;
mod topic;
mod web;

pub use run::{Args, run};
