//! Settings per log ([`LogConfig`]) and per shard ([`StoreOptions`]).

use std::ops::Range;
use std::time::Duration;

use record::{Batch, Compression, Records, TimestampType};
use runtime::{FILE_DESCRIPTORS, WriteLimits};
use types::size::block_ceil;
use types::{BLOCK_SIZE, ByteCount, TimestampMs};

use crate::disk::SPARE_FILES;
use crate::scheduling::{PATH_WINDOW, Settings};

/// The guarantee that an acknowledgement gives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The bytes are synced. Appends to all logs of a shard share one sync per round.
    #[default]
    Group,
    /// The bytes are in the page cache, and a sync starts within 50 ms or 1 MiB, or within the
    /// log's own [`Window`].
    Os,
    /// Like `Os` for an uncompressed batch whose records all have a value and a key with this
    /// prefix, and like `Group` for any other. The batch itself decides, so that leaders and
    /// followers agree without a message.
    OsForKeys([u8; 2]),
}

impl Durability {
    /// Returns whether the setting promises that a committed batch survives any power failure.
    pub fn promises_sync(self, batch: &Batch<'_>) -> bool {
        match self {
            Self::Group => true,
            Self::Os => false,
            Self::OsForKeys(prefix) => {
                batch.header().attributes().is_transactional()
                    || !sets_only_keys_with(prefix, batch.bytes())
            }
        }
    }
}

/// Returns whether [`Durability::OsForKeys`] lets a batch be acknowledged before its sync.
pub(crate) fn sets_only_keys_with(prefix: [u8; 2], batch: &[u8]) -> bool {
    let Ok(batch) = Batch::parse(batch) else {
        return false;
    };
    let has_prefix = |key: &[u8]| key.starts_with(&prefix);
    let header = batch.header();
    matches!(header.attributes().compression(), Ok(Compression::None))
        && Records::new(header, batch.body())
            .all(|it| it.is_ok_and(|it| it.value.is_some() && it.key.is_some_and(has_prefix)))
}

/// The limits on the unsynced batches of an `os` log, besides its share of the store's window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The time after which a batch's sync starts.
    pub age: Duration,
    /// The window has fewer records than this.
    pub records: u64,
}

impl Window {
    /// The age of the store's window.
    pub const USUAL_AGE: Duration = Duration::from_millis(50);

    pub(crate) fn covers(self, records: u64) -> bool {
        self.age > Self::USUAL_AGE && records < self.records
    }
}

/// The compaction settings of a log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Compaction {
    /// The dirty fraction, from 0 to 1, above which the log is compacted.
    pub dirty_ratio_min: f64,
    /// The minimum age of a record before it can be removed.
    pub lag_min: Duration,
    /// The maximum age of a dirty record before the log is compacted regardless of its dirty ratio.
    pub lag_max: Duration,
    /// The time for which a tombstone is kept after it is first compacted.
    pub delete_retention: Duration,
}

/// The settings of one log. They can change while the log is open.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LogConfig {
    /// A segment is rolled before it exceeds this size.
    pub segment_size_max: ByteCount,
    /// A segment is rolled when its first batch is older than this.
    pub segment_age_max: Duration,
    /// The maximum jitter that is subtracted from `segment_age_max`, differently for each segment.
    pub segment_jitter_max: Duration,
    /// Old segments are deleted as long as the rest of the log is at least this large.
    pub retention_size: Option<ByteCount>,
    /// Segments are deleted once their newest timestamp and their last append are older than this.
    pub retention_age: Option<Duration>,
    /// The compaction settings, or `None` if the log is not compacted.
    pub compaction: Option<Compaction>,
    /// The number of log bytes per index entry.
    pub index_interval: ByteCount,
    /// Whether timestamps come from the producer or the broker.
    pub timestamp_type: TimestampType,
    pub durability: Durability,
    pub window: Option<Window>,
    /// Whether a coordinator writes the log. Its batches get memory before those of producers.
    pub is_internal: bool,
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
            window: None,
            is_internal: false,
        }
    }
}

