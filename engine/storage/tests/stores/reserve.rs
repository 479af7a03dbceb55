//! The reserve covers whatever a store has accepted, so a node starts on a full disk.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::BytesMut;
use runtime::BlockingWork;
use runtime::sim::{DiskError, DiskFault, DiskPlan, NodeHandle, Operation, SpaceLimit};
use storage::{AppendError, CopyError, DataDir, ShardStore, StoreOptions, replay_journals};
use types::{ByteCount, NodeId, ShardId, TransactionResult};

use crate::full_disk::{fill, on_node};
use crate::support::*;
use crate::transactions;

const DISK: &str = "/disk";
const RESERVE: &str = "/disk/data/shard-0/reserve";

/// Simulated time in which a store finishes its background work.
const SETTLING: Duration = Duration::from_secs(2);

async fn open(logs: u64) -> Node {
    Node::open_with(Path::new(DISK), tiny_options(), logs, config())
        .await
        .unwrap()
}

async fn open_roomy(logs: u64) -> Node {
    Node::open_with(Path::new(DISK), roomy_reserve(), logs, config())
        .await
        .unwrap()
}

fn files_named(host: &NodeHandle, part: &str) -> Vec<(PathBuf, u64)> {
    let mut files = host.files();
    files.retain(|it| it.0.to_string_lossy().contains(part));
    files
}

/// Leaves one batch of each log only in the journal. Together they far exceed the configured reserve.
async fn with_young_logs(logs: u64) -> Node {
    let node = open(logs).await;
    runtime::sleep(SETTLING).await;
    for number in 0..logs {
        append_durably(&node.log(number), &batch(1, 5_000, number)).await;
    }
    assert_eq!(node.store.metrics().segment_written_bytes, 0);
    node
}

async fn assert_complete(node: &Node, logs: u64) {
    for number in 0..logs {
        assert_eq!(read_all(&node.log(number)).await.len(), 1);
    }
}

#[test]
fn a_node_starts_again_and_again_although_another_program_takes_all_free_space() {
    on_node(|host| async move {
        let mut node = with_young_logs(50).await;
        let journal = files_named(&host, "/journal-");
        for _ in 0..5 {
            fill(&host, SpaceLimit::Disk).await;
            node.kill();
            node = open(50).await;
            assert_complete(&node, 50).await;
            assert_eq!(files_named(&host, "/journal-"), journal);
        }
    });
}

#[test]
fn the_replay_stays_covered_if_another_program_takes_the_released_space() {
    on_node(|host| async move {
        let node = with_young_logs(50).await;
        host.set_disk(DiskPlan {
            capacity: ByteCount::ZERO,
            ..DiskPlan::default()
        });
        while append(&node.log(49), &batch(1, 5_000, 0)).await.is_ok() {}
        runtime::sleep(SETTLING).await;
        let end = node.log(49).positions().durable;
        node.kill();
        host.set_disk(DiskPlan::default());
        fill(&host, SpaceLimit::Disk).await;
        let node = open(50).await;
        assert_complete(&node, 49).await;
        assert_eq!(node.log(49).positions().end, end);
    });
}

#[test]
fn a_replay_uses_the_reserve_of_another_shard_if_its_own_cannot_be_released() {
    on_node(|host| async move {
        with_young_logs(50).await.kill();
        let other = Path::new("/disk/data/shard-1");
        runtime::create_dir_all(other).await.unwrap();
        runtime::rename(Path::new(RESERVE), &other.join("reserve"))
            .await
            .unwrap();
        runtime::write_file_durably(Path::new(RESERVE), &[0; 4096])
            .await
            .unwrap();
        let space = runtime::disk_space(Path::new("/")).await.unwrap();
        let fault = DiskFault {
            path_contains: RESERVE.to_owned(),
            times: 1_000,
            ..DiskFault::once(Operation::Resize, 0, DiskError::Full)
        };
        host.set_disk(DiskPlan {
            capacity: ByteCount(space.total.0 - space.free.0),
            faults: vec![fault],
            ..DiskPlan::default()
        });
        assert_complete(&open(50).await, 50).await;
    });
}

#[test]
fn the_reserve_grows_with_the_tails_and_shrinks_after_them() {
    on_node(|host| async move {
        let configured = roomy_reserve().reserve_size.0;
        let size = || files_named(&host, RESERVE)[0].1;
        let node = open_roomy(100).await;
        assert_eq!(size(), configured);
        for number in 0..100 {
            append(&node.log(number), &batch(1, 10, 0)).await.unwrap();
        }
        assert!(size() >= 100 * 12_288 + configured / 2);
        for number in 0..100 {
            node.store
                .remove_log(log_id(number).incarnation)
                .await
                .unwrap();
        }
        runtime::sleep(Duration::from_mins(2)).await;
        assert_eq!(size(), configured);
    });
}

