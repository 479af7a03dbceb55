//! Skips counters whenever committed changes may have been undone.
//!
//! Disks and clients may hold numbers from the undone changes. Those changes may include a skip
//! from the same image, so each jump also depends on the clock or on a random number.

use types::mirror::COPIED_PRODUCER_BIT;
use types::{Incarnation, LeaderEpoch, NodeId, ProducerId, TimestampMs};

use crate::decide::draft::{Context, Draft};
use crate::image::{
    COUNTER_MAX, FIRST_LEADER_EPOCH_MAX, Image, LEVEL_EPOCHS, LEVEL_TERM_IDS, Restore,
};
use crate::record::{ConfigScope, ConfigsChanged, ProducerIdsAllocated, Record};
use crate::recovery::RecoveryTime;
use crate::request::{Decision, Mode, Reply};

/// An upper bound on the elections of one partition in the undone changes. A follower recognizes a
/// skip by half of this gap, and then keeps a copy of the records that it truncates.
const EPOCHS_SKIPPED: u64 = 1 << 10;

/// An upper bound on the replicas or producers in the undone changes.
const IDS_SKIPPED: u32 = 1 << 24;

/// The most producer IDs that one leader skips, which takes 64 records.
const PRODUCER_IDS_SKIPPED_MAX: u64 = 1 << 38;

/// A leader skips at most this fraction of the remaining producer IDs, so that they never run out.
const PRODUCER_IDS_DIVISOR: u64 = 1 << 14;

/// The leader epochs that a wrong clock leaves for later starts and deleted topics.
const EPOCHS_SPARED: u64 = 1 << 24;

/// Skips after an election. The jumps are far shorter than those of a quorum recovery, which must
/// pass them.
pub(crate) fn skip_counters(context: &Context<'_>) -> Decision {
    skipped_counters(context).finish(Mode::Commit, Reply::SkipCounters)
}

pub(crate) fn skip_after_restore(context: &Context<'_>) -> Decision {
    let mut draft = skipped_counters(context);
    record_restore(&mut draft, context.now);
    draft.finish(Mode::Commit, Reply::SkipCounters)
}

/// Tells the transaction coordinators which producers may have written records that are gone.
pub(crate) fn record_restore(draft: &mut Draft<'_>, now: TimestampMs) {
    let restore = Restore {
        next_producer_id: draft.image().next_producer_id(),
        at: now,
    };
    draft.push(Record::ConfigsChanged(ConfigsChanged {
        scope: ConfigScope::AllBrokers,
        changes: vec![(Restore::KEY.to_owned(), Some(restore.value()))],
    }));
}

fn skipped_counters<'a>(context: &Context<'a>) -> Draft<'a> {
    let image = context.image;
    let seconds = RecoveryTime::new(context.now).seconds();
    let mut draft = Draft::new(context);
    if let Some(next) = next_leader_epoch(image, seconds) {
        draft.push(Record::LeaderEpochsSkipped { next });
    }
    let extra = u32::try_from((seconds << 10) % (1 << 30)).expect("it has 30 bits");
    skip_incarnations(&mut draft, extra);
    let count = IDS_SKIPPED + extra;
    let first = image.next_producer_id();
    if let Some((node, _)) = image.brokers().next()
        && first.0.checked_add(count.into()).is_some()
    {
        let block = ProducerIdsAllocated { node, first, count };
        draft.push(Record::ProducerIdsAllocated(block));
    }
    draft
}

pub(crate) fn skip_producer_ids(context: &Context<'_>, node: NodeId, random: u64) -> Decision {
    let mut first = context.image.next_producer_id();
    let remaining = u64::try_from(COPIED_PRODUCER_BIT - first.0).unwrap_or(0);
    let most = PRODUCER_IDS_SKIPPED_MAX.min(remaining / PRODUCER_IDS_DIVISOR);
    // The least jump passes the IDs of releases that allocate them in sequence.
    let least = most.min(IDS_SKIPPED.into());
    let mut left = least + random % (most - least + 1);
    let mut draft = Draft::new(context);
    while left > 0 {
        // A new kind of record would need a new metadata level, and so prevent a downgrade.
        let count = u32::try_from(left).unwrap_or(u32::MAX);
        let block = ProducerIdsAllocated { node, first, count };
        draft.push(Record::ProducerIdsAllocated(block));
        first = ProducerId(first.0 + i64::from(count));
        left -= u64::from(count);
    }
    draft.finish(Mode::Commit, Reply::SkipCounters)
}

