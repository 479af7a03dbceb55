//! Asks a file system what it can do.

#![expect(unsafe_code, reason = "std has none of these system calls")]

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd};

use types::{BLOCK_SIZE, ByteCount};

use super::disk_call::Call;

/// The `f_type` of OpenZFS.
const ZFS_MAGIC: libc::c_long = 0x2fc1_2fc1;

/// Whether a file can be read and written in single blocks, past the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirectIo {
    Usable,
    /// The file cannot be opened with `O_DIRECT`.
    Refused,
    /// The file system accepts `O_DIRECT`, but uses a cache anyway.
    Ignored,
    /// Direct I/O needs this alignment, which blocks do not have.
    Coarse(ByteCount),
}

impl DirectIo {
    /// Judges the alignments for memory and for positions that statx(2) reports.
    fn with_alignments(memory: u32, position: u32) -> Self {
        let largest = u64::from(memory.max(position));
        if position == 0 {
            Self::Ignored
        } else if largest > BLOCK_SIZE {
            Self::Coarse(ByteCount(largest))
        } else {
            Self::Usable
        }
    }
}

/// Returns what the file system says of a file that it has opened with `O_DIRECT`. One that says
/// nothing, as all do before Linux 6.1, is taken at its word.
pub(super) fn direct_io(file: BorrowedFd<'_>) -> DirectIo {
    alignments(file).map_or(DirectIo::Usable, |(memory, position)| {
        DirectIo::with_alignments(memory, position)
    })
}

fn alignments(file: BorrowedFd<'_>) -> Option<(u32, u32)> {
    let mut stat = MaybeUninit::<libc::statx>::zeroed();
    // A network file system must not ask its server, because this runs on a shard.
    let flags = libc::AT_EMPTY_PATH | libc::AT_STATX_DONT_SYNC;
    let wanted = libc::STATX_DIOALIGN;
    let fd = file.as_raw_fd();
    // SAFETY: the path is NUL-terminated, and `stat` is valid for writes.
    let result = unsafe { libc::statx(fd, c"".as_ptr(), flags, wanted, stat.as_mut_ptr()) };
    // SAFETY: the struct was zeroed, and every bit pattern is valid.
    let stat = unsafe { stat.assume_init() };
    let is_known = result == 0 && stat.stx_mask & wanted != 0;
    is_known.then_some((stat.stx_dio_mem_align, stat.stx_dio_offset_align))
}

/// Returns whether a file is on a ZFS that does not confirm direct I/O. Releases before 2.3 ignore
/// `O_DIRECT`, and their cache is not the page cache, so no experiment shows it.
pub(super) fn is_on_cached_zfs(file: BorrowedFd<'_>) -> bool {
    kind(file) == Some(ZFS_MAGIC) && alignments(file).is_none()
}

/// Returns whether a file is on tmpfs, where the page cache is the storage.
pub(super) fn is_in_memory(file: BorrowedFd<'_>) -> bool {
    kind(file) == Some(libc::TMPFS_MAGIC)
}

/// Returns whether a lease sees every user of a file. On overlayfs, for one, it misses mappings and
/// those who open the upper layer.
pub(super) fn has_exact_leases(file: BorrowedFd<'_>) -> bool {
    let known = [
        libc::EXT4_SUPER_MAGIC,
        libc::XFS_SUPER_MAGIC,
        libc::TMPFS_MAGIC,
    ];
    kind(file).is_some_and(|it| known.contains(&it))
}

fn kind(file: BorrowedFd<'_>) -> Option<libc::c_long> {
    let mut stat = MaybeUninit::<libc::statfs>::zeroed();
    // SAFETY: `stat` is valid for writes.
    let result = unsafe { libc::fstatfs(file.as_raw_fd(), stat.as_mut_ptr()) };
    // SAFETY: the struct was zeroed, and every bit pattern is valid.
    (result == 0).then_some(unsafe { stat.assume_init() }.f_type)
}

/// Calls `fallocate` for a range, and blocks until it returns.
pub(super) fn allocate(file: BorrowedFd<'_>, position: u64, len: u64) -> io::Result<()> {
    // SAFETY: the file is borrowed, and this call has no buffer.
    unsafe { Call::Allocate { position, len }.run(file.as_raw_fd()) }.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_io_is_usable_only_if_a_block_has_both_alignments() {
        for (memory, position, expected) in [
            (4, 512, DirectIo::Usable),
            (4096, 4096, DirectIo::Usable),
            (0, 0, DirectIo::Ignored),
            (512, 16_384, DirectIo::Coarse(ByteCount::kib(16))),
            (65_536, 512, DirectIo::Coarse(ByteCount::kib(64))),
        ] {
            assert_eq!(DirectIo::with_alignments(memory, position), expected);
        }
    }
}
