//! Builds the image that a cluster continues with after its quorum is recovered.
//!
//! The lost voters may have committed more records than the surviving image contains. Brokers and
//! clients still hold epochs, IDs and incarnations from that lost history, so every counter jumps
//! past them. The ISRs may be outdated as well, so no replica is trusted until the logs have been
//! compared. Nor is any tier, until its objects have been listed.

use std::collections::BTreeSet;
use std::sync::Arc;

use tier::{Claim, ClaimName};
use types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch, TimestampMs, TopicId};

use crate::image::{
    FIRST_LEADER_EPOCH_MAX, Image, LEVEL_CLUSTER, LEVEL_EPOCHS, LEVEL_TIERS, Partition, Replica,
    ReplicaState,
};

/// 2026-01-01T00:00:00Z, from which [`RecoveryTime`] counts.
const ORIGIN: TimestampMs = TimestampMs(1_767_225_600_000);

/// Keeps a wrong clock from using up the 31 bits of an epoch.
const SECONDS_MAX: i32 = 1 << 29;

/// An upper bound on the number of elections, or changes to one partition, in the lost history.
const EPOCHS_SKIPPED: i32 = 1 << 16;

/// An upper bound on the number of records, replicas, registrations or producers in the lost
/// history.
const IDS_SKIPPED: i64 = 1 << 32;

/// The time of a recovery, used as a lower bound for the counters.
///
/// A second recovery may start from a log that never saw the first one. A fixed jump would then
/// produce the same numbers again.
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

    /// Returns the seconds since a fixed origin, which are always below 2^30.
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
    /// Returns the image for a quorum that continues without the `lost` voters.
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
        if self.level >= LEVEL_TIERS {
            self.distrust_tiers();
        }
        if self.level < LEVEL_CLUSTER {
            return self;
        }
        let registered: BTreeSet<NodeId> = self.brokers.keys().copied().collect();
        let ids: Vec<TopicId> = self.topics().map(|topic| topic.id).collect();
        let mut newest_epoch = time.leader_epoch_after(self.first_leader_epoch);
        for id in ids {
            let is_tiered = self.tier_id(id).is_some();
            let topic = self.topics.get_mut(&id).map(Arc::make_mut);
            for partition in topic.into_iter().flat_map(|it| &mut it.partitions) {
                partition.leader_epoch = time.leader_epoch_after(partition.leader_epoch);
                newest_epoch = newest_epoch.max(partition.leader_epoch);
                let epoch = time.epoch_after(partition.partition_epoch.0);
                partition.partition_epoch = PartitionEpoch(epoch);
                if partition.replicas.len() > 1 {
                    await_longest_log(partition, &registered, lost);
                } else if is_tiered {
                    // Even a sole replica's log may contradict the objects of the lost history.
                    partition.unclean_epoch = Some(partition.leader_epoch);
                }
                // This image bypasses `apply`, and an invalid snapshot would stop every start.
                assert!(partition.check());
            }
        }
        if self.level >= LEVEL_EPOCHS {
            // A re-created topic must have higher epochs than the one that was lost.
            self.first_leader_epoch = newest_epoch.min(FIRST_LEADER_EPOCH_MAX);
        }
        self
    }

    /// Makes leaders look for objects whose commits were lost. That includes partitions that are
    /// added later, because the lost history may have had them.
    fn distrust_tiers(&mut self) {
        let (number, nonce) = (self.revision, 0);
        self.claim = Claim {
            name: ClaimName { number, nonce },
            is_committed: false,
        };
        let initial = self.tiered_topics.values_mut();
        for tier in initial.chain(self.tiers.values_mut()) {
            *tier = tier.recovered();
        }
    }
}

/// Removes the leader of a partition and marks the replicas whose log ends the next election must
/// wait for.
///
/// This is the only way for a leaderless partition's current epoch to be unclean.
/// `decide::elections::recover` detects that state and elects the longest log.
fn await_longest_log(
    partition: &mut Partition,
    registered: &BTreeSet<NodeId>,
    lost: &BTreeSet<NodeId>,
) {
    let may_return = |it: &Replica| !it.is_offline && registered.contains(&it.node);
    let survives = |it: &Replica| may_return(it) && !lost.contains(&it.node);
    let mut survivors = partition.replicas.iter().filter(|it| survives(it));
    // Without a complete survivor, some records exist only on the lost voters, and only an operator
    // may give them up.
    let has_complete_survivor = survivors.any(|it| it.state >= ReplicaState::Eligible);
    for replica in &mut partition.replicas {
        let is_needed = !has_complete_survivor && replica.state != ReplicaState::OutOfSync;
        replica.state = if survives(replica) || (is_needed && may_return(replica)) {
            ReplicaState::LastKnownEligible
        } else {
            ReplicaState::OutOfSync
        };
    }
    partition.leader = None;
    partition.unclean_epoch = Some(partition.leader_epoch);
}
