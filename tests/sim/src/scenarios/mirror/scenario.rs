//! The course of a mirror run: the load begins, faults follow, and the copy is audited or promoted.

use std::rc::Rc;
use std::time::Duration;

use mirror::Side;
use runtime::{Queue, TaskGroup};
use wire::api::ApiKey;

use super::ledger::OFFSETS;
use super::plan::{COMPACTED, Ending, GROUPS, PLAIN, RECREATED, TAKEN, TRIMMED};
use super::queue::QUEUE;
use super::run::{COPIERS, Run};
use super::writer::{Kind, Writer};
use super::{copier, operator, reader};
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver;
use crate::outcome::{Outcome, Verbosity};

/// A kind of producer, and the group whose offsets it commits.
type Client = (Kind, Option<&'static str>);

/// The clients that work in the source, and in the target after a promotion.
const CLIENTS: [Client; 5] = [
    (Kind::Transactional("processor"), Some(GROUPS[0])),
    (Kind::Idempotent, Some(GROUPS[1])),
    (Kind::Transactional("producer"), None),
    (Kind::Idempotent, None),
    (Kind::Plain, None),
];

/// The clients that try to write to the target all along.
const INTRUDERS: [Client; 2] = [(Kind::Plain, None), (Kind::Transactional("intruder"), None)];

/// Executes a mirror run, which ends at its first violation.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut run = Run::new(seed);
    let checked = run.execute();
    run.outcome(checked, verbosity)
}

impl Run {
    pub(super) fn outcome(&self, checked: Checked, verbosity: Verbosity) -> Outcome {
        let mut outcome = self.cluster(Side::Source).outcome(checked, verbosity);
        let ledger = self.state.ledger.borrow();
        outcome.tally.acknowledged = ledger.batches;
        outcome.tally.read = ledger.reads;
        outcome
    }

    fn execute(&mut self) -> Checked {
        let plan = self.state.plan.clone();
        self.trace(&format!("{plan:?}"));
        self.begin()?;
        // The jobs that follow would prevent a planned promotion.
        if plan.ending == Ending::Force {
            self.finish_queue()?;
        }
        let count = self.rng.between(1, 4);
        let (loss_at, outage_at) = (self.rng.between(1, count), self.rng.between(1, count));
        for step in 1..=count {
            self.wait(0, 1_500)?;
            if plan.has_long_outage && step == outage_at {
                self.long_outage()?;
            }
            if plan.loses_records && step == loss_at {
                self.lose_records()?;
            } else {
                self.inject_fault()?;
            }
        }
        self.wait(0, 1_500)?;
        match plan.ending {
            Ending::Standby => {
                self.finish_queue()?;
                self.settle()?;
                self.await_start(QUEUE, &(PLAIN.to_owned(), 0))?;
                self.trim_before_offsets()?;
                self.outlast_tombstones()?;
                self.commit_unreplicated()?;
                self.delete_marker()?;
                return self.commit_after_conflict();
            }
            Ending::Promote if !self.promote()? => return Ok(()),
            Ending::Promote => {}
            Ending::Force => self.force()?,
        }
        self.start_clients(Side::Target, &CLIENTS);
        // Some clients may not have moved, and the copiers still run.
        self.state.source.is_open.set(self.rng.percent(60));
        self.wait(0, 1_500)?;
        for _ in 0..self.rng.between(0, 2) {
            self.inject_fault()?;
        }
        self.audit_promoted()
    }

    pub(super) fn begin(&mut self) -> Checked {
        Side::BOTH.into_iter().try_for_each(|it| self.heal(it))?;
        let [mut source, mut target] = Side::BOTH.map(|it| self.caller(it));
        self.finish("creating the topics", async {
            for name in [PLAIN, COMPACTED, TRIMMED, RECREATED, TAKEN] {
                operator::create(&mut source, name).await;
            }
            operator::create(&mut target, TAKEN).await;
        })?;
        for side in Side::BOTH {
            self.state.site(side).is_open.set(true);
        }
        self.start_clients(Side::Source, &CLIENTS);
        if self.rng.percent(50) {
            self.start_clients(Side::Target, &INTRUDERS);
        }
        self.spawn(operator::run(source, target));
        let [logs, groups] = [(); 2].map(|()| self.caller(Side::Target));
        self.spawn(reader::follow_logs(logs));
        self.spawn(reader::follow_groups(groups));
        for index in COPIERS {
            self.wait(0, 1_000)?;
            self.start_copier(index);
        }
        Ok(())
    }

