//! Checks whether a file range is in the page cache, and whether it is read often enough to be
//! cached.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};

use super::sys;

const PAGE_SIZE: u64 = 4096;

/// Set once `cachestat` has been rejected, which happens before Linux 6.5 and under seccomp filters
/// that do not allow it.
static LACKS_CACHESTAT: AtomicBool = AtomicBool::new(false);

/// Set once the fallback, `mincore`, has been rejected too.
static UNKNOWN: AtomicBool = AtomicBool::new(false);

/// Returns whether a whole range is in the page cache.
///
/// If the kernel cannot report residency, this returns false. That may cause unnecessary direct
/// reads, but never blocks a shard.
pub(super) fn is_resident(file: &File, position: u64, length: u64) -> bool {
    if UNKNOWN.load(Ordering::Relaxed) {
        return false;
    }
    if !LACKS_CACHESTAT.load(Ordering::Relaxed) {
        match sys::cache_stat(file.as_fd(), position, length) {
            Ok(stat) => return stat.cached >= pages(position, length),
            Err(error) if is_refusal(&error) => LACKS_CACHESTAT.store(true, Ordering::Relaxed),
            Err(_) => return false,
        }
    }
    sys::is_in_core(file.as_fd(), position, length).unwrap_or_else(|error| {
        if is_refusal(&error) && !UNKNOWN.swap(true, Ordering::Relaxed) {
            tracing::warn!(%error, "neither cachestat nor mincore is allowed: fetches do not use the page cache");
        }
        false
    })
}

/// Returns whether a system call is unimplemented or forbidden, so that retrying is pointless.
fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::ENOSYS | libc::EPERM | libc::EACCES)
    )
}

/// Returns false once both `cachestat` and `mincore` have been rejected.
pub(super) fn is_known() -> bool {
    !UNKNOWN.load(Ordering::Relaxed)
}

/// Returns the number of pages that a range overlaps.
fn pages(position: u64, length: u64) -> u64 {
    if length == 0 {
        return 0;
    }
    let first = position / PAGE_SIZE;
    let last = (position + (length - 1)) / PAGE_SIZE;
    last - first + 1
}

/// Reads through the page cache until the buffer is full or the file ends.
pub(super) fn read(file: &File, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
    use std::os::unix::fs::FileExt;
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        let at = position + u64::try_from(filled).map_err(io::Error::other)?;
        match file.read_at(rest, at) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_touches_every_page_it_has_a_byte_in() {
        assert_eq!(pages(0, 0), 0);
        assert_eq!(pages(0, 1), 1);
        assert_eq!(pages(0, 4096), 1);
        assert_eq!(pages(4095, 2), 2);
        assert_eq!(pages(4096, 8192), 2);
        assert_eq!(pages(100, 8192), 3);
    }
}
