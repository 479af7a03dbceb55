//! The course of a repair run: damage that clients must not notice, and then a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use broker::partition::{Partition, Role};
use runtime::sim::{Crash, DiskError, DiskFault, DiskPlan, Operation, Simulation};
use types::NodeId;

use super::client::{self, Caller, LEADER};
use super::disks::{self, Harm};
use super::ledger::{Compaction, Ledger, Shape};
use super::producer;
use crate::checkers::{Checked, fail};
use crate::harness::caller::Route;
use crate::harness::cluster::Cluster;
use crate::harness::decay::REPAIR;
use crate::harness::driver::Driver;
use crate::harness::settings::{Directories, draw_config};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

mod backups;
mod coordinator;
mod old_logs;
mod refetch;
mod stale_mark;
mod stall;
mod starts;

/// The time that each write of a slow repair takes.
const SLOW_WRITE: Duration = Duration::from_secs(3);

/// The time within which a follower learns the high watermark.
const COMMIT_TIME_MS: u64 = 300;

/// The time within which a replica closes its segment and compacts it.
const COMPACTION_TIME_MS: u64 = 700;

/// What has happened to the last replica before the damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum History {
    InSync,
    Lagging,
    /// It has acknowledged records that an unclean election has abandoned.
    Abandoned,
}

struct Run {
    cluster: Cluster,
    ledger: Rc<Ledger>,
    replicas: Vec<NodeId>,
    /// The acknowledged offsets that each replica has, and that no lasting damage has touched.
    intact: BTreeMap<NodeId, BTreeSet<i64>>,
    /// The offsets that a replica can no longer read, although its disk still has most of their bytes.
    flipped: BTreeSet<(NodeId, i64)>,
    rng: Rng,
}

/// Executes a repair run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let count = rng.pick(&[1, 2, 2, 2, 3]);
    let damages_starts = seed % 4 == 3;
    let mut run = if damages_starts {
        Run::new(seed, count, rng)
    } else {
        Run::shaped(seed, count, Shape::draw(&mut Rng::new(!seed)), rng)
    };
    let checked = if damages_starts {
        let moves_young_log = seed % 16 == 11;
        run.execute_starts(moves_young_log)
    } else {
        run.execute()
    };
    let mut outcome = run.cluster.outcome(checked, verbosity);
    outcome.tally.acknowledged = u64::try_from(run.ledger.offsets().len()).unwrap_or(u64::MAX);
    outcome
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_secs(30);
    const POLL_INTERVAL: Duration = Duration::from_millis(20);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        let replicas = self.cluster.ids().into_iter().map(|node| {
            let replica = self.replica(node)?;
            Some((
                replica.role(),
                replica.log().positions(),
                replica.log().fault(),
            ))
        });
        let replicas: Vec<_> = replicas.collect();
        format!(
            "the replicas are {replicas:?}; {:?}",
            self.cluster.failures()
        )
    }
}

impl Run {
    fn new(seed: u64, count: i32, rng: Rng) -> Self {
        Self::shaped(seed, count, Shape::default(), rng)
    }

    fn shaped(seed: u64, count: i32, shape: Shape, mut rng: Rng) -> Self {
        // The only voter has no replica, so all replicas can be down together.
        let voter = NodeId(count + 1);
        // The transaction log is on the voter, and mostly on one further node.
        let further = i32::from(shape.has_transactions && !seed.is_multiple_of(3));
        let cluster = Cluster::with_seed(seed, voter.0 + further, &rng);
        for (node, broker) in cluster.nodes() {
            let mut settings = cluster.membership(node, &[voter]);
            settings.push("min.insync.replicas=1".to_owned());
            settings.push(format!(
                "transaction.state.log.replication.factor={}",
                1 + further
            ));
            let mut config = draw_config(Directories::One, &settings, &mut rng);
            config.transactions_partitions = 1;
            broker.configure(config);
        }
        Self {
            ledger: Rc::new(Ledger::new(&cluster.context, shape)),
            replicas: (1..=count).map(NodeId).collect(),
            intact: BTreeMap::new(),
            flipped: BTreeSet::new(),
            cluster,
            rng,
        }
    }

