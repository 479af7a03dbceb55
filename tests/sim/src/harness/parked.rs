//! Finds lost wake-ups of fetches. Clients would not notice them, because a fetch reads again at
//! the end of `fetch.max.wait.ms`.

use std::rc::{Rc, Weak};

use broker::partition::Isolation;
use broker::shard::{Awaited, Shard, WaitPart};
use storage::Log;
use types::Offset;

/// Panics if a fetch on an idle node is parked although it has a reason to return.
pub(crate) fn check(shards: &[Weak<Shard>]) {
    let shards: Option<Vec<Rc<Shard>>> = shards.iter().map(Weak::upgrade).collect();
    // A shard that stops ends its own waits, and no longer wakes those of the others.
    let Some(shards) = shards.filter(|all| !all.iter().any(|it| it.is_stopping())) else {
        return;
    };
    for shard in &shards {
        shard.parked.for_each(|awaited| {
            let owner = |part: &WaitPart| &shards[shard.router.owner(part.partition).index()];
            let Awaited { parts, size_min } = awaited;
            let sizes = parts.iter().map(|part| readable_size(owner(part), part));
            let size: u64 = sizes.sum();
            assert!(
                *size_min <= 1 || size < *size_min,
                "a fetch with {size} bytes is parked: {awaited:?}"
            );
            for part in parts {
                let reason = reason_to_wake(owner(part), part, *size_min > 1);
                assert_eq!(reason, None, "a fetch is parked at {part:?}");
            }
        });
    }
}

/// Returns bytes that a partition certainly adds to a fetch's minimum.
fn readable_size(owner: &Shard, part: &WaitPart) -> u64 {
    let Some(partition) = owner.partition(part.partition) else {
        return 0;
    };
    let (log, (from, size_max)) = (partition.log(), part.fetched);
    let end = readable_end(log, part.isolation);
    let is_readable =
        from < end && from >= log.positions().start && !partition.is_downloading(from);
    let size = is_readable.then(|| log.size_in_memory(from..end)).flatten();
    size.unwrap_or(0).min(size_max.0)
}

fn readable_end(log: &Log, isolation: Isolation) -> Offset {
    // The two differ while a truncation or a reset waits for the disk.
    let (published, now) = (log.progress().get(), log.positions());
    let end = isolation.end(published.high_watermark, published.last_stable);
    end.min(isolation.end(now.high_watermark, now.last_stable))
}

fn reason_to_wake(owner: &Shard, part: &WaitPart, has_minimum: bool) -> Option<&'static str> {
    let Some(partition) = owner.partition(part.partition) else {
        return Some("the partition is gone");
    };
    if partition.log().progress().get().offline.is_some() || partition.is_cut_off() {
        Some("the partition refuses reads")
    } else if has_minimum || partition.is_downloading(part.from) {
        None
    } else {
        let end = readable_end(partition.log(), part.isolation);
        (end > part.from).then_some("the partition has readable records")
    }
}
