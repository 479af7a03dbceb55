//! The cluster and the fault of a run.

use std::time::Duration;

use types::ByteCount;

use crate::rng::Rng;
use crate::scenarios::node::script::{Directories, FIRST_DIRECTORY, SECOND_DIRECTORY};

/// The number of replicas of each partition.
const REPLICAS: usize = 3;

/// A fault that lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// No operation completes below a path of the victim.
    HungDirectory(&'static str),
    /// Every sync below a path of the victim takes this long.
    SlowDirectory(&'static str, Duration),
    HungShard(u16),
    /// A firewall drops the connections to the victim's port for other nodes.
    BlockedPort,
    /// The victim's packets to the other nodes are lost, or theirs to the victim, or both.
    Cut {
        out: bool,
        back: bool,
    },
    /// Like [`Self::Cut`], but the victim keeps its contact with the only voter, which has no
    /// replica.
    CutFromFollowers {
        out: bool,
        back: bool,
    },
    /// Every sync of every node takes this long.
    AllDisksSlow(Duration),
    /// Every disk writes only this much per second, and the producers saturate it.
    AllDisksCapped(ByteCount),
    /// The victim is the only voter and has no replica. It freezes, or its disk hangs.
    ControllerOutage {
        is_disk_hung: bool,
    },
}

impl Fault {
    /// Returns whether the brokers with replicas are all healthy, or equally unhealthy.
    pub(super) fn is_false_alarm(self) -> bool {
        matches!(
            self,
            Self::AllDisksSlow(_) | Self::AllDisksCapped(_) | Self::ControllerOutage { .. }
        )
    }

    /// Returns the causes with which the other nodes may describe the victim.
    pub(super) fn causes(self) -> &'static [&'static str] {
        match self {
            Self::HungDirectory(_) => &["hung_disk"],
            Self::SlowDirectory(..) => &["slow_disk", "hung_disk"],
            Self::HungShard(_) => &["hung_shard"],
            Self::BlockedPort => &["no_metadata"],
            Self::Cut { .. } => &["no_heartbeat"],
            Self::CutFromFollowers { .. }
            | Self::AllDisksSlow(_)
            | Self::AllDisksCapped(_)
            | Self::ControllerOutage { .. } => &[],
        }
    }
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) nodes: usize,
    /// The indexes of the voters.
    pub(super) voters: Vec<usize>,
    pub(super) shards: u16,
    pub(super) directories: Directories,
    /// The indexes of each partition's nodes, with the leader first.
    pub(super) partitions: Vec<Vec<usize>>,
    /// The index of the node with the fault.
    pub(super) victim: usize,
    pub(super) fault: Fault,
}

impl Plan {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let (shards, directories) = (rng.pick(&[1, 2]), Directories::draw(rng));
        let fault = draw_fault(shards, directories, rng);
        let (nodes, brokers, voters, victim) = if let Fault::ControllerOutage { .. } = fault {
            (4, 3, vec![3], 3)
        } else if let Fault::CutFromFollowers { .. } = fault {
            (4, 3, vec![3], rng.index(3))
        } else {
            // The fourth node has no vote, and leaves a partition without the victim.
            let nodes = rng.pick(&[3, 4]);
            let victim = rng.index(nodes + 1).min(nodes - 1);
            (nodes, nodes, vec![0, 1, 2], victim)
        };
        let replicas = |first: usize| (first..first + REPLICAS).map(|it| it % brokers).collect();
        Self {
            nodes,
            voters,
            shards,
            directories,
            // With these, every store of every node has a replica.
            partitions: (0..2 * brokers).map(|it| replicas(it / 2)).collect(),
            victim,
            fault,
        }
    }
}

fn draw_fault(shards: u16, directories: Directories, rng: &mut Rng) -> Fault {
    let directory = match directories {
        Directories::One => "/",
        Directories::Two => rng.pick(&["/", FIRST_DIRECTORY, SECOND_DIRECTORY]),
    };
    let sync_time = Duration::from_millis(rng.pick(&[700, 1_000, 1_500, 3_000]));
    let (out, back) = rng.pick(&[(true, false), (false, true), (true, true)]);
    match rng.between(1, 15) {
        1..=2 => Fault::HungDirectory(directory),
        3..=4 => Fault::SlowDirectory(directory, sync_time),
        5..=6 => Fault::HungShard(rng.pick(&[0, shards - 1, shards - 1])),
        7..=8 => Fault::BlockedPort,
        9..=10 => Fault::Cut { out, back },
        15 => Fault::CutFromFollowers { out, back },
        11 => Fault::AllDisksSlow(sync_time),
        12 => Fault::AllDisksCapped(ByteCount::mib(2)),
        _ => Fault::ControllerOutage {
            is_disk_hung: rng.percent(50),
        },
    }
}
