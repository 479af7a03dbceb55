//! Promotes the mirrors with or without force, and audits the target after its own clients have
//! used them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::admin::PartitionKey;
use mirror::{Machine, Options, Patience, Promotion, PromotionError, Side};
use runtime::sim::{Crash, NodeHandle};
use types::TopicId;
use wire::api::ApiKey;

use super::audit::{Difference, check_copy, only_verify_can_tell};
use super::copier::{self, CHANGES};
use super::ledger::{PROMOTION, TRANSACTIONS};
use super::logs::Content;
use super::plan::{COMPACTED, PLAIN, TAKEN};
use super::queue::QUEUE;
use super::run::Run;
use super::writer::{Kind, Writer};
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver;

type Promoted = Result<Promotion, PromotionError>;

/// A command that is running on a host.
struct Command {
    host: NodeHandle,
    result: Rc<Cell<Option<Promoted>>>,
}

impl Run {
    /// Promotes without force. A first attempt often comes too early. Returns whether the mirrors
    /// were promoted, which a hanging transaction in the source prevents.
    pub(super) fn promote(&mut self) -> Checked<bool> {
        self.keep_mirrors()?;
        if self.rng.percent(70) && self.promote_early()? {
            return Ok(true);
        }
        self.settle()?;
        if self.rng.percent(40) {
            self.commit_unreplicated()?;
        }
        if self.is_stable(Side::Source) && self.rng.percent(70) {
            let is_promoted = if self.state.plan.source_nodes > 1 {
                self.promote_unreplicated()?
            } else {
                self.promote_behind()?
            };
            if is_promoted {
                return Ok(true);
            }
            self.settle()?;
        }
        let is_stable = self.is_stable(Side::Source);
        let ends = self.source_ends();
        self.finish_queue()?;
        let command = self.start_promote(10_000, true);
        match self.await_command(&command)? {
            Ok(_) => {
                self.check_nothing_lost(&ends, true)?;
                self.check_queue_moved().map(|()| true)
            }
            Err(PromotionError::Refused(_)) if !is_stable => Ok(false),
            Err(error) => fail(PROMOTION, format!("the copy is complete, but: {error:?}")),
        }
    }

    fn promote_early(&mut self) -> Checked<bool> {
        let stops_clients = self.rng.percent(80);
        // Offsets that are behind would refuse the promotion even if the records were not checked.
        if self.rng.percent(60) {
            self.state.are_groups_stopped.set(true);
            self.wait(0, 4_000)?;
        }
        let (mut ends, mut result) = (BTreeMap::new(), None);
        self.disturb_copiers(|run| {
            run.wait(0, 1_000)?;
            if stops_clients {
                run.close(Side::Source)?;
            }
            ends = run.source_ends();
            let keeps_groups_ahead = run.rng.percent(80);
            let command = run.start_promote(3_000, keeps_groups_ahead);
            if run.rng.percent(30) {
                run.disturb_node()?;
            }
            result = Some(run.await_command(&command)?);
            Ok(())
        })?;
        self.state.are_groups_stopped.set(false);
        let result = result.expect("the command has finished");
        self.check_attempt(&result, &ends, stops_clients)
    }

    /// Tries to promote a complete copy after the source has acknowledged a record with `acks=1`
    /// that its follower lacks. If the source keeps that record, a promoted target must have it.
    fn promote_unreplicated(&mut self) -> Checked<bool> {
        let (key, mut result) = ((PLAIN.to_owned(), 0), None);
        self.stall_follower(&key, |run| {
            let mut writer = Writer::new(run.caller(Side::Source), Kind::Plain, None);
            writer.acks = 1;
            run.finish("a write with acks=1", writer.write(&key, None))?;
            let command = run.start_promote(1_500, true);
            result = Some(run.await_command(&command)?);
            Ok(())
        })?;
        let result = result.expect("the command has finished");
        let ends = self.source_ends();
        self.check_attempt(&result, &ends, true)
    }

