//! The faults of a tiered run. Each one is over when its method returns, but the cluster may still
//! be recovering from it.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker::node::{StartError, recover_quorum};
use client::admin::{self, Election};
use controller::Image;
use runtime::Mesh;
use runtime::sim::{Crash, DiskImage, DiskPlan};
use tier::{CLAIMS, ClaimName};
use types::ShardId;

use super::ledger::{Checked, OBJECTS, PROGRESS, fail};
use super::operator::TIMEOUT;
use super::reader;
use super::run::{HEALING_TIMEOUT, Run};
use super::state::{PARTITIONS, State, TOPIC};
use crate::history::{Event, Fault};
use crate::node::broker::CLUSTER_PORT;
use crate::node::bucket::Outage;
use crate::node::script::InjectedFault;

#[derive(Clone, Copy, Debug)]
enum NodeFault {
    Crash(Crash),
    /// All nodes lose power.
    Blackout,
    Stop,
    Pause,
    SlowDisk,
    /// The node and the others cannot reach each other. It still reaches clients and the store.
    Partition,
    HungDisk,
    HungShard,
    /// The other nodes cannot connect to it.
    BlockedPort,
}

const NODE_FAULTS: [NodeFault; 10] = [
    NodeFault::Crash(Crash::Process),
    NodeFault::Crash(Crash::Power),
    NodeFault::Blackout,
    NodeFault::Stop,
    NodeFault::Pause,
    NodeFault::SlowDisk,
    NodeFault::Partition,
    NodeFault::HungDisk,
    NodeFault::HungShard,
    NodeFault::BlockedPort,
];

