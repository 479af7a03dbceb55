//! The process's resource limits.

use super::sys;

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
