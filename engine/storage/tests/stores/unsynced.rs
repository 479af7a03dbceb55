//! Logs with `durability=os` are acknowledged from the spool, and reach the disk once.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::both_backends;
use runtime::sim::DiskPlan;
use storage::{Durability, Error, Log, LogConfig, OldFiles, StoreOptions, Window};
use types::{ByteCount, Offset};

use crate::full_disk::on_node;
use crate::support::*;

const MS: Duration = Duration::from_millis(1);

const NEVER: Window = Window {
    age: Duration::MAX,
    records: u64::MAX,
};

fn unsynced(window: Option<Window>) -> LogConfig {
    LogConfig {
        durability: Durability::Os,
        window,
        ..config()
    }
}

async fn open(dir: &Path, logs: u64, window: Option<Window>) -> Node {
    let node = Node::open_with(dir, StoreOptions::default(), logs, unsynced(window));
    let node = node.await.unwrap();
    for number in 0..logs {
        start_spooling(&node.log(number)).await;
    }
    node
}

fn spool_path(dir: &Path) -> PathBuf {
    dir.join("data/shard-0/journal-4294967293")
}

fn slow_syncs(time: Duration) -> DiskPlan {
    DiskPlan {
        sync_latency: (time, time),
        slow_permille: 0,
        ..DiskPlan::default()
    }
}

/// Returns the time until a batch is acknowledged.
async fn acknowledge(log: &Log, size: usize) -> Duration {
    let began = runtime::now();
    let appended = append(log, &batch(1, size, 1)).await.unwrap();
    log.acknowledged_to(appended.end).await.unwrap();
    runtime::now().since(began)
}

/// Returns the time until all batches are durable, without asking for that.
async fn until_durable(log: &Log) -> Duration {
    let (began, end) = (runtime::now(), log.positions().end);
    log.progress().wait_until(|it| it.durable >= end).await;
    runtime::now().since(began)
}

both_backends!(a_kill_loses_no_spooled_batch, |dir| async move {
    let node = open(&dir, 2, Some(NEVER)).await;
    let mut expected = Vec::new();
    for (number, size) in [(0, 100), (1, 70_000), (0, 5_000), (1, 300_000), (1, 9)] {
        acknowledge(&node.log(number), size).await;
    }
    for number in 0..2 {
        expected.push(node.log(number).positions().acknowledged);
    }
    node.kill();
    let old = OldFiles::open(&dir.join("data")).await.unwrap();
    for (log, end) in old.logs().zip(&expected) {
        let mut count = 0;
        let mut visit = |_: &[u8]| {
            count += 1;
            true
        };
        old.read(log, Offset::ZERO, &mut visit).await.unwrap();
        assert_eq!((log.end.end(), count), (*end, end.get()));
    }
    let node = Node::open_with(&dir, StoreOptions::default(), 2, config());
    let node = node.await.unwrap();
    for (number, end) in (0..).zip(expected) {
        assert_eq!(read_all(&node.log(number)).await.last().unwrap().end, end);
    }
    assert!(!runtime::exists(&spool_path(&dir)).await.unwrap());
    node.close().await;
});

#[test]
fn the_spool_shrinks_when_it_is_idle_and_is_gone_after_a_clean_stop() {
    on_node(|handle| async move {
        let dir = Path::new("/disk");
        let size = || {
            handle
                .files()
                .into_iter()
                .find(|it| it.0 == spool_path(dir))
        };
        let node = open(dir, 1, None).await;
        acknowledge(&node.log(0), 500_000).await;
        assert!(size().unwrap().1 > 500_000);
        runtime::sleep(MS * 11_000).await;
        assert_eq!(size().unwrap().1, 4096);
        acknowledge(&node.log(0), 10).await;
        let end = node.log(0).positions().end;
        node.close().await;
        assert_eq!(size(), None);
        let node = Node::open(dir, 1).await;
        assert_eq!(node.log(0).positions().end, end);
    });
}

#[test]
fn an_unreadable_spool_stops_the_start_after_a_kill() {
    on_node(|handle| async move {
        let dir = Path::new("/disk");
        let node = open(dir, 1, Some(NEVER)).await;
        acknowledge(&node.log(0), 100).await;
        node.kill();
        handle.make_unreadable(&spool_path(dir), 4096..8192);
        let opened = Node::open_with(dir, StoreOptions::default(), 1, config()).await;
        assert!(matches!(opened, Err(Error::JournalDamaged { .. })));
    });
}

