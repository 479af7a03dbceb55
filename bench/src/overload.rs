//! Tells a queue that is left at the end of a run from a latency that is high but steady.
//! `load::queues` finds those that are gone by then.

use record::BATCH_HEADER_SIZE;

use crate::measured::{Latency, Measured, Tick};
use crate::units::{as_f64, count};

/// A broker keeps up if it acknowledges and delivers at least this fraction of the rate.
pub(crate) const THROUGHPUT_FRACTION_MIN: f64 = 0.95;

/// The last record of a short run may be this much slower than the first ones.
pub(crate) const JITTER_S: f64 = 0.1;

/// The time that it took to work off each queue after the run. Absent if the queue did not grow.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Overload {
    pub(crate) producers_behind_s: Option<f64>,
    pub(crate) consumers_behind_s: Option<f64>,
}

impl Overload {
    pub(crate) fn of(run: &Measured, schedule_s: Option<f64>, catch_up_s: Option<f64>) -> Self {
        let load = run.workload.clone().unwrap_or_default();
        let first_s = |latency: fn(&Tick) -> Option<Latency>| {
            let mut rows = run.series.iter().flatten();
            rows.find_map(|it| Some(latency(it)?.p50_us? / 1e6))
        };
        let first_acked_s = first_s(|it| it.latency);
        let duration = schedule_s.or(load.duration).unwrap_or_default();
        let grown = |latency: Option<Latency>, length_s: f64, growth_s: f64| {
            // A queue delays many records, whereas a pause at the very end delays only a few.
            let mean_us = [latency, run.end_to_end]
                .into_iter()
                .find_map(|it| it?.mean_us);
            let is_pause = mean_us.is_some_and(|it| it / 1e6 < JITTER_S / 2.0);
            !is_pause && (length_s + growth_s - JITTER_S) * THROUGHPUT_FRACTION_MIN > length_s
        };
        // A closed loop offers no rate that a broker could miss.
        let mut offered = run.rate().map_or(0.0, as_f64);
        if schedule_s.is_some() {
            let counts = [run.records, run.unanswered_records].into_iter().flatten();
            offered = counts.map(as_f64).sum::<f64>() / duration;
        } else if load.ramp_from > 0 {
            offered = offered.midpoint(as_f64(load.ramp_from));
        }
        let is_slow =
            run.records_per_second.unwrap_or_default() < THROUGHPUT_FRACTION_MIN * offered;
        let linger_s = as_f64(load.linger_ms) / 1e3;
        let fetch_wait_s = if load.consumer.fetch_min > count(BATCH_HEADER_SIZE) {
            as_f64(load.consumer.wait_ms) / 1e3
        } else {
            0.0
        };
        let seconds = run.seconds.map_or(duration, |it| it.max(duration));
        let has_queue = |behind_s: &f64| {
            // With acks=0, there is no latency that could excuse a late end.
            let unacknowledged = run.latency.is_none().then_some(0.0);
            let usual_s = first_acked_s.or(unacknowledged).map(|it| it + linger_s);
            is_slow && usual_s.is_some_and(|it| grown(run.latency, duration, behind_s - it))
        };
        let has_backlog = |behind_s: &f64| {
            // The consumers' delay starts at the acknowledgement, whereas their latency includes it.
            let acked_s = first_acked_s.unwrap_or_default();
            let usual_s =
                first_s(|it| it.end_to_end).map(|it| (it - acked_s).max(0.0) + fetch_wait_s);
            // A workload with a backlog pauses its consumers on purpose.
            run.backlog.is_none()
                && usual_s.is_some_and(|it| grown(run.end_to_end, seconds, behind_s - it))
        };
        Self {
            producers_behind_s: Some(seconds - duration).filter(has_queue),
            consumers_behind_s: catch_up_s.filter(has_backlog),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn consumers_are_not_blamed_for_the_queue_of_the_producers() {
        let found = Overload::of(
            &Measured::of(&json!({
                "workload": {"duration": 2, "rate": 200},
                "seconds": 12,
                "series": [{"latency": {"p50_us": 9e5}, "end_to_end": {"p50_us": 2e5}}],
            })),
            None,
            Some(0.3),
        );
        assert_eq!(
            [found.producers_behind_s, found.consumers_behind_s],
            [Some(10.0), None]
        );
    }

    #[test]
    fn only_a_delay_that_grew_is_a_backlog() {
        for (first_us, mean_us, fetch_min, wanted) in [
            (1e5, 3e5, 1, Some(0.6)),
            (1e5, 3e5, 2, Some(0.6)),
            (6e5, 6e5, 1, None),
            (1e5, 3e5, 1000, None),
            (1e3, 2e4, 1, None),
        ] {
            let run = json!({
                "workload": {"duration": 3, "consumer": {"fetch_min": fetch_min, "wait_ms": 500}},
                "end_to_end": {"mean_us": mean_us},
                "series": [{"end_to_end": {"p50_us": first_us}}],
            });
            assert_eq!(
                Overload::of(&Measured::of(&run), None, Some(0.6)).consumers_behind_s,
                wanted,
                "{run}"
            );
        }
    }

    #[test]
    fn a_late_end_counts_from_the_exact_schedule_and_needs_no_latency() {
        let run = json!({
            "workload": {"duration": 2, "rate": 100},
            "records": 125, "records_per_second": 62.5, "seconds": 2,
        });
        let found = Overload::of(&Measured::of(&run), Some(1.25), None);
        assert_eq!(found.producers_behind_s, Some(0.75));
    }
}
