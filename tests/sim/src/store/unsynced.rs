//! Synced and unsynced logs that share their stores, under kills, power failures and torn writes.
//!
//! A kill may take nothing that was acknowledged, and a power failure only what the windows allow. Meanwhile the logs
//! change their durability, are truncated and deleted from, and meet a slow, full or failing disk. Old batches must
//! leave the journals and the spools, and a crash or a failed write may interrupt that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use runtime::Mesh;
use runtime::sim::{Crash, DiskError, DiskFault, DiskPlan, NodeHandle, Operation, Simulation};
use storage::{Durability, Log, LogConfig, StoreOptions, Watermark, Window};
use types::{ByteCount, Monotonic, Offset};

use super::journal_damage::closed_journals;
use super::remains::{self, ERASURE_TIME};
use super::script;
use super::stores::{self, Stores};
use crate::checkers::Violation;
use crate::file_system::choose_file_system;
use crate::outcome::{Outcome, Tally, Verbosity};
use crate::rng::Rng;

const LOGS: u64 = 6;

const TIMEOUT: Duration = Duration::from_mins(2);

/// A store's window, its room for small appends, and the last write that it admits.
const WINDOW_SIZE_MAX: u64 = (2048 + 256 + 1024) * 1024;

/// The time in which a healthy disk makes a batch durable.
const SYNC_TIME_MAX: Duration = Duration::from_millis(300);

/// The time after which no record may be only in a journal.
const QUIET_TIME: Duration = Duration::from_secs(75);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// Two logs get more than the disk can take.
    Flood,
    FullDisk,
    /// A log goes offline when it is written out.
    FailedLog,
    FailedWrite,
    /// The appends end, or become a trickle, long before the process does.
    Quiet,
}

/// The script of one process.
#[derive(Clone, Copy, Debug)]
struct Epoch {
    stores: u16,
    options: StoreOptions,
    length: Duration,
    pause_us_max: u64,
    trouble: Option<Trouble>,
    /// `None` for a clean shutdown.
    crash: Option<Crash>,
}

/// An appended batch, which has one record.
#[derive(Clone, Copy, Debug)]
struct Appended {
    crc: u32,
    size: u64,
    at: Monotonic,
    config: LogConfig,
    /// Whether a tombstone mark for its offset was set before it.
    is_marked: bool,
}

/// The expected content of one log after a restart.
#[derive(Debug, Default)]
struct Model {
    batches: Vec<Appended>,
    durable: usize,
    acknowledged: usize,
    /// Whether the power has failed since those were recorded.
    has_lost_power: bool,
    /// The new end of a truncation that may or may not be durable.
    truncating: Option<usize>,
}

struct Process {
    models: Rc<Vec<RefCell<Model>>>,
    epoch: Epoch,
    rng: RefCell<Rng>,
    /// The logs, once they have passed their audit.
    logs: RefCell<Vec<Rc<Log>>>,
    is_quiet: Cell<bool>,
    /// Whether log 1 goes on with a few unsynced batches while the others are quiet.
    is_trickling: Cell<bool>,
    is_closing: Cell<bool>,
    result: RefCell<Option<Result<(), String>>>,
}

pub(super) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed).fork();
    let models: Rc<Vec<_>> = Rc::new((0..LOGS).map(|_| RefCell::default()).collect());
    let node = simulation.spawn_node("stores", 1, |_: Mesh<(), ()>| async {});
    choose_file_system(&node, seed);
    simulation.join(&node);
    let failures = rng.between(4, 7);
    let checked = (0..=failures).try_for_each(|_| {
        let process = Rc::new(Process::draw(&models, &mut rng));
        if verbosity == Verbosity::History {
            println!("unsynced: {:?}", process.epoch);
        }
        let main = Rc::clone(&process);
        simulation.restart(&node, move |_: Mesh<(), ()>| Rc::clone(&main).main());
        let driven = process.drive(&simulation, &node, &mut rng);
        process.crash(&simulation, &node);
        driven
    });
    let violation = checked.err().map(|what| Violation {
        checker: "unsynced",
        what,
    });
    let acknowledged: usize = models.iter().map(|it| it.borrow().acknowledged).sum();
    Outcome {
        violations: violation.into_iter().collect(),
        hash: simulation.trace_hash(),
        tally: Tally {
            failures,
            acknowledged: ByteCount::from(acknowledged).0,
            ..Tally::default()
        },
    }
}

