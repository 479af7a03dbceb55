//! Keeps `serve` from creating a data directory where it would not last: on the mount point of a missing disk,
//! in memory, or in a directory that systemd deletes.
//!
//! A directory that already has data only gets a warning, because a refusal would not save its records.

use std::path::{Path, PathBuf};

use broker::node::inspect_directories;
use config::NodeConfig;
use runtime::{Check, Outcome};

use crate::failure::Failure;
use crate::mount_options::{Mount, innermost, read_mounts, unescape};
use crate::shard::on_shard;

const KEY: &str = "data.mount.required";

/// The folder of the administrator's own units, which can declare mounts too.
const UNITS: &str = "/etc/systemd/system";

#[derive(Debug, PartialEq, Eq)]
enum Hazard {
    /// The file system that belongs at this path is missing.
    Unmounted(PathBuf),
    PrivateTmp,
    InMemory,
}

/// Returns a check for each data directory in such a place. It fails if a start would initialize the directory.
pub(crate) fn checks(config: &NodeConfig) -> Result<Vec<Check>, Failure> {
    if config.given(KEY).is_some() && !config.data_mount_required {
        return Ok(Vec::new());
    }
    let declared = declared_mounts();
    let mut found = Vec::new();
    for path in &config.data_dirs {
        let resolved = resolve(path);
        // Resolving any other mount point could wait for an unrelated file server.
        let above = (declared.iter()).filter(|it| path.starts_with(it) || resolved.starts_with(it));
        let above: Vec<PathBuf> = above.map(|it| resolve(it)).collect();
        let Some(hazard) = find_hazard(&resolved, &read_mounts(), &above) else {
            continue;
        };
        let may_refuse = hazard != Hazard::InMemory || !accepts_memory(config, &resolved);
        let (what, fix) = hazard.explain(path);
        let outcome = if may_refuse && is_new(config, path)? {
            Outcome::failed(what, format!("{fix}, or set {KEY} = false"))
        } else {
            Outcome::warning(what)
        };
        found.push(Check::new("data directory", outcome));
    }
    Ok(found)
}

/// Returns whether the operator has chosen to risk the records, or has named memory as the place for a node that
/// the other voters can fill again.
fn accepts_memory(config: &NodeConfig, path: &Path) -> bool {
    let has_peers = config.quorum_voters.len() > 1;
    config.given("durability") == Some("os") || (has_peers && path.starts_with("/dev/shm"))
}

fn is_new(config: &NodeConfig, path: &Path) -> Result<bool, Failure> {
    let own = config.clone();
    let inspect = async move || inspect_directories(&own).await.new;
    let new = on_shard(config.io_backend, inspect)?;
    Ok(new.iter().any(|it| it == path))
}

fn find_hazard(path: &Path, mounts: &[Mount], declared: &[PathBuf]) -> Option<Hazard> {
    let mount = innermost(mounts, path)?;
    let is_missing = |point: &&PathBuf| path.starts_with(point) && !mount.point.starts_with(point);
    if let Some(point) = declared.iter().find(is_missing) {
        Some(Hazard::Unmounted(point.clone()))
    } else if mount.root.contains("/systemd-private-") {
        Some(Hazard::PrivateTmp)
    } else {
        let is_in_memory = ["tmpfs", "ramfs", "devtmpfs"].contains(&mount.kind.as_str());
        is_in_memory.then_some(Hazard::InMemory)
    }
}

impl Hazard {
    /// Returns the cause and the remedy.
    fn explain(&self, path: &Path) -> (String, &'static str) {
        let (cause, fix) = match self {
            Self::Unmounted(point) => (
                format!(
                    "belongs on the file system that /etc/fstab or a mount unit declares for {}, which is not mounted",
                    point.display()
                ),
                "mount it",
            ),
            Self::PrivateTmp => (
                "is in the service's private /tmp or /var/tmp, which systemd deletes at each stop"
                    .to_owned(),
                "set data.dir to a directory such as /var/lib/riverrun",
            ),
            Self::InMemory => (
                "is in memory (tmpfs), so a reboot deletes its records".to_owned(),
                "set data.dir to a directory on a disk, use `riverrun dev` for a test",
            ),
        };
        (format!("data directory {} {cause}", path.display()), fix)
    }
}

/// Returns an absolute path without symbolic links, as far as the path exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = path.ancestors().find_map(|existing| {
        let rest = path.strip_prefix(existing).ok()?;
        let mut resolved = existing.canonicalize().ok()?;
        resolved.extend(rest);
        Some(resolved)
    });
    resolved.unwrap_or(path)
}

fn declared_mounts() -> Vec<PathBuf> {
    let read = |path: &Path| {
        String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
    };
    let mut points = fstab_points(&read(Path::new("/etc/fstab")));
    for unit in std::fs::read_dir(UNITS).into_iter().flatten().flatten() {
        if unit.path().extension().is_some_and(|it| it == "mount") {
            points.extend(unit_point(&read(&unit.path())));
        }
    }
    points
}

/// Returns the mount points in fstab(5). Swap space has none.
fn fstab_points(table: &str) -> Vec<PathBuf> {
    let entries = table.lines().filter(|it| !it.trim_start().starts_with('#'));
    let points = entries.filter_map(|it| it.split_whitespace().nth(1).map(unescape));
    points.filter(|it| it.is_absolute()).collect()
}

/// Returns the mount point of a unit (systemd.mount(5)).
fn unit_point(unit: &str) -> Option<PathBuf> {
    let mut settings = unit.lines().filter_map(|it| it.split_once('='));
    let (_, point) = settings.rfind(|(key, _)| key.trim() == "Where")?;
    Some(PathBuf::from(point.trim())).filter(|it| it.is_absolute())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mount_options::parse_mounts;

    #[test]
    fn the_innermost_mount_and_the_declared_ones_decide() {
        let mounts = parse_mounts(
            "1 0 8:1 / / rw - ext4 /dev/a rw\n\
             2 1 8:2 / /data rw - xfs /dev/b rw\n\
             3 1 0:3 / /run rw - tmpfs tmpfs rw\n\
             4 3 8:4 / /run/disk rw - ext4 /dev/c rw\n\
             5 1 8:1 /tmp/systemd-private-1-riverrun.service-x/tmp /tmp rw - ext4 /dev/a rw\n\
             6 1 8:5 / /old/new rw - ext4 /dev/d rw\n",
        );
        let mut declared = fstab_points(
            "/dev/a / ext4 defaults 0 1\n/dev/b\t/data/ xfs defaults\n#/dev/e /home ext4\n\n\
             /dev/f /data/my\\040disk ext4 nofail\n/dev/g none swap sw\n/dev/h /old ext4 noauto\n",
        );
        declared.extend(unit_point("[Mount]\nWhat=/dev/i\nWhere = /srv\n"));
        let unmounted = |point: &str| Some(Hazard::Unmounted(point.into()));
        for (path, hazard) in [
            ("/data/my disk/a", unmounted("/data/my disk")),
            ("/srv", unmounted("/srv")),
            ("/old/a", unmounted("/old")),
            ("/run/a", Some(Hazard::InMemory)),
            ("/tmp/kafka-logs", Some(Hazard::PrivateTmp)),
            ("/data/a", None),
            ("/srv2", None),
            ("/home/a", None),
            ("/old/new/a", None),
            ("/run/disk/a", None),
        ] {
            assert_eq!(
                find_hazard(Path::new(path), &mounts, &declared),
                hazard,
                "{path}"
            );
        }
    }
}
