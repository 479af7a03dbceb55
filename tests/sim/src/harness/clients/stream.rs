//! A stream: the ordered batches that one producer writes to one partition.

use std::collections::VecDeque;

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord, Producer};
use types::{ProducerEpoch, ProducerId, Sequence};

use crate::harness::context::ClientContext;
use crate::history::{Delivery, Event, Fingerprint, LogName, RecordId, StreamId};
use crate::payload;
use crate::rng::Rng;

/// Value sizes, from tiny to large enough to fill a journal round.
const SIZES: &[usize] = &[
    25, 25, 60, 100, 300, 1_000, 1_000, 4_000, 4_096, 10_000, 24_576,
];

/// The value size of an occasional large, single-record batch.
const SIZE_LARGE: usize = 100_000;

/// A batch that has not been acknowledged yet.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// The number of the first record.
    pub(crate) first: u32,
    pub(crate) bytes: Bytes,
}

pub(crate) struct Stream {
    pub(crate) partition: i32,
    id: StreamId,
    delivery: Delivery,
    number_next: u32,
    /// Oldest first.
    unacknowledged: VecDeque<Batch>,
    gave_up: bool,
}

impl Stream {
    pub(crate) fn open(context: &ClientContext, log: LogName, delivery: Delivery) -> Self {
        Self {
            partition: log.partition,
            id: context.open_stream(log, delivery),
            delivery,
            number_next: 0,
            unacknowledged: VecDeque::new(),
            gave_up: false,
        }
    }

    /// Builds the next batch and records it in the history as sent.
    pub(crate) fn next_batch(
        &mut self,
        context: &ClientContext,
        rng: &mut Rng,
        identity: Option<(ProducerId, ProducerEpoch)>,
    ) -> Batch {
        let first = self.number_next;
        let compression = match rng.between(1, 20) {
            1 => Compression::Lz4,
            2 => Compression::Zstd,
            3 => Compression::Gzip,
            4 => Compression::Snappy,
            _ => Compression::None,
        };
        let mut builder = BatchBuilder::new(compression);
        if let Some((id, epoch)) = identity {
            let sequence = i32::try_from(first).ok().and_then(Sequence::new);
            builder = builder.with_producer(Producer {
                id,
                epoch,
                base_sequence: sequence.expect("sequence numbers do not overflow in a run"),
            });
        }
        let sizes = draw_sizes(rng);
        let mut fingerprints = Vec::new();
        for (number, size) in (first..).zip(sizes) {
            fingerprints.push(self.add(&mut builder, rng, number, size));
            self.number_next = number + 1;
        }
        context.record_event(Event::Sent {
            stream: self.id,
            first,
            fingerprints,
        });
        let bytes = builder
            .build()
            .expect("a batch of a few records can be built");
        let batch = Batch { first, bytes };
        if self.delivery != Delivery::FireAndForget {
            self.unacknowledged.push_back(batch.clone());
        }
        batch
    }

    fn add(
        &self,
        builder: &mut BatchBuilder,
        rng: &mut Rng,
        number: u32,
        size: usize,
    ) -> Fingerprint {
        let record = RecordId {
            stream: self.id,
            number,
        };
        let value = payload::value(record, size);
        let key = rng.percent(50).then(|| number.to_be_bytes());
        let key = key.as_ref().map(<[u8; 4]>::as_slice);
        let timestamp = runtime::wall_clock();
        let new = NewRecord {
            timestamp,
            key,
            value: Some(&value),
            headers: &[],
        };
        builder.push(&new).expect("a few records fit in a batch");
        payload::fingerprint(key, Some(&value), timestamp.0)
    }

    /// Returns the batch to retry first.
    pub(crate) fn oldest(&self) -> Option<&Batch> {
        self.unacknowledged.front()
    }

    pub(crate) fn has_unacknowledged(&self) -> bool {
        !self.unacknowledged.is_empty()
    }

    /// Records an acknowledgement, unless the stream has given up.
    pub(crate) fn acknowledged(&mut self, context: &ClientContext, first: u32, base_offset: i64) {
        if self.gave_up {
            return;
        }
        let before = self.unacknowledged.len();
        self.unacknowledged.retain(|batch| batch.first != first);
        assert_eq!(
            self.unacknowledged.len() + 1,
            before,
            "a batch is acknowledged once"
        );
        context.record_event(Event::Acknowledged {
            stream: self.id,
            first,
            base_offset,
        });
    }

    /// Discards the unacknowledged batches, because the topic is being deleted.
    pub(crate) fn give_up(&mut self) {
        self.unacknowledged.clear();
        self.gave_up = true;
    }
}

fn draw_sizes(rng: &mut Rng) -> Vec<usize> {
    if rng.percent(1) {
        return vec![SIZE_LARGE];
    }
    let count = rng.pick(&[1, 1, 1, 2, 3, 8]);
    let size = rng.pick(SIZES);
    (0..count).map(|_| size).collect()
}
