//! The driver of a storage run.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::Mesh;
use runtime::sim::{Crash, DiskPlan, NodeHandle, Simulation};

use super::model::Usage;
use super::script::{self, Ending, Epoch, Moment, Setting};
use super::stores::{self, Stores};
use super::worker::Ledger;
use super::{backlog, compacted, full_disk, sharing, unsynced, upkeep, workload};
use crate::checkers::Violation;
use crate::file_system::{choose_file_system, seed_with_poor_file_system};
use crate::outcome::Verbosity;
use crate::outcome::{Outcome, Tally};
use crate::rng::Rng;

/// The timeout for opening, comparing or closing the stores on a healthy disk.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The longest time that a process keeps running if it is scripted to end at a deletion.
const DELETION_WAIT: Duration = Duration::from_millis(50);

/// Flags shared by the driver and the process.
#[derive(Debug, Default)]
struct Signals {
    /// Set by the driver to make the process close its stores.
    close: Rc<Cell<bool>>,
    /// Set once all logs have been compared with their models.
    compared: Cell<bool>,
    /// Set once the process has closed its stores or failed.
    is_over: Cell<bool>,
}

/// Executes a storage run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut outcome = run_logs(seed, verbosity);
    let compacted = seed
        .is_multiple_of(3)
        .then(|| compacted::run(seed, verbosity));
    let full = (seed % 4 == 1).then(|| full_disk::run(seed, verbosity));
    let shared = (seed % 4 == 2).then(|| sharing::run(seed, verbosity));
    let hung = (seed % 4 == 3).then(|| backlog::run(seed, verbosity));
    let mixed = (seed.is_multiple_of(4)).then(|| unsynced::run(seed, verbosity));
    let poor = seed_with_poor_file_system(seed).map(|it| run(it, verbosity));
    let others = [compacted, full, shared, hung, mixed, poor];
    for more in others.into_iter().flatten() {
        outcome.violations.extend(more.violations);
        outcome.hash ^= more.hash;
        outcome.tally.virtual_ms += more.tally.virtual_ms;
        outcome.tally.failures += more.tally.failures;
        outcome.tally.acknowledged += more.tally.acknowledged;
        outcome.tally.read += more.tally.read;
    }
    outcome
}

fn run_logs(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let setting = script::setting(seed, &mut rng);
    let epochs = script::epochs(&mut rng, setting.logs);
    let usage = Usage {
        compaction: setting.log.compaction,
        is_replicated: setting.is_replicated,
        has_upkeep: setting.has_upkeep,
    };
    let ledger = Rc::new(Ledger::new(setting.logs, usage));
    let mut driver = Driver {
        simulation: &simulation,
        ledger: Rc::clone(&ledger),
        setting,
        node: None,
        rng,
        verbosity,
        failures: 0,
    };
    driver.run(&epochs);
    let failures = driver.failures;
    drop(driver);
    let virtual_ms = simulation.now().since_start().as_millis();
    let violation = |what: &String| Violation {
        checker: "model",
        what: what.clone(),
    };
    let violations = ledger.violations.borrow().iter().map(violation).collect();
    Outcome {
        violations,
        hash: simulation.trace_hash(),
        tally: Tally {
            virtual_ms: u64::try_from(virtual_ms).unwrap_or(u64::MAX),
            failures,
            acknowledged: ledger.acknowledged.get(),
            read: ledger.read.get(),
            ..Tally::default()
        },
    }
}

struct Driver<'a> {
    simulation: &'a Simulation,
    ledger: Rc<Ledger>,
    setting: Setting,
    node: Option<NodeHandle>,
    rng: Rng,
    verbosity: Verbosity,
    failures: u64,
}

