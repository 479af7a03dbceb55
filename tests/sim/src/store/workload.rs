//! The workload of one process, which also keeps the models up to date.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::DiskPlan;
use runtime::{Queue, TaskGroup};
use storage::{Error, Watermark};
use types::Offset;

use super::hand::{Hand, Ledger, SYNC_MAX, append, draw_batch};
use super::model::{Found, Model};
use super::replicate::replicate;
use super::script::Setting;
use super::stores::{self, Stores};
use super::{idempotent, upkeep};
use crate::rng::Rng;

/// Compares every log with its model after a restart. Returns whether all logs were readable.
pub(super) async fn compare(ledger: &Ledger, stores: &Stores, logs: u64) -> bool {
    for number in 0..logs {
        let log = stores.log(number);
        // A deletion on a full disk may have removed files before it reached the journal.
        let is_robbed = ledger.with(number, |model| model.is_robbed);
        let needs_repair = async || log.inspect_files().await.is_ok() && log.fault().is_some();
        let is_deleting = ledger.with(number, |model| model.is_deleting(log.positions().start));
        let is_harmed =
            is_robbed || (ledger.usage.has_upkeep && is_deleting && needs_repair().await);
        if is_harmed && !upkeep::repair(ledger, number, &log).await {
            return false;
        }
        ledger.with(number, |model| model.is_robbed = false);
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
                let judged = ledger.with(number, |it| it.judge_restart(opened, &found));
                ledger.judge(number, judged);
            }
            Ok(None) => return false,
            Err(what) => ledger.violation(format!("log {number} {what}")),
        }
    }
    true
}

