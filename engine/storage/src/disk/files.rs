//! An LRU cache of open segment files.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Digest, File, FileReader, OpenMode, Permit, Semaphore};
use types::{Incarnation, Monotonic, Offset};

use super::layout::{Layout, segment_name};
use crate::log_id::LogId;
use crate::mutants::{self, Mutant};

/// Extra files above the limit, so that disk I/O can proceed while all regular files are being sent
/// to clients.
pub(crate) const SPARE_FILES: u64 = 16;

/// The interval at which to check again for a file that can be closed.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The longest that a check of cached pages holds. It cannot be seen if another process has read
/// evicted pages back in.
const TRUST_TIME_MAX: Duration = Duration::from_mins(1);

/// The limit on the checksums of cached data, which take about 80 bytes for each 64 KiB.
const CHECKSUMS_MAX: usize = 128 * 1024;

/// An open segment file.
#[derive(Debug)]
pub(crate) struct SegmentFile {
    pub(crate) file: File,
    /// The file's size in bytes, including preallocated space.
    pub(crate) allocated: Cell<u64>,
    /// Held by the consumer that validates a range in the page cache.
    pub(crate) checking: Semaphore,
    /// Released when the file is closed.
    permit: RefCell<FilePermit>,
}

/// A permit to keep one file open, from the regular or the spare pool.
#[derive(Debug)]
struct FilePermit {
    is_spare: bool,
    _permit: Permit,
}

type Key = (Incarnation, Offset);

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<Key, (Rc<SegmentFile>, u64)>,
    used: BTreeMap<u64, Key>,
    clock: u64,
}

/// The open segment files of a store.
///
/// 1. A file that is in use, or being sent to a client, is never closed and keeps its permit.
/// 2. At most the configured number plus [`SPARE_FILES`] are open. Clients never hold spare
///    permits, so slow clients cannot block disk I/O.
#[derive(Debug)]
pub(crate) struct OpenFiles {
    /// Incremented whenever a path may refer to a different file than before.
    changes: Cell<u64>,
    /// The number of files that compaction has created in this run.
    compacted: Cell<u32>,
    /// The time at which all checks expire, and the number of checksums that are kept until then.
    trusted_until: Cell<Monotonic>,
    checksums: Cell<usize>,
    regular: Semaphore,
    spare: Semaphore,
    state: RefCell<State>,
}

impl OpenFiles {
    pub(crate) fn new(count_max: usize) -> Self {
        let count_max = u64::try_from(count_max.max(1)).unwrap_or(u64::MAX);
        Self {
            changes: Cell::new(0),
            compacted: Cell::new(0),
            trusted_until: Cell::new(Monotonic::ZERO),
            checksums: Cell::new(0),
            regular: Semaphore::new(count_max),
            spare: Semaphore::new(SPARE_FILES),
            state: RefCell::default(),
        }
    }

    /// Returns whether the file may stay open for a client. It may not if it has a spare permit and
    /// no regular one is available.
    pub(crate) fn lend(&self, file: &SegmentFile) -> bool {
        let mut permit = file.permit.borrow_mut();
        if permit.is_spare
            && let Some(regular) = self.try_regular_permit()
        {
            *permit = regular;
        }
        !permit.is_spare
    }

    /// Calls [`File::trust`], and accounts for its memory.
    pub(crate) fn trust(&self, file: &SegmentFile, digests: &[Digest]) -> FileReader {
        let added: usize = digests.iter().map(Digest::kept_count).sum();
        self.checksums.update(|count| count + added);
        file.file.trust(digests)
    }

    /// Withdraws the trust in all files if it is too old or takes too much memory.
    pub(crate) fn expire_trust(&self) {
        let now = runtime::coarse_now();
        if now >= self.trusted_until.get() || self.checksums.get() > CHECKSUMS_MAX {
            self.trusted_until.set(now.after(TRUST_TIME_MAX));
            self.checksums.set(0);
            for (open, _) in self.state.borrow().files.values() {
                open.file.withdraw_trust();
            }
        }
    }

    /// Returns a segment's file if it is open, without counting that as a use.
    pub(crate) fn peek(
        &self,
        incarnation: Incarnation,
        segment: Offset,
    ) -> Option<Rc<SegmentFile>> {
        let state = self.state.borrow();
        state
            .files
            .get(&(incarnation, segment))
            .map(|(open, _)| Rc::clone(open))
    }

    pub(crate) fn count(&self) -> usize {
        self.state.borrow().files.len()
    }

    /// Closes idle files whenever the process runs out of descriptors. Never returns.
    pub(crate) async fn close_idle_on_exhaustion(&self) -> std::convert::Infallible {
        loop {
            runtime::descriptor_shortage().await;
            for _ in 0..self.count().div_ceil(4) {
                if !self.close_oldest() {
                    break;
                }
            }
        }
    }

