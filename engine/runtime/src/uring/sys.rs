//! Safe wrappers for system calls that neither std nor socket2 provides.

#![expect(
    unsafe_code,
    reason = "system calls; only `Mapping` keeps a pointer after its call returns"
)]

use std::ffi::CString;
use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::NonNull;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use glommio::io::BufferedFile;
use glommio::net::TcpStream;
use types::ByteCount;

use super::file_system::has_exact_leases;
use crate::contract::{DiskSpace, Transferred};

/// Converts a result of -1 to the error in `errno`.
fn check(result: libc::c_long) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// Returns whether a system call is unimplemented or forbidden, so that retrying is pointless.
pub(super) fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::ENOSYS | libc::EPERM | libc::EACCES)
    )
}

/// Creates a close-on-exec eventfd. It is blocking unless `flags` specifies otherwise, so that a
/// read through a ring waits.
pub(super) fn event_fd(initial: u32, flags: libc::c_int) -> io::Result<OwnedFd> {
    // SAFETY: no pointers are passed, and the result is checked before it is owned.
    let fd = unsafe { libc::eventfd(initial, flags | libc::EFD_CLOEXEC) };
    own(fd)
}

/// Adds `count` to an eventfd.
///
/// This does not fail in practice, because the 64-bit counter never comes close to overflowing.
pub(super) fn event_add(fd: BorrowedFd<'_>, count: u64) -> io::Result<()> {
    let bytes = count.to_ne_bytes();
    // SAFETY: `bytes` is valid for reads of its length during the call.
    let written = unsafe { libc::write(fd.as_raw_fd(), bytes.as_ptr().cast(), bytes.len()) };
    check(isize_to_long(written)).map(drop)
}

/// Blocks the signals that the signalfd reads, and those that a write can raise, on this thread and
/// on threads that it starts later.
///
/// With SIGTTOU blocked, a background process can write to its terminal. With SIGXFSZ blocked, a
/// write beyond `ulimit -f` fails instead of killing the process.
pub(crate) fn block_signals() -> io::Result<()> {
    let mut set = signal_set();
    for signal in [libc::SIGTTOU, libc::SIGXFSZ] {
        // SAFETY: `set` is initialized and `signal` is a valid signal number.
        unsafe { libc::sigaddset(&raw mut set, signal) };
    }
    // SAFETY: `set` is initialized, and the old set may be null.
    let result =
        unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut()) };
    match result {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Creates a signalfd for SIGTERM, SIGINT and SIGHUP, which [`block_signals`] must have blocked.
pub(super) fn signal_fd() -> io::Result<OwnedFd> {
    let set = signal_set();
    // SAFETY: `set` is initialized, and -1 requests a new descriptor.
    let fd = unsafe { libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) };
    own(fd)
}

fn signal_set() -> libc::sigset_t {
    let mut set = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: the pointer is valid for writes. The call initializes the whole set and cannot fail.
    unsafe { libc::sigemptyset(set.as_mut_ptr()) };
    // SAFETY: `sigemptyset` has initialized the set.
    let mut set = unsafe { set.assume_init() };
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP] {
        // SAFETY: `set` is initialized and `signal` is a valid signal number.
        unsafe { libc::sigaddset(&raw mut set, signal) };
    }
    set
}

/// Checks that this process can read and write a file, or list and create entries in a directory.
pub(super) fn check_access(path: &Path, is_dir: bool) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let search = if is_dir { libc::X_OK } else { 0 };
    let mode = libc::R_OK | libc::W_OK | search;
    // SAFETY: `path` is NUL-terminated and outlives the call.
    let result = unsafe { libc::faccessat(libc::AT_FDCWD, path.as_ptr(), mode, libc::AT_EACCESS) };
    check(result.into()).map(drop)
}

/// Returns the effective user ID.
pub(super) fn user() -> u32 {
    // SAFETY: the call takes no arguments and cannot fail.
    unsafe { libc::geteuid() }
}

