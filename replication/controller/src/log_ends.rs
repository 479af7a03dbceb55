//! The log ends of leaderless partitions. An election compares them when no replica is known to
//! have every committed record.

use std::collections::BTreeMap;

use types::{Incarnation, LeaderEpoch, Offset, TopicPartition};

use crate::image::{BrokerEpoch, Image, Replica};
use crate::mutants::{self, Mutant};

/// The end of a replica's log, as reported by its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// Identifies the log. A replica that is assigned to the broker again has a different
    /// incarnation.
    pub incarnation: Incarnation,
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch in which the partition is leaderless.
    pub leader_epoch: LeaderEpoch,
    /// The last epoch whose start the log has reached, even if that epoch has no records.
    pub last_epoch: LeaderEpoch,
    /// The durable end, or the written end with `durability=os`.
    pub end: Offset,
    /// The replica's high watermark, which may lag. It is zero for older releases. After a quorum
    /// recovery, a log that has lost its last records reports its former end here.
    pub high_watermark: Offset,
    /// Whether the replica has `durability=group`, which may come from its own node's
    /// configuration. Older releases do not report this.
    pub is_synced: Option<bool>,
    /// Whether the log may lack records that it acknowledged with `durability=os`, whatever its
    /// durability is now. It is false for older releases.
    pub was_unsynced: bool,
}

/// The log ends that brokers have reported. They are kept only in memory, so brokers report them
/// again to a new controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogEnds {
    reported: BTreeMap<TopicPartition, BTreeMap<Incarnation, LogEnd>>,
}

impl LogEnds {
    /// Records the end of a log.
    ///
    /// Returns `false` and ignores the report if the partition has a leader or a different epoch,
    /// if the broker has registered again, or if the log does not belong to an online replica.
    pub fn report(&mut self, image: &Image, id: TopicPartition, end: LogEnd) -> bool {
        let is_valid = is_valid(image, id, &end);
        if is_valid {
            let ends = self.reported.entry(id).or_default();
            ends.retain(|&log, _| is_replica(image, id, log));
            ends.insert(end.incarnation, end);
        }
        is_valid
    }

    /// Drops the reports for partitions that have a leader or were deleted.
    pub fn retain_leaderless(&mut self, image: &Image) {
        let is_leaderless = |id| image.partition(id).is_some_and(|it| it.leader.is_none());
        self.reported.retain(|&id, _| is_leaderless(id));
    }

    /// Returns the partitions with at least one report.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.reported.keys().copied()
    }

    /// Returns [`LogEnd::is_synced`] for a replica, if it has been reported.
    pub(crate) fn is_synced(&self, id: TopicPartition, replica: &Replica) -> Option<bool> {
        self.reported.get(&id)?.get(&replica.incarnation)?.is_synced
    }

    /// Returns whether a replica has reported [`LogEnd::was_unsynced`].
    pub(crate) fn was_unsynced(&self, id: TopicPartition, replica: &Replica) -> bool {
        let ends = self.reported.get(&id);
        let end = ends.and_then(|it| it.get(&replica.incarnation));
        end.is_some_and(|it| it.was_unsynced) && !mutants::is_on(Mutant::NewDurabilityTrusted)
    }

    /// Returns whether a replica has reported that it lacks its last records.
    pub(crate) fn has_lost_suffix(&self, id: TopicPartition, replica: &Replica) -> bool {
        let end = self
            .reported
            .get(&id)
            .and_then(|it| it.get(&replica.incarnation));
        end.is_some_and(|it| it.high_watermark > it.end)
    }

    /// Returns the offset below which the reports prove that records were committed. A high
    /// watermark from before an unclean election may cover records that were given up.
    pub(crate) fn committed_end(&self, image: &Image, id: TopicPartition) -> Offset {
        let unclean_epoch = image.partition(id).and_then(|it| it.unclean_epoch);
        let ends = self
            .reported
            .get(&id)
            .into_iter()
            .flat_map(BTreeMap::values);
        let ends =
            ends.filter(|it| is_valid(image, id, it) && Some(it.last_epoch) >= unclean_epoch);
        ends.fold(Offset::ZERO, |most, it| most.max(it.high_watermark))
    }

    /// Returns the end of a replica's log if its report is still valid. A greater value means that
    /// the log has more of the committed records.
    pub(crate) fn get(
        &self,
        image: &Image,
        id: TopicPartition,
        replica: &Replica,
    ) -> Option<(LeaderEpoch, Offset)> {
        let end = self.reported.get(&id)?.get(&replica.incarnation)?;
        is_valid(image, id, end).then_some((end.last_epoch, end.end))
    }
}

fn is_replica(image: &Image, id: TopicPartition, log: Incarnation) -> bool {
    let mut replicas = image.partition(id).into_iter().flat_map(|it| &it.replicas);
    replicas.any(|replica| replica.incarnation == log)
}

fn is_valid(image: &Image, id: TopicPartition, end: &LogEnd) -> bool {
    let Some(partition) = image.partition(id) else {
        return false;
    };
    let mut replicas = partition.replicas.iter();
    let Some(replica) = replicas.find(|replica| replica.incarnation == end.incarnation) else {
        return false;
    };
    let broker = image.broker(replica.node);
    let is_current = broker.is_some_and(|broker| broker.epoch == end.broker_epoch)
        || mutants::is_on(Mutant::OldLogEndCounts);
    is_current
        && !replica.is_offline
        && partition.leader.is_none()
        && partition.leader_epoch == end.leader_epoch
}
