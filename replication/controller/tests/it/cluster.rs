//! A test cluster with single-partition topics, and a one-line notation for partition states.

use controller::image::{BrokerEpoch, Partition, Reassignment, Replica, ReplicaState};
use controller::request::{BrokerStep, ConfigOperation, ConfigResource, IsrProposal, NewTopic};
use controller::{DecideError, Reply, Request, Settings};
use types::{NodeId, PartitionIndex, TopicId, TopicPartition};

use crate::support::{Harness, id, name, registration, topic};

/// The partition of the topic `t0`.
pub(crate) const P0: TopicPartition = TopicPartition {
    topic: TopicId([1; 16]),
    partition: PartitionIndex::ZERO,
};

/// Returns the partition of the topic `t<number>`.
pub(crate) fn partition(number: u8) -> TopicPartition {
    TopicPartition {
        topic: id(number + 1),
        ..P0
    }
}

/// Creates active brokers 1 to `count`, and a single-partition topic for each replica list.
pub(crate) fn cluster(count: i32, assignments: &[&[i32]]) -> Harness {
    let nodes: Vec<i32> = (1..=count).collect();
    let mut harness = Harness::with_brokers(Settings::default(), &nodes);
    for (number, replicas) in (0..).zip(assignments) {
        let replicas = replicas.iter().map(|&node| NodeId(node));
        let new = NewTopic {
            assignments: vec![(0, replicas.collect())],
            ..topic(number + 1, &format!("t{number}"))
        };
        harness.create(new).unwrap();
    }
    harness
}

/// Formats a partition as its leader and leader epoch, followed by its replicas. Each replica shows
/// its state (`i` in sync, `e` eligible, `k` last known eligible, `o` out of sync), `!` if it is
/// offline, and `+` or `-` if it is being added or removed.
pub(crate) fn summary(partition: &Partition) -> String {
    let replica = |replica: &Replica| {
        let state = match replica.state {
            ReplicaState::InSync => "i",
            ReplicaState::Eligible => "e",
            ReplicaState::LastKnownEligible => "k",
            ReplicaState::OutOfSync => "o",
        };
        let offline = if replica.is_offline { "!" } else { "" };
        let reassignment = match replica.reassignment {
            Some(Reassignment::Adding) => "+",
            Some(Reassignment::Removing) => "-",
            None => "",
        };
        format!("{}{state}{offline}{reassignment}", replica.node)
    };
    let replicas: Vec<String> = partition.replicas.iter().map(replica).collect();
    let leader = partition
        .leader
        .map_or_else(|| "-".to_owned(), |it| it.to_string());
    format!("{leader}@{} {}", partition.leader_epoch, replicas.join(" "))
}

impl Harness {
    pub(crate) fn partition(&self, id: TopicPartition) -> &Partition {
        self.image().partition(id).unwrap()
    }

    pub(crate) fn summary(&self, number: u8) -> String {
        summary(self.partition(partition(number)))
    }

    pub(crate) fn epoch(&self, node: i32) -> BrokerEpoch {
        self.image().broker(NodeId(node)).unwrap().epoch
    }

    pub(crate) fn step(&mut self, node: i32, step: BrokerStep) {
        let (epoch, node) = (self.epoch(node), NodeId(node));
        let changed = self.commit(&Request::ChangeBroker { node, epoch, step });
        assert_eq!(changed, Ok(Reply::ChangeBroker));
    }

    pub(crate) fn fence(&mut self, nodes: &[i32]) {
        for &node in nodes {
            self.step(node, BrokerStep::Fence);
        }
    }

    pub(crate) fn unfence(&mut self, node: i32) {
        self.step(node, BrokerStep::Unfence);
    }

    /// Restarts a broker, which is active immediately and has all of its logs.
    pub(crate) fn restart(&mut self, node: i32) {
        self.register(registration(node)).unwrap();
    }

    /// Builds an ISR proposal based on the partition's current epochs.
    pub(crate) fn proposal(&self, number: u8, isr: &[i32]) -> IsrProposal {
        let current = self.partition(partition(number));
        IsrProposal {
            partition: partition(number),
            leader_epoch: current.leader_epoch,
            partition_epoch: current.partition_epoch,
            isr: isr
                .iter()
                .map(|&node| (NodeId(node), self.epoch(node)))
                .collect(),
        }
    }

    /// Submits a proposal on behalf of the current leader.
    pub(crate) fn propose(&mut self, proposal: IsrProposal) -> Result<String, DecideError> {
        let leader = self.partition(proposal.partition).leader.unwrap();
        let request = Request::AlterPartitions {
            node: leader,
            epoch: self.epoch(leader.0),
            proposals: vec![proposal],
        };
        match self.commit(&request)? {
            Reply::AlterPartitions(mut results) => results.pop().unwrap().map(|it| summary(&it)),
            other => unreachable!("{other:?}"),
        }
    }

    pub(crate) fn set_isr(&mut self, number: u8, isr: &[i32]) {
        let proposal = self.proposal(number, isr);
        self.propose(proposal).unwrap();
    }

    /// Sets `min.insync.replicas` of the topic `t0`.
    pub(crate) fn set_min_isr(&mut self, count: usize) {
        let value = ConfigOperation::Set(count.to_string());
        let resource = ConfigResource::Topic(name("t0"));
        self.edit(resource, "min.insync.replicas", value).unwrap();
    }
}
