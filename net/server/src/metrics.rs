//! Per-shard connection metrics. The broker collects and sums them.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::{Phase, Waits};
use types::{ByteCount, CollectMap, Latencies};
use wire::api::{self, ApiKey};

use crate::service::Outcome;

/// The metrics of one API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiMetrics {
    /// Requests read.
    pub requests: u64,
    /// Requests that failed with an error code or were refused by closing the connection.
    pub errors: u64,
    /// Failed requests, by the first error code in the response.
    pub error_codes: BTreeMap<i16, u64>,
    /// Request bytes, including headers but not length prefixes.
    pub bytes_in: u64,
    /// Response bytes, including headers and length prefixes.
    pub bytes_out: u64,
    /// The time from receiving the last byte of a request until its response is queued for writing.
    pub latencies: Latencies,
    /// The time in each of [`Phase::ALL`]. It is empty until the API is used.
    pub phases: Vec<Latencies>,
}

impl ApiMetrics {
    fn merge(&mut self, other: &Self) {
        self.requests += other.requests;
        self.errors += other.errors;
        for (&code, count) in &other.error_codes {
            *self.error_codes.entry(code).or_default() += count;
        }
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.latencies.merge(&other.latencies);
        for (index, phase) in other.phases.iter().enumerate() {
            self.phases_mut()[index].merge(phase);
        }
    }

    fn phases_mut(&mut self) -> &mut [Latencies] {
        if self.phases.is_empty() {
            self.phases = vec![Latencies::default(); Phase::ALL.len()];
        }
        &mut self.phases
    }
}

/// The metrics of one shard since startup. [`Metrics::merge`] sums them across shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metrics {
    /// Has an entry for every supported API of Kafka, and for a private one once it is used.
    pub apis: BTreeMap<ApiKey, ApiMetrics>,
    /// Currently open connections.
    pub connections: u64,
    /// Connections opened since startup.
    pub opened: u64,
    /// Connections closed cleanly, by the client or by a shutdown.
    pub ended: u64,
    /// Connections that moved to another shard. They do not count as opened there.
    pub moved: u64,
    /// Connections that ended with an error, by [`crate::Error::label`].
    pub broken: BTreeMap<&'static str, u64>,
    /// Memory currently held by requests and responses.
    pub memory_held: ByteCount,
}

impl Default for Metrics {
    fn default() -> Self {
        let apis = api::table()
            .iter()
            .map(|api| (api.key, ApiMetrics::default()));
        Self {
            apis: apis.collect_map(),
            connections: 0,
            opened: 0,
            ended: 0,
            moved: 0,
            broken: BTreeMap::new(),
            memory_held: ByteCount::ZERO,
        }
    }
}

impl Metrics {
    /// Adds the metrics of another shard.
    pub fn merge(&mut self, other: &Self) {
        for (&key, metrics) in &other.apis {
            self.apis.entry(key).or_default().merge(metrics);
        }
        self.connections += other.connections;
        self.opened += other.opened;
        self.ended += other.ended;
        self.moved += other.moved;
        for (&label, count) in &other.broken {
            *self.broken.entry(label).or_default() += count;
        }
        self.memory_held = ByteCount(self.memory_held.0 + other.memory_held.0);
    }

    /// Counts a request that was read.
    pub(crate) fn read(&mut self, key: ApiKey, frame: ByteCount) {
        let api = self.apis.entry(key).or_default();
        api.requests += 1;
        api.bytes_in += frame.0;
    }

    pub(crate) fn record_phases(&mut self, key: ApiKey, waits: &Waits) {
        let phases = self.apis.entry(key).or_default().phases_mut();
        for (latencies, &micros) in phases.iter_mut().zip(waits.as_micros()) {
            latencies.record_us(micros.into());
        }
    }

    /// Counts a completed request.
    pub(crate) fn completed(
        &mut self,
        key: ApiKey,
        frame: ByteCount,
        outcome: Outcome,
        took: Duration,
    ) {
        let api = self.apis.entry(key).or_default();
        api.errors += u64::from(outcome != Outcome::Served);
        if let Outcome::Failed(code) = outcome {
            *api.error_codes.entry(code).or_default() += 1;
        }
        api.bytes_out += frame.0;
        api.latencies.record(took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_adds_everything() {
        let mut one = Metrics::default();
        one.read(ApiKey::Fetch, ByteCount(10));
        one.completed(
            ApiKey::Fetch,
            ByteCount(100),
            Outcome::Failed(6),
            Duration::from_micros(5),
        );
        *one.broken.entry("idle").or_default() += 1;
        one.memory_held = ByteCount(7);
        let mut sum = one.clone();
        sum.merge(&one);
        let fetch = &sum.apis[&ApiKey::Fetch];
        assert_eq!((fetch.requests, fetch.errors), (2, 2));
        assert_eq!(fetch.error_codes, BTreeMap::from([(6, 2)]));
        assert_eq!((fetch.bytes_in, fetch.bytes_out), (20, 200));
        assert_eq!(fetch.latencies.count(), 2);
        assert_eq!(fetch.latencies.sum(), Duration::from_micros(10));
        assert_eq!(sum.broken["idle"], 2);
        assert_eq!(sum.memory_held, ByteCount(14));
    }
}