impl Driver<'_> {
    fn run(&mut self, epochs: &[Epoch]) {
        for epoch in epochs {
            self.print(&format!("{epoch:?}"));
            let is_healthy = epoch.disk.faults.is_empty();
            let (node, signals) = self.start(epoch, is_healthy);
            node.set_disk(epoch.disk.clone());
            self.simulation.run_for(epoch.length / 2);
            node.limit_descriptors(epoch.descriptors_left);
            self.simulation.run_for(epoch.length / 2);
            node.limit_descriptors(None);
            if epoch.moment == Moment::Deletion {
                let before = self.ledger.deletions.get();
                let is_deleted = || self.ledger.deletions.get() > before;
                // A timeout is fine, because there may be no further deletion.
                let _waited = self.simulation.run_until(DELETION_WAIT, is_deleted);
            }
            self.end(&node, &signals, epoch, is_healthy);
            node.set_disk(DiskPlan::default());
            if !self.ledger.violations.borrow().is_empty() {
                return;
            }
        }
        self.conclude();
    }

    fn start(&mut self, epoch: &Epoch, is_healthy: bool) -> (NodeHandle, Rc<Signals>) {
        let signals = Rc::new(Signals::default());
        let (ledger, setting) = (Rc::clone(&self.ledger), self.setting);
        let (epoch, rng) = (epoch.clone(), self.rng.fork());
        let shared = Rc::clone(&signals);
        let main = move |_: Mesh<(), ()>| {
            let process = Process {
                ledger: Rc::clone(&ledger),
                setting,
                signals: Rc::clone(&shared),
                rng: rng.clone(),
                is_healthy,
            };
            process.run(epoch.clone())
        };
        let node = match self.node.take() {
            Some(node) => {
                self.simulation.restart(&node, main);
                node
            }
            None => self.simulation.spawn_node("stores", 1, main),
        };
        choose_file_system(&node, self.simulation.seed());
        self.node = Some(node.clone());
        (node, signals)
    }

    /// Ends a process as scripted.
    fn end(&mut self, node: &NodeHandle, signals: &Signals, epoch: &Epoch, is_healthy: bool) {
        let crash = match epoch.ending {
            Ending::PowerFailure => Crash::Power,
            Ending::Kill => Crash::Process,
            Ending::Close => {
                signals.close.set(true);
                let closed = self.simulation.run_until(TIMEOUT, || signals.is_over.get());
                if closed.is_err() && is_healthy {
                    self.ledger.violation("the stores do not close".to_owned());
                }
                // A clean close must have synced everything, so cut the power as well.
                Crash::Power
            }
        };
        self.failures += 1;
        self.simulation.crash(node, crash);
    }

    /// Restarts once more on a healthy disk and compares all logs with their models.
    fn conclude(&mut self) {
        let epoch = Epoch {
            lost_log: None,
            stores: script::stores(&mut self.rng),
            options: script::options(&mut self.rng),
            length: Duration::ZERO,
            descriptors_left: None,
            corrupts_head: false,
            disk: DiskPlan::default(),
            moment: Moment::Any,
            ending: Ending::Close,
        };
        self.print(&format!("last: {epoch:?}"));
        let (node, signals) = self.start(&epoch, true);
        signals.close.set(true);
        let compared = self.simulation.run_until(TIMEOUT, || signals.is_over.get());
        if compared.is_err() || !signals.compared.get() {
            self.ledger
                .violation("the logs cannot be compared at the end".to_owned());
        }
        self.simulation.crash(&node, Crash::Power);
    }

    fn print(&self, what: &str) {
        if self.verbosity == Verbosity::History {
            println!("{:?} {what}", self.simulation.now().since_start());
        }
    }
}

/// One process, from opening the stores to closing them.
struct Process {
    ledger: Rc<Ledger>,
    setting: Setting,
    signals: Rc<Signals>,
    rng: Rng,
    is_healthy: bool,
}

impl Process {
    async fn run(self, epoch: Epoch) {
        if let Err(error) = self.open_work_close(&epoch).await
            && self.is_healthy
        {
            self.ledger.violation(format!("on a healthy disk: {error}"));
        }
        self.signals.is_over.set(true);
    }

    async fn open_work_close(&self, epoch: &Epoch) -> Result<(), storage::Error> {
        let Setting { logs, log, .. } = self.setting;
        let directory = Path::new(stores::DIRECTORY);
        let head_damage = &self.ledger.head_damage;
        let failed = |source| storage::Error::Io {
            action: "damage",
            path: directory.into(),
            source,
        };
        // This must precede any replay, which would treat a missing log as deleted.
        stores::put_back().await;
        if head_damage.is_present() {
            // Finish an interrupted replay before restoring the head. Without the damage, its
            // partial work would look complete.
            workload::inspect(&self.ledger, epoch.stores, logs).await?;
        }
        head_damage.restore().await.map_err(failed)?;
        if epoch.corrupts_head {
            let corrupted = head_damage.corrupt(directory, &mut self.rng.clone()).await;
            corrupted.map_err(failed)?;
            workload::inspect(&self.ledger, epoch.stores, logs).await?;
            head_damage.restore().await.map_err(failed)?;
        }
        if let Some(lost) = epoch.lost_log {
            self.ledger.record_start();
            Stores::lose_and_find(lost, logs).await?;
        }
        let mut rng = self.rng.clone();
        if self.setting.has_upkeep && rng.percent(50) {
            let number = rng.between(0, logs - 1);
            if !self.ledger.with(number, |model| model.is_truncating()) {
                let deleted = upkeep::delete_files(&self.ledger, number, &mut rng).await;
                deleted.map_err(failed)?;
            }
        }
        self.ledger.record_start();
        let stores = Stores::open(epoch.stores, epoch.options, logs, log).await?;
        if !workload::compare(&self.ledger, &stores, logs).await {
            if self.is_healthy {
                self.ledger
                    .violation("a log cannot be read on a healthy disk".to_owned());
            }
            return Ok(());
        }
        self.signals.compared.set(true);
        let stores = Rc::new(stores);
        let (ledger, shared) = (Rc::clone(&self.ledger), Rc::clone(&stores));
        let is_over = Rc::clone(&self.signals.close);
        let disk = epoch.disk.clone();
        workload::work(ledger, shared, self.setting, disk, rng, is_over).await;
        let stores = Rc::into_inner(stores).expect("all workers have finished");
        stores.close().await
    }
}
