//! Expresses the retention of topics in the units of lag, so that an alert can compare the two.

use std::time::Duration;

use types::{ByteCount, PartitionIndex};

use crate::partition::Partition;
use crate::shard::Shard;

/// The time for which one scrape waits for logs that are not loaded yet.
const LOAD_TIME_MAX: Duration = Duration::from_millis(500);

/// The retention of the partitions that a shard or a node leads.
#[derive(Debug, Default)]
pub(super) struct Retention {
    /// The `retention.ms` of each topic whose first partition is among them.
    pub(super) ages: Vec<(String, Duration)>,
    /// The number of offsets that fit into `retention.bytes`.
    pub(super) capacities: Vec<(String, PartitionIndex, u64)>,
}

impl Retention {
    /// Takes time linear in the shard's partitions, and yields periodically.
    pub(super) async fn of(shard: &Shard) -> Self {
        let mut all = Self::default();
        let deadline = runtime::now().after(LOAD_TIME_MAX);
        let mut partitions = shard.walk();
        while let Some(partition) = partitions.next().await {
            let id = partition.id();
            let config = partition.config();
            let age = config.retention_age().filter(|_| id.partition.get() == 0);
            let size_max = config.retention_size();
            let leads =
                || shard.image().partition(id).and_then(|it| it.leader) == Some(shard.node());
            if (age.is_none() && size_max.is_none()) || !leads() {
                continue;
            }
            all.ages
                .extend(age.map(|it| (shard.topic_name(id.topic), it)));
            let Some(size_max) = size_max else {
                continue;
            };
            let left = deadline.since(runtime::now());
            let estimate = Box::pin(capacity(&partition, size_max));
            if let Ok(Some(count)) = runtime::timeout(left, estimate).await {
                all.capacities
                    .push((shard.topic_name(id.topic), id.partition, count));
            }
        }
        all
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.ages.extend(other.ages);
        self.capacities.extend(other.capacities);
    }
}

/// Estimates from the local records, which in a tiered partition are only the newest ones. Returns
/// `None` if there are none.
async fn capacity(partition: &Partition, size_max: ByteCount) -> Option<u64> {
    let log = partition.log();
    let size = log.size().await.ok()?;
    let positions = log.positions();
    let count = positions.end.since(positions.start).filter(|&it| it > 0)?;
    let fitting = (u128::from(size_max.0) * u128::from(count)).checked_div(size.0.into())?;
    Some(u64::try_from(fitting).unwrap_or(u64::MAX))
}
