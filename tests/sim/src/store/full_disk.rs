//! Restarts many young logs on a full disk, each time with another number of stores.
//!
//! Writers fill the disk, and in some runs another program takes whatever space becomes free while
//! the stores are open. Every start must succeed and find all acknowledged batches, and every log
//! must accept appends again once the disk has space.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use runtime::Mesh;
use runtime::sim::{Crash, DiskPlan, Simulation, this_node};
use storage::{AppendError, LogConfig, StoreOptions};
use types::{ByteCount, Offset};

use super::script;
use super::stores::{self, Stores};
use crate::checkers::Violation;
use crate::file_system::choose_file_system;
use crate::outcome::{Outcome, Tally, Verbosity};
use crate::rng::Rng;

const TIMEOUT: Duration = Duration::from_mins(2);

/// What all processes of a run share.
struct Run {
    logs: u64,
    options: StoreOptions,
    config: LogConfig,
    value_size_max: u64,
    /// The checksums of each log's batches, which have one record each.
    appended: RefCell<Vec<Vec<u32>>>,
    acknowledged: RefCell<Vec<Offset>>,
    failure: RefCell<Option<String>>,
    /// Whether the current process is waiting for its crash.
    is_done: Cell<bool>,
}

/// The script of one process.
#[derive(Clone, Copy, Debug)]
struct Epoch {
    stores: u16,
    /// The space that is made free after the start. With `None`, the disk stays as it is.
    room: Option<ByteCount>,
    /// The pause after which the other program takes all free space again, if it is running.
    theft_interval: Option<Duration>,
    /// The time for which the process goes on after its first refused append.
    lingers: Duration,
    closes: bool,
    is_last: bool,
}

pub(super) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed).fork();
    let run = Rc::new(Run::draw(&mut rng));
    let node = simulation.spawn_node("stores", 1, |_: Mesh<(), ()>| async {});
    choose_file_system(&node, seed);
    simulation.join(&node);
    let last = rng.between(2, 5);
    for number in 0..=last {
        let room = ByteCount::kib(rng.pick(&[0, 300, 1_000, 2_500]));
        let epoch = Epoch {
            stores: rng.pick(&[1, 1, 2, 3, 8]),
            room: (number == 0 || rng.percent(40)).then_some(room),
            theft_interval: rng
                .pick(&[None, Some(1), Some(20)])
                .map(Duration::from_millis),
            lingers: Duration::from_millis(rng.pick(&[0, 3, 30, 700])),
            closes: rng.percent(25),
            is_last: number == last,
        };
        let process = Rc::clone(&run);
        let own = rng.fork();
        let main = move |_: Mesh<(), ()>| Rc::clone(&process).process(epoch, own.clone());
        if number > 0 && !epoch.is_last && rng.percent(30) {
            // This start is interrupted.
            simulation.restart(&node, main.clone());
            simulation.run_for(Duration::from_micros(rng.between(0, 40_000)));
            simulation.crash(&node, rng.pick(&[Crash::Process, Crash::Power]));
        }
        if verbosity == Verbosity::History {
            let mut files = node.files();
            files.retain(|it| !it.0.starts_with("/data/logs"));
            println!(
                "full disk: {} logs, {:?}, {epoch:?}, {files:?}",
                run.logs, run.options
            );
        }
        run.is_done.set(false);
        simulation.restart(&node, main);
        if simulation.run_until(TIMEOUT, || run.is_done.get()).is_err() {
            run.failure
                .replace(Some(format!("no progress in {epoch:?}")));
        }
        simulation.crash(&node, rng.pick(&[Crash::Process, Crash::Power]));
        if run.failure.borrow().is_some() {
            break;
        }
    }
    let violation = run.failure.take().map(|what| Violation {
        checker: "full disk",
        what,
    });
    Outcome {
        violations: violation.into_iter().collect(),
        hash: simulation.trace_hash(),
        tally: Tally {
            failures: last,
            ..Tally::default()
        },
    }
}

impl Run {
    fn draw(rng: &mut Rng) -> Self {
        let logs = rng.pick(&[1, 20, 60, 200]);
        Self {
            logs,
            options: StoreOptions {
                reserve_size: ByteCount::kib(rng.pick(&[0, 64, 256, 1_024])),
                ..script::options(rng)
            },
            config: LogConfig {
                segment_size_max: ByteCount::kib(rng.pick(&[16, 4_096])),
                ..LogConfig::default()
            },
            value_size_max: rng.pick(&[3_000, 20_000]),
            appended: RefCell::new(vec![Vec::new(); index(logs)]),
            acknowledged: RefCell::new(vec![Offset::ZERO; index(logs)]),
            failure: RefCell::default(),
            is_done: Cell::new(false),
        }
    }

    async fn process(self: Rc<Self>, epoch: Epoch, mut rng: Rng) {
        let running = Box::pin(self.work(epoch, &mut rng)).await;
        if let Err(what) = &running {
            self.failure.replace(Some(what.clone()));
        }
        self.is_done.set(true);
        std::future::pending::<()>().await;
    }

