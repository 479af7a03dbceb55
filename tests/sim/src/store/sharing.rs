//! Small appends on several shards, which share their syncs.
//!
//! Each store runs on a shard of its own, so that one can hang between any two of its steps. The others
//! must go on, even through their whole ring and their shutdown. A crash then tears the writes in
//! flight, and the next start, with another number of shards, must find all that was durable.
//!
//! Each process may also meet a failed write or sync, and one [`Trouble`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::time::Duration;

use runtime::sim::{Crash, DiskError, DiskFault, DiskPlan, NodeHandle, Operation, Simulation};
use runtime::{BlockingWork, Mesh, Watch};
use storage::{
    DataDir, Durability, Layout, Log, LogConfig, OpenLog, Replayed, ShardStore, StoreOptions,
};
use types::{ByteCount, NodeId, Offset, ShardId};

use super::journal_damage::JournalDamage;
use super::remains::{self, ERASURE_TIME};
use super::script;
use super::stores::{self, OFFER_GUARD, log_id};
use crate::checkers::Violation;
use crate::file_system::choose_file_system;
use crate::outcome::{Outcome, Tally, Verbosity};
use crate::rng::Rng;

const LOGS: u64 = 12;

const TIMEOUT: Duration = Duration::from_mins(1);

/// No append may take longer, even if it waits for a checkpoint while another shard hangs.
const APPEND_TIME_MAX: Duration = Duration::from_millis(700);

/// What outlasts the processes of a run.
#[derive(Default)]
struct Ledger {
    /// The checksums of each log's batches, which have one record each.
    appended: RefCell<BTreeMap<u64, Vec<u32>>>,
    durable: RefCell<BTreeMap<u64, Offset>>,
    /// The acknowledged ends, which hold until the power fails.
    cached: RefCell<BTreeMap<u64, Offset>>,
    failure: RefCell<Option<String>>,
}

/// The script of one process.
#[derive(Clone, Copy, Debug)]
struct Epoch {
    shards: u16,
    options: StoreOptions,
    /// The logs from this number on have `durability=os`.
    synced_logs: u64,
    pause_us_max: u64,
    /// The share of batches that may be too large to be shared.
    large_percent: u64,
    trouble: Option<Trouble>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    Truncations,
    /// A cancelled truncation takes log 0 offline, so that shard 0 has to keep its journal files.
    OfflineLog,
    FullDisk,
    JournalDamage,
}

/// What the shards of one process share.
struct Process {
    ledger: Rc<Ledger>,
    epoch: Epoch,
    rng: RefCell<Rng>,
    replayed: Watch<Option<(Layout, Replayed)>>,
    /// The stores that have passed their audit.
    stores: RefCell<BTreeMap<ShardId, Weak<ShardStore>>>,
    /// The number of stores that have begun their journals.
    opened: Watch<u16>,
    /// The new ends of the logs whose truncation may or may not be durable.
    truncating: RefCell<BTreeMap<u64, Offset>>,
    is_ready: Watch<bool>,
    is_closing: Cell<bool>,
    /// Whether each store that has closed did so without an error.
    closed: RefCell<BTreeMap<ShardId, bool>>,
}

pub(super) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed).fork();
    let ledger = Rc::new(Ledger::default());
    let node = simulation.spawn_node("stores", 1, |_: Mesh<(), ()>| async {});
    choose_file_system(&node, seed);
    simulation.join(&node);
    let failures = rng.between(6, 10);
    for number in 0..=failures {
        let process = Rc::new(Process::draw(seed, &ledger, &mut rng));
        let mut driver = Driver {
            simulation: &simulation,
            node: &node,
            process: Rc::clone(&process),
            rng: rng.fork(),
            verbosity,
            hung: None,
            failing: None,
            needs_power_failure: false,
            damage: None,
        };
        driver.print(&format!("{:?}", process.epoch));
        node.set_shards(process.epoch.shards);
        node.set_disk(DiskPlan::default());
        simulation.restart(&node, move |mesh: Mesh<(), ()>| {
            Rc::clone(&process).main(mesh.id())
        });
        let driven = driver.drive(number == failures);
        let crashed = driver.crash();
        if let Err(what) = driven.and(crashed).and_then(|()| driver.check_damage()) {
            ledger.failure.borrow_mut().get_or_insert(what);
        }
        if ledger.failure.borrow().is_some() {
            break;
        }
    }
    let violation = ledger.failure.take().map(|what| Violation {
        checker: "shared syncs",
        what,
    });
    let durable = ledger.durable.take().into_values();
    Outcome {
        violations: violation.into_iter().collect(),
        hash: simulation.trace_hash(),
        tally: Tally {
            failures,
            acknowledged: durable.map(|it| it.get().cast_unsigned()).sum(),
            ..Tally::default()
        },
    }
}