/// The resource limits of one shard's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// The number of stores in the data directory, which is at least one.
    pub shards: u16,
    /// The size of the first journal files. Later ones double in size up to
    /// `journal_file_size_max`.
    pub journal_file_size: ByteCount,
    pub journal_file_size_max: ByteCount,
    /// The total size of the shard's journal files, which bounds the replay after a crash.
    pub journal_size_max: ByteCount,
    /// The memory for batches that are not yet written to their segments.
    pub tail_size_max: ByteCount,
    /// What the journal may take beyond its limit while many logs are active. With `None`, the limit
    /// is an operator's, and a slow disk does not lower it either.
    pub journal_size_extra: Option<ByteCount>,
    /// What the tails may take beyond their limit while many logs are active.
    pub tail_size_extra: ByteCount,
    /// The memory for written batches, until [`crate::share_cache`] changes it.
    pub cache_size: ByteCount,
    /// The most that it may be raised to. The store reserves that many addresses.
    pub cache_size_max: ByteCount,
    /// The maximum number of open segment files.
    pub open_files_max: usize,
    /// The memory for cached segment indexes.
    pub index_cache_size_max: ByteCount,
    /// The memory for reading and checking segments.
    pub read_buffers_max: ByteCount,
    /// The memory for lists of aborted transactions.
    pub aborted_size_max: ByteCount,
    /// The least disk space that is reserved for a full disk. The reserve grows with the tails.
    pub reserve_size: ByteCount,
    /// Whether one of many shards reserves less until it gets large batches.
    pub divides_reserve: bool,
    /// The bandwidth of the data directory for all shards, or zero for no limit. With `None`, it is
    /// found from the disk's stalls.
    pub bytes_per_second_max: Option<u64>,
    /// The state of an idempotent producer expires after it has been idle for this long.
    pub producer_expiry: Duration,
    /// The maximum number of idempotent producers across all logs. A producer counts once for each
    /// log that tracks it.
    pub producers_max: usize,
    /// The period over which the disk is measured to choose between the journal and direct writes.
    /// With `None`, the size from which writes are direct is fixed.
    pub write_path_window: Option<Duration>,
    /// The limit on the rounds of all journals in the data directory, or zero for no limit. With
    /// `None`, it is found from the disk's stalls.
    pub syncs_per_second_max: Option<u32>,
    /// The same for all reads, writes and syncs.
    pub operations_per_second_max: Option<u32>,
    /// Such limits apply only to writes, and the disk may have lower ones of its own.
    pub are_limits_from_cgroup: bool,
}

impl StoreOptions {
    /// Adopts the limits of a cgroup, which `directories` share, unless the options have their own.
    #[must_use]
    pub fn within(self, limits: &WriteLimits, directories: u64) -> Self {
        let stated = self.operations_per_second_max.or(self.syncs_per_second_max);
        if stated.is_some() || self.bytes_per_second_max.is_some() {
            return self;
        }
        // The budget does not see the writes of the file system and of the metadata log.
        let share =
            |limit: u64, percent| (limit.saturating_mul(percent) / 100 / directories).max(1);
        let operations = |percent| {
            let limit = share(limits.operations_per_second?, percent);
            Some(u32::try_from(limit).unwrap_or(u32::MAX))
        };
        Self {
            bytes_per_second_max: limits.bytes_per_second.map(|it| share(it, 97)),
            operations_per_second_max: operations(97),
            syncs_per_second_max: operations(if limits.needs_flush { 40 } else { 80 }),
            are_limits_from_cgroup: true,
            ..self
        }
    }

    pub(crate) fn ring_size_max(&self) -> u64 {
        self.journal_size_max.0 + self.journal_size_extra.map_or(0, |it| it.0)
    }

    pub(crate) fn budget_settings(&self) -> Settings {
        Settings {
            syncs: self.syncs_per_second_max.map(u64::from),
            operations: self.operations_per_second_max.map(u64::from),
            bytes: self.bytes_per_second_max,
            are_limits_from_cgroup: self.are_limits_from_cgroup,
            write_path_window: self.write_path_window,
        }
    }

