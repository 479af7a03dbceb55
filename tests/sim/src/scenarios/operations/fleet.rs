//! What the operator knows about each host: its membership, configuration and backup.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use broker::controller::ControllerDriver;
use broker::shard::Shard;
use config::NodeConfig;
use runtime::sim::DiskImage;
use types::{ByteCount, NodeId};

use super::plan::Plan;
use super::{logins, security};
use crate::harness::cluster::Cluster;
use crate::harness::settings::{Directories, FIRST_DIRECTORY, draw_config};
use crate::rng::Rng;
use crate::scenarios::transactions::group_timeout_ms;

pub(super) type Controllers = BTreeMap<NodeId, Rc<ControllerDriver>>;

/// The shards of every node that is running and ready.
pub(super) type Shards = BTreeMap<NodeId, Vec<Rc<Shard>>>;

pub(super) struct Host {
    /// Whether the operator intends the node to run.
    pub(super) is_member: bool,
    /// The number of times that the node was started.
    pub(super) starts: u32,
    pub(super) session_timeout_ms: u64,
    pub(super) replica_lag_ms: u64,
    pub(super) backup: Option<Backup>,
    /// Cloned to draw the configured sizes, so that they are the same on every start.
    sizes: Rng,
}

/// A copy of a node's disk.
#[derive(Clone)]
pub(super) struct Backup {
    pub(super) disk: DiskImage,
    /// [`Host::starts`] at the time, or `None` once the node has had another data directory.
    pub(super) starts: Option<u32>,
    pub(super) voters: Vec<NodeId>,
}

pub(super) struct Fleet {
    /// A node that the only listed voter also lists, so that it joins instead of bootstrapping.
    pub(super) also_listed: Option<NodeId>,
    /// One of several voters that lists it too, because the quorum was recovered on that broker.
    pub(super) guide: Option<NodeId>,
    cluster: Rc<Cluster>,
    plan: Plan,
    hosts: BTreeMap<NodeId, Host>,
}

impl Fleet {
    pub(super) fn new(cluster: &Rc<Cluster>, plan: &Plan, rng: &mut Rng) -> Self {
        let host = |node: NodeId| {
            // Each start replaces this.
            (cluster.node(node)).configure(draw_config(Directories::One, &[], rng));
            let host = Host {
                is_member: node.0 <= plan.nodes,
                starts: 0,
                session_timeout_ms: plan.session_timeouts_ms()[0],
                replica_lag_ms: rng.pick(&[1_000, 3_000]),
                backup: None,
                sizes: rng.fork(),
            };
            (node, host)
        };
        Self {
            also_listed: None,
            guide: None,
            cluster: Rc::clone(cluster),
            plan: plan.clone(),
            hosts: cluster.ids().into_iter().map(host).collect(),
        }
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).expect("every node has a host")
    }

    /// Gives a stopped node an empty disk.
    pub(super) fn replace_disk(&mut self, node: NodeId) {
        self.cluster.host(node).restore_disk(&DiskImage::default());
        if let Some(backup) = &mut self.host(node).backup {
            backup.starts = None;
        }
    }

    /// Replaces the metadata log of a stopped node with the one on another disk.
    pub(super) fn replace_metadata(&self, node: NodeId, other: &DiskImage) {
        let mut disk = self.cluster.host(node).copy_disk();
        disk.replace_directory(&Path::new(FIRST_DIRECTORY).join("metadata"), other);
        self.cluster.host(node).restore_disk(&disk);
    }

    /// Moves the files out of a stopped node's `metadata/`, and keeps that directory.
    pub(super) fn clear_metadata(&self, node: NodeId) {
        let (handle, directory) = (
            self.cluster.host(node),
            Path::new(FIRST_DIRECTORY).join("metadata"),
        );
        let mut disk = handle.copy_disk();
        for (path, _) in handle.files() {
            if path.starts_with(&directory) {
                disk.replace_directory(&path, &DiskImage::default());
            }
        }
        handle.restore_disk(&disk);
    }

    pub(super) fn select(&self, condition: impl Fn(&Host) -> bool) -> Vec<NodeId> {
        let hosts = self.hosts.iter().filter(|(_, host)| condition(host));
        hosts.map(|(&node, _)| node).collect()
    }

    /// Returns the nodes that were started, and have not been stopped or killed since.
    pub(super) fn started(&self) -> Vec<NodeId> {
        let nodes = self.cluster.nodes().filter(|(_, it)| it.is_started());
        nodes.map(|(node, _)| node).collect()
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        self.select(|host| host.is_member)
    }

    /// Returns the nodes in `quorum.voters`.
    pub(super) fn listed(&self) -> Vec<NodeId> {
        (1..=self.plan.voters).map(NodeId).collect()
    }

    pub(super) fn shards(&self) -> Shards {
        let started = self.cluster.nodes().filter(|(_, it)| it.is_started());
        started
            .filter_map(|(node, broker)| Some((node, broker.shards()?)))
            .collect()
    }

    pub(super) fn controllers(&self) -> Controllers {
        let started = self.cluster.nodes().filter(|(_, it)| it.is_started());
        started
            .filter_map(|(node, broker)| Some((node, broker.controller()?)))
            .collect()
    }

    /// Returns a node's configuration. A running node keeps the addresses that it was started with.
    pub(super) fn config(&self, node: NodeId, has_voters: bool) -> NodeConfig {
        self.config_with(node, has_voters, &security::SETTINGS)
    }

    pub(super) fn config_without_authorizer(&self, node: NodeId) -> NodeConfig {
        self.config_with(node, true, &[])
    }

    fn config_with(&self, node: NodeId, has_voters: bool, authorizer: &[&str]) -> NodeConfig {
        let host = &self.hosts[&node];
        let mut voters = self.listed();
        let lists_more = voters == [node] || self.guide == Some(node);
        let more = self.also_listed.filter(|it| !voters.contains(it));
        voters.extend(more.filter(|_| lists_more));
        let mut settings = (self.cluster).membership(node, if has_voters { &voters } else { &[] });
        settings.extend([
            format!("min.insync.replicas={}", self.plan.min_isr),
            format!("broker.session.timeout.ms={}", host.session_timeout_ms),
            format!("replica.lag.time.max.ms={}", host.replica_lag_ms),
            format!(
                "group.consumer.session.timeout.ms={}",
                group_timeout_ms(self.plan.latency)
            ),
            "default.replication.factor=2".to_owned(),
            "log.roll.ms=500".to_owned(),
            "log.cleaner.backoff.ms=150".to_owned(),
            "log.retention.check.interval.ms=200".to_owned(),
        ]);
        if self.plan.has_acls {
            settings.extend(authorizer.iter().map(|&it| it.to_owned()));
            settings.extend(logins::settings(self.cluster.host(node)));
        }
        if has_voters && !self.plan.is_broker(node) {
            settings.push("process.roles=controller".to_owned());
        }
        let mut config = draw_config(Directories::One, &settings, &mut host.sizes.clone());
        config.journal_size_max = ByteCount::mib(1);
        config.offsets_partitions = 1;
        // The command line does the same for a dedicated controller.
        if !config.is_broker() {
            config.listen.clear();
        }
        config
    }
}
