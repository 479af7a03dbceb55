//! Finds out whether this process can use io_uring, by trying it. glommio would panic if it cannot.

use std::io;
use std::os::fd::AsRawFd;

use io_uring::{IoUring, Probe};
use types::ByteCount;

use super::sys;

/// The locked memory that glommio requires for its rings.
const LOCKED_MEMORY_MIN: ByteCount = ByteCount::kib(512);

const ALLOW_CALLS: &str = "allow io_uring_setup, io_uring_enter and io_uring_register in the \
    seccomp profile, as the supplied seccomp.json does, and set sysctl kernel.io_uring_disabled=0";
const UPGRADE_KERNEL: &str = "run Linux 5.15 or later, or RHEL 9";
const RAISE_LOCKED_MEMORY: &str = "raise the hard limit on locked memory: ulimit -Hl 8192 as root \
    (systemd: LimitMEMLOCK=8M, Docker: --ulimit memlock=8388608)";

/// The reason why io_uring cannot be used, and the remedy.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) what: String,
    pub(super) fix: String,
}

/// Tries the three system calls of io_uring, and checks the limit on locked memory.
pub(super) fn probe() -> Result<(), Refusal> {
    let ring = IoUring::new(2).map_err(|error| Refusal::of("io_uring_setup", &error))?;
    let entered = ring.submit();
    entered.map_err(|error| Refusal::of("io_uring_enter", &error))?;
    let probed = ring.submitter().register_probe(&mut Probe::new());
    probed.map_err(|error| Refusal::of("io_uring_register", &error))?;
    // This is the newest feature that is needed, so a kernel with it has all of glommio's
    // operations too.
    let registered = sys::ring_workers_max(ring.as_raw_fd(), [0, 0]);
    registered.map_err(|error| Refusal::of("io_uring_register", &error))?;
    match sys::limit(libc::RLIMIT_MEMLOCK).map(ByteCount) {
        Ok(limit) if limit < LOCKED_MEMORY_MIN => Err(Refusal {
            what: format!(
                "the limit on locked memory is {limit}, but io_uring needs {LOCKED_MEMORY_MIN}"
            ),
            fix: RAISE_LOCKED_MEMORY.to_owned(),
        }),
        Ok(_) | Err(_) => Ok(()),
    }
}

impl Refusal {
    /// Explains the failure of a step.
    pub(super) fn of(step: &str, error: &io::Error) -> Self {
        let fix = match error.raw_os_error() {
            Some(libc::EPERM | libc::EACCES) => ALLOW_CALLS.to_owned(),
            // Podman's profile, gVisor and a kernel without io_uring all return this.
            Some(libc::ENOSYS) => format!("{UPGRADE_KERNEL}, {ALLOW_CALLS}"),
            Some(libc::EINVAL) => UPGRADE_KERNEL.to_owned(),
            Some(libc::ENOMEM) => RAISE_LOCKED_MEMORY.to_owned(),
            Some(libc::EMFILE | libc::ENFILE) => "raise the hard limit on open files: ulimit -Hn \
                65536 as root (systemd: LimitNOFILE=65536)"
                .to_owned(),
            _ => "run on a host or in a container that permits it".to_owned(),
        };
        let what = format!("{step} failed: {error}");
        Self { what, fix }
    }

    /// Returns the line that tells an operator about the fallback.
    pub(super) fn fallback_notice(&self) -> String {
        let Self { what, fix } = self;
        format!(
            "using epoll and disk threads, which are as safe as io_uring but need more CPU, because \
             {what}; to use io_uring, {fix}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_has_its_remedy_in_one_line() {
        for (number, remedy) in [
            (libc::ENOSYS, "seccomp profile"),
            (libc::EPERM, "kernel.io_uring_disabled"),
            (libc::EINVAL, "Linux 5.15"),
            (libc::ENOMEM, "locked memory"),
            (libc::EMFILE, "open files"),
            (libc::EIO, "permits it"),
        ] {
            let error = io::Error::from_raw_os_error(number);
            let notice = Refusal::of("io_uring_setup", &error).fallback_notice();
            assert!(notice.contains(&error.to_string()), "{notice}");
            assert!(notice.contains(remedy), "{notice}");
            assert!(!notice.contains('\n'), "{notice}");
        }
    }
}
