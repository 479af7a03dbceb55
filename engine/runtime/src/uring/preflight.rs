//! Raises resource limits and probes the system requirements. Each failure comes with a one-line
//! fix.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use types::ByteCount;
use types::size::BLOCK_SIZE;

use super::direct::open_direct;
use super::{ring_probe, sys};
use crate::contract::{Check, IoBackend, Outcome, PROBE_FILE_PREFIX, is_disk_full};

/// Runs every check that does not need a data directory.
pub(crate) fn preflight(wanted: Option<IoBackend>) -> Vec<Check> {
    raise_limits();
    let mut checks = vec![Check::new("kernel version", kernel())];
    let (ring, backend) = ring(wanted);
    checks.push(Check::new("io_uring", ring));
    checks.push(Check::new("locked memory", locked_memory()));
    checks.extend(backend.map(|it| Check::new("I/O backend", Outcome::ok(it.name()))));
    checks.push(Check::new("processors", processors()));
    checks
}

/// Only reports the version, because distributions backport features and sandboxes invent one.
fn kernel() -> Outcome {
    Outcome::ok(sys::kernel_release().unwrap_or_else(|error| format!("unknown: {error}")))
}

/// Checks io_uring, and returns the backend that a node would use, if it could start.
fn ring(wanted: Option<IoBackend>) -> (Outcome, Option<IoBackend>) {
    if wanted == Some(IoBackend::Threads) {
        // A seccomp filter may kill the process for trying.
        return (Outcome::ok("not used"), wanted);
    }
    match ring_probe::probe() {
        Ok(()) => (Outcome::ok("permitted"), Some(IoBackend::Uring)),
        Err(refusal) if wanted.is_some() => (Outcome::failed(refusal.what, refusal.fix), None),
        Err(refusal) => {
            let notice = Outcome::warning(refusal.fallback_notice());
            (notice, Some(IoBackend::Threads))
        }
    }
}

/// Only reports the limit, which the check of io_uring covers.
fn locked_memory() -> Outcome {
    Outcome::ok(match sys::limit(libc::RLIMIT_MEMLOCK) {
        Ok(u64::MAX) => "unlimited".to_owned(),
        Ok(limit) => ByteCount(limit).to_string(),
        Err(error) => format!("unknown: {error}"),
    })
}

fn processors() -> Outcome {
    match super::allowed_cpus() {
        Ok(cpus) => Outcome::ok(format!("{} allowed", cpus.len())),
        Err(error) => Outcome::failed(
            format!("no core is available: {error}"),
            "allow the process to use a core: taskset, cpuset or the container's --cpus",
        ),
    }
}

/// Writes a block with direct I/O, syncs it and reads it back.
pub(crate) fn direct_io(data_dir: &Path) -> Outcome {
    let path = data_dir.join(format!("{PROBE_FILE_PREFIX}{}", std::process::id()));
    match try_direct_io(&path) {
        Ok(true) => Outcome::ok(format!("and fdatasync work in {}", data_dir.display())),
        Ok(false) => Outcome::warning(format!(
            "the file system of {} has no direct I/O, so writes go through the page cache before \
             they are synced; ext4 and XFS are faster",
            data_dir.display()
        )),
        Err((step, error)) if is_disk_full(&error) => Outcome::Full {
            what: format!("{step} in {} failed: {error}", data_dir.display()),
            fix: "free some space on that disk".to_owned(),
        },
        Err((step, error)) => {
            let fix = match error.raw_os_error() {
                Some(libc::EINVAL | libc::EOPNOTSUPP) => {
                    "put the data directory on ext4 or xfs: this file system does not support that"
                }
                Some(libc::EACCES | libc::EPERM | libc::EROFS) => {
                    "give this user write permission, or choose another data directory"
                }
                Some(libc::ENOENT | libc::ENOTDIR) => "create the data directory",
                _ => "check dmesg for errors of that disk, or choose another data directory",
            };
            let dir = data_dir.display();
            Outcome::failed(format!("{step} in {dir} failed: {error}"), fix)
        }
    }
}

/// A block aligned for direct I/O.
#[repr(align(4096))]
struct Block([u8; BLOCK_LEN]);

const BLOCK_LEN: usize = 4096;
const _: () = assert!(BLOCK_LEN as u64 == BLOCK_SIZE);

/// Returns whether the file system has direct I/O.
fn try_direct_io(path: &Path) -> Result<bool, (&'static str, io::Error)> {
    let mut block = Box::new(Block([0xa5; BLOCK_LEN]));
    let mut options = fs::OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    let (file, is_direct) = open_direct(&mut options, 0, path)
        .map_err(|error| ("opening a file for direct I/O", error))?;
    // Unlink the file right away, so that a kill from here on leaves nothing behind.
    fs::remove_file(path).map_err(|error| ("removing a file", error))?;
    file.write_all_at(&block.0, 0)
        .map_err(|error| ("a direct write", error))?;
    file.sync_data().map_err(|error| ("fdatasync", error))?;
    block.0.fill(0);
    file.read_exact_at(&mut block.0, 0)
        .map_err(|error| ("a direct read", error))?;
    if block.0.iter().any(|&byte| byte != 0xa5) {
        let error = io::Error::other("the data read differs from the data written");
        return Err(("a direct read", error));
    }
    Ok(is_direct)
}

/// Raises the soft limits to the hard limits, and returns the limit on open files.
///
/// The soft limit on open files is 1,024 almost everywhere, for the sake of programs that use
/// select(2). Programs that need more are expected to raise it. See the release notes of
/// systemd 240.
pub(crate) fn raise_limits() -> u64 {
    raise(libc::RLIMIT_MEMLOCK);
    raise(libc::RLIMIT_NOFILE)
}

fn raise(resource: libc::__rlimit_resource_t) -> u64 {
    match sys::raise_limit(resource) {
        Ok(limit) => limit,
        Err(error) => {
            tracing::debug!(%error, resource, "a resource limit could not be raised");
            sys::limit(resource).unwrap_or(u64::MAX)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_data_directory_fails_with_a_fix() {
        let Outcome::Failed { what, fix } = direct_io(Path::new("/nonexistent/data")) else {
            panic!("there is no such directory");
        };
        assert!(what.contains("/nonexistent/data"));
        assert_eq!(fix, "create the data directory");
    }

    #[test]
    fn this_machine_passes_and_nothing_is_left_behind() {
        let dir = tempfile::tempdir().unwrap();
        let checks = preflight(crate::testing::launch_options().io_backend);
        assert!(checks.iter().all(Check::is_ok), "{checks:#?}");
        assert!(matches!(direct_io(dir.path()), Outcome::Ok { .. }));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    }
}
