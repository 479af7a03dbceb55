//! Splits the time of a request into phases, and logs slow requests.
//!
//! Each half of a connection has a stopwatch. A request has the waits of the reading half until it
//! is queued, and from then on those of the writing half. The time behind an earlier response thus
//! counts as what that response waited for.

use std::time::Duration;

use runtime::{Phase, Waits};
use types::Monotonic;
use wire::api::ApiKey;

use crate::session::Session;

/// The start of a request's measurement.
#[derive(Clone, Copy)]
pub(crate) struct Timing {
    began: Monotonic,
    /// What must be subtracted from the waits of the writing half to get those of the request.
    baseline: Waits,
}

impl Timing {
    /// Hands a request that has had `waits` since it `began` over to the writing half.
    pub(crate) fn queued(session: &Session, began: Monotonic, waits: Waits) -> Self {
        let baseline = session.stopwatch().waits().minus(waits);
        Self { began, baseline }
    }

    pub(crate) fn finish(self, session: &Session, ended: Monotonic) -> Waits {
        let waits = session.stopwatch().waits().minus(self.baseline);
        waits.within(ended.since(self.began))
    }
}

/// Returns the phase of the waits that an API's handler does not mark.
pub(crate) fn default_phase(key: ApiKey) -> Phase {
    match key {
        ApiKey::Produce | ApiKey::Fetch => Phase::Shard,
        ApiKey::JoinGroup | ApiKey::SyncGroup => Phase::Delay,
        _ => Phase::Other,
    }
}

/// Returns whether a request has taken `slow_min`, without the phases that are long by design.
pub(crate) fn is_slow(waits: &Waits, slow_min: Duration) -> bool {
    let micros = |phase: Phase| u64::from(waits.as_micros()[phase as usize]);
    let total: u64 = waits.as_micros().iter().map(|&it| u64::from(it)).sum();
    Duration::from_micros(total - micros(Phase::Delay) - micros(Phase::Other)) >= slow_min
}

#[cold]
pub(crate) fn log_slow(session: &Session, key: ApiKey, waits: &Waits) {
    let client_id = session.client_id();
    let micros = |phase| u64::try_from(waits.of(phase).as_micros()).unwrap_or(u64::MAX);
    tracing::info!(
        api = key.api().name,
        client = %session.peer(),
        client_id = client_id.as_str(),
        memory_us = micros(Phase::Memory),
        shard_us = micros(Phase::Shard),
        disk_us = micros(Phase::Disk),
        followers_us = micros(Phase::Followers),
        socket_us = micros(Phase::Socket),
        delay_us = micros(Phase::Delay),
        other_us = micros(Phase::Other),
        "a request was slow"
    );
}

#[cfg(test)]
mod tests {
    use runtime::Stopwatch;

    use super::*;

    #[test]
    fn a_long_poll_is_not_slow() {
        let half = Duration::from_millis(50);
        let stopwatch = Stopwatch::default();
        stopwatch.record(Phase::Delay, half * 10);
        stopwatch.record(Phase::Disk, half);
        assert!(!is_slow(&stopwatch.waits(), half * 2));
        stopwatch.record(Phase::Socket, half);
        assert!(is_slow(&stopwatch.waits(), half * 2));
    }
}
