//! Handles a full disk.
//!
//! Accepted batches are in the journal, whose space is preallocated, so only segments can run out
//! of space. When that happens, appends are rejected and the reserve is released so that the
//! accepted batches can be written out. Appends resume once the reserve can be acquired again.
//! Reads and deletions continue throughout.
//!
//! Use [`Space::retry_while_full`] for required work that can wait, [`Space::try_with_reserve`] for
//! deletions and snapshots, and the `reclaim` module before any store is open. An exhausted quota
//! counts as a full disk.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::{DiskSpace, File, OpenMode, Synced, Watch, WriteBuffer, is_disk_full};
use types::ByteCount;
use types::size::block_ceil;

/// The interval between retries on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How much free space a data directory has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceLevel {
    Ample,
    /// Less than 5% of the disk is free.
    Low,
    /// A shard that has released its reserve could not allocate it again.
    Full,
}

impl SpaceLevel {
    /// Classifies a file system on which each shard reserves `reserve` bytes.
    pub fn of(space: DiskSpace, reserve: ByteCount) -> Self {
        if space.free < reserve {
            Self::Full
        } else if space.free.0 < space.total.0 / 20 {
            Self::Low
        } else {
            Self::Ample
        }
    }
}

/// Returns the segment size at which the active segments of `logs` logs take half of the free space.
pub fn active_segment_share(space: DiskSpace, logs: usize) -> ByteCount {
    ByteCount(space.free.0 / (2 * ByteCount::from(logs).0))
}

/// A file that exists only to reserve disk space.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    size: u64,
    is_held: Cell<bool>,
}

impl Reserve {
    /// Describes a reserve of `size` bytes, without allocating it.
    pub(crate) fn new(path: PathBuf, size: ByteCount) -> Self {
        Self {
            path,
            size: block_ceil(size.0),
            is_held: Cell::new(false),
        }
    }

    /// Allocates the space, unless it is already held.
    pub(crate) async fn acquire(&self) -> io::Result<()> {
        if self.size > 0 && !self.is_held.get() {
            let file = File::open(&self.path, OpenMode::Create).await?;
            match file.allocate(0, self.size).await {
                // The file is left from an earlier run, and XFS needs free space even for a range
                // that is already allocated.
                Err(error) if is_disk_full(&error) && file.size().await? > 0 => {
                    file.set_len(0).await?;
                    if let Err(error) = file.allocate(0, self.size).await {
                        // A failed allocation keeps all the space that it has found.
                        file.set_len(0).await?;
                        return Err(error);
                    }
                }
                allocated => allocated?,
            }
            file.close().await?;
            self.is_held.set(true);
        }
        Ok(())
    }

    /// Allocates the space if possible. Returns `false` if the disk is full.
    pub(crate) async fn try_acquire(&self) -> io::Result<bool> {
        match self.acquire().await {
            Err(error) if is_disk_full(&error) => Ok(false),
            acquired => acquired.map(|()| true),
        }
    }

    /// Releases the space, and returns whether any was released.
    pub(crate) async fn release(&self) -> io::Result<bool> {
        if !self.is_held.get() {
            return Ok(false);
        }
        match release_file(&self.path).await {
            // Some file systems need free space in order to free space. A later call tries again.
            Err(error) if is_disk_full(&error) => Ok(false),
            released => {
                released?;
                self.is_held.set(false);
                Ok(true)
            }
        }
    }
}

/// Truncates a reserve file, which may belong to any shard or run.
pub(crate) async fn release_file(reserve: &Path) -> io::Result<()> {
    let file = match File::open(reserve, OpenMode::Existing).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    file.set_len(0).await?;
    file.close().await
}

/// One shard's reserve and disk-full state.
#[derive(Debug)]
pub(crate) struct Space {
    reserve: Reserve,
    is_full: Watch<bool>,
    /// The number of tasks waiting in [`Space::retry_while_full`].
    waiting: Cell<usize>,
}

/// Counts as one task waiting for space until it is dropped.
struct Waiting<'a>(&'a Cell<usize>);