/// See [`crate::register_memory_barrier`]. Errors are ignored, because glommio has a fallback for
/// kernels without membarrier.
pub(crate) fn register_memory_barrier() {
    const REGISTER_PRIVATE_EXPEDITED: libc::c_int = 1 << 4;
    // SAFETY: no pointers are passed.
    unsafe { libc::syscall(libc::SYS_membarrier, REGISTER_PRIVATE_EXPEDITED, 0, 0) };
}

/// Fills a prefix of the buffer with random bytes and returns its length.
pub(super) fn random(bytes: &mut [u8]) -> io::Result<usize> {
    // SAFETY: `bytes` is valid for writes of its length during the call.
    let count = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    check(isize_to_long(count))
}

/// Returns the cores in this thread's affinity mask.
pub(super) fn affinity() -> io::Result<Vec<usize>> {
    // libc's `cpu_set_t` holds 1,024 cores, which is more than the maximum number of shards.
    let mut set = MaybeUninit::<libc::cpu_set_t>::zeroed();
    let size = size_of::<libc::cpu_set_t>();
    // SAFETY: the pointer is valid for writes of `size` bytes.
    let result = unsafe { libc::sched_getaffinity(0, size, set.as_mut_ptr()) };
    check(result.into())?;
    // SAFETY: the set was zeroed, and every bit pattern is valid.
    let set = unsafe { set.assume_init() };
    let cores = usize::try_from(libc::CPU_SETSIZE).unwrap_or(0);
    Ok((0..cores)
        .filter(|&core| {
            // SAFETY: `core` is below CPU_SETSIZE.
            unsafe { libc::CPU_ISSET(core, &set) }
        })
        .collect())
}

/// Restricts this thread to one core.
pub(super) fn pin(core: usize) -> io::Result<()> {
    if core >= usize::try_from(libc::CPU_SETSIZE).unwrap_or(0) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: the set consists of integers.
    let mut set = unsafe { MaybeUninit::<libc::cpu_set_t>::zeroed().assume_init() };
    // SAFETY: `core` is below CPU_SETSIZE.
    unsafe { libc::CPU_SET(core, &mut set) };
    // SAFETY: `set` is valid for reads of its size.
    check(unsafe { libc::sched_setaffinity(0, size_of_val(&set), &raw const set) }.into()).map(drop)
}

/// Lets this thread run on all cores of the process's main thread, which is never pinned.
pub(super) fn unpin() -> io::Result<()> {
    let mut set = MaybeUninit::<libc::cpu_set_t>::zeroed();
    let size = size_of::<libc::cpu_set_t>();
    let process = std::process::id().cast_signed();
    // SAFETY: the pointer is valid for writes of `size` bytes.
    check(unsafe { libc::sched_getaffinity(process, size, set.as_mut_ptr()) }.into())?;
    // SAFETY: the pointer is valid for reads of `size` bytes.
    check(unsafe { libc::sched_setaffinity(0, size, set.as_ptr()) }.into()).map(drop)
}

/// Returns the soft limit of a resource. `u64::MAX` means unlimited.
pub(super) fn limit(resource: libc::__rlimit_resource_t) -> io::Result<u64> {
    Ok(limits(resource)?.rlim_cur)
}

/// Raises the soft limit of a resource to the hard limit and returns it.
pub(super) fn raise_limit(resource: libc::__rlimit_resource_t) -> io::Result<u64> {
    let mut limit = limits(resource)?;
    if limit.rlim_cur < limit.rlim_max {
        limit.rlim_cur = limit.rlim_max;
        // SAFETY: `limit` is valid for reads during the call.
        let result = unsafe { libc::setrlimit(resource, &raw const limit) };
        check(result.into())?;
    }
    Ok(limit.rlim_cur)
}

