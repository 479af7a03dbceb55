//! Storage: one journal per shard, and one log per partition.
//!
//! An acknowledged record is guaranteed to be on disk. Syncing each partition's file would get more
//! expensive as partitions are added, so every append goes to a small journal that all partitions
//! of a shard share, with one sync per round. Segments are written lazily, in large aligned pieces.
//!
//! ```text
//!   append ──copy──► tail ──one chunk, one sync──► journal        (acknowledged)
//!                     │ ▲                             │
//!             fetches ┘ └ lazily, about 1 MiB ────────┼──► segment (tail freed)
//!                                                     │      │ synced by the checkpoint
//!                                 file free again ◄───┴──────┘
//! ```
//!
//! Start reading at [`ShardStore`] and [`Log`]. The write path is `log::append`, `journal::round`,
//! `segment::write` and `journal::checkpoint`.
//!
//! # Data directories
//!
//! ```text
//! <data>/LOCK  meta  clean              lock, owner and format, clean shutdown marker
//! <data>/shard-N/journal-K  reserve     a shard's journal, and space reserved for a full disk
//! <data>/logs/<topic id>-<partition>-<incarnation>/   segments, indexes, snapshots of one log
//! <data>/metadata/                      the metadata log and its snapshots
//! <data>/directories                    the node's other data directories
//! <data>/unknown/                       logs that the metadata lost, never deleted
//! ```
//!
//! A node may have several independent data directories ([`DataDirs`]). Each shard has a store in
//! each of them, and a failed directory takes only its own logs offline.
//!
//! # Startup
//!
//! 1. The first shard opens the first [`DataDir`] and its [`MetadataLog`], learns which logs exist,
//!    and opens the other directories.
//! 2. The shards replay the last run's journals into the segments ([`replay_journals`]). The
//!    results for each directory are merged and persisted ([`DataDir::persist_ends`]).
//! 3. Every shard opens its [`ShardStore`]s, without reading any log.
//! 4. The journals of shards that no longer exist are removed ([`DataDir::retire_journals`]).

#![deny(clippy::indexing_slicing)]

mod catalog;
mod compaction;
mod config;
mod displaced;
mod epochs;
mod error;
mod fault;
mod files;
mod frame;
mod fs_util;
#[cfg(test)]
mod golden;
mod health;
mod holes;
mod index;
mod journal;
mod known_logs;
mod layout;
mod load;
mod log;
mod log_core;
mod log_counts;
mod log_end;
mod log_id;
mod metadata_log;
mod metrics;
pub mod mutants;
mod pace;
mod positions;
mod producers;
mod ranges;
mod read_buffers;
mod recovery;
mod run;
mod segment;
mod shared;
mod snapshot;
mod space;
mod store;
mod tail;
mod transactions;
mod write_path;

pub use catalog::{DataDir, DataDirs, UNKNOWN_LOGS_HINT};
pub use compaction::{CompactionLimits, Compactor, FoundBatches, RepairError};
pub use config::{Compaction, Durability, LogConfig, StoreOptions};
pub use epochs::EpochEnd;
pub use error::{AppendError, CopyError, Error, Offline, ReadError};
pub use fault::{FaultKind, LogFault};
pub use known_logs::KnownLogs;
pub use layout::{Layout, UNKNOWN_LOGS};
pub use log::{
    CompactionPause, Log, ProducerTransactions, ReadLimits, ReadResult, TimestampOffset,
};
pub use log_end::LogEnd;
pub use log_id::{Identity, LogId};
pub use metadata_log::{MetadataLog, join_records, split_records};
pub use metrics::{CompactionMetrics, StoreMetrics};
pub use positions::{
    AppendContext, Appended, Duplicate, FirstSequence, Positions, Progress, Watermark,
};
pub use producers::ActiveProducer;
pub use recovery::{Replayed, Shutdown, replay_journals};
pub use segment::FirstBatch;
pub use store::{OpenLog, ShardStore};
pub use transactions::{AbortedTransaction, OpenTransaction};
