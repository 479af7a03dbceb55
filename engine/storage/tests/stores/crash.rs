//! Crashes a simulated node at random times under a random load. Acknowledged batches must survive
//! at their offsets, and truncated batches must not reappear. The mutant tests check that the same
//! run detects deliberately introduced bugs.
//!
//! The load uses a journal small enough to wrap around, 24 logs, batches of 25 bytes to 24 KiB, and
//! a truncation every 5 ms.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, DiskError, DiskFault, DiskPlan, Operation, Simulation, this_node};
use runtime::testing::on_sim;
use runtime::{Queue, TaskGroup};
use types::{ByteCount, Offset};

use crate::support::*;

const LOGS: u64 = 24;
const CLIENTS: usize = 12;
const CRASHES: u64 = 4;

/// Seeds that once found a bug:
/// - a prefix deletion during a truncation;
/// - a replay that used an unsynced chunk of a killed process, which a power failure during the
///   replay then lost;
/// - a truncation at the start of a segment, after which the previous segment was never closed.
const REGRESSIONS: [u64; 3] = [37, 272, 826];

/// The expected contents of one log.
#[derive(Default)]
struct Model {
    /// All appended batches in order, acknowledged or not.
    batches: Vec<Stored>,
    /// All offsets below this were acknowledged.
    acknowledged: i64,
    /// The target offset of a truncation that has not returned yet.
    truncating: Option<i64>,
    /// Set during a truncation or prefix deletion, so that the two do not overlap.
    busy: bool,
    /// The highest log start offset requested so far. It may or may not be durable yet.
    start: i64,
}

impl Model {
    fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.end.get())
    }

    fn acknowledge(&mut self, batch: &Stored) {
        if self.batches.contains(batch) {
            self.acknowledged = self.acknowledged.max(batch.end.get());
        }
    }

    fn truncate(&mut self, to: i64) {
        self.batches.retain(|batch| batch.end.get() <= to);
        self.acknowledged = self.acknowledged.min(self.end());
    }

    /// Checks the recovered log against the model. Everything recovered counts as acknowledged from
    /// now on.
    fn check(&mut self, number: u64, start: Offset, found: &[Stored]) {
        self.busy = false;
        if let Some(to) = self.truncating.take() {
            let is_kept = |batch: &&Stored| batch.end.get() <= to;
            let truncated_end = self
                .batches
                .iter()
                .rfind(is_kept)
                .map_or(start, |batch| batch.end);
            if found.last().map_or(start, |batch| batch.end) == truncated_end {
                // The truncation reached the journal. If it had not, all acknowledged batches would
                // have to be present.
                self.truncate(to);
            }
        }
        assert!(
            start.get() <= self.start,
            "log {number} starts at {start}, which was never requested"
        );
        let first = found.first().map_or(i64::MAX, |batch| batch.first.get());
        let expected: Vec<_> = self
            .batches
            .iter()
            .filter(|batch| batch.first.get() >= first || batch.end > start)
            .cloned()
            .collect();
        let count = found.len();
        assert!(count <= expected.len(), "log {number} has {count} batches");
        for (found, expected) in found.iter().zip(&expected) {
            assert!(
                found == expected,
                "log {number}: wrong batch at {}",
                expected.first
            );
        }
        let end = found.last().map_or(start, |batch| batch.end).get();
        let acknowledged = self.acknowledged;
        assert!(
            end >= acknowledged,
            "log {number} ends at {end}, acknowledged {acknowledged}"
        );
        self.batches.retain(|batch| batch.end.get() <= end);
        self.acknowledged = end;
    }
}

type Models = Rc<RefCell<Vec<Model>>>;

fn random_below(limit: u64) -> u64 {
    runtime::random_u64() % limit
}

fn random_batch() -> Vec<u8> {
    // Most batches are small, but some span several blocks.
    let size = match random_below(10) {
        0..5 => random_below(200),
        5..9 => random_below(4_000),
        _ => random_below(24 * 1024),
    };
    let size = usize::try_from(size).unwrap();
    batch(1, size, runtime::random_u64()).to_vec()
}

