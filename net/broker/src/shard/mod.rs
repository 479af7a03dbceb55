//! The state of one core, and the messages between cores. It knows no feature: `node` registers those as services.

mod faults;
mod messages;
mod metrics;
mod operations;
mod router;
mod state;
mod stores;

pub use faults::{FaultGroups, FaultLog, Faults, OfflineDirectory};
pub(crate) use faults::{FaultyPartition, GATHER_TIME, KnownFaults};
pub use messages::{
    AppendAck, AppendPart, Charge, MetadataChange, Opening, ReadBudget, ReadPart, ShardRequest,
    ShardResponse,
};
#[cfg(test)]
pub(crate) use metrics::SHARD_METRICS;
pub(crate) use metrics::{
    write_log_metrics, write_partition_metrics, write_shard_metrics, write_store_metrics,
};
pub(crate) use operations::{execute_each, timestamps_of_all, timestamps_of_each};
pub use router::Router;
pub(crate) use state::TopicConfigs;
pub use state::{PartitionTable, Shard};
pub use stores::{Directories, Directory, Stores};
