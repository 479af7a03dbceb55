//! Derives the storage engine's options from the configuration.

use storage::{CacheBudget, CompactionLimits, LogConfig, ScrubberOptions, StoreOptions};
use types::ByteCount;

use super::node::NodeConfig;
use super::topic::TopicConfig;

/// The minimum number of files in the journal's ring.
const JOURNAL_FILES_MIN: u64 = 4;

impl TopicConfig {
    /// Returns the settings for this topic's logs.
    pub fn log(&self) -> LogConfig {
        LogConfig {
            segment_size_max: self.segment_size_max(),
            segment_age_max: self.segment_age_max(),
            segment_jitter_max: self.segment_jitter_max(),
            retention_size: self.retention_size(),
            retention_age: self.retention_age(),
            compaction: self.compaction(),
            index_interval: self.index_interval(),
            timestamp_type: self.timestamp_type(),
            durability: self.durability(),
            window: self.window(),
            is_internal: self.is_internal(),
        }
    }
}

impl NodeConfig {
    /// Returns the options for each store. A shard has one store per data directory, and divides
    /// its memory and file descriptors among them.
    pub fn store_options(&self) -> StoreOptions {
        let journal_file_size_max = ByteCount(self.journal_size_max.0 / JOURNAL_FILES_MIN);
        let stores = self.data_dirs.len();
        let share = |whole: ByteCount| ByteCount(whole.0 / ByteCount::from(stores).0);
        let default = StoreOptions::default();
        StoreOptions {
            journal_file_size: default.journal_file_size.min(journal_file_size_max),
            journal_file_size_max,
            journal_size_max: self.journal_size_max,
            tail_size_max: share(self.tail_memory_max),
            journal_size_extra: match self.given("journal.max.bytes") {
                Some(_) => None,
                None => Some(share(self.tail_memory_extra)),
            },
            tail_size_extra: share(self.tail_memory_extra),
            cache_size: share(self.cache_share.0),
            cache_size_max: self.cache_share.1,
            open_files_max: self.segment_files_max / stores,
            index_cache_size_max: share(self.index_cache_max),
            read_buffers_max: share(self.read_buffers_max()),
            aborted_size_max: share(self.aborted_size_max()),
            reserve_size: self.disk_reserve,
            divides_reserve: self.given("disk.reserve.bytes").is_none(),
            bytes_per_second_max: self.disk_bytes_per_second.map(|it| it.0),
            producer_expiry: self.producer_expiry,
            producers_max: self.producers_max / stores,
            write_path_window: default
                .write_path_window
                .filter(|_| self.has_direct_write_trials),
            syncs_per_second_max: self.disk_syncs_per_second,
            operations_per_second_max: self.disk_operations_per_second,
            ..default
        }
    }
}

impl NodeConfig {
    /// Returns the settings of each store's scrubber, or `None` if it is off.
    pub fn scrubber_options(&self, shards: u16) -> Option<ScrubberOptions> {
        self.scrubber_enabled.then_some(ScrubberOptions {
            period: self.scrubber_period,
            bytes_per_second_max: self.scrubber_bytes_per_second.0,
            shards,
        })
    }

    /// Returns the limits that the caches of all stores share, or `None` if each has a fixed size.
    pub fn cache_budget(&self, shards: u16) -> Option<CacheBudget> {
        Some(CacheBudget {
            size_max: self.cache_max.filter(|size| size.0 > 0)?,
            stores: u64::from(shards) * ByteCount::from(self.data_dirs.len()).0,
            process_max: self.memory_max,
        })
    }

    pub(super) fn store_count(&self, shards: u16) -> u64 {
        u64::from(shards.max(1)) * ByteCount::from(self.data_dirs.len()).0
    }

    /// Returns one store's share of the compaction limits. Each store compacts one log at a time, so
    /// that a hung directory stops no other.
    pub fn compaction_limits(&self, shards: u16) -> CompactionLimits {
        let stores = self.store_count(shards);
        let per_second = self.compaction_bytes_per_second;
        CompactionLimits {
            keys_size_max: ByteCount(self.compaction_keys_max.0 / stores),
            bytes_per_second: per_second.map(|rate| ByteCount::from(rate).0 / stores),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn key_defaults_match_the_engine_defaults() {
        assert_eq!(
            NodeConfig::default().store_options(),
            StoreOptions::default()
        );
    }

    #[test]
    fn the_trials_of_direct_writes_can_be_turned_off() {
        let config = NodeConfig::parse("", &["direct.write.trials.enable=false"]).unwrap();
        assert_eq!(config.store_options().write_path_window, None);
    }

    #[test]
    fn the_limits_of_a_disk_can_be_set() {
        let settings = [
            "disk.max.operations.per.second=2700",
            "disk.max.bytes.per.second=112MiB",
        ];
        let options = NodeConfig::parse("", &settings).unwrap().store_options();
        assert_eq!(options.operations_per_second_max, Some(2_700));
        assert_eq!(options.bytes_per_second_max, Some(112 << 20));
    }

    #[test]
    fn many_shards_divide_the_reserve_unless_it_is_set() {
        let config = NodeConfig::parse("", &["disk.reserve.bytes=16MiB"]).unwrap();
        assert!(!config.store_options().divides_reserve);
        assert!(NodeConfig::default().store_options().divides_reserve);
    }

    #[test]
    fn compaction_limits_are_divided_among_shards() {
        let limits = NodeConfig::default().compaction_limits(4);
        assert_eq!(limits.keys_size_max, ByteCount::mib(32));
        assert_eq!(limits.bytes_per_second, None);
        let slow = ["log.cleaner.io.max.bytes.per.second=10MB"];
        let slow = NodeConfig::parse("", &slow).unwrap();
        assert_eq!(slow.compaction_limits(4).bytes_per_second, Some(2_500_000));
    }

    #[test]
    fn the_stores_of_a_shard_share_its_memory_and_descriptors() {
        let one = NodeConfig::default().store_options();
        let four = NodeConfig::parse("", &["data.dir=a,b,c,d"]).unwrap();
        let four = four.store_options();
        assert_eq!(four.tail_size_max.0 * 4, one.tail_size_max.0);
        assert_eq!(four.index_cache_size_max.0 * 4, one.index_cache_size_max.0);
        assert_eq!(four.open_files_max * 4, one.open_files_max);
        assert_eq!(four.producers_max * 4, one.producers_max);
        assert_eq!(four.journal_size_max, one.journal_size_max);
        assert_eq!(four.reserve_size, one.reserve_size);
    }
}