fn limits(resource: libc::__rlimit_resource_t) -> io::Result<libc::rlimit> {
    const _: () = assert!(libc::RLIM_INFINITY == u64::MAX);
    let mut limit = MaybeUninit::<libc::rlimit>::zeroed();
    // SAFETY: the pointer is valid for writes.
    let result = unsafe { libc::getrlimit(resource, limit.as_mut_ptr()) };
    check(result.into())?;
    // SAFETY: the struct was zeroed, and every bit pattern is valid.
    Ok(unsafe { limit.assume_init() })
}

/// Returns the kernel's release, such as `6.18.44`.
pub(super) fn kernel_release() -> io::Result<String> {
    let mut name = MaybeUninit::<libc::utsname>::zeroed();
    // SAFETY: the pointer is valid for writes.
    let result = unsafe { libc::uname(name.as_mut_ptr()) };
    check(result.into())?;
    // SAFETY: the struct was zeroed, and every bit pattern is valid.
    let name = unsafe { name.assume_init() };
    let release: Vec<u8> = name
        .release
        .iter()
        .flat_map(|letter| letter.to_ne_bytes())
        .take_while(|&byte| byte != 0)
        .collect();
    Ok(String::from_utf8_lossy(&release).into_owned())
}

/// Returns the size and free space of the file system that contains `path`.
pub(super) fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: `path` is NUL-terminated, and `stat` is valid for writes.
    let result = unsafe { libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) };
    check(result.into())?;
    // SAFETY: the struct was zeroed, and every bit pattern is valid.
    let stat = unsafe { stat.assume_init() };
    let bytes = |blocks: u64| ByteCount(blocks.saturating_mul(stat.f_frsize));
    Ok(DiskSpace {
        total: bytes(stat.f_blocks),
        free: bytes(stat.f_bavail),
    })
}

/// Returns whether the file of a writable descriptor is certainly not open or mapped anywhere else,
/// in any process. Only then does the kernel grant a write lease.
pub(super) fn is_only_opener(fd: BorrowedFd<'_>) -> bool {
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: these commands take an integer, and no pointers are passed.
    let set =
        |command, value: libc::c_int| unsafe { libc::fcntl(fd.as_raw_fd(), command, value) } == 0;
    // An open during the lease raises a signal, and the default one would end the process.
    has_exact_leases(fd)
        && set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

/// Returns the size of a huge page, which no folio of the page cache exceeds.
pub(super) fn folio_size_max() -> u64 {
    // One page of 8-byte entries maps it.
    page_size() / 8 * page_size()
}

/// Sets the limits on bounded (file) and unbounded io_uring workers for this thread's rings, and
/// returns the previous limits. Zero leaves a limit unchanged.
pub(super) fn ring_workers_max(ring: RawFd, limits: [u32; 2]) -> io::Result<[u32; 2]> {
    const REGISTER_IOWQ_MAX_WORKERS: libc::c_int = 19;
    let mut limits = limits;
    // SAFETY: `limits` is valid for reads and writes of two integers. A descriptor that is not a
    // ring only causes an error.
    let result = unsafe {
        libc::syscall(
            libc::SYS_io_uring_register,
            ring,
            REGISTER_IOWQ_MAX_WORKERS,
            limits.as_mut_ptr(),
            limits.len(),
        )
    };
    check(result).map(|_| limits)
}

/// Unpins the buffers that are registered with a ring. Fails with `ENXIO` if it has none.
pub(super) fn unregister_buffers(ring: RawFd) -> io::Result<()> {
    const UNREGISTER_BUFFERS: libc::c_int = 1;
    let (call, none) = (libc::SYS_io_uring_register, std::ptr::null::<u8>());
    // SAFETY: no memory is passed. A descriptor that is not a ring only causes an error.
    check(unsafe { libc::syscall(call, ring, UNREGISTER_BUFFERS, none, 0) }).map(drop)
}

/// `struct cachestat` from cachestat(2). All counts are in pages.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CacheStat {
    pub(super) cached: u64,
    dirty: u64,
    writeback: u64,
    pub(super) evicted: u64,
    recently_evicted: u64,
}

