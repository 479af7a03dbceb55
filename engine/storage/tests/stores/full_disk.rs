//! When the disk is full or a quota is exhausted, no accepted data is lost, nothing goes offline,
//! and writes resume automatically once there is space.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, NodeHandle, Operation, SpaceLimit, this_node};
use runtime::{File, OpenMode};
use storage::{AppendError, DataDir, Error, Log, LogConfig, MetadataLog, StoreOptions};
use types::quorum::LogContent;
use types::{ByteCount, NodeId};

use crate::metadata::{append as append_entry, open_log};
use crate::support::*;

/// Runs `body` on a simulated node.
pub(crate) fn on_node<F: Future<Output = ()> + 'static>(
    body: impl Fn(NodeHandle) -> F + Clone + 'static,
) {
    let simulation = runtime::sim::Simulation::new(1);
    let main = move |_mesh: runtime::Mesh<(), ()>| body(this_node());
    let node = simulation.spawn_node("node", 1, main);
    simulation.join(&node);
}

fn config() -> LogConfig {
    small_segments(ByteCount::kib(128))
}

/// Returns options whose disk reserve is large enough for the contents of the tails.
fn options() -> StoreOptions {
    StoreOptions {
        reserve_size: ByteCount::mib(2),
        ..tiny_options()
    }
}

async fn open(dir: &Path) -> Result<Node, Error> {
    Node::open_with(dir, options(), 2, config()).await
}

/// Writes the `state` file that release 0.1.0 kept next to a coordinator's log.
async fn keep_state(dir: &Path, log: &Log) {
    let directory = dir.join("data/logs").join(log.id().directory_name());
    runtime::create_dir_all(&directory).await.unwrap();
    let path = directory.join("state");
    runtime::write_file_durably(&path, b"groups").await.unwrap();
    assert_eq!(log.legacy_state().await.unwrap().unwrap(), b"groups");
}

/// Shrinks the disk so that no block is free.
pub(crate) async fn fill(node: &NodeHandle, space_limit: SpaceLimit) {
    let space = runtime::disk_space(Path::new("/")).await.unwrap();
    node.set_disk(DiskPlan {
        capacity: ByteCount(space.total.0 - space.free.0),
        space_limit,
        ..DiskPlan::default()
    });
}

/// Retries an append until it is accepted. Panics after one minute.
async fn append_when_accepted(node: &Node) {
    let log = node.log(0);
    let accepted = async {
        while let Err(error) = append(&log, &batch(1, 10, 0)).await {
            assert_eq!(error, AppendError::Full);
            runtime::sleep(Duration::from_millis(100)).await;
        }
    };
    let accepted = runtime::timeout(Duration::from_mins(1), accepted).await;
    accepted.expect("appends resume once there is space");
}

#[test]
fn optional_growth_of_the_journal_does_not_take_the_reserve() {
    on_node(|handle| async move {
        // The ring wants four files, and there is room for three.
        let room = options().journal_file_size.0 * 7 / 2;
        handle.set_disk(DiskPlan {
            capacity: ByteCount(options().reserve_size.0 + room),
            ..DiskPlan::default()
        });
        let node = open(Path::new("/disk")).await.unwrap();
        for _ in 0..100 {
            let files = handle.files();
            let reserve = files.iter().find(|it| it.0.ends_with("shard-0/reserve"));
            assert_eq!(reserve.unwrap().1, options().reserve_size.0);
            runtime::sleep(Duration::from_millis(10)).await;
        }
        append_durably(&node.log(0), &batch(1, 10, 0)).await;
        node.kill();
    });
}

