//! The configuration that all simulated nodes start from.

use std::time::Duration;

use config::NodeConfig;
use types::ByteCount;

use crate::rng::Rng;

/// The number of log directories of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directories {
    One,
    /// Two directories, of which the second may fail independently.
    Two,
}

/// The directory that holds the metadata log.
pub(crate) const FIRST_DIRECTORY: &str = "/data";

pub(crate) const SECOND_DIRECTORY: &str = "/more";

pub(crate) const METADATA_LOG: &str = "/data/metadata/log-00000000000000000000";

/// The copies of the last two writes to that log.
pub(crate) const METADATA_TAIL: &str = "/data/metadata/tail";

/// The period of the scrubber on most nodes.
pub(crate) const SCRUBBER_PERIOD: Duration = Duration::from_secs(3);

impl Directories {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        rng.pick(&[Self::One, Self::Two])
    }

    /// Returns the `data.dir` setting.
    fn setting(self) -> String {
        match self {
            Self::One => format!("data.dir={FIRST_DIRECTORY}"),
            Self::Two => format!("data.dir={FIRST_DIRECTORY},{SECOND_DIRECTORY}"),
        }
    }
}

/// Draws a configuration with a small journal, little memory and few open files, so that rare
/// events happen often.
pub(crate) fn draw_config(directories: Directories, own: &[String], rng: &mut Rng) -> NodeConfig {
    let directories = directories.setting();
    let settings = [
        &*directories,
        "num.partitions=2",
        // Compact the offsets topic several times per run, and remove tombstones immediately.
        "log.roll.ms=300",
        "log.cleaner.backoff.ms=50",
        "log.cleaner.min.cleanable.ratio=0",
        "log.cleaner.delete.retention.ms=0",
        "transaction.state.log.num.partitions=2",
        "group.consumer.min.session.timeout.ms=600",
        "group.consumer.session.timeout.ms=600",
        "group.consumer.min.heartbeat.interval.ms=100",
        "group.consumer.heartbeat.interval.ms=100",
    ];
    let settings = settings.into_iter().chain(own.iter().map(String::as_str));
    let settings: Vec<&str> = settings.collect();
    let mut config = NodeConfig::parse("", &settings).expect("the settings are valid");
    config.journal_size_max = ByteCount::kib(rng.pick(&[1024, 2048, 8192]));
    config.tail_memory_max = ByteCount::kib(rng.pick(&[256, 1024, 8192]));
    config.segment_files_max = rng.pick(&[4, 16, 1024]);
    config.index_cache_max = ByteCount::kib(rng.pick(&[4, 64, 8192]));
    config.offsets_partitions = rng.pick(&[1, 2, 4]);
    config.group_session_min = Duration::from_millis(50);
    config.group_initial_delay = Duration::from_millis(rng.pick(&[0, 5, 20]));
    config.cluster_encrypts_records = Some(rng.pick(&[false, false, false, true]));
    config.disk_reserve = ByteCount::kib(256);
    // This draws from a copy, so that the seeds in `seeds.txt` keep their other choices.
    config.request_memory_max = ByteCount::kib(rng.clone().pick(&[256, 4096, 131_072]));
    if rng.clone().fork().fork().percent(30) {
        config.replication_window = Some(ByteCount::kib(16));
    }
    // On the other nodes, damage stays unnoticed until an election, a compaction or a move.
    if rng.clone().fork().percent(60) {
        config.scrubber_period = SCRUBBER_PERIOD;
    }
    // A small cache evicts all the time, and without one every read meets the disk's faults.
    let cache = rng
        .clone()
        .fork()
        .fork()
        .fork()
        .pick(&[0, 0, 96, 1_024, 65_536]);
    config.cache_max = Some(ByteCount::kib(cache));
    config.fit_cache(2);
    config
}
