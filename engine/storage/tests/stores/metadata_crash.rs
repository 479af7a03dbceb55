//! After a crash at any disk operation, the metadata log contains every synced entry, in order, and
//! no entry that was never written.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, DiskError, DiskFault, DiskPlan, Operation, Simulation, this_node};
use storage::{DataDir, MetadataLog};
use types::NodeId;
use types::quorum::LogContent;

use crate::metadata::{append, from_earlier_log, open_log, put_earlier_log};

/// The log's content after each write, and the index of the last content that was synced.
#[derive(Default)]
struct Written {
    contents: RefCell<Vec<LogContent>>,
    synced: Cell<usize>,
}

impl Written {
    fn note(&self, content: &LogContent) {
        self.contents.borrow_mut().push(content.clone());
    }

    /// Checks the recovered content and makes it the new baseline.
    fn find(&self, found: &LogContent) {
        let mut contents = self.contents.borrow_mut();
        let index = contents.iter().rposition(|content| content == found);
        let index = index.unwrap_or_else(|| panic!("never written: {found:?}"));
        assert!(
            index >= self.synced.get(),
            "{index} of {}",
            self.synced.get()
        );
        contents.truncate(index + 1);
        self.synced.set(index);
    }

    fn note_synced(&self) {
        self.synced.set(self.contents.borrow().len() - 1);
    }

    /// Opens the log and checks its content.
    async fn open(&self) -> (DataDir, MetadataLog, LogContent) {
        let dir = DataDir::open(Path::new("/data"), NodeId(1)).await.unwrap();
        let (log, content) = open_log(dir.layout()).await;
        if self.contents.borrow().is_empty() {
            self.note(&content);
        }
        self.find(&content);
        (dir, log, content)
    }
}

/// Opens and checks the log, then writes to it. Every fourth write is a snapshot.
async fn run(written: &Written) {
    let (_dir, log, mut content) = written.open().await;
    for number in 0..12_u8 {
        if number % 4 == 3 {
            content.snapshot.last = content.last();
            content.snapshot.state = vec![number; 6_000];
            content.entries.clear();
            written.note(&content);
            log.replace(&content).await.unwrap();
        } else {
            append(&log, &mut content, &vec![number; usize::from(number) * 700]);
            written.note(&content);
            if number % 3 == 0 {
                continue;
            }
            log.sync().await.unwrap();
        }
        written.note_synced();
    }
}

