//! What a shard's store counts, as plain numbers.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use types::{Latencies, Monotonic};

/// The counters of one shard's store since its start.
#[derive(Clone, Debug, Default)]
pub struct StoreMetrics {
    /// The data directory that the store is in.
    pub directory: PathBuf,
    /// Journal rounds: writes of one chunk each.
    pub rounds: u64,
    /// Journal syncs.
    pub syncs: u64,
    /// Bytes written to the journal, padding included.
    pub journal_written_bytes: u64,
    /// Payload bytes among them.
    pub journal_payload_bytes: u64,
    /// Time of a round's write and sync.
    pub sync_latencies: Latencies,
    /// The size of all journal files, in bytes.
    pub journal_size_bytes: u64,
    /// Bytes of journal files whose frames are not yet checkpointed.
    pub journal_live_bytes: u64,
    /// Rounds that waited for a free journal file: the ring is too small or the disk too slow.
    pub journal_stalls: u64,
    /// Journal files that were checkpointed.
    pub checkpoints: u64,
    /// The longest checkpoint, in microseconds.
    pub checkpoint_us_max: u64,
    pub segment_written_bytes: u64,
    /// Damaged segments that were repaired with batches of other replicas.
    pub repaired_segments: u64,
    /// Gaps that were found where segment files should be.
    pub missing_segments: u64,
    /// What compaction did.
    pub compaction: CompactionMetrics,
    /// Bytes of batches in memory.
    pub tail_bytes: u64,
    /// The memory of those batches and of the ones that are kept for readers.
    pub tail_memory_bytes: u64,
    /// The memory of cached indexes.
    pub index_cache_bytes: u64,
    /// The memory that reads of segments have reserved.
    pub read_buffer_bytes: u64,
    /// Open segment files.
    pub open_files: u64,
    /// Idempotent producers that the partitions remember.
    pub producers: u64,
    /// Logs of the shard.
    pub logs: u64,
    /// Whether the disk was found full and appends are refused.
    pub is_full: bool,
    /// Why the store is offline, if it is.
    pub offline: Option<String>,
}

/// What compaction has done in one shard's store since its start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CompactionMetrics {
    /// Passes over a log.
    pub passes: u64,
    /// The longest of them.
    pub pass_time_max: Duration,
    /// Bytes read from segments.
    pub read_bytes: u64,
    /// Bytes written to those that took their place.
    pub written_bytes: u64,
    /// By how many bytes those are smaller.
    pub removed_bytes: u64,
    /// The memory of the key map of the pass that is running.
    pub keys_bytes: u64,
    /// The largest share of a log that can be compacted and was not: 0 to 1.
    pub dirty_ratio_max: f64,
    /// Logs with segments that are not compacted because they are damaged.
    pub uncleanable_logs: u64,
    /// When the store was last looked through; `None`: never.
    pub looked_at: Option<Monotonic>,
}

/// Counters in the making.
#[derive(Debug, Default)]
pub(crate) struct Counters(RefCell<StoreMetrics>);

impl Counters {
    /// Changes the counters.
    pub(crate) fn count(&self, change: impl FnOnce(&mut StoreMetrics)) {
        change(&mut self.0.borrow_mut());
    }

    /// Counts one round's sync.
    pub(crate) fn count_sync(&self, took: Duration) {
        self.count(|counters| {
            counters.syncs += 1;
            counters.sync_latencies.record(took);
        });
    }

    /// Returns a copy.
    pub(crate) fn read(&self) -> StoreMetrics {
        self.0.borrow().clone()
    }
}