/// Drives one process up to its crash.
struct Driver<'a> {
    simulation: &'a Simulation,
    node: &'a NodeHandle,
    process: Rc<Process>,
    rng: Rng,
    verbosity: Verbosity,
    hung: Option<ShardId>,
    /// The shard whose journal gets a write or sync error.
    failing: Option<ShardId>,
    /// Whether the next start must not find anything in the page cache.
    needs_power_failure: bool,
    damage: Option<JournalDamage>,
}

impl Driver<'_> {
    fn drive(&mut self, is_last: bool) -> Result<(), String> {
        let process = Rc::clone(&self.process);
        let shards = process.epoch.shards;
        if !is_last && self.rng.percent(15) {
            // This start is interrupted.
            (self.simulation).run_for(Duration::from_micros(self.rng.between(0, 40_000)));
            return Ok(());
        }
        let is_ready = || process.stores.borrow().len() == usize::from(shards);
        self.expect("the start", TIMEOUT, is_ready)?;
        if is_last {
            return Ok(());
        }
        self.set_disk();
        process.is_ready.set(true);
        self.expect_progress(4)?;
        for _ in 0..self.rng.between(0, 3) {
            self.simulation.resume(self.node);
            self.take_steps();
            let shard = self.any_shard();
            self.hang(shard);
            let rounds = self.rng.pick(&[1, 1, 4, 16]);
            self.expect_progress(rounds)?;
        }
        match process.epoch.trouble {
            Some(Trouble::OfflineLog) => self.expect_progress(16)?,
            Some(Trouble::FullDisk) => self.fill_disk(),
            Some(Trouble::JournalDamage) => self.plan_damage()?,
            None if self.failing.is_none() && self.rng.clone().percent(15) => {
                self.expect_erasure()?;
            }
            Some(Trouble::Truncations) | None => {}
        }
        if self.rng.percent(25) && process.epoch.trouble != Some(Trouble::FullDisk) {
            return self.close();
        }
        self.take_steps();
        if self.rng.percent(50) {
            let before = process.shared_chunks();
            let is_acknowledged = || process.shared_chunks() > before;
            let _not_shared =
                (self.simulation).run_until(Duration::from_millis(10), is_acknowledged);
        }
        Ok(())
    }

    /// Pauses the appends. Their batches must then leave all journals, including those that have copies.
    fn expect_erasure(&mut self) -> Result<(), String> {
        self.simulation.resume(self.node);
        self.hung = None;
        self.process.is_ready.set(false);
        self.simulation.run_for(ERASURE_TIME);
        self.process.is_ready.set(true);
        match remains::batches(self.node).first() {
            Some((path, _)) => Err(format!("{} still has an old batch", path.display())),
            None => Ok(()),
        }
    }

    fn hang(&mut self, shard: ShardId) {
        self.print(&format!("shard {shard} hangs"));
        self.simulation.pause_shard(self.node, shard);
        self.hung = Some(shard);
    }

    /// Leaves little or no space for the rest of the process. Appends may then be refused or wait.
    fn fill_disk(&mut self) {
        let used: u64 = self.node.files().iter().map(|it| it.1).sum();
        let capacity = ByteCount(used + self.rng.pick(&[0, 100_000]));
        self.print("the disk fills");
        self.node.set_disk(DiskPlan {
            capacity,
            ..DiskPlan::default()
        });
        (self.simulation).run_for(Duration::from_millis(self.rng.between(1, 100)));
    }

    /// Tries to hang a shard right after it has written chunks that others had synced for it. The others
    /// then go on, and may drop their copies.
    fn plan_damage(&mut self) -> Result<(), String> {
        self.simulation.resume(self.node);
        let shard = self.any_shard();
        let store = self.process.stores.borrow()[&shard].upgrade();
        let store = store.expect("the store is open");
        let shared = store.shared_chunks();
        let is_shared = || store.shared_chunks() > shared;
        let _not_shared = (self.simulation).run_until(Duration::from_millis(20), is_shared);
        self.process.record_durable();
        let durable = self.process.ledger.durable.borrow().clone();
        self.damage = Some(JournalDamage::plan(self.node, shard, durable));
        self.needs_power_failure = true;
        let syncs = store.syncs();
        let _not_written =
            (self.simulation).run_until(Duration::from_millis(50), || store.syncs() > syncs);
        self.hang(shard);
        let rounds = self.rng.pick(&[0, 4, 16, 32]);
        self.expect_progress(rounds)
    }

    fn check_damage(&mut self) -> Result<(), String> {
        if let Some(damage) = self.damage.take() {
            let outcome = damage.check(self.simulation, self.node, &mut self.rng)?;
            self.print(&outcome);
        }
        Ok(())
    }

    fn close(&self) -> Result<(), String> {
        self.print("the stores close");
        self.process.is_closing.set(true);
        let closed = &self.process.closed;
        let running = usize::from(self.process.epoch.shards) - usize::from(self.hung.is_some());
        self.expect("the shutdown", TIMEOUT, || closed.borrow().len() == running)?;
        let keeping = self
            .process
            .offline_log()
            .map(|it| self.process.shard_of(it));
        match closed
            .borrow()
            .iter()
            .find(|it| !*it.1 && ![self.failing, keeping].contains(&Some(*it.0)))
        {
            Some((shard, _)) => Err(format!("shard {shard} fails to close")),
            None => Ok(()),
        }
    }

    fn set_disk(&mut self) {
        self.failing = self.rng.percent(25).then(|| self.any_shard());
        let (operation, after_max) = self.rng.pick(&[
            (Operation::Write, 20),
            (Operation::Write, 20),
            (Operation::Sync, 5),
        ]);
        // After a failed sync, the page cache has chunks that the disk lacks. The command line evicts them.
        self.needs_power_failure = self.failing.is_some() && operation == Operation::Sync;
        let fault = self.failing.map(|shard| DiskFault {
            path_contains: format!("/shard-{shard}/journal-"),
            ..DiskFault::once(operation, self.rng.between(0, after_max), DiskError::Io)
        });
        let plan = DiskPlan {
            faults: fault.into_iter().collect(),
            // A slow write is overtaken by later ones, and becomes overdue.
            slow_permille: self.rng.pick(&[10, 150]),
            ..DiskPlan::default()
        };
        self.print(&format!("{plan:?}"));
        self.node.set_disk(plan);
    }

    fn any_shard(&mut self) -> ShardId {
        self.process.shard_of(self.rng.between(0, LOGS - 1))
    }

    /// Runs a random number of polls and events.
    fn take_steps(&mut self) {
        let mut steps = 0..self.rng.between(0, 400);
        let _is_idle = self
            .simulation
            .run_until(TIMEOUT, || steps.next().is_none());
    }

    /// Waits so many times until the healthy shards have acknowledged all that they had.
    fn expect_progress(&self, rounds: u64) -> Result<(), String> {
        let process = &self.process;
        let is_healthy = |&log: &u64| {
            ![self.hung, self.failing].contains(&Some(process.shard_of(log)))
                && process.offline_log() != Some(log)
        };
        for _ in 0..rounds {
            self.simulation.run_for(Duration::from_millis(1));
            let logs = (0..LOGS).filter(is_healthy);
            let ends: Vec<_> = logs
                .filter_map(|it| Some((it, process.positions(it)?.end)))
                .collect();
            for (log, end) in ends {
                let is_done = || {
                    process
                        .positions(log)
                        .is_some_and(|it| it.acknowledged >= end.min(it.end))
                };
                self.expect(&format!("an append to log {log}"), APPEND_TIME_MAX, is_done)?;
            }
        }
        Ok(())
    }

    fn expect(
        &self,
        what: &str,
        limit: Duration,
        is_done: impl Fn() -> bool,
    ) -> Result<(), String> {
        let has_ended = || is_done() || self.process.ledger.failure.borrow().is_some();
        let waited = self.simulation.run_until(limit, has_ended);
        if waited.is_ok() && is_done() {
            return Ok(());
        }
        Err(format!("{what} does not end; hung shard: {:?}", self.hung))
    }

    /// Also checks that release 0.6.0 would refuse each journal that may lack acknowledged chunks.
    fn crash(&mut self) -> Result<(), String> {
        let process = &self.process;
        process.record_durable();
        let mut owners = process.stores.borrow().clone();
        owners.retain(|shard, store| {
            !process.closed.borrow().contains_key(shard)
                && store.upgrade().is_some_and(|it| it.shared_chunks() > 0)
        });
        let crash = if self.needs_power_failure || self.rng.percent(55) {
            Crash::Power
        } else {
            Crash::Process
        };
        self.print(&format!(
            "{crash:?} after {} shared chunks",
            process.shared_chunks()
        ));
        self.simulation.crash(self.node, crash);
        self.simulation.resume(self.node);
        if crash == Crash::Power {
            process.ledger.cached.take();
        }
        let files = self.node.files();
        if files
            .iter()
            .any(|it| it.0.to_string_lossy().contains("/kept-"))
        {
            self.print("there are kept files");
        }
        for shard in owners.keys() {
            let guard = format!("shard-{shard}/{OFFER_GUARD}");
            if !files.iter().any(|it| it.0.ends_with(&guard)) {
                return Err(format!("shard {shard} has shared syncs without {guard}"));
            }
        }
        Ok(())
    }

    fn print(&self, what: &str) {
        if self.verbosity == Verbosity::History {
            println!("{:?} sharing: {what}", self.simulation.now().since_start());
        }
    }
}

