//! What can be chosen: per log ([`LogConfig`]) and per shard ([`StoreOptions`]).

use std::time::Duration;

use record::TimestampType;
use runtime::FILE_DESCRIPTORS;
use types::ByteCount;
use types::size::block_ceil;

use crate::files::SPARE_FILES;

/// What an acknowledgement of a log promises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The bytes are synced: appends of all logs of a shard share one sync per round.
    #[default]
    Group,
    /// The bytes are written; the sync follows within 50 ms or 1 MiB.
    Os,
}

/// When a log is compacted, and what stays.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Compaction {
    /// How much of the log must be new since it was compacted last: from 0 to 1.
    pub dirty_ratio_min: f64,
    /// How old a record must be before it may go.
    pub lag_min: Duration,
    /// How old a record may become before the log is compacted, whatever its share of new ones.
    pub lag_max: Duration,
    /// How long a tombstone stays from its first compaction on.
    pub delete_retention: Duration,
}

/// The settings of one log; may change while it is open.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LogConfig {
    /// A segment is closed before it grows beyond this size.
    pub segment_size_max: ByteCount,
    /// A segment is closed when its first batch is older than this.
    pub segment_age_max: Duration,
    /// How much earlier that may be, by another time for each segment.
    pub segment_jitter_max: Duration,
    /// Old segments are deleted while the log without them is at least this large.
    pub retention_size: Option<ByteCount>,
    /// Segments whose newest record is older than this are deleted.
    pub retention_age: Option<Duration>,
    /// Whether and when only the last record of each key is kept.
    pub compaction: Option<Compaction>,
    /// One index entry per so many bytes of log.
    pub index_interval: ByteCount,
    /// Whose clock the timestamps are.
    pub timestamp_type: TimestampType,
    /// What an acknowledgement promises.
    pub durability: Durability,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_size_max: ByteCount::mib(1024),
            segment_age_max: Duration::from_hours(7 * 24),
            segment_jitter_max: Duration::ZERO,
            retention_size: None,
            retention_age: Some(Duration::from_hours(7 * 24)),
            compaction: None,
            index_interval: ByteCount::kib(4),
            timestamp_type: TimestampType::CreateTime,
            durability: Durability::Group,
        }
    }
}

/// The bounds of one shard's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// The size of the first journal files; later ones double up to `journal_file_size_max`.
    pub journal_file_size: ByteCount,
    /// The size of the largest journal file.
    pub journal_file_size_max: ByteCount,
    /// What all journal files of the shard may take: bounds what a restart must replay.
    pub journal_size_max: ByteCount,
    /// What the batches not yet in their segments may take in memory.
    pub tail_size_max: ByteCount,
    /// How many segment files may be open at a time.
    pub open_files_max: usize,
    /// What loaded indexes of segments may take in memory.
    pub index_cache_size_max: ByteCount,
    /// The memory for reading and checking segments.
    pub read_buffers_max: ByteCount,
    /// Space kept back on the disk, for what was accepted to be written out when the disk is full.
    pub reserve_size: ByteCount,
    /// An idempotent producer that was silent for so long is forgotten.
    pub producer_expiry: Duration,
    /// How many idempotent producers the logs remember together; one that is remembered by several
    /// logs counts for each.
    pub producers_max: usize,
}

impl StoreOptions {
    /// Returns how many descriptors the store takes at most: for segment files, for the journal, and for
    /// indexes, snapshots and directories while they are read or written.
    pub fn descriptors_max(&self) -> u64 {
        /// Logs are written out, checkpointed and loaded by so many tasks at a time that most have a file
        /// open beside the segment.
        const SHORT_LIVED: u64 = 24;
        let segments = ByteCount::from(self.open_files_max).0 + SPARE_FILES;
        let journal = file_count_max(self) * (FILE_DESCRIPTORS + 2);
        segments * FILE_DESCRIPTORS + journal + SHORT_LIVED
    }
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            journal_file_size: ByteCount::mib(4),
            journal_file_size_max: ByteCount::mib(16),
            journal_size_max: ByteCount::mib(64),
            tail_size_max: ByteCount::mib(32),
            open_files_max: 1_024,
            index_cache_size_max: ByteCount::mib(8),
            read_buffers_max: ByteCount::mib(24),
            reserve_size: ByteCount::mib(16),
            producer_expiry: Duration::from_hours(24),
            producers_max: 200_000,
        }
    }
}

/// Returns the largest batch that goes through journal files of `file_size` bytes; a larger one is
/// written straight to its segment.
pub(crate) fn journalled_size_max(file_size: ByteCount) -> u64 {
    file_size.0 / 2
}

/// The first four files have the smallest size; then each doubles the ring's quarter.
pub(crate) fn largest_next(options: &StoreOptions, ring_size: u64) -> u64 {
    let smallest = block_ceil(options.journal_file_size.0);
    let largest = block_ceil(options.journal_file_size_max.0).max(smallest);
    (ring_size / 4).next_power_of_two().clamp(smallest, largest)
}

/// Returns how many files a ring has when it is fully grown.
fn file_count_max(options: &StoreOptions) -> u64 {
    let (mut count, mut size) = (0, 0);
    while size < options.journal_size_max.0 {
        size += largest_next(options, size);
        count += 1;
    }
    count
}
