//! The nodes of one cluster, and what their shards hold between two steps of the simulation.

use std::rc::Rc;

use broker::partition::Role;
use broker::shard::Shard;
use controller::image::ReplicaState;
use runtime::sim::{NodeHandle, Simulation};

use super::ledger::Bounds;
use super::logs::Log;
use super::state::Site;
use crate::harness::broker::{Broker, CLUSTER_PORT, PORT, draw_config, hosts};
use crate::rng::Rng;
use crate::scenarios::node::script::Directories;

pub(super) struct Cluster<'a> {
    /// The node with the ID 1 comes first.
    pub(super) nodes: Vec<Broker<'a>>,
}

impl<'a> Cluster<'a> {
    /// Creates the nodes with empty disks, without starting them.
    pub(super) fn new(simulation: &'a Simulation, count: i32, rng: &mut Rng) -> Self {
        let hosts = hosts(simulation, count);
        let voter = |(id, host): (i32, &NodeHandle)| format!("{id}@{}", host.address(CLUSTER_PORT));
        let voters: Vec<String> = (1..).zip(&hosts).map(voter).collect();
        let member = |(id, host): (i32, NodeHandle)| {
            let mut settings = vec![
                format!("node.id={id}"),
                format!("advertised={}", host.address(PORT)),
                "log.retention.check.interval.ms=200".to_owned(),
                "log.cleaner.backoff.ms=150".to_owned(),
                "log.roll.ms=1000".to_owned(),
            ];
            if count > 1 {
                settings.extend([
                    format!("quorum.voters={}", voters.join(",")),
                    // With two replicas, a quorum remains to elect one that is out of sync.
                    "default.replication.factor=2".to_owned(),
                    "broker.session.timeout.ms=500".to_owned(),
                ]);
            }
            let mut config = draw_config(Directories::One, &settings, rng);
            config.offsets_partitions = config.offsets_partitions.min(2);
            Broker::member(simulation, host, config)
        };
        let nodes = (1..).zip(hosts).map(member).collect();
        Self { nodes }
    }

    pub(super) fn site(&self) -> Site {
        Site::new(self.nodes.iter().map(|it| it.node.address(PORT)).collect())
    }

    /// Returns the shards of the nodes that are ready.
    fn shards(&self) -> Vec<Rc<Shard>> {
        let shards = self.nodes.iter().filter_map(Broker::shards);
        shards.flatten().collect()
    }

    /// Tells the clients about the newest metadata. Returns whether it has changed.
    pub(super) fn publish(&self, site: &Site) -> bool {
        let shards = self.shards();
        let Some(newest) = shards.iter().max_by_key(|it| it.image().revision()) else {
            return false;
        };
        let image = newest.image();
        if (shards.iter()).all(|it| it.image().revision() == image.revision()) {
            (site.known_to_all.borrow_mut()).extend(image.topics().map(|it| it.id));
        }
        let is_newer = image.revision() > site.image.borrow().revision();
        if is_newer {
            site.image.replace(image.clone());
        }
        is_newer
    }

    /// Returns the offsets of every replica, and whether it leads.
    pub(super) fn replicas(&self) -> Vec<(Log, Bounds, bool)> {
        let partitions = self.shards().into_iter().flat_map(|it| it.partitions());
        let replicas = partitions.map(|partition| {
            let (id, positions) = (partition.id(), partition.log().positions());
            let bounds = Bounds {
                start: positions.start.get(),
                last_stable: positions.last_stable.get(),
                high_watermark: positions.high_watermark.get(),
                end: positions.end.get(),
            };
            let leads = partition.role() != Role::Follower;
            ((id.topic, id.partition.get()), bounds, leads)
        });
        replicas.collect()
    }

    /// Returns whether every node has the same metadata, in which all replicas are in sync.
    pub(super) fn is_healthy(&self, site: &Site) -> bool {
        let image = site.image.borrow();
        let active = image.brokers().filter(|(_, it)| !it.is_fenced).count();
        let partitions = image.topics().flat_map(|it| &it.partitions);
        let mut replicas = partitions.flat_map(|it| &it.replicas);
        self.nodes.iter().all(|it| it.shards().is_some())
            && (self.shards().iter()).all(|it| it.image().revision() == image.revision())
            && active == self.nodes.len()
            && replicas.all(|it| it.state == ReplicaState::InSync)
    }
}
