//! The `riverrun` command line. Each subcommand has a module that also defines its arguments.
//!
//! The exit code is 0 for success, 1 for a failure and 2 for invalid arguments. A command also
//! exits with 0 if the reader of its standard output closes the pipe.

mod acl;
mod address;
mod admin_port;
mod ambiguity;
mod apply;
mod args;
mod certificates;
mod clients;
mod cluster;
mod config;
mod connect;
mod console;
mod consume;
mod debug;
mod doctor;
mod duration;
mod escapes;
mod failure;
mod generate;
mod group;
mod harm;
mod http;
mod interrupt;
mod json_record;
mod machine;
mod mirror;
mod mount_options;
mod moves;
mod offsets;
mod output;
mod permissions;
mod placement;
mod port_owner;
mod produce;
mod profile;
mod progress;
mod protections;
mod quota;
mod recover_quorum;
mod run;
mod salvage;
mod secret_files;
mod shard;
mod start;
mod start_at;
mod sync_probe;
mod table;
mod timestamp;
mod top;
mod topic;
mod txn;
mod user;

pub use run::{Args, run};
