//! The image with which a cluster goes on after the recovery of its quorum.
//!
//! The lost voters may have committed more than the surviving image has. Brokers and clients still hold the epochs,
//! IDs and incarnations of that lost history, so every counter jumps past them. The ISRs may be outdated as well, so
//! no replica is trusted until the logs have been compared.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch, TimestampMs, TopicId};

use crate::image::{
    FIRST_LEADER_EPOCH_MAX, Image, LEVEL_CLUSTER, LEVEL_EPOCHS, Partition, Replica, ReplicaState,
};

/// 2026-01-01T00:00:00Z, from which [`RecoveryTime`] counts.
const ORIGIN: TimestampMs = TimestampMs(1_767_225_600_000);

/// Keeps a wrong clock from using up the 31 bits of an epoch.
const SECONDS_MAX: i32 = 1 << 29;

/// No lost history has this many changes of one partition, or elections.
const EPOCHS_SKIPPED: i32 = 1 << 16;

/// No lost history has this many records, replicas, registrations or producers.
const IDS_SKIPPED: i64 = 1 << 32;

/// The time of a recovery, as a lower bound of its counters.
///
/// A second recovery may start from a log that never saw the first one. A fixed jump would then arrive at the same
/// numbers again.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryTime {
    seconds: i32,
}

impl RecoveryTime {
    pub fn new(now: TimestampMs) -> Self {
        let seconds = now.0.saturating_sub(ORIGIN.0).max(0) / 1000;
        let seconds = i32::try_from(seconds).map_or(SECONDS_MAX, |it| it.min(SECONDS_MAX));
        Self { seconds }
    }

    /// Returns a number that grows with the time, below 2^30.
    pub fn seconds(self) -> u64 {
        self.seconds.unsigned_abs().into()
    }

    /// Returns the Raft term that follows `last`.
    pub fn term_after(self, last: u64) -> u64 {
        last.max(2 * self.seconds()) + u64::from(EPOCHS_SKIPPED.unsigned_abs())
    }

    fn epoch_after(self, last: i32) -> i32 {
        last.max(2 * self.seconds).saturating_add(EPOCHS_SKIPPED)
    }

    fn leader_epoch_after(self, last: LeaderEpoch) -> LeaderEpoch {
        LeaderEpoch::new(self.epoch_after(last.get())).unwrap_or(last)
    }

    fn id_after(self, last: i64) -> i64 {
        let floor = i64::from(self.seconds) << 20;
        last.max(floor).saturating_add(IDS_SKIPPED)
    }

    fn count_after(self, last: u64) -> u64 {
        self.id_after(last.cast_signed()).cast_unsigned()
    }
}

impl Image {
    /// Returns the image of a quorum that goes on without the voters `lost`.
    #[must_use]
    pub fn recovered(mut self, lost: &BTreeSet<NodeId>, time: RecoveryTime) -> Self {
        self.revision = time.count_after(self.revision);
        self.next_producer_id = time.id_after(self.next_producer_id);
        // Brokers move the logs of skipped incarnations to `unknown/`, and never delete them.
        let skipped = self.next_incarnation..time.count_after(self.next_incarnation);
        self.next_incarnation = skipped.end;
        self.skipped_incarnations.push(skipped);
        self.next_broker_epoch = time.id_after(self.next_broker_epoch);
        for broker in self.brokers.values_mut() {
            Arc::make_mut(broker).epoch = BrokerEpoch(self.next_broker_epoch);
            self.next_broker_epoch += 1;
        }
        if self.level < LEVEL_CLUSTER {
            return self;
        }
        let registered: BTreeSet<NodeId> = self.brokers.keys().copied().collect();
        let ids: Vec<TopicId> = self.topics().map(|topic| topic.id).collect();
        let mut newest_epoch = time.leader_epoch_after(self.first_leader_epoch);
        for id in ids {
            let topic = self.topics.get_mut(&id).map(Arc::make_mut);
            for partition in topic.into_iter().flat_map(|it| &mut it.partitions) {
                partition.leader_epoch = time.leader_epoch_after(partition.leader_epoch);
                newest_epoch = newest_epoch.max(partition.leader_epoch);
                let epoch = time.epoch_after(partition.partition_epoch.0);
                partition.partition_epoch = PartitionEpoch(epoch);
                if partition.replicas.len() > 1 {
                    await_longest_log(partition, &registered, lost);
                }
            }
        }
        if self.level >= LEVEL_EPOCHS {
            // A topic that is created again must be ahead of the one that was lost.
            self.first_leader_epoch = newest_epoch.min(FIRST_LEADER_EPOCH_MAX);
        }
        self
    }
}

/// Takes the leader of a partition, and marks the replicas whose log ends the next election waits for.
///
/// An unclean epoch without a leader occurs nowhere else. It has `decide::elections::recover` elect the longest log.
fn await_longest_log(
    partition: &mut Partition,
    registered: &BTreeSet<NodeId>,
    lost: &BTreeSet<NodeId>,
) {
    let may_return = |it: &Replica| !it.is_offline && registered.contains(&it.node);
    let survives = |it: &Replica| may_return(it) && !lost.contains(&it.node);
    let mut survivors = partition.replicas.iter().filter(|it| survives(it));
    // Otherwise records are known to be on the lost voters only, and giving them up takes an order.
    let has_complete_survivor = survivors.any(|it| it.state >= ReplicaState::Eligible);
    for replica in &mut partition.replicas {
        let is_missed = !has_complete_survivor && replica.state != ReplicaState::OutOfSync;
        replica.state = if survives(replica) || (is_missed && may_return(replica)) {
            ReplicaState::LastKnownEligible
        } else {
            ReplicaState::OutOfSync
        };
    }
    partition.leader = None;
    partition.unclean_epoch = Some(partition.leader_epoch);
}
