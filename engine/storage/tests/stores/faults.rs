//! Disk faults: I/O errors, slow operations, a full disk, and lost or corrupted data.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, Simulation};
use runtime::{Queue, both_backends};
use storage::{AppendError, Error, FirstBatch, Offline, ReadLimits, Shutdown, StoreOptions};
use types::ByteCount;

use crate::support::*;

/// The position of the first chunk in a new journal file.
const FIRST_CHUNK: u64 = 4 * 4096;

both_backends!(
    a_hole_in_the_journal_is_reported_and_never_truncated,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for seed in 0..10 {
            append_durably(&log, &batch(1, 1_000, seed)).await;
        }
        let layout = node.dir.layout().path().to_path_buf();
        node.kill();
        flip(
            &layout.join("shard-0/journal-0"),
            FIRST_CHUNK + 2 * 4096 + 500,
        )
        .await;
        let opened = Node::open_with(&dir, tiny_options(), 1, config()).await;
        let error = opened.err().expect("acknowledged bytes are missing");
        assert!(matches!(error, Error::JournalDamaged { .. }), "{error:?}");
    }
);

both_backends!(a_torn_last_round_is_not_corruption, |dir| async move {
    let node = Node::open(&dir, 1).await;
    let log = node.log(0);
    for seed in 0..10 {
        append_durably(&log, &batch(1, 1_000, seed)).await;
    }
    let layout = node.dir.layout().path().to_path_buf();
    node.kill();
    flip(
        &layout.join("shard-0/journal-0"),
        FIRST_CHUNK + 9 * 4096 + 500,
    )
    .await;
    let node = Node::open(&dir, 1).await;
    assert_eq!(read_all(&node.log(0)).await.len(), 9);
    node.close().await;
});

both_backends!(a_lost_index_is_rebuilt, |dir| async move {
    let config = small_segments(ByteCount::kib(64));
    let node = Node::open_with(&dir, tiny_options(), 1, config)
        .await
        .unwrap();
    let log = node.log(0);
    for seed in 0..200 {
        append_durably(&log, &batch(1, 1_000, seed)).await;
    }
    let before = read_all(&log).await;
    node.close().await;
    let directory = dir.join("data/logs").join(log_id(0).directory_name());
    let mut removed = 0;
    for entry in runtime::list_dir(&directory).await.unwrap() {
        if entry.name.contains(".index") {
            runtime::remove_file(&directory.join(entry.name))
                .await
                .unwrap();
            removed += 1;
        }
    }
    assert!(removed > 2);
    let node = Node::open_with(&dir, tiny_options(), 1, config)
        .await
        .unwrap();
    let log = node.log(0);
    assert_eq!(read_all(&log).await, before);
    assert_eq!(
        read_from(&log, offset(150), 3_000).await.unwrap(),
        before[150..]
    );
    node.close().await;
});

