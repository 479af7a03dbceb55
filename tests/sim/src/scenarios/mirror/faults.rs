//! The faults of a mirror run. Each one is over when its method returns, but a cluster may still be
//! recovering from it.

use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, ConfigChange, ConfigResource, Election, PartitionKey};
use mirror::Side;
use runtime::sim::{Crash, DiskPlan, NodeHandle};
use types::NodeId;

use super::copier::CHANGES;
use super::operator::TIMEOUT;
use super::plan::{Plan, TAKEN};
use super::run::{COPIERS, Run};
use crate::checkers::Checked;
use crate::harness::driver::Driver;
use crate::harness::fault::Fault;
use crate::harness::link::pause;
use crate::harness::selection::{Exclusion, Faults};

pub(crate) const FAULTS: Faults<Plan> = Faults {
    weights: &[
        (Fault::Kill, 20),
        (Fault::PowerFailure, 20),
        (Fault::Blackout, 20),
        (Fault::Stop, 20),
        (Fault::Pause, 20),
        (Fault::SlowDisk, 20),
        (Fault::Reset, 20),
        (Fault::Partition, 20),
        (Fault::FlippedBits, 15),
        (Fault::BadSectors, 15),
    ],
    exclusions: &[Exclusion {
        faults: Fault::is_damage,
        when: Some(|plan| plan.loses_records),
        reason: "Not in runs that lose records by design, because the other replica may then lack the \
                 damaged ones.",
    }],
};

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

impl Run {
    pub(super) fn inject_fault(&mut self) -> Checked {
        if self.rng.percent(50) {
            return self.disturb_copiers(|run| {
                if run.rng.percent(30) {
                    run.disturb_node()?;
                }
                run.wait(0, 2_500)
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
            CopierFault::Pause => hosts.iter().for_each(|it| self.simulation().pause(it)),
            CopierFault::Partition(side) => links = self.cut(&hosts, side),
            CopierFault::Stuck => self.state.stuck.set(Some(self.rng.pick(&CHANGES))),
        }
        meanwhile(self)?;
        self.trace(&format!("{fault:?} ends"));
        self.state.stuck.set(None);
        self.restore(&links);
        for host in &hosts {
            self.simulation().resume(host);
        }
        for &index in chosen {
            self.start_copier(index);
        }
        Ok(())
    }

    pub(super) fn disturb_node(&mut self) -> Checked {
        let side = self.rng.pick(&Side::BOTH);
        let cluster = Rc::clone(self.cluster(side));
        let fault = cluster.draw_fault(&FAULTS, &self.state.plan, &mut self.rng);
        let node = self.rng.pick(&cluster.ids());
        cluster.start(node);
        self.disturb(&cluster, cluster.draw(node, fault))
    }

    /// Cuts most links between some copiers and the nodes of a cluster, and returns them.
    fn cut(&mut self, hosts: &[NodeHandle], side: Side) -> Vec<(NodeHandle, NodeHandle)> {
        let mut links = Vec::new();
        for near in hosts {
            for far in self.cluster(side).nodes().map(|it| &it.1.host) {
                links.extend([(near.clone(), far.clone()), (far.clone(), near.clone())]);
            }
        }
        links.retain(|_| self.rng.percent(70));
        for (from, to) in &links {
            self.simulation().cut_link(from, to);
        }
        links
    }

    fn restore(&self, links: &[(NodeHandle, NodeHandle)]) {
        for (from, to) in links {
            self.simulation().restore_link(from, to);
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
        let leader = self.state.source.leadership(key).map(|it| it.0);
        nodes.sort_by_key(|&it| Some(it) != leader);
        self.trace(&format!("node {} stalls as a follower", nodes[1].0));
        let source = Rc::clone(self.cluster(Side::Source));
        let [leader, follower] = [nodes[0], nodes[1]].map(|it| source.host(it).clone());
        let mut links = Vec::new();
        if self.rng.percent(50) {
            self.require_both_replicas(&key.0)?;
            source.crash(nodes[1], Crash::Process);
            self.until(Duration::from_millis(1_500), |_| false)?;
        } else if self.rng.percent(70) {
            self.simulation().cut_link(&leader, &follower);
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
            run.wait(0, 3_000)
        };
        if self.rng.percent(70) {
            return self.disturb_copiers(recover);
        }
        recover(self)
    }

    fn lose_power(&mut self) -> Checked {
        let host = self.cluster(Side::Source).host(NodeId(1)).clone();
        let sync_time = Duration::from_millis(self.rng.between(100, 800));
        host.set_disk(DiskPlan {
            sync_latency: (sync_time, sync_time),
            ..DiskPlan::default()
        });
        self.wait(0, 1_000)?;
        self.cluster(Side::Source).crash(NodeId(1), Crash::Power);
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
        let [behind, ahead] = [nodes[behind], nodes[1 - behind]];
        self.cluster(Side::Source).crash(behind, Crash::Process);
        self.until(Duration::from_millis(800), |_| false)?;
        self.wait(0, 1_500)?;
        self.cluster(Side::Source).crash(ahead, Crash::Process);
        self.cluster(Side::Source).start(behind);
        Ok(keys)
    }

    pub(super) fn elect_uncleanly(&mut self, keys: &[PartitionKey]) -> Checked {
        if keys.is_empty() {
            return Ok(());
        }
        self.trace(&format!("an unclean election of {keys:?}"));
        let names = keys.iter().map(|it| it.0.clone());
        self.state.ledger.borrow_mut().lossy.extend(names);
        let mut caller = self.caller(Side::Source);
        let request = admin::elect_leaders(Election::Unclean, Some(keys), TIMEOUT);
        let source = self.cluster(Side::Source);
        let is_led = |key: &PartitionKey| {
            let site = &self.state.source;
            let leader = site.leadership(key);
            site.log(key).is_none() || leader.is_some_and(|it| source.host(it.0).is_running())
        };
        self.finish("an unclean election", async {
            while !keys.iter().all(is_led) {
                caller.call_any(&request).await;
                pause(&mut caller.rng, 20, 100).await;
            }
        })
    }
}
