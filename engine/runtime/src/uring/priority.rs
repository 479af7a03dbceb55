//! The priorities and time slices of shards and of the helper threads that share their cores.
//!
//! EEVDF lets a waking thread preempt one with a longer slice, and the default slice is up to 3 ms.
//! Kernels before 6.12 ignore the slices. No thread is in `SCHED_IDLE`, because a saturated shard
//! would starve it.

#![expect(unsafe_code, reason = "libc has no wrapper for sched_setattr")]

use std::cell::Cell;
use std::io;
use std::mem::MaybeUninit;

/// Asks for the kernel's default slice.
const DEFAULT_SLICE_NS: u64 = 0;

/// A kernel worker completes each synced write, and must not wait for a busy shard's slice to end.
const SHARD_SLICE_NS: u64 = 3_200_000;

const LOWERED_SLICE_NS: u64 = 3_500_000;

/// `SCHED_FLAG_KEEP_POLICY`. With it, the call fails for a thread that has a real-time policy.
const KEEP_POLICY: u64 = 0x08;

/// A shard is preempted by the priority before it, and preempts those after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// For reads, writes and syncs, which take little CPU time.
    Normal,
    Shard,
    /// Half of a saturated core, for calls that hold locks of a file system.
    Files,
    /// A quarter of a saturated core, for computations that a client may be waiting for.
    Offload,
    /// A tenth of a saturated core.
    Background,
}

thread_local! {
    static IS_LOWERED: Cell<bool> = const { Cell::new(false) };
}

impl Priority {
    /// Gives the calling thread this priority for good, unless it has been lowered before.
    pub(super) fn apply(self) {
        if !IS_LOWERED.get() {
            IS_LOWERED.set(self.is_lowered());
            if let Err(error) = self.set_attributes() {
                tracing::debug!(%error, priority = ?self, "a thread keeps its inherited priority");
            }
        }
    }

    fn is_lowered(self) -> bool {
        !matches!(self, Self::Normal | Self::Shard)
    }

    fn set_attributes(self) -> io::Result<()> {
        let (slice_ns, nice_increment) = match self {
            // The thread has inherited the slice of its shard.
            Self::Normal => (DEFAULT_SLICE_NS, 0),
            Self::Shard => (SHARD_SLICE_NS, 0),
            Self::Files => (LOWERED_SLICE_NS, 0),
            Self::Offload => (LOWERED_SLICE_NS, 5),
            Self::Background => (LOWERED_SLICE_NS, 10),
        };
        // SAFETY: the struct consists of integers.
        let mut attributes = unsafe { MaybeUninit::<libc::sched_attr>::zeroed().assume_init() };
        attributes.size = u32::try_from(size_of_val(&attributes)).map_err(io::Error::other)?;
        if self.is_lowered() {
            attributes.sched_policy = libc::SCHED_BATCH.unsigned_abs();
        } else {
            attributes.sched_flags = KEEP_POLICY;
        }
        // SAFETY: no pointers are passed. On Linux, 0 refers to the calling thread, which exists.
        let nice = unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
        attributes.sched_nice = (nice + nice_increment).min(19);
        attributes.sched_runtime = slice_ns;
        // SAFETY: `attributes` is valid for reads of the size that it states.
        match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}