    /// Starts the nodes, and writes the first records.
    fn begin(&mut self) -> Checked {
        let shape = self.ledger.shape;
        self.cluster
            .trace(&format!("{:?} have {shape:?}", self.replicas));
        if shape.has_transactions {
            // The transaction log is created before any other node has registered.
            self.start(&self.coordinators())?;
            let mut caller = self.caller();
            self.finish("finding a coordinator", producer::initialize(&mut caller))?;
        }
        self.heal()?;
        let caller = self.caller();
        self.finish("creating the topic", client::create(caller, &self.replicas))?;
        self.heal()?;
        self.write()
    }

    fn execute(&mut self) -> Checked {
        self.begin()?;
        if self.replicas.len() > 1 && self.rng.percent(60) {
            self.write_out()?;
            self.damage_one()?;
            self.write()?;
        }
        self.damage_all()?;
        if self.is_compacted() && self.rng.percent(50) {
            self.recover_first()?;
        }
        let listed = self.recover()?;
        if self.ledger.shape.has_transactions {
            self.damage_transaction_log()?;
            self.write()?;
            self.audit(&listed)?;
        } else if self.is_compacted() && self.replicas.len() > 1 {
            self.damage_stalled_leader()?;
            self.interrupt_any_refetch()?;
            self.audit_any_backup()?;
            if self.ledger.shape.compaction == Compaction::RemovesTombstones {
                self.delete_below_stale_mark()?;
            }
        }
        Ok(())
    }

    fn is_compacted(&self) -> bool {
        self.ledger.shape.compaction != Compaction::Off
    }

    /// Accepts the loss only on the first replica, which then compacts before the others copy from it.
    fn recover_first(&mut self) -> Checked {
        let caller = self.caller();
        let (first, others) = self.replicas.split_at(1);
        for &node in others {
            set_rewrite_fault(self, node, Some(DiskError::Full));
        }
        self.finish("a partial recovery", client::recover(caller, first))?;
        self.wait(COMPACTION_TIME_MS, COMPACTION_TIME_MS)?;
        for &node in &self.replicas[1..] {
            set_rewrite_fault(self, node, None);
        }
        self.wait(0, 1_500)
    }

    /// Moves the records from memory to the segments, and loads the logs again.
    fn write_out(&mut self) -> Checked {
        let replicas = self.replicas.clone();
        self.stop(&replicas)?;
        self.heal()?;
        self.verify(&replicas).map(drop)
    }

    /// Accepts the loss, checks the result, and returns the offsets that were listed.
    fn recover(&mut self) -> Checked<BTreeSet<i64>> {
        let caller = self.caller();
        self.finish("the recovery", client::recover(caller, &self.replicas))?;
        let listed = self.ledger.listed.borrow().clone();
        self.await_intact()?;
        self.write()?;
        self.audit(&listed)?;
        Ok(listed)
    }

    fn damage_one(&mut self) -> Checked {
        let any = self.rng.pick(&self.replicas);
        let node = self
            .leader()
            .filter(|_| self.rng.percent(85))
            .unwrap_or(any);
        let mut disk = DiskPlan::default();
        if self.rng.percent(30) {
            disk.faults
                .push(lasting(Operation::Read, "/", DiskError::Io));
        } else {
            for offset in self.targets() {
                let harm = self.rng.pick(&[Harm::FlippedBit, Harm::BadSector]);
                self.harm(node, offset, harm);
            }
            if self.rng.percent(40) {
                disk.faults.push(lasting(
                    Operation::Write,
                    "/logs/",
                    DiskError::Delay(SLOW_WRITE),
                ));
            }
        }
        self.cluster
            .trace(&format!("node {node} has {:?}", disk.faults));
        self.cluster.host(node).set_disk(disk);
        let lost = self.consume(LEADER)?;
        if !lost.is_empty() {
            return fail("acknowledged", format!("a consumer has skipped {lost:?}"));
        }
        self.cluster.host(node).set_disk(DiskPlan::default());
        // A write that needs a read takes the data directory offline until a restart.
        let is_offline = self
            .replica(node)
            .is_none_or(|it| it.log().check_online().is_err());
        if is_offline || self.rng.percent(25) {
            self.cluster.crash(node, Crash::Power);
        }
        self.heal()?;
        self.verify(&[node])?;
        self.await_intact()
    }

