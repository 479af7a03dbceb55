//! Divides a node's memory for written batches among its stores, and lowers it when anything else needs
//! that memory (decision 0076).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use types::{ByteCount, ShardId};

use crate::store::ShardStore;

/// The interval at which a store with a large cache learns its limit.
const INTERVAL: Duration = Duration::from_millis(200);

/// The memory that the caches of one node use, by shard and data directory.
#[derive(Debug, Default)]
pub struct CacheShares(Mutex<BTreeMap<(ShardId, usize), u64>>);

/// The limits of all caches of a node.
#[derive(Clone, Copy, Debug)]
pub struct CacheBudget {
    pub size_max: ByteCount,
    pub stores: u64,
    /// The memory budget of the whole process.
    pub process_max: Option<ByteCount>,
}

/// The memory of the process and the machine.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    resident: Option<ByteCount>,
    available: Option<ByteCount>,
}

/// Keeps the limit of a store's cache up to date. `directory` tells the stores of a shard apart. Never
/// returns.
pub async fn share_cache(
    store: ShardStore,
    directory: usize,
    shares: Arc<CacheShares>,
    budget: CacheBudget,
) {
    let shared = store.shared();
    loop {
        shared.cache.is_large.wait_until(|it| *it).await;
        let mut sample = Sample::default();
        // A simulated node has no process of its own.
        if runtime::io_backend().is_some() {
            sample.resident = runtime::resident_memory();
            sample.available = runtime::available_memory();
        }
        let own = shared.cache.memory();
        let used: Vec<u64> = {
            let mut all = runtime::lock_shared(&shares.0);
            all.insert((shared.shard, directory), own);
            all.values().copied().collect()
        };
        let allowed = budget.allowed(used.iter().sum(), sample);
        let limit = budget.limit(own, used, allowed);
        (shared.cache).set_limit(limit.min(shared.options.cache_size_max.0));
        runtime::sleep(INTERVAL).await;
    }
}

impl CacheBudget {
    /// Returns the size that all caches together may have, which now have `used`.
    ///
    /// They leave an eighth of the budget to the process and a sixteenth to the machine, for what grows
    /// before the next sample.
    fn allowed(self, used: u64, sample: Sample) -> u64 {
        let Some(ByteCount(budget)) = self.process_max else {
            return self.size_max.0;
        };
        let in_process = (sample.resident).map(|it| (used + budget / 8 * 7).saturating_sub(it.0));
        let in_machine = (sample.available).map(|it| (used + it.0).saturating_sub(budget / 16));
        (in_process.into_iter().chain(in_machine)).fold(self.size_max.0, u64::min)
    }

    /// Returns the limit of the store that has `own`, one of the sizes in `used`.
    ///
    /// Each store wants what it has and a quarter of an even share. The limits add up to `allowed`, and
    /// only those that want the most get less.
    fn limit(self, own: u64, mut used: Vec<u64>, allowed: u64) -> u64 {
        used.resize(used.len().max(ByteCount(self.stores).as_usize()), 0);
        used.sort_unstable();
        let stores = ByteCount::from(used.len()).0;
        let wanted = |size: u64| size + allowed / stores / 4;
        let mut left = allowed;
        for (size, count) in used.into_iter().zip((1..=stores).rev()) {
            if wanted(size) > left / count {
                return wanted(own).min(left / count);
            }
            left -= wanted(size);
        }
        wanted(own) + left / stores
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: CacheBudget = CacheBudget {
        size_max: ByteCount(1_600),
        stores: 4,
        process_max: Some(ByteCount(6_400)),
    };

    /// Lets the first `busy` stores fill their limits again and again.
    fn settle(used: &mut [u64; 4], busy: usize) {
        for _ in 0..30 {
            let limits = used.map(|own| BUDGET.limit(own, used.to_vec(), 1_600));
            assert!(limits.iter().sum::<u64>() <= 1_600, "{limits:?}");
            for (index, (size, limit)) in used.iter_mut().zip(limits).enumerate() {
                *size = if index < busy {
                    limit
                } else {
                    limit.min(*size)
                };
            }
        }
    }

    #[test]
    fn a_busy_store_borrows_from_idle_ones_until_they_need_their_share() {
        let mut used = [0; 4];
        settle(&mut used, 1);
        assert_eq!(used, [1_300, 0, 0, 0]);
        settle(&mut used, 2);
        assert_eq!(used, [700, 700, 0, 0]);
        settle(&mut used, 4);
        assert_eq!(used, [400; 4]);
    }

    #[test]
    fn the_caches_give_way_to_the_process_and_to_the_machine() {
        let allowed = |resident, available| {
            let (resident, available) = (Some(ByteCount(resident)), Some(ByteCount(available)));
            BUDGET.allowed(
                1_000,
                Sample {
                    resident,
                    available,
                },
            )
        };
        assert_eq!(allowed(2_000, 9_000), 1_600);
        assert_eq!(allowed(5_900, 9_000), 700);
        assert_eq!(allowed(2_000, 100), 700);
        assert_eq!(allowed(9_000, 9_000), 0);
    }
}
