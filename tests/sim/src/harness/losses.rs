//! Tells the checker of offsets where the records end that an unclean election or a restore has kept.

use std::ops::RangeInclusive;
use std::rc::Rc;

use broker::shard::Shard;
use storage::Log;
use types::LeaderEpoch;

use super::context::ClientContext;
use crate::history::GroupEvent;

/// Below its first epoch, a log gives the same end for every epoch.
const EPOCHS_MAX: usize = 1_000;

pub(super) fn record(shards: &[Rc<Shard>], context: &ClientContext) {
    for group in context.groups() {
        for shard in shards {
            for replica in shard.partitions() {
                let id = replica.id();
                let unclean = shard.image().partition(id).and_then(|it| it.unclean_epoch);
                let Some(unclean) = unclean.filter(|_| id.topic == group.topic.id) else {
                    continue;
                };
                for end in ends_before(replica.log(), unclean) {
                    let partition = id.partition.get();
                    let event = GroupEvent::RecordsGivenUp { partition, end };
                    context.record_group_event(&group, event);
                }
            }
        }
    }
}

/// Returns the ends of the epochs before `epoch`. Those that the log has deleted or not loaded are
/// somewhere below the first that it knows.
fn ends_before(log: &Log, mut epoch: LeaderEpoch) -> Vec<RangeInclusive<i64>> {
    let (mut ends, positions) = (Vec::new(), log.positions());
    let mut lowest = positions.end;
    while let Some(earlier) = LeaderEpoch::new(epoch.get() - 1) {
        let Some(found) = log.known_epoch_end(earlier) else {
            ends.push(0..=lowest.get());
            break;
        };
        // Without a later epoch, the latest one ends with the log.
        (epoch, lowest) = match found {
            Some(found) => (found.epoch, found.end),
            None => (log.latest_epoch().min(earlier), positions.end),
        };
        ends.push(lowest.get()..=lowest.get());
        if lowest <= positions.start || ends.len() > EPOCHS_MAX {
            break;
        }
    }
    ends.push(0..=positions.start.get());
    ends
}
