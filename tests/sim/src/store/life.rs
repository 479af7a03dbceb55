//! The one who drives a life of stores.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::Mesh;
use runtime::sim::{Crash, DiskPlan, NodeHandle, Simulation};

use super::hand::Ledger;
use super::model::Usage;
use super::script::{self, Ending, Epoch, Moment, Setting};
use super::stores::{self, Stores};
use super::{upkeep, workload};
use crate::checkers::Violation;
use crate::outcome::Telling;
use crate::outcome::{Outcome, Tally};
use crate::rng::Rng;

/// How long a start, a comparison, or a close may take on a healthy disk.
const PATIENCE: Duration = Duration::from_mins(1);

/// How long a process that is to end with a deletion runs on for it.
const DELETION_WAIT: Duration = Duration::from_millis(50);

/// What the driver and the process tell each other.
#[derive(Debug, Default)]
struct Signals {
    /// The process is to close its stores.
    close: Rc<Cell<bool>>,
    /// All logs were compared.
    compared: Cell<bool>,
    /// It has closed them, or given up.
    is_over: Cell<bool>,
}

/// Lives one life.
pub(crate) fn live(seed: u64, telling: Telling) -> Outcome {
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
    let mut life = Life {
        simulation: &simulation,
        ledger: Rc::clone(&ledger),
        setting,
        node: None,
        rng,
        telling,
        failures: 0,
    };
    life.run(&epochs);
    let failures = life.failures;
    drop(life);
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
        },
    }
}

/// A life under way.
struct Life<'a> {
    simulation: &'a Simulation,
    ledger: Rc<Ledger>,
    setting: Setting,
    node: Option<NodeHandle>,
    rng: Rng,
    telling: Telling,
    failures: u64,
}

impl Life<'_> {
    fn run(&mut self, epochs: &[Epoch]) {
        for epoch in epochs {
            self.tell(&format!("{epoch:?}"));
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
                // There may be none.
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

    /// Starts a process.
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
        self.node = Some(node.clone());
        (node, signals)
    }

    /// Ends a process.
    fn end(&mut self, node: &NodeHandle, signals: &Signals, epoch: &Epoch, is_healthy: bool) {
        let crash = match epoch.ending {
            Ending::PowerFailure => Crash::Power,
            Ending::Kill => Crash::Process,
            Ending::Close => {
                signals.close.set(true);
                let closed = self
                    .simulation
                    .run_until(PATIENCE, || signals.is_over.get());
                if closed.is_err() && is_healthy {
                    self.ledger.violation("the stores do not close".to_owned());
                }
                // What was closed is on the disk.
                Crash::Power
            }
        };
        self.failures += 1;
        self.simulation.crash(node, crash);
    }

    /// Starts once more on a healthy disk, and has all compared.
    fn conclude(&mut self) {
        let epoch = Epoch {
            lost_log: None,
            stores: script::stores(&mut self.rng),
            options: script::options(&mut self.rng),
            length: Duration::ZERO,
            descriptors_left: None,
            spoils: false,
            disk: DiskPlan::default(),
            moment: Moment::Any,
            ending: Ending::Close,
        };
        self.tell(&format!("last: {epoch:?}"));
        let (node, signals) = self.start(&epoch, true);
        signals.close.set(true);
        let compared = self
            .simulation
            .run_until(PATIENCE, || signals.is_over.get());
        if compared.is_err() || !signals.compared.get() {
            self.ledger
                .violation("the logs cannot be compared at the end".to_owned());
        }
        self.simulation.crash(&node, Crash::Power);
    }

    fn tell(&self, what: &str) {
        if self.telling == Telling::History {
            println!("{:?} {what}", self.simulation.now().since_start());
        }
    }
}

/// One run of the process.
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
        let vandal = &self.ledger.vandal;
        let failed = |source| storage::Error::Io {
            action: "damage",
            path: directory.into(),
            source,
        };
        // Before any replay, which would take a log that is not in its place for deleted.
        stores::put_back().await;
        if vandal.is_at_work() {
            // A replay that was cut short is finished first: without the damage, what it began looks done.
            workload::inspect(&self.ledger, epoch.stores, logs).await?;
        }
        vandal.heal().await.map_err(failed)?;
        if epoch.spoils {
            let spoiled = vandal.spoil(directory, &mut self.rng.clone()).await;
            spoiled.map_err(failed)?;
            workload::inspect(&self.ledger, epoch.stores, logs).await?;
            vandal.heal().await.map_err(failed)?;
        }
        if let Some(lost) = epoch.lost_log {
            self.ledger.note_start();
            Stores::lose_and_find(lost, logs).await?;
        }
        let mut rng = self.rng.clone();
        if self.setting.has_upkeep && rng.percent(50) {
            let number = rng.between(0, logs - 1);
            if !self.ledger.with(number, |model| model.is_cutting()) {
                let robbed = upkeep::rob(&self.ledger, number, &mut rng).await;
                robbed.map_err(failed)?;
            }
        }
        self.ledger.note_start();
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
        let stores = Rc::into_inner(stores).expect("all who worked with it have ended");
        stores.close().await
    }
}
