//! Finds the process's cgroups (v1 and v2), their limits on memory and writes, and their CPU
//! throttling.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use types::ByteCount;

use crate::contract::WriteLimits;

/// The cgroup mount point. Version 2 is mounted here, and version 1 in one subdirectory per
/// controller.
pub(super) const ROOT: &str = "/sys/fs/cgroup";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V2,
}

pub(super) fn own_groups() -> String {
    fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// Returns the directories of the process's cgroups for a controller, and of all their ancestors.
///
/// `groups` is the content of `/proc/self/cgroup`, with one `id:controllers:path` line per
/// hierarchy. The v2 hierarchy has ID 0 and no controllers.
pub(super) fn directories(root: &Path, groups: &str, controller: &str) -> Vec<(Version, PathBuf)> {
    let mut found = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else {
            continue;
        };
        let (version, mount) = if controllers.is_empty() {
            (Version::V2, root.to_owned())
        } else if controllers.split(',').any(|name| name == controller) {
            // Controllers in one hierarchy share a mount point, which is named after all of them or
            // one of them.
            let joint = Some(root.join(controllers)).filter(|joint| joint.is_dir());
            (Version::V1, joint.unwrap_or_else(|| root.join(controller)))
        } else {
            continue;
        };
        // In a container, the path may not exist under the mount point. The mount's root is then
        // the process's own cgroup, and it is included as the last ancestor.
        let ancestors = Path::new(path.trim_start_matches('/')).ancestors();
        found.extend(ancestors.map(|group| (version, mount.join(group))));
    }
    found
}

/// Returns the lowest cgroup memory limit of the process, capped at the machine's memory.
pub(crate) fn memory_limit() -> Option<ByteCount> {
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.as_deref().and_then(machine_memory);
    let cgroups = lowest_memory_limit(Path::new(ROOT), &own_groups());
    machine.into_iter().chain(cgroups).min()
}

fn machine_memory(meminfo: &str) -> Option<ByteCount> {
    let total = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(ByteCount::kib(
        total.split_whitespace().next()?.parse().ok()?,
    ))
}

/// If no limit is set, v2 reports `max` and v1 reports a number larger than any machine's memory.
fn lowest_memory_limit(root: &Path, groups: &str) -> Option<ByteCount> {
    let files = directories(root, groups, "memory")
        .into_iter()
        .flat_map(|(version, directory)| {
            let names: &[&str] = match version {
                Version::V1 => &["memory.limit_in_bytes"],
                // Above `memory.high` the kernel throttles the process.
                Version::V2 => &["memory.max", "memory.high"],
            };
            names.iter().map(move |name| directory.join(name))
        });
    let limit = |path| fs::read_to_string(path).ok()?.trim().parse().ok();
    files.filter_map(limit).min().map(ByteCount)
}

/// Returns the limits of the process's cgroups on writes to the device with this `st_dev`.
pub(super) fn write_limits(device: u64) -> WriteLimits {
    let (major, minor) = (libc::major(device), libc::minor(device));
    let device = PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));
    lowest_write_limits(Path::new(ROOT), &own_groups(), &device)
}

/// `device` is a directory in sysfs. Limits apply to whole disks.
fn lowest_write_limits(root: &Path, groups: &str, device: &Path) -> WriteLimits {
    let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
    let is_partition = device.join("partition").exists();
    let disk = device.join(if is_partition { ".." } else { "." });
    let number = read(disk.join("dev")).trim().to_owned();
    let lowest = |v1_file: &str, v2_key: &str| {
        let limit = |(version, directory): (Version, PathBuf)| {
            let (file, key) = match version {
                Version::V1 => (v1_file, ""),
                Version::V2 => ("io.max", v2_key),
            };
            let text = read(directory.join(file));
            let mut lines = text.lines().filter_map(|it| it.split_once(' '));
            let (_, values) = lines.find(|it| it.0 == number)?;
            (values.split(' ')).find_map(|it| it.strip_prefix(key)?.parse().ok())
        };
        let mut found = directories(root, groups, "blkio");
        // In v1, a limit does not apply to the groups below.
        found.retain(|it| it.1.is_dir());
        found.dedup_by(|one, other| (one.0, other.0) == (Version::V1, Version::V1));
        found.into_iter().filter_map(limit).min()
    };
    let needs_flush = read(disk.join("queue/write_cache")).trim() == "write back"
        && read(disk.join("queue/fua")).trim() != "1";
    WriteLimits {
        bytes_per_second: lowest("blkio.throttle.write_bps_device", "wbps="),
        operations_per_second: lowest("blkio.throttle.write_iops_device", "wiops="),
        needs_flush,
        disk: number,
    }
}

