//! A store notices every hung write that holds up its acknowledgements.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation};
use storage::StoreOptions;
use types::ByteCount;

use crate::faults::on_node;
use crate::support::*;

/// Appends small batches while an operation on some files hangs, until the appends stop.
fn check_noticed(operation: Operation, path_contains: &'static str, tail_size_max: ByteCount) {
    on_node(move |set_disk| async move {
        let options = StoreOptions {
            tail_size_max,
            write_path_window: None,
            ..tiny_options()
        };
        let node = Node::open_with(Path::new("/disk"), options, 1, config()).await;
        let node = node.unwrap();
        // The ring creates its other files meanwhile.
        runtime::sleep(Duration::from_secs(1)).await;
        let hang = DiskError::Delay(Duration::from_mins(1));
        let fault = DiskFault {
            path_contains: path_contains.to_owned(),
            times: u64::MAX,
            ..DiskFault::once(operation, 0, hang)
        };
        set_disk(DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        });
        let appends = Box::pin(async {
            for seed in 0..1_000 {
                append_durably(&node.log(0), &batch(1, 10_000, seed)).await;
            }
        });
        let appended = runtime::timeout(Duration::from_secs(10), appends).await;
        assert!(appended.is_err());
        assert!(node.store.pending_write_age() > Duration::from_secs(5));
    });
}

#[test]
fn a_hung_checkpoint_is_noticed_once_the_journal_is_full() {
    check_noticed(Operation::Write, "/logs/", ByteCount::mib(8));
}

#[test]
fn a_hung_write_out_is_noticed_once_the_tails_are_full() {
    check_noticed(Operation::Write, "/logs/", ByteCount::kib(256));
}

#[test]
fn a_hung_head_is_noticed() {
    check_noticed(Operation::Write, "/journal-1", ByteCount::mib(8));
}

#[test]
fn a_hung_creation_of_a_segment_is_noticed() {
    check_noticed(Operation::Open, "/logs/", ByteCount::mib(8));
    check_noticed(Operation::Open, "/logs/", ByteCount::kib(256));
}