    /// Lets a group commit after output that no copier can copy. This must end the run, because a
    /// copier that excludes the topic rightly copies the offset.
    fn commit_after_conflict(&mut self) -> Checked {
        for index in COPIERS {
            self.kill_copier(index);
        }
        let key = (TAKEN.to_owned(), 0);
        let mut writer = Writer::new(self.caller(Side::Source), Kind::Plain, None);
        self.finish("a commit after a write to a conflict", async {
            Box::pin(writer.write(&key, None)).await?;
            // The topic has no mirror, so the target lacks every offset.
            writer.notes.outputs.insert(key.clone(), 0);
            Box::pin(writer.commit_offset_in(GROUPS[1], (PLAIN.to_owned(), 0))).await
        })?;
        let (machine, _) = mirror::copy(copier::options(&self.state, false));
        let (state, rng) = (Rc::clone(&self.state), self.rng.fork());
        self.spawn(async move {
            copier::drive(state, machine, "copier of all topics", rng).await;
        });
        self.until(5 * self.state.plan.interval, |_| false)
            .map(drop)
    }

    fn start_clients(&mut self, side: Side, clients: &[Client]) {
        let has_transactions = self.state.plan.has_transactions;
        let clients = clients
            .iter()
            .filter(|it| has_transactions || !matches!(it.0, Kind::Transactional(_)));
        let writer = |&(kind, group): &Client| Writer::new(self.caller(side), kind, group);
        let writers: Vec<Writer> = clients.map(writer).collect();
        self.spawn(async move {
            let tasks = TaskGroup::new();
            for writer in writers {
                tasks.spawn(Queue::Latency, writer.run());
            }
            tasks.join_all().await;
        });
    }

    /// Lets a group commit after output that the source has acknowledged with `acks=1` but cannot
    /// replicate. The copy must be settled, because an open transaction would delay the offset too.
    pub(super) fn commit_unreplicated(&mut self) -> Checked {
        if self.state.plan.source_nodes == 1 || !self.is_stable(Side::Source) {
            return Ok(());
        }
        let key = (PLAIN.to_owned(), 0);
        self.stall_follower(&key, |run| {
            let mut writer = Writer::new(run.caller(Side::Source), Kind::Plain, None);
            writer.acks = 1;
            run.finish("a commit after a write with acks=1", async {
                Box::pin(writer.write(&key, None)).await?;
                Box::pin(writer.commit_offset(GROUPS[1])).await
            })?;
            let time = Duration::from_millis(500) + 2 * run.state.plan.interval;
            run.until(time, |_| false).map(drop)
        })?;
        self.settle()
    }