fn index_of(offset: Offset) -> usize {
    usize::try_from(offset.get()).expect("the offset is small")
}

fn offset_of(index: usize) -> Offset {
    (i64::try_from(index).ok().and_then(Offset::new)).expect("the index is small")
}

fn is_replicated(number: u64) -> bool {
    number.is_multiple_of(2)
}

fn draw_config(rng: &mut Rng) -> LogConfig {
    let window = |ms, records| {
        let age = Duration::from_millis(ms);
        Some(Window { age, records })
    };
    LogConfig {
        segment_size_max: ByteCount::kib(rng.pick(&[16, 1024])),
        durability: rng.pick(&[Durability::Group, Durability::Os, Durability::Os]),
        window: rng.pick(&[None, None, None, window(200, u64::MAX), window(u64::MAX, 9)]),
        ..LogConfig::default()
    }
}

impl Process {
    fn draw(models: &Rc<Vec<RefCell<Model>>>, rng: &mut Rng) -> Self {
        use Trouble::{FailedLog, FailedWrite, Flood, FullDisk, Quiet};
        let trouble =
            (rng.percent(50)).then(|| rng.pick(&[Flood, FullDisk, FailedLog, FailedWrite, Quiet]));
        let is_long = trouble.is_none() && rng.percent(30);
        let options = StoreOptions {
            // A stated limit would delay the syncs beyond their time.
            bytes_per_second_max: Some(0),
            operations_per_second_max: Some(0),
            ..script::options(rng)
        };
        let is_flood = trouble == Some(Flood);
        let epoch = Epoch {
            stores: if is_flood { 1 } else { rng.pick(&[1, 1, 2]) },
            options: if is_flood {
                flood_options(options)
            } else {
                options
            },
            length: Duration::from_millis(rng.between(1, if is_long { 1_500 } else { 150 })),
            pause_us_max: if is_long { 60_000 } else { 4_000 },
            trouble,
            crash: rng.pick(&[
                None,
                Some(Crash::Process),
                Some(Crash::Process),
                Some(Crash::Power),
                Some(Crash::Power),
            ]),
        };
        Self {
            models: Rc::clone(models),
            epoch,
            rng: RefCell::new(rng.fork()),
            logs: RefCell::default(),
            is_quiet: Cell::new(false),
            is_trickling: Cell::new(false),
            is_closing: Cell::new(false),
            result: RefCell::new(None),
        }
    }

    fn drive(
        &self,
        simulation: &Simulation,
        node: &NodeHandle,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let is_over = || self.result.borrow().is_some();
        if rng.percent(15) {
            // This start is interrupted.
            simulation.run_for(Duration::from_micros(rng.between(0, 30_000)));
            return self.result.take().unwrap_or(Ok(()));
        }
        let has_started = || is_over() || !self.logs.borrow().is_empty();
        (simulation.run_until(TIMEOUT, has_started)).map_err(|_| "the start does not end")?;
        // A full disk has lasted until now.
        node.set_disk(DiskPlan::default());
        for phase in 0..2 {
            let until = simulation.now().after(self.epoch.length / 2);
            while simulation.now() < until && !is_over() {
                simulation.run_for(Duration::from_micros(rng.between(1, 2_000)));
                self.check_windows(simulation.now())?;
            }
            if phase == 0 {
                node.set_disk(self.troubled_disk(node, rng));
            }
        }
        if self.epoch.trouble == Some(Trouble::Quiet) {
            self.is_quiet.set(true);
            let mut rng = rng.clone().fork();
            if self.epoch.crash.is_some() && rng.percent(30) {
                interrupt_erasure(simulation, node, &mut rng);
            } else {
                self.is_trickling.set(rng.percent(50));
                self.check_quiet(simulation, node)?;
            }
        }
        if self.epoch.crash.is_none() {
            self.is_closing.set(true);
            (simulation.run_until(TIMEOUT, is_over)).map_err(|_| "the shutdown does not end")?;
            let closed = closed_journals(node);
            let mut left = remains::batches(node).into_iter();
            let left = left.find(|it| closed.iter().any(|folder| it.0.starts_with(folder)));
            if let Some((path, _)) = left.filter(|_| self.epoch.trouble.is_none()) {
                return Err(format!("{} has a batch after a stop", path.display()));
            }
        }
        self.result.take().unwrap_or(Ok(()))
    }

