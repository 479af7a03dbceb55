//! The choice between the journal and direct writes, on disks with the limits of a cloud volume.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::DiskPlan;
use storage::StoreOptions;
use types::ByteCount;

use crate::faults::on_node;
use crate::support::*;

const LOGS: u64 = 8;

/// Appends batches of 16 KB to all logs as fast as the disk allows, and checks the percentage of
/// them that is journalled once the choice has settled. Every acknowledged batch must survive.
fn check_journalled(disk: fn() -> DiskPlan, periods: &'static [u64], (least, most): (u64, u64)) {
    on_node(move |set_disk| async move {
        let dir = PathBuf::from("/disk");
        let options = StoreOptions {
            write_path_window: Some(Duration::from_millis(100)),
            ..tiny_options()
        };
        let open = || Node::open_with(&dir, options, LOGS, config());
        let node = open().await.unwrap();
        set_disk(disk());
        let bytes = batch(4, 4_000, 0);
        let mut acknowledged = 0;
        let mut load_for = async |seconds| {
            let (before, until) = (
                acknowledged,
                runtime::now().after(Duration::from_secs(seconds)),
            );
            let journalled = node.store.metrics().journal_payload_bytes;
            while runtime::now() < until {
                let logs: Vec<_> = (0..LOGS).map(|number| node.log(number)).collect();
                let appends = logs.iter().map(|log| append_durably(log, &bytes));
                runtime::join_all(appends.collect()).await;
                acknowledged += 1;
            }
            let journalled = node.store.metrics().journal_payload_bytes - journalled;
            100 * journalled / ((acknowledged - before) * LOGS * ByteCount::of(&bytes).0)
        };
        load_for(2).await;
        for &seconds in periods {
            let percent = load_for(seconds).await;
            assert!(
                (least..=most).contains(&percent),
                "{percent} % of {seconds} s is journalled"
            );
        }
        node.kill();
        let node = open().await.unwrap();
        for number in 0..LOGS {
            let stored = read_all(&node.log(number)).await;
            assert_eq!(ByteCount::from(stored.len()).0, acknowledged);
        }
        node.close().await;
    });
}

#[test]
fn a_disk_that_is_limited_by_bandwidth_gets_each_byte_once() {
    let disk = || DiskPlan {
        bandwidth: Some(ByteCount::mib(4)),
        ..DiskPlan::default()
    };
    check_journalled(disk, &[2], (0, 0));
}

#[test]
fn a_disk_that_is_limited_by_operations_keeps_using_the_journal() {
    let disk = || DiskPlan {
        operation_rate: Some(200),
        ..DiskPlan::default()
    };
    check_journalled(disk, &[2, 10], (95, 100));
}

#[test]
fn the_batches_that_a_producer_has_in_flight_share_one_direct_write() {
    on_node(|set_disk| async move {
        let options = StoreOptions {
            write_path_window: Some(Duration::from_millis(250)),
            ..StoreOptions::default()
        };
        let node = Node::open_with(Path::new("/disk"), options, 1, config()).await;
        let node = node.unwrap();
        assert_eq!(node.store.metrics().direct_size_min, 512 * 1024);
        set_disk(DiskPlan {
            bandwidth: Some(ByteCount::mib(8)),
            ..DiskPlan::default()
        });
        let (log, bytes) = (node.log(0), batch(1, 65_000, 0));
        let load_until = async |end| {
            let send = async |slot: u64| {
                while node.store.metrics().direct_size_min != 48 * 1024 || log.positions().end < end
                {
                    // The requests cross the network one after another.
                    runtime::sleep(Duration::from_micros(200 * slot)).await;
                    append_durably(&log, &bytes).await;
                }
            };
            let load = runtime::join_all((1..=5).map(send).collect());
            runtime::timeout(Duration::from_secs(20), load)
                .await
                .unwrap();
        };
        load_until(offset(0)).await;
        let (before, start) = (node.store.metrics(), log.positions().end);
        load_until(start.advance(200)).await;
        let after = node.store.metrics();
        assert_eq!(after.journal_payload_bytes, before.journal_payload_bytes);
        let rounds = after.rounds - before.rounds;
        assert!(rounds <= 45, "{rounds} rounds for 200 batches");
    });
}

#[test]
fn streams_of_small_batches_are_written_once_and_a_lone_batch_beside_them_is_journalled() {
    on_node(|set_disk| async move {
        let open = Node::open_with(Path::new("/disk"), StoreOptions::default(), 5, config());
        let node = open.await.unwrap();
        set_disk(DiskPlan {
            bandwidth: Some(ByteCount::mib(16)),
            slow_permille: 0,
            ..DiskPlan::default()
        });
        let (bytes, lone) = (batch(1, 16_000, 0), batch(1, 40_000, 0));
        let began = runtime::now();
        let send = async |slot: u64| {
            while runtime::now().since(began) < Duration::from_secs(3) {
                append_durably(&node.log(slot % 4), &bytes).await;
            }
        };
        let streams = runtime::join_all((0..40).map(send).collect());
        let beside = async {
            // This time is simulated.
            runtime::sleep(Duration::from_millis(1_500)).await;
            let before = node.store.metrics().journal_payload_bytes;
            for _ in 0..5 {
                append_durably(&node.log(4), &lone).await;
                runtime::sleep(Duration::from_millis(100)).await;
            }
            node.store.metrics().journal_payload_bytes - before
        };
        let runtime::Either::Right(journalled) = runtime::race(streams, beside).await else {
            panic!("the lone batches took over a second");
        };
        assert_eq!(journalled, 5 * ByteCount::of(&lone).0);
    });
}

#[test]
fn the_limits_of_a_cgroup_are_shared_by_its_directories_unless_one_is_stated() {
    let limits = runtime::WriteLimits {
        bytes_per_second: Some(200_000_000),
        operations_per_second: Some(4_000),
        needs_flush: true,
        ..runtime::WriteLimits::default()
    };
    let rates = |it: StoreOptions| {
        let it = it.within(&limits, 2);
        let operations = (it.operations_per_second_max, it.syncs_per_second_max);
        (it.bytes_per_second_max, operations)
    };
    let adopted = (Some(97_000_000), (Some(1_940), Some(800)));
    assert_eq!(rates(StoreOptions::default()), adopted);
    let stated = StoreOptions {
        syncs_per_second_max: Some(0),
        ..StoreOptions::default()
    };
    assert_eq!(rates(stated), (None, (None, Some(0))));
}

#[test]
fn a_stated_bandwidth_delays_large_appends_but_not_small_ones() {
    on_node(|set_disk| async move {
        set_disk(DiskPlan {
            slow_permille: 0,
            ..DiskPlan::default()
        });
        let options = StoreOptions {
            bytes_per_second_max: Some(ByteCount::mib(4).0),
            ..StoreOptions::default()
        };
        let open = || Node::open_with(Path::new("/disk"), options, 2, config());
        let node = open().await.unwrap();
        let began = runtime::now();
        let large = node.log(0);
        let end = append(&large, &batch(1, 900_000, 0)).await.unwrap().end;
        while large.positions().durable < end {
            let sent = runtime::now();
            append_durably(&node.log(1), &batch(1, 100, 0)).await;
            assert!(runtime::now().since(sent) < Duration::from_millis(20));
        }
        // The last of four pieces starts once the others are paid for.
        assert!(runtime::now().since(began) > Duration::from_millis(180));
        drop(large);
        node.kill();
        let node = open().await.unwrap();
        assert_eq!(read_all(&node.log(0)).await.len(), 1);
        node.close().await;
    });
}