impl Process {
    fn draw(seed: u64, ledger: &Rc<Ledger>, rng: &mut Rng) -> Self {
        // The seed decides on the limits, so that the recorded seeds keep their runs.
        let bytes = (seed % 5 == 3).then_some(ByteCount::mib(512).0);
        let operations = (seed % 5 == 4).then_some(50_000);
        let epoch = Epoch {
            shards: rng.pick(&[2, 3, 4, 4, 6, 6, 12]),
            options: StoreOptions {
                syncs_per_second_max: rng.pick(&[None, Some(0), Some(500)]),
                // Under tight limits, the shards would mostly wait for their checkpoints.
                bytes_per_second_max: bytes.or(Some(0)),
                operations_per_second_max: operations.or(Some(0)),
                ..script::options(rng)
            },
            synced_logs: rng.pick(&[LOGS, LOGS, LOGS - 1, LOGS / 2]),
            pause_us_max: rng.pick(&[2_000, 8_000]),
            large_percent: rng.pick(&[0, 0, 3]),
            trouble: rng.percent(60).then(|| {
                rng.pick(&[
                    Trouble::Truncations,
                    Trouble::OfflineLog,
                    Trouble::FullDisk,
                    Trouble::JournalDamage,
                    Trouble::JournalDamage,
                ])
            }),
        };
        Self {
            ledger: Rc::clone(ledger),
            epoch,
            rng: RefCell::new(rng.fork()),
            replayed: Watch::new(None),
            stores: RefCell::default(),
            opened: Watch::new(0),
            truncating: RefCell::default(),
            is_ready: Watch::new(false),
            is_closing: Cell::new(false),
            closed: RefCell::default(),
        }
    }