    /// Opens an existing segment.
    pub(crate) async fn open(
        &self,
        layout: &Layout,
        id: &LogId,
        segment: Offset,
    ) -> io::Result<Rc<SegmentFile>> {
        let key = (id.incarnation, segment);
        if let Some(file) = self.find(key) {
            return Ok(file);
        }
        let path = layout.log(id).join(segment_name(segment));
        self.open_and_insert(key, &path, OpenMode::Existing).await
    }

    /// Opens a segment, creating it and its directory if necessary. The directory entry is durable
    /// when this returns.
    pub(crate) async fn create(
        &self,
        layout: &Layout,
        id: &LogId,
        segment: Offset,
    ) -> io::Result<Rc<SegmentFile>> {
        let key = (id.incarnation, segment);
        if let Some(file) = self.find(key) {
            return Ok(file);
        }
        let directory = layout.log(id);
        runtime::create_dir_all(&directory).await?;
        let path = directory.join(segment_name(segment));
        let file = self.open_and_insert(key, &path, OpenMode::Create).await?;
        if !mutants::is_on(Mutant::DirectoryNotSynced) {
            runtime::sync_dir(&directory).await?;
        }
        Ok(file)
    }

    /// Like [`Self::create`], but syncs nothing. The caller must sync the log's directory and its
    /// parent before another task can create the file.
    pub(crate) async fn create_unsynced(
        &self,
        layout: &Layout,
        id: &LogId,
        segment: Offset,
    ) -> io::Result<()> {
        let directory = layout.log(id);
        match runtime::create_dir(&directory).await {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result?,
        }
        let path = directory.join(segment_name(segment));
        let key = (id.incarnation, segment);
        let opened = self.open_and_insert(key, &path, OpenMode::Create).await;
        opened.map(drop)
    }

    /// Returns a number for a compacted file that is unique across all runs.
    pub(crate) fn next_number(&self, layout: &Layout) -> u64 {
        self.compacted.update(|count| count + 1);
        u64::from(layout.run().generation) << 32 | u64::from(self.compacted.get())
    }

    /// Opens a file that does not belong to a segment yet.
    pub(crate) async fn open_new(&self, path: &Path) -> io::Result<Rc<SegmentFile>> {
        let permit = self.acquire_permit().await;
        let file = open(path, OpenMode::Existing).await?;
        let allocated = Cell::new(file.size().await?);
        Ok(Rc::new(SegmentFile {
            file,
            allocated,
            checking: Semaphore::new(1),
            permit: RefCell::new(permit),
        }))
    }

    /// Replaces a segment's file. Current users of the old file can keep using it.
    ///
    /// The caller must hold on to the new file until it has been renamed, so that it is not evicted
    /// and the old file reopened by name.
    pub(crate) fn put(&self, incarnation: Incarnation, segment: Offset, file: &Rc<SegmentFile>) {
        self.evict(incarnation, Some(segment));
        self.insert((incarnation, segment), Rc::clone(file));
    }

    /// Returns whether a segment's file is open and has been deleted or is shorter than `length`.
    pub(crate) fn is_shortened(
        &self,
        incarnation: Incarnation,
        segment: Offset,
        length: u64,
    ) -> bool {
        let state = self.state.borrow();
        let open = state.files.get(&(incarnation, segment));
        let size = open.and_then(|(open, _)| open.file.linked_size().ok());
        size.is_some_and(|size| size.is_none_or(|size| size < length))
    }

    /// Evicts the file of one segment, or all files of a log.
    pub(crate) fn evict(&self, incarnation: Incarnation, segment: Option<Offset>) {
        self.changes.set(self.changes.get() + 1);
        let state = &mut *self.state.borrow_mut();
        let matches = |key: &Key| key.0 == incarnation && segment.is_none_or(|it| key.1 == it);
        let first = (incarnation, segment.unwrap_or(Offset::ZERO));
        while let Some((&key, &(_, stamp))) = state.files.range(first..).next()
            && matches(&key)
        {
            state.used.remove(&stamp);
            state.files.remove(&key);
        }
    }

    fn find(&self, key: Key) -> Option<Rc<SegmentFile>> {
        let state = &mut *self.state.borrow_mut();
        let (file, stamp) = state.files.get_mut(&key)?;
        state.clock += 1;
        state.used.remove(stamp);
        *stamp = state.clock;
        state.used.insert(state.clock, key);
        Some(Rc::clone(file))
    }

