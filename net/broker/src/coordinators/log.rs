//! Finds, replays and writes the logs of coordinators.

use bytes::Bytes;
use controller::Image;
use record::{BatchBuilder, BatchHeader, BuildError, Compression, NewRecord, Producer, Record};
use storage::{FirstBatch, Log, ReadError, ReadLimits};
use types::limits::INTERNAL_BATCH_SIZE_MAX;
use types::{ByteCount, Marker, Offset, PartitionIndex, TimestampMs, TopicPartition};

/// The size of each read. It is small because all coordinators of a shard load concurrently.
const READ_SIZE: ByteCount = ByteCount::kib(256);

/// Returns the partition that `choose` picks, given their number, or `None` if the topic does not
/// exist yet.
pub(crate) fn partition_of(
    image: &Image,
    topic: &str,
    choose: impl FnOnce(i32) -> PartitionIndex,
) -> Option<TopicPartition> {
    let topic = image.topic_named(topic)?;
    Some(TopicPartition {
        topic: topic.id,
        partition: choose(i32::try_from(topic.partitions.len()).ok()?),
    })
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Has the end of the previous batch, or the offset at which the read started.
    #[error("the batch at offset {0} is damaged")]
    Batch(Offset),
    #[error("the record at offset {0} cannot be read")]
    Record(Offset, #[source] Box<dyn std::error::Error>),
}

pub(crate) enum Entry<'a> {
    Record(&'a BatchHeader, Record<'a>),
    /// A control batch's offset, and its marker if it has one.
    Control(Offset, Option<Marker>),
}

/// Applies all entries from `from` to the current log end offset, and yields periodically.
///
/// First waits until they are committed, because uncommitted records of a previous leader could
/// still be lost with this node.
pub(crate) async fn replay(
    log: &Log,
    from: Offset,
    mut apply: impl FnMut(Entry<'_>) -> Result<(), ReplayError>,
) -> Result<(), ReplayError> {
    // The offsets of an offline log may be unknown, and it would pass for an empty one.
    log.check_online().map_err(ReadError::from)?;
    let until = log.positions().end;
    log.committed_to(until).await.map_err(ReadError::from)?;
    let mut next = from;
    while next < until {
        let limits = ReadLimits {
            size_max: READ_SIZE,
            until,
            first_batch: FirstBatch::Whole,
        };
        let read = log.read(next, limits).await?;
        for chunk in read.chunks {
            let batches = chunk.read().await.map_err(ReadError::Io)?;
            replay_batches(&batches, next, &mut apply).await?;
        }
        // A truncated log may have no batch between `next` and its end.
        next = read.end.unwrap_or(until);
    }
    Ok(())
}

/// Applies the entries at or after `from`. The first batch may start before that offset.
async fn replay_batches(
    batches: &[u8],
    from: Offset,
    apply: &mut impl FnMut(Entry<'_>) -> Result<(), ReplayError>,
) -> Result<(), ReplayError> {
    let mut end = from;
    for batch in &mut record::Batches::new(batches) {
        let damaged = move || ReplayError::Batch(end);
        let batch = batch.ok().and_then(|it| record::check_stored(it).ok());
        let batch = batch.ok_or_else(damaged)?;
        if batch.header().attributes().is_control() {
            apply(Entry::Control(end, record::read_marker(&batch.batch())))?;
        } else {
            let body = record::decompress(&batch.batch(), INTERNAL_BATCH_SIZE_MAX);
            let body = body.map_err(|_| damaged())?;
            for record in record::Records::new(batch.header(), &body) {
                let record = record.map_err(|_| damaged())?;
                if record.offset >= from {
                    apply(Entry::Record(batch.header(), record))?;
                }
                runtime::yield_if_due().await;
            }
        }
        end = batch.end_offset();
    }
    Ok(())
}

/// Encodes keys and values as one batch, which belongs to the transaction of `producer` if there is
/// one.
pub(crate) fn batch<'a>(
    records: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    producer: Option<Producer>,
    now: TimestampMs,
) -> Result<Bytes, BuildError> {
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some(producer) = producer {
        builder = builder.with_producer(producer).transactional();
    }
    for (key, value) in records {
        builder.push(&NewRecord {
            timestamp: now,
            key: Some(key),
            value,
            headers: &[],
        })?;
    }
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::open;

    #[test]
    fn an_offline_log_is_not_replayed_as_an_empty_one() {
        runtime::testing::on_sim("offline-replay", |path| async {
            let (_directory, _store, partition) = open(path).await;
            let log = partition.log();
            assert!(replay(log, Offset::ZERO, |_| Ok(())).await.is_ok());
            log.mark_removed();
            assert!(replay(log, Offset::ZERO, |_| Ok(())).await.is_err());
        });
    }
}