    async fn main(self: Rc<Self>, shard: ShardId) {
        if let Err(error) = Box::pin(self.work(shard)).await {
            let what = format!("shard {shard}: {error}");
            self.ledger.failure.borrow_mut().get_or_insert(what);
        }
    }

    /// Returns only with an error.
    async fn work(&self, shard: ShardId) -> Result<(), Box<dyn Error>> {
        let directory = if shard == ShardId(0) {
            let directory = DataDir::open(Path::new(stores::DIRECTORY), NodeId(1)).await?;
            let replayed =
                stores::replay(&directory, &stores::known(LOGS), self.epoch.shards).await?;
            directory.persist_ends(&replayed).await?;
            self.replayed
                .set(Some((directory.layout().clone(), replayed)));
            Some(directory)
        } else {
            None
        };
        let found = self.replayed.wait_until(Option::is_some).await;
        let (layout, replayed) = found.expect("the replay has ended");
        let mine = || (0..LOGS).filter(|&it| self.shard_of(it) == shard);
        let open = |number| OpenLog {
            id: log_id(number),
            config: self.config(number),
            end: replayed.end_of(log_id(number).incarnation),
        };
        let logs = mine().map(open).collect();
        let store = ShardStore::open(
            &layout,
            shard,
            self.epoch.options,
            logs,
            BlockingWork::new(),
        );
        let store = Rc::new(store.await?);
        self.opened.update(|count| *count += 1);
        if let Some(directory) = &directory {
            self.opened.wait_until(|it| *it == self.epoch.shards).await;
            directory.record_journals().await?;
            directory.retire_journals(self.epoch.shards).await?;
        }
        for number in mine() {
            self.audit(&store, number).await?;
        }
        self.stores
            .borrow_mut()
            .insert(shard, Rc::downgrade(&store));
        runtime::join_all(mine().map(|it| self.write(&store, it)).collect()).await;
        self.record_durable();
        let is_clean = store.close().await.is_ok();
        self.closed.borrow_mut().insert(shard, is_clean);
        std::future::pending().await
    }

