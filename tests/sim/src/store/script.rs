//! The script of one life of stores.

use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation};
use storage::{Compaction, Durability, LogConfig, StoreOptions};
use types::ByteCount;

use crate::rng::Rng;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The power fails.
    PowerFailure,
    /// The process is killed.
    Kill,
    /// Its stores are closed in order.
    Close,
}

/// When a process ends, once it has run for its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    /// At once.
    Any,
    /// With the next deletion that is acknowledged: it must hold from then on.
    Deletion,
}

/// What holds for the whole life.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    /// How many logs there are.
    pub(super) logs: u64,
    /// The settings of each.
    pub(super) log: LogConfig,
    /// How many tasks append.
    pub(super) writers: u64,
    /// How often a log is cut, if any is.
    pub(super) cut_every: Option<Duration>,
    /// Whether the logs have other replicas.
    pub(super) is_replicated: bool,
    /// Whether files are deleted, the disk fills up, and retention runs.
    pub(super) has_upkeep: bool,
    /// Whether an idempotent producer writes too.
    pub(super) has_producers: bool,
}

/// One run of the process.
#[derive(Clone, Debug)]
pub(super) struct Epoch {
    /// A log that the metadata has lost, for one start before this one.
    pub(super) lost_log: Option<u64>,
    /// How many stores it opens.
    pub(super) stores: u16,
    /// Their bounds.
    pub(super) options: StoreOptions,
    /// How long it runs.
    pub(super) length: Duration,
    /// For how many more files there are descriptors in its second half, if they are spent.
    pub(super) descriptors_left: Option<u64>,
    /// Whether the head of a journal is damaged before.
    pub(super) spoils: bool,
    /// What the disk does.
    pub(super) disk: DiskPlan,
    /// When it ends.
    pub(super) moment: Moment,
    pub(super) ending: Ending,
}

/// Draws what holds for the whole life. In every other one records have keys, and logs are compacted.
pub(super) fn setting(seed: u64, rng: &mut Rng) -> Setting {
    let compaction = (seed % 2 == 1).then_some(Compaction {
        dirty_ratio_min: 0.0,
        lag_min: Duration::ZERO,
        lag_max: Duration::MAX,
        delete_retention: Duration::from_hours(seed / 2 % 2),
    });
    let log = LogConfig {
        segment_size_max: ByteCount::kib(rng.pick(&[16, 64, 64, 256, 4096])),
        index_interval: ByteCount(rng.pick(&[1, 4096])),
        durability: Durability::Group,
        compaction,
        ..LogConfig::default()
    };
    // These are chosen by the seed, so that the lives that failed once go on as they were.
    let is_replicated = matches!(seed % 7, 1 | 2);
    Setting {
        logs: rng.pick(&[1, 3, 8, 24]),
        log,
        writers: rng.pick(&[1, 4, 12]),
        cut_every: rng
            .pick(&[None, Some(1), Some(5), Some(5), Some(20)])
            .map(Duration::from_millis),
        is_replicated,
        has_upkeep: !is_replicated && matches!(seed % 11, 0 | 3 | 4 | 6),
        has_producers: !is_replicated && compaction.is_none() && matches!(seed % 11, 7 | 9 | 10),
    }
}

/// Draws the epochs of a life.
pub(super) fn epochs(rng: &mut Rng, logs: u64) -> Vec<Epoch> {
    let count = rng.between(2, 7);
    (0..count).map(|_| epoch(rng, logs)).collect()
}

fn epoch(rng: &mut Rng, logs: u64) -> Epoch {
    let length_us = match rng.between(1, 10) {
        1..=2 => rng.between(0, 15_000),
        3..=8 => rng.between(10_000, 150_000),
        _ => rng.between(150_000, 400_000),
    };
    let disk = disk(rng);
    let may_lose = disk.faults.is_empty() && rng.percent(10);
    Epoch {
        lost_log: may_lose.then(|| rng.between(0, logs - 1)),
        stores: stores(rng),
        options: options(rng),
        length: Duration::from_micros(length_us),
        descriptors_left: rng.pick(&[None, None, None, Some(0), Some(1), Some(4)]),
        spoils: rng.percent(25),
        disk,
        moment: rng.pick(&[Moment::Any, Moment::Any, Moment::Any, Moment::Deletion]),
        ending: match rng.between(1, 10) {
            1..=6 => Ending::PowerFailure,
            7..=8 => Ending::Kill,
            _ => Ending::Close,
        },
    }
}

/// Draws how many stores are opened.
pub(super) fn stores(rng: &mut Rng) -> u16 {
    rng.pick(&[1, 1, 1, 2, 3])
}

/// Draws bounds under which everything happens often: the ring laps, memory is short.
pub(super) fn options(rng: &mut Rng) -> StoreOptions {
    let file = rng.pick(&[64, 128, 256]);
    StoreOptions {
        journal_file_size: ByteCount::kib(file),
        journal_file_size_max: ByteCount::kib(file * rng.pick(&[1, 2])),
        journal_size_max: ByteCount::kib(file * rng.pick(&[4, 8])),
        tail_size_max: ByteCount::kib(rng.pick(&[128, 512, 4096])),
        open_files_max: rng.pick(&[2, 8, 64]),
        index_cache_size_max: ByteCount::kib(rng.pick(&[4, 64])),
        reserve_size: ByteCount::kib(64),
        ..StoreOptions::default()
    }
}

fn disk(rng: &mut Rng) -> DiskPlan {
    let healthy = DiskPlan::default();
    match rng.between(1, 20) {
        1..=4 => DiskPlan {
            latency: (Duration::from_micros(100), Duration::from_millis(3)),
            sync_latency: (Duration::from_micros(500), Duration::from_millis(15)),
            slow_permille: 50,
            ..healthy
        },
        5..=6 => {
            let operation = rng.pick(&[Operation::Write, Operation::Sync]);
            let error = rng.pick(&[DiskError::Io, DiskError::Short]);
            let fault = DiskFault::once(operation, rng.between(0, 300), error);
            DiskPlan {
                faults: vec![fault],
                ..healthy
            }
        }
        _ => healthy,
    }
}
