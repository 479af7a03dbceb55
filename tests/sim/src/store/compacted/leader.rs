//! The leader's tasks: producers with interleaved transactions, retention and DeleteRecords.

use storage::LogConfig;
use types::{ByteCount, Offset, ProducerId, TransactionResult};

use super::history::{Content, Keyed};
use super::replica::Replica;

/// The number of producers that are active at a time.
const PRODUCERS: usize = 3;

impl Replica {
    /// Appends batches and markers until the process ends.
    pub(super) async fn write(mut self) {
        let mut producers = self.open_producers();
        loop {
            self.pause(5).await;
            for _ in 0..self.rng.between(1, 4) {
                while producers.len() < PRODUCERS {
                    let made = &self.ledger.producers_made;
                    producers.push(ProducerId(made.replace(made.get() + 1)));
                }
                let content = self.draw_content(&mut producers);
                self.append_to_history(content).await;
            }
            self.commit().await;
        }
    }

    /// Ends the open transactions.
    pub(super) async fn end_transactions(&mut self) {
        for producer in self.open_producers() {
            let marker = self.draw_marker(producer);
            self.append_to_history(marker).await;
        }
        self.commit().await;
    }

    fn open_producers(&self) -> Vec<ProducerId> {
        let history = self.ledger.history.borrow();
        let open = history.open_at(self.log.positions().end);
        open.into_keys().collect()
    }

    fn draw_content(&mut self, producers: &mut Vec<ProducerId>) -> Content {
        let index = self.rng.index(producers.len());
        let producer = producers[index];
        // The oldest producer's transactions span several segments.
        if self.rng.percent(if index == 0 { 15 } else { 45 }) {
            if self.rng.percent(40) {
                // The producer never returns, so its last marker can expire.
                producers.remove(index);
            }
            return self.draw_marker(producer);
        }
        // The keys in use move on, so that nothing overwrites a key that has come back.
        let lowest = self.log.positions().end.get().unsigned_abs() / 5;
        let count = self.rng.pick(&[1, 1, 1, 3]);
        let records = (0..count).map(|_| Keyed {
            key: lowest + self.rng.between(0, 10),
            is_tombstone: self.rng.percent(25),
        });
        let records = records.collect();
        Content::Records(self.rng.percent(70).then_some(producer), records)
    }

    pub(super) fn draw_marker(&mut self, producer: ProducerId) -> Content {
        let results = [TransactionResult::Commit, TransactionResult::Abort];
        Content::Marker(producer, self.rng.pick(&results))
    }

    async fn append_to_history(&self, content: Content) {
        match self.append(&content).await {
            Ok(first) => self.ledger.history.borrow_mut().append(first, content),
            Err(error) => self.report(Err(format!("rejects {content:?}: {error}"))),
        }
        let acknowledged = &self.ledger.acknowledged;
        acknowledged.set(acknowledged.get() + 1);
    }

    async fn commit(&self) {
        let end = self.log.positions().end;
        if self.log.durable_to(end).await.is_ok() {
            self.ledger.committed.set(Some(end));
            self.log.advance_high_watermark(end);
        }
    }

    /// Deletes a little of the log at a time, by DeleteRecords or by retention.
    pub(super) async fn delete(mut self, every_ms: u64) {
        loop {
            self.pause(every_ms).await;
            let deleted = if self.rng.percent(70) {
                self.log.delete_prefix(self.draw_start()).await.map(drop)
            } else {
                let size = self.log.size().await.unwrap_or(ByteCount::ZERO);
                let size = size.0.saturating_sub(self.rng.between(0, 1_500));
                self.log.set_config(LogConfig {
                    retention_size: Some(ByteCount(size)),
                    ..self.log.config()
                });
                self.log
                    .apply_retention(runtime::wall_clock())
                    .await
                    .map(drop)
            };
            self.report(deleted.map_err(|error| format!("cannot delete records: {error}")));
        }
    }

    fn draw_start(&self) -> Offset {
        let positions = self.log.positions();
        let to = positions.start.advance(12).min(positions.high_watermark);
        self.ledger.history.borrow().batch_of(to)
    }
}
