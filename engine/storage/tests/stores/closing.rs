//! A store with many logs closes quickly, and their records then survive a power failure.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{Crash, DiskError, DiskFault, DiskPlan, Operation, Simulation, this_node};
use storage::StoreOptions;

use crate::full_disk::on_node;
use crate::support::*;

const LOGS: u64 = 200;

async fn open(open_files_max: usize) -> Node {
    let options = StoreOptions {
        open_files_max,
        ..StoreOptions::default()
    };
    let node = Node::open_with(Path::new("/disk"), options, LOGS, config());
    node.await.unwrap()
}

/// Opens a node and gives each log one record, which is only in the journal.
async fn filled(open_files_max: usize) -> Node {
    let node = open(open_files_max).await;
    for number in 0..LOGS {
        append_durably(&node.log(number), &batch(1, 100, number)).await;
    }
    node
}

fn with_fault(fault: DiskFault) -> DiskPlan {
    DiskPlan {
        faults: vec![fault],
        ..DiskPlan::default()
    }
}

#[test]
fn a_close_waits_for_the_disk_far_less_than_once_for_each_log() {
    on_node(|handle| async move {
        let node = filled(1_024).await;
        let latency = Duration::from_millis(10);
        handle.set_disk(DiskPlan {
            latency: (latency, latency),
            sync_latency: (latency, latency),
            slow_permille: 0,
            ..DiskPlan::default()
        });
        let began = runtime::now();
        node.close().await;
        let waits = runtime::now().since(began).as_millis() / latency.as_millis();
        assert!(waits < u128::from(LOGS) * 2 / 3, "{waits}");
    });
}

#[test]
fn a_close_syncs_the_parent_of_new_logs_once_and_writes_no_snapshot_that_is_never_read() {
    on_node(|handle| async move {
        let node = filled(1_024).await;
        // Each log needs a sync of its own directory. Any beyond those and one more fails.
        handle.set_disk(with_fault(DiskFault {
            path_contains: "/logs".to_owned(),
            ..DiskFault::once(Operation::SyncDir, LOGS + 1, DiskError::Io)
        }));
        node.close().await;
        let files = handle.files();
        let of_logs = files
            .iter()
            .filter(|it| it.0.starts_with("/disk/data/logs"));
        assert_eq!(of_logs.count() as u64, 2 * LOGS);
    });
}

#[test]
fn a_power_failure_after_a_close_loses_nothing_even_if_a_step_has_failed() {
    let mut faults = vec![DiskFault::once(Operation::Name, u64::MAX, DiskError::Io)];
    for operation in [Operation::Name, Operation::Open, Operation::SyncDir] {
        for error in [DiskError::Io, DiskError::Full] {
            faults.extend([0, 5].map(|after| DiskFault::once(operation, after, error)));
        }
    }
    for (fault, seed) in faults.into_iter().zip(0..) {
        let simulation = Simulation::new(seed);
        let node = simulation.spawn_node("node", 1, move |_: runtime::Mesh<(), ()>| {
            let fault = fault.clone();
            async move {
                let node = filled(64).await;
                this_node().set_disk(with_fault(fault));
                let closed = node.store.close().await;
                this_node().set_disk(DiskPlan::default());
                if closed.is_ok() {
                    node.dir.close_clean().await.unwrap();
                }
            }
        });
        simulation.join(&node);
        simulation.crash(&node, Crash::Power);
        simulation.restart(&node, move |_: runtime::Mesh<(), ()>| async move {
            let node = open(64).await;
            for number in 0..LOGS {
                assert_eq!(read_all(&node.log(number)).await.len(), 1, "seed {seed}");
            }
        });
        simulation.join(&node);
    }
}
