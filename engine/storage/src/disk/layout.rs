//! The paths and file names in a data directory.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};

use types::{Offset, ShardId};

use super::exchange::Exchange;
use super::removed_size::RemovedSize;
use crate::format::Run;
use crate::log_id::LogId;
use crate::scheduling::DiskBudget;

/// The subdirectory for logs that are missing from the metadata.
pub const UNKNOWN_LOGS: &str = "unknown";

/// The name of the files that reserve disk space.
pub(crate) const RESERVE_NAME: &str = "reserve";

/// The file that identifies a data directory.
pub(crate) const META_NAME: &str = "meta";

/// The file with the generation of the last run that tried to register in a cluster.
pub(crate) const REGISTERED_NAME: &str = "registered";

/// The paths of an open data directory, the node's current run on it, and the limits of its disk.
/// Each shard has a clone.
#[derive(Clone, Debug)]
pub struct Layout {
    root: PathBuf,
    budget: Arc<Mutex<DiskBudget>>,
    exchange: Arc<Mutex<Exchange>>,
    is_backing_up: Arc<AtomicBool>,
    removed_size: Arc<RemovedSize>,
    run: Run,
}

impl Layout {
    /// Creates the layout and starts a run with a new secret.
    pub(crate) fn new(root: PathBuf, generation: u32) -> Self {
        let run = Run::begin(generation);
        Self {
            root,
            budget: Arc::default(),
            exchange: Arc::default(),
            is_backing_up: Arc::default(),
            removed_size: Arc::default(),
            run,
        }
    }

    /// Returns the data directory.
    pub fn path(&self) -> &Path {
        &self.root
    }

    /// Locks the budget that all shards share. It is held only for arithmetic, which costs a round
    /// far less than a message would.
    pub(crate) fn budget(&self) -> MutexGuard<'_, DiskBudget> {
        runtime::lock_shared(&self.budget)
    }

    /// Uses the exchange that all shards share, and then wakes those that it has news for. `work` may
    /// lock the budget, but must not block.
    pub(crate) fn exchange<T>(&self, work: impl FnOnce(&mut Exchange) -> T) -> T {
        let mut exchange = runtime::lock_shared(&self.exchange);
        let result = work(&mut exchange);
        let woken = exchange.take_woken();
        drop(exchange);
        for waker in woken {
            waker.wake();
        }
        result
    }

    /// Returns the flag that a shard sets while it makes an optional backup.
    pub(crate) fn backup_flag(&self) -> &AtomicBool {
        &self.is_backing_up
    }

    pub(crate) fn removed_size(&self) -> &RemovedSize {
        &self.removed_size
    }

    /// Returns the current run, which all journals in the directory share.
    pub(crate) fn run(&self) -> Run {
        self.run
    }

    /// Returns the directory of a shard's journal.
    pub(crate) fn journal(&self, shard: ShardId) -> PathBuf {
        self.root.join(format!("shard-{shard}"))
    }

    /// Returns the parent directory of all logs.
    pub(crate) fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    /// Returns the directory for logs that are missing from the metadata.
    pub(crate) fn unknown(&self) -> PathBuf {
        self.root.join(UNKNOWN_LOGS)
    }

    /// Returns the directory for copies of truncated or damaged records.
    pub(crate) fn removed(&self) -> PathBuf {
        self.root.join("removed")
    }

    /// Returns the file with the end of every log at the start of the run.
    pub(crate) fn ends(&self) -> PathBuf {
        self.root.join("ends")
    }

    /// Returns the directory of one log.
    pub(crate) fn log(&self, id: &LogId) -> PathBuf {
        self.logs().join(id.directory_name())
    }

    /// Returns the directory of the metadata log.
    pub(crate) fn metadata(&self) -> PathBuf {
        self.root.join("metadata")
    }

    /// Returns the file that reserves disk space for one shard.
    pub(crate) fn reserve(&self, shard: ShardId) -> PathBuf {
        self.journal(shard).join(RESERVE_NAME)
    }
}