#[test]
fn a_full_disk_accepts_a_limited_amount_for_the_transaction_log() {
    on_node(|host| async move {
        let node = open_roomy(2).await;
        runtime::sleep(SETTLING).await;
        node.log(1).mark_as_transaction_log();
        host.set_disk(DiskPlan {
            capacity: ByteCount::ZERO,
            ..DiskPlan::default()
        });
        let bytes = batch(1, 10_000, 0);
        while append(&node.log(0), &bytes).await.is_ok() {}
        runtime::sleep(SETTLING).await;
        assert_eq!(append(&node.log(0), &bytes).await, Err(AppendError::Full));
        while append(&node.log(1), &bytes).await.is_ok() {}
        // That is a quarter of the reserve, less the overhead of a segment and of the next batch.
        let end = node.log(1).positions().end;
        assert!((23..=25).contains(&end.get()), "{end}");
        node.log(1).durable_to(end).await.unwrap();
    });
}

#[test]
fn a_small_reserve_still_lets_a_transaction_end_and_the_node_start() {
    on_node(|host| async move {
        let node = with_young_logs(2).await;
        node.log(1).mark_as_transaction_log();
        host.set_disk(DiskPlan {
            capacity: ByteCount::ZERO,
            ..DiskPlan::default()
        });
        while append(&node.log(0), &batch(1, 5_000, 0)).await.is_ok() {}
        runtime::sleep(SETTLING).await;
        append_durably(&node.log(1), &batch(1, 100, 0)).await;
        node.kill();
        host.set_disk(DiskPlan::default());
        fill(&host, SpaceLimit::Disk).await;
        let node = open(2).await;
        assert_eq!(read_all(&node.log(1)).await.len(), 2);
    });
}

#[test]
fn a_follower_among_many_shards_reaches_a_marker_behind_its_first_large_batch() {
    for (shards, restarts) in [(13, false), (32, false), (32, true), (64, false)] {
        on_node(move |host| async move {
            let options = StoreOptions {
                shards,
                ..StoreOptions::default()
            };
            let start = || Node::open_with(Path::new(DISK), options, 2, config());
            let mut node = start().await.unwrap();
            transactions::write(&node.log(0), 7, "open").await;
            runtime::sleep(SETTLING).await;
            if restarts {
                node.kill();
                node = start().await.unwrap();
                runtime::sleep(SETTLING).await;
            }
            let log = node.log(0);
            fill(&host, SpaceLimit::Disk).await;
            // The store only notices the full disk when its reserve has to grow.
            let large = batch(1, 1_048_000, 0);
            assert_eq!(append(&node.log(1), &large).await, Err(AppendError::Full));
            let mut large = BytesMut::from(&large[..]);
            record::stamp(&mut large, offset(1), epoch(0));
            let large = large.freeze();
            while let Err(error) = log.copy(&large, NOW) {
                assert!(matches!(error, CopyError::Busy), "{shards}: {error}");
                log.until_writable().await.unwrap();
            }
            assert!(log.is_disk_full());
            transactions::end(&log, 7, 0, TransactionResult::Abort).await;
            assert_eq!(log.open_transaction_count(), 0);
            drop(log);
            node.kill();
            let node = start().await.unwrap();
            assert_eq!(read_all(&node.log(0)).await.len(), 3);
        });
    }
}

#[test]
fn new_shards_start_on_a_full_disk_and_get_their_journals_later() {
    on_node(|host| async move {
        open_roomy(0).await.close().await;
        fill(&host, SpaceLimit::Disk).await;
        let dir = DataDir::open(Path::new("/disk/data"), NodeId(1))
            .await
            .unwrap();
        let replayed = replay_journals(
            dir.layout(),
            &dir.read_journals().await.unwrap(),
            &known(&[]),
        )
        .await;
        dir.persist_ends(&replayed.unwrap()).await.unwrap();
        let mut stores = Vec::new();
        for shard in (0..40).map(ShardId) {
            let opened = ShardStore::open(
                dir.layout(),
                shard,
                roomy_reserve(),
                Vec::new(),
                BlockingWork::new(),
            );
            stores.push(opened.await.unwrap());
        }
        dir.record_registration().await.unwrap();
        let sizes = [1, 39].map(|it| stores[it].metrics().journal_size_bytes);
        assert_eq!(sizes, [56 * 1024, 0]);
        // The two small files take turns.
        let log = stores[2].create_log(log_id(2), config());
        for number in 1..50 {
            log.start_epoch(epoch(number)).await.unwrap();
        }
        host.set_disk(DiskPlan::default());
        for (number, store) in [(0, &stores[1]), (1, &stores[39])] {
            let log = store.create_log(log_id(number), config());
            for seed in 0..20 {
                append_durably(&log, &batch(1, 100_000, seed)).await;
            }
            store.close().await.unwrap();
        }
    });
}
