//! Finds the process's cgroups (v1 and v2), their memory limit and their CPU throttling.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use types::ByteCount;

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
