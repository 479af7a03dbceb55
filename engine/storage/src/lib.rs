//! Storage: one journal per shard, and one log per partition.
//!
//! An acknowledged record is guaranteed to be on disk. Syncing each partition's file would get more
//! expensive as partitions are added, so every append goes to a small journal that all partitions
//! of a shard share, with one sync per round. Segments are written lazily, in large aligned pieces.
//!
//! ```text
//!   append ──copy──► tail ──one chunk, one sync──► journal        (acknowledged)
//!                     │ ▲                             │
//!             fetches ┘ └ lazily, about 1 MiB ────────┼──► segment (tail to cache)
//!                                                     │      │ synced by the checkpoint
//!                                 file free again ◄───┴──────┘
//! ```
//!
//! A log that does not promise a sync is acknowledged earlier, from the `spool`.
//!
//! Start reading at [`ShardStore`] and [`Log`]. The write path is `log::append`, `journal::round`,
//! `segment::write` and `journal::checkpoint`. `state::offsets` shows what advances each offset of a
//! log, and `log::delete` when a segment is deleted.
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
//!    and opens the other directories. It finds the ends of the journals ([`DataDir::read_journals`]).
//! 2. The shards replay the last run's journals into the segments ([`replay_journals`]). The
//!    results for each directory are merged and persisted ([`DataDir::persist_ends`]).
//! 3. Every shard opens its [`ShardStore`]s, without reading any log.
//! 4. The new journals are recorded ([`DataDir::record_journals`]), and those of shards that no
//!    longer exist are removed ([`DataDir::retire_journals`]).

#![deny(clippy::indexing_slicing)]

mod cache_shares;
mod catalog;
mod compaction;
mod config;
mod damage;
mod disk;
mod error;
mod faults;
mod format;
#[cfg(test)]
mod golden;
mod index;
mod journal;
mod log;
mod log_id;
mod metadata_log;
mod metrics;
pub mod mutants;
mod object;
mod producers;
mod recovery;
mod scheduling;
mod scrubber;
mod segment;
mod shared;
mod sizing;
mod spool;
mod state;
mod store;
mod transactions;

pub use cache_shares::{CacheBudget, CacheShares, share_cache};
pub use catalog::{
    DataDir, DataDirs, SavedAppendTimes, StoredAppendTime, UNKNOWN_LOGS_HINT, find_old_logs,
    has_old_log, last_clock,
};
pub use compaction::{CompactionLimits, Compactor};
pub use config::{BackgroundRates, Compaction, Durability, LogConfig, StoreOptions, Window};
pub use damage::{EpochBounds, FoundBatches, Lost, RepairError};
pub use disk::{Layout, SpaceLevel, UNKNOWN_LOGS, active_segment_share};
pub use error::{AppendError, CopyError, Error, Offline, ReadError};
pub use faults::{FaultKind, LogFault};
pub use format::{LogEnd, is_loss_batch, loss_batch};
pub use log::{
    AppendContext, Appended, CompactionPause, Duplicate, Expired, Log, ObjectLimits,
    ProducerTransactions, ReadLimits, ReadResult, RefetchNote, RetentionLimit, TimeSearch,
    TimestampOffset, search_block,
};
pub use log_id::{Identity, LogId};
pub use metadata_log::{MetadataLog, join_records, split_records};
pub use metrics::{CacheMetrics, CompactionMetrics, ScrubberMetrics, StoreMetrics};
pub use object::{Block, FOOTER_READ_SIZE, Footer, FooterError, LastBatch, NewObject, Section};
pub use producers::{ActiveProducer, FirstSequence, ForgottenProducers};
pub use recovery::{
    FoundJournal, KnownLogs, OldFiles, OldLog, Replayed, Shutdown, replay_journals,
};
pub use scrubber::{
    SavedScrubs, ScrubberOptions, keep_findings, logs_with_findings, run_scrubber, tidy_findings,
};
pub use segment::{BatchSummary, FirstBatch, VerifiedPiece};
pub use state::{EpochEnd, Observer, Positions, Progress, Sizes, Watermark};
pub use store::{OpenLog, ShardStore};
pub use transactions::{AbortedTransaction, OpenTransaction};
