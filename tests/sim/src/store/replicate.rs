//! The workload of a replicated log, which alternates between leader and follower.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::Chunk;
use storage::{CopyError, FirstBatch, Log, ReadError, ReadLimits};
use types::{ByteCount, Offset};

use super::hand::{Hand, SYNC_MAX, append, draw_batch};
use super::model::{Model, Stored};
use super::replicas::{Answer, Held, Leader, Replicas, held};

/// Repeatedly picks a log and runs a few replication steps on it.
pub(super) async fn replicate(mut hand: Hand) {
    while !hand.is_over() {
        hand.pause(Duration::from_millis(1)).await;
        let Some((number, log)) = hand.take() else {
            continue;
        };
        for _ in 0..hand.rng.between(1, 8) {
            if hand.step(number, &log).await.is_none() {
                return;
            }
        }
        hand.give_back(number);
    }
}

impl Hand {
    fn replicas<T>(&self, number: u64, use_it: impl FnOnce(&mut Replicas) -> T) -> T {
        self.ledger.replicas(number, use_it)
    }

    /// Runs one step as the leader or as a follower. Returns `None` if the log no longer accepts
    /// appends.
    async fn step(&mut self, number: u64, log: &Rc<Log>) -> Option<()> {
        if self.rng.percent(20) {
            let (end, rng) = (log.positions().end, &mut self.rng);
            self.ledger.replicas(number, |it| it.elect(end, rng));
        }
        if self.replicas(number, |it| it.leader) == Leader::Log {
            self.lead(number, log).await?;
        } else {
            let has_keys = log.config().compaction.is_some();
            let count = self.rng.index(4);
            let new = (0..count).map(|_| draw_batch(&self.ledger, &mut self.rng, has_keys));
            let new: Vec<Bytes> = new.collect();
            let rng = &mut self.rng;
            let followed = self.ledger.replicas(number, |it| {
                it.lead(&new, rng);
                it.follow(rng)
            });
            self.ledger.judge(number, followed);
            let is_away = !self.replicas(number, |it| it.is_in_sync);
            if !is_away || self.rng.percent(30) {
                self.follow(number, log).await?;
            }
        }
        self.replicas(number, Replicas::commit);
        Some(())
    }

    /// Appends as the leader, and lets the followers fetch the log, including its unsynced batches.
    async fn lead(&mut self, number: u64, log: &Rc<Log>) -> Option<()> {
        let epoch = self.replicas(number, |it| it.epoch);
        log.start_epoch(epoch).await.ok()?;
        let has_keys = log.config().compaction.is_some();
        for _ in 0..self.rng.index(4) {
            let bytes = draw_batch(&self.ledger, &mut self.rng, has_keys);
            append(&self.ledger, number, log, &bytes).await?;
        }
        for list in self.replicas(number, |it| it.followers().collect::<Vec<_>>()) {
            let (end, last) = self.replicas(number, |it| (it.end(list), it.last_epoch(list)));
            let known = match last {
                Some(last) => self.sound(number, log.epoch_end(last).await)?,
                None => None,
            };
            let answer = match (known, last) {
                (Some(known), Some(last)) if known.epoch != last || known.end < end => {
                    Answer::Diverging(known.epoch, known.end)
                }
                _ => Answer::Batches(self.read_on(number, log, end).await?),
            };
            let taken = self.replicas(number, |it| it.take(list, answer));
            self.ledger.judge(number, taken);
        }
        let durable = self.sync(number, log).await;
        self.replicas(number, |it| it.note_log(durable));
        self.tell_watermark(number, log);
        Some(())
    }

    /// Reads the next batches for a follower whose log ends at `end`.
    async fn read_on(&mut self, number: u64, log: &Log, end: Offset) -> Option<Vec<Held>> {
        let limits = ReadLimits {
            size_max: ByteCount(self.rng.between(1, 30_000)),
            until: log.positions().end,
            first_batch: FirstBatch::Whole,
        };
        let mut batches = Vec::new();
        let read = log.read(end, limits).await;
        for chunk in self.sound(number, read)?.chunks {
            let bytes = match chunk {
                Chunk::Memory(bytes) => bytes,
                Chunk::File {
                    reader,
                    position,
                    length,
                } => {
                    let length = usize::try_from(length).expect("a portion fits memory");
                    reader.read_at(position, length).await.ok()?
                }
            };
            for batch in record::Batches::new(&bytes) {
                let batch = batch.expect("a read returns whole batches");
                batches.push(held(&bytes.slice_ref(batch.bytes())));
            }
        }
        Some(batches)
    }