    /// Lets the source delete copied records that a group has passed there, while no commit reaches
    /// the target. The copy must be settled.
    fn trim_before_offsets(&mut self) -> Checked {
        // Retention could delete the records before the group passes them.
        if self.state.plan.has_retention || !self.is_stable(Side::Target) {
            return Ok(());
        }
        let key = (TRIMMED.to_owned(), 0);
        let bounds = |run: &Self, side| {
            let log = run.state.site(side).log(&key);
            log.map_or_default(|it| run.state.ledger.borrow().bounds(it))
        };
        let mut writer = Writer::new(self.caller(Side::Source), Kind::Plain, None);
        self.finish("a write before a trim", writer.write(&key, None))?;
        self.expect("a record is not copied", |run| {
            let log = run.state.source.log(&key);
            let source = log.and_then(|it| run.leaders(Side::Source).remove(&it));
            source.is_some_and(|it| it.end <= bounds(run, Side::Target).high_watermark)
        })?;
        let before = bounds(self, Side::Source).start;
        self.state.stuck.set(Some(ApiKey::OffsetCommit));
        self.finish("a commit", writer.commit_offset_in(GROUPS[1], key.clone()))?;
        let [mut source, mut target] = Side::BOTH.map(|it| self.caller(it));
        let passed = self.finish("reading offsets", reader::offsets(&mut source, GROUPS[1]))?;
        self.finish("a trim", operator::delete_records(&mut source))?;
        let time = Duration::from_secs(3) + 3 * self.state.plan.interval;
        self.until(time, |_| false)?;
        let start = bounds(self, Side::Target).start;
        let copied = self.finish("reading offsets", reader::offsets(&mut target, GROUPS[1]))?;
        self.state.stuck.set(None);
        if let Some((passed, copied)) = passed.zip(copied) {
            let [passed, copied] =
                [passed, copied].map(|it| it.get(&key).map_or(0, |it| it.offset.get()));
            if copied < passed && start > copied.max(before) {
                return fail(
                    OFFSETS,
                    format!("{key:?} starts at {start}, and a group is at {copied}"),
                );
            }
        }
        self.settle()
    }

    /// Lets the source write tombstones and remove them again while no copier runs.
    fn outlast_tombstones(&mut self) -> Checked {
        if !self.state.plan.forgets_tombstones {
            return Ok(());
        }
        for index in COPIERS {
            self.kill_copier(index);
        }
        let key = (COMPACTED.to_owned(), 0);
        let mut writer = Writer::new(self.caller(Side::Source), Kind::Plain, None);
        for _ in 0..6 {
            self.finish("a write to a compacted topic", writer.write(&key, None))?;
            self.until(Duration::from_millis(500), |_| false)?;
        }
        self.settle()
    }

    /// Lets the source delete the marker of a copied transaction while no copier runs. The copy must
    /// be settled, because a later marker of the same producer would end the transaction too.
    fn delete_marker(&mut self) -> Checked {
        let key = (TRIMMED.to_owned(), 0);
        let mut writer = Writer::new(self.caller(Side::Source), Kind::Transactional("last"), None);
        self.finish("a write in a transaction", writer.write_first(&key))?;
        self.until(Duration::from_secs(1), |it| !it.is_stable(Side::Target))?;
        for index in COPIERS {
            self.kill_copier(index);
        }
        self.finish("an abort", writer.end(false))?;
        self.until(Duration::from_secs(1), |it| it.is_stable(Side::Source))?;
        let mut caller = self.caller(Side::Source);
        self.finish("a trim", operator::delete_records(&mut caller))?;
        // A transaction that stays open shows only in the records that it holds back.
        let mut writer = Writer::new(caller, Kind::Plain, None);
        self.finish("a write after the trim", writer.write(&key, None))?;
        self.settle()
    }

    /// Kills the copiers while a copied transaction is open, for longer than the target would
    /// leave one of its own open.
    fn long_outage(&mut self) -> Checked {
        self.heal(Side::Target)?;
        self.until(Duration::from_secs(3), |it| !it.is_stable(Side::Target))?;
        for index in COPIERS {
            self.kill_copier(index);
        }
        self.wait_for_sweeps()?;
        for index in COPIERS {
            self.start_copier(index);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mirror::mutants::{Mutant, choose};

    use super::*;

    fn commit_after_unreplicated_output(seed: u64) -> Checked {
        let mut run = Run::new(seed);
        if run.state.plan.source_nodes == 1 {
            return Ok(());
        }
        run.begin()?;
        run.settle()?;
        run.commit_unreplicated()
    }

    #[test]
    fn an_offset_is_not_copied_before_output_that_the_source_has_not_replicated() -> Checked {
        // The mutant finds a run in which the rule matters, whatever the seeds draw.
        choose(Some(Mutant::OffsetsBeforeReplication));
        let seed = (0..50).find(|&it| commit_after_unreplicated_output(it).is_err());
        choose(None);
        commit_after_unreplicated_output(seed.expect("some run depends on the rule"))
    }
}