    /// Returns the maximum number of file descriptors that the store uses: for segments, for the
    /// journal, and briefly for indexes, snapshots and directories.
    pub fn descriptors_max(&self) -> u64 {
        /// One for each task that writes out, checkpoints or loads a log, since most of them open a
        /// file besides the segment.
        const SHORT_LIVED: u64 = 24;
        let segments = ByteCount::from(self.open_files_max).0 + SPARE_FILES;
        // The spool counts as one more file.
        let journal = (file_count_max(self) + 1) * (FILE_DESCRIPTORS + 1);
        segments * FILE_DESCRIPTORS + journal + SHORT_LIVED
    }
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            shards: 1,
            journal_file_size: ByteCount::mib(4),
            journal_file_size_max: ByteCount::mib(16),
            journal_size_max: ByteCount::mib(64),
            tail_size_max: ByteCount::mib(32),
            journal_size_extra: Some(ByteCount::ZERO),
            tail_size_extra: ByteCount::ZERO,
            cache_size: ByteCount::mib(8),
            cache_size_max: ByteCount::mib(8),
            open_files_max: 1_024,
            index_cache_size_max: ByteCount::mib(8),
            read_buffers_max: ByteCount::mib(24),
            aborted_size_max: ByteCount::mib(16),
            reserve_size: ByteCount::mib(16),
            divides_reserve: true,
            bytes_per_second_max: None,
            producer_expiry: Duration::from_hours(24),
            producers_max: 200_000,
            write_path_window: Some(PATH_WINDOW),
            syncs_per_second_max: None,
            operations_per_second_max: None,
            are_limits_from_cgroup: false,
        }
    }
}

/// Returns the size of the largest batch that goes through journal files of `file_size` bytes.
/// Larger batches are written directly to their segment.
pub(crate) fn journalled_size_max(file_size: ByteCount) -> u64 {
    file_size.0 / 2
}

/// Returns the lowest threshold for direct writes and the usual one, which are 32 KiB and 512 KiB
/// with the default journal files.
pub(crate) fn direct_sizes(file_size: ByteCount) -> Range<u64> {
    file_size.0 / 128..file_size.0 / 8
}

/// Returns the size from which batches are kept in huge pages, which is 32 KiB with the default
/// journal files. For smaller ones, a disk loses as much on the many slices as the copy would cost.
pub(crate) fn pooled_size_min(file_size: ByteCount) -> u64 {
    (file_size.0 / 128).max(BLOCK_SIZE)
}

/// Returns the pooled bytes from which a run is aligned in the journal, which is 48 KiB with the
/// default files. That adds a slice to the write, and half a block of padding on average.
pub(crate) fn aligned_size_min(file_size: ByteCount) -> u64 {
    (pooled_size_min(file_size) * 3 / 2).max(4 * BLOCK_SIZE)
}

/// Returns the usual size of the next file: a quarter of the ring, rounded up to a power of two and
/// clamped to the configured sizes.
pub(crate) fn largest_next(options: &StoreOptions, ring_size: u64) -> u64 {
    let smallest = block_ceil(options.journal_file_size.0);
    let largest = block_ceil(options.journal_file_size_max.0).max(smallest);
    (ring_size / 4).next_power_of_two().clamp(smallest, largest)
}

/// Returns the number of files in a fully grown ring.
fn file_count_max(options: &StoreOptions) -> u64 {
    let (mut count, mut size) = (0, 0);
    while size < options.ring_size_max() {
        size += largest_next(options, size);
        count += 1;
    }
    count
}

/// Converts a configured duration to the unit of timestamps.
pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the timestamp that has the given age at `now`.
pub(crate) fn before(now: TimestampMs, age: Duration) -> TimestampMs {
    TimestampMs(now.0.saturating_sub(millis(age)))
}

/// The limits on a store's background work, in bytes per second. They can change while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackgroundRates {
    /// As in [`crate::CompactionLimits`].
    pub compaction: Option<u64>,
    /// As in [`crate::ScrubberOptions`].
    pub scrubber: u64,
}
