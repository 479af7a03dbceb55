//! The memory budget of a node, and its division into pools (decision 0037).

use types::ByteCount;

use super::node::{FULL_SCALE, NodeConfig};

/// The minimum pool scale, in thousandths. With smaller pools, a shard could not serve batches of a
/// typical size.
const SCALE_MIN: u64 = 80;

/// The memory of one idempotent producer, counting its state in the partition and its copy in a
/// pending snapshot.
const PRODUCER_SIZE: u64 = 600;

/// Spare memory raises the tails of all shards in a data directory to this size.
const DIRECTORY_TAILS_SIZE: ByteCount = ByteCount::mib(384);

/// A part of each shard's memory that is reserved for one purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    Requests,
    Tail,
    Indexes,
    Reads,
    FetchSessions,
    Watchlists,
    Replication,
    Producers,
    Transactions,
    AbortedTransactions,
    Compaction,
    Shares,
    Remote,
}

impl Pool {
    pub const ALL: [Self; 13] = [
        Self::Requests,
        Self::Tail,
        Self::Indexes,
        Self::Reads,
        Self::FetchSessions,
        Self::Watchlists,
        Self::Replication,
        Self::Producers,
        Self::Transactions,
        Self::AbortedTransactions,
        Self::Compaction,
        Self::Shares,
        Self::Remote,
    ];

    /// Returns the value of the `pool` label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Tail => "tail",
            Self::Indexes => "indexes",
            Self::Reads => "reads",
            Self::FetchSessions => "fetch_sessions",
            Self::Watchlists => "watchlists",
            Self::Replication => "replication",
            Self::Producers => "producers",
            Self::Transactions => "transactions",
            Self::AbortedTransactions => "aborted_transactions",
            Self::Compaction => "compaction",
            Self::Shares => "shares",
            Self::Remote => "remote",
        }
    }

    /// Returns the memory accounted to `count` producers.
    pub fn producer_memory(count: u64) -> ByteCount {
        ByteCount(count * PRODUCER_SIZE)
    }
}

impl NodeConfig {
    /// Returns the size of a pool on one of `shards` shards.
    pub fn pool_size(&self, pool: Pool, shards: u16) -> ByteCount {
        match pool {
            Pool::Requests => self.request_memory_max,
            // One share for journaled batches, one for batches too large for the journal, and a
            // quarter that the cache keeps however scarce memory is.
            Pool::Tail => ByteCount(self.tail_memory_max.0 / 4 * 9 + self.tail_memory_extra.0),
            Pool::Indexes => self.index_cache_max,
            Pool::Reads => self.read_buffers_max(),
            Pool::FetchSessions | Pool::Watchlists | Pool::Replication => {
                self.scaled(ByteCount::mib(16))
            }
            Pool::Producers => Pool::producer_memory(ByteCount::from(self.producers_max).0),
            Pool::Transactions => self.transaction_memory_max,
            Pool::AbortedTransactions => self.aborted_size_max(),
            // While the key map grows, it still holds part of its previous table.
            Pool::Compaction => ByteCount(self.compaction_keys_max.0 / u64::from(shards) / 8 * 9),
            Pool::Shares => self.scaled(self.share.memory_max),
            Pool::Remote if self.remote.is_enabled => self.scaled(ByteCount::mib(128)),
            Pool::Remote => ByteCount::ZERO,
        }
    }

    pub(super) fn read_buffers_max(&self) -> ByteCount {
        self.scaled(ByteCount::mib(24))
    }

    pub(super) fn aborted_size_max(&self) -> ByteCount {
        self.scaled(ByteCount::mib(16))
    }

    /// Returns the total size of all pools on all shards.
    pub(super) fn pools_size(&self, shards: u16) -> ByteCount {
        let of_shard: u64 = Pool::ALL
            .iter()
            .map(|&pool| self.pool_size(pool, shards).0)
            .sum();
        ByteCount(of_shard.saturating_mul(u64::from(shards)))
    }

    /// Sets the memory budget for a process that may use `limit`, and shrinks the pools that are
    /// not explicitly configured until all pools fit in half of the budget. The other half is for
    /// the cache, partitions, connections and the process itself. The tails get what the pools leave over.
    pub fn fit_memory(&mut self, shards: u16, limit: Option<ByteCount>) {
        // The kernel charges socket buffers and its own structures to the same limit.
        let of_limit = limit.map(|limit| ByteCount(limit.0 / 8 * 7));
        self.memory_max = self.memory_max.or(of_limit);
        self.fit_cache(shards);
        let Some(budget) = self.memory_max else {
            return;
        };
        let [fixed, full] =
            [0, FULL_SCALE].map(|scale| self.with_scale(scale).pools_size(shards).0);
        let left = (budget.0 / 2).saturating_sub(fixed);
        let scale = left.saturating_mul(FULL_SCALE) / (full - fixed).max(1);
        *self = self.with_scale(scale.clamp(SCALE_MIN, FULL_SCALE));
        if self.given("tail.memory.max.bytes").is_none() {
            let shards = u64::from(shards);
            let wanted = DIRECTORY_TAILS_SIZE.0 * ByteCount::from(self.data_dirs.len()).0 / shards;
            let spare = (budget.0 / 2).saturating_sub(full) / shards;
            let extra = wanted.saturating_sub(self.tail_memory_max.0).min(spare);
            self.tail_memory_extra = ByteCount(extra);
        }
    }

    /// Sets the size of the cache, unless neither it nor the budget is known.
    pub fn fit_cache(&mut self, shards: u16) {
        let quarter = self.memory_max.map(|budget| ByteCount(budget.0 / 4));
        self.cache_max = self.cache_max.or(quarter);
        if let Some(size) = self.cache_max {
            self.cache_share = (ByteCount(size.0 / u64::from(shards)), size);
        }
    }