#[test]
fn a_rebuilt_index_does_not_take_the_reserve() {
    on_node(|handle| async move {
        let dir = PathBuf::from("/disk");
        let node = open(&dir).await.unwrap();
        for seed in 0..50 {
            append_durably(&node.log(0), &batch(1, 8_000, seed)).await;
        }
        let log = dir
            .join("data/logs")
            .join(node.log(0).id().directory_name());
        node.close().await;
        let index = log.join(format!("{:020}.index", 0));
        runtime::remove_file(&index).await.unwrap();
        let node = open(&dir).await.unwrap();
        // The journal grows after a start. This time is simulated.
        runtime::sleep(Duration::from_secs(1)).await;
        fill(&handle, SpaceLimit::Disk).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 50);
        let files = handle.files();
        let reserve = files.iter().find(|it| it.0.ends_with("shard-0/reserve"));
        assert_eq!(reserve.unwrap().1, options().reserve_size.0);
        node.kill();
    });
}

#[test]
fn a_start_on_a_full_disk_serves_reads_and_deletions_and_later_accepts_appends() {
    for (is_clean, space_limit) in [
        (true, SpaceLimit::Disk),
        (false, SpaceLimit::Disk),
        (true, SpaceLimit::Quota),
        (false, SpaceLimit::Quota),
    ] {
        on_node(move |handle| async move {
            let dir = PathBuf::from("/disk");
            let node = open(&dir).await.unwrap();
            for seed in 0..100 {
                append_durably(&node.log(0), &batch(1, 8_000, seed)).await;
                append_durably(&node.log(1), &batch(1, 500, seed)).await;
            }
            let before = (read_all(&node.log(0)).await, read_all(&node.log(1)).await);
            if is_clean {
                node.close().await;
            } else {
                node.kill();
            }
            fill(&handle, space_limit).await;
            let node = open(&dir).await.unwrap();
            let found = (read_all(&node.log(0)).await, read_all(&node.log(1)).await);
            assert!(found == before);
            let rejected = append(&node.log(0), &batch(1, 10, 0)).await;
            if rejected.is_err() {
                assert_eq!(rejected, Err(AppendError::Full));
            }
            assert_eq!(
                node.log(0).delete_prefix(offset(90)).await.unwrap(),
                offset(90)
            );
            handle.set_disk(DiskPlan::default());
            append_when_accepted(&node).await;
            node.close().await;
        });
    }
}

#[test]
fn a_replay_without_a_reserve_takes_the_space_of_spare_journal_files() {
    // With a few free blocks, the steps before the replay succeed and reclaim nothing.
    for blocks in 0..16 {
        on_node(move |handle| async move {
            let dir = PathBuf::from("/disk");
            let node = open(&dir).await.unwrap();
            // The journal grows after a start. This time is simulated.
            runtime::sleep(Duration::from_secs(1)).await;
            for seed in 0..6 {
                append_durably(&node.log(0), &batch(1, 8_000, seed)).await;
            }
            node.kill();
            // A real node closes files in the background, so their blocks stay in use for a while.
            let mut still_open = Vec::new();
            for (path, _) in handle.files() {
                if path.to_string_lossy().contains("/journal-") {
                    still_open.push(File::open(&path, OpenMode::Existing).await.unwrap());
                }
            }
            let mut files = handle.files().into_iter();
            let reserve = files.find(|it| it.0.ends_with("shard-0/reserve"));
            runtime::remove_file(&reserve.unwrap().0).await.unwrap();
            let space = runtime::disk_space(Path::new("/")).await.unwrap();
            handle.set_disk(DiskPlan {
                capacity: ByteCount(space.total.0 - space.free.0 + blocks * 4096),
                ..DiskPlan::default()
            });
            let node = open(&dir).await;
            let node = node.unwrap_or_else(|error| panic!("{blocks} blocks: {error:?}"));
            assert_eq!(read_all(&node.log(0)).await.len(), 6);
            node.kill();
        });
    }
}

