//! Storage: one journal per shard, one log per partition.
//!
//! The promise is that an acknowledged record is on disk. One sync per partition file would cost
//! more the more partitions there are; here one sync per round covers all partitions of a shard: a
//! small shared journal takes every append, and segments are written lazily, in large aligned
//! pieces.
//!
//! ```text
//!   append ──copy──► tail ──one chunk, one sync──► journal        (acknowledged)
//!                     │ ▲                             │
//!             fetches ┘ └ lazily, 256 KiB and more ───┼──► segment (tail freed)
//!                                                     │      │ synced by the checkpoint
//!                                 file free again ◄───┴──────┘
//! ```
//!
//! # A data directory
//!
//! ```text
//! <data>/LOCK  meta  clean              whose it is, its format, how the last run ended
//! <data>/shard-N/journal-K  reserve     the journal of a shard; space kept back for a full disk
//! <data>/logs/<topic id>-<partition>-<incarnation>/   segments, indexes, snapshots of one log
//! <data>/metadata/                      the metadata log and its snapshots
//! <data>/directories                    which other directories the node has
//! <data>/unknown/                       logs that the metadata lost; nothing cleans it
//! ```
//!
//! A node may have several ([`DataDirs`]). They share nothing: a shard has a store in each, and one
//! that fails takes its own logs offline.
//!
//! # A start
//!
//! 1. The first shard opens the first [`DataDir`] and its [`MetadataLog`], learns which logs there are,
//!    and opens the other directories.
//! 2. Every journal the last run left is replayed into the segments ([`replay_journals`]), by any
//!    shard; the results of one directory are merged and written down ([`DataDir::note_replayed`]).
//! 3. Every shard opens its [`ShardStore`]s with its logs; no log is read for that.
//! 4. Journals of shards that are no more are retired ([`DataDir::retire_journals`]).
//!
//! | module | what |
//! |---|---|
//! | `catalog`, `layout`, `known_logs` | the data directories, and what becomes of the logs in them |
//! | `space`, `recovery::start_room` | full disks |
//! | `store`, `shared` | one shard: tasks, bounds, lists of work |
//! | `log` | the operations of one log; `log_core` its state, `tail` its newest batches |
//! | `journal` | chunks, rounds, ring, checkpoints |
//! | `frame`, `run`, `pace`, `arrivals` | the parts of the journal that logs and segments use too |
//! | `segment`, `index`, `files` | the files of a log |
//! | `recovery`, `load`, `holes` | after a start |
//! | `compaction` | keeping only the last record of each key |
//! | `failure`, `fault`, `health` | what an error of a file takes out of service, and what is told of it |
//! | `producers`, `displaced`, `producer_counts`, `epochs`, `snapshot` | what is known of a log besides its batches |
//! | `metadata_log` | the log of the cluster's metadata |

#![deny(clippy::indexing_slicing)]

mod arrivals;
mod catalog;
mod compaction;
mod config;
mod cut;
mod displaced;
mod epochs;
mod error;
mod failure;
mod fault;
mod files;
mod frame;
#[cfg(test)]
mod golden;
mod health;
mod holes;
mod identity;
mod index;
mod journal;
mod known_logs;
mod layout;
mod load;
mod log;
mod log_core;
mod log_end;
mod log_id;
mod metadata_log;
mod metrics;
pub mod mutants;
mod names;
mod pace;
mod positions;
mod producer_counts;
mod producers;
mod ranges;
mod read_buffers;
mod recent;
mod recovery;
mod run;
mod segment;
mod shared;
mod snapshot;
mod space;
mod store;
mod tail;
mod work_list;

pub use catalog::{DataDir, DataDirs, HOW_TO_READ};
pub use compaction::{CompactionLimits, Compactor, FoundBatches, RepairError};
pub use config::{Compaction, Durability, LogConfig, StoreOptions};
pub use epochs::EpochEnd;
pub use error::{AppendError, CopyError, Error, Offline, ReadError};
pub use fault::{FaultKind, LogFault};
pub use identity::Identity;
pub use known_logs::KnownLogs;
pub use layout::{Layout, UNKNOWN_LOGS};
pub use log::{CompactionPause, Log, ReadLimits, ReadResult, TimestampOffset};
pub use log_end::LogEnd;
pub use log_id::LogId;
pub use metadata_log::{MetadataLog, join_records, split_records};
pub use metrics::{CompactionMetrics, StoreMetrics};
pub use positions::{
    AppendContext, Appended, FirstSequence, Positions, Progress, Repeated, Watermark,
};
pub use producers::ActiveProducer;
pub use recovery::{Replayed, Shutdown, replay_journals};
pub use segment::FirstBatch;
pub use store::{OpenLog, ShardStore};
