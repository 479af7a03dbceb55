//! The faults of a mirror run. Each one is over when its method returns, but a cluster may still be
//! recovering from it.

use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource, Election, PartitionKey};
use mirror::Side;
use runtime::sim::{Crash, DiskPlan, NodeHandle};
use types::NodeId;

use super::copier::CHANGES;
use super::ledger::{Checked, fail};
use super::operator::TIMEOUT;
use super::plan::TAKEN;
use super::run::{COPIERS, Run};
use crate::harness::link::pause;
use crate::history::{Event, Fault};
use crate::scenarios::node::script::InjectedFault;

#[derive(Clone, Copy, Debug)]
enum NodeFault {
    Crash(Crash),
    /// All nodes of the cluster lose power.
    Blackout,
    Stop,
    /// The node's connections are reset.
    Reset,
    Pause,
    SlowDisk,
    /// The node and some of the others cannot reach each other. Clients can still reach every node.
    Partition,
}

const NODE_FAULTS: [NodeFault; 8] = [
    NodeFault::Crash(Crash::Process),
    NodeFault::Crash(Crash::Power),
    NodeFault::Blackout,
    NodeFault::Stop,
    NodeFault::Reset,
    NodeFault::Pause,
    NodeFault::SlowDisk,
    NodeFault::Partition,
];

#[derive(Clone, Copy, Debug)]
enum CopierFault {
    Kill,
    Pause,
    /// The copiers and one cluster cannot reach each other.
    Partition(Side),
    /// One kind of request does not reach the target.
    Stuck,
}

const COPIER_FAULTS: [CopierFault; 6] = [
    CopierFault::Kill,
    CopierFault::Kill,
    CopierFault::Pause,
    CopierFault::Partition(Side::Source),
    CopierFault::Partition(Side::Target),
    CopierFault::Stuck,
];

