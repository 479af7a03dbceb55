//! The state of one core, and the messages between cores. This module does not depend on any
//! feature.

mod audit_limits;
mod disk_waits;
mod event_log;
mod faults;
mod health;
mod loggers;
mod messages;
mod metrics;
mod operations;
mod parked;
mod placement;
mod rejection_counts;
mod retention;
mod router;
mod run_on;
mod state;
mod stores;

pub(crate) use disk_waits::READ_TIME_MAX;
pub(crate) use event_log::{EventLog, log_event};
pub(crate) use faults::{FaultyPartition, GATHER_TIME, KnownFaults};
pub(crate) use health::{
    Cause, ControllerContact, NodeHealth, PeerLatencies, Space, hung_shard_reason,
};
pub use loggers::{LogLevels, Loggers};
pub use messages::{
    AppendAck, AppendPart, Charge, Delivery, MetadataChange, ReadBudget, ReadPart, ShardMesh,
    ShardRequest, ShardResponse, Terms,
};
#[cfg(test)]
pub(crate) use metrics::SHARD_METRICS;
pub(crate) use metrics::{
    write_log_metrics, write_partition_metrics, write_replica_metrics, write_shard_metrics,
    write_store_metrics, write_topic_metrics,
};
pub(crate) use operations::{execute_each, execute_on, timestamps_of_all};
pub use parked::{Awaited, ParkedFetches, WaitPart};
pub(crate) use placement::Placement;
pub(crate) use retention::{age_limit, size_limit};
pub use router::Router;
pub(crate) use router::legacy_owner;
pub(crate) use run_on::{Pending, Sharded, run_on, spawn_job};
pub use state::Shard;
pub(crate) use state::{OpenParams, TopicConfigs};
pub(crate) use stores::{Directories, Directory, Stores};