    /// Tries to promote a copy that lacks nothing but one batch.
    fn promote_behind(&mut self) -> Checked<bool> {
        let (key, mut result) = ((PLAIN.to_owned(), 0), None);
        self.disturb_copiers(|run| {
            let mut writer = Writer::new(run.caller(Side::Source), Kind::Plain, None);
            run.finish("a last write", writer.write(&key, None))?;
            let command = run.start_promote(1_500, true);
            result = Some(run.await_command(&command)?);
            Ok(())
        })?;
        let result = result.expect("the command has finished");
        let ends = self.source_ends();
        self.check_attempt(&result, &ends, true)
    }

    /// Checks a promotion that may have come too early, and returns whether it took effect.
    fn check_attempt(
        &mut self,
        result: &Promoted,
        ends: &BTreeMap<PartitionKey, (TopicId, i64)>,
        is_idle: bool,
    ) -> Checked<bool> {
        match result {
            Ok(_) => self.check_nothing_lost(ends, is_idle)?,
            Err(PromotionError::SourceMoved(_)) => self.check_nothing_lost(ends, false)?,
            Err(PromotionError::Unfinished(_)) => self.force_until_done()?,
            Err(PromotionError::Refused(_)) => {
                let ledger = self.state.ledger.borrow();
                return match ledger.mirrors.values().find(|it| it.is_promoted) {
                    Some(it) => fail(PROMOTION, format!("a refusal has promoted {}", it.name)),
                    None => Ok(false),
                };
            }
        }
        Ok(true)
    }

    /// Promotes with force while the copiers run, and the source may be down.
    pub(super) fn force(&mut self) -> Checked {
        self.keep_mirrors()?;
        self.heal(Side::Target)?;
        let stuck = [ApiKey::OffsetCommit, self.rng.pick(&CHANGES)];
        let stuck = self.rng.percent(70).then(|| self.rng.pick(&stuck));
        self.state.stuck.set(stuck);
        self.wait(0, 1_500)?;
        if self.rng.percent(40) {
            self.cluster(Side::Source).crash_all(Crash::Power);
        }
        let command = self.start_force();
        if self.rng.percent(10) {
            // The command dies before it has aborted the open transactions.
            self.until(Duration::from_secs(5), Self::has_promoted)?;
            self.simulation().crash(&command.host, Crash::Process);
            if self.has_promoted() {
                self.wait_for_sweeps()?;
                self.seal();
            } else {
                self.force_until_done()?;
            }
        } else {
            if self.rng.percent(30) {
                self.disturb_node()?;
            }
            let result = self.await_command(&command)?;
            if !result.is_ok_and(|it| it.unfinished.is_none()) {
                self.force_until_done()?;
            }
        }
        self.state.stuck.set(None);
        Ok(())
    }

    fn force_until_done(&mut self) -> Checked {
        self.heal(Side::Target)?;
        let command = self.start_force();
        match self.await_command(&command)? {
            Ok(_) => Ok(()),
            // There is no mirror yet, or the first command has promoted all of them.
            Err(PromotionError::Refused(_)) if !self.has_mirrors() => self.wait_for_sweeps(),
            Err(error) => fail(PROMOTION, format!("the target is healthy, but: {error:?}")),
        }
    }

    fn has_promoted(&self) -> bool {
        let ledger = self.state.ledger.borrow();
        ledger.mirrors.values().any(|it| it.is_promoted)
    }

    fn has_mirrors(&self) -> bool {
        let (ledger, image) = (self.state.ledger.borrow(), self.state.target.image.borrow());
        let mut mirrors = image.topics().filter_map(|it| ledger.mirrors.get(&it.id));
        mirrors.any(|it| !it.is_promoted)
    }

