//! A node: how it starts, serves and stops.
//!
//! | file | noun |
//! |---|---|
//! | `run` | assembly, in start order |
//! | `join` | the same for one node of several |
//! | `conditions` | what became of its logs while it was away |
//! | `metadata` | the state of the controller quorum, empty |
//! | `quorum_recovery` | what is done when a majority of the voters is lost |
//! | `plan` | what a node is started with |
//! | `worker` | one core: its shard, its connections, its background work |
//! | `peers`, `for_others` | answers to other shards, and to other nodes |
//! | `heartbeat` | whether all shards still turn |
//! | `inspections` | the search for deleted files |
//! | `repairs` | damaged logs and full disks, where other nodes can help |
//! | `directories`, `unknown_logs` | the data directories at a start |
//! | `descriptors` | how many open files and connections a node may have |
//! | `start_error` | what keeps a node from starting |

mod conditions;
pub(crate) mod descriptors;
mod directories;
mod for_others;
mod heartbeat;
mod inspections;
mod join;
mod metadata;
mod peers;
mod plan;
mod quorum_recovery;
mod repairs;
mod restored;
mod run;
mod start_error;
pub(crate) mod unknown_logs;
mod worker;

pub use plan::{Milestone, Plan};
pub use quorum_recovery::recover_quorum;
pub use run::{run, run_shard};
pub use start_error::StartError;
pub use worker::Worker;
