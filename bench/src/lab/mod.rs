//! The subcommands that run workloads and report their results. They create topics through
//! `testbed` and generate load with [`crate::load`].

mod files;
mod stage;

pub(crate) mod max_rate;
pub(crate) mod producer_perf;
pub(crate) mod report;
pub(crate) mod run;
pub(crate) mod sweep;
pub(crate) mod versus;