#[test]
fn large_batches_are_written_once() {
    on_node(|_| async move {
        let node = open(Path::new("/disk"), 16, None).await;
        for number in 0..320 {
            acknowledge(&node.log(number % 16), 64 * 1024).await;
        }
        runtime::sleep(MS * 100).await;
        let metrics = node.store.metrics();
        let written = metrics.journal_written_bytes + metrics.segment_written_bytes;
        assert!(
            (320 * 64 * 1024..320 * 72 * 1024).contains(&written),
            "{written}"
        );
    });
}

#[test]
fn a_small_batch_waits_for_no_sync_beside_a_synced_log_and_a_full_window() {
    on_node(|handle| async move {
        let node = open(Path::new("/disk"), 3, None).await;
        node.log(1).set_config(config());
        handle.set_disk(slow_syncs(MS * 500));
        append(&node.log(1), &batch(1, 100, 0)).await.unwrap();
        for _ in 0..30 {
            append(&node.log(2), &batch(1, 100_000, 0)).await.unwrap();
            runtime::sleep(MS).await;
        }
        let bulk = node.log(2).positions();
        let ahead = bulk.acknowledged.get() - bulk.durable.get();
        assert!((20..=22).contains(&ahead), "{bulk:?}");
        for _ in 0..50 {
            assert!(acknowledge(&node.log(0), 100).await < MS);
            runtime::sleep(MS * 5).await;
        }
    });
}

#[test]
fn a_sync_starts_when_the_window_ends() {
    let of = |ms, records| {
        let age = MS * ms;
        Some(Window { age, records })
    };
    for (window, count, size, expected_ms) in [
        (None, 1, 100, 40..50),
        (None, 11, 100_000, 0..10),
        (of(10, u64::MAX), 1, 100, 40..50),
        (of(700, u64::MAX), 1, 100, 690..700),
        (of(700, 5), 4, 100, 690..700),
        (of(700, 5), 5, 100, 40..50),
        (Some(NEVER), 1, 100, 2_990..3_000),
    ] {
        on_node(move |handle| {
            let expected_ms = expected_ms.clone();
            async move {
                let node = open(Path::new("/disk"), 1, window).await;
                handle.set_disk(slow_syncs(MS / 2));
                runtime::sleep(MS * 100).await;
                for _ in 0..count {
                    acknowledge(&node.log(0), size).await;
                }
                let ms = until_durable(&node.log(0)).await.as_millis();
                assert!(expected_ms.contains(&ms), "{window:?}, {count}: {ms}");
            }
        });
    }
}

#[test]
fn a_long_window_takes_a_burst_at_the_speed_of_memory() {
    on_node(|handle| async move {
        let node = open(Path::new("/disk"), 4, Some(NEVER)).await;
        handle.set_disk(slow_syncs(MS * 1_000));
        let began = runtime::now();
        for number in 0..40 {
            acknowledge(&node.log(number % 4), 250_000).await;
        }
        assert!(runtime::now().since(began) < MS * 100);
    });
}

#[test]
fn a_deletion_reaches_the_spooled_batches_at_once() {
    on_node(|_| async move {
        let node = open(Path::new("/disk"), 1, Some(NEVER)).await;
        let log = node.log(0);
        acknowledge(&log, 100).await;
        let (began, end) = (runtime::now(), log.positions().end);
        assert_eq!(log.delete_prefix(end).await.unwrap(), end);
        assert!(runtime::now().since(began) < MS * 100);
    });
}

#[test]
fn a_deleted_log_gives_its_part_of_the_window_back() {
    on_node(|handle| async move {
        let node = open(Path::new("/disk"), 2, None).await;
        handle.set_disk(slow_syncs(MS * 200));
        for _ in 0..7 {
            acknowledge(&node.log(0), 300_000).await;
        }
        let removed = node.store.remove_log(log_id(0).incarnation);
        removed.await.unwrap();
        assert!(acknowledge(&node.log(1), 300_000).await < MS * 5);
        node.close().await;
    });
}

#[test]
fn a_lower_limit_shrinks_the_journal_at_the_next_start() {
    on_node(|_| async move {
        let size_with = async |file_kib: u64| {
            let options = StoreOptions {
                journal_file_size: ByteCount::kib(file_kib),
                journal_file_size_max: ByteCount::kib(file_kib),
                journal_size_max: ByteCount::kib(4 * file_kib),
                ..tiny_options()
            };
            let node = Node::open_with(Path::new("/disk"), options, 1, config());
            let node = node.await.unwrap();
            append_durably(&node.log(0), &batch(1, 100, 0)).await;
            runtime::sleep(MS * 5_000).await;
            let found = (
                node.store.metrics().journal_size_bytes >> 10,
                read_all(&node.log(0)).await.len(),
            );
            node.kill();
            found
        };
        assert_eq!(size_with(1_024).await, (4_096, 1));
        assert_eq!(size_with(256).await, (1_024, 2));
    });
}
