//! A store notices every hung write that holds up its acknowledgements, and does not take a slow
//! disk for a hung one.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, this_node};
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

/// Writes a batch directly after `tail_count` small ones, while another log gets up to
/// `other_count`. Each batch has its own segment, whose sync takes half a second.
fn check_slow_direct_write(tail_count: u64, other_count: u64) {
    on_node(move |set_disk| async move {
        let options = StoreOptions {
            tail_size_max: ByteCount::mib(8),
            write_path_window: None,
            // A long wait for the budget would count as progress.
            bytes_per_second_max: Some(0),
            syncs_per_second_max: Some(0),
            operations_per_second_max: Some(0),
            ..roomy_reserve()
        };
        let config = small_segments(ByteCount::kib(32));
        let node = Node::open_with(Path::new("/disk"), options, 2, config).await;
        let node = node.unwrap();
        // The ring creates its other files meanwhile.
        runtime::sleep(Duration::from_secs(1)).await;
        let delay = DiskError::Delay(Duration::from_millis(500));
        let fault = DiskFault {
            path_contains: "/logs/".to_owned(),
            times: u64::MAX,
            ..DiskFault::once(Operation::Sync, 0, delay)
        };
        set_disk(DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        });
        for seed in 0..tail_count {
            append_durably(&node.log(0), &batch(1, 20_000, seed)).await;
        }
        let began = runtime::now();
        let direct = Box::pin(async {
            append_durably(&node.log(0), &batch(1, 200_000, 0)).await;
        });
        let others = Box::pin(async {
            for seed in 0..other_count {
                append_durably(&node.log(1), &batch(1, 20_000, seed)).await;
            }
            std::future::pending::<()>().await;
        });
        let mut appends = Box::pin(runtime::race(direct, others));
        let step = Duration::from_millis(100);
        while runtime::timeout(step, appends.as_mut()).await.is_err() {
            let age = node.store.pending_write_age();
            assert!(age < Duration::from_secs(2), "{age:?}");
            assert!(runtime::now().since(began) < Duration::from_mins(5));
        }
        // A short wait would prove nothing.
        let waited = runtime::now().since(began);
        assert!(waited > Duration::from_secs(4), "{waited:?}");
    });
}

#[test]
fn a_direct_write_behind_a_slow_write_out_does_not_look_hung() {
    check_slow_direct_write(12, 0);
}

#[test]
fn a_direct_write_behind_a_slow_checkpoint_does_not_look_hung() {
    // The other log fills the journal before the direct write can journal its new segment.
    check_slow_direct_write(1, 100);
}

/// Removes 40 segments of one log, with this delay for each file, while another log fills the
/// journal. Returns the longest time for which the store has seen no progress.
async fn longest_wait_behind_removal(dir: &Path, is_reset: bool, delay: Duration) -> Duration {
    let options = StoreOptions {
        write_path_window: None,
        ..roomy_reserve()
    };
    let config = small_segments(ByteCount::kib(16));
    let node = Node::open_with(dir, options, 2, config).await.unwrap();
    let log = node.log(0);
    // The later batches push the first 40 out of the journal.
    for seed in 0..140 {
        append_durably(&node.log(u64::from(seed >= 40)), &batch(1, 10_000, seed)).await;
    }
    runtime::sleep(Duration::from_secs(1)).await;
    let fault = DiskFault {
        path_contains: log_id(0).directory_name(),
        times: u64::MAX,
        ..DiskFault::once(Operation::Name, 0, DiskError::Delay(delay))
    };
    this_node().set_disk(DiskPlan {
        faults: vec![fault],
        ..DiskPlan::default()
    });
    let removal = Box::pin(async {
        if is_reset {
            log.truncate_fully_and_start_at(offset(50)).await.unwrap();
        } else {
            log.truncate(offset(1)).await.unwrap();
        }
    });
    let appends = Box::pin(async {
        for seed in 0..300 {
            append_durably(&node.log(1), &batch(1, 10_000, seed)).await;
        }
    });
    let mut both = Box::pin(runtime::race(removal, appends));
    let mut longest = Duration::ZERO;
    for _ in 0..100 {
        let ended = runtime::timeout(Duration::from_millis(100), both.as_mut()).await;
        assert!(ended.is_err());
        longest = longest.max(node.store.pending_write_age());
    }
    longest
}

#[test]
fn a_removal_of_segments_looks_hung_only_if_one_operation_hangs() {
    for is_reset in [false, true] {
        for (delay_ms, is_hung) in [(500, false), (60_000, true)] {
            on_node(move |_| async move {
                let (dir, delay) = (Path::new("/disk"), Duration::from_millis(delay_ms));
                let longest = Box::pin(longest_wait_behind_removal(dir, is_reset, delay)).await;
                assert_eq!(longest > Duration::from_secs(2), is_hung, "{longest:?}");
            });
        }
    }
}