#[test]
fn a_ring_that_has_wrapped_around_has_spare_files_for_a_replay_without_a_reserve() {
    on_node(|handle| async move {
        let dir = Path::new("/disk");
        let node = open(dir).await.unwrap();
        // The journal grows after a start. This time is simulated.
        runtime::sleep(Duration::from_secs(1)).await;
        let bytes = batch(1, 8_000, 0);
        while node.store.metrics().checkpoints < 4 {
            append_durably(&node.log(0), &bytes).await;
        }
        for _ in 0..6 {
            append_durably(&node.log(1), &bytes).await;
        }
        node.kill();
        runtime::remove_file(&dir.join("data/shard-0/reserve"))
            .await
            .unwrap();
        fill(&handle, SpaceLimit::Disk).await;
        let node = open(dir).await.unwrap();
        assert_eq!(read_all(&node.log(1)).await.len(), 6);
        assert_eq!(
            node.log(0).delete_prefix(offset(50)).await.unwrap(),
            offset(50)
        );
    });
}

/// Starts on a full disk that has no reserve, as earlier releases left it, and one fault.
async fn open_without_reserve(handle: &NodeHandle, fault: DiskFault) -> Result<Node, Error> {
    let dir = Path::new("/disk");
    let node = open(dir).await.unwrap();
    // The journal grows after a start. This time is simulated.
    runtime::sleep(Duration::from_secs(1)).await;
    append_durably(&node.log(0), &batch(1, 8_000, 0)).await;
    node.kill();
    runtime::remove_file(&dir.join("data/shard-0/reserve"))
        .await
        .unwrap();
    let space = runtime::disk_space(dir).await.unwrap();
    handle.set_disk(DiskPlan {
        capacity: ByteCount(space.total.0 - space.free.0),
        faults: vec![fault],
        ..DiskPlan::default()
    });
    open(dir).await
}

#[test]
fn no_journal_file_is_deleted_before_the_run_and_its_newest_head_are_synced() {
    for (operation, synced) in [(Operation::SyncDir, "data"), (Operation::Sync, "journal-0")] {
        on_node(move |handle| async move {
            let fault = DiskFault::once(operation, 0, DiskError::Io);
            let error = open_without_reserve(&handle, fault).await.err();
            assert!(
                matches!(&error, Some(Error::Io { path, .. }) if path.ends_with(synced)),
                "{error:?}"
            );
            let files = handle.files().into_iter();
            assert_eq!(
                files
                    .filter(|it| it.0.to_string_lossy().contains("/journal-"))
                    .count(),
                4
            );
        });
    }
}

#[test]
fn a_spare_journal_file_that_cannot_be_truncated_does_not_stop_the_start() {
    on_node(|handle| async move {
        let fault = DiskFault {
            path_contains: "/journal-".to_owned(),
            ..DiskFault::once(Operation::Resize, 0, DiskError::Full)
        };
        let node = open_without_reserve(&handle, fault).await.unwrap();
        assert_eq!(read_all(&node.log(0)).await.len(), 1);
    });
}

#[test]
fn a_batch_too_large_for_the_reserve_waits_for_space() {
    on_node(|handle| async move {
        let dir = PathBuf::from("/disk");
        let node = open(&dir).await.unwrap();
        append_durably(&node.log(1), &batch(1, 10, 0)).await;
        fill(&handle, SpaceLimit::Disk).await;
        let appended = append(&node.log(0), &batch(1, 4_000_000, 0)).await.unwrap();
        let log = node.log(0);
        let early = runtime::timeout(Duration::from_secs(5), log.durable_to(appended.end)).await;
        assert!(early.is_err());
        assert_eq!(
            append(&node.log(1), &batch(1, 10, 0)).await,
            Err(AppendError::Full)
        );
        assert_eq!(read_all(&node.log(1)).await.len(), 1);
        handle.set_disk(DiskPlan::default());
        log.durable_to(appended.end).await.unwrap();
        append_when_accepted(&node).await;
        node.close().await;
        let node = open(&dir).await.unwrap();
        assert_eq!(read_all(&node.log(0)).await.len(), 2);
        node.close().await;
    });
}