    /// Checks that quiet logs are checkpointed, that their batches are erased, and that the disk comes to rest.
    fn check_quiet(&self, simulation: &Simulation, node: &NodeHandle) -> Result<(), String> {
        let old: BTreeSet<u32> = remains::batches(node).into_iter().map(|it| it.1).collect();
        simulation.run_for(QUIET_TIME);
        let is_quiet = |&(number, _): &(u64, _)| number != 1 || !self.is_trickling.get();
        let logs = (0..).zip(self.logs.borrow().clone()).filter(is_quiet);
        let mut positions = logs.map(|it: (u64, Rc<Log>)| it.1.positions());
        if let Some(positions) = positions.find(|it| it.synced < it.end) {
            return Err(format!("a quiet log is not checkpointed: {positions:?}"));
        }
        drop(positions);
        simulation.run_for(ERASURE_TIME.saturating_sub(QUIET_TIME));
        let is_old = |it: &(_, u32)| old.contains(&it.1) || !self.is_trickling.get();
        if let Some((path, _)) = remains::batches(node).into_iter().find(is_old) {
            return Err(format!("{} still has an old batch", path.display()));
        }
        if !self.is_trickling.get() {
            let operations = node.disk_operations();
            simulation.run_for(ERASURE_TIME);
            if node.disk_operations() > operations {
                return Err("quiet stores do not come to rest".to_owned());
            }
        }
        Ok(())
    }

    fn troubled_disk(&self, node: &NodeHandle, rng: &mut Rng) -> DiskPlan {
        let mut plan = DiskPlan::default();
        let mut fail = |operation, path: &str| {
            plan.faults.push(DiskFault {
                path_contains: path.to_owned(),
                ..DiskFault::once(operation, rng.between(0, 5), DiskError::Io)
            });
        };
        match self.epoch.trouble {
            Some(Trouble::FailedLog) => fail(Operation::Open, ".log"),
            Some(Trouble::FailedWrite) => fail(Operation::Write, "/journal-"),
            Some(Trouble::Flood) => plan.sync_latency.1 = Duration::from_millis(300),
            Some(Trouble::FullDisk) => plan.capacity = node.disk_used(),
            Some(Trouble::Quiet) | None => {}
        }
        plan
    }

    /// Checks what a power failure would take now.
    fn check_windows(&self, now: Monotonic) -> Result<(), String> {
        let mut size = 0;
        for (log, model) in self.logs.borrow().iter().zip(self.models.iter()) {
            let (positions, model) = (log.positions(), model.borrow());
            let at_risk = index_of(positions.durable)..index_of(positions.acknowledged);
            for (count, batch) in (1..).zip(&model.batches[at_risk]) {
                let own = batch.config.window.filter(|it| count < it.records);
                let age_max = batch.config.window.map_or(Window::USUAL_AGE, |it| it.age);
                let is_late = now.since(batch.at).saturating_sub(SYNC_TIME_MAX) > age_max;
                if batch.config.durability == Durability::Group {
                    return Err(format!(
                        "{log:?} has acknowledged {batch:?} before its sync"
                    ));
                } else if is_late && self.epoch.trouble.is_none() {
                    return Err(format!("{log:?} has not synced {batch:?} by {now:?}"));
                }
                size += own.map_or(batch.size, |_| 0);
            }
        }
        if size > WINDOW_SIZE_MAX * u64::from(self.epoch.stores) {
            return Err(format!("{size} acknowledged bytes are not durable"));
        }
        Ok(())
    }

