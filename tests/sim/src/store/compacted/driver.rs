//! The driver of a run: starts the processes, crashes them, and audits the replicas at the end.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, NodeHandle, Simulation};
use runtime::{Mesh, Queue, TaskGroup};
use storage::{Compaction, Compactor, LogConfig, StoreOptions, Watermark};
use types::ByteCount;

use super::follower::Follower;
use super::replica::{Ledger, REPLICAS, Replica};
use crate::checkers::Violation;
use crate::outcome::{Outcome, Tally, Verbosity};
use crate::rng::Rng;
use crate::store::script;
use crate::store::stores::{FEW_KEYS, Stores};

/// The timeout for opening the stores, and for an audit.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The number of attempts after which an audit replaces a follower instead of repairing it.
const REPAIRS_MAX: usize = 12;

/// The purpose of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Work,
    Audit,
    /// An audit that derives the transactions from the segments alone.
    AuditWithoutSnapshots,
}

#[derive(Clone)]
struct Process {
    phase: Phase,
    config: LogConfig,
    options: StoreOptions,
    /// If not, a repair from the leader can bring back what a follower has compacted away.
    leader_compacts: bool,
    ledger: Rc<Ledger>,
    rng: Rng,
    /// Set once the work has begun or the audit has ended.
    is_ready: Rc<Cell<bool>>,
}

pub(in crate::store) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(!seed);
    let ledger = Rc::new(Ledger::default());
    let (config, options) = settings(&mut rng);
    let mut phases = vec![Phase::Work; 3 + rng.index(4)];
    phases.extend([Phase::Audit, Phase::AuditWithoutSnapshots]);
    let (mut node, mut tally): (Option<NodeHandle>, _) = (None, Tally::default());
    for phase in phases {
        if verbosity == Verbosity::History {
            println!(
                "{:?} compacted replicas: {phase:?}",
                simulation.now().since_start()
            );
        }
        let is_ready = Rc::new(Cell::new(false));
        let process = Process {
            phase,
            config,
            options,
            leader_compacts: seed % 5 != 3,
            ledger: Rc::clone(&ledger),
            rng: rng.fork(),
            is_ready: Rc::clone(&is_ready),
        };
        let main = move |_: Mesh<(), ()>| process.clone().run();
        let node = match node {
            Some(ref node) => {
                simulation.restart(node, main);
                node
            }
            None => node.insert(simulation.spawn_node("replicas", 1, main)),
        };
        if simulation.run_until(TIMEOUT, || is_ready.get()).is_err() {
            let stuck = format!("the replicas are stuck in the phase {phase:?}");
            ledger.violations.borrow_mut().push(stuck);
        } else if phase == Phase::Work {
            simulation.run_for(Duration::from_millis(rng.between(5, 300)));
        }
        simulation.crash(node, rng.pick(&[Crash::Power, Crash::Process]));
        tally.failures += 1;
        if !ledger.violations.borrow().is_empty() {
            break;
        }
    }
    let virtual_ms = simulation.now().since_start().as_millis();
    let violation = |what: &String| Violation {
        checker: "compacted",
        what: what.clone(),
    };
    let violations = ledger
        .violations
        .borrow()
        .iter()
        .take(3)
        .map(violation)
        .collect();
    Outcome {
        violations,
        hash: simulation.trace_hash(),
        tally: Tally {
            virtual_ms: u64::try_from(virtual_ms).unwrap_or(u64::MAX),
            acknowledged: ledger.acknowledged.get(),
            read: ledger.read.get(),
            ..tally
        },
    }
}

fn settings(rng: &mut Rng) -> (LogConfig, StoreOptions) {
    let config = LogConfig {
        segment_size_max: ByteCount::kib(rng.pick(&[1, 2, 4])),
        index_interval: ByteCount(rng.pick(&[1, 4_096])),
        compaction: Some(Compaction {
            dirty_ratio_min: 0.0,
            lag_min: Duration::ZERO,
            lag_max: Duration::MAX,
            delete_retention: Duration::from_millis(rng.pick(&[0, 0, 100, 3_600_000])),
        }),
        ..LogConfig::default()
    };
    let options = StoreOptions {
        producer_expiry: Duration::from_millis(rng.pick(&[20, 20, 3_600_000])),
        aborted_size_max: ByteCount(rng.pick(&[500, 1 << 20])),
        ..script::options(rng)
    };
    (config, options)
}

