//! Starts and shutdowns that find the journal or the segments in an unusual state.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{Crash, NodeHandle, Simulation, this_node};
use runtime::testing::on_sim;
use runtime::{BlockingWork, Mesh};
use storage::{DataDir, ShardStore, StoreOptions, replay_journals};
use types::{ByteCount, NodeId, ShardId};

use crate::support::*;

/// The simulated time after which a store counts as stuck.
const PATIENCE: Duration = Duration::from_mins(1);

const DISK: &str = "/disk";

fn join(simulation: &Simulation, node: &NodeHandle) {
    let ended = simulation.run_until(PATIENCE, || !node.is_running());
    ended.expect("the store makes progress");
}

#[test]
fn a_log_survives_a_crash_while_it_moves_to_another_shard() {
    on_sim("moved", |path| async move {
        let node = Node::open(&path, 1).await;
        append_durably(&node.log(0), &batch(1, 100, 1)).await;
        node.close().await;

        // Shard 0 begins a journal without the log, and its new shard never begins one.
        let dir = DataDir::open(&path.join("data"), NodeId(1)).await.unwrap();
        let journals = dir.read_journals().await.unwrap();
        let known = known(&[log_id(0)]);
        let replayed = replay_journals(dir.layout(), &journals, &known).await;
        dir.persist_ends(&replayed.unwrap()).await.unwrap();
        let work = BlockingWork::new();
        let store = ShardStore::open(dir.layout(), ShardId(0), tiny_options(), vec![], work).await;
        drop(store.unwrap());
        drop(dir);

        let node = Node::open(&path, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 1);
    });
}

#[test]
fn a_large_batch_that_a_crash_interrupts_leaves_no_stray_segment() {
    async fn open() -> Node {
        let config = small_segments(ByteCount::kib(400));
        let node = Node::open_with(Path::new(DISK), tiny_options(), 1, config).await;
        node.unwrap()
    }
    let simulation = Simulation::new(1);
    let host = simulation.spawn_node("node", 1, |_: Mesh<(), ()>| async {
        let node = open().await;
        for size in [100, 500_000] {
            append_durably(&node.log(0), &batch(1, size, 1)).await;
        }
    });
    let is_second = |path: &Path| path.ends_with("00000000000000000001.log");
    let has_second = || host.files().iter().any(|it| is_second(&it.0) && it.1 > 0);
    simulation.run_until(PATIENCE, has_second).unwrap();
    simulation.crash(&host, Crash::Process);
    simulation.restart(&host, |_: Mesh<(), ()>| async {
        let node = open().await;
        assert_eq!(node.log(0).positions().end, offset(1));
        // If these went to the first segment, the second would lie within its offsets.
        for size in [100, 100, 500_000] {
            append_durably(&node.log(0), &batch(1, size, 2)).await;
        }
        let written = read_all(&node.log(0)).await;
        node.close().await;
        let node = open().await;
        assert!(read_all(&node.log(0)).await == written);
    });
    join(&simulation, &host);
}

#[test]
fn a_journal_whose_only_file_has_its_full_size_gets_another() {
    let simulation = Simulation::new(1);
    let second = Path::new("/disk/data/shard-0/journal-1");
    let host = simulation.spawn_node("node", 1, move |_: Mesh<(), ()>| async move {
        this_node().hang_directory(second);
        let options = StoreOptions {
            journal_file_size: tiny_options().journal_size_max,
            journal_file_size_max: tiny_options().journal_size_max,
            journal_size_max: ByteCount::mib(4),
            ..tiny_options()
        };
        let node = Node::open_with(Path::new(DISK), options, 1, config()).await;
        drop(node.unwrap());
    });
    join(&simulation, &host);
    simulation.crash(&host, Crash::Process);
    host.resume_directory(second);
    simulation.restart(&host, |_: Mesh<(), ()>| async {
        let node = Node::open(Path::new(DISK), 1).await;
        for seed in 0..100 {
            append_durably(&node.log(0), &batch(1, 20_000, seed)).await;
        }
    });
    join(&simulation, &host);
}

#[test]
fn a_store_closes_although_its_last_appends_exceed_the_journal() {
    const LOGS: u64 = 200;
    on_sim("closing", |dir| async move {
        let options = StoreOptions {
            tail_size_max: ByteCount::mib(16),
            ..tiny_options()
        };
        let node = Node::open_with(&dir, options, LOGS, config()).await;
        let node = node.unwrap();
        for number in 0..LOGS {
            let batch = batch(1, 15_000, number);
            append(&node.log(number), &batch).await.unwrap();
        }
        let closed = runtime::timeout(PATIENCE, Box::pin(node.close())).await;
        closed.expect("checkpoints free the journal's files");
        let node = Node::open(&dir, LOGS).await;
        assert!((0..LOGS).all(|it| node.log(it).positions().end == offset(1)));
    });
}
