//! Skips counters after an election that may have undone committed changes.
//!
//! Disks and clients may hold numbers from the undone changes. Those changes may include a skip
//! from the same image, so each jump also grows with the clock. It is far shorter than the jump of
//! a quorum recovery, which must pass it.

use types::{Incarnation, LeaderEpoch};

use crate::decide::draft::{Context, Draft};
use crate::image::{COUNTER_MAX, FIRST_LEADER_EPOCH_MAX, Image, LEVEL_EPOCHS, LEVEL_TERM_IDS};
use crate::record::{ProducerIdsAllocated, Record};
use crate::recovery::RecoveryTime;
use crate::request::{Decision, Mode, Reply};

/// An upper bound on the elections of one partition in the undone changes. A follower recognizes a
/// skip by half of this gap, and then keeps a copy of the records that it truncates.
const EPOCHS_SKIPPED: u64 = 1 << 10;

/// An upper bound on the replicas or producers in the undone changes.
const IDS_SKIPPED: u32 = 1 << 24;

pub(crate) fn skip_counters(context: &Context<'_>) -> Decision {
    let image = context.image;
    let seconds = RecoveryTime::new(context.now).seconds();
    let mut draft = Draft::new(context);
    if let Some(next) = next_leader_epoch(image, seconds) {
        draft.push(Record::LeaderEpochsSkipped { next });
    }
    let count = IDS_SKIPPED + u32::try_from((seconds << 10) % (1 << 30)).expect("it has 30 bits");
    // Brokers move the logs of skipped incarnations to `unknown/`, and never delete them.
    let next = image.next_incarnation().0 + u64::from(count);
    if next < COUNTER_MAX {
        let next = Incarnation(next);
        draft.push(Record::IncarnationsSkipped { next });
    }
    let first = image.next_producer_id();
    if let Some((node, _)) = image.brokers().next()
        && first.0.checked_add(count.into()).is_some()
    {
        let block = ProducerIdsAllocated { node, first, count };
        draft.push(Record::ProducerIdsAllocated(block));
    }
    draft.finish(Mode::Commit, Reply::SkipCounters)
}

/// Skips past an epoch in a broker's log, because a replica can neither lead nor follow in an earlier
/// one. The clock does not ensure this if the undone changes had several skips.
pub(crate) fn skip_epoch(draft: &mut Draft<'_>, undone: LeaderEpoch) {
    let image = draft.current();
    let next = u64::from(undone.get().unsigned_abs()) + EPOCHS_SKIPPED;
    if let Some(next) = i32::try_from(next).ok().and_then(LeaderEpoch::new)
        && image.level() >= LEVEL_TERM_IDS
        && next > image.first_leader_epoch()
        && next <= FIRST_LEADER_EPOCH_MAX
    {
        draft.push(Record::LeaderEpochsSkipped { next });
    }
}

fn next_leader_epoch(image: &Image, seconds: u64) -> Option<LeaderEpoch> {
    let partitions = image.topics_by_id().flat_map(|topic| &topic.partitions);
    let epochs = partitions.map(|partition| partition.leader_epoch);
    let highest = epochs.fold(image.first_leader_epoch(), LeaderEpoch::max);
    let (highest, clock) = (u64::from(highest.get().unsigned_abs()), 2 * seconds);
    // Epochs are ahead of the clock for a while after a skip or a recovery.
    let passed = if highest < clock {
        clock
    } else {
        highest + clock % (4 * EPOCHS_SKIPPED)
    };
    let next = LeaderEpoch::new(i32::try_from(passed + EPOCHS_SKIPPED).ok()?)?;
    (image.level() >= LEVEL_EPOCHS && next <= FIRST_LEADER_EPOCH_MAX).then_some(next)
}
