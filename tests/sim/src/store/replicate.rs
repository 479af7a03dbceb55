//! The workload of a replicated log, which alternates between leader and follower.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::Chunk;
use storage::{CopyError, FirstBatch, Log, ReadError, ReadLimits};
use types::{ByteCount, Offset};

use super::model::{Model, Stored};
use super::replicas::{FetchResponse, Leader, ListBatch, Replicas, list_batch};
use super::worker::{SYNC_TIMEOUT, Worker, append, draw_batch};

/// Repeatedly picks a log and runs a few replication steps on it.
pub(super) async fn replicate(mut worker: Worker) {
    while !worker.is_over() {
        worker.pause(Duration::from_millis(1)).await;
        let Some((number, log)) = worker.reserve_log() else {
            continue;
        };
        for _ in 0..worker.rng.between(1, 8) {
            if worker.step(number, &log).await.is_none() {
                return;
            }
        }
        worker.release_log(number);
    }
}

impl Worker {
    fn replicas<T>(&self, number: u64, f: impl FnOnce(&mut Replicas) -> T) -> T {
        self.ledger.replicas(number, f)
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
            self.ledger.report_verdict(number, followed);
            let is_out_of_sync = !self.replicas(number, |it| it.is_in_sync);
            if !is_out_of_sync || self.rng.percent(30) {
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
                Some(last) => self.check_result(number, log.epoch_end(last).await)?,
                None => None,
            };
            let response = match (known, last) {
                (Some(known), Some(last)) if known.epoch != last || known.end < end => {
                    FetchResponse::Diverging(known.epoch, known.end)
                }
                _ => FetchResponse::Batches(self.read_for_follower(number, log, end).await?),
            };
            let applied = self.replicas(number, |it| it.apply(list, response));
            self.ledger.report_verdict(number, applied);
        }
        let durable = self.sync(number, log).await;
        self.replicas(number, |it| it.record_log_progress(durable));
        self.advance_watermark(number, log);
        Some(())
    }

    /// Reads the next batches for a follower whose log ends at `end`.
    async fn read_for_follower(
        &mut self,
        number: u64,
        log: &Log,
        end: Offset,
    ) -> Option<Vec<ListBatch>> {
        let limits = ReadLimits {
            size_max: ByteCount(self.rng.between(1, 30_000)),
            until: log.positions().end,
            first_batch: FirstBatch::Whole,
        };
        let mut batches = Vec::new();
        let read = log.read(end, limits).await;
        for chunk in self.check_result(number, read)?.chunks {
            let bytes = match chunk {
                Chunk::Memory(bytes) => bytes,
                Chunk::File {
                    reader,
                    position,
                    length,
                } => {
                    let length = usize::try_from(length).expect("a chunk fits in memory");
                    reader.read_at(position, length).await.ok()?
                }
            };
            for batch in record::Batches::new(&bytes) {
                let batch = batch.expect("a read returns whole batches");
                batches.push(list_batch(&bytes.slice_ref(batch.bytes())));
            }
        }
        Some(batches)
    }

    /// Fetches from the leader once and applies the response.
    async fn follow(&mut self, number: u64, log: &Rc<Log>) -> Option<()> {
        let end = log.positions().end;
        let last = self.check_result(number, log.last_record_epoch().await)?;
        let count = self.rng.index(6);
        match self.replicas(number, |it| it.fetch(end, last, count)) {
            FetchResponse::OutOfRange(start) => {
                self.ledger.with(number, |model| model.begin_reset(start));
                log.truncate_fully_and_start_at(start).await.ok()?;
                self.ledger.with(number, Model::end_reset);
            }
            FetchResponse::Diverging(epoch, leader_end) => {
                let own = self.check_result(number, log.epoch_end(epoch).await)?;
                let to = own.map_or(end, |own| own.end).min(leader_end);
                let high_watermark = log.positions().high_watermark;
                if to < high_watermark || to >= end {
                    let what = format!(
                        "ends at {end} and must truncate to {to}, with {high_watermark} committed"
                    );
                    self.ledger.report_verdict(number, Err(what));
                    return None;
                }
                self.ledger.with(number, |model| model.begin_truncation(to));
                log.truncate(to).await.ok()?;
                self.ledger.with(number, Model::end_truncation);
            }
            FetchResponse::Batches(batches) => {
                self.copy(number, log, &batches).await?;
                let (epoch, start) = self.replicas(number, |it| (it.epoch, it.epoch_start));
                if log.positions().end >= start {
                    log.assign_epoch(epoch, start);
                }
                self.advance_watermark(number, log);
                let durable = self.sync(number, log).await;
                self.replicas(number, |it| it.record_log_progress(durable));
                if self.rng.percent(3) {
                    self.replicas(number, |it| it.is_in_sync = false);
                }
            }
        }
        Some(())
    }

    async fn copy(&mut self, number: u64, log: &Log, batches: &[ListBatch]) -> Option<()> {
        let bytes: Vec<u8> = batches.iter().flat_map(|it| &it.bytes).copied().collect();
        let bytes = Bytes::from(bytes);
        loop {
            match log.copy(&bytes, runtime::wall_clock()) {
                Ok(_) => break,
                Err(CopyError::Busy) => log.until_writable().await.ok()?,
                Err(CopyError::Offline(_) | CopyError::Full) => return None,
                Err(error) => {
                    self.ledger.report_verdict(
                        number,
                        Err(format!("rejects replicated batches: {error}")),
                    );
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
            let synced = runtime::timeout(SYNC_TIMEOUT, log.durable_to(end)).await;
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

    fn advance_watermark(&self, number: u64, log: &Log) {
        let committed = self.replicas(number, |it| it.committed);
        log.advance_high_watermark(committed);
        let positions = log.positions();
        let (end, found) = (positions.end, positions.high_watermark);
        let verdict = self.ledger.with(number, |model| {
            model.advance_watermark(committed, end, found)
        });
        self.ledger.report_verdict(number, verdict);
    }

    /// Unwraps the result of a read. Any error other than a disk failure is a violation.
    fn check_result<T>(&self, number: u64, returned: Result<T, ReadError>) -> Option<T> {
        match returned {
            Ok(returned) => Some(returned),
            Err(ReadError::Offline(_) | ReadError::Io(_)) => None,
            Err(error) => {
                self.ledger.report_verdict(number, Err(error.to_string()));
                None
            }
        }
    }
}
