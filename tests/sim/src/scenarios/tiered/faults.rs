//! The faults of a tiered run. Each one is over when its method returns, but the cluster may still
//! be recovering from it.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, Election};
use runtime::Either;
use runtime::sim::{Crash, DiskPlan};
use types::{Offset, ShardId};

use super::caller::Caller;
use super::ledger::{Checked, DELETIONS, OBJECTS, PROGRESS, fail};
use super::operator::TIMEOUT;
use super::reader::{self, Replica};
use super::run::Run;
use super::state::{PARTITIONS, State, TOPIC};
use crate::harness::broker::CLUSTER_PORT;
use crate::harness::bucket::{Bucket, Conditions, Outage};
use crate::history::{Event, Fault};
use crate::scenarios::node::script::InjectedFault;

/// The time in which a node learns which objects fail, and then the limit on a read of the others.
const UNREADABLE_TIME: Duration = Duration::from_secs(10);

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

    pub(super) fn crash_all(&self) {
        for node in self.ids() {
            self.crash(node, Crash::Process);
        }
    }

    /// Restarts the leader of a partition, which causes a clean election if it has a follower.
    pub(super) fn restart_leader(&mut self, index: i32) -> Checked {
        self.heal()?;
        if let Some((leader, _)) = self.state.leadership(index) {
            self.trace(&format!("node {leader} restarts"));
            self.crash(leader, Crash::Process);
        }
        self.wait(0, 1_500)?;
        self.heal()
    }

    /// Gives some nodes of a cluster another store for a while, and checks that they neither write
    /// to it nor delete local records. The cluster must have its claim.
    pub(super) fn use_wrong_store(&mut self) -> Checked {
        self.heal()?;
        let all = self.ids();
        let mut wrong = vec![self.rng.pick(&all), self.rng.pick(&all)];
        wrong.dedup();
        let other = Rc::new(Bucket::new(Conditions::default(), self.rng.fork()));
        self.trace(&format!("nodes {wrong:?} get another store"));
        for &node in &wrong {
            self.restart_with_store(node, &other);
        }
        // Any node may be the next controller.
        let restarted = self.rng.pick(&all);
        self.crash(restarted, Crash::Process);
        self.start(restarted);
        self.expect("a node does not start", |run| {
            run.nodes.iter().all(|it| it.shards().is_some())
        })?;
        let before = PARTITIONS.map(|it| self.local_starts(&wrong, it));
        self.wait(500, 1_500)?;
        self.state.is_open.set(true);
        self.wait(500, 2_000)?;
        if other.changes.get() > 0 {
            return fail(OBJECTS, "a node writes to the wrong store".to_owned());
        }
        for (index, before) in PARTITIONS.into_iter().zip(before) {
            let deleted = self.state.tier(index).and_then(|it| it.start);
            let after = self.local_starts(&wrong, index);
            let has_deleted = |(&old, &new): (&Offset, &Offset)| new > old && Some(new) > deleted;
            if before.iter().zip(&after).any(has_deleted) {
                let what = format!("logs without a store have moved from {before:?} to {after:?}");
                return fail(DELETIONS, what);
            }
        }
        let right = Rc::clone(&self.state.bucket);
        for node in wrong {
            self.restart_with_store(node, &right);
        }
        Ok(())
    }

    /// Gives a node a copy of the store, whose claim stays current, and checks that it uploads
    /// nothing there.
    pub(super) fn use_copied_store(&mut self) -> Checked {
        self.heal()?;
        // A controller with the copy would rightly make it the cluster's store.
        let controls = |it| self.node(it).controller().is_some_and(|it| it.leads());
        let preferred = PARTITIONS.map(|it| self.state.replicas(it)[0]);
        let Some(wrong) = preferred.into_iter().find(|&it| !controls(it)) else {
            return Ok(());
        };
        self.trace(&format!("node {wrong} gets a copy of the store"));
        let (right, node, hangs) = (Rc::clone(&self.state.bucket), None, false);
        right.outage.set(Some(Outage { node, hangs }));
        self.wait(300, 500)?;
        let (copied, copy) = (
            right.objects.borrow().clone(),
            Bucket::new(Conditions::default(), self.rng.fork()),
        );
        let copy = Rc::new(copy);
        copy.objects.replace(copied.clone());
        self.restart_with_store(wrong, &copy);
        self.wait(1_000, 1_500)?;
        let (mut caller, request) = (
            self.caller(),
            admin::elect_leaders(Election::Preferred, None, TIMEOUT),
        );
        self.finish("a preferred election", caller.call_any(&request))?;
        self.wait(1_000, 1_500)?;
        if copy
            .objects
            .borrow()
            .keys()
            .any(|it| !copied.contains_key(it))
        {
            return fail(OBJECTS, "a node uploads to a copy of the store".to_owned());
        }
        self.restart_with_store(wrong, &right);
        right.outage.set(None);
        Ok(())
    }

    fn restart_with_store(&mut self, node: i32, bucket: &Rc<Bucket>) {
        self.crash(node, Crash::Process);
        self.set_store(node, bucket);
        self.start(node);
    }

    /// Empties a tier again and again while its leader's disk responds unevenly. Retention may then
    /// wait for a read while a first object is committed and its segments are deleted.
    pub(super) fn refill_on_slow_disk(&mut self) -> Checked {
        self.heal()?;
        let index = self.rng.pick(&PARTITIONS);
        let leader = self.state.leadership(index).map_or(1, |it| it.0);
        self.trace(&format!("the disk of node {leader} is uneven"));
        let host = self.node(leader).node.clone();
        host.set_disk(DiskPlan {
            latency: (Duration::from_micros(50), Duration::from_millis(8)),
            slow_permille: 100,
            ..DiskPlan::default()
        });
        for _ in 0..self.rng.between(4, 10) {
            self.delete_all_records(index)?;
            self.wait(400, 900)?;
        }
        host.set_disk(DiskPlan::default());
        Ok(())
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

    /// Checks that a partition whose objects keep failing or hanging does not stall the other one.
    pub(super) fn break_objects(&mut self) -> Checked {
        self.heal()?;
        let (state, bad) = (Rc::clone(&self.state), self.rng.pick(&PARTITIONS));
        let (good, mut nodes) = (1 - bad, state.replicas(bad));
        nodes.retain(|it| state.replicas(good).contains(it));
        let Some(prefix) = state.prefix(bad).filter(|_| !nodes.is_empty()) else {
            return Ok(());
        };
        let node = self.rng.pick(&nodes);
        let stall = Duration::from_millis(self.rng.pick(&[1, 1_000]));
        self.trace(&format!("gets of partition {bad} fail after {stall:?}"));
        // Other readers, and random failures of the good objects, would leave no useful bound.
        self.close()?;
        let conditions = state.bucket.conditions.take();
        state.bucket.unreadable.replace(Some((prefix, stall)));
        let (mut stuck, mut caller) = (self.caller(), self.caller());
        let offsets = [(); 6].map(|()| reader::draw_offset(&mut stuck, bad));
        let failing = async {
            for &from in offsets.iter().cycle() {
                Box::pin(reader::read(&mut stuck, (node, bad), from, false)).await;
                stuck.back_off().await;
            }
        };
        let reading = async {
            runtime::sleep(UNREADABLE_TIME).await;
            let read = Box::pin(read_tiered(&mut caller, (node, good)));
            runtime::timeout(UNREADABLE_TIME, read).await
        };
        let raced = self.finish("a fetch", runtime::race(failing, reading))?;
        if !matches!(raced, Either::Right(Ok(()))) {
            let what = format!("the objects of partition {bad} stall the reads of node {node}");
            return fail(PROGRESS, what);
        }
        state.bucket.unreadable.take();
        state.bucket.conditions.set(conditions);
        state.is_open.set(true);
        Ok(())
    }

    /// Accepts the loss of everything that is not tiered yet, until [`Self::end_loss`].
    pub(super) fn begin_loss(&self) -> Checked {
        self.inspect()?;
        let mut ledger = self.state.ledger.borrow_mut();
        for index in PARTITIONS {
            let log = ledger.log(index);
            let end = log.uploaded_end();
            // If all tiered records are deleted, a batch of another history may begin below the log
            // start offset. Consumers skip those records.
            let is_emptied = log.start >= end;
            log.entries.retain(|&offset, _| offset < end && !is_emptied);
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
}

/// Fetches at a random offset until it gets records, unless that offset is not tiered.
async fn read_tiered(caller: &mut Caller, (node, index): Replica) {
    let from = reader::draw_offset(caller, index);
    while let Some(tier) = caller.state.tier(index)
        && (tier.start_or_zero().get()..tier.end().get()).contains(&from)
        && reader::read(caller, (node, index), from, true).await <= Some(from)
    {
        caller.back_off().await;
    }
}
