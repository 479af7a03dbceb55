//! One sample of a node's metrics, and the rates between two samples.

use std::collections::BTreeMap;

use broker::metrics::samples;
use types::Monotonic;

/// Cumulative buckets as (upper bound in seconds, count), keyed by the bits of the bound.
pub(crate) type Histogram = BTreeMap<u64, (f64, f64)>;

/// The metrics of one node that `top` shows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    pub(crate) at: Monotonic,
    /// In seconds since 1970.
    pub(crate) started_at: Option<f64>,
    pub(crate) cpu_seconds: f64,
    pub(crate) memory_bytes: f64,
    pub(crate) requests: f64,
    pub(crate) produce: Histogram,
    pub(crate) syncs: Histogram,
    pub(crate) stalls: f64,
    pub(crate) connections: f64,
    /// The minimum over all data directories.
    pub(crate) disk_free_bytes: Option<f64>,
    pub(crate) full_disks: f64,
    pub(crate) partitions_led: f64,
    pub(crate) under_replicated: f64,
    pub(crate) faulty: f64,
    pub(crate) without_leader: f64,
    /// `None` if the node's release does not report it.
    pub(crate) io_backend: Option<String>,
    /// The bytes received and sent for each topic.
    pub(crate) topics: BTreeMap<String, (f64, f64)>,
}

impl Counters {
    /// Parses a metrics page that was fetched at time `at`.
    pub(crate) fn read(page: &str, at: Monotonic) -> Self {
        let mut counters = Self {
            at,
            ..Self::default()
        };
        for sample in samples(page) {
            let value = sample.value;
            let topic = || sample.label("topic").unwrap_or_default().to_owned();
            match sample.name {
                "process_cpu_seconds_total" => counters.cpu_seconds = value,
                "process_start_time_seconds" => counters.started_at = Some(value),
                "process_resident_memory_bytes" => counters.memory_bytes = value,
                "riverrun_requests_total" => counters.requests += value,
                "riverrun_shard_stalls_total" => counters.stalls += value,
                "riverrun_connections" => counters.connections += value,
                "riverrun_disk_full" => counters.full_disks += value,
                "riverrun_partitions_led" => counters.partitions_led += value,
                "riverrun_partitions_under_replicated" => counters.under_replicated += value,
                "riverrun_partitions_faulty" => counters.faulty += value,
                "riverrun_partitions_without_leader" => counters.without_leader += value,
                "riverrun_io_backend_info" if value > 0.0 => {
                    counters.io_backend = sample.label("backend").map(str::to_owned);
                }
                "riverrun_disk_free_bytes" => {
                    let least = counters.disk_free_bytes.unwrap_or(f64::INFINITY);
                    counters.disk_free_bytes = Some(least.min(value));
                }
                "riverrun_topic_received_bytes_total" => {
                    counters.topics.entry(topic()).or_default().0 += value;
                }
                "riverrun_topic_sent_bytes_total" => {
                    counters.topics.entry(topic()).or_default().1 += value;
                }
                "riverrun_request_seconds_bucket" if sample.label("api") == Some("Produce") => {
                    add(&mut counters.produce, sample.label("le"), value);
                }
                "riverrun_journal_sync_seconds_bucket" => {
                    add(&mut counters.syncs, sample.label("le"), value);
                }
                _ => {}
            }
        }
        counters
    }

    /// Returns a counter's increase per second since `earlier`, or `None` if it went down because
    /// the node restarted.
    pub(crate) fn rate(&self, earlier: &Self, counter: impl Fn(&Self) -> f64) -> Option<f64> {
        let time = self.at.since(earlier.at).as_secs_f64();
        let more = counter(self) - counter(earlier);
        (time > 0.0 && more >= 0.0).then(|| more / time)
    }

    pub(crate) fn received(&self) -> f64 {
        self.topics.values().map(|(received, _)| received).sum()
    }

    pub(crate) fn sent(&self) -> f64 {
        self.topics.values().map(|(_, sent)| sent).sum()
    }
}

fn add(histogram: &mut Histogram, end: Option<&str>, count: f64) {
    if let Some(end) = end.and_then(|end| end.parse::<f64>().ok()) {
        // The bit patterns of positive floats sort in numeric order.
        let bucket = histogram.entry(end.to_bits()).or_insert((end, 0.0));
        bucket.1 += count;
    }
}

/// Returns a quantile of the observations between two samples, as the upper bound of its bucket in
/// seconds.
pub(crate) fn percentile(now: &Histogram, earlier: &Histogram, quantile: f64) -> Option<f64> {
    let since = |(key, (end, count)): (&u64, &(f64, f64))| {
        let before = earlier.get(key).map_or(0.0, |(_, count)| *count);
        (*end, count - before)
    };
    let (_, all) = now.last_key_value().map(since)?;
    let wanted = all * quantile;
    let found = now.iter().map(since).find(|(_, count)| *count >= wanted);
    found.filter(|_| all > 0.0).map(|(end, _)| end)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rates_and_percentiles_cover_the_interval_between_samples() {
        let page = |count: u32| {
            format!(
                "riverrun_requests_total{{api=\"Produce\"}} {count}\n\
                 riverrun_requests_total{{api=\"Fetch\"}} {count}\n\
                 riverrun_topic_received_bytes_total{{topic=\"t\"}} {count}00\n\
                 riverrun_request_seconds_bucket{{api=\"Produce\",le=\"0.001\"}} 10\n\
                 riverrun_request_seconds_bucket{{api=\"Produce\",le=\"0.002\"}} {count}\n\
                 riverrun_request_seconds_bucket{{api=\"Produce\",le=\"+Inf\"}} {count}\n\
                 riverrun_request_seconds_bucket{{api=\"Fetch\",le=\"+Inf\"}} 900\n"
            )
        };
        let first = Counters::read(&page(10), Monotonic::ZERO);
        let second = Counters::read(&page(30), Monotonic::ZERO.after(Duration::from_secs(4)));
        assert_eq!(second.rate(&first, |it| it.requests), Some(10.0));
        assert_eq!(second.rate(&first, Counters::received), Some(500.0));
        assert_eq!(first.rate(&second, |it| it.requests), None);
        assert_eq!(
            percentile(&second.produce, &first.produce, 0.5),
            Some(0.002)
        );
        assert_eq!(percentile(&first.produce, &first.produce, 0.5), None);
        assert_eq!(percentile(&second.syncs, &first.syncs, 0.5), None);
    }
}
