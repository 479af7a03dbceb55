//! Raises resource limits and probes the system requirements. Each failure comes with a one-line
//! fix.

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use types::ByteCount;
use types::size::BLOCK_SIZE;

use super::sys::{self, RingProbe};
use crate::contract::{Check, Outcome, PROBE_FILE_PREFIX, is_disk_full};

/// The oldest supported kernel, which introduced `IORING_REGISTER_IOWQ_MAX_WORKERS`.
const KERNEL_MIN: (u32, u32) = (5, 15);

/// The locked memory that glommio requires for its rings.
const LOCKED_MEMORY_MIN: ByteCount = ByteCount::kib(512);

/// Runs every check that does not need a data directory.
pub(crate) fn preflight() -> Vec<Check> {
    raise_limits();
    vec![
        Check::new("kernel version", kernel()),
        Check::new("io_uring", ring(sys::probe_ring())),
        Check::new("locked memory", locked_memory()),
        Check::new("processors", processors()),
    ]
}

/// Checks the conditions that would make glommio panic.
///
/// Fails with `Unsupported` and a message that describes the problem and its fix.
pub(super) fn executor_can_start() -> io::Result<()> {
    for outcome in [ring(sys::probe_ring()), locked_memory()] {
        if let Outcome::Failed { what, fix } = outcome {
            let message = format!("{what}; {fix}");
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
    }
    Ok(())
}

fn kernel() -> Outcome {
    let (major_min, minor_min) = KERNEL_MIN;
    match sys::kernel_release() {
        Ok(release) => match version(&release) {
            Some(version) if version >= KERNEL_MIN => Outcome::ok(release),
            Some(_) => Outcome::failed(
                format!("Linux {release} is too old"),
                format!("run Linux {major_min}.{minor_min} or later"),
            ),
            None => Outcome::ok(format!("{release} (unrecognized version)")),
        },
        Err(error) => Outcome::failed(
            format!("cannot determine the kernel version: {error}"),
            format!("run Linux {major_min}.{minor_min} or later"),
        ),
    }
}

/// Parses the major and minor version from a release such as `6.18.44-generic`.
fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

fn ring(probe: RingProbe) -> Outcome {
    match probe {
        RingProbe::Works => Outcome::ok("permitted"),
        RingProbe::SetupDenied(libc::ENOSYS) => Outcome::failed(
            "there is no io_uring here",
            "in a container: use a seccomp profile that allows io_uring_*; on the host: run Linux 5.15 or later, \
             built with CONFIG_IO_URING",
        ),
        RingProbe::SetupDenied(libc::EPERM | libc::EACCES) => Outcome::failed(
            "io_uring_setup is not permitted",
            "in a container: docker run --security-opt seccomp=unconfined (or a profile that allows \
             io_uring_*); on the host: sysctl kernel.io_uring_disabled=0",
        ),
        RingProbe::SetupDenied(libc::ENOMEM) => Outcome::failed(
            "the limit on locked memory is too low for io_uring",
            "raise the hard limit: ulimit -Hl 8192 as root (systemd: LimitMEMLOCK=8M)",
        ),
        RingProbe::SetupDenied(libc::EMFILE | libc::ENFILE) => Outcome::failed(
            "the limit on open files is too low for io_uring",
            "raise the hard limit: ulimit -Hn 65536 as root (systemd: LimitNOFILE=65536)",
        ),
        RingProbe::SetupDenied(error) => Outcome::failed(
            format!(
                "io_uring_setup failed: {}",
                io::Error::from_raw_os_error(error)
            ),
            "run on a host or in a container that permits io_uring",
        ),
        RingProbe::RegisterDenied(error) => Outcome::failed(
            format!(
                "io_uring_register failed: {}",
                io::Error::from_raw_os_error(error)
            ),
            "allow io_uring_register in the seccomp profile, as well as io_uring_setup",
        ),
    }
}

fn locked_memory() -> Outcome {
    match sys::limit(libc::RLIMIT_MEMLOCK) {
        Ok(u64::MAX) => Outcome::ok("unlimited"),
        Ok(limit) if limit >= LOCKED_MEMORY_MIN.0 => Outcome::ok(ByteCount(limit).to_string()),
        Ok(limit) => Outcome::failed(
            format!(
                "the limit on locked memory is {}, but {LOCKED_MEMORY_MIN} is needed",
                ByteCount(limit)
            ),
            "raise the hard limit: ulimit -Hl 8192 as root (systemd: LimitMEMLOCK=8M, docker: --ulimit \
             memlock=8388608)",
        ),
        Err(error) => Outcome::ok(format!("unknown: {error}")),
    }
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
        Ok(()) => Outcome::ok(format!("and fdatasync work in {}", data_dir.display())),
        Err((step, error)) if is_disk_full(&error) => Outcome::Full {
            what: format!("{step} in {} failed: {error}", data_dir.display()),
            fix: "free some space on that disk".to_owned(),
        },
        Err((step, error)) => {
            let fix = match error.raw_os_error() {
                Some(libc::EINVAL | libc::EOPNOTSUPP) => {
                    "put the data directory on ext4 or xfs: this file system has no direct I/O"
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

fn try_direct_io(path: &Path) -> Result<(), (&'static str, io::Error)> {
    let mut block = Box::new(Block([0xa5; BLOCK_LEN]));
    let file = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .custom_flags(libc::O_DIRECT)
        .open(path)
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
    Ok(())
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
    fn kernel_versions_are_parsed_from_release_strings() {
        assert_eq!(version("6.18.44-fc-v669"), Some((6, 18)));
        assert_eq!(version("5.15"), Some((5, 15)));
        assert_eq!(version("5.4.0-1103-aws"), Some((5, 4)));
        assert_eq!(version("linux"), None);
    }

    #[test]
    fn every_io_uring_failure_suggests_a_fix() {
        for error in [
            libc::ENOSYS,
            libc::EPERM,
            libc::ENOMEM,
            libc::EMFILE,
            libc::EIO,
        ] {
            for probe in [
                RingProbe::SetupDenied(error),
                RingProbe::RegisterDenied(error),
            ] {
                let Outcome::Failed { what, fix } = ring(probe) else {
                    panic!("{probe:?} is a failure");
                };
                assert!(!what.contains('\n') && !fix.contains('\n'));
                assert!(!fix.is_empty());
            }
        }
        let Outcome::Failed { fix, .. } = ring(RingProbe::SetupDenied(libc::EPERM)) else {
            panic!("EPERM is a failure");
        };
        assert!(fix.contains("seccomp"));
    }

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
        let checks = preflight();
        assert!(checks.iter().all(Check::is_ok), "{checks:#?}");
        assert!(matches!(direct_io(dir.path()), Outcome::Ok { .. }));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    }
}