#[test]
fn a_stop_ends_if_a_full_disk_takes_the_store_offline_during_a_round() {
    on_node(|handle| async move {
        let dir = PathBuf::from("/disk");
        let node = open(&dir).await.unwrap();
        for number in 0..2 {
            append_durably(&node.log(number), &batch(1, 10, 0)).await;
        }
        node.log(1).mark_as_transaction_log();
        fill(&handle, SpaceLimit::Disk).await;
        append(&node.log(0), &batch(1, 4_000_000, 0)).await.unwrap();
        runtime::sleep(Duration::from_secs(2)).await;
        // The direct write gives up while this round is still waiting for the disk.
        let delay = DiskError::Delay(Duration::from_secs(3));
        handle.set_disk(DiskPlan {
            capacity: ByteCount::ZERO,
            faults: vec![DiskFault {
                path_contains: "/journal-".to_owned(),
                ..DiskFault::once(Operation::Write, 0, delay)
            }],
            ..DiskPlan::default()
        });
        append(&node.log(1), &batch(1, 10, 0)).await.unwrap();
        let closed = runtime::timeout(Duration::from_mins(1), node.store.close()).await;
        assert!(closed.expect("the stop ends").is_err());
        node.kill();
        handle.set_disk(DiskPlan::default());
        assert_eq!(read_all(&open(&dir).await.unwrap().log(0)).await.len(), 1);
    });
}

/// Returns a disk plan in which one `operation` fails with a full disk, after `after` successful
/// ones. This simulates a disk that has space again once the reserve is released.
fn full_once(operation: Operation, after: u64) -> DiskPlan {
    DiskPlan {
        faults: vec![DiskFault::once(operation, after, DiskError::Full)],
        ..DiskPlan::default()
    }
}

#[test]
fn no_operation_that_finds_the_disk_full_takes_a_store_offline() {
    for operation in [
        Operation::Open,
        Operation::Write,
        Operation::Resize,
        Operation::Name,
    ] {
        for after in 0..40 {
            on_node(move |handle| async move {
                let dir = PathBuf::from("/disk");
                let node = open(&dir).await.unwrap();
                keep_state(&dir, &node.log(1)).await;
                handle.set_disk(full_once(operation, after));
                for seed in 0..40 {
                    append_when_accepted(&node).await;
                    let appended = append(&node.log(1), &batch(1, 9_000, seed)).await;
                    if let Ok(appended) = appended {
                        node.log(1).durable_to(appended.end).await.unwrap();
                    }
                    // This batch is large enough to bypass the journal.
                    if seed % 13 == 0
                        && let Ok(appended) = append(&node.log(1), &batch(1, 300_000, seed)).await
                    {
                        node.log(1).durable_to(appended.end).await.unwrap();
                    }
                }
                node.log(1).remove_legacy_state().await.unwrap();
                assert_eq!(node.log(1).legacy_state().await.unwrap(), None);
                node.log(1).delete_prefix(offset(20)).await.unwrap();
                let before = (read_all(&node.log(0)).await, read_all(&node.log(1)).await);
                node.close().await;
                handle.set_disk(DiskPlan::default());
                let node = open(&dir).await.unwrap();
                let found = (read_all(&node.log(0)).await, read_all(&node.log(1)).await);
                assert!(found == before, "{operation:?} {after}");
                node.close().await;
            });
        }
    }
}

#[test]
fn no_operation_that_finds_the_disk_full_prevents_a_start() {
    for operation in [
        Operation::Open,
        Operation::Write,
        Operation::Resize,
        Operation::Name,
    ] {
        for after in 0..25 {
            on_node(move |handle| async move {
                let dir = PathBuf::from("/disk");
                let node = open(&dir).await.unwrap();
                for seed in 0..20 {
                    append_durably(&node.log(0), &batch(1, 8_000, seed)).await;
                }
                node.kill();
                handle.set_disk(full_once(operation, after));
                let node = open(&dir).await;
                let node = node.unwrap_or_else(|error| panic!("{operation:?} {after}: {error:?}"));
                assert_eq!(read_all(&node.log(0)).await.len(), 20);
                append_when_accepted(&node).await;
                node.close().await;
            });
        }
    }
}

