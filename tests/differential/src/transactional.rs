//! Transactional batches, whose producer ID and epoch are only known once the script runs.

use bytes::Bytes;
use record::{BatchBuilder, BatchHeader, Compression, NewRecord, Producer};
use types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

use crate::tree::Tree;

/// Returns a batch that stands for one of the producer in the response to `step`.
pub(crate) fn placeholder(step: usize, sequence: u32) -> Bytes {
    batch(Producer {
        id: ProducerId(i64::try_from(step).unwrap_or(0)),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::ZERO.after(sequence),
    })
}

/// Returns the batch that a placeholder stands for, or `None` for any other bytes.
pub(crate) fn bind<'a>(
    bytes: &[u8],
    response_to: impl Fn(usize) -> Option<&'a Tree>,
) -> Option<Bytes> {
    let header = BatchHeader::read(bytes).ok();
    let producer = Producer::of(header.filter(|it| it.attributes().is_transactional())?)?;
    let response = response_to(usize::try_from(producer.id.0).ok()?)?;
    Some(batch(Producer {
        id: ProducerId(response.int_at("producer_id").filter(|id| *id >= 0)?),
        epoch: ProducerEpoch(response.int_at("producer_epoch")?.try_into().ok()?),
        ..producer
    }))
}

fn batch(producer: Producer) -> Bytes {
    let builder = BatchBuilder::new(Compression::None);
    let mut builder = builder.with_producer(producer).transactional();
    let record = NewRecord {
        // This counts as a broker's time, because Kafka reports the marker's in its place.
        timestamp: TimestampMs(1_760_000_000_000),
        key: None,
        value: Some(b"in a transaction"),
        headers: &[],
    };
    builder.push(&record).expect("one record fits in a batch");
    builder.build().expect("one record fits in a batch")
}
