//! Replays a partition of `__transaction_state` into a coordinator.

use record::Batch;
use storage::{FirstBatch, Log, ReadError, ReadLimits};
use transaction::{Coordinator, DecodeError, Record, Settings};
use types::limits::INTERNAL_BATCH_SIZE_MAX;
use types::{ByteCount, EpochOffset, Offset};

/// The size of each read. It is small because all coordinators of a shard load concurrently.
const READ_SIZE: ByteCount = ByteCount::kib(256);

#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("a batch after offset {0} is damaged")]
    Batch(Offset),
    #[error("the record at offset {0} cannot be read")]
    Record(Offset, #[source] DecodeError),
}

/// Waits until the whole log is committed, and replays it. Compaction must be paused, because it
/// could remove the tombstone of a record that was already replayed.
pub(super) async fn load(log: &Log, settings: Settings) -> Result<Coordinator, LoadError> {
    let until = log.positions().end;
    log.committed_to(until).await.map_err(ReadError::from)?;
    let mut coordinator = Coordinator::new(settings);
    let mut next = log.positions().start;
    while next < until {
        let limits = ReadLimits {
            size_max: READ_SIZE,
            until,
            first_batch: FirstBatch::Whole,
        };
        let read = log.read(next, limits).await?;
        for chunk in read.chunks {
            let bytes = chunk.read().await.map_err(ReadError::Io)?;
            for batch in &mut record::Batches::new(&bytes) {
                let batch = batch.map_err(|_| LoadError::Batch(next))?;
                replay(&mut coordinator, batch, next)?;
                runtime::yield_if_due().await;
            }
        }
        next = read.end.unwrap_or(until);
    }
    Ok(coordinator)
}

fn replay(coordinator: &mut Coordinator, batch: Batch<'_>, from: Offset) -> Result<(), LoadError> {
    let batch = record::check_stored(batch).map_err(|_| LoadError::Batch(from))?;
    let epoch = batch
        .header()
        .leader_epoch()
        .ok_or(LoadError::Batch(from))?;
    let body = record::decompress(&batch.batch(), INTERNAL_BATCH_SIZE_MAX);
    let body = body.map_err(|_| LoadError::Batch(from))?;
    for found in record::Records::new(batch.header(), &body) {
        let found = found.map_err(|_| LoadError::Batch(from))?;
        let offset = found.offset;
        let record = Record::decode(found.key.unwrap_or_default(), found.value);
        let record = record.map_err(|source| LoadError::Record(offset, source))?;
        coordinator.replay(record, EpochOffset { epoch, offset });
    }
    Ok(())
}
