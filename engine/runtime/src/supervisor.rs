//! Runs a periodic check outside the shards, so that it still runs when one of them hangs.

use std::io;
use std::time::Duration;

use crate::ports::Ports;

backend_enum!(
    #[expect(dead_code, reason = "held until it is dropped")]
    SupervisorBackend of Supervisor
);

/// A running supervisor, which stops when it is dropped.
#[must_use = "dropping a supervisor stops it"]
pub struct Supervisor(#[expect(dead_code, reason = "held until it is dropped")] SupervisorBackend);

impl std::fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Supervisor")
    }
}

/// Calls `check` on a separate thread, with a pause of `interval` before each call. A pause of the
/// whole process is therefore one interval. `check` must not use the rest of this crate.
///
/// Fails if the thread cannot be started.
pub fn supervise(
    interval: Duration,
    check: impl FnMut(&dyn Ports) + Send + 'static,
) -> io::Result<Supervisor> {
    Ok(Supervisor(
        dispatch!(SupervisorBackend => Supervisor::start(interval, check)?),
    ))
}
