//! The ends of logs whose partition has no leader: what an election compares when nobody is known to
//! hold every committed record.

use std::collections::BTreeMap;

use types::{Incarnation, LeaderEpoch, Offset, TopicPartition};

use crate::image::{BrokerEpoch, Image, Replica};
use crate::mutants::{self, Mutant};

/// How far the log of a replica reaches, as its broker tells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The log. A replica that was placed on the broker again since has another one.
    pub incarnation: Incarnation,
    /// The broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// The partition's epoch, in which it has no leader.
    pub leader_epoch: LeaderEpoch,
    /// The last epoch whose start the log reached, with or without a record in it.
    pub last_epoch: LeaderEpoch,
    /// The durable end; with `durability=os` the written one.
    pub end: Offset,
    /// Whether the replica has `durability=group`, which may come from its own node's configuration; `None`
    /// from a release that does not say.
    pub is_synced: Option<bool>,
}

/// The ends that brokers have told. In-memory state: a new controller starts with none, and brokers
/// tell them again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogEnds {
    told: BTreeMap<TopicPartition, BTreeMap<Incarnation, LogEnd>>,
}

impl LogEnds {
    /// Notes the end of a log.
    ///
    /// Returns `false` if it does not count: the partition has a leader or another epoch, the broker
    /// has registered again, or the log is of no replica that can be used.
    pub fn tell(&mut self, image: &Image, id: TopicPartition, end: LogEnd) -> bool {
        let counts = counts(image, id, &end);
        if counts {
            let told = self.told.entry(id).or_default();
            told.retain(|&log, _| is_replica(image, id, log));
            told.insert(end.incarnation, end);
        }
        counts
    }

    /// Forgets the partitions that have a leader or are gone.
    pub fn retain_leaderless(&mut self, image: &Image) {
        let is_leaderless = |id| image.partition(id).is_some_and(|it| it.leader.is_none());
        self.told.retain(|&id, _| is_leaderless(id));
    }

    /// Returns the partitions of which an end was told.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.told.keys().copied()
    }

    /// Returns [`LogEnd::is_synced`] of a replica that has reported it.
    pub(crate) fn is_synced(&self, id: TopicPartition, replica: &Replica) -> Option<bool> {
        self.told.get(&id)?.get(&replica.incarnation)?.is_synced
    }

    /// Returns the end of a replica's log, if what was told of it still counts. The greater one has
    /// more of what was committed.
    pub(crate) fn get(
        &self,
        image: &Image,
        id: TopicPartition,
        replica: &Replica,
    ) -> Option<(LeaderEpoch, Offset)> {
        let end = self.told.get(&id)?.get(&replica.incarnation)?;
        counts(image, id, end).then_some((end.last_epoch, end.end))
    }
}

fn is_replica(image: &Image, id: TopicPartition, log: Incarnation) -> bool {
    let mut replicas = image.partition(id).into_iter().flat_map(|it| &it.replicas);
    replicas.any(|replica| replica.incarnation == log)
}

fn counts(image: &Image, id: TopicPartition, end: &LogEnd) -> bool {
    let Some(partition) = image.partition(id) else {
        return false;
    };
    let mut replicas = partition.replicas.iter();
    let Some(replica) = replicas.find(|replica| replica.incarnation == end.incarnation) else {
        return false;
    };
    let broker = image.broker(replica.node);
    let is_present = broker.is_some_and(|broker| broker.epoch == end.broker_epoch)
        || mutants::is_on(Mutant::OldLogEndCounts);
    is_present
        && !replica.is_offline
        && partition.leader.is_none()
        && partition.leader_epoch == end.leader_epoch
}
