//! The four disk operations, as entries of a ring or as blocking system calls.

#![expect(unsafe_code, reason = "system calls on memory that the caller keeps")]

use std::io;
use std::os::fd::RawFd;

use io_uring::opcode;
use io_uring::squeue::Entry;
use io_uring::types::{Fd, FsyncFlags};

/// An operation on a file. It does not own the memory that it points to.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Read {
        buffer: *mut u8,
        len: u32,
        position: u64,
    },
    Write {
        slices: *const libc::iovec,
        count: u16,
        position: u64,
    },
    SyncData,
    /// Allocates space for a range and extends the file to cover it.
    Allocate {
        position: u64,
        len: u64,
    },
}

// SAFETY: only the kernel follows the pointers, under the conditions of the function that starts
// the call.
unsafe impl Send for Call {}

impl Call {
    pub(super) fn entry(self, file: RawFd) -> Entry {
        let file = Fd(file);
        match self {
            Self::Read {
                buffer,
                len,
                position,
            } => opcode::Read::new(file, buffer, len)
                .offset(position)
                .build(),
            Self::Write {
                slices,
                count,
                position,
            } => opcode::Writev::new(file, slices, count.into())
                .offset(position)
                .build(),
            Self::SyncData => opcode::Fsync::new(file).flags(FsyncFlags::DATASYNC).build(),
            Self::Allocate { position, len } => {
                opcode::Fallocate::new(file, len).offset(position).build()
            }
        }
    }

    /// Blocks until the operation is complete, and returns the number of bytes read or written.
    ///
    /// The file and the memory must stay valid, and nothing may access the buffer of a read.
    pub(super) unsafe fn run(self, file: RawFd) -> io::Result<usize> {
        loop {
            // The kernel rejects a position or a length that becomes negative.
            let result = match self {
                Self::Read {
                    buffer,
                    len,
                    position,
                } => {
                    // SAFETY: the caller guarantees exclusive access to the buffer.
                    unsafe {
                        libc::pread(file, buffer.cast(), len as usize, position.cast_signed())
                    }
                }
                Self::Write {
                    slices,
                    count,
                    position,
                } => {
                    // SAFETY: the caller guarantees that the slices and their memory are valid.
                    unsafe { libc::pwritev(file, slices, count.into(), position.cast_signed()) }
                }
                // SAFETY: no pointers are passed.
                Self::SyncData => (unsafe { libc::fdatasync(file) }) as isize,
                Self::Allocate { position, len } => {
                    let (position, len) = (position.cast_signed(), len.cast_signed());
                    // SAFETY: no pointers are passed.
                    (unsafe { libc::fallocate(file, 0, position, len) }) as isize
                }
            };
            match usize::try_from(result).map_err(|_| io::Error::last_os_error()) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}
