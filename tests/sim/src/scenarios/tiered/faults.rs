//! The faults of a tiered run. Each one is over when its method returns, but the cluster may still
//! be recovering from it.

use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, Election};
use runtime::Either;
use runtime::sim::{Crash, DiskPlan};
use types::{NodeId, Offset};

use super::caller::Caller;
use super::ledger::{DELETIONS, OBJECTS};
use super::operator::TIMEOUT;
use super::reader::{self, Replica};
use super::run::Run;
use super::state::{PARTITIONS, Plan, State, TOPIC};
use crate::checkers::{Checked, fail};
use crate::harness::bucket::{Bucket, Conditions, Outage};
use crate::harness::driver::{Driver, PROGRESS};
use crate::harness::fault::Fault;
use crate::harness::injection::Direction;
use crate::harness::selection::{Exclusion, Faults};

/// The time in which a node learns which objects fail, and then the limit on a read of the others.
const UNREADABLE_TIME: Duration = Duration::from_secs(10);

pub(crate) const FAULTS: Faults<Plan> = Faults {
    weights: &[
        (Fault::Kill, 15),
        (Fault::PowerFailure, 15),
        (Fault::Blackout, 15),
        (Fault::Stop, 15),
        (Fault::Pause, 15),
        (Fault::HungShard, 15),
        (Fault::HungDisk, 15),
        (Fault::SlowDisk, 15),
        (Fault::FullDisk, 15),
        (Fault::Partition, 15),
        (Fault::BlockedPort, 15),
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

impl Run {
    /// Disturbs a node, sometimes during an outage of the store.
    pub(super) fn disturb_node(&mut self) -> Checked {
        let (cluster, all) = (Rc::clone(&self.cluster), self.cluster.ids());
        let fault = cluster.draw_fault(&FAULTS, &self.state.plan, &mut self.rng);
        let mut injection = cluster.draw(self.rng.pick(&all), fault);
        injection.time_max_ms = self.rng.pick(&[2_000, 2_000, 5_000]);
        // An isolated leader goes on uploading after it has been deposed.
        if fault == Fault::Partition && self.rng.percent(75) {
            let node = injection.node;
            injection.links = Direction::Both.links(node, &cluster.others(node));
        }
        // A replica that has lost its log waits for the store.
        let has_outage = self.rng.percent(30) && !fault.is_damage();
        let outage = has_outage.then(|| Outage::draw(&all, &mut self.rng));
        cluster.trace(&format!("the store has {outage:?}"));
        self.state.bucket.outage.set(outage);
        self.disturb(&cluster, injection)?;
        self.wait(0, 500)?;
        self.state.bucket.outage.set(None);
        Ok(())
    }

    /// Restarts the leader of a partition, which causes a clean election if it has a follower.
    pub(super) fn restart_leader(&mut self, index: i32) -> Checked {
        self.heal()?;
        if let Some((leader, _)) = self.state.leadership(index) {
            self.cluster.trace(&format!("node {leader} restarts"));
            self.cluster.crash(leader, Crash::Process);
        }
        self.wait(0, 1_500)?;
        self.heal()
    }

    /// Gives some nodes of a cluster another store for a while, and checks that they neither write
    /// to it nor delete local records. The cluster must have its claim.
    pub(super) fn use_wrong_store(&mut self) -> Checked {
        self.heal()?;
        let all = self.cluster.ids();
        let mut wrong = vec![self.rng.pick(&all), self.rng.pick(&all)];
        wrong.dedup();
        let other = Rc::new(Bucket::new(Conditions::default(), self.rng.fork()));
        self.cluster
            .trace(&format!("nodes {wrong:?} get another store"));
        for &node in &wrong {
            self.restart_with_store(node, &other);
        }
        // Any node may be the next controller.
        let restarted = self.rng.pick(&all);
        self.cluster.crash(restarted, Crash::Process);
        self.cluster.start(restarted);
        self.expect("a node does not start", |it| it.cluster.is_ready())?;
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
        let controls = |it| {
            self.cluster
                .node(it)
                .controller()
                .is_some_and(|it| it.leads())
        };
        let preferred = PARTITIONS.map(|it| self.state.replicas(it)[0]);
        let Some(wrong) = preferred.into_iter().find(|&it| !controls(it)) else {
            return Ok(());
        };
        self.cluster
            .trace(&format!("node {wrong} gets a copy of the store"));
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

    fn restart_with_store(&self, node: NodeId, bucket: &Rc<Bucket>) {
        self.cluster.crash(node, Crash::Process);
        self.cluster.set_store(node, bucket);
        self.cluster.start(node);
    }

    /// Empties a tier again and again while its leader's disk responds unevenly. Retention may then
    /// wait for a read while a first object is committed and its segments are deleted.
    pub(super) fn refill_on_slow_disk(&mut self) -> Checked {
        self.heal()?;
        let index = self.rng.pick(&PARTITIONS);
        let leader = self.state.leadership(index).map_or(NodeId(1), |it| it.0);
        self.cluster
            .trace(&format!("the disk of node {leader} is uneven"));
        let host = self.cluster.host(leader).clone();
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
        self.cluster.trace("the store hangs");
        let (node, hangs) = (None, true);
        self.state.bucket.outage.set(Some(Outage { node, hangs }));
        let (mut caller, batches) = (self.caller(), self.state.ledger.borrow().batches);
        for index in PARTITIONS.repeat(3) {
            let node = self.rng.pick(&self.state.replicas(index));
            let from = reader::draw_offset(&mut caller, index);
            let reading = reader::read(&mut caller, (node, index), from, false);
            let began = self.simulation().now();
            self.finish("a fetch", reading)?;
            if self.simulation().now().since(began) > Duration::from_secs(1) {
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
        self.cluster
            .trace(&format!("gets of partition {bad} fail after {stall:?}"));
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
        self.cluster.trace(&format!("node {behind} falls behind"));
        // Without the store, that node neither tiers nor deletes its records.
        let (node, hangs) = (Some(ahead), false);
        (self.state.bucket.outage).set(returns.then_some(Outage { node, hangs }));
        self.cluster.crash(behind, Crash::Process);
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
    fn replace_leader(&mut self, index: i32, old: NodeId, new: NodeId) -> Checked {
        self.cluster
            .trace(&format!("node {new} replaces {old} in partition {index}"));
        self.begin_loss()?;
        self.cluster.crash(old, Crash::Process);
        self.cluster.start(new);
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
