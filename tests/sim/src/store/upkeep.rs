//! Simulates an operator who is short of disk space: segment files are deleted by hand, the disk
//! fills up, and retention runs.
//!
//! Reads of a log with missing files may fail, but must never return wrong data or skip a batch.
//! The log is repaired from the model, which stands in for another replica. A write in flight may
//! still go to a deleted file, so the log only has to be complete after the repair at the next
//! start.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;
use runtime::sim::{DiskPlan, this_node};
use storage::{FoundBatches, Log, LogConfig};
use types::{ByteCount, LeaderEpoch, Offset};

use super::stores::{self, Stores};
use super::worker::{Ledger, Worker};
use crate::rng::Rng;

/// The most repair attempts. Deletions, compaction and appends can each make one fail.
const REPAIRS_MAX: usize = 200;

/// The timeout for the stores to accept appends again once the disk has free space.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);

/// Durably deletes some or all files of a log.
pub(super) async fn delete_files(ledger: &Ledger, number: u64, rng: &mut Rng) -> io::Result<()> {
    let directory = stores::directory_of(number);
    let Ok(files) = runtime::list_dir(&directory).await else {
        return Ok(());
    };
    ledger.with(number, |model| model.has_missing_files = true);
    if rng.percent(15) {
        runtime::remove_dir_all(&directory).await?;
        return runtime::sync_dir(&Path::new(stores::DIRECTORY).join("logs")).await;
    }
    let percent = rng.pick(&[20, 50, 100]);
    for file in files {
        if !file.name.contains(".compacted") && rng.percent(percent) {
            // The log may have deleted the file in the meantime.
            let _gone = runtime::remove_file(&directory.join(file.name)).await;
        }
    }
    runtime::sync_dir(&directory).await
}

/// Repairs a log with missing files. Returns whether the log is complete afterwards.
pub(super) async fn repair(ledger: &Ledger, number: u64, log: &Log) -> bool {
    for _ in 0..REPAIRS_MAX {
        if log.check_online().is_err() {
            break;
        }
        let is_inspected = log.inspect_files().await.is_ok();
        if log.damaged_segment().is_none() {
            // Replay can leave zeros in a file that it recreated. An unreplicated log detects them
            // only when they are read.
            let (positions, has_gaps) = (log.positions(), ledger.usage.has_gaps());
            let _checked_later =
                stores::read(log, positions.start, positions.durable, has_gaps, true).await;
        }
        let Some(segment) = log.damaged_segment() else {
            if is_inspected {
                return true;
            }
            continue;
        };
        if ledger.usage.has_gaps() {
            // The model is never compacted, so the log would otherwise reject its records.
            log.accept_loss();
        }
        let find = async |from, until| Some(find(ledger, number, from, until));
        if log.repair(segment, find).await.is_err() {
            runtime::sleep(Duration::from_millis(2)).await;
        }
    }
    false
}

fn find(ledger: &Ledger, number: u64, from: Offset, until: Offset) -> FoundBatches {
    let (mut batches, mut next) = (BytesMut::new(), until);
    for stored in ledger.with(number, |model| model.between(from, until, 8)) {
        let start = batches.len();
        batches.extend_from_slice(&ledger.sent.borrow()[&stored.crc]);
        let epoch = LeaderEpoch::new(stored.epoch).expect("it was appended in an epoch");
        record::stamp(&mut batches[start..], stored.first, epoch);
        next = stored.end;
    }
    FoundBatches {
        batches: batches.freeze(),
        next,
        tombstones_removed: Offset::ZERO,
    }
}

/// Deletes files of logs that are in use, and repairs the logs shortly afterwards.
pub(super) async fn delete_and_repair(mut worker: Worker) {
    while !worker.is_over() {
        worker.pause(Duration::from_millis(60)).await;
        // Reserve the log, so that no truncation is in progress.
        let Some((number, log)) = worker.reserve_log() else {
            continue;
        };
        let _disk_fails = delete_files(&worker.ledger, number, &mut worker.rng).await;
        worker.release_log(number);
        worker.pause(Duration::from_millis(20)).await;
        // If this repair fails, the next process completes it.
        repair(&worker.ledger, number, &log).await;
    }
}

/// Applies size-based retention.
pub(super) async fn retain(mut worker: Worker) {
    while !worker.is_over() {
        worker.pause(Duration::from_millis(30)).await;
        let Some((number, log)) = worker.reserve_log() else {
            continue;
        };
        log.set_config(LogConfig {
            retention_size: Some(ByteCount::kib(worker.rng.pick(&[0, 64, 512]))),
            ..log.config()
        });
        worker
            .ledger
            .with(number, |model| model.is_retaining = true);
        if log.apply_retention(runtime::wall_clock()).await.is_err() && log.check_online().is_err()
        {
            return;
        }
        let start = log.positions().start;
        worker
            .ledger
            .with(number, |model| model.end_retention(start));
        worker.release_log(number);
    }
}

/// Fills the disk for a while, and deletes all records of one log in the meantime.
pub(super) async fn fill_disk(mut worker: Worker, disk: DiskPlan) {
    worker.pause(Duration::from_millis(60)).await;
    let Ok(space) = runtime::disk_space(Path::new("/")).await else {
        return;
    };
    let left = ByteCount::kib(worker.rng.pick(&[0, 16, 256]));
    this_node().set_disk(DiskPlan {
        capacity: ByteCount(space.total.0 - space.free.0 + left.0),
        ..disk.clone()
    });
    worker.pause(Duration::from_millis(60)).await;
    let time = Duration::from_millis(worker.rng.pick(&[5, 50, 700, 3_000]));
    let freeing = runtime::spawn(runtime::Queue::Background, async move {
        runtime::sleep(time).await;
        this_node().set_disk(disk);
    });
    if let Some((number, log)) = worker.reserve_log() {
        let end = log.positions().durable;
        worker
            .ledger
            .with(number, |model| model.begin_deletion(end));
        let deleted = log.delete_prefix(end).await;
        if let Ok(start) = deleted {
            worker
                .ledger
                .with(number, |model| model.end_deletion(start));
            worker.release_log(number);
        }
    }
    freeing.await;
    check_resumption(&worker.ledger, &worker.stores).await;
}

async fn check_resumption(ledger: &Ledger, stores: &Stores) {
    let resumed = async {
        while stores.is_full() && !stores.is_offline() {
            runtime::sleep(Duration::from_millis(100)).await;
        }
    };
    if runtime::timeout(RESUME_TIMEOUT, resumed).await.is_err() {
        ledger.violation("appends are rejected although the disk has free space again".to_owned());
    }
}