/// Replays the journals while one is corrupt. Replay must either report the damage or lose nothing.
pub(super) async fn inspect(ledger: &Ledger, count: u16, logs: u64) -> Result<(), Error> {
    ledger.note_start();
    let ends = match stores::inspect(count, logs).await {
        Ok(ends) => ends,
        Err(Error::JournalDamaged { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };
    for (number, end) in (0..logs).zip(ends) {
        let end = end.unwrap_or(Offset::ZERO);
        let judged = ledger.with(number, |model| model.judge_end(end));
        ledger.judge(number, judged);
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
    let mut hand = || Hand {
        ledger: Rc::clone(&ledger),
        stores: Rc::clone(&stores),
        rng: rng.fork(),
        logs: setting.logs,
        is_over: Rc::clone(&is_over),
    };
    for _ in 0..setting.writers {
        if ledger.usage.is_replicated {
            tasks.spawn(Queue::Latency, replicate(hand()));
        } else {
            tasks.spawn(Queue::Latency, write(hand()));
        }
    }
    if let Some(every) = setting.cut_every
        && !ledger.usage.is_replicated
        // After a truncation, a missing segment without indexes is indistinguishable from a gap
        // left by compaction.
        && !(setting.has_upkeep && ledger.usage.has_gaps())
    {
        tasks.spawn(Queue::Latency, cut(hand(), every));
    }
    tasks.spawn(Queue::Latency, delete(hand()));
    tasks.spawn(Queue::Latency, read(hand()));
    if setting.log.compaction.is_some() {
        tasks.spawn(Queue::Background, compact(hand()));
    }
    if setting.has_producers {
        tasks.spawn(Queue::Latency, idempotent::produce(hand()));
    }
    if setting.has_upkeep {
        tasks.spawn(Queue::Background, upkeep::rob_and_repair(hand()));
        tasks.spawn(Queue::Background, upkeep::retain(hand()));
        let mut hand = hand();
        if hand.rng.percent(40) {
            tasks.spawn(Queue::Background, upkeep::fill_disk(hand, disk));
        }
    }
    tasks.join_all().await;
}

async fn write(mut hand: Hand) {
    while !hand.is_over() {
        let (number, log) = hand.draw_log();
        let has_keys = log.config().compaction.is_some();
        let bytes = draw_batch(&hand.ledger, &mut hand.rng, has_keys);
        let Some(sent) = append(&hand.ledger, number, &log, &bytes).await else {
            return;
        };
        // The wait has a timeout, because a batch that is truncated in the meantime never becomes
        // durable.
        let synced = runtime::timeout(SYNC_MAX, log.durable_to(sent.end));
        if hand.rng.percent(70) && matches!(synced.await, Ok(Ok(()))) {
            hand.ledger.with(number, |model| model.acknowledge(&sent));
            Ledger::count(&hand.ledger.acknowledged, 1);
        }
        if hand.rng.percent(25) {
            hand.pause(Duration::from_millis(2)).await;
        }
        runtime::yield_if_due().await;
    }
}

/// Truncates logs at random offsets near their ends, and starts a new leader epoch each time.
async fn cut(mut hand: Hand, every: Duration) {
    while !hand.is_over() {
        runtime::sleep(every).await;
        let Some((number, log)) = hand.take() else {
            continue;
        };
        if hand.ledger.with(number, |model| model.is_robbed) {
            // A log cannot be truncated within a missing segment.
            hand.give_back(number);
            continue;
        }
        let positions = log.positions();
        let length = positions.end.since(positions.start).unwrap_or(0);
        let back = i64::try_from(hand.rng.between(0, length.min(20))).unwrap_or(0);
        let to = Offset::new(positions.end.get() - back).unwrap_or(positions.start);
        hand.ledger.with(number, |model| model.begin_cut(to));
        if log.truncate(to).await.is_err() {
            return;
        }
        hand.ledger.with(number, Model::end_cut);
        if log.start_epoch(log.latest_epoch().next()).await.is_err() {
            return;
        }
        hand.give_back(number);
    }
}

/// Deletes prefixes of logs.
async fn delete(mut hand: Hand) {
    while !hand.is_over() {
        hand.pause(Duration::from_millis(15)).await;
        let Some((number, log)) = hand.take() else {
            continue;
        };
        let positions = log.positions();
        let most = positions.durable.min(positions.high_watermark);
        let length = most.since(positions.start).unwrap_or(0);
        let forth = i64::try_from(hand.rng.between(0, length / 2)).unwrap_or(0);
        let is_all = hand.ledger.usage.has_upkeep && hand.rng.percent(10);
        let forth = if is_all { length.cast_signed() } else { forth };
        let below = Offset::new(positions.start.get() + forth).unwrap_or(positions.start);
        hand.ledger
            .with(number, |model| model.begin_deletion(below));
        // Delete twice concurrently. Each caller may rely on its result, even if the other call
        // started the deletion.
        let delete = || async {
            let start = log.delete_prefix(below).await.ok()?;
            // No truncation is in progress, so the log must start at `below` or later, whatever the
            // call returned.
            let start = start.max(below);
            hand.ledger.with(number, |model| model.end_deletion(start));
            Ledger::count(&hand.ledger.deletions, 1);
            Some(())
        };
        let done = runtime::join_all(vec![delete(), delete()]).await;
        if done.contains(&None) {
            return;
        }
        let is_emptied = below == positions.end && log.positions().end == below;
        if is_emptied
            && log.size().await.is_ok_and(|size| size.0 > 0)
            && log.positions().end == below
        {
            hand.ledger.violation(format!(
                "log {number} keeps bytes, although all records are deleted"
            ));
        }
        hand.give_back(number);
    }
}

/// Keeps compacting the logs that have new records.
async fn compact(mut hand: Hand) {
    let compactors = hand.stores.compactors();
    while !hand.is_over() {
        hand.pause(Duration::from_millis(10)).await;
        for compactor in &compactors {
            let _offline = compactor.run_next(runtime::wall_clock()).await;
        }
    }
}

/// Reads logs from random offsets up to the durable end or, like a follower, up to the log end
/// offset.
async fn read(mut hand: Hand) {
    while !hand.is_over() {
        hand.pause(Duration::from_millis(4)).await;
        // Reserve the log, because a read that overlaps a truncation or a deletion cannot be
        // checked.
        let Some((number, log)) = hand.take() else {
            continue;
        };
        let usage = hand.ledger.usage;
        let positions = log.positions();
        let until = if usage.is_replicated {
            positions.end
        } else {
            positions.durable
        };
        let length = until.since(positions.start).unwrap_or(0);
        let forth = i64::try_from(hand.rng.between(0, length)).unwrap_or(0);
        let from = Offset::new(positions.start.get() + forth).unwrap_or(positions.start);
        let is_robbed = hand.ledger.with(number, |model| model.is_robbed);
        match stores::read(&log, from, until, usage.has_gaps(), is_robbed).await {
            Ok(Some(found)) => {
                Ledger::count(&hand.ledger.read, found.len());
                let judged = hand
                    .ledger
                    .with(number, |model| model.judge_read(from, &found));
                hand.ledger.judge(number, judged);
            }
            Ok(None) => return,
            Err(what) => hand.ledger.violation(format!("log {number} {what}")),
        }
        hand.give_back(number);
    }
}
