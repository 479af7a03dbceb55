//! The workload of one process, which also keeps the models up to date.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use record::{Batch, BatchBuilder, Compression, NewRecord, Producer};
use runtime::sim::DiskPlan;
use runtime::{Queue, TaskGroup};
use storage::{AppendContext, AppendError, Duplicate, Error, FirstSequence, Log, Watermark};
use types::limits::PRODUCER_BATCHES_MAX;
use types::{Offset, ProducerEpoch, ProducerId, Sequence};

use super::cache;
use super::model::{Found, Model, Stored};
use super::replicate::replicate;
use super::script::Setting;
use super::stores::{self, Stores};
use super::upkeep;
use super::worker::{Ledger, SYNC_TIMEOUT, Worker, append, draw_batch};
use crate::rng::Rng;

/// Compares every log with its model after a restart. Returns whether all logs were readable.
pub(super) async fn compare(ledger: &Ledger, stores: &Stores, logs: u64) -> bool {
    for number in 0..logs {
        let log = stores.log(number);
        // A deletion on a full disk may have removed files before it reached the journal.
        let has_missing_files = ledger.with(number, |model| model.has_missing_files);
        let needs_repair = async || log.inspect_files().await.is_ok() && log.fault().is_some();
        let is_deleting = ledger.with(number, |model| model.is_deleting(log.positions().start));
        let is_damaged =
            has_missing_files || (ledger.usage.has_upkeep && is_deleting && needs_repair().await);
        if is_damaged && !upkeep::repair(ledger, number, &log).await {
            return false;
        }
        ledger.with(number, |model| model.has_missing_files = false);
        let positions = log.positions();
        let has_gaps = ledger.usage.has_gaps();
        match stores::read(&log, positions.start, positions.durable, has_gaps, false).await {
            Ok(Some(found)) => {
                Ledger::count(&ledger.read, found.len());
                let opened = Found {
                    start: positions.start,
                    end: positions.end,
                    high_watermark: positions.high_watermark,
                };
                let verdict = ledger.with(number, |it| it.check_restart(opened, &found));
                ledger.report_verdict(number, verdict);
            }
            Ok(None) => return false,
            Err(what) => ledger.violation(format!("log {number} {what}")),
        }
    }
    true
}