impl Run<'_> {
    pub(super) fn inject_fault(&mut self) -> Checked {
        if self.rng.percent(50) {
            return self.disturb_copiers(|run| {
                if run.rng.percent(30) {
                    run.disturb_node()?;
                }
                run.wait(2_500)
            });
        }
        self.disturb_node()
    }

    /// Disturbs one or both copiers while something else happens.
    pub(super) fn disturb_copiers(
        &mut self,
        meanwhile: impl FnOnce(&mut Self) -> Checked,
    ) -> Checked {
        let fault = self.rng.pick(&COPIER_FAULTS);
        let chosen = self.rng.pick(&[&COPIERS[..], &COPIERS, &[0], &[1]]);
        self.trace(&format!("{fault:?}, copiers {chosen:?}"));
        let running = chosen.iter().filter_map(|it| self.copiers.get(it));
        let hosts: Vec<NodeHandle> = running.map(|it| it.0.clone()).collect();
        let mut links = Vec::new();
        match fault {
            CopierFault::Kill => chosen.iter().for_each(|&it| self.kill_copier(it)),
            CopierFault::Pause => hosts.iter().for_each(|it| self.simulation.pause(it)),
            CopierFault::Partition(side) => links = self.cut(&hosts, side),
            CopierFault::Stuck => self.state.stuck.set(Some(self.rng.pick(&CHANGES))),
        }
        meanwhile(self)?;
        self.trace(&format!("{fault:?} ends"));
        self.state.stuck.set(None);
        self.restore(&links);
        for host in &hosts {
            self.simulation.resume(host);
        }
        for &index in chosen {
            self.start_copier(index);
        }
        Ok(())
    }

    pub(super) fn disturb_node(&mut self) -> Checked {
        let (fault, side) = (self.rng.pick(&NODE_FAULTS), self.rng.pick(&Side::BOTH));
        let count = self.cluster(side).nodes.len();
        let index = self.rng.index(count);
        self.trace(&format!("{fault:?}, node {} of {side}", index + 1));
        self.start_node(side, index);
        let host = self.cluster(side).nodes[index].node.clone();
        match fault {
            NodeFault::Crash(crash) => {
                self.crash(side, index, crash);
                self.wait(1_500)?;
                self.start_node(side, index);
            }
            NodeFault::Blackout => {
                (0..count).for_each(|index| self.crash(side, index, Crash::Power));
                for index in 0..count {
                    self.wait(100)?;
                    self.start_node(side, index);
                }
            }
            NodeFault::Stop => {
                self.cluster(side).nodes[index].request_stop();
                self.expect("a node does not stop", |_| !host.is_running())?;
                if let Some(failure) = self.cluster(side).nodes[index].failure() {
                    return fail("progress", format!("a node stopped with {failure}"));
                }
                self.wait(500)?;
                self.start_node(side, index);
            }
            NodeFault::Reset => {
                self.simulation.reset_connections(&host);
            }
            NodeFault::Pause => {
                self.simulation.pause(&host);
                self.wait(2_000)?;
                self.simulation.resume(&host);
            }
            NodeFault::SlowDisk => {
                host.set_disk(InjectedFault::SlowDisk.disk());
                self.wait(1_000)?;
                host.set_disk(DiskPlan::default());
            }
            NodeFault::Partition => {
                let links = self.cut(&[host], side);
                self.wait(3_000)?;
                self.restore(&links);
            }
        }
        Ok(())
    }

    /// Cuts most links between some hosts and the other nodes of a cluster, and returns them.
    fn cut(&mut self, hosts: &[NodeHandle], side: Side) -> Vec<(NodeHandle, NodeHandle)> {
        let mut links = Vec::new();
        for near in hosts {
            let nodes = self.cluster(side).nodes.iter().map(|it| &it.node);
            for far in nodes.filter(|it| it.address(0) != near.address(0)) {
                links.extend([(near.clone(), far.clone()), (far.clone(), near.clone())]);
            }
        }
        links.retain(|_| self.rng.percent(70));
        for (from, to) in &links {
            self.simulation.cut_link(from, to);
        }
        links
    }

    fn restore(&self, links: &[(NodeHandle, NodeHandle)]) {
        for (from, to) in links {
            self.simulation.restore_link(from, to);
        }
    }

    /// Keeps the follower of a source partition from replicating while something else happens, so
    /// that the high watermark stands still. The follower either stays in the ISR for a while, or
    /// leaves it too small. Returns once the source has committed its logs again.
    pub(super) fn stall_follower(
        &mut self,
        key: &PartitionKey,
        meanwhile: impl FnOnce(&mut Self) -> Checked,
    ) -> Checked {
        let mut nodes: Vec<NodeId> = {
            let image = self.state.source.image.borrow();
            let topic = image.topic_named(&key.0).expect("the topic exists");
            let index = usize::try_from(key.1).expect("partitions are numbered from 0");
            let replicas = topic.partitions[index].replicas.iter();
            replicas.map(|it| it.node).collect()
        };
        let leader = self.state.source.leadership(key).map(|it| NodeId(it.0));
        nodes.sort_by_key(|&it| Some(it) != leader);
        self.trace(&format!("node {} stalls as a follower", nodes[1].0));
        let indexes = [nodes[0], nodes[1]];
        let indexes = indexes.map(|it| usize::try_from(it.0 - 1).expect("node IDs start at 1"));
        let [leader, follower] =
            indexes.map(|it| self.cluster(Side::Source).nodes[it].node.clone());
        let mut links = Vec::new();
        if self.rng.percent(50) {
            self.require_both_replicas(&key.0)?;
            self.crash(Side::Source, indexes[1], Crash::Process);
            self.until(Duration::from_millis(1_500), |_| false)?;
        } else if self.rng.percent(70) {
            self.simulation.cut_link(&leader, &follower);
            links.push((leader, follower.clone()));
        } else {
            let sync_time = Duration::from_secs(2);
            follower.set_disk(DiskPlan {
                sync_latency: (sync_time, sync_time),
                ..DiskPlan::default()
            });
        }
        meanwhile(self)?;
        self.restore(&links);
        follower.set_disk(DiskPlan::default());
        self.heal(Side::Source)?;
        self.expect("the source does not commit its log", |it| {
            it.is_stable(Side::Source)
        })
    }

    fn require_both_replicas(&mut self, topic: &str) -> Checked {
        const KEY: &str = "min.insync.replicas";
        let change = ConfigChange {
            name: KEY.to_owned(),
            value: Some("2".to_owned()),
        };
        let request = admin::alter_configs(&ConfigResource::Topic(topic.to_owned()), &[change]);
        let mut caller = self.caller(Side::Source);
        self.finish("a change of a config", async {
            while caller.site().config(topic, KEY).is_none() {
                caller.call_any(&request).await;
                pause(&mut caller.rng, 10, 50).await;
            }
        })
    }

    pub(super) fn crash(&self, side: Side, index: usize, crash: Crash) {
        let (state, plan) = (&self.state, &self.state.plan);
        state.context.record_event(Event::Failed(match crash {
            Crash::Process => Fault::Kill,
            Crash::Power => Fault::PowerFailure,
        }));
        // The topics of such a source have `durability=os`.
        let is_fragile = side == Side::Source && plan.loses_records && plan.source_nodes == 1;
        if is_fragile && crash == Crash::Power {
            let names = state.source.partitions().into_iter().map(|it| it.0);
            state.ledger.borrow_mut().lossy.extend(names);
        }
        self.cluster(side).nodes[index].crash(crash);
    }

    /// Makes the source lose records that a copier may have read. The copiers often miss the
    /// moment, so that the source has other records at those offsets when they return.
    pub(super) fn lose_records(&mut self) -> Checked {
        self.heal(Side::Source)?;
        self.trace("the source loses records");
        let elected = if self.state.plan.source_nodes == 1 {
            self.lose_power()?;
            Vec::new()
        } else {
            self.kill_only_replica_in_sync()?
        };
        let recover = |run: &mut Self| {
            run.elect_uncleanly(&elected)?;
            run.heal(Side::Source)?;
            run.wait(3_000)
        };
        if self.rng.percent(70) {
            return self.disturb_copiers(recover);
        }
        recover(self)
    }

    fn lose_power(&mut self) -> Checked {
        let host = self.cluster(Side::Source).nodes[0].node.clone();
        let sync_time = Duration::from_millis(self.rng.between(100, 800));
        host.set_disk(DiskPlan {
            sync_latency: (sync_time, sync_time),
            ..DiskPlan::default()
        });
        self.wait(1_000)?;
        self.crash(Side::Source, 0, Crash::Power);
        host.set_disk(DiskPlan::default());
        Ok(())
    }

    /// Lets a node fall out of sync, kills the node that has the other replicas, and restarts the
    /// first. Returns some of the partitions that are offline now.
    fn kill_only_replica_in_sync(&mut self) -> Checked<Vec<PartitionKey>> {
        let state = self.state.clone();
        let replicas_of = |(name, index): &PartitionKey| {
            let image = state.source.image.borrow();
            let partition = &image.topic_named(name)?.partitions[usize::try_from(*index).ok()?];
            let mut nodes: Vec<NodeId> = partition.replicas.iter().map(|it| it.node).collect();
            nodes.sort_unstable();
            Some(nodes)
        };
        let mut keys = state.source.partitions();
        keys.retain(|it| it.0 != TAKEN);
        let nodes = replicas_of(&keys[self.rng.index(keys.len())]).expect("the partition exists");
        keys.retain(|it| replicas_of(it).as_ref() == Some(&nodes));
        let behind = self.rng.index(2);
        let [behind, ahead] = [nodes[behind], nodes[1 - behind]]
            .map(|it| usize::try_from(it.0 - 1).expect("node IDs start at 1"));
        self.crash(Side::Source, behind, Crash::Process);
        self.until(Duration::from_millis(800), |_| false)?;
        self.wait(1_500)?;
        self.crash(Side::Source, ahead, Crash::Process);
        self.start_node(Side::Source, behind);
        Ok(keys)
    }

    fn elect_uncleanly(&mut self, keys: &[PartitionKey]) -> Checked {
        if keys.is_empty() {
            return Ok(());
        }
        self.trace(&format!("an unclean election of {keys:?}"));
        let names = keys.iter().map(|it| it.0.clone());
        self.state.ledger.borrow_mut().lossy.extend(names);
        let mut caller = self.caller(Side::Source);
        let request = admin::elect_leaders(Election::Unclean, Some(keys), TIMEOUT);
        let nodes = &self.cluster(Side::Source).nodes;
        let is_led = |key: &PartitionKey| {
            let site = &self.state.source;
            let leader = site
                .leadership(key)
                .and_then(|it| usize::try_from(it.0).ok());
            site.log(key).is_none() || leader.is_some_and(|it| nodes[it - 1].node.is_running())
        };
        self.finish("an unclean election", async {
            while !keys.iter().all(is_led) {
                caller.call_any(&request).await;
                pause(&mut caller.rng, 20, 100).await;
            }
        })
    }
}
