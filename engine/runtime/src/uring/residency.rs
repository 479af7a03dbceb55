//! Checks whether a file range is in the page cache.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use types::ByteCount;

use super::sys;

/// Set once `cachestat` has been rejected, which happens before Linux 6.5 and under seccomp filters
/// that do not allow it.
static LACKS_CACHESTAT: AtomicBool = AtomicBool::new(false);

/// Whether the fallback, `mincore`, is allowed and tells the truth. It is probed when first needed.
static HAS_MINCORE: LazyLock<bool> = LazyLock::new(|| {
    let works = match sys::claims_untouched_page() {
        Ok(is_wrong) => !is_wrong,
        Err(error) => !sys::is_unsupported(&error),
    };
    if !works {
        tracing::warn!("neither cachestat nor mincore works: fetches do not use the page cache");
    }
    works
});

/// Returns whether a whole range is in the page cache.
///
/// If the kernel cannot report residency, this returns false. That may cause unnecessary direct
/// reads, but never blocks a shard.
pub(super) fn is_resident(file: &File, position: u64, length: u64) -> bool {
    if !LACKS_CACHESTAT.load(Ordering::Relaxed) {
        match sys::cache_stat(file.as_fd(), position, length) {
            Ok(stat) => return stat.cached >= pages(position, length),
            Err(error) if sys::is_unsupported(&error) => {
                LACKS_CACHESTAT.store(true, Ordering::Relaxed);
            }
            Err(_) => return false,
        }
    }
    *HAS_MINCORE && sys::is_in_core(file.as_fd(), position, length).unwrap_or(false)
}

/// Switches to `mincore` if only that finds a page that has just been read. On overlayfs, `cachestat`
/// looks at another file than the one that has the pages.
pub(super) fn check_after_read(file: &File, position: u64) {
    let is_missed = || !is_resident(file, position, 1);
    let is_in_core = || *HAS_MINCORE && sys::is_in_core(file.as_fd(), position, 1).unwrap_or(false);
    if is_missed() && is_in_core() && is_missed() {
        LACKS_CACHESTAT.store(true, Ordering::Relaxed);
    }
}

/// Returns false once it is known that neither `cachestat` nor `mincore` works.
pub(super) fn is_known() -> bool {
    !LACKS_CACHESTAT.load(Ordering::Relaxed) || *HAS_MINCORE
}

/// Returns the number of pages that a range overlaps.
fn pages(position: u64, length: u64) -> u64 {
    pages_of_size(sys::page_size(), position, length)
}

fn pages_of_size(page_size: u64, position: u64, length: u64) -> u64 {
    if length == 0 {
        return 0;
    }
    let first = position / page_size;
    let last = (position + (length - 1)) / page_size;
    last - first + 1
}

/// Replaces the buffer's content with `len` bytes that are read through the page cache, or fewer at
/// the end of the file.
pub(super) fn read(
    file: &File,
    position: u64,
    len: usize,
    buffer: &mut BytesMut,
) -> io::Result<()> {
    buffer.clear();
    buffer.reserve(len);
    while buffer.len() < len {
        let (at, missing) = (position + ByteCount::of(buffer).0, len - buffer.len());
        match sys::read_at(file.as_fd(), buffer, at, missing) {
            Ok(0) => break,
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_pages_are_counted() {
        for size in [4 * KIB, 16 * KIB, 64 * KIB] {
            let pages = |position, length| pages_of_size(size, position, length);
            assert_eq!(pages(0, 0), 0);
            assert_eq!(pages(0, 1), 1);
            assert_eq!(pages(0, size), 1);
            assert_eq!(pages(size - 1, 2), 2);
            assert_eq!(pages(size, 2 * size), 2);
            assert_eq!(pages(100, 2 * size), 3);
        }
    }

    const KIB: u64 = 1024;
}
