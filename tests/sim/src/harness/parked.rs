//! Finds lost wake-ups of fetches. Clients would not notice them, because a fetch reads again at
//! the end of `fetch.max.wait.ms`.

use std::rc::{Rc, Weak};

use broker::shard::{Shard, WaitPart};

/// Panics if a fetch on an idle node is parked although it has a reason to return.
pub(crate) fn check(shards: &[Weak<Shard>]) {
    let shards: Option<Vec<Rc<Shard>>> = shards.iter().map(Weak::upgrade).collect();
    // A shard that stops ends its own waits, and no longer wakes those of the others.
    let Some(shards) = shards.filter(|all| !all.iter().any(|it| it.is_stopping())) else {
        return;
    };
    for shard in &shards {
        shard.parked.for_each(|part| {
            let owner = &shards[shard.router.owner(part.0).index()];
            assert_eq!(
                reason_to_wake(owner, part),
                None,
                "a fetch is parked at {part:?}"
            );
        });
    }
}

fn reason_to_wake(owner: &Shard, &(id, from, isolation): &WaitPart) -> Option<&'static str> {
    let Some(partition) = owner.partition(id) else {
        return Some("the partition is gone");
    };
    // The two differ while a truncation or a reset waits for the disk.
    let (published, now) = (
        partition.log().progress().get(),
        partition.log().positions(),
    );
    let end = isolation.end(published.high_watermark, published.last_stable);
    if published.offline.is_some() || partition.is_cut_off() {
        Some("the partition refuses reads")
    } else if partition.is_downloading(from) {
        None
    } else {
        let end = end.min(isolation.end(now.high_watermark, now.last_stable));
        (end > from).then_some("the partition has readable records")
    }
}