/// Skips at the start of a standalone node, which cannot tell a restart from a restore.
///
/// Its epochs advance with the clock, unlike those of a cluster. The epoch after a restore is then
/// also the highest so far, which matters because running clients ignore a lower one.
pub(crate) fn skip_standalone_epochs(
    draft: &mut Draft<'_>,
    in_logs: LeaderEpoch,
    last_start: TimestampMs,
    now: TimestampMs,
) {
    let image = draft.current();
    let [before, clock] = [last_start, now].map(|it| 2 * RecoveryTime::new(it).seconds());
    let highest = highest_epoch(image);
    // Epochs that are ahead of the clock, as after a recovery, must advance with it too.
    let timed = number(highest).max(before) + clock.saturating_sub(before);
    let timed = timed.min(number(FIRST_LEADER_EPOCH_MAX) - EPOCHS_SPARED);
    // A registration takes the very next epoch for that of a deleted topic, and renews nothing.
    let next = timed.max(number(highest.max(in_logs)) + 2);
    if let Some(next) = first_epoch(next).filter(|_| image.level() >= LEVEL_TERM_IDS) {
        draft.push(Record::LeaderEpochsSkipped { next });
    }
}

/// Brokers move the logs of skipped incarnations to `unknown/`, and never delete them.
pub(crate) fn skip_incarnations(draft: &mut Draft<'_>, extra: u32) {
    let next = draft.image().next_incarnation().0 + u64::from(IDS_SKIPPED) + u64::from(extra);
    if next < COUNTER_MAX {
        let next = Incarnation(next);
        draft.push(Record::IncarnationsSkipped { next });
    }
}

/// Skips past an epoch in a broker's log, because a replica can neither lead nor follow in an earlier
/// one. The clock does not ensure this if the undone changes had several skips.
pub(crate) fn skip_epoch(draft: &mut Draft<'_>, undone: LeaderEpoch) {
    let image = draft.current();
    if let Some(next) = first_epoch(number(undone) + EPOCHS_SKIPPED)
        && image.level() >= LEVEL_TERM_IDS
        && next > image.first_leader_epoch()
    {
        draft.push(Record::LeaderEpochsSkipped { next });
    }
}

fn next_leader_epoch(image: &Image, seconds: u64) -> Option<LeaderEpoch> {
    let (highest, clock) = (number(highest_epoch(image)), 2 * seconds);
    // Epochs are ahead of the clock for a while after a skip or a recovery.
    let passed = if highest < clock {
        clock
    } else {
        highest + clock % (4 * EPOCHS_SKIPPED)
    };
    first_epoch(passed + EPOCHS_SKIPPED).filter(|_| image.level() >= LEVEL_EPOCHS)
}

fn highest_epoch(image: &Image) -> LeaderEpoch {
    let partitions = image.topics_by_id().flat_map(|topic| &topic.partitions);
    let epochs = partitions.map(|partition| partition.leader_epoch);
    epochs.fold(image.first_leader_epoch(), LeaderEpoch::max)
}

/// Returns the epoch with this number, unless it is too high to be a partition's first.
fn first_epoch(number: u64) -> Option<LeaderEpoch> {
    let epoch = LeaderEpoch::new(i32::try_from(number).ok()?)?;
    (epoch <= FIRST_LEADER_EPOCH_MAX).then_some(epoch)
}

fn number(epoch: LeaderEpoch) -> u64 {
    epoch.get().unsigned_abs().into()
}
