//! An open file that knows the helper threads of its directory.

use std::fs;
use std::ops::Deref;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use super::file_threads::Pool;
use super::sys;

/// A file descriptor whose drop never waits for the disk.
///
/// Closing can free blocks if the descriptor is writable or its file is deleted, so it is then left
/// to a helper thread.
pub(super) struct Descriptor {
    /// `None` once it is closed.
    file: Option<fs::File>,
    pool: Arc<Pool>,
    is_writable: bool,
}

impl Descriptor {
    pub(super) fn new(file: fs::File, pool: Arc<Pool>, is_writable: bool) -> Self {
        // An update of the access time waits for the file system's journal, so even a read from
        // the page cache would block the shard while the disk hangs.
        if let Err(error) = sys::skip_access_times(file.as_fd()) {
            tracing::debug!(%error, "reads of a file update its access time");
        }
        let file = Some(file);
        Self {
            file,
            pool,
            is_writable,
        }
    }

    /// Closes the descriptor on the calling thread, which may block.
    pub(super) fn close(mut self) {
        if let Some(file) = self.file.take() {
            self.pool.reclaimer.close(file);
        }
    }

    pub(super) fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }
}

impl Deref for Descriptor {
    type Target = fs::File;

    fn deref(&self) -> &fs::File {
        self.file.as_ref().expect("the file is open until the drop")
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        let is_deleted = |file: &fs::File| file.metadata().is_ok_and(|it| it.nlink() == 0);
        if let Some(file) = self
            .file
            .take()
            .filter(|file| self.is_writable || is_deleted(file))
        {
            let reclaimer = Arc::clone(&self.pool.reclaimer);
            self.pool.run_detached(move || reclaimer.close(file));
        }
    }
}