    fn config(&self, number: u64) -> LogConfig {
        let is_synced = number < self.epoch.synced_logs;
        LogConfig {
            segment_size_max: ByteCount::kib(64),
            durability: if is_synced {
                Durability::Group
            } else {
                Durability::Os
            },
            ..LogConfig::default()
        }
    }

    async fn audit(&self, store: &ShardStore, number: u64) -> Result<(), String> {
        let log = store
            .log(log_id(number).incarnation)
            .expect("the store has the log");
        let end = log.positions().end;
        let durable = self.ledger.durable.borrow().get(&number).copied();
        let cached = self.ledger.cached.borrow().get(&number).copied();
        if let Some(durable) = durable.max(cached).filter(|&it| it > end) {
            return Err(format!(
                "log {number} has lost the records {end}..{durable}"
            ));
        }
        let found = stores::read(&log, Offset::ZERO, end, false, false).await?;
        let found = found.ok_or_else(|| format!("log {number} cannot be read"))?;
        let found: Vec<u32> = found.iter().map(|it| it.crc).collect();
        let appended = (self.ledger.appended.borrow_mut()).insert(number, found.clone());
        if !appended.unwrap_or_default().starts_with(&found) {
            return Err(format!("log {number} has other batches than were appended"));
        }
        Ok(())
    }

    /// Appends to a log without waiting for acknowledgements.
    async fn write(&self, store: &ShardStore, number: u64) {
        let log = store
            .log(log_id(number).incarnation)
            .expect("the store has the log");
        let mut rng = self.rng.borrow_mut().fork();
        self.is_ready.wait_until(|it| *it).await;
        while !self.is_closing.get() {
            let is_large = rng.percent(self.epoch.large_percent);
            let size_max = if is_large { 50_000 } else { 500 };
            if let Ok(crc) = stores::append_random(&log, size_max, &mut rng).await {
                (self.ledger.appended.borrow_mut())
                    .entry(number)
                    .or_default()
                    .push(crc);
                // An unfinished truncation that had changed anything would have taken the log offline.
                self.truncating.borrow_mut().remove(&number);
                let truncates = self.epoch.trouble == Some(Trouble::Truncations) && rng.percent(10);
                if truncates || self.offline_log() == Some(number) {
                    Box::pin(self.truncate(&log, number, &mut rng)).await;
                }
            }
            runtime::sleep(Duration::from_micros(
                rng.between(1, self.epoch.pause_us_max),
            ))
            .await;
            self.is_ready.wait_until(|it| *it).await;
        }
    }

    async fn truncate(&self, log: &Log, number: u64, rng: &mut Rng) {
        let end = log.positions().end;
        let to = Offset::new(end.get() - rng.pick(&[1, 1, 3])).unwrap_or(Offset::ZERO);
        let mut limit = TIMEOUT;
        if self.offline_log() == Some(number) && log.durable_to(end).await.is_ok() {
            limit = Duration::from_micros(rng.between(1, 3_000));
        }
        self.truncating.borrow_mut().insert(number, to);
        if matches!(
            runtime::timeout(limit, Box::pin(log.truncate(to))).await,
            Ok(Ok(()))
        ) {
            let kept = usize::try_from(to.get()).expect("the offset is small");
            (self.ledger.appended.borrow_mut())
                .entry(number)
                .or_default()
                .truncate(kept);
        }
    }

    fn offline_log(&self) -> Option<u64> {
        (self.epoch.trouble == Some(Trouble::OfflineLog)).then_some(0)
    }

    fn shard_of(&self, log: u64) -> ShardId {
        ShardId(u16::try_from(log).expect("there are few logs") % self.epoch.shards)
    }

    fn positions(&self, log: u64) -> Option<storage::Positions> {
        let store = self.stores.borrow().get(&self.shard_of(log))?.upgrade()?;
        Some(store.log(log_id(log).incarnation)?.positions())
    }

    fn record_durable(&self) {
        for log in 0..LOGS {
            if let Some(positions) = self.positions(log) {
                let cut = self.truncating.borrow().get(&log).copied();
                let kept = cut.unwrap_or(positions.end);
                self.ledger
                    .durable
                    .borrow_mut()
                    .insert(log, positions.durable.min(kept));
                self.ledger
                    .cached
                    .borrow_mut()
                    .insert(log, positions.acknowledged.min(kept));
            }
        }
    }

    fn shared_chunks(&self) -> u64 {
        let stores = self.stores.borrow();
        let open = stores.values().filter_map(Weak::upgrade);
        open.map(|it| it.shared_chunks()).sum()
    }
}
