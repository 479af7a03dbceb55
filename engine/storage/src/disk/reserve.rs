//! A file that exists only to reserve disk space.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};

use runtime::{File, OpenMode, is_disk_full};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount, Monotonic};

/// Without `fallocate`, this many zeros count as progress of the disk.
const ZEROS_STEP: ByteCount = ByteCount::mib(1);

/// A reserve file. Its owner must not resize it from two tasks at once.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    size: u64,
    /// The file has at least this many allocated bytes at every moment.
    held: Cell<u64>,
    releases: Cell<u64>,
    zeroed_at: Cell<Monotonic>,
}

impl Reserve {
    /// Describes a reserve that usually has `size` bytes, without allocating it.
    pub(crate) fn new(path: PathBuf, size: ByteCount) -> Self {
        Self {
            path,
            size: block_ceil(size.0),
            held: Cell::new(0),
            releases: Cell::new(0),
            zeroed_at: Cell::new(Monotonic::ZERO),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn held(&self) -> u64 {
        self.held.get()
    }

    /// Returns the time at which zeros were last written.
    pub(super) fn zeroed_at(&self) -> Monotonic {
        self.zeroed_at.get()
    }

    /// Returns how often the file has shrunk.
    pub(super) fn releases(&self) -> u64 {
        self.releases.get()
    }

    /// Allocates the usual size, unless it is already held.
    pub(crate) async fn acquire(&self) -> io::Result<()> {
        if self.try_acquire().await? {
            Ok(())
        } else {
            Err(io::ErrorKind::StorageFull.into())
        }
    }

    /// Like [`Self::acquire`], but returns `false` if the disk is full.
    pub(crate) async fn try_acquire(&self) -> io::Result<bool> {
        if self.held() == 0 {
            self.adopt().await?;
        }
        self.grow(self.size, 0).await
    }

    /// Releases all space, and returns whether any was released.
    pub(crate) async fn release(&self) -> io::Result<bool> {
        let before = self.held();
        self.shrink(0).await?;
        Ok(self.held() < before)
    }

    /// Takes over the file of an earlier run. It is allocated again, because a copy may be sparse.
    pub(super) async fn adopt(&self) -> io::Result<()> {
        let Some(file) = open_existing(&self.path).await? else {
            return Ok(());
        };
        let size = block_floor(file.size().await?);
        file.close().await?;
        if !self.grow(size, 0).await? {
            // XFS needs free space even for a range that is already allocated.
            shrink_file(&self.path, |_| 0).await?;
            self.grow_towards(size).await?;
        }
        Ok(())
    }

    /// Grows the file as close to `size` bytes as the disk allows.
    pub(super) async fn grow_towards(&self, size: u64) -> io::Result<()> {
        let mut step = size.saturating_sub(self.held()).next_power_of_two();
        while step >= BLOCK_SIZE {
            self.grow(size.min(self.held() + step), 0).await?;
            step /= 2;
        }
        Ok(())
    }

    /// Grows the file to `size` bytes if `headroom` bytes stay free. Returns whether it has that size.
    pub(super) async fn grow(&self, size: u64, headroom: u64) -> io::Result<bool> {
        let size = block_ceil(size);
        if size <= self.held() {
            return Ok(true);
        }
        if headroom > 0 && self.lacks_space(size - self.held() + headroom).await {
            return Ok(false);
        }
        match self.allocate(size, headroom).await {
            Err(error) if is_disk_full(&error) => Ok(false),
            allocated => allocated.map(|()| true),
        }
    }

    /// Spares the disk an allocation that would take all its free space for a moment, and then fail. A
    /// file system also reports no free space if it has no limit, or has blocks that only root may use.
    async fn lacks_space(&self, size: u64) -> bool {
        let space = runtime::disk_space(self.path.parent().unwrap_or(&self.path)).await;
        space.is_ok_and(|it| (1..size).contains(&it.free.0))
    }

    async fn allocate(&self, size: u64, headroom: u64) -> io::Result<()> {
        let file = File::open(&self.path, OpenMode::Create).await?;
        // An operator may have deleted the file.
        let found = block_floor(file.size().await?);
        self.held.update(|held| held.min(found));
        // Only an allocation proves that the headroom is free while other shards allocate too.
        let (from, to) = (self.held(), block_ceil(size + headroom));
        if !file.try_allocate(from, to - from).await? {
            for start in (from..to).step_by(ZEROS_STEP.as_usize()) {
                let written = file.allocate(start, ZEROS_STEP.0.min(to - start)).await;
                if written.as_ref().is_err_and(is_disk_full) {
                    file.set_len(found).await?;
                }
                written?;
                self.zeroed_at.set(runtime::now());
            }
        }
        self.held.set(size);
        if headroom > 0 {
            file.set_len(size).await?;
        }
        file.close().await
    }

    /// Shrinks the file to `size` bytes, if it is larger.
    pub(super) async fn shrink(&self, size: u64) -> io::Result<()> {
        let size = block_ceil(size);
        if size < self.held() {
            // No batch may be admitted against space that is about to be released.
            let before = self.held.replace(size);
            if shrink_file(&self.path, |_| size).await? {
                self.releases.update(|count| count + 1);
            } else {
                self.held.set(before);
            }
        }
        Ok(())
    }
}

/// Truncates a reserve file of any shard or run to the size that `kept` derives from its current one.
/// Returns `false` if the file system needs free space for that, and has none.
pub(crate) async fn shrink_file(path: &Path, kept: impl Fn(u64) -> u64) -> io::Result<bool> {
    let shrunk = async {
        let file = File::open(path, OpenMode::Existing).await?;
        let size = file.size().await?;
        file.set_len(kept(size).min(size)).await?;
        file.close().await
    };
    match super::fs::unless_missing(shrunk.await) {
        Err(error) if is_disk_full(&error) => Ok(false),
        shrunk => shrunk.map(|()| true),
    }
}

async fn open_existing(path: &Path) -> io::Result<Option<File>> {
    match File::open(path, OpenMode::Existing).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound || is_disk_full(&error) => Ok(None),
        opened => opened.map(Some),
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