impl Run<'_> {
    /// Disturbs a node, sometimes during an outage of the store.
    pub(super) fn disturb_node(&mut self) -> Checked {
        let all = self.ids();
        let (fault, node) = (self.rng.pick(&NODE_FAULTS), self.rng.pick(&all));
        let outage = (self.rng.percent(30)).then(|| Outage::draw(&all, &mut self.rng));
        self.trace(&format!("{fault:?}, node {node}, {outage:?}"));
        self.state.bucket.outage.set(outage);
        let (host, root) = (self.node(node).node.clone(), Path::new("/"));
        match fault {
            NodeFault::Crash(crash) => self.crash(node, crash),
            NodeFault::Blackout => all.iter().for_each(|&it| self.crash(it, Crash::Power)),
            NodeFault::Stop => {
                self.node(node).request_stop();
                self.expect("a node does not stop", |_| !host.is_running())?;
            }
            NodeFault::Pause => self.simulation.pause(&host),
            NodeFault::SlowDisk => host.set_disk(InjectedFault::SlowDisk.disk()),
            NodeFault::Partition => self.set_links(node, true),
            NodeFault::HungDisk => host.hang_directory(root),
            NodeFault::HungShard => {
                let count = self.node(node).shards().map_or(1, |it| it.len());
                let shard = u16::try_from(self.rng.index(count)).expect("a node has few shards");
                self.simulation.pause_shard(&host, ShardId(shard));
            }
            NodeFault::BlockedPort => self.simulation.block_port(&host, CLUSTER_PORT),
        }
        // A partial fault takes seconds to be noticed.
        let most_ms = self.rng.pick(&[2_000, 2_000, 5_000]);
        self.wait(0, most_ms)?;
        host.resume_directory(root);
        self.simulation.unblock_port(&host, CLUSTER_PORT);
        self.simulation.resume(&host);
        host.set_disk(DiskPlan::default());
        self.set_links(node, false);
        for node in all {
            self.start(node);
        }
        self.wait(0, 500)?;
        self.state.bucket.outage.set(None);
        Ok(())
    }

    fn set_links(&self, node: i32, is_cut: bool) {
        for other in self.ids().into_iter().filter(|&it| it != node) {
            let [near, far] = [node, other].map(|it| &self.node(it).node);
            for (from, to) in [(near, far), (far, near)] {
                if is_cut {
                    self.simulation.cut_link(from, to);
                } else {
                    self.simulation.restore_link(from, to);
                }
            }
        }
    }

    pub(super) fn crash(&self, node: i32, crash: Crash) {
        self.state.context.record_event(Event::Failed(match crash {
            Crash::Process => Fault::Kill,
            Crash::Power => Fault::PowerFailure,
        }));
        self.node(node).crash(crash);
    }

    /// Checks that a store that hangs delays no fetch and no producer.
    pub(super) fn hang_store(&mut self) -> Checked {
        self.heal()?;
        self.trace("the store hangs");
        let (node, hangs) = (None, true);
        self.state.bucket.outage.set(Some(Outage { node, hangs }));
        let (mut caller, batches) = (self.caller(), self.state.ledger.borrow().batches);
        for index in PARTITIONS.repeat(3) {
            let node = self.rng.pick(&self.state.replicas(index));
            let from = reader::draw_offset(&mut caller, index);
            let reading = reader::read(&mut caller, (node, index), from, false);
            let began = self.simulation.now();
            self.finish("a fetch", reading)?;
            if self.simulation.now().since(began) > Duration::from_secs(1) {
                let what = format!("node {node} does not respond while the store hangs");
                return fail(PROGRESS, what);
            }
        }
        self.expect("producers wait for the store", |it| {
            it.state.ledger.borrow().batches > batches + 10
        })?;
        self.state.bucket.outage.set(None);
        Ok(())
    }

    /// Accepts the loss of everything that is not tiered yet, until [`Self::end_loss`].
    pub(super) fn begin_loss(&self) -> Checked {
        self.inspect()?;
        let mut ledger = self.state.ledger.borrow_mut();
        for index in PARTITIONS {
            let log = ledger.log(index);
            let end = log.uploaded_end();
            log.entries.retain(|&offset, _| offset < end);
            log.lossy_from = Some(end);
        }
        Ok(())
    }

    pub(super) fn end_loss(&mut self) -> Checked {
        self.close()?;
        self.heal()?;
        for index in PARTITIONS {
            self.state.ledger.borrow_mut().log(index).lossy_from = None;
        }
        self.state.is_open.set(true);
        Ok(())
    }

    /// Lets a follower fall behind, kills the leader, and elects the follower. Sometimes the former
    /// leader is elected back, with a log that is longer than the tier but differs from it.
    pub(super) fn elect_uncleanly(&mut self) -> Checked {
        self.heal()?;
        let (index, returns) = (self.rng.pick(&PARTITIONS), self.rng.percent(50));
        let (nodes, behind) = (self.state.replicas(index), self.rng.index(2));
        let (behind, ahead) = (nodes[behind], nodes[1 - behind]);
        self.trace(&format!("node {behind} falls behind"));
        // Without the store, that node neither tiers nor deletes its records.
        let (node, hangs) = (Some(ahead), false);
        (self.state.bucket.outage).set(returns.then_some(Outage { node, hangs }));
        self.crash(behind, Crash::Process);
        self.wait(800, 2_500)?;
        self.replace_leader(index, ahead, behind)?;
        self.wait(0, 2_000)?;
        if returns {
            self.replace_leader(index, behind, ahead)?;
            self.wait(100, 300)?;
            let end = self.state.ledger.borrow_mut().log(index).uploaded_end();
            let mut caller = self.caller();
            let reading = reader::read(&mut caller, (ahead, index), (end - 1).max(0), false);
            self.finish("a fetch", reading)?;
            self.state.bucket.outage.set(None);
        }
        self.heal()?;
        self.end_loss()
    }

    /// Kills a node, and starts and elects another, whatever records that one lacks.
    fn replace_leader(&mut self, index: i32, old: i32, new: i32) -> Checked {
        self.trace(&format!("node {new} replaces {old} in partition {index}"));
        self.begin_loss()?;
        self.crash(old, Crash::Process);
        self.start(new);
        let (mut caller, key) = (self.caller(), (TOPIC.to_owned(), index));
        let request = admin::elect_leaders(Election::Unclean, Some(&[key]), TIMEOUT);
        let leads = |state: &State| state.leadership(index).is_some_and(|it| it.0 == new);
        self.finish("an unclean election", caller.insist(&request, leads))
    }

    /// Starts all nodes from backups and recovers the quorum. The cluster may then have one voter.
    pub(super) fn restore_backups(&mut self) -> Checked {
        self.heal()?;
        self.trace("the nodes are backed up");
        let revision = self.state.image.borrow().revision();
        let backups: Vec<DiskImage> = self.nodes.iter().map(|it| it.node.copy_disk()).collect();
        self.wait(500, 2_000)?;
        if self.rng.percent(30) {
            self.delete_records()?;
        }
        self.close()?;
        self.state.bucket.calm(self.simulation.now());
        self.expect("the claim is not renewed", |run| {
            let prefix = run.state.bucket.name(CLAIMS).unwrap_or_default();
            let names = run.state.bucket.names(&prefix);
            let mut claims = names.iter().map(|it| ClaimName::parse(&it[prefix.len()..]));
            claims.all(|it| it.is_some_and(|it| it.number > revision))
        })?;
        self.begin_loss()?;
        self.restore(&backups);
        if self.rng.percent(50) {
            self.start_without_recovery()?;
            self.restore(&backups);
        }
        self.recover()?;
        for index in PARTITIONS {
            // The objects of an undone deletion may be gone, so the operator repeats it.
            let start = self.state.ledger.borrow_mut().log(index).start;
            let end = self.state.tier(index).map_or(0, |it| it.end().get());
            self.delete_below(index, start.min(end))?;
            self.state.ledger.borrow_mut().log(index).start = start.min(end);
        }
        self.end_loss()
    }

    fn restore(&self, backups: &[DiskImage]) {
        for (node, backup) in (1..).zip(backups) {
            self.crash(node, Crash::Process);
            self.node(node).node.restore_disk(backup);
        }
        self.state.bucket.calm(self.simulation.now());
    }

    fn start_without_recovery(&mut self) -> Checked {
        self.trace("the backups start without a recovery");
        let changes = self.state.bucket.changes.get();
        for node in self.ids() {
            self.start(node);
        }
        self.simulation.run_for(Duration::from_secs(3));
        if self.state.bucket.changes.get() > changes {
            return fail(
                OBJECTS,
                "a cluster with an old claim changes the store".to_owned(),
            );
        }
        Ok(())
    }

    /// Nothing is inspected until all nodes have the recovered metadata.
    fn recover(&mut self) -> Checked {
        self.trace("recover-quorum on node 1");
        let (config, host) = (self.node(1).config(), self.node(1).node.clone());
        let failure = Rc::new(RefCell::new(None));
        let reported = Rc::clone(&failure);
        host.set_shards(1);
        self.simulation.restart(&host, move |_: Mesh<(), ()>| {
            let (config, reported) = (config.clone(), Rc::clone(&reported));
            async move {
                let recovered = recover_quorum(&config).await;
                reported.replace(recovered.err().map(|error| error.to_string()));
            }
        });
        self.simulation.join(&host);
        if let Some(reason) = failure.take() {
            return fail(PROGRESS, format!("recover-quorum has failed: {reason}"));
        }
        let deadline = self.simulation.now().after(HEALING_TIMEOUT);
        let restarts = StartError::QuorumRecovered.to_string();
        for node in self.ids() {
            self.start(node);
        }
        while !self.has_one_history() {
            for node in self.ids() {
                if let Some(reason) = self.node(node).failure().filter(|it| *it != restarts) {
                    return fail(PROGRESS, format!("node {node} has exited: {reason}"));
                }
                self.start(node);
            }
            if self.simulation.now() > deadline {
                return fail(
                    PROGRESS,
                    "the nodes do not agree after a recovery".to_owned(),
                );
            }
            self.simulation.run_for(Duration::from_millis(20));
        }
        self.state.image.replace(Image::empty());
        self.heal()
    }

    fn has_one_history(&self) -> bool {
        let shards = self.shards();
        self.nodes.iter().all(|it| it.shards().is_some())
            && shards.iter().all(|it| *it.image() == *shards[0].image())
    }
}
