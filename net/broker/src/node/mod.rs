//! Starts and stops a node, dispatches requests, serves the mesh, and applies metadata.

mod accept;
mod apply;
mod config_warnings;
pub mod descriptors;
mod directories;
mod dispatch;
mod endpoints;
mod evidence;
mod founding;
mod join;
mod log_names;
mod mesh;
mod own_name;
mod peer_handler;
mod plan;
mod quorum_recovery;
mod rebuild;
mod run;
mod services;
mod settings;
mod supervisor;
mod timekeeper;
mod votes;
mod watchdog;
mod worker;

pub use crate::api::audit::CHANGE_FIELD as AUDIT_CHANGE_FIELD;
pub use crate::shard::{LogLevels, Loggers};
pub use descriptors::DescriptorBudget;
pub use evidence::MissingEvidence;
pub use founding::{Inspection, inspect_directories};
pub use log_names::LogNames;
pub use own_name::OwnName;
pub use plan::{Milestone, Plan, StartError};
pub use quorum_recovery::{Recovered, recover_quorum};
pub use run::{run, run_shard};
