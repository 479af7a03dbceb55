//! The choices for a run with tiered storage, which all its nodes share.

use std::time::Duration;

use config::NodeConfig;
use types::ByteCount;

use super::bucket::Conditions;
use crate::rng::Rng;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// It also determines the size of each shard's pool.
    pub(crate) object_size: u64,
    block_size: u64,
    page_length: usize,
    interval_ms: u64,
    pub(crate) conditions: Conditions,
    /// Whether no download waits for long, neither for the store nor for memory.
    pub(crate) is_prompt: bool,
}

impl Tuning {
    pub(crate) fn draw(object_sizes: &[u64], rng: &mut Rng) -> Self {
        Self {
            object_size: rng.pick(object_sizes),
            block_size: rng.pick(&[256, 1_024]),
            page_length: rng.pick(&[2, 5, 512]),
            interval_ms: rng.pick(&[100, 300]),
            conditions: Conditions {
                latency_max_ms: rng.pick(&[1, 10, 40]),
                failure_percent: rng.pick(&[0, 2, 5]),
            },
            is_prompt: false,
        }
    }

    pub(crate) fn prompt(rng: &mut Rng) -> Self {
        Self {
            conditions: Conditions {
                latency_max_ms: 1,
                failure_percent: 0,
            },
            is_prompt: true,
            ..Self::draw(&[16 << 20], rng)
        }
    }

    pub(crate) fn settings(&self) -> [String; 3] {
        [
            "remote.log.storage.system.enable=true".to_owned(),
            // The simulated store replaces it.
            "remote.storage.url=file:///objects".to_owned(),
            format!("remote.log.manager.task.interval.ms={}", self.interval_ms),
        ]
    }

    /// Sets the limits that have no key.
    pub(crate) fn apply(&self, config: &mut NodeConfig) {
        config.remote.object_size_max = ByteCount(self.object_size);
        config.remote.block_size_max = ByteCount(self.block_size);
        config.remote.page_length = self.page_length;
        config.remote.pending_age_max = Duration::from_millis(500);
    }
}