/// The system call number, which is the same on all architectures.
pub(super) const SYS_CACHESTAT: libc::c_long = 451;

/// Counts the pages of a file range that are in the page cache.
///
/// Fails with `ENOSYS` before Linux 6.5, with `EPERM` under most seccomp filters, and with
/// `EOPNOTSUPP` on file systems without a page cache.
pub(super) fn cache_stat(fd: BorrowedFd<'_>, position: u64, length: u64) -> io::Result<CacheStat> {
    let range = [position, length];
    let mut stat = CacheStat::default();
    // SAFETY: `range` is valid for reads of two integers and `stat` for writes of five, matching
    // the kernel's layouts.
    let result = unsafe {
        libc::syscall(
            SYS_CACHESTAT,
            fd.as_raw_fd(),
            range.as_ptr(),
            &raw mut stat,
            0,
        )
    };
    check(result).map(|_| stat)
}

/// Returns whether a whole file range is in the page cache, by calling `mincore` on a mapping that
/// is never accessed.
pub(super) fn is_in_core(fd: BorrowedFd<'_>, position: u64, length: u64) -> io::Result<bool> {
    if length == 0 {
        return Ok(true);
    }
    let skipped = position % page_size();
    let start = libc::off_t::try_from(position - skipped).map_err(io::Error::other)?;
    let size = usize::try_from(length.saturating_add(skipped)).map_err(io::Error::other)?;
    let mut pages = vec![0_u8; size.div_ceil(ByteCount(page_size()).as_usize())];
    let (anywhere, fd) = (std::ptr::null_mut(), fd.as_raw_fd());
    // SAFETY: this creates a new, inaccessible mapping at an address that the kernel chooses.
    let mapped =
        unsafe { libc::mmap(anywhere, size, libc::PROT_NONE, libc::MAP_SHARED, fd, start) };
    if mapped == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: `pages` is valid for writes of one byte per page of the mapping.
    let result = check(unsafe { libc::mincore(mapped, size, pages.as_mut_ptr()) }.into());
    // SAFETY: the range was mapped above, and nothing points into it.
    check(unsafe { libc::munmap(mapped, size) }.into())?;
    result.map(|_| pages.iter().all(|page| page & 1 == 1))
}

/// Returns whether `mincore` reports a page as resident that has never been touched. gVisor reports
/// that of every page.
pub(super) fn claims_untouched_page() -> io::Result<bool> {
    let mapping = Mapping::with_huge_pages(HUGE_PAGE_SIZE)?;
    let mut residency = 0_u8;
    // SAFETY: the call writes one byte for the one page that it is asked about.
    let result = unsafe { libc::mincore(mapping.start().as_ptr().cast(), 1, &raw mut residency) };
    check(result.into()).map(|_| residency & 1 == 1)
}

/// Stops reads through a descriptor from updating the file's access time. Only the file's owner may
/// do this.
pub(super) fn skip_access_times(file: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: no pointers are passed.
    let flags = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GETFL) };
    check(flags.into())?;
    // SAFETY: no pointers are passed.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, flags | libc::O_NOATIME) };
    check(result.into()).map(drop)
}

/// Disables readahead on a descriptor, so that reads cache only the requested pages.
pub(super) fn disable_readahead(file: BorrowedFd<'_>) -> io::Result<()> {
    advise(file, 0..0, libc::POSIX_FADV_RANDOM)
}

/// Starts to read a range into the page cache, without waiting for it.
pub(super) fn start_reading(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<()> {
    advise(file, range, libc::POSIX_FADV_WILLNEED)
}

fn advise(file: BorrowedFd<'_>, range: Range<u64>, advice: libc::c_int) -> io::Result<()> {
    let offset = |it| libc::off_t::try_from(it).map_err(io::Error::other);
    let (start, len) = (offset(range.start)?, offset(range.end - range.start)?);
    // SAFETY: no pointers are passed.
    let result = unsafe { libc::posix_fadvise(file.as_raw_fd(), start, len, advice) };
    match result {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error)),
    }
}