/// Appends to random logs forever, and records each acknowledgement in the model.
async fn client(node: Rc<Node>, models: Models) {
    loop {
        let number = random_below(LOGS);
        let log = node.log(number);
        let bytes = random_batch();
        let Ok(appended) = append(&log, &bytes).await else {
            return;
        };
        let sent = Stored {
            first: appended.first,
            end: appended.end,
            epoch: log.latest_epoch().get(),
            crc: checked(&bytes).header().crc(),
            body: checked(&bytes).body().to_vec(),
        };
        let index = usize::try_from(number).unwrap();
        models.borrow_mut()[index].batches.push(sent.clone());
        if log.durable_to(appended.end).await.is_err() {
            return;
        }
        models.borrow_mut()[index].acknowledge(&sent);
        if random_below(4) == 0 {
            runtime::sleep(Duration::from_micros(random_below(2_000))).await;
        }
    }
}

/// Truncates a random log at a random offset every 5 ms.
async fn truncator(node: Rc<Node>, models: Models) {
    loop {
        runtime::sleep(Duration::from_millis(5)).await;
        let number = random_below(LOGS);
        let index = usize::try_from(number).unwrap();
        let log = node.log(number);
        if models.borrow()[index].busy {
            continue;
        }
        let positions = log.positions();
        let length = positions.end.since(positions.start).unwrap();
        let back = i64::try_from(random_below(length.min(12) + 1)).unwrap();
        let to = offset(positions.end.get() - back);
        models.borrow_mut()[index].truncating = Some(to.get());
        models.borrow_mut()[index].busy = true;
        if log.truncate(to).await.is_err() {
            return;
        }
        {
            let mut models = models.borrow_mut();
            models[index].truncating = None;
            models[index].busy = false;
            models[index].truncate(to.get());
        }
        if random_below(2) == 0 && log.start_epoch(log.latest_epoch().next()).await.is_err() {
            return;
        }
    }
}

/// Deletes a prefix of a random log every 7 ms.
async fn deleter(node: Rc<Node>, models: Models) {
    loop {
        runtime::sleep(Duration::from_millis(7)).await;
        let number = random_below(LOGS);
        let index = usize::try_from(number).unwrap();
        let log = node.log(number);
        if models.borrow()[index].busy {
            continue;
        }
        let positions = log.positions();
        let length = positions.durable.since(positions.start).unwrap();
        let forward = i64::try_from(random_below(length / 2 + 1)).unwrap();
        let to = offset(positions.start.get() + forward);
        {
            let model = &mut models.borrow_mut()[index];
            model.start = model.start.max(to.get());
            model.busy = true;
        }
        if log.delete_prefix(to).await.is_err() {
            return;
        }
        models.borrow_mut()[index].busy = false;
    }
}

async fn run_node(path: &Path, models: Models, is_checked: &Cell<bool>) {
    let config = small_segments(ByteCount::kib(64));
    let opened = Node::open_with(path, with_cache(tiny_options()), LOGS, config).await;
    let node = Rc::new(opened.expect("a crash never prevents a start"));
    for number in 0..LOGS {
        let log = node.log(number);
        let start = log.positions().start;
        let found = read_all(&log).await;
        let index = usize::try_from(number).unwrap();
        models.borrow_mut()[index].check(number, start, &found);
    }
    is_checked.set(true);
    let tasks = TaskGroup::new();
    for _ in 0..CLIENTS {
        tasks.spawn(Queue::Latency, client(Rc::clone(&node), Rc::clone(&models)));
    }
    tasks.spawn(
        Queue::Latency,
        truncator(Rc::clone(&node), Rc::clone(&models)),
    );
    tasks.spawn(
        Queue::Latency,
        deleter(Rc::clone(&node), Rc::clone(&models)),
    );
    tasks.join_all().await;
    unreachable!(
        "the load must run until the crash: {:?}",
        node.store.metrics().offline
    );
}

