//! The state and main loop of one simulation run.

use std::collections::BTreeMap;
use std::time::Duration;

use controller::image::BrokerEpoch;
use controller::request::{IsrProposal, Registration};
use controller::{
    BrokerLeases, Controller, DecideError, Image, LogEnds, Record, Reply, Request, Settings,
    snapshot,
};
use types::{Monotonic, NodeId, PartitionIndex, TopicPartition};

use crate::simulation::invariants;
use crate::simulation::node::{Disk, LogRecord, Node};
use crate::support::{Harness, Schema};
use rng::Rng;

pub(crate) const LEASE: Duration = Duration::from_millis(1_500);

/// An in-flight request, which may be delayed or duplicated.
#[derive(Clone)]
#[expect(clippy::large_enum_variant, reason = "few are in flight at a time")]
pub(crate) enum Message {
    Proposal(NodeId, BrokerEpoch, IsrProposal),
    Registration(u64, Registration),
}

pub(crate) struct World {
    pub(crate) rng: Rng,
    pub(crate) harness: Harness,
    pub(crate) nodes: Vec<Node>,
    pub(crate) ends: LogEnds,
    /// The committed records of each partition.
    pub(crate) committed: BTreeMap<TopicPartition, Vec<LogRecord>>,
    pub(crate) brokers: BrokerLeases,
    pub(crate) now: Monotonic,
    /// The time at which the current controller became active.
    pub(crate) active_since: Monotonic,
    pub(crate) in_flight: Vec<Message>,
    /// Whether fault injection has ended.
    pub(crate) is_healed: bool,
    /// A source of unique numbers for broker starts, records and disks.
    pub(crate) count: u64,
    /// The start number of each broker's latest accepted registration.
    pub(crate) accepted: BTreeMap<NodeId, u64>,
    /// The time of each registration's last heartbeat, and the highest revision that it reported.
    pub(crate) heartbeats: BTreeMap<(NodeId, BrokerEpoch), (Monotonic, u64)>,
    /// For each stopping broker, the revision in which other brokers lead its partitions.
    pub(crate) handover_revisions: BTreeMap<NodeId, u64>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let racks = 1 + rng.below(3);
        let count = match racks {
            1 => 3 + rng.below(3),
            2 => 4,
            _ => 3 * (1 + rng.below(2)),
        };
        let nodes = (0..count).map(|index| Node {
            id: NodeId(i32::try_from(index).unwrap() + 1),
            rack: (racks > 1).then(|| format!("rack-{}", index % racks)),
            disk: Disk::blank(u64::try_from(index).unwrap()),
            spare_disk: None,
            process: None,
        });
        let harness = Harness::empty(Settings::default());
        let now = Monotonic::ZERO.after(Duration::from_secs(100));
        let mut world = Self {
            rng,
            nodes: nodes.collect(),
            ends: LogEnds::default(),
            committed: BTreeMap::new(),
            brokers: BrokerLeases::new(LEASE, harness.image(), now),
            harness,
            now,
            active_since: now,
            in_flight: Vec::new(),
            is_healed: false,
            count: 100,
            accepted: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            handover_revisions: BTreeMap::new(),
        };
        world.bootstrap();
        for _ in 0..5 {
            for node in 0..world.nodes.len() {
                world.start(node);
                world.send_heartbeat(node);
                world.catch_up(node);
            }
        }
        for _ in 0..4 {
            world.create();
        }
        world
    }

    /// Registers the first broker, sometimes at the metadata level of an old release.
    fn bootstrap(&mut self) {
        let level_max = if self.rng.percent(20) { 1 } else { 2 };
        let start = self.next();
        self.nodes[0].start(start);
        let node = &self.nodes[0];
        let registration = node.registration(node.process.as_ref().unwrap(), false);
        let registration = Registration {
            level_max,
            ..registration
        };
        let epoch = self.handle_registration(start, registration).unwrap();
        self.nodes[0].process.as_mut().unwrap().epoch = Some(epoch);
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    pub(crate) fn image(&self) -> &Image {
        self.harness.image()
    }

    pub(crate) fn commit(&mut self, request: &Request) -> Result<Reply, DecideError> {
        let before = self.image().clone();
        let reply = self.harness.commit(request);
        invariants::check(&before, self.image(), request);
        reply
    }

    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        let topics = self.image().topics();
        let ids = topics.flat_map(|topic| {
            let count = i32::try_from(topic.partitions.len()).unwrap();
            (0..count).map(|index| TopicPartition {
                topic: topic.id,
                partition: PartitionIndex::new(index).unwrap(),
            })
        });
        ids.collect()
    }

    pub(crate) fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            let node = self.rng.below(self.nodes.len());
            match self.rng.below(1_000) {
                0..450 => self.work(node),
                450..550 => self.sync(node),
                550..680 => self.catch_up(node),
                680..780 => self.deliver(),
                780..920 => self.send_heartbeat(node),
                920..940 => {
                    let ms = self.rng.below(600);
                    self.advance_time(u64::try_from(ms).unwrap());
                }
                940..946 => self.kill(node),
                946..962 => (0..self.nodes.len()).for_each(|node| self.start(node)),
                962..965 => self.inject_fault(node),
                965 => self.swap_disks(node),
                966..970 => self.change_controller(),
                970..982 => self.report_log_ends(node),
                982..986 => {
                    let partitions = self.partitions();
                    self.rng
                        .pick(&partitions)
                        .into_iter()
                        .for_each(|id| self.crash_leader(id));
                }
                _ => self.admin_request(),
            }
        }
    }

    /// Ends fault injection, lets the cluster converge, and checks that every partition with a
    /// leader has recovered.
    pub(crate) fn heal(&mut self) {
        for node in 0..self.nodes.len() {
            self.stop_cleanly(node);
        }
        self.raise_level();
        self.is_healed = true;
        for round in 0..60 {
            for node in 0..self.nodes.len() {
                self.start(node);
                self.send_heartbeat(node);
                self.catch_up(node);
                for id in self.partitions() {
                    if round < 40 {
                        self.write(node, id);
                    }
                    self.fetch(node, id);
                    self.propose(node, id);
                }
                self.sync(node);
            }
            while !self.in_flight.is_empty() {
                self.deliver();
            }
            self.advance_time(50);
        }
        for id in self.partitions() {
            let partition = self.image().partition(id).unwrap();
            let summary = crate::cluster::summary(partition);
            if partition.leader.is_some() {
                let replicas = partition.replicas.len();
                assert_eq!(partition.isr().count(), replicas, "{id} stays {summary}");
                assert!(!partition.is_being_reassigned(), "{id} stays {summary}");
            }
        }
    }

    /// Returns a fingerprint for comparing runs.
    pub(crate) fn trace(&self) -> Vec<u8> {
        snapshot::encode(self.image())
    }

    /// Fails over to a new controller, which loads a snapshot and replays the records after it.
    fn change_controller(&mut self) {
        let log = &self.harness.log;
        let snapshot_index = self.rng.below(log.len() + 1);
        let mut image = Image::empty();
        for (index, bytes) in log.iter().enumerate() {
            if index == snapshot_index {
                image = snapshot::decode(&snapshot::encode(&image)).unwrap();
            }
            image.apply(&Record::decode(bytes).unwrap()).unwrap();
        }
        assert_eq!(
            &image,
            self.harness.image(),
            "replay produced a different image"
        );
        self.harness.controller = Controller::new(Settings::default(), Box::new(Schema), image);
        self.active_since = self.now;
        self.brokers = BrokerLeases::new(LEASE, self.harness.image(), self.now);
        self.ends = LogEnds::default();
    }
}
