//! If the first start crashes at any point, the second succeeds, and the third finds the second's
//! data.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use runtime::BlockingWork;
use runtime::sim::{Crash, Simulation};
use storage::{DataDirs, KnownLogs, LogConfig, OpenLog, ShardStore, replay_journals};
use types::{NodeId, ShardId};

use crate::metadata::{append as append_entry, open_log};
use crate::support::*;

/// Starts like a broker with two directories and appends a batch. Returns the number of batches
/// found.
async fn start() -> usize {
    let (first, others) = (Path::new("/deep/first"), [PathBuf::from("/deep/second")]);
    let opened = DataDirs::open_first(first, &others, NodeId(1)).await;
    let dir = opened.expect("leftovers of a killed start do not prevent a start");
    let (metadata, mut content) = open_log(dir.layout()).await;
    let mut dirs = DataDirs::open(dir, &others).await.unwrap();
    assert!(dirs.is_complete());
    let known = KnownLogs::new([log_id(0)], Vec::new());
    let journals = dirs.first().read_journals().await.unwrap();
    let layout = dirs.first().layout().clone();
    let replayed = replay_journals(&layout, &journals, &known).await.unwrap();
    let replayed = dirs
        .persist_ends(first, Ok(replayed), &known)
        .await
        .unwrap();
    let log = OpenLog {
        id: log_id(0),
        config: LogConfig::default(),
        end: replayed.unwrap().end_of(log_id(0).incarnation),
    };
    let (options, work) = (tiny_options(), BlockingWork::new());
    let store = ShardStore::open(&layout, ShardId(0), options, vec![log], work).await;
    let store = store.unwrap();
    dirs.clean_up(1, &known).await.unwrap();
    let log = store.log(log_id(0).incarnation).unwrap();
    let found = read_all(&log).await.len();
    assert!(found >= content.entries.len());
    append_durably(&log, &batch(1, 100, 1)).await;
    append_entry(&metadata, &mut content, b"a batch more");
    metadata.sync().await.unwrap();
    found
}

#[test]
fn a_start_succeeds_after_a_crash_at_any_operation_of_the_first() {
    for crash in [Crash::Process, Crash::Power] {
        let mut has_completed = false;
        for operations in 0.. {
            let simulation = Simulation::new(operations);
            let started = Rc::new(Cell::new(0));
            let main = {
                let started = Rc::clone(&started);
                move |_mesh: runtime::Mesh<(), ()>| {
                    let started = Rc::clone(&started);
                    async move {
                        // Every completed start appended one batch.
                        assert!(start().await >= started.get());
                        started.set(started.get() + 1);
                    }
                }
            };
            let node = simulation.spawn_node("node", 1, main.clone());
            let reached = simulation.run_until(Duration::from_secs(10), || {
                node.disk_operations() >= operations || started.get() > 0
            });
            reached.unwrap();
            has_completed |= started.get() > 0;
            simulation.crash(&node, crash);
            for _ in 0..2 {
                simulation.restart(&node, main.clone());
                simulation.join(&node);
                // A power failure also loses whatever the killed process had not synced, including
                // directory entries.
                simulation.crash(&node, Crash::Power);
            }
            if has_completed {
                assert!(operations > 50, "{operations}");
                break;
            }
        }
    }
}