/// Sends up to `count` bytes of a file, starting at `position`. Fails with `WouldBlock` if the send
/// buffer is full.
pub(super) fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    position: u64,
    count: usize,
) -> io::Result<usize> {
    let mut offset = libc::off_t::try_from(position).map_err(io::Error::other)?;
    // SAFETY: `offset` is valid for reads and writes during the call.
    let sent =
        unsafe { libc::sendfile(socket.as_raw_fd(), file.as_raw_fd(), &raw mut offset, count) };
    check(isize_to_long(sent))
}

/// Returns the numbers of bytes that a TCP peer has sent and acknowledged.
pub(super) fn transferred(socket: BorrowedFd<'_>) -> io::Result<Transferred> {
    // In `struct tcp_info` (linux/tcp.h), these two counters follow 8 bytes, 24 32-bit fields and
    // two 64-bit rates.
    const ACKNOWLEDGED: usize = 15;
    const RECEIVED: usize = 16;
    let mut info = [0_u64; RECEIVED + 1];
    let mut size = libc::socklen_t::try_from(size_of_val(&info)).expect("a small constant");
    // SAFETY: `info` is valid for writes of `size` bytes, and the kernel truncates its output to
    // that size.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            info.as_mut_ptr().cast(),
            &raw mut size,
        )
    };
    check(result.into())?;
    Ok(Transferred {
        received: info[RECEIVED],
        acknowledged: info[ACKNOWLEDGED],
    })
}

/// Returns the number of bytes in a socket's receive queue.
pub(super) fn unread(socket: BorrowedFd<'_>) -> io::Result<usize> {
    let mut count: libc::c_int = 0;
    // SAFETY: `FIONREAD` writes one `c_int`.
    check(unsafe { libc::ioctl(socket.as_raw_fd(), libc::FIONREAD, &raw mut count) }.into())?;
    check(count.into())
}

/// Sets `SO_RCVLOWAT`. Linux also grows the receive buffer to that size, within `tcp_rmem`.
pub(super) fn set_low_watermark(socket: BorrowedFd<'_>, count: usize) -> io::Result<()> {
    let count = libc::c_int::try_from(count).unwrap_or(libc::c_int::MAX);
    let size = libc::socklen_t::try_from(size_of_val(&count)).expect("a small constant");
    let fd = socket.as_raw_fd();
    let value = (&raw const count).cast();
    // SAFETY: `value` is valid for reads of `size` bytes.
    let result = unsafe { libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_RCVLOWAT, value, size) };
    check(result.into()).map(drop)
}

/// Receives up to `count` bytes into the buffer's spare capacity without blocking.
pub(super) fn receive(
    socket: BorrowedFd<'_>,
    buffer: &mut BytesMut,
    count: usize,
) -> io::Result<usize> {
    let spare = buffer.spare_capacity_mut();
    // SAFETY: the spare capacity is valid for writes of its length, and the kernel never reads it.
    let received = unsafe {
        libc::recv(
            socket.as_raw_fd(),
            spare.as_mut_ptr().cast(),
            spare.len().min(count),
            libc::MSG_DONTWAIT,
        )
    };
    let received = check(isize_to_long(received))?;
    // SAFETY: the kernel has initialized `received` bytes, which is at most the spare capacity.
    unsafe { buffer.advance_mut(received) };
    Ok(received)
}

/// Reads up to `count` bytes of a file, starting at `position`, into the buffer's spare capacity.
pub(super) fn read_at(
    file: BorrowedFd<'_>,
    buffer: &mut BytesMut,
    position: u64,
    count: usize,
) -> io::Result<usize> {
    let position = libc::off_t::try_from(position).map_err(io::Error::other)?;
    let spare = buffer.spare_capacity_mut();
    let count = spare.len().min(count);
    // SAFETY: the spare capacity is valid for writes of `count` bytes, and is never read.
    let read = unsafe { libc::pread(file.as_raw_fd(), spare.as_mut_ptr().cast(), count, position) };
    let read = check(isize_to_long(read))?;
    // SAFETY: the kernel has initialized `read` bytes, which is at most the spare capacity.
    unsafe { buffer.advance_mut(read) };
    Ok(read)
}