/// Replays the journals while one is corrupt. Replay must either report the damage or lose nothing.
pub(super) async fn inspect(ledger: &Ledger, count: u16, logs: u64) -> Result<(), Error> {
    ledger.record_start();
    let ends = match stores::inspect(count, logs).await {
        Ok(ends) => ends,
        Err(Error::JournalDamaged { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };
    for (number, end) in (0..logs).zip(ends) {
        let end = end.unwrap_or(Offset::ZERO);
        let verdict = ledger.with(number, |model| model.check_end(end));
        ledger.report_verdict(number, verdict);
    }
    Ok(())
}

/// Runs the workload until `is_over` is set or a store goes offline.
pub(super) async fn work(
    ledger: Rc<Ledger>,
    stores: Rc<Stores>,
    setting: Setting,
    disk: DiskPlan,
    mut rng: Rng,
    is_over: Rc<Cell<bool>>,
) {
    if ledger.usage.is_replicated {
        for number in 0..setting.logs {
            let log = stores.log(number);
            log.set_watermark(Watermark::Replicated);
            // A restarted process never continues as the leader of an earlier epoch.
            let end = log.positions().end;
            ledger.replicas(number, |it| it.elect(end, &mut rng));
        }
    }
    let tasks = TaskGroup::new();
    let mut worker = || Worker {
        ledger: Rc::clone(&ledger),
        stores: Rc::clone(&stores),
        rng: rng.fork(),
        logs: setting.logs,
        is_over: Rc::clone(&is_over),
    };
    for _ in 0..setting.writers {
        if ledger.usage.is_replicated {
            tasks.spawn(Queue::Latency, replicate(worker()));
        } else {
            tasks.spawn(Queue::Latency, write(worker()));
        }
    }
    if let Some(every) = setting.truncate_every
        && !ledger.usage.is_replicated
        // After a truncation, a missing segment without indexes is indistinguishable from a gap
        // left by compaction.
        && !(setting.has_upkeep && ledger.usage.has_gaps())
    {
        tasks.spawn(Queue::Latency, truncate(worker(), every));
    }
    tasks.spawn(Queue::Latency, delete(worker()));
    tasks.spawn(Queue::Latency, read(worker()));
    if setting.log.compaction.is_some() {
        tasks.spawn(Queue::Background, compact(worker()));
    }
    if setting.has_producers {
        tasks.spawn(Queue::Latency, produce_idempotently(worker()));
    }
    if setting.has_upkeep {
        tasks.spawn(Queue::Background, upkeep::delete_and_repair(worker()));
        tasks.spawn(Queue::Background, upkeep::retain(worker()));
        let mut worker = worker();
        if worker.rng.percent(40) {
            tasks.spawn(Queue::Background, upkeep::fill_disk(worker, disk));
        }
    }
    if stores.has_cache() {
        tasks.spawn(Queue::Background, cache::audit(worker()));
    }
    tasks.join_all().await;
}

async fn write(mut worker: Worker) {
    while !worker.is_over() {
        let (number, log) = worker.draw_log();
        let has_keys = log.config().compaction.is_some();
        let bytes = draw_batch(&worker.ledger, &mut worker.rng, has_keys);
        let Some(sent) = append(&worker.ledger, number, &log, &bytes).await else {
            return;
        };
        // The wait has a timeout, because a batch that is truncated in the meantime never becomes
        // durable.
        let synced = runtime::timeout(SYNC_TIMEOUT, log.durable_to(sent.end));
        if worker.rng.percent(70) && matches!(synced.await, Ok(Ok(()))) {
            worker.ledger.with(number, |model| model.acknowledge(&sent));
            Ledger::count(&worker.ledger.acknowledged, 1);
        }
        if worker.rng.percent(25) {
            worker.pause(Duration::from_millis(2)).await;
        }
        runtime::yield_if_due().await;
    }
}

/// Truncates logs at random offsets near their ends, and starts a new leader epoch each time.
async fn truncate(mut worker: Worker, every: Duration) {
    while !worker.is_over() {
        runtime::sleep(every).await;
        let Some((number, log)) = worker.reserve_log() else {
            continue;
        };
        if worker.ledger.with(number, |model| model.has_missing_files) {
            // A log cannot be truncated within a missing segment.
            worker.release_log(number);
            continue;
        }
        let positions = log.positions();
        let length = positions.end.since(positions.start).unwrap_or(0);
        let back = i64::try_from(worker.rng.between(0, length.min(20))).unwrap_or(0);
        let to = Offset::new(positions.end.get() - back).unwrap_or(positions.start);
        worker
            .ledger
            .with(number, |model| model.begin_truncation(to));
        if log.truncate(to).await.is_err() {
            return;
        }
        worker.ledger.with(number, Model::end_truncation);
        if log.start_epoch(log.latest_epoch().next()).await.is_err() {
            return;
        }
        worker.release_log(number);
    }
}

/// Deletes prefixes of logs.
async fn delete(mut worker: Worker) {
    while !worker.is_over() {
        worker.pause(Duration::from_millis(15)).await;
        let Some((number, log)) = worker.reserve_log() else {
            continue;
        };
        let positions = log.positions();
        let most = positions.durable.min(positions.high_watermark);
        let length = most.since(positions.start).unwrap_or(0);
        let distance = i64::try_from(worker.rng.between(0, length / 2)).unwrap_or(0);
        let is_all = worker.ledger.usage.has_upkeep && worker.rng.percent(10);
        let distance = if is_all {
            length.cast_signed()
        } else {
            distance
        };
        let below = Offset::new(positions.start.get() + distance).unwrap_or(positions.start);
        worker
            .ledger
            .with(number, |model| model.begin_deletion(below));
        // Delete twice concurrently. Each caller may rely on its result, even if the other call
        // started the deletion.
        let delete = || async {
            let start = log.delete_prefix(below).await.ok()?;
            // No truncation is in progress, so the log must start at `below` or later, whatever the
            // call returned.
            let start = start.max(below);
            worker
                .ledger
                .with(number, |model| model.end_deletion(start));
            Ledger::count(&worker.ledger.deletions, 1);
            Some(())
        };
        let done = runtime::join_all(vec![delete(), delete()]).await;
        if done.contains(&None) {
            return;
        }
        let is_emptied = below == positions.end && log.positions().end == below;
        if is_emptied {
            (worker.ledger).report_verdict(number, cache::check_emptied(&log, below));
        }
        if is_emptied
            && log.size().await.is_ok_and(|size| size.0 > 0)
            && log.positions().end == below
        {
            worker.ledger.violation(format!(
                "log {number} keeps bytes, although all records are deleted"
            ));
        }
        worker.release_log(number);
    }
}

/// Keeps compacting the logs that have new records.
async fn compact(mut worker: Worker) {
    let compactors = worker.stores.compactors(stores::FEW_KEYS, &mut worker.rng);
    while !worker.is_over() {
        worker.pause(Duration::from_millis(10)).await;
        for compactor in &compactors {
            let _offline = compactor.run_next(runtime::wall_clock()).await;
        }
    }
}

/// Reads logs from random offsets up to the durable end or, like a follower, up to the log end
/// offset.
async fn read(mut worker: Worker) {
    while !worker.is_over() {
        worker.pause(Duration::from_millis(4)).await;
        // Reserve the log, because a read that overlaps a truncation or a deletion cannot be
        // checked.
        let Some((number, log)) = worker.reserve_log() else {
            continue;
        };
        let usage = worker.ledger.usage;
        let positions = log.positions();
        let until = if usage.is_replicated {
            positions.end
        } else {
            positions.durable
        };
        let length = until.since(positions.start).unwrap_or(0);
        let distance = i64::try_from(worker.rng.between(0, length)).unwrap_or(0);
        let from = Offset::new(positions.start.get() + distance).unwrap_or(positions.start);
        let has_missing_files = worker.ledger.with(number, |model| model.has_missing_files);
        match stores::read(&log, from, until, usage.has_gaps(), has_missing_files).await {
            Ok(Some(found)) => {
                Ledger::count(&worker.ledger.read, found.len());
                let verdict = worker
                    .ledger
                    .with(number, |model| model.check_read(from, &found));
                worker.ledger.report_verdict(number, verdict);
            }
            Ok(None) => return,
            Err(what) => worker.ledger.violation(format!("log {number} {what}")),
        }
        worker.release_log(number);
    }
}

/// Acts as an idempotent producer that retries its last batches and then sends new ones. A log must
/// recognize the last five batches as duplicates, even after a truncation.
async fn produce_idempotently(mut worker: Worker) {
    while !worker.is_over() {
        worker.pause(Duration::from_millis(3)).await;
        // Reserve the log, so that it is not truncated in the meantime.
        let Some((number, log)) = worker.reserve_log() else {
            continue;
        };
        let last: Vec<(Stored, Bytes)> = worker.ledger.with(number, |model| {
            let newest_first = model.idempotent().iter().rev();
            newest_first.take(PRODUCER_BATCHES_MAX).cloned().collect()
        });
        let start = log.positions().start;
        for (stored, bytes) in last.iter().filter(|(stored, _)| stored.first >= start) {
            let Some(verdict) = retry(&log, stored, bytes).await else {
                return;
            };
            worker.ledger.report_verdict(number, verdict);
        }
        for _ in 0..worker.rng.between(1, 8) {
            let sequence = worker.ledger.with(number, |model| model.idempotent().len());
            let bytes = idempotent_batch(sequence, worker.rng.between(0, u64::from(u32::MAX)));
            let Some(stored) = append(&worker.ledger, number, &log, &bytes).await else {
                return;
            };
            worker
                .ledger
                .with(number, |model| model.idempotent().push((stored, bytes)));
        }
        worker.release_log(number);
    }
}

/// Retries a batch and checks the result. Returns `None` if the log no longer accepts appends.
async fn retry(log: &Log, stored: &Stored, bytes: &Bytes) -> Option<Result<(), String>> {
    let batch = record::check_stored(Batch::parse(bytes).ok()?).ok()?;
    loop {
        let context = AppendContext {
            now: runtime::wall_clock(),
            leader_epoch: log.latest_epoch(),
            first_sequence: FirstSequence::Any,
        };
        return match log.append(&batch, context) {
            Err(AppendError::Busy) => {
                log.until_writable().await.ok()?;
                continue;
            }
            Err(AppendError::Offline(_) | AppendError::Full) => None,
            Ok(it) if it.duplicate == Duplicate::Yes && it.first == stored.first => Some(Ok(())),
            other => Some(Err(format!(
                "responds to a retry of {stored:?} with {other:?}"
            ))),
        };
    }
}

fn idempotent_batch(sequence: usize, value: u64) -> Bytes {
    let sequence = i32::try_from(sequence).ok().and_then(Sequence::new);
    let producer = Producer {
        id: ProducerId(1),
        epoch: ProducerEpoch(0),
        base_sequence: sequence.expect("sequence numbers do not overflow in a run"),
    };
    let mut builder = BatchBuilder::new(Compression::None).with_producer(producer);
    let record = NewRecord {
        timestamp: runtime::wall_clock(),
        key: None,
        value: Some(&value.to_le_bytes()),
        headers: &[],
    };
    builder.push(&record).expect("a record fits a batch");
    builder.build().expect("a batch of one record can be built")
}
