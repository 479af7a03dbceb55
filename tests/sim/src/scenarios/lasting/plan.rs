//! The cluster and the fault of a run.

use std::time::Duration;

use types::NodeId;

use crate::harness::fault::Fault;
use crate::harness::injection::Direction;
use crate::harness::selection::{Exclusion, Faults};
use crate::harness::settings::Directories;
use crate::rng::Rng;

/// The number of replicas of each partition.
const REPLICAS: usize = 3;

pub(crate) const FAULTS: Faults<()> = Faults {
    weights: &[
        (Fault::HungDisk, 90),
        (Fault::SlowSyncs, 90),
        (Fault::HungShard, 60),
        (Fault::BlockedPort, 60),
        (Fault::Partition, 90),
        (Fault::CappedDisk, 30),
        (Fault::Pause, 30),
        (Fault::HungReads, 30),
        (Fault::FlippedBits, 15),
        (Fault::BadSectors, 15),
    ],
    exclusions: &[
        Exclusion {
            faults: Fault::is_cluster_wide,
            when: None,
            reason: "The fault hits every client, and leaves no healthy node to take over.",
        },
        Exclusion {
            faults: |it| matches!(it, Fault::SlowLinks | Fault::SmallPackets),
            when: None,
            reason: "The scenario `links` checks the progress under this fault, with its own bounds.",
        },
    ],
};

/// The nodes that the fault concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// One broker.
    Broker,
    /// One broker, which keeps its contact with the only voter. That voter has no replica.
    Followers,
    /// The only voter, which has no replica.
    Controller,
    /// All nodes alike. If their disks are capped, the producers saturate them.
    AllNodes,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) nodes: i32,
    /// The number of nodes that have replicas, which come first.
    pub(super) brokers: usize,
    pub(super) voters: Vec<NodeId>,
    pub(super) shards: u16,
    pub(super) directories: Directories,
    /// The nodes of each partition, with the leader first.
    pub(super) partitions: Vec<Vec<NodeId>>,
    /// The node with the fault.
    pub(super) victim: NodeId,
    pub(super) fault: Fault,
    pub(super) scope: Scope,
    pub(super) sync_time: Duration,
    pub(super) direction: Direction,
}

impl Plan {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let (shards, directories) = (rng.pick(&[1, 2]), Directories::draw(rng));
        let fault = FAULTS.draw(&(), rng, |_| true);
        let scope = match (fault, rng.percent(33)) {
            // A frozen broker cannot close its connections, so its clients would wait for 30 s.
            (Fault::Pause, _) | (Fault::HungDisk, true) => Scope::Controller,
            (Fault::CappedDisk, _) | (Fault::SlowSyncs, true) => Scope::AllNodes,
            (Fault::Partition, true) => Scope::Followers,
            _ => Scope::Broker,
        };
        let ids = [1, 2, 3, 4].map(NodeId);
        let (nodes, brokers, voters, victim) = match scope {
            Scope::Controller => (4, 3, &ids[3..], 3),
            Scope::Followers => (4, 3, &ids[3..], rng.index(3)),
            Scope::Broker | Scope::AllNodes => {
                // The fourth node has no vote, and leaves a partition without the victim.
                let (nodes, brokers) = rng.pick(&[(3, 3), (4, 4)]);
                let victim = rng.index(brokers + 1).min(brokers - 1);
                (nodes, brokers, &ids[..3], victim)
            }
        };
        let replicas = |first| {
            (first..first + REPLICAS)
                .map(|it| ids[it % brokers])
                .collect()
        };
        Self {
            nodes,
            brokers,
            voters: voters.to_vec(),
            shards,
            directories,
            // With these, every store of every node has a replica.
            partitions: (0..2 * brokers).map(|it| replicas(it / 2)).collect(),
            victim: ids[victim],
            fault,
            scope,
            sync_time: Duration::from_millis(rng.pick(&[700, 1_000, 1_500, 3_000])),
            direction: Direction::draw(rng),
        }
    }

    /// Returns whether the brokers with replicas are all healthy, or equally unhealthy.
    pub(super) fn is_false_alarm(&self) -> bool {
        matches!(self.scope, Scope::AllNodes | Scope::Controller)
    }

    pub(super) fn damages_batches(&self) -> bool {
        matches!(self.fault, Fault::FlippedBits | Fault::BadSectors)
    }

    /// Returns whether the fault strikes only once enough was written or opened, at any time.
    pub(super) fn may_strike_late(&self) -> bool {
        self.fault.fails_disk() || self.fault == Fault::FewDescriptors
    }

    /// Returns the causes with which the other nodes may describe the victim, if they must name one.
    pub(super) fn causes(&self) -> &'static [&'static str] {
        match self.fault {
            _ if self.scope != Scope::Broker => &[],
            Fault::HungDisk | Fault::HungReads => &["hung_disk"],
            Fault::SlowSyncs => &["slow_disk", "hung_disk"],
            Fault::HungShard => &["hung_shard"],
            Fault::BlockedPort => &["no_metadata"],
            Fault::Partition | Fault::Kill | Fault::PowerFailure | Fault::WrongClock => {
                &["no_heartbeat"]
            }
            _ => &[],
        }
    }
}
