//! The episodes in which a store lies, loses an object or forbids one.

use std::rc::Rc;
use std::time::Duration;

use mirror::Side;
use runtime::sim::Crash;
use tier::TierName;
use types::NodeId;

use super::features::Feature;
use super::operator::LOCAL_RETENTION;
use super::run::{Combined, EVIDENCE, ISOLATION, RECOVERY, RETRY_PAUSE, watched};
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver;
use crate::scenarios::mirror::reader;

/// A committed object with records of the watched partition.
#[derive(Debug)]
struct Object {
    name: String,
    end: i64,
}

impl Combined {
    pub(super) fn tell_lies(&mut self, side: Side) -> Checked {
        let bucket = Rc::clone(&self.buckets[&side]);
        bucket.lie_percent.set(self.rng.pick(&[30, 60, 100]));
        for _ in 0..4 {
            self.write(&watched())?;
            let is_missing = |it: Object| !bucket.objects.borrow().contains_key(&it.name);
            if self.until(Duration::from_millis(400), |_| {
                self.head(side).is_some_and(is_missing)
            })? {
                return fail(
                    EVIDENCE,
                    format!("{:?} is committed, but not stored", self.head(side)),
                );
            }
        }
        self.add_fault_or_move(side)?;
        bucket.lie_percent.take();
        Ok(())
    }

    pub(super) fn lose_object(&mut self, side: Side) -> Checked {
        let bucket = Rc::clone(&self.buckets[&side]);
        let object = self.upload_and_keep(side)?;
        let lost = bucket.objects.borrow_mut().remove_entry(&object.name);
        self.check_last_copy(side, &object)?;
        if self.features.has(Feature::Moves) && self.cluster(side).ids().len() > 1 {
            self.move_last_copy(side, &object)?;
        }
        bucket.objects.borrow_mut().extend(lost);
        self.await_eviction(side, &object)
    }

    pub(super) fn forbid_object(&mut self, side: Side) -> Checked {
        let bucket = Rc::clone(&self.buckets[&side]);
        let object = self.upload_and_keep(side)?;
        bucket.forbidden.replace(Some(object.name.clone()));
        if self.rng.percent(70) {
            // The nodes forget the object's footer, which leads to all other objects.
            self.cluster(side).crash_all(Crash::Process);
            self.cluster(side).start_all();
        }
        self.probe(side, ISOLATION)?;
        self.check_last_copy(side, &object)?;
        let key = watched();
        let mut caller = self.caller(side);
        let log = caller.site().log(&key).expect("the partition exists");
        self.finish("a read of another object", async {
            while reader::fetch(&mut caller, &key, log, 0, true)
                .await
                .is_none()
            {
                runtime::sleep(RETRY_PAUSE).await;
            }
        })?;
        bucket.forbidden.take();
        self.await_eviction(side, &object)
    }

    /// Loses the object of an unfinished job, in a group that started by age. A new leader must
    /// deliver local jobs, although it can neither read that job nor repeat the search.
    pub(super) fn lose_job(&mut self) -> Checked {
        let side = Side::Source;
        let bucket = Rc::clone(&self.buckets[&side]);
        let object = self.upload_and_keep(side)?;
        // A replica that starts needs the newest object.
        self.probe(side, RECOVERY)?;
        self.set(side, LOCAL_RETENTION, Some("1"))?;
        self.await_eviction(side, &object)?;
        self.set(side, LOCAL_RETENTION, None)?;
        let queue = self.start_queue("by_duration:P36500D")?;
        queue.withhold(Some(object.end - 1));
        let first = self.finish_job(&queue, RECOVERY)?;
        let lost = bucket.objects.borrow_mut().remove_entry(&object.name);
        self.cluster(side).crash_all(Crash::Process);
        self.cluster(side).start_all();
        self.finish_job(&queue, ISOLATION)?;
        bucket.objects.borrow_mut().extend(lost);
        queue.withhold(None);
        self.audit_queue(&queue, first)
    }

    fn head(&self, side: Side) -> Option<Object> {
        let site = self.state.site(side);
        let partition = site.id(&watched())?;
        let tier = site.tier(&watched())?;
        let key = tier.live_head().filter(|it| !it.is_empty)?.key;
        let name = TierName {
            id: tier.id,
            topic: partition.topic,
        };
        let prefix = name.prefix(partition.partition);
        Some(Object {
            name: self.buckets[&side].name(&format!("{prefix}{key}"))?,
            end: key.end.get(),
        })
    }

    /// Returns a new object, which is not the first, and whose records are still on the disks.
    fn upload_and_keep(&mut self, side: Side) -> Checked<Object> {
        self.set(side, LOCAL_RETENTION, None)?;
        self.heal(side)?;
        loop {
            let has_objects = self.tiered_end(side) > 0;
            let was_full = self.has_full_disk(side);
            self.probe(side, RECOVERY)?;
            if was_full {
                // Until a store notices its free space, it deletes whatever has been uploaded.
                let (starts, end) = (self.local_starts(side), self.tiered_end(side));
                self.trace(&format!("full logs start at {starts:?}, tiered to {end}"));
                self.require(RECOVERY, "a disk stays full", || !self.has_full_disk(side))?;
            } else if let Some(object) = self.head(side).filter(|_| has_objects) {
                self.trace(&format!("{object:?} becomes unreadable"));
                return Ok(object);
            }
        }
    }

    fn has_full_disk(&self, side: Side) -> bool {
        let mut nodes = self.cluster(side).ids().into_iter();
        nodes.any(|it| self.is_full(side, it))
    }

    /// Lets local retention reach an unreadable object.
    fn check_last_copy(&mut self, side: Side, object: &Object) -> Checked {
        self.set(side, LOCAL_RETENTION, Some("1"))?;
        self.add_fault(side)?;
        self.write(&watched())?;
        self.wait(1_000, 1_000)?;
        let failure = format!("no replica has kept the records of {object:?}");
        self.require(EVIDENCE, &failure, || {
            self.local_starts(side).iter().any(|&it| it < object.end)
        })
    }

    /// Moves the partition off a follower that has records of a lost object.
    fn move_last_copy(&mut self, side: Side, object: &Object) -> Checked {
        // A new replica takes its producers from the head, which must not be the lost object.
        self.probe(side, ISOLATION)?;
        self.heal(side)?;
        let key = watched();
        let cluster = Rc::clone(self.cluster(side));
        let leader = self.state.site(side).leadership(&key).map(|it| it.0);
        let kept_log = |node: NodeId| {
            let replica = self.replica(side, &key, node)?;
            let local = replica.log().positions();
            let has_copy = (local.start.get()..local.end.get()).contains(&(object.end - 1));
            (has_copy && Some(node) != leader).then(|| (node, replica.log().id().directory_name()))
        };
        let Some((node, log)) = cluster.ids().into_iter().find_map(kept_log) else {
            return Ok(());
        };
        let mut others = cluster.ids();
        others.retain(|&it| it != node);
        others.sort_by_key(|&it| Some(it) != leader);
        self.reassign(side, &key, others)?;
        let copy = format!("removed/{log}");
        let failure = format!("a move off node {node} keeps no copy of {object:?}");
        self.require(EVIDENCE, &failure, || {
            let files = cluster.host(node).files();
            files
                .iter()
                .any(|it| it.0.to_string_lossy().contains(&copy))
        })
    }

    fn await_eviction(&mut self, side: Side, object: &Object) -> Checked {
        self.write(&watched())?;
        let failure = format!("local retention does not pass {object:?}, which is back");
        self.require(RECOVERY, &failure, || {
            self.local_starts(side).iter().all(|&it| it >= object.end)
        })
    }
}