    /// Fetches from the leader once and applies the response.
    async fn follow(&mut self, number: u64, log: &Rc<Log>) -> Option<()> {
        let end = log.positions().end;
        let last = self.sound(number, log.last_record_epoch().await)?;
        let count = self.rng.index(6);
        match self.replicas(number, |it| it.fetch(end, last, count)) {
            Answer::Overtaken(start) => {
                self.ledger.with(number, |model| model.begin_anew(start));
                log.truncate_fully_and_start_at(start).await.ok()?;
                self.ledger.with(number, Model::end_anew);
            }
            Answer::Diverging(epoch, leader_end) => {
                let own = self.sound(number, log.epoch_end(epoch).await)?;
                let to = own.map_or(end, |own| own.end).min(leader_end);
                let told = log.positions().high_watermark;
                if to < told || to >= end {
                    let what =
                        format!("ends at {end} and is told to cut to {to}, {told} committed");
                    self.ledger.judge(number, Err(what));
                    return None;
                }
                self.ledger.with(number, |model| model.begin_cut(to));
                log.truncate(to).await.ok()?;
                self.ledger.with(number, Model::end_cut);
            }
            Answer::Batches(batches) => {
                self.copy(number, log, &batches).await?;
                let (epoch, start) = self.replicas(number, |it| (it.epoch, it.epoch_start));
                if log.positions().end >= start {
                    log.assign_epoch(epoch, start);
                }
                self.tell_watermark(number, log);
                let durable = self.sync(number, log).await;
                self.replicas(number, |it| it.note_log(durable));
                if self.rng.percent(3) {
                    self.replicas(number, |it| it.is_in_sync = false);
                }
            }
        }
        Some(())
    }

    async fn copy(&mut self, number: u64, log: &Log, batches: &[Held]) -> Option<()> {
        let bytes: Vec<u8> = batches.iter().flat_map(|it| &it.bytes).copied().collect();
        let bytes = Bytes::from(bytes);
        loop {
            match log.copy(&bytes, runtime::wall_clock()) {
                Ok(_) => break,
                Err(CopyError::Busy) => log.until_writable().await.ok()?,
                Err(CopyError::Offline(_) | CopyError::Full) => return None,
                Err(error) => {
                    self.ledger
                        .judge(number, Err(format!("refuses a copy: {error}")));
                    return None;
                }
            }
        }
        for batch in batches {
            self.ledger
                .with(number, |model| model.append(batch.stored.clone()));
        }
        Some(())
    }

    /// Usually waits for the last batch to become durable. Returns the log's durable end.
    async fn sync(&mut self, number: u64, log: &Log) -> Offset {
        if self.rng.percent(70) {
            let end = log.positions().end;
            let synced = runtime::timeout(SYNC_MAX, log.durable_to(end)).await;
            if matches!(synced, Ok(Ok(()))) {
                let last: Option<Stored> = self.ledger.with(number, |model| model.last());
                if let Some(last) = last {
                    self.ledger.with(number, |model| model.acknowledge(&last));
                    self.ledger.acknowledged.update(|count| count + 1);
                }
            }
        }
        log.positions().durable
    }

    fn tell_watermark(&self, number: u64, log: &Log) {
        let committed = self.replicas(number, |it| it.committed);
        log.advance_high_watermark(committed);
        let positions = log.positions();
        let (end, found) = (positions.end, positions.high_watermark);
        let judged = self
            .ledger
            .with(number, |model| model.tell_watermark(committed, end, found));
        self.ledger.judge(number, judged);
    }

    /// Unwraps the result of a read. Any error other than a disk failure is a violation.
    fn sound<T>(&self, number: u64, returned: Result<T, ReadError>) -> Option<T> {
        match returned {
            Ok(returned) => Some(returned),
            Err(ReadError::Offline(_) | ReadError::Io(_)) => None,
            Err(error) => {
                self.ledger.judge(number, Err(error.to_string()));
                None
            }
        }
    }
}
