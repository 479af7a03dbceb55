//! The course of a tiered run: the load begins, faults and actions follow, and an audit ends it.

use std::collections::BTreeSet;

use bytes::Bytes;
use runtime::sim::Crash;
use tier::{Key, TIERS, TierId, TierName};
use types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

use super::ledger::{OBJECTS, RECORDS};
use super::reader;
use super::run::Run;
use super::state::PARTITIONS;
use super::writer::Writer;
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver;
use crate::outcome::{Outcome, Verbosity};

/// Executes a tiered run, which ends at its first violation.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut run = Run::new(seed);
    let checked = run.execute();
    let mut outcome = run.cluster.outcome(checked, verbosity);
    outcome.tally.tiers = run.state.bucket.census.counts();
    let ledger = run.state.ledger.borrow();
    (outcome.tally.acknowledged, outcome.tally.read) = (ledger.batches, ledger.reads);
    outcome
}

impl Run {
    fn execute(&mut self) -> Checked {
        let plan = self.state.plan;
        self.cluster.trace(&format!("{plan:?}"));
        self.begin()?;
        let (id, topic) = (self.unknown_tier_id(), TopicId([7; 16]));
        self.plant_object(TierName { id, topic });
        for _ in 0..self.rng.between(2, 5) {
            self.wait(0, 1_500)?;
            match self.rng.index(13) {
                0 => self.hang_store()?,
                1 => self.delete_records()?,
                2 => self.limit_size()?,
                3 => self.toggle_tiering()?,
                4 if plan.nodes > 1 => self.move_partition()?,
                5 | 6 if plan.nodes > 1 && plan.loses_records => self.elect_uncleanly()?,
                7 if plan.nodes > 1 && self.rng.percent(40) => self.use_copied_store()?,
                7 if plan.nodes > 1 => self.use_wrong_store()?,
                8 => self.refill_on_slow_disk()?,
                9 => self.break_objects()?,
                _ => self.disturb_node()?,
            }
        }
        if plan.loses_records && self.rng.percent(60) {
            self.restore_backups()?;
        }
        self.wait(0, 1_500)?;
        self.audit()
    }

    fn begin(&mut self) -> Checked {
        self.heal()?;
        self.create_topic()?;
        let mut ids = vec![None, None];
        if !self.state.plan.loses_records {
            ids.extend([Some("first"), Some("second")]);
        }
        for id in ids {
            let writer = Writer::new(self.caller(), id);
            self.cluster.spawn(writer.run());
        }
        for _ in 0..2 {
            let caller = self.caller();
            self.cluster.spawn(reader::run(caller));
        }
        if self.state.plan.nodes > 1 && self.rng.percent(20) {
            // No object ties the cluster to its store yet.
            self.expect("no claim is committed", |run| {
                run.state.image.borrow().claim().is_committed
            })?;
            self.use_wrong_store()?;
        }
        self.state.is_open.set(true);
        self.expect("nothing is uploaded", |run| {
            let has_head = |index| run.state.tier(index).is_some_and(|it| it.head.is_some());
            PARTITIONS.into_iter().all(has_head)
        })
    }

    /// After a restore by a release up to 0.7.0, the metadata may have used a lost tier's ID again.
    fn unknown_tier_id(&self) -> TierId {
        let image = self.state.image.borrow();
        let topic = image.topics().next().expect("the topic was created");
        let used = topic.partitions[0].replicas[0].incarnation;
        TierId(self.rng.clone().fork().pick(&[used.0, 1 << 62]))
    }

    /// Adds an object of a tier that the metadata does not know.
    pub(super) fn plant_object(&mut self, tier: TierName) {
        let key = Key {
            epoch: LeaderEpoch::ZERO,
            sequence: 1,
            end: Offset::ZERO,
            nonce: 1,
            previous: 0,
        };
        let bucket = &self.state.bucket;
        let name = bucket.name(&format!("{}{key}", tier.prefix(PartitionIndex::ZERO)));
        let name = name.expect("the bucket has objects");
        (bucket.objects.borrow_mut()).insert(name.clone(), Bytes::new());
        self.foreign.insert(name);
    }

    /// Checks that every replica serves every record, and that the bucket has no garbage.
    fn audit(&mut self) -> Checked {
        self.cluster.trace("the faults end");
        self.state.bucket.calm(self.simulation().now());
        self.heal()?;
        self.await_repairs(&self.cluster)?;
        self.close()?;
        // Even a transaction without records gets its markers when it times out.
        self.wait(3_000, 3_000)?;
        self.settle()?;
        // Only a new leader, or the daily sweep, finds an upload that has arrived late.
        self.cluster.crash_all(Crash::Process);
        self.settle()?;
        for index in PARTITIONS {
            self.read_all(index)?;
            for _ in 0..3 {
                let mut caller = self.caller();
                self.finish("a lookup", reader::look_up(&mut caller, index))?;
            }
        }
        self.expect("garbage remains", |run| {
            run.garbage().is_ok_and(|it| it.is_subset(&run.foreign))
        })?;
        if self.garbage()? != self.foreign {
            return fail(OBJECTS, "an unknown tier was deleted".to_owned());
        }
        Ok(())
    }

    fn read_all(&mut self, index: i32) -> Checked {
        let tier = self.state.tier(index).expect("it is settled");
        let (end, known) = (
            tier.end().get(),
            self.state.ledger.borrow_mut().log(index).end(),
        );
        if known > end {
            return fail(RECORDS, format!("offsets {end} to {known} are lost"));
        }
        for node in self.state.replicas(index) {
            let (mut caller, mut from) = (self.caller(), tier.start_or_zero().get());
            self.finish(&format!("reading node {node}"), async {
                while from < end {
                    match reader::read(&mut caller, (node, index), from, true).await {
                        Some(next) if next > from => from = next,
                        _ => caller.back_off().await,
                    }
                }
            })?;
        }
        Ok(())
    }

    /// Returns the objects that are neither heads nor reached from one.
    fn garbage(&self) -> Checked<BTreeSet<String>> {
        let (state, bucket) = (&self.state, &self.state.bucket);
        let mut names = BTreeSet::from_iter(bucket.names(&bucket.name(TIERS).unwrap_or_default()));
        for index in PARTITIONS {
            let tier = state.tier(index).expect("it is settled");
            for live in state.reach(index, tier.start_or_zero())? {
                names.remove(&live.name);
            }
            if let Some(head) = tier.head.filter(|it| it.is_empty) {
                names.remove(&format!(
                    "{}{}",
                    state.prefix(index).unwrap_or_default(),
                    head.key
                ));
            }
        }
        Ok(names)
    }
}
