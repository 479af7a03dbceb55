//! Metrics for the process, its memory pools and its disks.

use runtime::DiskSpace;
use types::ByteCount;

use super::exposition::{Exposition, Family};
use super::families::{families, single};
use super::report::{NodeReport, PoolReport, ShardReport};

families! {
    PROCESS_METRICS;

    /// Always 1. The `version` label has the version of riverrun.
    BUILD_INFO = "riverrun_build_info", Gauge, ["version"], "";
    /// Always 1. The `backend` label is `uring` if the node uses io_uring, and `threads` otherwise.
    IO_BACKEND_INFO = "riverrun_io_backend_info", Gauge, ["backend"], "";
    /// CPU time used by the process.
    PROCESS_CPU = "process_cpu_seconds_total", Counter, [], "";
    /// Time that the hypervisor has taken from all CPUs of the machine since it booted.
    CPU_STEAL = "riverrun_cpu_steal_seconds_total", Counter, [], "";
    /// Time for which CPU quotas have throttled the cgroups of the process since they were created.
    CPU_THROTTLED = "riverrun_cpu_throttled_seconds_total", Counter, [], "";
    /// Resident memory of the process.
    PROCESS_MEMORY = "process_resident_memory_bytes", Gauge, [], "";
    /// Open file descriptors.
    PROCESS_FILES = "process_open_fds", Gauge, [], "stays near `process_max_fds`";
    /// Maximum number of open file descriptors.
    PROCESS_FILES_MAX = "process_max_fds", Gauge, [], "";
    /// Start time of the process, in seconds since the Unix epoch.
    PROCESS_START = "process_start_time_seconds", Gauge, [], "";
    /// Resident memory of the process, equal to `process_resident_memory_bytes`.
    MEMORY_RESIDENT = "riverrun_memory_resident_bytes", Gauge, [], "";
    /// Memory budget of the node, from `memory.max.bytes` or its default.
    MEMORY_BUDGET = "riverrun_memory_budget_bytes", Gauge, [], "is below `process_resident_memory_bytes`";
    /// Capacity of a memory pool.
    POOL_SIZE = "riverrun_memory_pool_size_bytes", Gauge, ["shard", "pool"], "";
    /// Memory in use in a memory pool.
    POOL_USED = "riverrun_memory_pool_used_bytes", Gauge, ["shard", "pool"], "";
    /// Log lines dropped because standard error was blocked or its disk was full.
    LOG_LINES_LOST = "riverrun_log_lines_lost_total", Counter, [], "increases";

    /// Samples of topics, and offsets of groups, that this page leaves out because it has reached a
    /// sixteenth of `memory.max.bytes`.
    OMITTED = "riverrun_metrics_omitted", Gauge, [], "is above 0";

    /// Size of the file system that holds a data directory.
    DISK_SIZE = "riverrun_disk_size_bytes", Gauge, ["directory"], "";
    /// Free space on the file system that holds a data directory.
    DISK_FREE = "riverrun_disk_free_bytes", Gauge, ["directory"], "will run out within days";
}

/// Ends a page with the number of samples and offsets that did not fit.
pub(crate) fn write_omissions(page: &mut Exposition, node: &NodeReport) {
    let omitted = page.dropped() + node.omitted_offsets;
    page.family(&OMITTED).add(&[], omitted);
}

pub(crate) fn write_process_metrics(
    page: &mut Exposition,
    node: &NodeReport,
    reports: &[ShardReport],
) {
    let version = env!("CARGO_PKG_VERSION");
    page.family(&BUILD_INFO).add(&[version], 1);
    let mut backends = page.family(&IO_BACKEND_INFO);
    if let Some(backend) = runtime::io_backend() {
        backends.add(&[backend.name()], 1);
    }
    let usage = node.usage;
    single(
        page,
        &PROCESS_CPU,
        usage.map(|it| it.cpu_time.as_secs_f64()),
    );
    let steal = usage.map(|it| it.steal_time.as_secs_f64());
    single(page, &CPU_STEAL, steal);
    let throttled = usage.map(|it| it.throttled_time.as_secs_f64());
    single(page, &CPU_THROTTLED, throttled);
    single(page, &PROCESS_MEMORY, Some(node.memory_bytes));
    single(page, &PROCESS_FILES, usage.map(|it| it.open_files));
    single(page, &PROCESS_FILES_MAX, usage.map(|it| it.open_files_max));
    single(
        page,
        &PROCESS_START,
        usage.map(|it| it.started_at.as_secs_f64()),
    );
    single(page, &MEMORY_RESIDENT, Some(node.memory_bytes));
    memory(page, reports);
    single(page, &LOG_LINES_LOST, Some(node.log_lines_lost));
}

fn memory(page: &mut Exposition, reports: &[ShardReport]) {
    let budget = reports.first().and_then(|it| it.memory.budget);
    single(page, &MEMORY_BUDGET, budget.map(|it| it.0));
    let mut by_pool = |family, value: fn(&PoolReport) -> ByteCount| {
        let mut samples = page.family(family);
        for report in reports {
            let shard = report.shard.0.to_string();
            for pool in &report.memory.pools {
                samples.add(&[&shard, pool.pool.name()], value(pool).0);
            }
        }
    };
    by_pool(&POOL_SIZE, |it| it.size);
    by_pool(&POOL_USED, |it| it.used);
}

pub(crate) fn write_disk_metrics(page: &mut Exposition, node: &NodeReport) {
    for (family, value) in DISK_FAMILIES {
        let mut samples = page.family(family);
        for (directory, space) in &node.disks {
            samples.add(&[&directory.display().to_string()], value(space).0);
        }
    }
}

/// A metric family, and the function that gets its value for a file system.
type DiskFamily = (&'static Family, fn(&DiskSpace) -> ByteCount);

const DISK_FAMILIES: &[DiskFamily] = &[(&DISK_SIZE, |it| it.total), (&DISK_FREE, |it| it.free)];
