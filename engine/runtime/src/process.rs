//! What the process knows and takes of its machine.

use std::num::NonZeroU64;
use std::time::Duration;

use types::{BLOCK_SIZE, ByteCount};

/// Returns which boot of its machine the process runs in: another one after every power failure; `None`
/// where the kernel does not tell.
///
/// What was written and not synced is still there after a crash of the process in the same boot.
pub fn boot_id() -> Option<NonZeroU64> {
    ambient!(boot_id())
}

/// Returns the resident memory of the process; `None` where the kernel does not tell.
///
/// *Source*: proc(5), the second field of `/proc/self/statm`, in pages.
/// *Cost*: one read of a file that the kernel makes on the spot.
pub fn resident_memory() -> Option<ByteCount> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = text.split_whitespace().nth(1)?.parse().ok()?;
    // The page size of every machine that this runs on is a block.
    Some(ByteCount(pages * BLOCK_SIZE))
}

/// Returns the memory that the process may use: the lowest limit of its control groups, or the memory of the
/// machine; `None` where the kernel does not tell.
pub fn memory_limit() -> Option<ByteCount> {
    #[cfg(feature = "uring")]
    return crate::uring::memory_limit();
    #[cfg(not(feature = "uring"))]
    None
}

/// What the process takes, as proc(5) tells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessUsage {
    /// The time of all its threads on processors, in steps of 10 ms.
    pub cpu_time: Duration,
    /// When it was started, since 1970.
    pub started_at: Duration,
    pub open_files: u64,
    pub open_files_max: u64,
}

/// Returns what the process takes; `None` where the kernel does not tell.
///
/// *Cost*: a look at each open descriptor: call it by [`crate::offload`].
pub fn process_usage() -> Option<ProcessUsage> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let boot = std::fs::read_to_string("/proc/stat").ok()?;
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let open_files = std::fs::read_dir("/proc/self/fd").ok()?.count();
    // The name of the program may hold anything, even blanks and brackets.
    let (_, fields) = stat.rsplit_once(')')?;
    let ticks = |field: usize| {
        let ticks = fields.split_whitespace().nth(field - 3)?;
        // A tick is 10 ms for every program, whatever the kernel's own are.
        Some(Duration::from_millis(10 * ticks.parse::<u64>().ok()?))
    };
    let booted = boot.lines().find_map(|line| line.strip_prefix("btime "))?;
    let limit = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    let limit = limit.split_whitespace().next()?;
    Some(ProcessUsage {
        cpu_time: ticks(14)? + ticks(15)?,
        started_at: Duration::from_secs(booted.trim().parse().ok()?) + ticks(22)?,
        // That of the list itself is not one of them.
        open_files: u64::try_from(open_files).ok()?.saturating_sub(1),
        open_files_max: limit.parse().unwrap_or(u64::MAX),
    })
}

/// Raises the soft limits of what this process needs (open files, locked memory) to the hard ones, and
/// returns how many descriptors it may have.
///
/// [`crate::launch`] does it too. Children inherit it.
pub fn raise_limits() -> u64 {
    #[cfg(feature = "uring")]
    return crate::uring::raise_limits();
    #[cfg(not(feature = "uring"))]
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_started_before_now_and_has_files() {
        let usage = process_usage().unwrap();
        let now = std::time::SystemTime::now();
        let now = now.duration_since(std::time::UNIX_EPOCH).unwrap();
        // The kernel's time of boot is in whole seconds.
        assert!(usage.started_at <= now + Duration::from_secs(1));
        assert!(usage.started_at + Duration::from_hours(24) > now);
        let file = std::fs::File::open("/dev/null").unwrap();
        assert!(usage.open_files >= 3 && usage.open_files < usage.open_files_max);
        drop(file);
    }

    #[test]
    fn a_process_takes_some_memory() {
        assert!(resident_memory().unwrap() > ByteCount::kib(100));
    }
}
