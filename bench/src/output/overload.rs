//! The ways in which a broker can fail to keep up with a run, judged from the run's JSON.

use serde_json::Value;

use super::figures::items;

/// The broker is keeping up if it acknowledges at least this fraction of the requested rate.
pub(crate) const THROUGHPUT_FRACTION_MIN: f64 = 0.95;

/// The last acknowledgement of a short run may be this much slower than the first ones.
const JITTER_S: f64 = 0.1;

/// A broker that is only overloaded still acknowledges something in this time.
const STALL_S: f64 = 10.0;

/// Returns whether a run has left records unacknowledged, unstored or unread.
pub(crate) fn is_behind(run: &Value) -> bool {
    let counts = [
        &run["unanswered_records"],
        &run["unread_records"],
        &run["verification"]["dropped"],
    ];
    counts.iter().any(|it| it.as_u64() > Some(0))
}

/// Returns whether a run is behind, or built a queue that the broker worked off only afterwards.
pub(crate) fn is_overloaded(run: &Value) -> bool {
    let number = |pointer| {
        run.pointer(pointer)
            .and_then(Value::as_f64)
            .unwrap_or_default()
    };
    // A high but steady latency also delays the end of a run.
    let first_us = items(&run["series"])
        .iter()
        .find_map(|it| it["latency"]["max_us"].as_f64());
    let wait_s =
        first_us.unwrap_or_default() / 1e6 + number("/workload/linger_ms") / 1e3 + JITTER_S;
    let is_late =
        (number("/seconds") - wait_s) * THROUGHPUT_FRACTION_MIN > number("/workload/duration");
    let is_slow =
        number("/records_per_second") < THROUGHPUT_FRACTION_MIN * number("/workload/rate");
    is_behind(run) || (first_us.is_some() && is_late && is_slow)
}

/// Describes an outage from which a run did not recover.
pub(crate) fn stall(run: &Value) -> Option<String> {
    let records = run["unanswered_records"].as_u64()?;
    let seconds = run["outage"]["longest_ms"].as_f64()? / 1e3;
    (records > 0 && seconds >= STALL_S)
        .then(|| format!("stalled for {seconds:.0} s and left {records} records unacknowledged"))
}
