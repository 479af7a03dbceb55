//! Appends that are ahead of their disk, so that the journal or the tails fill up.
//!
//! The disk then hangs, and every store must notice that, whichever operation is in flight. Once it
//! has recovered, the stores close or lose their power, and the newest file of a journal is damaged.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, NodeHandle, Simulation};
use runtime::{Mesh, Queue, TaskGroup};
use storage::{Log, LogConfig, StoreOptions};
use types::{ByteCount, Offset, ShardId};

use super::journal_damage::{JournalDamage, Unclosed};
use super::script;
use super::stores::{self, Stores};
use crate::checkers::Violation;
use crate::file_system::choose_file_system;
use crate::outcome::{Outcome, Tally, Verbosity};
use crate::rng::Rng;

const TIMEOUT: Duration = Duration::from_mins(5);

/// The journal or the tails fill up, and the queue of the budget drains, long before a hang ends.
const HANG_TIME: Duration = Duration::from_mins(1);

/// The least stall that each store must report at the end of a hang.
const STALL_MIN: Duration = Duration::from_secs(10);

/// After this time without appends, a journal must be able to tell damage from a torn write.
const PAUSE: Duration = Duration::from_secs(5);

/// Direct writes would reveal a hang by themselves, so the values stay below their threshold.
const VALUE_SIZE_MAX: u64 = 6_000;

#[derive(Clone, Copy, Debug)]
struct Plan {
    stores: u16,
    /// The number of logs, of which every store has at least one.
    logs: u64,
    options: StoreOptions,
    segment_size: ByteCount,
    /// The time for which the appends run before the hang.
    lead: Duration,
    /// Whether the journals hang along with the logs.
    hangs_journals: bool,
    is_closed: bool,
    has_pause: bool,
}

/// The state that remains after a process has ended.
struct Left {
    /// The durable ends of the logs.
    durable: BTreeMap<u64, Offset>,
    unclosed: Unclosed,
}

pub(super) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed).fork();
    let plan = Plan::draw(&mut rng);
    let node = simulation.spawn_node("stores", 1, |_: Mesh<(), ()>| async {});
    choose_file_system(&node, seed);
    simulation.join(&node);
    let checked = run_process(&simulation, &node, plan, rng.fork()).and_then(|left| {
        let shard = ShardId(rng.pick(&[0, plan.stores - 1]));
        if rng.percent(70) {
            left.unclosed.restore(&node);
        }
        let damage = JournalDamage::plan(&node, shard, left.durable);
        damage.check_at_rest(
            &simulation,
            &node,
            plan.has_pause || plan.is_closed,
            &mut rng,
        )
    });
    if verbosity == Verbosity::History {
        println!("backlog: {plan:?}: {checked:?}");
    }
    let violation = checked.err().map(|what| Violation {
        checker: "backlog",
        what,
    });
    Outcome {
        violations: violation.into_iter().collect(),
        hash: simulation.trace_hash(),
        tally: Tally {
            failures: 1,
            ..Tally::default()
        },
    }
}

/// Runs the stores up to a power failure.
fn run_process(
    simulation: &Simulation,
    node: &NodeHandle,
    plan: Plan,
    rng: Rng,
) -> Result<Left, String> {
    let result = Rc::new(RefCell::new(None));
    let shared = Rc::clone(&result);
    let host = node.clone();
    simulation.restart(node, move |_: Mesh<(), ()>| {
        let shared = Rc::clone(&shared);
        let work = Box::pin(plan.work(host.clone(), rng.clone()));
        async move {
            let left = work.await;
            shared.replace(Some(left));
        }
    });
    let _timed_out = simulation.run_until(TIMEOUT, || result.borrow().is_some());
    simulation.crash(node, Crash::Power);
    let left = result.take();
    left.unwrap_or_else(|| Err("the stores do not recover from a hang".to_owned()))
}

impl Plan {
    fn draw(rng: &mut Rng) -> Self {
        let stores = script::stores(rng);
        Self {
            stores,
            logs: rng.between(u64::from(stores), 8),
            options: StoreOptions {
                bytes_per_second_max: Some(rng.pick(&[0, ByteCount::mib(1).0])),
                write_path_window: None,
                ..script::options(rng)
            },
            segment_size: ByteCount::kib(rng.pick(&[16, 64, 4096])),
            lead: Duration::from_millis(rng.between(0, 300)),
            hangs_journals: rng.percent(50),
            is_closed: rng.percent(50),
            has_pause: rng.clone().percent(50),
        }
    }

    async fn work(self, node: NodeHandle, mut rng: Rng) -> Result<Left, String> {
        let config = LogConfig {
            segment_size_max: self.segment_size,
            ..LogConfig::default()
        };
        let opened = Box::pin(Stores::open(self.stores, self.options, self.logs, config)).await;
        let opened = opened.map_err(|error| error.to_string())?;
        let is_over = Rc::new(Cell::new(false));
        let writers = TaskGroup::new();
        for number in 0..self.logs {
            let writer = write(opened.log(number), Rc::clone(&is_over), rng.fork());
            writers.spawn(Queue::Latency, writer);
        }
        runtime::sleep(self.lead).await;
        self.hang(&node, &opened).await?;
        runtime::sleep(Duration::from_millis(rng.between(0, 50))).await;
        is_over.set(true);
        writers.join_all().await;
        let mut durable = BTreeMap::new();
        for number in 0..self.logs {
            durable.insert(number, opened.log(number).positions().durable);
        }
        if self.has_pause {
            runtime::sleep(PAUSE).await;
        }
        let unclosed = Unclosed::copy(&node);
        if self.is_closed {
            let closed = Box::pin(opened.close()).await;
            closed.map_err(|error| error.to_string())?;
        }
        Ok(Left { durable, unclosed })
    }

    /// Hangs the disk for so long that all appends are stuck. Fails if a store does not notice.
    async fn hang(&self, node: &NodeHandle, opened: &Stores) -> Result<(), String> {
        let mut directory = Path::new(stores::DIRECTORY).to_path_buf();
        if !self.hangs_journals {
            directory.push("logs");
        }
        node.hang_directory(&directory);
        runtime::sleep(HANG_TIME).await;
        let unaware = (0..self.logs).find(|&it| opened.log(it).write_stall() < STALL_MIN);
        node.resume_directory(&directory);
        match unaware {
            Some(log) => Err(format!(
                "the store of log {log} does not notice that {} hangs",
                directory.display()
            )),
            None => Ok(()),
        }
    }
}

/// Appends one batch after another, each as soon as the last one is durable.
async fn write(log: Rc<Log>, is_over: Rc<Cell<bool>>, mut rng: Rng) {
    while !is_over.get() {
        let appended = Box::pin(stores::append_random(&log, VALUE_SIZE_MAX, &mut rng)).await;
        appended.expect("no operation fails");
        let synced = log.durable_to(log.positions().end).await;
        synced.expect("no operation fails");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In this run, the checkpoint after a minute prepares a journal file just before the check.
    #[test]
    fn a_new_journal_file_does_not_hide_that_the_logs_hang() {
        let violations = run(495, Verbosity::Outcome).violations;
        assert!(violations.is_empty(), "{violations:?}");
    }
}
