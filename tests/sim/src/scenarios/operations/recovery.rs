//! Exercises `riverrun recover-quorum`: all voters go down, and one of them becomes the sole voter.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::Crash;
use storage::LogId;
use types::NodeId;

use super::plan::Cleanup;
use super::run::{Checked, HEALING_TIMEOUT, Run};
use super::workload::init_producer;
use crate::history::Mark;

/// The time in which a leader finds and aborts a transaction whose coordinator has lost it.
pub(crate) const SWEEP_TIME: Duration = Duration::from_secs(125);

impl Run {
    /// Recovers the quorum on a voter that is either up to date, which loses nothing, or behind.
    pub(super) fn recover_quorum(&mut self) -> Checked {
        self.heal()?;
        let voters = self.voters();
        let survivor = self.rng.pick(&voters);
        let is_behind = voters.len() >= 3 && self.rng.percent(60);
        if is_behind {
            self.advance_without(survivor)?;
        }
        let stopped = if self.rng.percent(50) {
            voters
        } else {
            self.fleet.members()
        };
        for &node in &stopped {
            if self.cluster.node(node).is_started() {
                self.kill(node, Crash::Process);
            }
        }
        let logs = self.logs_of_live_topics();
        if is_behind {
            self.accept_loss(self.state.context.mark());
        }
        self.monitor.is_suspended = true;
        self.run_recovery_command(survivor)?;
        for node in self.fleet.members() {
            if !self.cluster.node(node).is_started() {
                self.start(node);
                self.wait(200)?;
            }
        }
        self.await_one_history(survivor)?;
        self.check_logs_kept(&logs)?;
        self.forget_backups();
        self.heal()
    }

    /// Accepts the loss of everything that depended on lost metadata: records, offsets, ACLs, users
    /// and the atomicity of transactions.
    pub(super) fn accept_loss(&mut self, since: Mark) {
        for topic in self.state.live_topics() {
            topic.is_doomed.set(true);
        }
        self.end_group();
        self.state.rules.borrow_mut().forget_acknowledgements();
        self.lossy_since.get_or_insert(since);
    }

    /// Discards the backups, which belong to a different history of the metadata.
    pub(super) fn forget_backups(&mut self) {
        for node in self.cluster.ids() {
            self.fleet.host(node).backup = None;
        }
    }

    /// Checks that every transaction ends once its producer is gone, even if records were lost.
    pub(super) fn await_closed_transactions(&mut self) -> Checked {
        let open = |run: &Self| {
            let is_open = |it: &Rc<broker::partition::Partition>| {
                let last_stable = it.log().transactional_last_stable();
                last_stable.is_some_and(|offset| offset < it.high_watermark())
            };
            run.fleet.shards().into_iter().find_map(|(node, shards)| {
                let id = shards
                    .iter()
                    .flat_map(|it| it.partitions())
                    .find(is_open)?
                    .id();
                let name = shards[0].topic_name(id.topic);
                Some(format!("{name}-{} on node {node}", id.partition))
            })
        };
        self.wait_until(HEALING_TIMEOUT + SWEEP_TIME, |run| open(run).is_none())?;
        open(self).map_or(Ok(()), |place| {
            self.fail("recovery", format!("a transaction stays open in {place}"))
        })
    }

    /// Lets the cluster create topics, elect leaders and assign producer IDs while one voter is
    /// down.
    fn advance_without(&mut self, survivor: NodeId) -> Checked {
        self.kill(survivor, Crash::Process);
        self.state.operators_paused.set(false);
        self.wait(1_000)?;
        self.operate(async |mut operator| {
            operator.recreate().await;
        })?;
        if let Some(node) = self.draw_node() {
            self.stop(node)?;
            self.start(node);
        }
        self.wait_until(Duration::from_millis(1_500), |_| false)?;
        self.operate(async |mut operator| {
            init_producer(&mut operator.caller).await;
        })?;
        self.quiesce()
    }

    pub(super) fn run_recovery_command(&self, survivor: NodeId) -> Checked {
        (self.cluster.recover_quorum(survivor)).or_else(|what| self.fail("recovery", what))
    }

    /// Waits until every member has the survivor's metadata, then resumes the monitor.
    pub(super) fn await_one_history(&mut self, survivor: NodeId) -> Checked {
        let stragglers = |run: &Self| {
            let shards = run.fleet.shards();
            let agrees = |node: &NodeId| match (shards.get(node), shards.get(&survivor)) {
                (Some(own), Some(other)) => own.iter().all(|it| *it.image() == *other[0].image()),
                _ => false,
            };
            let members = run.fleet.members().into_iter();
            members.filter(|it| !agrees(it)).collect::<Vec<_>>()
        };
        if !self.wait_until(HEALING_TIMEOUT, |run| stragglers(run).is_empty())? {
            let nodes = stragglers(self);
            return self.fail(
                "recovery",
                format!("nodes {nodes:?} do not get the recovered metadata"),
            );
        }
        let image = self.fleet.shards()[&survivor][0].image().clone();
        self.monitor.is_suspended = false;
        self.monitor
            .adopt(&self.state, &image, self.cluster.simulation.now());
        Ok(())
    }

    /// Returns the non-empty logs of current replicas, each with its node.
    fn logs_of_live_topics(&self) -> BTreeSet<(NodeId, LogId)> {
        let (topics, image) = (self.state.live_topics(), self.state.image.borrow());
        let mut logs = BTreeSet::new();
        for node in self.fleet.members() {
            let segments = self
                .segments(node, "logs")
                .into_iter()
                .filter(|it| it.size > 0);
            logs.extend(segments.map(|it| (node, it.log)));
        }
        logs.retain(|(node, log)| {
            let replica = image
                .partition(log.partition)
                .and_then(|it| it.replica(*node));
            // Retention can empty a log while its node is still running.
            topics
                .iter()
                .any(|it| it.id == log.partition.topic && it.plan.cleanup != Cleanup::Retention)
                && replica.is_some_and(|it| {
                    it.incarnation == log.incarnation && it.reassignment.is_none()
                })
        });
        logs
    }

    /// Checks that every log that is missing from the recovered metadata was set aside rather than
    /// deleted.
    fn check_logs_kept(&mut self, logs: &BTreeSet<(NodeId, LogId)>) -> Checked {
        let image = self.state.image.borrow().clone();
        let is_lost = |run: &Self, (node, log): &(NodeId, LogId)| {
            image.partition(log.partition).is_none()
                && !run
                    .segments(*node, "unknown")
                    .iter()
                    .any(|it| it.log == *log)
        };
        self.wait_until(Duration::from_secs(5), |run| {
            !logs.iter().any(|it| is_lost(run, it))
        })?;
        match logs.iter().find(|it| is_lost(self, it)) {
            Some((node, log)) => {
                self.fail("recovery", format!("node {node} has not set aside {log:?}"))
            }
            None => Ok(()),
        }
    }
}
