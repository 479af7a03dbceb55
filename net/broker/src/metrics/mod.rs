//! What a node tells of itself: plain structs gathered from every shard, and their text form.
//!
//! Nothing here counts: each crate fills its own struct, a shard hands them over when it is asked.

#[cfg(test)]
mod document;
mod exposition;
mod families;
mod kafka;
mod lag;
mod reading;
mod report;
mod text;

pub use kafka::render_as_kafka;
pub use lag::{Committed, GroupLag, LogElsewhere, ROWS_AT_ONCE, lags};
pub use reading::{Sample, samples};
pub use report::{
    ClusterReport, MemoryReport, NodeReport, PartitionFault, PartitionReport, PoolReport,
    ReplicaCounts, ShardReport,
};
pub use text::render;
