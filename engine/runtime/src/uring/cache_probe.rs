//! Finds out whether tests can observe the page cache of a file system.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::sys;

/// Fails unless `cachestat` counts a page that was just read from a hole of a file in `directory`.
/// overlayfs keeps that page with another file, and tmpfs has no cache apart from the content.
pub(crate) fn probe_page_cache(directory: &Path) -> io::Result<()> {
    let file = tempfile::tempfile_in(directory)?;
    file.set_len(1)?;
    file.read_exact_at(&mut [0], 0)?;
    let pages = sys::cache_stat(file.as_fd(), 0, 1)
        .map_err(|error| io::Error::other(format!("cachestat failed: {error}")))?;
    if pages.cached + pages.evicted == 0 {
        return Err(io::Error::other("cachestat counts no page after a read"));
    }
    Ok(())
}

pub(crate) fn is_first_page_cached(file: &std::fs::File) -> bool {
    super::residency::is_resident(file, 0, 1)
}