/// `struct epoll_event` from epoll_ctl(2).
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(super) struct Event(libc::epoll_event);

impl Default for Event {
    fn default() -> Self {
        Self(libc::epoll_event { events: 0, u64: 0 })
    }
}

impl Event {
    /// Returns the key with which the descriptor was registered.
    pub(super) fn key(self) -> u64 {
        self.0.u64
    }

    /// Returns whether a read may return data, EOF or an error.
    pub(super) fn is_readable(self) -> bool {
        self.has(libc::EPOLLIN | libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR)
    }

    /// Returns whether a write may succeed or fail permanently.
    pub(super) fn is_writable(self) -> bool {
        self.has(libc::EPOLLOUT | libc::EPOLLHUP | libc::EPOLLERR)
    }

    /// Returns whether the peer has shut down writing or the connection is broken.
    pub(super) fn has_ended(self) -> bool {
        self.has(libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR)
    }

    fn has(self, flags: libc::c_int) -> bool {
        self.0.events & flags.cast_unsigned() != 0
    }
}

/// Creates a close-on-exec epoll instance.
pub(super) fn epoll_create() -> io::Result<OwnedFd> {
    // SAFETY: no pointers are passed, and the result is checked before it is owned.
    own(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })
}

/// Registers a descriptor for edge-triggered read and write events.
pub(super) fn epoll_add(epoll: BorrowedFd<'_>, socket: BorrowedFd<'_>, key: u64) -> io::Result<()> {
    let flags = libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLRDHUP | libc::EPOLLET;
    let mut event = libc::epoll_event {
        events: flags.cast_unsigned(),
        u64: key,
    };
    // SAFETY: `event` is valid for reads during the call.
    let result = unsafe {
        libc::epoll_ctl(
            epoll.as_raw_fd(),
            libc::EPOLL_CTL_ADD,
            socket.as_raw_fd(),
            &raw mut event,
        )
    };
    check(result.into()).map(drop)
}

pub(super) fn epoll_remove(epoll: BorrowedFd<'_>, socket: BorrowedFd<'_>) -> io::Result<()> {
    let (epoll, socket) = (epoll.as_raw_fd(), socket.as_raw_fd());
    // SAFETY: `EPOLL_CTL_DEL` ignores the event pointer.
    let result =
        unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_DEL, socket, std::ptr::null_mut()) };
    check(result.into()).map(drop)
}

/// Collects pending events without blocking, and returns their count.
pub(super) fn epoll_collect(epoll: BorrowedFd<'_>, events: &mut [Event]) -> io::Result<usize> {
    let capacity = libc::c_int::try_from(events.len()).unwrap_or(libc::c_int::MAX);
    // SAFETY: `events` is valid for writes of `capacity` entries, and `Event` has the kernel's
    // layout.
    let count =
        unsafe { libc::epoll_wait(epoll.as_raw_fd(), events.as_mut_ptr().cast(), capacity, 0) };
    match check(count.into()) {
        Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(0),
        result => result,
    }
}

/// Waits up to `duration` for events, and returns their count.
///
/// Fails with `Interrupted` on a signal or an io_uring completion.
pub(super) fn epoll_sleep(
    epoll: BorrowedFd<'_>,
    events: &mut [Event],
    duration: Duration,
) -> io::Result<usize> {
    let capacity = libc::c_int::try_from(events.len()).unwrap_or(libc::c_int::MAX);
    let timeout = timespec(duration);
    // SAFETY: `events` is valid for writes of `capacity` entries in the kernel's layout, `timeout`
    // is valid for reads, and the signal mask may be null.
    let count = unsafe {
        libc::syscall(
            libc::SYS_epoll_pwait2,
            epoll.as_raw_fd(),
            events.as_mut_ptr(),
            capacity,
            &raw const timeout,
            std::ptr::null::<libc::sigset_t>(),
            0,
        )
    };
    check(count)
}