    /// Returns the stores, unless they are closed.
    async fn work(&self, epoch: Epoch, rng: &mut Rng) -> Result<Option<Stores>, String> {
        // A start also deletes files from a ring that is larger than its limit.
        let mut before = journal_files(epoch.stores);
        let extra = self.options.journal_size_extra.unwrap_or_default();
        before.retain(|it| ring_size(it) <= self.options.journal_size_max.0 + extra.0);
        let opened = Stores::open(epoch.stores, self.options, self.logs, self.config).await;
        let stores = opened.map_err(|error| format!("the stores do not start: {error:?}"))?;
        let after = journal_files(epoch.stores);
        if let Some(file) = before.iter().find(|it| !after.contains(it)) {
            return Err(format!(
                "the reserves did not cover the start, which has deleted {}",
                file.display()
            ));
        }
        for number in 0..self.logs {
            let end = stores.log(number).positions().end;
            if end < self.acknowledged.borrow()[index(number)] {
                return Err(format!("log {number} has lost the records from {end} on"));
            }
            self.appended.borrow_mut()[index(number)].truncate(index(end.get().cast_unsigned()));
        }
        if epoch.is_last {
            self.audit(&stores, rng).await?;
            return Ok(Some(stores));
        }
        if let Some(room) = epoch.room {
            leave_free(room).await;
        }
        // A store that has no journal yet keeps its appends waiting.
        let _is_stalled = runtime::timeout(Duration::from_secs(2), self.fill(&stores, rng))
            .await
            .is_err();
        let until = runtime::now().after(epoch.lingers);
        while let Some(interval) = epoch.theft_interval {
            leave_free(ByteCount::ZERO).await;
            if runtime::now() >= until {
                break;
            }
            runtime::sleep(interval).await;
        }
        runtime::sleep_until(until).await;
        let ends = (0..self.logs).map(|number| stores.log(number).positions().durable);
        self.acknowledged.replace(ends.collect());
        if stores.is_offline() {
            return Err("a full disk has taken a store offline".to_owned());
        }
        if !epoch.closes {
            return Ok(Some(stores));
        }
        // Without the space to write out its tails, a store leaves them to the next start.
        let _is_clean = stores.close().await.is_ok();
        Ok(None)
    }

    /// Appends to random logs until several batches have been refused.
    async fn fill(&self, stores: &Stores, rng: &mut Rng) {
        let mut refusals = 0;
        while refusals < 4 {
            let number = rng.between(0, self.logs - 1);
            refusals += u32::from(self.append(stores, number, rng).await.is_err());
            runtime::sleep(Duration::from_micros(100)).await;
        }
    }

    async fn append(&self, stores: &Stores, number: u64, rng: &mut Rng) -> Result<(), AppendError> {
        let crc = stores::append_random(&stores.log(number), self.value_size_max, rng).await?;
        self.appended.borrow_mut()[index(number)].push(crc);
        Ok(())
    }

    /// Reads every log on the full disk, and then enlarges the disk and appends to each store.
    async fn audit(&self, stores: &Stores, rng: &mut Rng) -> Result<(), String> {
        for number in 0..self.logs {
            let log = stores.log(number);
            let found = stores::read(&log, Offset::ZERO, log.positions().end, false, false).await?;
            let found: Vec<u32> = found.iter().flatten().map(|it| it.crc).collect();
            if found != self.appended.borrow()[index(number)] {
                return Err(format!("log {number} has other batches than were appended"));
            }
        }
        this_node().set_disk(DiskPlan::default());
        for number in 0..self.logs.min(8) {
            while self.append(stores, number, rng).await.is_err() {
                runtime::sleep(Duration::from_millis(100)).await;
            }
            let log = stores.log(number);
            log.durable_to(log.positions().end)
                .await
                .map_err(|why| format!("log {number}: {why}"))?;
        }
        Ok(())
    }
}

/// Lists the journal files of the first `stores` stores. A guard only has such a name.
fn journal_files(stores: u16) -> Vec<PathBuf> {
    let is_listed = |path: &PathBuf| {
        !path.to_string_lossy().contains(stores::OFFER_GUARD)
            && (0..stores).any(|it| {
                path.to_string_lossy()
                    .contains(&format!("/shard-{it}/journal-"))
            })
    };
    let files = this_node().files().into_iter();
    files.map(|it| it.0).filter(is_listed).collect()
}

/// Returns the size of the ring to which a journal file belongs.
fn ring_size(file: &Path) -> u64 {
    let ring = file.with_file_name("journal-");
    let files = this_node().files().into_iter();
    let files = files.filter(|it| it.0.to_string_lossy().starts_with(&*ring.to_string_lossy()));
    files.map(|it| it.1).sum()
}

/// Resizes the disk so that exactly `free` is left.
async fn leave_free(free: ByteCount) {
    let space = runtime::disk_space(Path::new("/"))
        .await
        .expect("the disk has no faults");
    this_node().set_disk(DiskPlan {
        capacity: ByteCount(space.total.0 - space.free.0 + free.0),
        ..DiskPlan::default()
    });
}

fn index(number: u64) -> usize {
    usize::try_from(number).expect("the number is small")
}