impl Process {
    async fn run(mut self) {
        let stores = Stores::open(REPLICAS, self.options, REPLICAS.into(), self.config).await;
        let stores = Rc::new(stores.expect("the disk is healthy"));
        let end = stores.log(0).positions().end;
        self.ledger.history.borrow_mut().truncate(end);
        for number in 0..REPLICAS {
            let mut replica = self.replica(&stores, number);
            replica.log.set_watermark(Watermark::Replicated);
            let prepared = self.prepare(&mut replica).await;
            prepared.expect("the disk is healthy");
        }
        // The leader has no other replica to wait for.
        self.ledger.committed.set(Some(end));
        stores.log(0).advance_high_watermark(end);
        let tasks = TaskGroup::new();
        if self.phase == Phase::Work {
            self.start_work(&stores, &tasks);
        } else {
            self.audit(&stores).await;
        }
        self.is_ready.set(true);
        std::future::pending::<()>().await;
    }

    fn replica(&mut self, stores: &Rc<Stores>, number: u16) -> Replica {
        Replica {
            number,
            log: stores.log(number.into()),
            stores: Rc::clone(stores),
            ledger: Rc::clone(&self.ledger),
            rng: self.rng.fork(),
        }
    }

    /// Removes files that can be rebuilt, and damages a follower.
    async fn prepare(&mut self, replica: &mut Replica) -> std::io::Result<()> {
        // A reset that a crash has interrupted is over.
        replica.faults().resets.set(0);
        for part in ["snapshot", "aborted"] {
            if self.phase == Phase::AuditWithoutSnapshots || self.rng.percent(10) {
                replica.remove_files(part).await?;
            }
        }
        if replica.number > 0 && self.phase != Phase::AuditWithoutSnapshots {
            for _ in 0..self.rng.pick(&[0, 1, 1, 2]) {
                replica.damage().await?;
            }
        }
        Ok(())
    }

    fn start_work(&mut self, stores: &Rc<Stores>, tasks: &TaskGroup) {
        tasks.spawn(Queue::Latency, self.replica(stores, 0).write());
        if let Some(every_ms) = self.rng.pick(&[None, Some(40), Some(100)]) {
            tasks.spawn(Queue::Latency, self.replica(stores, 0).delete(every_ms));
        }
        let keys = self
            .rng
            .pick(&[FEW_KEYS, ByteCount::kib(16), ByteCount::kib(16)]);
        for (number, compactor) in (0..).zip(stores.compactors(keys, &mut self.rng)) {
            tasks.spawn(Queue::Latency, self.replica(stores, number).keep_reading());
            if let Some(every_ms) = self.rng.pick(&[None, Some(2), Some(2), Some(100)])
                && (number > 0 || self.leader_compacts)
            {
                let compacting = compact(self.replica(stores, number), compactor, every_ms);
                tasks.spawn(Queue::Background, compacting);
            }
            if number > 0 {
                let follower = Follower::new(self.replica(stores, number));
                tasks.spawn(Queue::Latency, follower.run(self.rng.pick(&[3, 3, 40])));
                let repairer = self.replica(stores, number);
                tasks.spawn(
                    Queue::Latency,
                    repairer.keep_repairing(self.rng.pick(&[30, 200])),
                );
            }
        }
    }

    /// Ends all transactions, lets the followers catch up, and reads every replica to its end.
    async fn audit(&mut self, stores: &Rc<Stores>) {
        let mut leader = self.replica(stores, 0);
        leader.end_transactions().await;
        let verdict = leader.check(true).await;
        leader.report(verdict);
        for number in 1..REPLICAS {
            let mut follower = Follower::new(self.replica(stores, number));
            catch_up(&mut follower).await;
            let mut attempts = 0;
            while follower.replica.faults().was_damaged.get() && !follower.replica.repair().await {
                attempts += 1;
                if attempts == REPAIRS_MAX {
                    follower.start_over().await;
                    catch_up(&mut follower).await;
                }
            }
            let verdict = follower.replica.check(true).await;
            follower.replica.report(verdict);
        }
        if self.phase == Phase::AuditWithoutSnapshots {
            for number in 0..REPLICAS {
                let mut replica = self.replica(stores, number);
                let verdict = replica.check_moved_offsets().await;
                replica.report(verdict);
            }
        }
    }
}

async fn catch_up(follower: &mut Follower) {
    loop {
        follower.step().await;
        let replica = &mut follower.replica;
        let is_diverged = replica.faults().diverged_at.get().is_some();
        if replica.log.positions().high_watermark >= replica.committed() && !is_diverged {
            return;
        }
        replica.pause(1).await;
    }
}

async fn compact(mut replica: Replica, compactor: Compactor, every_ms: u64) {
    while compactor.run_next(runtime::wall_clock()).await.is_ok() {
        replica.pause(every_ms).await;
    }
    replica.report(Err("is offline".to_owned()));
}