    /// A group that was rewound while no copier ran stays ahead on the target.
    fn start_promote(&mut self, wait_ms: u64, keeps_groups_ahead: bool) -> Command {
        let patience = Patience {
            wait: Duration::from_millis(wait_ms),
            quiet_for: Duration::from_millis(self.rng.pick(&[200, 1_000])),
        };
        let options = Options {
            keeps_groups_ahead,
            ..copier::options(&self.state, true)
        };
        self.start_command("promote", mirror::promote(options, patience))
    }

    fn start_force(&mut self) -> Command {
        let options = copier::options(&self.state, true);
        let machine = mirror::force(options, Duration::from_secs(10));
        self.start_command("force", machine)
    }

    fn start_command(&mut self, name: &'static str, machine: Machine<Promoted>) -> Command {
        self.trace(&format!("{name} starts"));
        let result = Rc::new(Cell::new(None));
        let (state, rng, output) = (Rc::clone(&self.state), self.rng.fork(), Rc::clone(&result));
        let host = self.spawn(async move {
            output.set(Some(copier::drive(state, machine, name, rng).await));
        });
        Command { host, result }
    }

    fn await_command(&mut self, command: &Command) -> Checked<Promoted> {
        self.expect("a promotion does not finish", |_| {
            !command.host.is_running()
        })?;
        let result = command.result.take().expect("the command has finished");
        self.trace(&format!("the command ends with {result:?}"));
        if matches!(result, Ok(_) | Err(PromotionError::SourceMoved(_))) {
            self.seal();
        }
        Ok(result)
    }

    /// Records the promoted topics as they are now. No copier may change them any more.
    fn seal(&mut self) {
        let (mut ledger, image) = (
            self.state.ledger.borrow_mut(),
            self.state.target.image.borrow(),
        );
        for topic in image.topics() {
            let indexes = (0..).take(topic.partitions.len());
            let ends = indexes
                .map(|it| ledger.bounds((topic.id, it)).end)
                .collect();
            if let Some(mirror) = ledger.mirrors.get_mut(&topic.id)
                && mirror.is_promoted
            {
                mirror.sealed.get_or_insert(ends);
                let shape = (topic.partitions.len(), topic.configs.clone());
                self.shapes.entry(topic.id).or_insert(shape);
            }
        }
    }

    /// Returns the high watermarks that the source cannot lose.
    fn source_ends(&self) -> BTreeMap<PartitionKey, (TopicId, i64)> {
        let (site, ledger) = (&self.state.source, self.state.ledger.borrow());
        let mut ends = BTreeMap::new();
        for key in site.partitions() {
            if key.0 != TAKEN
                && !ledger.lossy.contains(&key.0)
                && let Some(log) = site.log(&key)
            {
                ends.insert(key, (log.0, ledger.bounds(log).high_watermark));
            }
        }
        ends
    }

    /// Checks that the target has what the source had before the command. If the source has been
    /// idle since, the two must be equal.
    fn check_nothing_lost(
        &mut self,
        ends: &BTreeMap<PartitionKey, (TopicId, i64)>,
        is_idle: bool,
    ) -> Checked {
        let state = Rc::clone(&self.state);
        for (key, &(id, end)) in ends {
            let ledger = state.ledger.borrow();
            let copy = state.target.log(key).filter(|it| {
                let mirror = ledger.mirrors.get(&it.0);
                mirror.is_some_and(|it| it.is_promoted && it.source == id)
            });
            let copied = copy.map(|it| ledger.bounds(it).high_watermark);
            if state.source.topic_id(&key.0) == Some(id) && copied < Some(end) {
                let what = format!("{key:?} was promoted at {copied:?}, and had {end} offsets");
                return fail(PROMOTION, what);
            }
        }
        if !is_idle {
            return Ok(());
        }
        Side::BOTH.into_iter().try_for_each(|it| self.heal(it))?;
        if let Some(what) = self.group_behind(i64::MAX)? {
            return fail(PROMOTION, what);
        }
        for key in state.source.partitions().iter().filter(|it| it.0 != TAKEN) {
            if let Some(Difference::Harmful(what)) = self.compare_promoted(key)?
                && !only_verify_can_tell(&state.ledger.borrow(), &key.0)
            {
                return fail(PROMOTION, format!("{key:?} was promoted, but {what}"));
            }
        }
        Ok(())
    }