impl<'a> Waiting<'a> {
    fn new(count: &'a Cell<usize>) -> Self {
        count.set(count.get() + 1);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl Space {
    pub(crate) fn new(reserve: PathBuf, size: ByteCount) -> Self {
        Self {
            reserve: Reserve::new(reserve, size),
            is_full: Watch::new(false),
            waiting: Cell::new(0),
        }
    }

    /// Returns whether appends are being rejected for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// Returns how much of the free space a compaction or repair may take for its new file.
    ///
    /// It leaves as much as the reserve, so that it does not cause appends to be rejected. If they are
    /// rejected anyway, it may take everything, because compaction may be the only way to free space.
    pub(crate) fn room_for_rewrite(&self, space: DiskSpace) -> ByteCount {
        let for_others = if self.is_full() { 0 } else { self.reserve.size };
        ByteCount(space.free.0.saturating_sub(for_others))
    }

    /// Allocates the reserve at startup. If it does not fit, the disk counts as full and no error
    /// is returned.
    pub(crate) async fn acquire_reserve(&self) -> io::Result<()> {
        if !self.reserve.try_acquire().await? {
            self.mark_full();
        }
        Ok(())
    }

    fn mark_full(&self) {
        if !self.is_full.get() {
            tracing::warn!("the disk is full: refusing writes until space is free");
            self.is_full.set(true);
        }
    }

    /// Marks the disk as full and releases the reserve. Returns whether there was a reserve to
    /// release.
    pub(crate) async fn report_full(&self) -> io::Result<bool> {
        self.mark_full();
        self.reserve.release().await
    }

    /// Runs `work`, and retries while the disk is full, releasing the reserve first.
    ///
    /// Returns any other error immediately, and the disk-full error once `should_abort` returns
    /// true.
    pub(crate) async fn retry_while_full<T>(
        &self,
        should_abort: impl Fn() -> bool,
        work: impl AsyncFn() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut waiting = None;
        loop {
            let error = match work().await {
                Err(error) if is_disk_full(&error) => error,
                other => return other,
            };
            let is_released = self.report_full().await?;
            // The first retry is immediate even without a reserve, because the work may allocate
            // less once the disk is marked as full.
            if is_released || waiting.is_none() {
                waiting.get_or_insert_with(|| Waiting::new(&self.waiting));
                continue;
            }
            if should_abort() {
                return Err(error);
            }
            runtime::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Writes a buffer, retrying like [`Space::retry_while_full`].
    ///
    /// Even an overwrite can need space on a copy-on-write file system.
    pub(crate) async fn write(
        &self,
        should_abort: impl Fn() -> bool,
        file: &File,
        buffer: impl Into<WriteBuffer>,
        position: u64,
        synced: Synced,
    ) -> io::Result<()> {
        let waiting = Cell::new(Some(buffer.into()));
        let write = async || {
            let buffer = waiting.take().expect("a failed write returns its buffer");
            let written = file.try_write_at(buffer, position, synced).await;
            written.map_err(|(buffer, error)| {
                waiting.set(Some(buffer));
                error
            })
        };
        self.retry_while_full(should_abort, write).await
    }

    /// Runs optional work. If the disk is full and the reserve can be released, retries once.
    pub(crate) async fn try_with_reserve<T>(
        &self,
        work: impl AsyncFn() -> io::Result<T>,
    ) -> io::Result<T> {
        match work().await {
            Err(error) if is_disk_full(&error) && self.report_full().await? => work().await,
            other => other,
        }
    }

    /// Waits for the first change of [`Self::is_full`] after this call.
    pub(crate) fn changed(&self) -> impl Future<Output = bool> {
        self.is_full.changed()
    }

    /// Waits until appends are accepted again.
    pub(crate) async fn until_not_full(&self) {
        self.is_full.wait_until(|is_full| !is_full).await;
    }

    /// Waits until the disk is full.
    pub(crate) async fn until_full(&self) {
        self.is_full.wait_until(|is_full| *is_full).await;
    }

    /// Reacquires the reserve and resumes appends whenever a full disk has space again. Returns
    /// only on an error.
    pub(crate) async fn watch(&self) -> io::Result<std::convert::Infallible> {
        loop {
            self.until_full().await;
            runtime::sleep(RETRY_INTERVAL).await;
            if self.waiting.get() == 0 && self.reserve.try_acquire().await? {
                tracing::info!("the disk has free space again: accepting writes");
                self.is_full.set(false);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use runtime::Mesh;
    use runtime::sim::{DiskPlan, Simulation};

    use super::*;

    #[test]
    fn a_reserve_that_does_not_fit_leaves_the_free_space_to_others() {
        let simulation = Simulation::new(0);
        let node = simulation.spawn_node("node", 1, |_: Mesh<(), ()>| async {
            let large = Reserve::new("/large".into(), ByteCount::kib(256));
            assert!(!large.try_acquire().await.unwrap());
            let small = Reserve::new("/small".into(), ByteCount::kib(64));
            assert!(small.try_acquire().await.unwrap());
        });
        node.set_disk(DiskPlan {
            capacity: ByteCount::kib(128),
            ..DiskPlan::default()
        });
        simulation.join(&node);
    }
}
