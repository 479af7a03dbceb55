//! Process-wide state: the boot ID, resource usage and signals.

use std::io;
use std::num::NonZeroU64;
use std::time::Duration;

use types::ByteCount;

use crate::contract::Signal;

/// Returns an ID that changes whenever the machine reboots, or `None` if the kernel does not
/// provide one.
///
/// If the ID is the same after a process crash, unsynced writes have survived.
pub fn boot_id() -> Option<NonZeroU64> {
    dispatch!(boot_id())
}

/// Returns the process's resident memory, or `None` if it is unavailable.
///
/// This reads `/proc/self/status` (see proc(5)). It does no disk I/O.
pub fn resident_memory() -> Option<ByteCount> {
    size_in("/proc/self/status", "VmRSS:")
}

/// Returns the memory that the machine can still hand out without swapping.
pub fn available_memory() -> Option<ByteCount> {
    size_in("/proc/meminfo", "MemAvailable:")
}

fn size_in(path: &str, name: &str) -> Option<ByteCount> {
    let text = std::fs::read_to_string(path).ok()?;
    let field = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib = field.split_whitespace().next()?.parse().ok()?;
    Some(ByteCount::kib(kib))
}

/// Returns whether the kernel counts addresses that are reserved and never touched as used memory.
pub fn is_overcommit_strict() -> bool {
    std::fs::read_to_string("/proc/sys/vm/overcommit_memory").is_ok_and(|it| it.trim() == "2")
}

/// Returns the lowest cgroup memory limit of the process, capped at the machine's memory, or `None`
/// if neither is available.
pub fn memory_limit() -> Option<ByteCount> {
    crate::uring::memory_limit()
}

/// The process's resource usage, from proc(5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessUsage {
    /// The CPU time of all threads, with a resolution of 10 ms.
    pub cpu_time: Duration,
    /// The time that the hypervisor has taken from all CPUs of the machine since it booted.
    pub steal_time: Duration,
    /// The time for which CPU quotas have throttled the process's cgroups.
    pub throttled_time: Duration,
    /// The start time, measured from the Unix epoch.
    pub started_at: Duration,
    pub open_files: u64,
    pub open_files_max: u64,
}

/// Returns the process's resource usage, or `None` if it is unavailable.
///
/// This lists every open descriptor, so call it through [`crate::offload`].
pub fn process_usage() -> Option<ProcessUsage> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let boot = std::fs::read_to_string("/proc/stat").ok()?;
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let open_files = std::fs::read_dir("/proc/self/fd").ok()?.count();
    // The command name can contain any character, including spaces and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    let ticks = |field: usize| {
        let ticks = fields.split_whitespace().nth(field - 3)?;
        // Ticks in procfs are always 10 ms (`USER_HZ`), regardless of the kernel's tick rate.
        Some(Duration::from_millis(10 * ticks.parse::<u64>().ok()?))
    };
    let booted = boot.lines().find_map(|line| line.strip_prefix("btime "))?;
    let limit = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    let limit = limit.split_whitespace().next()?;
    Some(ProcessUsage {
        cpu_time: ticks(14)? + ticks(15)?,
        steal_time: steal_time(&boot).unwrap_or_default(),
        throttled_time: crate::uring::throttled_time(),
        started_at: Duration::from_secs(booted.trim().parse().ok()?) + ticks(22)?,
        // Exclude the descriptor that was used to list the directory.
        open_files: u64::try_from(open_files).ok()?.saturating_sub(1),
        open_files_max: limit.parse().unwrap_or(u64::MAX),
    })
}

fn steal_time(stat: &str) -> Option<Duration> {
    let all_cpus = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: u64 = all_cpus.split_whitespace().nth(7)?.parse().ok()?;
    Some(Duration::from_millis(ticks.saturating_mul(10)))
}

/// Raises the soft limits on open files and locked memory to the hard limits, and returns the new
/// limit on open files.
///
/// [`crate::launch`] also does this. Child processes inherit the limits.
pub fn raise_limits() -> u64 {
    crate::uring::raise_limits()
}

/// Waits for the next signal. Signals are only delivered to shard 0, and each only once.
pub async fn next_signal() -> Signal {
    dispatch!(next_signal().await)
}

/// Blocks signals on this thread and on threads that it starts later. This covers the signals that
/// [`next_signal`] returns, and those raised by writing to a terminal or beyond the file size
/// limit.
///
/// [`crate::launch`] also does this. Threads that start earlier need this call, because a signal
/// that is delivered to one of them would terminate the process.
///
/// Never fails on Linux.
pub fn block_signals() -> io::Result<()> {
    crate::uring::block_signals()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_time_is_the_eighth_column() {
        let found = steal_time("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1\n");
        assert_eq!(found, Some(Duration::from_millis(80)));
    }

    #[test]
    fn usage_reports_the_start_time_and_open_files() {
        let usage = process_usage().unwrap();
        let now = std::time::SystemTime::now();
        let now = now.duration_since(std::time::UNIX_EPOCH).unwrap();
        // The kernel reports the boot time in whole seconds.
        assert!(usage.started_at <= now + Duration::from_secs(1));
        assert!(usage.started_at + Duration::from_hours(24) > now);
        let file = std::fs::File::open("/dev/null").unwrap();
        assert!(usage.open_files >= 3 && usage.open_files < usage.open_files_max);
        drop(file);
    }

    #[test]
    fn resident_memory_is_reported() {
        assert!(resident_memory().unwrap() > ByteCount::kib(100));
    }
}