    /// Compares the copied part of a promoted partition with its source, if that still exists.
    fn compare_promoted(&mut self, key: &PartitionKey) -> Checked<Option<Difference>> {
        let state = Rc::clone(&self.state);
        let (Some(log), Some(copy)) = (state.source.log(key), state.target.log(key)) else {
            return Ok(None);
        };
        let mirror = state.ledger.borrow().mirrors.get(&copy.0).cloned();
        if !mirror.is_some_and(|it| it.is_promoted && it.source == log.0) {
            return Ok(None);
        }
        let source = self.contents(Side::Source, key)?;
        let mut copy = self.contents(Side::Target, key)?;
        let ledger = state.ledger.borrow();
        let own = (copy.entries.values()).find(|it| ledger.epochs_of(log, it).is_empty());
        if let Some(offset) = own.map(|it| it.offset) {
            (copy.end, copy.last_stable) = (offset, copy.last_stable.min(offset));
        }
        check_copy(&ledger, (key, log), &source, &copy)
    }

    /// Checks that the promoted topics work, and have kept what was copied and acknowledged.
    pub(super) fn audit_promoted(&mut self) -> Checked {
        for side in Side::BOTH {
            self.heal(side)?;
            self.await_repairs(self.cluster(side))?;
        }
        Side::BOTH.into_iter().try_for_each(|it| self.close(it))?;
        let state = Rc::clone(&self.state);
        self.check_no_job_skipped(QUEUE)?;
        for (id, shape) in &self.shapes {
            let image = state.target.image.borrow();
            let topic = image.topic(*id).expect("no promoted topic is deleted");
            if (topic.partitions.len(), &topic.configs) != (shape.0, &shape.1) {
                return fail(PROMOTION, format!("{shape:?} has changed to {topic:?}"));
            }
        }
        for key in state.target.partitions() {
            let log = state.target.log(&key).expect("the partition exists");
            if key.0 != TAKEN && !self.shapes.contains_key(&log.0) {
                continue;
            }
            let mut writer = Writer::new(self.caller(Side::Target), Kind::Plain, None);
            self.finish(&format!("a write to {key:?}"), async {
                while Box::pin(writer.write(&key, None)).await.is_none() {
                    runtime::sleep(Duration::from_millis(20)).await;
                }
            })?;
            let is_stable = |run: &Self| {
                let leaders = run.leaders(Side::Target);
                leaders.get(&log).is_some_and(|it| it.last_stable == it.end)
            };
            if !self.until(Duration::from_secs(10), is_stable)? {
                return fail(TRANSACTIONS, format!("a transaction stays open in {key:?}"));
            }
            self.check_acknowledged(&key)?;
            // The source's compaction has gone on without the target.
            if key.0 != COMPACTED {
                self.compare_promoted(&key)?;
            }
        }
        Ok(())
    }

    fn check_acknowledged(&mut self, key: &PartitionKey) -> Checked {
        let contents = self.contents(Side::Target, key)?;
        let log = self.state.target.log(key).expect("the partition exists");
        let ledger = self.state.ledger.borrow();
        let acknowledged = (ledger.acknowledged).range((log, contents.start)..=(log, i64::MAX));
        for (&(_, offset), &wanted) in acknowledged {
            let found = contents.entries.get(&offset).map(|it| it.entry.content);
            // Compaction removes the records of a transaction that was not committed.
            let may_be_removed = key.0 == COMPACTED && ledger.written[wanted].transaction.is_some();
            match found {
                Some(Content::Record { number, .. }) if number == wanted => {}
                None if may_be_removed => {}
                _ => {
                    let what = format!("{key:?} has {found:?} at {offset}, not record {wanted}");
                    return fail(PROMOTION, what);
                }
            }
        }
        Ok(())
    }
}
