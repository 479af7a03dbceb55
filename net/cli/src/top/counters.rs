//! One sample of a node's metrics, and the rates between two samples.

use std::collections::BTreeMap;

use broker::metrics::{FINE_BUCKETS, Sample, samples};
use types::{Monotonic, NodeId};

use super::histogram::{BucketReader, Histogram};

/// The samples that [`Counters`] are read from.
pub(crate) const SAMPLES: &[&str] = &[
    FINE_BUCKETS,
    REPLICA_BYTES,
    "process_cpu_seconds_total",
    "process_resident_memory_bytes",
    "process_start_time_seconds",
    "riverrun_cache_age_seconds",
    "riverrun_cache_bytes",
    "riverrun_cache_hits_total",
    "riverrun_cache_limit_bytes",
    "riverrun_cache_misses_total",
    "riverrun_connections",
    "riverrun_disk_free_bytes",
    "riverrun_disk_full",
    "riverrun_io_backend_info",
    "riverrun_journal_sync_seconds_bucket",
    "riverrun_partitions",
    "riverrun_partitions_faulty",
    "riverrun_partitions_led",
    "riverrun_partitions_under_replicated",
    "riverrun_partitions_without_leader",
    "riverrun_read_bytes_total",
    "riverrun_rejected_requests_age_seconds",
    "riverrun_rejected_requests_total",
    "riverrun_request_phase_seconds_bucket",
    "riverrun_request_seconds_bucket",
    "riverrun_requests_total",
    "riverrun_shard_stalls_total",
    "riverrun_shard_turn_seconds_sum",
    "riverrun_topic_received_bytes_total",
    "riverrun_topic_sent_bytes_total",
];

/// The only one of [`SAMPLES`] that grows with the number of partitions.
pub(crate) const REPLICA_BYTES: &str = "riverrun_replica_bytes_total";

/// The metrics of each node, or the error from fetching them.
pub(super) type Snapshot = BTreeMap<NodeId, Result<Counters, String>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Api {
    pub(crate) latencies: Histogram,
    pub(crate) phases: BTreeMap<String, Histogram>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shard {
    /// The time for which the shard has been awake, without the time in which it only polled.
    pub(crate) busy_seconds: f64,
    pub(crate) connections: f64,
    pub(crate) replicas: f64,
    pub(crate) leaders: f64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Replica {
    pub(super) shard: u16,
    pub(super) received: f64,
    pub(super) sent: f64,
}

/// The requests that a node has rejected for one topic and cause.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rejected {
    pub(crate) count: f64,
    /// The time since the latest one.
    pub(crate) age_seconds: f64,
}

/// The caches of a node, and the paths of its reads.
#[derive(Clone, Debug, Default)]
pub(super) struct Cache {
    pub(super) size: f64,
    pub(super) limit: f64,
    /// The lowest age of the oldest batch in any store that has one.
    pub(super) age_seconds: Option<f64>,
    pub(super) hits: f64,
    pub(super) misses: f64,
    pub(super) bytes_by_path: BTreeMap<String, f64>,
}

/// The metrics of one node that `top` shows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    pub(crate) at: Monotonic,
    /// In seconds since 1970.
    pub(crate) started_at: Option<f64>,
    pub(crate) cpu_seconds: f64,
    pub(crate) memory_bytes: f64,
    pub(crate) requests: f64,
    pub(crate) apis: BTreeMap<String, Api>,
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
    pub(crate) shards: BTreeMap<u16, Shard>,
    pub(super) cache: Cache,
    /// By topic, API and error.
    pub(crate) rejected: BTreeMap<[String; 3], Rejected>,
    /// By topic and partition. It is empty if the node's release does not report them.
    pub(super) replicas: BTreeMap<(String, i32), Replica>,
}

impl Cache {
    fn read(&mut self, sample: &Sample<'_>) {
        let value = sample.value;
        match sample.name {
            "riverrun_cache_bytes" => self.size += value,
            "riverrun_cache_limit_bytes" => self.limit += value,
            "riverrun_cache_hits_total" => self.hits += value,
            "riverrun_cache_misses_total" => self.misses += value,
            "riverrun_cache_age_seconds" if value > 0.0 => {
                self.age_seconds = Some(self.age_seconds.map_or(value, |age| age.min(value)));
            }
            "riverrun_read_bytes_total" => {
                let path = sample.label("path").unwrap_or_default().to_owned();
                *self.bytes_by_path.entry(path).or_default() += value;
            }
            _ => {}
        }
    }
}

impl Counters {
    /// Parses a metrics page that was fetched at time `at`.
    pub(crate) fn read(page: &str, at: Monotonic) -> Self {
        let mut counters = Self {
            at,
            ..Self::default()
        };
        let mut buckets = BucketReader::default();
        for sample in samples(page) {
            counters.read_shard(&sample);
            counters.cache.read(&sample);
            counters.read_rejected(&sample);
            let value = sample.value;
            let label = |name| sample.label(name).unwrap_or_default().to_owned();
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
                    counters.topics.entry(label("topic")).or_default().0 += value;
                }
                "riverrun_topic_sent_bytes_total" => {
                    counters.topics.entry(label("topic")).or_default().1 += value;
                }
                "riverrun_request_seconds_bucket" => {
                    let api = counters.apis.entry(label("api")).or_default();
                    buckets.read(&sample, &mut api.latencies);
                }
                "riverrun_request_phase_seconds_bucket" => {
                    let api = counters.apis.entry(label("api")).or_default();
                    buckets.read(&sample, api.phases.entry(label("phase")).or_default());
                }
                "riverrun_journal_sync_seconds_bucket" => {
                    buckets.read(&sample, &mut counters.syncs);
                }
                _ => {}
            }
        }
        counters
    }

    fn read_rejected(&mut self, sample: &Sample<'_>) {
        let Some(figure) = sample.name.strip_prefix("riverrun_rejected_requests_") else {
            return;
        };
        let key =
            ["topic", "api", "error"].map(|it| sample.label(it).unwrap_or_default().to_owned());
        let rejected = self.rejected.entry(key).or_default();
        match figure {
            "total" => rejected.count = sample.value,
            "age_seconds" => rejected.age_seconds = sample.value,
            _ => {}
        }
    }

    fn read_shard(&mut self, sample: &Sample<'_>) -> Option<()> {
        let id = sample.label("shard")?.parse().ok()?;
        let shard = self.shards.entry(id).or_default();
        let figure = match sample.name {
            "riverrun_shard_turn_seconds_sum" => &mut shard.busy_seconds,
            "riverrun_connections" => &mut shard.connections,
            "riverrun_partitions" => &mut shard.replicas,
            "riverrun_partitions_led" => &mut shard.leaders,
            REPLICA_BYTES => {
                let topic = sample.label("topic")?.to_owned();
                let partition = sample.label("partition")?.parse().ok()?;
                let replica = self.replicas.entry((topic, partition)).or_default();
                replica.shard = id;
                match sample.label("direction")? {
                    "received" => &mut replica.received,
                    "sent" => &mut replica.sent,
                    _ => return None,
                }
            }
            _ => return None,
        };
        *figure = sample.value;
        Some(())
    }

    pub(crate) fn produce(&self) -> Option<&Histogram> {
        Some(&self.apis.get("Produce")?.latencies)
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
        let median = |it: &Counters| it.produce()?.since(first.produce()).percentile(0.5);
        assert_eq!(median(&second).unwrap().to_string(), "~1.50 ms");
        assert_eq!(median(&first), None);
        assert_eq!(second.syncs.percentile(0.5), None);
    }
}
