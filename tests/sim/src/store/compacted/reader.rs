//! A `read_committed` consumer of one replica, whose results are compared with the history.

use std::collections::BTreeSet;

use record::{Batches, Records, read_marker};
use storage::{AbortedTransaction, FirstBatch, ReadError, ReadLimits};
use types::{ByteCount, Offset, TransactionResult};

use super::history::Keyed;
use super::replica::Replica;
use crate::store::stores;

impl Replica {
    /// Reads the log at once, and then again and again until the process ends.
    pub(super) async fn keep_reading(mut self) {
        loop {
            let verdict = self.check(false).await;
            self.report(verdict);
            self.pause(60).await;
        }
    }

    /// Checks the last stable offset, and reads the log from its start. Unless the replica
    /// `is_settled`, its damage, deletions and resets may end the read early.
    pub(super) async fn check(&mut self, is_settled: bool) -> Result<(), String> {
        let resets = self.faults().resets.get();
        let is_damaged = self.faults().was_damaged.get() && !is_settled;
        let loaded = self.log.load_transactions().await;
        loaded.map_err(|error| format!("cannot be loaded: {error}"))?;
        if !is_damaged {
            self.check_last_stable()?;
        }
        let (start, removed) = (self.log.positions().start, self.log.tombstones_removed());
        let (mut next, mut seen) = (start, Vec::new());
        let read = self.consume(&mut next, &mut seen).await;
        let count = &self.ledger.read;
        count.set(count.get() + ByteCount::from(seen.len()).0);
        let history = self.ledger.history.borrow();
        history.check_seen(&seen, self.committed())?;
        match read {
            // The reset may have begun before the read.
            _ if self.faults().resets.get() != resets || resets % 2 == 1 => return Ok(()),
            Ok(()) if is_settled && next < self.committed() => {
                return Err(format!("ends at {next} for a consumer"));
            }
            Ok(()) => {}
            Err(ReadError::Corrupt { .. }) if is_damaged => {}
            Err(ReadError::OutOfRange { .. }) if next < self.log.positions().start => {}
            Err(error) => return Err(format!("cannot be read from {next}: {error}")),
        }
        if self.log.tombstones_removed() != removed {
            // A consumer that is slower than `delete.retention.ms` may miss a tombstone.
            return Ok(());
        }
        let from = self.log.positions().start;
        history.check_keys(&seen, (from, next), self.committed())
    }

    /// Checks that nothing but an open transaction holds back the last stable offset. It may be
    /// higher than the history's where compaction has removed the first batches of a transaction.
    fn check_last_stable(&self) -> Result<(), String> {
        let positions = self.log.positions();
        let (end, stable) = (positions.high_watermark, positions.last_stable);
        let open = self.ledger.history.borrow().open_at(end);
        let least = open.into_values().fold(end, Offset::min);
        if stable < least {
            return Err(format!(
                "has the last stable offset {stable} instead of {least}"
            ));
        }
        Ok(())
    }

    async fn consume(
        &mut self,
        next: &mut Offset,
        seen: &mut Vec<(Offset, Keyed)>,
    ) -> Result<(), ReadError> {
        let limits = ReadLimits {
            size_max: ByteCount(self.rng.pick(&[700, 4_000, 64_000])),
            until: self.log.positions().high_watermark,
            first_batch: FirstBatch::Whole,
        };
        loop {
            let read = self.log.read_committed(*next, limits, ByteCount::mib(1));
            let (read, aborted) = read.await?;
            let Some((end, bytes)) = read.end.zip(stores::gather(read.chunks).await) else {
                return Ok(());
            };
            seen.extend(
                visible(&bytes, aborted)
                    .into_iter()
                    .filter(|it| it.0 >= *next),
            );
            *next = end;
        }
    }
}

/// Returns the records of one response that Kafka's clients pass on.
fn visible(bytes: &[u8], mut aborted: Vec<AbortedTransaction>) -> Vec<(Offset, Keyed)> {
    let (mut visible, mut hidden) = (Vec::new(), BTreeSet::new());
    for batch in Batches::new(bytes) {
        let batch = batch.expect("a read returns whole batches");
        let checked = record::check_stored(batch).expect("a read returns valid batches");
        let begun = aborted.extract_if(.., |it| it.first < checked.end_offset());
        hidden.extend(begun.map(|it| it.producer));
        let header = batch.header();
        if let Some(marker) = read_marker(&batch) {
            if marker.result == TransactionResult::Abort {
                hidden.remove(&marker.producer);
            }
        } else if header.producer_id().is_none_or(|it| !hidden.contains(&it)) {
            for record in Records::new(header, batch.body()) {
                let record = record.expect("the batch is valid");
                let key = record.key.and_then(|key| key.try_into().ok());
                let keyed = Keyed {
                    key: u64::from_be_bytes(key.expect("every record has a key")),
                    is_tombstone: record.value.is_none(),
                };
                visible.push((record.offset, keyed));
            }
        }
    }
    visible
}