/// Crashes and restarts a node several times, and returns the trace hash.
fn run(seed: u64) -> u64 {
    let simulation = Simulation::new(seed);
    let models: Models = Rc::default();
    models
        .borrow_mut()
        .resize_with(usize::try_from(LOGS).unwrap(), Model::default);
    let is_checked = Rc::new(Cell::new(false));
    let main = {
        let is_checked = Rc::clone(&is_checked);
        move |_mesh: runtime::Mesh<(), ()>| {
            let models = Rc::clone(&models);
            let is_checked = Rc::clone(&is_checked);
            async move { run_node(Path::new("/disk"), models, &is_checked).await }
        }
    };
    let node = simulation.spawn_node("node", 1, main.clone());
    for number in 0..CRASHES {
        let mixed = (seed * CRASHES + number).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        simulation.run_for(Duration::from_micros(5_000 + mixed % 150_000));
        let kind = if mixed.is_multiple_of(4) {
            Crash::Process
        } else {
            Crash::Power
        };
        simulation.crash(&node, kind);
        is_checked.set(false);
        simulation.restart(&node, main.clone());
    }
    simulation.run_for(Duration::from_millis(200));
    // A start that finds damage pauses and reads again, so it fails later than others succeed.
    let checked = simulation.run_until(Duration::from_mins(1), || is_checked.get());
    checked.expect("the last start ends");
    simulation.trace_hash()
}

#[test]
fn acknowledged_batches_survive_and_truncated_ones_stay_gone() {
    // Set `RIVERRUN_CRASH_SEEDS=from..to` to run more seeds.
    let requested = std::env::var("RIVERRUN_CRASH_SEEDS").ok();
    let range = requested
        .as_deref()
        .and_then(|range| range.split_once(".."));
    let (from, to) = match range {
        Some((from, to)) => (from.parse().unwrap(), to.parse().unwrap()),
        None => (0, runtime::testing::seeds(20)),
    };
    for seed in REGRESSIONS.into_iter().chain(from..to) {
        run(seed);
    }
}

/// Kills a node after the first chunk in a reused file. Every chunk takes one block, so an intact
/// one from the file's previous use follows it.
fn kill_in_recycled_file() {
    on_sim("recycled", |dir| async move {
        let node = Node::open(&dir, 1).await;
        let file = dir.join("data/shard-0/journal-0");
        let head_counter = || this_node().content(&file)[24..32].to_vec();
        let first = head_counter();
        let mut count = 0;
        while head_counter() == first {
            assert!(count < 1_000, "the ring does not wrap around");
            append_durably(&node.log(0), &batch(1, 10, 0)).await;
            count += 1;
        }
        node.kill();
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), count);
    });
}

#[test]
fn the_stale_chunks_of_a_recycled_file_are_ignored() {
    kill_in_recycled_file();
}

#[test]
fn a_killed_first_start_leaves_no_unsynced_directory_entry() {
    for killed_after_us in (0..3_000).step_by(50) {
        let simulation = Simulation::new(killed_after_us);
        let (acknowledged, found) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        let main = {
            let (acknowledged, found) = (Rc::clone(&acknowledged), Rc::clone(&found));
            move |_mesh: runtime::Mesh<(), ()>| {
                let (acknowledged, found) = (Rc::clone(&acknowledged), Rc::clone(&found));
                async move {
                    let node = Node::open(Path::new("/disk"), 1).await;
                    let log = node.log(0);
                    assert!(log.positions().end.get() >= acknowledged.get());
                    found.set(acknowledged.get() > 0);
                    let appended = append_durably(&log, &batch(1, 100, 1)).await;
                    acknowledged.set(appended.end.get());
                    std::future::pending::<()>().await;
                }
            }
        };
        let node = simulation.spawn_node("node", 1, main.clone());
        simulation.run_for(Duration::from_micros(killed_after_us));
        simulation.crash(&node, Crash::Process);
        simulation.restart(&node, main.clone());
        let reached = simulation.run_until(Duration::from_secs(1), || acknowledged.get() > 0);
        reached.unwrap();
        simulation.crash(&node, Crash::Power);
        simulation.restart(&node, main);
        let reached = simulation.run_until(Duration::from_secs(1), || found.get());
        reached.unwrap();
    }
}