    fn crash(&self, simulation: &Simulation, node: &NodeHandle) {
        for (log, model) in self.logs.take().iter().zip(self.models.iter()) {
            let (positions, model) = (log.positions(), &mut *model.borrow_mut());
            let kept = model.truncating.take().unwrap_or(usize::MAX);
            model.durable = index_of(positions.durable).min(kept);
            model.acknowledged = index_of(positions.acknowledged).min(kept);
        }
        let crash = self.epoch.crash.unwrap_or(Crash::Process);
        for model in self.models.iter() {
            model.borrow_mut().has_lost_power |= crash == Crash::Power;
        }
        simulation.crash(node, crash);
        if self.epoch.trouble != Some(Trouble::FullDisk) {
            node.set_disk(DiskPlan::default());
        }
    }

    async fn main(self: Rc<Self>) {
        let result = Box::pin(self.work()).await;
        (self.result).replace(Some(result.map_err(|error| error.to_string())));
        std::future::pending::<()>().await;
    }

    async fn work(&self) -> Result<(), Box<dyn Error>> {
        let Epoch {
            stores, options, ..
        } = self.epoch;
        let stores = Stores::open(stores, options, LOGS, LogConfig::default()).await?;
        let logs: Vec<_> = (0..LOGS).map(|it| stores.log(it)).collect();
        for ((number, log), model) in (0..).zip(&logs).zip(self.models.iter()) {
            audit(number, log, model).await?;
        }
        self.logs.replace(logs.clone());
        let writers = (0..).zip(&logs).zip(self.models.iter());
        let writers = writers.map(|((number, log), model)| self.write(number, log, model));
        runtime::join_all(writers.collect()).await;
        match Box::pin(stores.close()).await {
            Err(error) if self.epoch.trouble.is_none() => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn write(&self, number: u64, log: &Log, model: &RefCell<Model>) {
        let mut rng = self.rng.borrow_mut().fork();
        let is_flood = self.epoch.trouble == Some(Trouble::Flood) && number < 2;
        if is_replicated(number) {
            log.set_watermark(Watermark::Replicated);
            log.set_catching_up(false);
        }
        log.set_config(draw_config(&mut rng));
        while !self.is_closing.get() {
            if number == 1 && self.is_trickling.get() {
                trickle(log, model, &mut rng).await;
                continue;
            }
            let positions = log.positions();
            let is_active = !self.is_quiet.get() && log.check_online().is_ok();
            // On a full disk, these would keep the store from closing.
            let may_wait = is_active && !is_flood && self.epoch.trouble != Some(Trouble::FullDisk);
            match rng.between(0, 49) {
                0 => log.set_config(draw_config(&mut rng)),
                1 if may_wait => {
                    let to = index_of(positions.end).saturating_sub(rng.pick(&[1, 3]));
                    let to = to.max(index_of(positions.start));
                    model.borrow_mut().truncating = Some(to);
                    if Box::pin(log.truncate(offset_of(to))).await.is_ok() {
                        let model = &mut *model.borrow_mut();
                        model.batches.truncate(to);
                        model.truncating = None;
                    }
                }
                2 if may_wait => {
                    let _offline = Box::pin(log.delete_prefix(positions.acknowledged)).await;
                }
                _ if is_active => append(log, model, is_flood, &mut rng).await,
                _ => runtime::sleep(Duration::from_millis(100)).await,
            }
            runtime::sleep(Duration::from_micros(
                rng.between(1, self.epoch.pause_us_max),
            ))
            .await;
        }
    }
}

/// Runs up to a random disk operation of the checkpoints and erasures that follow a pause. One may fail.
fn interrupt_erasure(simulation: &Simulation, node: &NodeHandle, rng: &mut Rng) {
    simulation.run_for(Duration::from_secs(rng.pick(&[0, 59, 74, 74])));
    if rng.percent(30) {
        let error = rng.pick(&[DiskError::Io, DiskError::Full]);
        let fault = DiskFault {
            path_contains: "/journal-".to_owned(),
            ..DiskFault::once(Operation::Write, rng.between(0, 3), error)
        };
        node.set_disk(DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        });
    }
    let last = node.disk_operations() + rng.between(1, 12);
    let _is_at_rest = simulation.run_until(ERASURE_TIME, || node.disk_operations() >= last);
}

/// Appends a small batch with a long window, so that the spool is never unused.
async fn trickle(log: &Log, model: &RefCell<Model>, rng: &mut Rng) {
    log.set_config(LogConfig {
        durability: Durability::Os,
        window: Some(Window {
            age: Duration::MAX,
            records: u64::MAX,
        }),
        ..log.config()
    });
    append_value(log, model, &stores::random_value(16, rng), false).await;
    runtime::sleep(Duration::from_millis(rng.between(500, 2_500))).await;
}

/// Returns limits under which the tails hold much more than a window.
fn flood_options(options: StoreOptions) -> StoreOptions {
    StoreOptions {
        journal_file_size: ByteCount::kib(512),
        journal_file_size_max: ByteCount::kib(512),
        journal_size_max: ByteCount::mib(2),
        tail_size_max: ByteCount::mib(6),
        ..options
    }
}

async fn append(log: &Log, model: &RefCell<Model>, is_flood: bool, rng: &mut Rng) {
    let size_max = if is_flood {
        250_000
    } else {
        rng.pick(&[500, 500, 500, 500, 40_000])
    };
    let value = stores::random_value(size_max, rng);
    let is_marked = !is_flood && rng.percent(5);
    if is_marked {
        log.set_tombstones_removed(log.positions().end);
    }
    append_value(log, model, &value, is_marked).await;
}

async fn append_value(log: &Log, model: &RefCell<Model>, value: &[u8], is_marked: bool) {
    // A full disk or an offline log refuses the batch.
    if let Ok(Ok(crc)) = runtime::timeout(SYNC_TIME_MAX, stores::append_value(log, value)).await {
        model.borrow_mut().batches.push(Appended {
            crc,
            size: ByteCount::of(value).0,
            at: runtime::now(),
            config: log.config(),
            is_marked,
        });
    }
}

async fn audit(number: u64, log: &Log, model: &RefCell<Model>) -> Result<(), String> {
    let positions = log.positions();
    let found = stores::read(log, positions.start, positions.end, false, false).await?;
    let found = found.ok_or_else(|| format!("log {number} cannot be read"))?;
    let (model, end) = (&mut *model.borrow_mut(), index_of(positions.end));
    // A replica may lose records only if it knows that, or an election could trust it.
    let may_lose = model.has_lost_power && (log.was_unsynced() || !is_replicated(number));
    let promised = if may_lose {
        model.durable
    } else {
        model.acknowledged
    };
    if end < promised {
        return Err(format!(
            "log {number} has lost the records {end}..{promised}"
        ));
    }
    let kept = model.batches.get(index_of(positions.start)..end);
    if kept.is_none_or(|it| !it.iter().map(|it| it.crc).eq(found.iter().map(|it| it.crc))) {
        return Err(format!("log {number} has other batches than were appended"));
    }
    model.batches.truncate(end);
    let marked = model.batches.iter().rposition(|it| it.is_marked);
    if let Some(marked) = marked.filter(|&it| it > index_of(log.tombstones_removed())) {
        return Err(format!(
            "log {number} has batch {marked} without the mark before it"
        ));
    }
    (model.durable, model.acknowledged, model.has_lost_power) = (end, end, false);
    Ok(())
}
