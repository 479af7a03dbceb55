//! Raises resource limits and probes the system requirements. Each failure comes with a one-line
//! fix.

use types::ByteCount;

use super::{ring_probe, sys};
use crate::contract::{Check, IoBackend, Outcome};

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
    fn this_machine_passes() {
        let checks = preflight(crate::testing::launch_options().io_backend);
        assert!(checks.iter().all(Check::is_ok), "{checks:#?}");
    }
}
