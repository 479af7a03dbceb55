//! The sizes of the journal and the tails follow the shards, the active logs and the free space.

use std::path::Path;
use std::time::Duration;

use runtime::sim::DiskPlan;
use storage::{StoreMetrics, StoreOptions};
use types::ByteCount;

use crate::faults::on_node;
use crate::support::*;

const ROUNDS: usize = 16;

/// Appends 2.4 MB evenly to some logs, on a store that may take eight times its usual 1 MiB. Every
/// batch must survive a kill.
fn check_load(logs: u64, capacity: ByteCount, check: fn(&StoreMetrics) -> bool) {
    on_node(move |set_disk| async move {
        set_disk(DiskPlan {
            capacity,
            ..DiskPlan::default()
        });
        let options = StoreOptions {
            journal_size_extra: Some(ByteCount::mib(7)),
            tail_size_extra: ByteCount::mib(7),
            write_path_window: None,
            ..tiny_options()
        };
        let open = || Node::open_with(Path::new("/disk"), options, logs, config());
        let node = open().await.unwrap();
        let bytes = batch(1, 3_700, 0);
        for number in (0..ROUNDS).flat_map(|_| 0..40) {
            append_durably(&node.log(number % logs), &bytes).await;
        }
        let metrics = node.store.metrics();
        assert!(check(&metrics), "{metrics:?}");
        node.kill();
        let node = open().await.unwrap();
        let mut stored = 0;
        for number in 0..logs {
            stored += read_all(&node.log(number)).await.len();
        }
        assert_eq!(stored, ROUNDS * 40);
        node.close().await;
    });
}

#[test]
fn many_active_logs_get_a_larger_journal_and_larger_tails() {
    check_load(40, ByteCount::mib(1_024), |it| {
        it.journal_live_bytes > 2 << 20 && it.tail_bytes > 2 << 20
    });
}

#[test]
fn few_active_logs_keep_the_usual_sizes() {
    check_load(2, ByteCount::mib(1_024), |it| {
        it.journal_size_bytes == 1 << 20 && it.tail_bytes < 1 << 20
    });
}

#[test]
fn a_small_disk_keeps_the_usual_journal() {
    check_load(40, ByteCount::mib(9), |it| it.journal_size_bytes == 1 << 20);
}

/// The broker tells a busy disk from a slow one by the bytes that it writes.
#[test]
fn the_zeros_of_new_journal_files_count_as_written_bytes() {
    on_node(|_| async move {
        let node = Node::open_with(Path::new("/disk"), tiny_options(), 0, config())
            .await
            .unwrap();
        // This time is simulated.
        runtime::sleep(Duration::from_secs(1)).await;
        let metrics = node.store.metrics();
        assert_eq!(metrics.journal_size_bytes, 1 << 20);
        assert_eq!(metrics.other_written_bytes >> 20, 1, "{metrics:?}");
        node.close().await;
    });
}

#[test]
fn one_of_many_shards_starts_with_small_files_that_hold_the_largest_batch() {
    crate::full_disk::on_node(|handle| async move {
        let options = StoreOptions {
            shards: 32,
            ..roomy_reserve()
        };
        let open = || Node::open_with(Path::new("/disk"), options, 1, config());
        let size_of = async |node: &Node| {
            // This time is simulated.
            runtime::sleep(Duration::from_secs(1)).await;
            node.store.metrics().journal_size_bytes >> 10
        };
        open().await.unwrap().close().await;
        let node = open().await.unwrap();
        assert!((288..384).contains(&size_of(&node).await));
        // Such a batch goes through the journal only if the disk fills before its direct write.
        let appended = append(&node.log(0), &batch(1, 130_000, 0)).await.unwrap();
        handle.set_disk(DiskPlan {
            capacity: ByteCount(handle.files().iter().map(|it| it.1).sum()),
            ..DiskPlan::default()
        });
        node.log(0).durable_to(appended.end).await.unwrap();
        assert!(node.store.metrics().journal_payload_bytes > 130_000);
        handle.set_disk(DiskPlan::default());
        size_of(&node).await;
        for _ in 0..9 {
            append_durably(&node.log(0), &batch(1, 30_000, 0)).await;
        }
        assert!(node.store.metrics().journal_payload_bytes > 400_000);
        assert!(size_of(&node).await >= 1_024);
        node.kill();
        let node = open().await.unwrap();
        assert_eq!(read_all(&node.log(0)).await.len(), 10);
        node.close().await;
    });
}

#[test]
fn one_of_many_shards_takes_its_whole_reserve_before_it_accepts_a_large_batch() {
    on_node(|_| async move {
        let options = StoreOptions {
            shards: 32,
            ..StoreOptions::default()
        };
        let node = Node::open_with(Path::new("/disk"), options, 1, config()).await;
        let node = node.unwrap();
        for (size, reserved_mib) in [(100, 3), (1_000_000, 16)] {
            append_durably(&node.log(0), &batch(1, size, 0)).await;
            let path = Path::new("/disk/data/shard-0/reserve");
            let file = runtime::File::open(path, runtime::OpenMode::Existing).await;
            assert_eq!(file.unwrap().size().await.unwrap() >> 20, reserved_mib);
        }
        node.close().await;
    });
}