    fn damage_all(&mut self) -> Checked {
        let replicas = self.replicas.clone();
        let history = match replicas.len() {
            1 => History::InSync,
            _ if self.is_compacted() && self.rng.percent(30) => History::Abandoned,
            _ => self
                .rng
                .pick(&[History::InSync, History::Lagging, History::Abandoned]),
        };
        self.cluster.trace(&format!("the history is {history:?}"));
        let (present, away) =
            replicas.split_at(replicas.len() - usize::from(history != History::InSync));
        self.diverge(history, present, away)?;
        self.stop(present)?;
        let mut targets = self.targets();
        if self.is_compacted() {
            // Most records are obsolete by now. The replica that is away shares the oldest others.
            let stored = disks::offsets(self.cluster.host(present[0]));
            targets.extend(stored.into_iter().take(5).filter(|_| self.rng.percent(40)));
        }
        for &node in present {
            self.intact.insert(node, self.ledger.offsets());
            if self.rng.percent(40) {
                self.destroy(node, targets[0], Harm::DeletedSegment);
                if history == History::Abandoned {
                    // The epochs are lost too, so nothing may show where the histories part.
                    self.intact.remove(&away[0]);
                }
            }
        }
        self.start(present)?;
        self.verify(present)?;
        let mut passing = Vec::new();
        for &node in present {
            passing.extend(self.rng.percent(35).then_some(node));
            for &target in &targets {
                let offset = target + self.rng.pick(&[0, 0, 0, 1]);
                let harm = self.rng.pick(&[Harm::FlippedBit, Harm::BadSector]);
                if harm == Harm::BadSector && passing.contains(&node) {
                    self.harm(node, offset, harm);
                } else {
                    self.destroy(node, offset, harm);
                }
            }
        }
        if history == History::Lagging && self.rng.percent(50) {
            self.destroy(away[0], targets[0], Harm::FlippedBit);
        }
        self.start(away)?;
        self.wait(0, 1_500)?;
        self.verify(&replicas)?;
        for node in passing {
            self.cluster
                .trace(&format!("the read errors of node {node} pass"));
            self.cluster.host(node).make_readable();
        }
        Ok(())
    }

    /// Leaves the replicas that are `away` down, and gives the others records that those lack.
    fn diverge(&mut self, history: History, present: &[NodeId], away: &[NodeId]) -> Checked {
        let shared = self.ledger.end();
        self.intact
            .extend(away.iter().map(|&it| (it, self.ledger.offsets())));
        if history == History::Abandoned {
            self.stop(present)?;
            self.write()?;
            let replaced = self.ledger.abandon(shared);
            if !replaced.is_empty() {
                // That replica must get these values back, but cannot supply them.
                self.wait(COMPACTION_TIME_MS, COMPACTION_TIME_MS)?;
                self.intact
                    .insert(away[0], &self.ledger.offsets() - &replaced);
            }
        }
        self.stop(away)?;
        if history == History::Abandoned {
            self.start(present)?;
            let caller = self.caller();
            self.finish("an unclean election", client::elect(caller, present))?;
        }
        self.write()?;
        let last = self.ledger.offsets().pop_last();
        self.expect("a follower does not catch up", |run| {
            let committed = |&node| run.replica(node).map(|it| it.high_watermark().get());
            present.iter().all(|it| committed(it) > last)
        })
    }

    fn audit(&mut self, listed: &BTreeSet<i64>) -> Checked {
        for node in self.replicas.clone() {
            for offset in self.consume(Route::Node(node))? {
                let holder = self.intact.iter().find(|it| it.1.contains(&offset));
                let is_discarded = self.flipped.contains(&(node, offset))
                    && self.ledger.has_value(offset)
                    && !disks::keeps_damage(self.cluster.host(node));
                let why = match holder {
                    Some((holder, _)) => format!("node {holder} could read"),
                    None if !listed.contains(&offset) => "was not listed".to_owned(),
                    None if is_discarded => "it has not set aside".to_owned(),
                    None => continue,
                };
                return fail(
                    "recovery",
                    format!("node {node} has dropped {offset}, which {why}"),
                );
            }
        }
        Ok(())
    }

