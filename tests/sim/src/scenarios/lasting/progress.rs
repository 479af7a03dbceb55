//! Checks that a client makes progress during a fault.

use std::ops::Range;
use std::time::Duration;

use types::Monotonic;

/// What a client may notice of a fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The longest pause between two successes.
    pub(super) pause_max: Duration,
    /// The time into the fault from which pauses must be as short as without it.
    pub(super) calm_after: Duration,
}

/// The longest pause of a client that is not affected.
pub(super) const CALM_PAUSE_MAX: Duration = Duration::from_millis(600);

/// Describes the first pause between `successes` that exceeds the bounds. Only the part of a pause
/// within `fault` counts, so a client that recovers only after the fault fails.
pub(super) fn check(
    successes: &[Monotonic],
    fault: &Range<Monotonic>,
    bounds: Bounds,
) -> Option<String> {
    let calm = fault.start.after(bounds.calm_after).min(fault.end);
    let limits = [(fault.start, bounds.pause_max), (calm, CALM_PAUSE_MAX)];
    limits.into_iter().find_map(|(from, limit)| {
        let within = successes.iter().filter(|&&at| from < at && at < fault.end);
        let ends = within.copied().chain([fault.end]);
        let starts = std::iter::once(from).chain(ends.clone());
        let (start, end) = starts
            .zip(ends)
            .find(|(start, end)| end.since(*start) > limit)?;
        let (pause, into) = (end.since(start), start.since(fault.start));
        Some(format!(
            "paused for {pause:?}, from {into:?} into the fault"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a client that succeeds every 100 ms except within `pause`, in a fault of 12 s.
    fn is_accepted(pause: Range<u64>) -> bool {
        let at = |ms| Monotonic::from_start(Duration::from_millis(ms));
        let times = (0..20_000).step_by(100).filter(|it| !pause.contains(it));
        let bounds = Bounds {
            pause_max: Duration::from_secs(5),
            calm_after: Duration::from_secs(6),
        };
        let successes: Vec<Monotonic> = times.map(at).collect();
        check(&successes, &(at(1_000)..at(13_000)), bounds).is_none()
    }

    #[test]
    fn a_client_may_pause_only_briefly_and_early() {
        assert!(is_accepted(0..0) && is_accepted(1_000..6_000));
        assert!(!is_accepted(1_000..6_100));
        assert!(!is_accepted(1_000..20_000), "it never recovers");
        assert!(!is_accepted(9_000..10_000), "it pauses again");
        assert!(is_accepted(13_000..20_000), "the fault has ended");
    }
}