    async fn open_and_insert(
        &self,
        key: Key,
        path: &Path,
        mode: OpenMode,
    ) -> io::Result<Rc<SegmentFile>> {
        let permit = self.acquire_permit().await;
        loop {
            let changes = self.changes.get();
            let file = open(path, mode).await?;
            let allocated = Cell::new(file.size().await?);
            // Another task may have opened the file meanwhile. Share its entry, so that the file
            // has only one `allocated` size.
            if let Some(known) = self.find(key) {
                return Ok(known);
            }
            if self.changes.get() == changes {
                let file = Rc::new(SegmentFile {
                    file,
                    allocated,
                    checking: Semaphore::new(1),
                    permit: RefCell::new(permit),
                });
                self.insert(key, Rc::clone(&file));
                return Ok(file);
            }
        }
    }

    fn insert(&self, key: Key, file: Rc<SegmentFile>) {
        let state = &mut *self.state.borrow_mut();
        state.clock += 1;
        state.files.insert(key, (file, state.clock));
        state.used.insert(state.clock, key);
    }

    /// Waits for a permit to open another file.
    async fn acquire_permit(&self) -> FilePermit {
        loop {
            if let Some(permit) = self.try_regular_permit() {
                return permit;
            }
            if self.close_oldest() {
                continue;
            }
            if let Some(permit) = self.spare.try_acquire(1) {
                return FilePermit {
                    is_spare: true,
                    _permit: permit,
                };
            }
            runtime::sleep(RETRY_INTERVAL).await;
        }
    }

    fn try_regular_permit(&self) -> Option<FilePermit> {
        Some(FilePermit {
            is_spare: false,
            _permit: self.regular.try_acquire(1)?,
        })
    }

    /// Closes the least recently used idle file. Returns `false` if all files are in use.
    fn close_oldest(&self) -> bool {
        let state = &mut *self.state.borrow_mut();
        for _ in 0..state.used.len() {
            let Some((_, key)) = state.used.pop_first() else {
                return false;
            };
            let (file, stamp) = state
                .files
                .get_mut(&key)
                .expect("both maps have the same keys");
            if Rc::strong_count(file) == 1 && !file.file.has_readers() {
                state.files.remove(&key);
                return true;
            }
            // The file is in use, so it counts as recently used.
            state.clock += 1;
            *stamp = state.clock;
            state.used.insert(state.clock, key);
        }
        false
    }
}

async fn open(path: &Path, mode: OpenMode) -> io::Result<File> {
    let opened = File::open(path, mode).await;
    if opened.as_ref().is_err_and(runtime::is_unreadable) {
        // The path would replace the error number.
        return opened;
    }
    opened.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use types::{PartitionIndex, TopicId, TopicPartition};

    use super::*;

    fn log(incarnation: u64) -> LogId {
        LogId {
            partition: TopicPartition {
                topic: TopicId([7; 16]),
                partition: PartitionIndex::new(0).unwrap(),
            },
            incarnation: Incarnation(incarnation),
        }
    }

    runtime::both_backends!(
        files_lent_to_clients_stay_open_and_do_not_block_other_opens,
        |dir| async move {
            let layout = Layout::new(dir, 0);
            let files = OpenFiles::new(3);
            let mut lent = Vec::new();
            for number in 1..=5 {
                let file = files.create(&layout, &log(number), Offset::ZERO).await;
                let file = file.unwrap();
                lent.extend(files.lend(&file).then(|| file.file.reader()));
            }
            assert_eq!(lent.len(), 3, "only regular files are lent");
            assert_eq!(
                files.count(),
                4,
                "an idle spare file is closed by the next open"
            );
            let known = files.open(&layout, &log(1), Offset::ZERO).await.unwrap();
            assert!(known.file.has_readers(), "a lent file stays open");
            drop((known, lent));
            let file = files.create(&layout, &log(6), Offset::ZERO).await;
            assert!(files.lend(&file.unwrap()), "a regular permit is free again");
        }
    );

    runtime::both_backends!(
        an_open_waits_until_a_file_is_no_longer_in_use,
        |dir| async move {
            let layout = Layout::new(dir, 0);
            let files = OpenFiles::new(1);
            let mut used = Vec::new();
            for number in 0..=SPARE_FILES {
                let file = files.create(&layout, &log(number), Offset::ZERO).await;
                used.push(file.unwrap());
            }
            let another = log(SPARE_FILES + 1);
            let opening = files.create(&layout, &another, Offset::ZERO);
            let waited = runtime::timeout(Duration::from_millis(50), opening).await;
            assert!(waited.is_err(), "all are in use");
            used.pop();
            let opened = files.create(&layout, &another, Offset::ZERO).await;
            opened.unwrap();
        }
    );
}
