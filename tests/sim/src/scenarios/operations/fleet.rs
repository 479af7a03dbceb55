//! The hosts of the cluster, with their configurations, processes and shards.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use broker::controller::ControllerDriver;
use broker::shard::Shard;
use config::NodeConfig;
use runtime::sim::{DiskImage, NodeHandle, Simulation};
use types::{ByteCount, NodeId};

use super::plan::Plan;
use super::{logins, security};
use crate::harness::broker::{Broker, CLUSTER_PORT, PORT, draw_config, hosts};
use crate::rng::Rng;
use crate::scenarios::node::script::{Directories, FIRST_DIRECTORY};
use crate::scenarios::transactions::group_timeout_ms;

pub(super) type Controllers = BTreeMap<NodeId, Rc<ControllerDriver>>;

/// The shards of every node that is running and ready.
pub(super) type Shards = BTreeMap<NodeId, Vec<Rc<Shard>>>;

pub(super) struct Host<'a> {
    pub(super) broker: Broker<'a>,
    /// Whether the operator intends the node to run.
    pub(super) is_member: bool,
    /// Whether the process was started and has not been stopped or killed since.
    pub(super) is_started: bool,
    /// The number of times that the node was started.
    pub(super) starts: u32,
    pub(super) cluster_port: u16,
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

pub(super) struct Fleet<'a> {
    /// A node that the only listed voter also lists, so that it joins instead of bootstrapping.
    pub(super) also_listed: Option<NodeId>,
    /// One of several voters that lists it too, because the quorum was recovered on that broker.
    pub(super) guide: Option<NodeId>,
    plan: Plan,
    hosts: BTreeMap<NodeId, Host<'a>>,
}

impl<'a> Fleet<'a> {
    /// Creates the hosts with empty disks, without starting them.
    pub(super) fn new(simulation: &'a Simulation, plan: &Plan, rng: &mut Rng) -> Self {
        let host = |(id, node): (i32, NodeHandle)| {
            let unconfigured = draw_config(Directories::One, &[], rng);
            let host = Host {
                broker: Broker::member(simulation, node, unconfigured),
                is_member: id <= plan.nodes,
                is_started: false,
                starts: 0,
                cluster_port: CLUSTER_PORT,
                session_timeout_ms: plan.session_timeouts_ms()[0],
                replica_lag_ms: rng.pick(&[1_000, 3_000]),
                backup: None,
                sizes: rng.fork(),
            };
            (NodeId(id), host)
        };
        let hosts = (1..).zip(hosts(simulation, plan.hosts()));
        Self {
            also_listed: None,
            guide: None,
            plan: plan.clone(),
            hosts: hosts.map(host).collect(),
        }
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host<'a> {
        self.hosts.get_mut(&node).expect("every node has a host")
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = (NodeId, &Host<'a>)> {
        self.hosts.iter().map(|(&node, host)| (node, host))
    }

    pub(super) fn handle(&self, node: NodeId) -> NodeHandle {
        self.hosts[&node].broker.node.clone()
    }

    /// Gives a stopped node an empty disk.
    pub(super) fn replace_disk(&mut self, node: NodeId) {
        let host = self.host(node);
        host.broker.node.restore_disk(&DiskImage::default());
        if let Some(backup) = &mut host.backup {
            backup.starts = None;
        }
    }

    /// Replaces the metadata log of a stopped node with the one on another disk.
    pub(super) fn replace_metadata(&self, node: NodeId, other: &DiskImage) {
        let mut disk = self.handle(node).copy_disk();
        disk.replace_directory(&Path::new(FIRST_DIRECTORY).join("metadata"), other);
        self.handle(node).restore_disk(&disk);
    }

    /// Moves the files out of a stopped node's `metadata/`, and keeps that directory.
    pub(super) fn clear_metadata(&self, node: NodeId) {
        let (handle, directory) = (
            self.handle(node),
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

    pub(super) fn select(&self, condition: impl Fn(&Host<'a>) -> bool) -> Vec<NodeId> {
        self.hosts()
            .filter(|(_, host)| condition(host))
            .map(|(node, _)| node)
            .collect()
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        self.select(|host| host.is_member)
    }

    /// Returns the nodes in `quorum.voters`.
    pub(super) fn listed(&self) -> Vec<NodeId> {
        (1..=self.plan.voters).map(NodeId).collect()
    }

    pub(super) fn shards(&self) -> Shards {
        let started = self.hosts().filter(|(_, host)| host.is_started);
        started
            .filter_map(|(node, host)| Some((node, host.broker.shards()?)))
            .collect()
    }

    pub(super) fn controllers(&self) -> Controllers {
        let started = self.hosts().filter(|(_, host)| host.is_started);
        started
            .filter_map(|(node, host)| Some((node, host.broker.controller()?)))
            .collect()
    }

    /// Returns a node's configuration. A running node keeps the addresses that it was started with.
    pub(super) fn config(&self, node: NodeId, has_voters: bool) -> NodeConfig {
        let host = &self.hosts[&node];
        let address = |host: &Host<'_>| host.broker.node.address(host.cluster_port);
        let mut settings = vec![
            format!("node.id={node}"),
            format!("advertised={}", host.broker.node.address(PORT)),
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
        ];
        if self.plan.has_acls {
            settings.extend(security::SETTINGS.map(str::to_owned));
            settings.extend(logins::settings(&host.broker.node));
        }
        if has_voters {
            let voter = |voter: &NodeId| format!("{voter}@{}", address(&self.hosts[voter]));
            let mut listed = self.listed();
            let lists_more = listed == [node] || self.guide == Some(node);
            let more = self.also_listed.filter(|it| !listed.contains(it));
            listed.extend(more.filter(|_| lists_more));
            let voters: Vec<String> = listed.iter().map(voter).collect();
            if !self.plan.is_broker(node) {
                settings.push("process.roles=controller".to_owned());
            }
            settings.push(format!("quorum.voters={}", voters.join(",")));
            settings.push(format!("cluster.listen={}", address(host)));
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