    fn targets(&mut self) -> Vec<i64> {
        let offsets = Vec::from_iter(self.ledger.offsets());
        (0..self.rng.between(1, 3))
            .map(|_| self.rng.pick(&offsets))
            .collect()
    }

    fn harm(&mut self, node: NodeId, offset: i64, harm: Harm) -> Vec<i64> {
        let affected = disks::harm(self.cluster.host(node), offset, harm, &mut self.rng);
        self.cluster
            .trace(&format!("node {node} has {harm:?} in {affected:?}"));
        affected
    }

    fn destroy(&mut self, node: NodeId, offset: i64, harm: Harm) {
        let affected = self.harm(node, offset, harm);
        if harm == Harm::FlippedBit {
            self.flipped.extend(affected.iter().map(|&it| (node, it)));
        }
        self.intact
            .entry(node)
            .or_default()
            .retain(|it| !affected.contains(it));
    }

    fn await_intact(&mut self) -> Checked {
        self.expect("known damage remains", |run| {
            let is_intact = |it: Rc<Partition>| it.log().damaged_segment().is_none();
            run.replicas
                .iter()
                .all(|&it| run.replica(it).is_some_and(is_intact))
        })?;
        self.heal()?;
        if self.verify(&self.replicas.clone())? {
            return Ok(());
        }
        fail(REPAIR, format!("damage was forgotten; {}", self.diagnose()))
    }

    fn replica(&self, node: NodeId) -> Option<Rc<Partition>> {
        let shards = self.cluster.node(node).shards()?;
        shards.iter().flat_map(|it| it.partitions()).next()
    }

    fn leader(&self) -> Option<NodeId> {
        let leads = |&node: &NodeId| {
            self.replica(node)
                .is_some_and(|it| it.role() != Role::Follower)
        };
        self.replicas.iter().copied().find(leads)
    }

    fn stop(&self, nodes: &[NodeId]) -> Checked {
        for &node in nodes {
            self.cluster.trace(&format!("node {node} stops"));
            self.cluster.node(node).request_stop();
            self.cluster.node(node).wait_stopped()?;
        }
        Ok(())
    }

    fn start(&self, nodes: &[NodeId]) -> Checked {
        for &node in nodes {
            self.cluster.start(node);
        }
        self.expect("a node does not start", |run| {
            nodes
                .iter()
                .all(|&it| run.cluster.node(it).shards().is_some())
        })
    }

    fn heal(&self) -> Checked {
        self.cluster.start_all();
        self.expect("the cluster does not heal", |it| it.cluster.is_healthy())
    }

    fn caller(&mut self) -> Caller {
        Caller::new(&self.ledger, self.rng.fork())
    }

    fn write(&mut self) -> Checked {
        let caller = self.caller();
        self.finish("a write", producer::write(caller))?;
        self.wait(COMMIT_TIME_MS, COMMIT_TIME_MS)
    }

    fn consume(&mut self, route: Route) -> Checked<Vec<i64>> {
        let caller = self.caller();
        self.finish("a consumer", client::consume(caller, route))?
    }

    fn verify(&mut self, nodes: &[NodeId]) -> Checked<bool> {
        let caller = self.caller();
        self.finish("a verification", client::verify(caller, nodes))
    }
}

fn set_rewrite_fault(run: &Run, node: NodeId, error: Option<DiskError>) {
    let fault = error.map(|it| lasting(Operation::Open, ".compacted", it));
    run.cluster.host(node).set_disk(DiskPlan {
        faults: Vec::from_iter(fault),
        ..DiskPlan::default()
    });
}

fn lasting(operation: Operation, path: &str, error: DiskError) -> DiskFault {
    DiskFault {
        path_contains: path.to_owned(),
        times: u64::MAX,
        ..DiskFault::once(operation, 0, error)
    }
}

#[cfg(test)]
mod tests;
