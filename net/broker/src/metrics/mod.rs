//! The Prometheus text format, and the reports that metrics are built from. Each feature declares
//! its own metric families.

mod exposition;
mod families;
mod parse;
mod process;
mod report;

pub use exposition::FINE_BUCKETS;
pub(crate) use exposition::{Exposition, Family, Kind, LABEL_SIZE_MAX, page_size_max};
pub(crate) use families::{
    ROWS_PER_YIELD, by_partition, by_shard, by_topic, each_partition, families, traffic,
};
pub use parse::{Sample, samples};
#[cfg(test)]
pub(crate) use process::PROCESS_METRICS;
pub(crate) use process::{write_disk_metrics, write_omissions, write_process_metrics};
pub use report::ShardReport;
pub(crate) use report::{
    ClusterReport, GroupCounts, IsrCounts, LedCounts, MemoryReport, NodeReport, PartitionFault,
    PartitionReport, PoolReport, RejectionReport, ReplicaCounts, Reports, ShareReport, TierReport,
    TieringReport,
};