/// Runs `body` on a simulated node, passing it a function that changes the disk's behaviour.
pub(crate) fn on_node<F>(body: impl Fn(Rc<dyn Fn(DiskPlan)>) -> F + Clone + 'static)
where
    F: Future<Output = ()> + 'static,
{
    for seed in 0..4 {
        let simulation = Simulation::new(seed);
        let handle = Rc::new(std::cell::OnceCell::<runtime::sim::NodeHandle>::new());
        let (body, disk) = (body.clone(), Rc::clone(&handle));
        let main = move |_mesh: runtime::Mesh<(), ()>| {
            let disk = Rc::clone(&disk);
            let set: Rc<dyn Fn(DiskPlan)> = Rc::new(move |plan| disk.get().unwrap().set_disk(plan));
            body(set)
        };
        let node = simulation.spawn_node("node", 1, main);
        assert!(handle.set(node).is_ok());
        simulation.join(handle.get().unwrap());
    }
}

/// Appends until the log goes offline. Returns the number of acknowledged batches and the reason.
async fn append_until_offline(node: &Node) -> (u64, Offline) {
    let log = node.log(0);
    for seed in 0..10_000 {
        let appended = match append(&log, &batch(1, 3_000, seed)).await {
            Ok(appended) => appended,
            Err(AppendError::Offline(reason)) => return (seed, reason),
            Err(other) => unreachable!("{other}"),
        };
        if let Err(reason) = log.durable_to(appended.end).await {
            return (seed, reason);
        }
    }
    unreachable!("the injected fault never occurred")
}

#[test]
fn a_failed_write_or_sync_takes_the_store_offline_and_loses_nothing() {
    let targets = [
        (Operation::Write, "journal"),
        (Operation::Write, ".log"),
        (Operation::Sync, ".log"),
        (Operation::SyncDir, "logs"),
    ];
    for (operation, path_part) in targets {
        on_node(move |set_disk| async move {
            let dir = PathBuf::from("/disk");
            let node = Node::open(&dir, 2).await;
            let fault = DiskFault {
                path_contains: path_part.to_owned(),
                ..DiskFault::once(operation, 1, DiskError::Io)
            };
            set_disk(DiskPlan {
                faults: vec![fault],
                ..DiskPlan::default()
            });
            let (count, reason) = append_until_offline(&node).await;
            assert_eq!(reason, Offline::Failed);
            // The failure is permanent and affects every log of the store.
            let other = append(&node.log(1), &batch(1, 10, 1)).await;
            assert_eq!(other, Err(AppendError::Offline(Offline::Failed)));
            assert!(node.store.metrics().offline.is_some());
            assert!(node.store.close().await.is_err());
            node.kill();
            let node = Node::open(&dir, 2).await;
            let found = u64::try_from(read_all(&node.log(0)).await.len()).unwrap();
            assert!(found >= count, "{found} of {count}");
        });
    }
}

/// A sequential reader costs one disk read for each response, which finds the batches and checks
/// them.
#[test]
fn sequential_reads_need_one_disk_read_each() {
    on_node(|set_disk| async move {
        let dir = PathBuf::from("/disk");
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        // Write three times the size of the tail.
        for seed in 0..300 {
            append_durably(&log, &batch(1, 10_000, seed)).await;
        }
        let limits = ReadLimits {
            size_max: ByteCount(25_000),
            until: log.positions().durable,
            first_batch: FirstBatch::Whole,
        };
        let (first, end) = (log.positions().start, offset(100));
        // The first read finds the position and loads the index.
        log.read(first, limits).await.unwrap();
        let slow = DiskFault {
            times: u64::MAX,
            ..DiskFault::once(Operation::Read, 0, DiskError::Delay(Duration::from_secs(1)))
        };
        set_disk(DiskPlan {
            faults: vec![slow],
            ..DiskPlan::default()
        });
        let began = runtime::now();
        let mut next = offset(2);
        while next < end {
            next = log.read(next, limits).await.unwrap().end.unwrap();
        }
        let took = runtime::now().since(began);
        assert_eq!(took.as_secs(), 98 / 2);
        set_disk(DiskPlan::default());
        node.close().await;
    });
}

/// Returns a disk plan that delays `operation` by one second on the matching files.
fn slow(operation: Operation, path_contains: &str) -> DiskPlan {
    let fault = DiskFault {
        path_contains: path_contains.to_owned(),
        times: u64::MAX,
        ..DiskFault::once(operation, 0, DiskError::Delay(Duration::from_secs(1)))
    };
    DiskPlan {
        faults: vec![fault],
        ..DiskPlan::default()
    }
}

/// Writes a log of many segments and restarts, so that none of its state is loaded.
async fn restarted(dir: &Path, segment_size: ByteCount, batches: u64) -> Node {
    let config = small_segments(segment_size);
    let open = || Node::open_with(dir, tiny_options(), 2, config);
    let node = open().await.unwrap();
    for seed in 0..batches {
        append_durably(&node.log(0), &batch(1, 1_000, seed)).await;
    }
    node.close().await;
    open().await.unwrap()
}

#[test]
fn removing_a_log_during_an_index_rebuild_affects_no_other_log() {
    // Each read takes a second. Remove the log before, during and after the scan that rebuilds the
    // index.
    for half_seconds in 1..8 {
        on_node(move |set_disk| async move {
            let dir = PathBuf::from("/disk");
            let node = restarted(&dir, ByteCount::kib(64), 200).await;
            let index = dir.join("data/logs").join(log_id(0).directory_name());
            let index = index.join("00000000000000000000.index");
            runtime::remove_file(&index).await.unwrap();
            set_disk(slow(Operation::Read, ".log"));
            let log = node.log(0);
            let reading = runtime::spawn(Queue::Latency, async move {
                let _may_fail = read_from(&log, offset(0), 1_000).await;
            });
            runtime::sleep(Duration::from_millis(500 * half_seconds)).await;
            node.store.remove_log(log_id(0).incarnation).await.unwrap();
            reading.await;
            set_disk(DiskPlan::default());
            append_durably(&node.log(1), &batch(1, 1_000, 0)).await;
            node.store.close().await.unwrap();
        });
    }
}

#[test]
fn a_segment_closed_while_the_log_loads_is_fully_indexed() {
    // Each sync takes a second. Load the log before, during and after the segment is closed.
    for half_seconds in 1..8 {
        on_node(move |set_disk| async move {
            let dir = PathBuf::from("/disk");
            let node = restarted(&dir, ByteCount::kib(160), 100).await;
            let log = node.log(0);
            let newest = NOW.0 + 1_000;
            append_durably(&log, &batch_of(&[newest], 1_000, 1, None)).await;
            set_disk(slow(Operation::Sync, ".log"));
            let appending = runtime::spawn(Queue::Latency, {
                let log = Rc::clone(&log);
                async move {
                    for seed in 0..400 {
                        append_durably(&log, &batch(1, 1_000, seed)).await;
                    }
                }
            });
            runtime::sleep(Duration::from_millis(500 * half_seconds)).await;
            log.size().await.unwrap();
            appending.await;
            set_disk(DiskPlan::default());
            // The newest record is in the middle of the closed segment.
            let found = log.max_timestamp(log.positions().durable).await.unwrap();
            assert_eq!(found.map(|found| found.timestamp.0), Some(newest));
            node.close().await;
        });
    }
}

/// The stores of a shard share no state, so each data directory can fail independently.
#[test]
fn a_failed_directory_does_not_affect_another() {
    for (operation, path_part) in [
        (Operation::Write, "/bad/data/shard-0"),
        (Operation::Sync, "/bad/data/logs"),
    ] {
        on_node(move |set_disk| async move {
            let (good, bad) = (PathBuf::from("/good"), PathBuf::from("/bad"));
            let healthy = Node::open(&good, 1).await;
            let failing = Node::open(&bad, 1).await;
            let fault = DiskFault {
                path_contains: path_part.to_owned(),
                times: u64::MAX,
                ..DiskFault::once(operation, 1, DiskError::Io)
            };
            set_disk(DiskPlan {
                faults: vec![fault],
                ..DiskPlan::default()
            });
            let (_, reason) = append_until_offline(&failing).await;
            assert_eq!(reason, Offline::Failed);
            let log = healthy.log(0);
            for seed in 0..200 {
                append_durably(&log, &batch(1, 3_000, seed)).await;
            }
            assert!(healthy.store.metrics().offline.is_none());
            failing.kill();
            healthy.close().await;
            let healthy = Node::open(&good, 1).await;
            assert!(healthy.dir.last_shutdown() == Shutdown::Clean);
            assert_eq!(read_all(&healthy.log(0)).await.len(), 200);
            healthy.close().await;
        });
    }
}

#[test]
fn a_full_disk_rejects_appends_serves_reads_and_recovers_after_a_deletion() {
    on_node(|set_disk| async move {
        let dir = PathBuf::from("/disk");
        let config = small_segments(ByteCount::kib(128));
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let log = node.log(0);
        set_disk(DiskPlan {
            capacity: ByteCount::mib(3),
            ..DiskPlan::default()
        });
        let mut count = 0;
        let rejected = loop {
            match append(&log, &batch(1, 8_000, count)).await {
                Ok(appended) => log.durable_to(appended.end).await.unwrap(),
                Err(error) => break error,
            }
            count += 1;
            assert!(count < 2_000, "the disk is smaller than that");
        };
        assert_eq!(rejected, AppendError::Full);
        assert!(node.store.metrics().is_full);
        assert_eq!(u64::try_from(read_all(&log).await.len()).unwrap(), count);
        // Deleting half of the log frees space.
        let half = offset(i64::try_from(count / 2).unwrap());
        log.delete_prefix(half).await.unwrap();
        let resumed = async {
            while append(&log, &batch(1, 10, 0)).await.is_err() {
                runtime::sleep(Duration::from_millis(100)).await;
            }
        };
        runtime::timeout(Duration::from_mins(1), resumed)
            .await
            .unwrap();
        let all = read_all(&log).await;
        node.kill();
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let found = read_all(&node.log(0)).await;
        assert!(found.starts_with(&all[..all.len() - 1]));
    });
}

#[test]
fn without_descriptors_a_store_closes_files_and_loses_nothing() {
    runtime::testing::on_sim("descriptors", |dir| async move {
        const LOGS: u64 = 40;
        const ROUNDS: u64 = 30;
        let this = runtime::sim::this_node();
        let node = Node::open(&dir, LOGS).await;
        for round in 0..ROUNDS {
            if round == 10 {
                this.limit_descriptors(Some(0));
            }
            for number in 0..LOGS {
                append_durably(&node.log(number), &batch(1, 3_000, round)).await;
            }
        }
        for number in 0..LOGS {
            assert_eq!(read_all(&node.log(number)).await.len() as u64, ROUNDS);
        }
        assert_eq!(node.store.offline(), None);
        this.limit_descriptors(None);
        node.close().await;
        let node = Node::open(&dir, LOGS).await;
        for number in 0..LOGS {
            assert_eq!(read_all(&node.log(number)).await.len() as u64, ROUNDS);
        }
        node.close().await;
    });
}

both_backends!(
    only_the_log_whose_segment_cannot_be_opened_goes_offline,
    |dir| async move {
        const LOGS: u64 = 30;
        let options = StoreOptions {
            open_files_max: 1,
            // A slow disk would get direct writes, which leave no batch in the journal.
            write_path_window: None,
            ..tiny_options()
        };
        let node = Node::open_with(&dir, options, LOGS, config())
            .await
            .unwrap();
        let blocked = node.log(0);
        let segment = crate::damage::only_segment(&dir, 0);
        let elsewhere = dir.join("elsewhere");
        let mut rounds = 0;
        // There are more logs than `open_files_max`, so no file stays open.
        let mut write_to_others = async || {
            assert!(rounds < 1_000, "the log is not written to its files");
            for number in 1..LOGS {
                append_durably(&node.log(number), &batch(1, 3_000, rounds)).await;
            }
            rounds += 1;
        };
        // Wait until the segment has been created before replacing it.
        append_durably(&blocked, &batch(1, 3_000, 0)).await;
        while blocked.positions().written < blocked.positions().end {
            write_to_others().await;
        }
        runtime::rename(&segment, &elsewhere).await.unwrap();
        runtime::create_dir_all(&segment).await.unwrap();
        let mut acknowledged = 1;
        let rejected = loop {
            write_to_others().await;
            match append(&blocked, &batch(1, 3_000, acknowledged)).await {
                Ok(at) if blocked.durable_to(at.end).await.is_ok() => acknowledged += 1,
                Ok(_) => break Offline::Failed,
                Err(AppendError::Offline(reason)) => break reason,
                Err(other) => unreachable!("{other}"),
            }
        };
        assert_eq!(rejected, Offline::Failed);
        // The ring wraps around twice, past the files with the failed log's records.
        for _ in 0..20 {
            write_to_others().await;
        }
        assert_eq!(node.store.offline(), None);
        assert_eq!(read_all(&node.log(2)).await.len() as u64, rounds);
        // The next start needs the failed log's acknowledged batches, so closing must keep the
        // journal.
        node.store.close().await.unwrap_err();
        node.kill();

        runtime::remove_dir_all(&segment).await.unwrap();
        runtime::rename(&elsewhere, &segment).await.unwrap();
        let node = Node::open_with(&dir, options, LOGS, config())
            .await
            .unwrap();
        assert!(read_all(&node.log(0)).await.len() as u64 >= acknowledged);
        assert_eq!(read_all(&node.log(1)).await.len() as u64, rounds);
        node.close().await;
    }
);

#[test]
fn a_large_batch_on_a_slow_disk_blocks_no_other_log() {
    on_node(|set_disk| async move {
        let dir = PathBuf::from("/disk");
        let node = Node::open(&dir, 2).await;
        append_durably(&node.log(1), &batch(1, 100, 0)).await;
        set_disk(slow(Operation::Write, ".log"));
        // The batch is four times the size of the tail, and writing each piece of it takes a
        // second.
        let large = append(&node.log(0), &batch(1, 4_000_000, 1)).await.unwrap();
        let began = runtime::now();
        for seed in 0..200 {
            append_durably(&node.log(1), &batch(1, 100, seed)).await;
        }
        let took = runtime::now().since(began);
        assert!(took < Duration::from_secs(1), "others waited: {took:?}");
        assert!(node.log(0).positions().durable < large.end);
        node.log(0).durable_to(large.end).await.unwrap();
        set_disk(DiskPlan::default());
        node.close().await;
    });
}
