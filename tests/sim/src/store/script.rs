//! The script of a storage run. A run consists of epochs, each of which lasts from the start of a
//! process to its end.

use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation};
use storage::{Compaction, Durability, LogConfig, StoreOptions};
use types::ByteCount;

use crate::rng::Rng;

/// The way in which a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    PowerFailure,
    Kill,
    /// The stores are closed cleanly.
    Close,
}

/// The moment at which a process ends, once its time is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    /// Immediately.
    Any,
    /// Right after the next acknowledged deletion, which must survive the crash.
    Deletion,
}

/// Parameters that are fixed for a whole run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    /// The number of logs.
    pub(super) logs: u64,
    /// The configuration of every log.
    pub(super) log: LogConfig,
    /// The number of tasks that append.
    pub(super) writers: u64,
    /// The interval between truncations, if there are any.
    pub(super) truncate_every: Option<Duration>,
    pub(super) is_replicated: bool,
    /// Whether files are deleted, the disk fills up, and retention runs.
    pub(super) has_upkeep: bool,
    /// Whether an idempotent producer also writes.
    pub(super) has_producers: bool,
}

/// The script for one process.
#[derive(Clone, Debug)]
pub(super) struct Epoch {
    /// A log that is missing from the metadata during an extra start before this one.
    pub(super) lost_log: Option<u64>,
    /// The number of stores.
    pub(super) stores: u16,
    pub(super) options: StoreOptions,
    pub(super) length: Duration,
    /// The number of additional files that can be opened in the second half of the epoch, if it is
    /// limited.
    pub(super) descriptors_left: Option<u64>,
    /// Whether a journal head is corrupted before the start.
    pub(super) corrupts_head: bool,
    pub(super) disk: DiskPlan,
    pub(super) moment: Moment,
    pub(super) ending: Ending,
}

/// Draws the parameters of a run. With odd seeds, records have keys and logs are compacted.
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
    // Derive these from the seed instead of drawing them, so that the regression seeds keep their
    // random sequences.
    let is_replicated = matches!(seed % 7, 1 | 2);
    Setting {
        logs: rng.pick(&[1, 3, 8, 24]),
        log,
        writers: rng.pick(&[1, 4, 12]),
        truncate_every: rng
            .pick(&[None, Some(1), Some(5), Some(5), Some(20)])
            .map(Duration::from_millis),
        is_replicated,
        has_upkeep: !is_replicated && matches!(seed % 11, 0 | 3 | 4 | 6),
        has_producers: !is_replicated && compaction.is_none() && matches!(seed % 11, 7 | 9 | 10),
    }
}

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
        corrupts_head: rng.percent(25),
        disk,
        moment: rng.pick(&[Moment::Any, Moment::Any, Moment::Any, Moment::Deletion]),
        ending: match rng.between(1, 10) {
            1..=6 => Ending::PowerFailure,
            7..=8 => Ending::Kill,
            _ => Ending::Close,
        },
    }
}

/// Draws the number of stores.
pub(super) fn stores(rng: &mut Rng) -> u16 {
    rng.pick(&[1, 1, 1, 2, 3])
}

/// Draws small limits, so that the journal wraps around and memory runs short often.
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
        bytes_per_second_max: (file == 128).then_some(ByteCount::mib(16).0),
        // Short enough for the write path to switch several times between two crashes.
        write_path_window: Some(Duration::from_millis(rng.pick(&[1, 5, 250]))),
        are_limits_from_cgroup: rng.clone().percent(25),
        syncs_per_second_max: (file == 256).then_some(500),
        operations_per_second_max: (file == 128 && rng.clone().percent(50)).then_some(3_000),
        journal_size_extra: Some(ByteCount::kib(file * rng.clone().pick(&[0, 0, 8]))),
        // This only sizes the first files.
        shards: rng.clone().fork().pick(&[1, 1, 8, 32]),
        tail_size_extra: ByteCount::kib(rng.clone().pick(&[0, 0, 512])),
        cache_size: ByteCount::kib(rng.clone().fork().fork().pick(&[0, 0, 48, 256, 8_192])),
        ..StoreOptions::default()
    }
}

fn disk(rng: &mut Rng) -> DiskPlan {
    let healthy = DiskPlan {
        bandwidth: rng.percent(20).then(|| ByteCount::mib(rng.between(10, 40))),
        operation_rate: rng.percent(15).then(|| rng.pick(&[1_000, 3_000])),
        ..DiskPlan::default()
    };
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