#[test]
fn a_crash_at_any_operation_keeps_what_was_synced() {
    for crash in [Crash::Process, Crash::Power] {
        for operations in 0.. {
            let simulation = Simulation::new(operations);
            let written = Rc::new(Written::default());
            let runs = Rc::new(Cell::new(0));
            let main = {
                let (written, runs) = (Rc::clone(&written), Rc::clone(&runs));
                move |_mesh: runtime::Mesh<(), ()>| {
                    let (written, runs) = (Rc::clone(&written), Rc::clone(&runs));
                    async move {
                        run(&written).await;
                        runs.set(runs.get() + 1);
                    }
                }
            };
            let node = simulation.spawn_node("node", 1, main.clone());
            let reached = simulation.run_until(Duration::from_secs(10), || {
                node.disk_operations() >= operations || runs.get() > 0
            });
            reached.unwrap();
            let has_completed = runs.get() > 0;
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

#[test]
fn files_left_by_a_killed_first_start_are_synced_before_use() {
    for seed in 0..runtime::testing::seeds(100) {
        let simulation = Simulation::new(seed);
        let written = Rc::new(Written::default());
        let main = {
            let written = Rc::clone(&written);
            move |_mesh: runtime::Mesh<(), ()>| {
                let written = Rc::clone(&written);
                async move {
                    let (_dir, log, mut content) = written.open().await;
                    append(&log, &mut content, b"synced");
                    written.note(&content);
                    log.sync().await.unwrap();
                    written.note_synced();
                }
            }
        };
        let node = simulation.spawn_node("node", 1, main.clone());
        let reached = simulation.run_until(Duration::from_secs(10), || {
            node.disk_operations() >= seed || !written.contents.borrow().is_empty()
        });
        reached.unwrap();
        simulation.crash(&node, Crash::Process);
        for _ in 0..2 {
            simulation.restart(&node, main.clone());
            simulation.join(&node);
            simulation.crash(&node, Crash::Power);
        }
    }
}

#[test]
fn a_crash_at_any_operation_of_an_upgrade_loses_nothing() {
    for crash in [Crash::Process, Crash::Power] {
        for operations in 0..100 {
            let simulation = Simulation::new(operations);
            let main = |_mesh: runtime::Mesh<(), ()>| async {
                let dir = DataDir::open(Path::new("/data"), NodeId(1)).await.unwrap();
                put_earlier_log(dir.layout()).await;
            };
            let node = simulation.spawn_node("node", 1, main);
            simulation.join(&node);
            let start = |_mesh: runtime::Mesh<(), ()>| async {
                let dir = DataDir::open(Path::new("/data"), NodeId(1)).await.unwrap();
                let (log, mut content) = open_log(dir.layout()).await;
                assert_eq!(content, from_earlier_log());
                drop((log, dir));
                // Open the log again, this time from the converted file.
                let dir = DataDir::open(Path::new("/data"), NodeId(1)).await.unwrap();
                let (log, found) = open_log(dir.layout()).await;
                assert_eq!(found, content);
                append(&log, &mut content, b"never synced");
            };
            let before = node.disk_operations();
            simulation.restart(&node, start);
            let reached = simulation.run_until(Duration::from_secs(1), || {
                node.disk_operations() >= before + operations
            });
            if reached.is_ok() {
                simulation.crash(&node, crash);
                simulation.restart(&node, start);
            }
            simulation.join(&node);
        }
    }
}

/// After a power failure, any subset of the sectors of an unsynced write may be on disk.
#[test]
fn unsynced_writes_may_be_torn_anywhere() {
    for seed in 0..runtime::testing::seeds(1_000) {
        let simulation = Simulation::new(seed);
        let written = Rc::new(Written::default());
        let main = {
            let written = Rc::clone(&written);
            move |_mesh: runtime::Mesh<(), ()>| {
                let written = Rc::clone(&written);
                async move {
                    let (_dir, log, mut content) = written.open().await;
                    for round in 0..5 {
                        for size in [700, 3_000, 100] {
                            append(&log, &mut content, &vec![round; size]);
                            written.note(&content);
                        }
                        log.sync().await.unwrap();
                        written.note_synced();
                    }
                }
            }
        };
        let node = simulation.spawn_node("node", 1, main.clone());
        let reached = simulation.run_until(Duration::from_secs(10), || {
            written.contents.borrow().len() > 1 && node.disk_operations() >= 20 + seed % 18
        });
        reached.unwrap();
        simulation.crash(&node, Crash::Power);
        simulation.restart(&node, main);
        simulation.join(&node);
    }
}

#[test]
fn a_failed_write_that_a_restart_can_read_survives_a_power_failure() {
    for (seed, size) in (0..60).zip([4_200, 4_200, 13_000].into_iter().cycle()) {
        let simulation = Simulation::new(seed);
        let written = Rc::new(Written::default());
        let main = |size: usize, fails: bool| {
            let written = Rc::clone(&written);
            move |_mesh: runtime::Mesh<(), ()>| {
                let written = Rc::clone(&written);
                async move {
                    let (_dir, log, mut content) = written.open().await;
                    append(&log, &mut content, &vec![0; size]);
                    written.note(&content);
                    let fault = DiskFault {
                        path_contains: "/log-".to_owned(),
                        ..DiskFault::once(Operation::Write, 0, DiskError::Io)
                    };
                    this_node().set_disk(DiskPlan {
                        faults: fails.then_some(fault).into_iter().collect(),
                        ..DiskPlan::default()
                    });
                    assert_eq!(log.sync().await.is_err(), fails);
                    if !fails {
                        written.note_synced();
                    }
                }
            }
        };
        let node = simulation.spawn_node("node", 1, main(size, true));
        simulation.join(&node);
        for crash in [Crash::Process, Crash::Power] {
            simulation.crash(&node, crash);
            simulation.restart(&node, main(10, false));
            simulation.join(&node);
        }
    }
}