/// Appends an entry to the metadata log and syncs it. Fails if there is no space.
async fn append_and_sync(
    log: &MetadataLog,
    content: &mut LogContent,
    data: &[u8],
) -> Result<(), Error> {
    log.preallocate(ByteCount::of(data)).await?;
    append_entry(log, content, data);
    log.sync().await
}

/// Deletions are recorded in the metadata log, so it must stay writable for space to be freed.
#[test]
fn the_metadata_log_accepts_entries_on_a_full_disk() {
    for space_limit in [SpaceLimit::Disk, SpaceLimit::Quota] {
        on_node(move |handle| async move {
            let path = PathBuf::from("/disk");
            let open = async || {
                let dir = DataDir::open(&path, NodeId(1)).await.unwrap();
                let (log, content) = open_log(dir.layout()).await;
                (dir, log, content)
            };
            let (dir, log, mut content) = open().await;
            append_and_sync(&log, &mut content, b"a topic")
                .await
                .unwrap();
            drop((dir, log));
            // Another process takes all free space after every start. No start may need more space
            // than the previous one left reserved.
            fill(&handle, space_limit).await;
            for _ in 0..5 {
                let (dir, log, _) = open().await;
                fill(&handle, space_limit).await;
                drop((dir, log));
            }
            let (dir, log, mut content) = open().await;
            fill(&handle, space_limit).await;
            // Write more than fits in the last partial block.
            for _ in 0..100 {
                append_and_sync(&log, &mut content, &[7; 1_000])
                    .await
                    .unwrap();
            }
            drop((dir, log));
            let found = open().await.2;
            assert_eq!((found.entries.len(), &found), (101, &content));
        });
    }
}

#[test]
fn a_full_metadata_log_accepts_entries_again_once_there_is_space() {
    on_node(|handle| async move {
        let dir = DataDir::open(Path::new("/disk"), NodeId(1)).await.unwrap();
        let (log, mut content) = open_log(dir.layout()).await;
        fill(&handle, SpaceLimit::Disk).await;
        let mut accepted = 0;
        while append_and_sync(&log, &mut content, &vec![accepted; 30_000])
            .await
            .is_ok()
        {
            accepted += 1;
        }
        assert!(accepted > 3, "{accepted}");
        assert_eq!(
            content.entries.len(),
            usize::from(accepted),
            "the failed append left no entry"
        );
        // The log stays usable after a snapshot fails for lack of space.
        let mut smaller = content.clone();
        smaller.snapshot.state = vec![1; 100_000];
        assert!(log.replace(&smaller).await.is_err());
        handle.set_disk(DiskPlan::default());
        append_and_sync(&log, &mut content, b"after").await.unwrap();
        drop(log);
        assert_eq!(open_log(dir.layout()).await.1, content);
    });
}

/// After any operation fails on a full disk, the retry succeeds, and no entry is lost or
/// duplicated.
#[test]
fn no_operation_that_finds_the_disk_full_breaks_the_metadata_log() {
    for operation in [
        Operation::Open,
        Operation::Write,
        Operation::Resize,
        Operation::Name,
    ] {
        for after in 0..12 {
            on_node(move |handle| async move {
                let dir = DataDir::open(Path::new("/disk"), NodeId(1)).await.unwrap();
                let (log, mut content) = open_log(dir.layout()).await;
                handle.set_disk(full_once(operation, after));
                for number in 0..10 {
                    let large = vec![number; 100_000];
                    if append_and_sync(&log, &mut content, &large).await.is_err() {
                        log.sync().await.unwrap();
                    }
                    let mut smaller = content.clone();
                    smaller.snapshot.last = content.last();
                    smaller.snapshot.state = vec![number; 10_000];
                    smaller.entries.clear();
                    if log.replace(&smaller).await.is_ok() {
                        content = smaller;
                    }
                }
                drop(log);
                handle.set_disk(DiskPlan::default());
                let found = open_log(dir.layout()).await.1;
                assert!(found == content, "{operation:?} {after}");
            });
        }
    }
}