/// Returns the data directory, given a log's directory or a journal file.
pub(crate) fn root_of(path: &Path) -> &Path {
    path.ancestors().nth(2).unwrap_or(path)
}

/// Returns the path of the second copy of a small file.
pub(super) fn copy_of(path: &Path) -> PathBuf {
    path.with_extension("copy")
}

/// Returns a segment's file name: its base offset in 20 digits.
pub(crate) fn segment_name(segment: Offset) -> String {
    format!("{:020}.log", segment.get())
}

/// Returns the file name of a segment's index.
pub(crate) fn index_name(segment: Offset) -> String {
    format!("{:020}.index", segment.get())
}

/// Returns the name of the file with a segment's aborted transactions.
pub(crate) fn aborted_name(segment: Offset) -> String {
    format!("{:020}.aborted", segment.get())
}

/// Returns the temporary name of a compacted file that will replace a segment. Numbers are never
/// reused.
pub(crate) fn compacted_name(segment: Offset, number: u64) -> String {
    format!("{:020}.{number}{COMPACTED_SUFFIX}", segment.get())
}

/// Returns whether `name` is the temporary name of a compacted file.
pub(crate) fn is_compacted_name(name: &str) -> bool {
    name.ends_with(COMPACTED_SUFFIX)
}

const COMPACTED_SUFFIX: &str = ".compacted";

/// Parses the base offset from the name of a segment file or of a file derived from it.
pub(crate) fn any_segment_of(name: &str) -> Option<Offset> {
    let index = name
        .strip_suffix(".index")
        .or_else(|| name.strip_suffix(".aborted"))
        .map(|base| format!("{base}.log"));
    segment_of(index.as_deref().unwrap_or(name))
}

/// Parses the base offset from the name of a segment file. Returns `None` for any other name.
pub(crate) fn segment_of(name: &str) -> Option<Offset> {
    let digits = name.strip_suffix(".log")?;
    let segment = Offset::new(digits.parse().ok()?)?;
    (segment_name(segment) == name).then_some(segment)
}

pub(crate) fn journal_name(index: u64) -> String {
    format!("journal-{index}")
}

/// Parses the index from the name of a journal file. Returns `None` for any other name.
pub(crate) fn journal_index(name: &str) -> Option<u64> {
    let index = name.strip_prefix("journal-")?.parse().ok()?;
    (journal_name(index) == name).then_some(index)
}

/// The snapshot with which a log restarted at its tiered end.
pub(crate) const START_SNAPSHOT_NAME: &str = "snapshot-start";

pub(crate) const CUT_SNAPSHOT_PREFIX: &str = "snapshot-cut-";

/// Returns the name of the snapshot that a damaged log saves before a deletion or a truncation. The
/// names of later ones sort later.
pub(crate) fn cut_snapshot_name(first_segment: Offset, truncations: u32) -> String {
    format!(
        "{CUT_SNAPSHOT_PREFIX}{truncations:010}-{:020}",
        first_segment.get()
    )
}

/// Returns the file name for a snapshot. Two names are used alternately.
pub(crate) fn snapshot_name(sequence: u64) -> &'static str {
    if sequence.is_multiple_of(2) {
        "snapshot-0"
    } else {
        "snapshot-1"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_read_back() {
        let segment = Offset::new(1_234).unwrap();
        assert_eq!(segment_name(segment), "00000000000000001234.log");
        assert_eq!(segment_of(&segment_name(segment)), Some(segment));
        assert_eq!(segment_of("1234.log"), None);
        assert_eq!(segment_of(&index_name(segment)), None);
        assert_eq!(any_segment_of(&index_name(segment)), Some(segment));
        let compacted = compacted_name(segment, 5);
        assert!(is_compacted_name(&compacted));
        assert_eq!(any_segment_of(&compacted), None);
        assert_eq!(segment_of("0000000000000000-123.log"), None);
        assert_eq!(journal_index("journal-12"), Some(12));
        assert_eq!(journal_index("journal-+2"), None);
    }
}