    /// Keeps each store's cache within its even share, so that it reserves no more addresses than that.
    pub fn forgo_cache_sharing(&mut self) {
        self.cache_share.1 =
            ByteCount(self.cache_share.0.0 / ByteCount::from(self.data_dirs.len()).0);
    }

    /// Keeps the tails, and so the journals, at their usual limits.
    pub fn forgo_spare_memory(&mut self) {
        self.tail_memory_extra = ByteCount::ZERO;
    }

    /// Logs the budget that [`NodeConfig::fit_memory`] has set.
    pub fn log_memory(&self, shards: u16) {
        let Some(budget) = self.memory_max else {
            tracing::warn!("the memory limit of the process is not known: set memory.max.bytes");
            return;
        };
        let pools = self.pools_size(shards);
        let (budget_mib, pools_mib) = (budget.0 >> 20, pools.0 >> 20);
        let cache_mib = self.cache_max.map_or(0, |size| size.0 >> 20);
        tracing::info!(budget_mib, pools_mib, cache_mib, shards, "memory budget");
        if pools.0 > budget.0 / 2 {
            tracing::warn!(
                budget_mib,
                pools_mib,
                "the memory pools take more than half of the budget: raise memory.max.bytes, or use fewer cores or \
                 smaller pools"
            );
        }
    }

    fn with_scale(&self, scale: u64) -> Self {
        let mut config = self.clone();
        config.pool_scale = scale;
        let size = |key, size: ByteCount| match self.given(key) {
            Some(_) => size,
            None => ByteCount(size.0 * scale / FULL_SCALE),
        };
        config.request_memory_max = size("request.memory.max.bytes", self.request_memory_max);
        config.tail_memory_max = size("tail.memory.max.bytes", self.tail_memory_max);
        config.index_cache_max = size("index.cache.max.bytes", self.index_cache_max);
        config.compaction_keys_max =
            size("log.cleaner.dedupe.buffer.size", self.compaction_keys_max);
        config.transaction_memory_max =
            size("transaction.memory.max.bytes", self.transaction_memory_max);
        config.producers_max = size("producer.ids.max", self.producers_max.into()).as_usize();
        config
    }

    fn scaled(&self, size: ByteCount) -> ByteCount {
        ByteCount(size.0 * self.pool_scale / FULL_SCALE)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn fitted(settings: &[&str], shards: u16, limit_mib: u64) -> NodeConfig {
        let mut config = NodeConfig::parse("", settings).unwrap();
        config.fit_memory(shards, Some(ByteCount::mib(limit_mib)));
        config
    }

    #[test]
    fn the_pools_take_half_of_a_small_budget() {
        for shards in [1, 2, 4] {
            let config = fitted(&[], shards, 512);
            assert_eq!(config.memory_max, Some(ByteCount::mib(448)));
            let pools = config.pools_size(shards);
            assert!(
                (ByteCount::mib(220)..=ByteCount::mib(224)).contains(&pools),
                "{pools}"
            );
        }
    }

    #[test]
    fn a_large_budget_leaves_the_pools_at_their_defaults() {
        let (config, default) = (fitted(&[], 12, 32 << 10), NodeConfig::default());
        assert_eq!(config.pools_size(12), default.pools_size(12));
        let options = storage::StoreOptions {
            cache_size: ByteCount((7 << 30) / 12),
            cache_size_max: ByteCount(7 << 30),
            ..default.store_options()
        };
        assert_eq!(config.store_options(), options);
    }

    #[test]
    fn the_cache_has_a_quarter_of_the_budget_unless_its_key_is_set() {
        let sizes = |settings: &[&str]| {
            let options = fitted(settings, 2, 512).store_options();
            [options.cache_size, options.cache_size_max].map(|it| it.0 >> 20)
        };
        assert_eq!(sizes(&[]), [56, 112]);
        assert_eq!(sizes(&["data.dir=a,b"]), [28, 112]);
        assert_eq!(sizes(&["cache.max.bytes=0"]), [0, 0]);
    }

    #[test]
    fn spare_memory_goes_to_the_tails_and_the_journal_unless_their_keys_are_set() {
        let extra = |settings: &[&str], shards, limit_mib| {
            let options = fitted(settings, shards, limit_mib).store_options();
            let journal = options.journal_size_extra.unwrap_or(ByteCount::ZERO);
            [options.tail_size_extra, journal].map(|it| it.0 >> 20)
        };
        assert_eq!(extra(&[], 1, 16 << 10), [352, 352]);
        assert_eq!(extra(&[], 4, 16 << 10), [64, 64]);
        assert_eq!(extra(&["data.dir=a,b"], 4, 16 << 10), [80, 80]);
        assert_eq!(extra(&[], 1, 512), [0, 0]);
        assert_eq!(extra(&["journal.max.bytes=64MiB"], 1, 16 << 10), [352, 0]);
        assert_eq!(extra(&["tail.memory.max.bytes=32MiB"], 1, 16 << 10), [0, 0]);
        for limit_mib in (1_024..4_096).step_by(64) {
            let config = fitted(&[], 1, limit_mib);
            assert!(config.pools_size(1).0 <= config.memory_max.unwrap().0 / 2);
        }
    }

    #[test]
    fn a_pool_whose_key_is_set_keeps_its_size_and_the_others_share_the_rest() {
        let settings = ["memory.max.bytes=400MiB", "request.memory.max.bytes=128MiB"];
        let config = fitted(&settings, 1, 16 << 10);
        assert_eq!(config.memory_max, Some(ByteCount::mib(400)));
        assert_eq!(config.request_memory_max, ByteCount::mib(128));
        assert!(config.pools_size(1) <= ByteCount::mib(200));
    }
}