/// Waits up to `duration` for a descriptor to become readable. Fails like [`epoll_sleep`].
pub(super) fn wait_readable(fd: BorrowedFd<'_>, duration: Duration) -> io::Result<()> {
    let mut request = libc::pollfd {
        fd: fd.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    let timeout = timespec(duration);
    // SAFETY: `request` is valid for writes and `timeout` for reads, and the signal mask may be
    // null.
    let result = unsafe { libc::ppoll(&raw mut request, 1, &raw const timeout, std::ptr::null()) };
    check(result.into()).map(drop)
}

/// Returns whether a socket's peer has closed or reset it, even if there is unread data.
pub(super) fn has_peer_closed(socket: BorrowedFd<'_>) -> bool {
    let mut request = libc::pollfd {
        fd: socket.as_raw_fd(),
        events: libc::POLLRDHUP,
        revents: 0,
    };
    // SAFETY: `request` is valid for writes.
    let ready = unsafe { libc::poll(&raw mut request, 1, 0) };
    ready > 0 && request.revents & (libc::POLLRDHUP | libc::POLLHUP) != 0
}

fn timespec(duration: Duration) -> libc::timespec {
    libc::timespec {
        tv_sec: libc::time_t::try_from(duration.as_secs()).unwrap_or(libc::time_t::MAX),
        tv_nsec: duration.subsec_nanos().into(),
    }
}

/// Reads from a non-blocking descriptor.
pub(super) fn read(fd: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    // SAFETY: `buffer` is valid for writes of its length during the call.
    let count = unsafe { libc::read(fd.as_raw_fd(), buffer.as_mut_ptr().cast(), buffer.len()) };
    check(isize_to_long(count))
}

/// Wraps a descriptor in a glommio file, so that it can be used through glommio's ring.
pub(super) fn ring_file(fd: OwnedFd) -> BufferedFile {
    let fd = std::os::fd::IntoRawFd::into_raw_fd(fd);
    // SAFETY: the descriptor was owned, and its ownership is transferred here.
    unsafe { BufferedFile::from_raw_fd(fd) }
}

/// Wraps a descriptor in a glommio stream, so that it can be polled through glommio's ring.
pub(super) fn ring_stream(fd: OwnedFd) -> TcpStream {
    let fd = std::os::fd::IntoRawFd::into_raw_fd(fd);
    // SAFETY: the descriptor was owned, and its ownership is transferred here.
    unsafe { TcpStream::from_raw_fd(fd) }
}

/// Duplicates a descriptor with close-on-exec set.
pub(super) fn duplicate(fd: &impl AsFd) -> io::Result<OwnedFd> {
    fd.as_fd().try_clone_to_owned()
}

/// Duplicates whatever descriptor has this number now. Fails if there is none.
pub(super) fn duplicate_number(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: no pointers are passed, the original descriptor is not changed, and the result is
    // checked before it is owned.
    own(unsafe { libc::fcntl(fd, libc::F_DUPFD_CLOEXEC, 0) })
}

fn own(fd: RawFd) -> io::Result<OwnedFd> {
    check(fd.into())?;
    // SAFETY: the kernel has just returned the descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

fn isize_to_long(value: isize) -> libc::c_long {
    libc::c_long::try_from(value).unwrap_or(-1)
}

/// Returns the CPU time that this thread has used.
pub(super) fn thread_time() -> Duration {
    Duration::from_nanos(clock_nanos(libc::CLOCK_THREAD_CPUTIME_ID))
}

/// Reads the monotonic clock with fewer instructions than `Instant::elapsed`.
pub(super) fn monotonic_nanos() -> u64 {
    clock_nanos(libc::CLOCK_MONOTONIC)
}

#[inline]
fn clock_nanos(clock: libc::clockid_t) -> u64 {
    let mut time = MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: the pointer is valid for writes of one `timespec`.
    let result = unsafe { libc::clock_gettime(clock, time.as_mut_ptr()) };
    if result != 0 {
        return 0;
    }
    // SAFETY: the call succeeded, so it has initialized `time`.
    let time = unsafe { time.assume_init() };
    let seconds = time.tv_sec.wrapping_mul(1_000_000_000);
    seconds.wrapping_add(time.tv_nsec).cast_unsigned()
}

/// Returns a counter that grows with every write of this process to a disk.
pub(super) fn blocks_written() -> io::Result<i64> {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the pointer is valid for writes.
    check(unsafe { libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr()) }.into())?;
    // SAFETY: the struct was zeroed, and every bit pattern is valid.
    Ok(unsafe { usage.assume_init() }.ru_oublock)
}

/// Returns the kernel's page size: 4 KiB on x86, and 4, 16 or 64 KiB on ARM.
pub(super) fn page_size() -> u64 {
    // SAFETY: no pointers are passed.
    let size = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    u64::try_from(size).expect("the kernel passes the page size to every process")
}

/// The size of a transparent huge page on a kernel with 4 KiB pages. See the kernel's
/// Documentation/admin-guide/mm/transhuge.rst.
pub(super) const HUGE_PAGE_SIZE: usize = 2 * 1024 * 1024;

/// Returns whether mappings ask for huge pages. With pages of 16 or 64 KiB, a huge page has 32 or
/// 512 MiB, which is far more than the memory budget charges for it.
pub(super) fn wants_huge_pages() -> bool {
    page_size() == 4096
}

/// Returns the `madvise` advice for the memory of a [`Mapping`].
pub(super) fn huge_page_advice() -> libc::c_int {
    if wants_huge_pages() {
        libc::MADV_HUGEPAGE
    } else {
        libc::MADV_NOHUGEPAGE
    }
}

/// A private, zero-initialized mapping that is aligned to a huge page.
pub(super) struct Mapping {
    start: NonNull<u8>,
    whole: (NonNull<libc::c_void>, usize),
}

impl Mapping {
    /// Maps `len` bytes and requests huge pages. The mapping still works without them, but is
    /// slower.
    pub(super) fn with_huge_pages(len: usize) -> io::Result<Self> {
        // Map an extra huge page, so that the start can be aligned.
        let size = len + HUGE_PAGE_SIZE;
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: this creates a new anonymous mapping at an address that the kernel chooses.
        let mapped = unsafe { libc::mmap(std::ptr::null_mut(), size, protection, flags, -1, 0) };
        if mapped == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let mapped = NonNull::new(mapped).ok_or(io::ErrorKind::AddrNotAvailable)?;
        let skip = mapped.as_ptr().align_offset(HUGE_PAGE_SIZE);
        // SAFETY: `skip` is less than a huge page, and the mapping is a huge page longer than
        // `len`.
        let start = unsafe { mapped.byte_add(skip) };
        // SAFETY: the range lies within this mapping, which is not in use yet.
        let advised = unsafe { libc::madvise(start.as_ptr(), len, huge_page_advice()) };
        if advised != 0 {
            let error = io::Error::last_os_error();
            tracing::debug!(%error, "huge pages are not available");
        }
        Ok(Self {
            start: start.cast(),
            whole: (mapped, size),
        })
    }

    pub(super) fn start(&self) -> NonNull<u8> {
        self.start
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        let (start, size) = self.whole;
        // SAFETY: the range was mapped by `with_huge_pages`, and every user of the memory keeps
        // this `Mapping` alive.
        let unmapped = unsafe { libc::munmap(start.as_ptr(), size) };
        debug_assert_eq!(unmapped, 0, "munmap failed");
    }
}