#[test]
fn appends_waiting_for_memory_make_progress_with_any_disk_timing() {
    for seed in 0..runtime::testing::seeds(60) {
        let simulation = Simulation::new(seed);
        let over = Rc::new(Cell::new(false));
        let finished = Rc::clone(&over);
        let main = move |_mesh: runtime::Mesh<(), ()>| {
            let finished = Rc::clone(&finished);
            async move {
                let options = storage::StoreOptions {
                    tail_size_max: ByteCount::kib(64),
                    ..with_cache(tiny_options())
                };
                let node = Node::open_with(Path::new("/disk"), options, LOGS, config()).await;
                let node = node.unwrap();
                let writers = TaskGroup::new();
                for number in 0..LOGS {
                    let log = node.log(number);
                    writers.spawn(Queue::Latency, async move {
                        for _ in 0..30 {
                            append(&log, &random_batch()).await.unwrap();
                        }
                    });
                }
                writers.join_all().await;
                finished.set(true);
            }
        };
        simulation.spawn_node("node", 1, main);
        let reached = simulation.run_until(Duration::from_mins(5), || over.get());
        assert!(reached.is_ok(), "seed {seed}: all appends are stuck");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    assert_eq!(run(3), run(3));
}

mod mutants {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use storage::mutants::{Mutant, choose};

    /// The number of seeds within which a mutant must be caught.
    const SEEDS_MAX: u64 = 150;

    fn is_caught(mutant: Mutant) -> bool {
        (0..SEEDS_MAX).any(|seed| {
            choose(Some(mutant));
            let result = catch_unwind(AssertUnwindSafe(|| super::run(seed)));
            choose(None);
            result.is_err()
        })
    }

    #[test]
    fn an_acknowledgement_before_the_sync_is_caught() {
        assert!(is_caught(Mutant::AcknowledgeBeforeSync));
    }

    #[test]
    fn a_checkpoint_without_segment_sync_is_caught() {
        assert!(is_caught(Mutant::CheckpointWithoutSegmentSync));
    }

    #[test]
    fn a_stale_frame_of_a_recycled_file_is_caught() {
        choose(Some(Mutant::StaleFrameAccepted));
        let directed = catch_unwind(super::kill_in_recycled_file);
        choose(None);
        assert!(directed.is_err());
        assert!(is_caught(Mutant::StaleFrameAccepted));
    }

    #[test]
    fn memory_that_is_reused_during_its_write_is_caught() {
        assert!(is_caught(Mutant::FreedBeforeWritten));
    }

    #[test]
    fn a_padded_redo_is_caught() {
        assert!(is_caught(Mutant::PaddedRedo));
    }

    #[test]
    fn a_stale_sync_that_moves_the_durable_end_is_caught() {
        assert!(is_caught(Mutant::StaleSyncMovesDurable));
    }

    #[test]
    fn a_directory_that_is_not_synced_is_caught() {
        assert!(is_caught(Mutant::DirectoryNotSynced));
    }
}

#[test]
fn a_roll_that_a_crash_has_undone_leaves_no_index_entry_for_a_later_batch() {
    for (is_written, is_faulty) in [(false, false), (true, false), (false, true), (true, true)] {
        on_sim("undone_roll", move |dir| async move {
            let bytes = batch(1, 3_000, 0);
            let (rolled, unrolled) = (dir.join("rolled"), dir.join("unrolled"));
            for (dir, batches) in [(&rolled, 2), (&unrolled, 1)] {
                let config = small_segments(ByteCount::kib(4));
                let node = Node::open_with(dir, with_cache(tiny_options()), 1, config)
                    .await
                    .unwrap();
                for _ in 0..batches {
                    append_durably(&node.log(0), &bytes).await;
                }
                node.close().await;
            }
            let index = |dir| crate::damage::only_segment(dir, 0).with_extension("index");
            (runtime::rename(&index(&rolled), &index(&unrolled)).await).unwrap();
            let node = Node::open(&unrolled, 1).await;
            node.log(0).start_epoch(epoch(1)).await.unwrap();
            let fault = DiskFault {
                path_contains: ".index".to_owned(),
                ..DiskFault::once(Operation::Resize, 0, DiskError::Io)
            };
            this_node().set_disk(DiskPlan {
                faults: Vec::from_iter(is_faulty.then_some(fault)),
                ..DiskPlan::default()
            });
            append_durably(&node.log(0), &bytes).await;
            if is_written {
                // A quiet journal is checkpointed after a minute.
                runtime::sleep(Duration::from_secs(130)).await;
                assert_eq!(node.log(0).positions().synced, offset(2));
            }
            node.kill();
            let node = Node::open(&unrolled, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 2);
        });
    }
}