/// Returns the time for which a CPU quota has throttled the process's cgroup or one above it.
pub(crate) fn throttled_time() -> Duration {
    let groups = directories(Path::new(ROOT), &own_groups(), "cpu");
    let read = |path: &Path| parse_throttled(&fs::read_to_string(path.join("cpu.stat")).ok()?);
    let times = groups.iter().filter_map(|(_, path)| read(path));
    times.sum()
}

fn parse_throttled(stat: &str) -> Option<Duration> {
    stat.lines().find_map(|line| match line.split_once(' ')? {
        ("throttled_usec", count) => count.parse().ok().map(Duration::from_micros),
        ("throttled_time", count) => count.parse().ok().map(Duration::from_nanos),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttling_is_read_in_the_units_of_v1_and_v2() {
        let time = Some(Duration::from_micros(7));
        assert_eq!(parse_throttled("nr_throttled 2\nthrottled_usec 7\n"), time);
        assert_eq!(parse_throttled("throttled_time 7000\n"), time);
        assert_eq!(parse_throttled("usage_usec 7\n"), None);
    }

    #[test]
    fn the_lowest_write_limits_of_a_partitions_disk_apply_in_v1_and_v2() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        for (path, content) in [
            ("sda/dev", "8:0\n"),
            ("sda/queue/write_cache", "write back\n"),
            ("sda/queue/fua", "0\n"),
            ("sda/sda1/dev", "8:1\n"),
            ("sda/sda1/partition", "1\n"),
            (
                "blkio/a/blkio.throttle.write_bps_device",
                "8:16 1\n8:0 5000\n",
            ),
            ("blkio/blkio.throttle.write_iops_device", "8:0 10\n"),
            ("pod/io.max", "8:0 rbps=1 wbps=9000 riops=2 wiops=300\n"),
            (
                "pod/node/io.max",
                "8:0 rbps=max wbps=7000 riops=max wiops=max\n",
            ),
        ] {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let limits = |groups, device| {
            let it = lowest_write_limits(root, groups, &root.join(device));
            (
                it.bytes_per_second,
                it.operations_per_second,
                it.needs_flush,
            )
        };
        assert_eq!(limits("7:blkio:/a\n0::/", "sda"), (Some(5000), None, true));
        assert_eq!(
            limits("0::/pod/node", "sda/sda1"),
            (Some(7000), Some(300), true)
        );
        assert_eq!(limits("0::/pod/node", "tmpfs"), (None, None, false));
    }

    #[test]
    fn the_lowest_memory_limit_applies_in_v1_and_v2() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        for (path, content) in [
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/a/memory.limit_in_bytes", "536870912\n"),
            ("memory/a/b/memory.limit_in_bytes", "1073741824\n"),
            ("pod/memory.max", "268435456\n"),
            ("pod/node/memory.max", "max\n"),
            ("throttled/memory.high", "134217728\n"),
            ("free/memory.max", "max\n"),
        ] {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let limit = |groups| lowest_memory_limit(root, groups);
        assert_eq!(
            limit("4:memory:/a/b\n1:cpu:/\n0::/"),
            Some(ByteCount::mib(512))
        );
        assert_eq!(limit("0::/pod/node"), Some(ByteCount::mib(256)));
        assert_eq!(limit("0::/throttled"), Some(ByteCount::mib(128)));
        assert_eq!(limit("0::/free"), None);
        assert_eq!(
            machine_memory("MemTotal:    2048 kB\n"),
            Some(ByteCount::mib(2))
        );
    }
}
