//! Builds the records of a dead-letter topic, with Kafka's headers. It does no I/O.

use bytes::Bytes;
use coordinator::GroupId;
use record::{
    Batch, BatchBuilder, Compression, DECOMPRESSED_SIZE_MAX, Header, NewRecord, Record, Records,
    decompress,
};
use share::{Cause, DeadLetter, Fate};
use types::{Offset, OffsetRange, PartitionIndex, TimestampMs, TopicName};

/// The prefix of the headers that only the broker writes. A record's own are not copied, so that
/// they can neither pile up nor pass for the broker's.
const PREFIX: &[u8] = b"__dlq.errors.";

/// The number of dead-letter topics from which a record was copied on. Kafka has no such header.
const HOPS: &[u8] = b"__dlq.errors.hops";

/// The number of hops after which a record stays in the dead-letter topic where it is (L7).
const HOPS_MAX: u32 = 5;

/// A batch takes no further record once it has this size.
const BATCH_SIZE: usize = 256 << 10;

/// No further batch is decompressed once this much has been.
pub(super) const DECOMPRESSED_SIZE: usize = 4 << 20;

/// The number of a record's own headers that can be copied. Each takes far more memory than bytes.
const HEADERS_MAX: usize = 65_536;

/// More than the lengths and deltas of a record or a header take.
const FRAMING_SIZE: usize = 32;

/// The properties that the dead letters of one batch have in common.
pub(super) struct Envelope {
    pub(super) group: GroupId,
    pub(super) topic: TopicName,
    pub(super) partition: PartitionIndex,
    pub(super) copies_records: bool,
    /// Whether the source is a dead-letter topic too.
    pub(super) counts_hops: bool,
    /// The largest batch that the target takes.
    pub(super) size_max: usize,
    pub(super) now: TimestampMs,
}

#[derive(Debug, Default)]
pub(super) struct Packed {
    pub(super) batch: Option<Bytes>,
    /// The records that are finished once the batch is committed, in ascending order.
    pub(super) fates: Vec<(Offset, Fate)>,
    /// The records that cannot be copied, each with the reason.
    pub(super) refused: Vec<(Offset, String)>,
    /// The bytes that were decompressed, or may have been.
    pub(super) decompressed: usize,
}

/// Decides about the first of `letters` and as many others as fit. One that is in none of the
/// `batches` gets only headers.
pub(super) fn pack(
    envelope: &Envelope,
    letters: &[DeadLetter],
    batches: &[(OffsetRange, Bytes)],
) -> Packed {
    let mut packer = Packer {
        envelope,
        letters,
        builder: BatchBuilder::new(Compression::None),
        packed: Packed::default(),
    };
    let mut decompressed = 0;
    for (offsets, bytes) in batches {
        packer.add_missing(offsets.start);
        if packer.next_below(offsets.end).is_none() {
            continue;
        }
        if decompressed > DECOMPRESSED_SIZE {
            packer.letters = &[];
            break;
        }
        match packer.add_batch(bytes) {
            Ok(size) => decompressed += size,
            Err(error) => {
                decompressed += DECOMPRESSED_SIZE_MAX.as_usize();
                while let Some(letter) = packer.next_below(offsets.end) {
                    packer.refuse(letter, error.to_string());
                }
            }
        }
        packer.add_missing(offsets.end);
    }
    while let Some(&letter) = packer.letters.first() {
        packer.add(letter, None);
    }
    let is_empty = packer.builder.is_empty();
    let batch = (!is_empty).then(|| packer.builder.build().expect("`push` has checked the size"));
    Packed {
        batch,
        decompressed,
        ..packer.packed
    }
}

struct Packer<'a> {
    envelope: &'a Envelope,
    /// Those that are left. There are none once the batch is full.
    letters: &'a [DeadLetter],
    builder: BatchBuilder,
    packed: Packed,
}

impl Packer<'_> {
    fn next_below(&self, end: Offset) -> Option<DeadLetter> {
        self.letters.first().copied().filter(|it| it.offset < end)
    }

    fn add_missing(&mut self, end: Offset) {
        while let Some(letter) = self.next_below(end) {
            self.add(letter, None);
        }
    }

    /// Returns the size of the batch's records.
    fn add_batch(&mut self, bytes: &[u8]) -> Result<usize, Box<dyn std::error::Error>> {
        let batch = Batch::parse(bytes)?;
        let body = decompress(&batch, DECOMPRESSED_SIZE_MAX)?;
        for record in Records::new(batch.header(), &body) {
            let record = record?;
            self.add_missing(record.offset);
            match self.letters.first() {
                Some(&letter) if letter.offset == record.offset => self.add(letter, Some(&record)),
                Some(_) => {}
                None => break,
            }
        }
        Ok(body.len())
    }

    /// Decides about the next letter, or ends the batch.
    fn add(&mut self, letter: DeadLetter, record: Option<&Record<'_>>) {
        let envelope = self.envelope;
        // The count of a deleted record is unknown, and starting again could loop for ever.
        let next_hop = |record| hops(record).saturating_add(1);
        let hops = (envelope.counts_hops).then(|| record.map_or(HOPS_MAX, next_hop));
        if hops > Some(HOPS_MAX) {
            return self.settle(letter, Fate::GivenUp);
        }
        let record = record.filter(|_| envelope.copies_records);
        if record.is_some_and(|it| it.headers.len() > HEADERS_MAX) {
            return self.refuse(letter, format!("it has more than {HEADERS_MAX} headers"));
        }
        let added = added_headers(envelope, letter, hops);
        let own = record.into_iter().flat_map(|it| it.headers.clone());
        let mut headers: Vec<_> = own.filter(|it| !it.key.starts_with(PREFIX)).collect();
        headers.extend(added.iter().map(|(key, value)| Header {
            key,
            value: Some(value.as_bytes()),
        }));
        let copy = NewRecord {
            timestamp: envelope.now,
            key: record.and_then(|it| it.key),
            value: record.and_then(|it| it.value),
            headers: &headers,
        };
        let size = self.builder.uncompressed_size() + size_bound(&copy);
        if !self.builder.is_empty() && size > envelope.size_max.min(BATCH_SIZE) {
            self.letters = &[];
            return;
        }
        let pushed = self.builder.push(&copy);
        let (size, max) = (self.builder.uncompressed_size(), envelope.size_max);
        if pushed.is_err() || size > max {
            // The bound above has let only a first record get here.
            self.builder = BatchBuilder::new(Compression::None);
            let why = format!(
                "it needs {size} bytes, and the dead-letter topic's max.message.bytes is {max}"
            );
            self.refuse(letter, why);
        } else if envelope.copies_records && record.is_none() {
            self.settle(letter, Fate::CopiedEmpty);
        } else {
            self.settle(letter, Fate::Copied);
        }
    }

    fn settle(&mut self, letter: DeadLetter, fate: Fate) {
        self.packed.fates.push((letter.offset, fate));
        self.letters = &self.letters[1..];
    }

    fn refuse(&mut self, letter: DeadLetter, why: String) {
        self.packed.refused.push((letter.offset, why));
        self.letters = &self.letters[1..];
    }
}

fn hops(record: &Record<'_>) -> u32 {
    let value = record.headers.clone().find(|it| it.key == HOPS);
    let parsed = value.and_then(|it| str::from_utf8(it.value?).ok()?.parse().ok());
    parsed.unwrap_or(0)
}

fn added_headers(
    envelope: &Envelope,
    letter: DeadLetter,
    hops: Option<u32>,
) -> Vec<(&'static [u8], String)> {
    let message = match letter.cause {
        Cause::Rejected => "Offset rejected by client.",
        Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
    };
    let mut all: Vec<(&[u8], String)> = vec![
        (b"__dlq.errors.topic", envelope.topic.to_string()),
        (b"__dlq.errors.partition", envelope.partition.to_string()),
        (b"__dlq.errors.offset", letter.offset.to_string()),
        (b"__dlq.errors.group", envelope.group.as_str().to_owned()),
        (
            b"__dlq.errors.delivery.count",
            letter.delivery_count.to_string(),
        ),
        (b"__dlq.errors.message", message.to_owned()),
    ];
    all.extend(hops.map(|it| (HOPS, it.to_string())));
    all
}

/// Returns an upper bound for the size of a record in a batch.
fn size_bound(record: &NewRecord<'_>) -> usize {
    let length = |it: Option<&[u8]>| it.map_or(0, <[u8]>::len);
    let headers = (record.headers.iter()).map(|it| FRAMING_SIZE + it.key.len() + length(it.value));
    2 * FRAMING_SIZE + length(record.key) + length(record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use record::stamp;
    use types::LeaderEpoch;

    use super::*;

    fn at(offset: u32) -> Offset {
        Offset::ZERO.advance(offset)
    }

    /// Returns a batch with values of these sizes.
    fn source(first: u32, sizes: &[usize]) -> (OffsetRange, Bytes) {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        for &size in sizes {
            let record = NewRecord {
                timestamp: TimestampMs(1),
                key: None,
                value: Some(&vec![7; size]),
                headers: &[],
            };
            builder.push(&record).unwrap();
        }
        let mut bytes = builder.build().unwrap().to_vec();
        stamp(&mut bytes, at(first), LeaderEpoch::ZERO);
        let (start, end) = (at(first), at(first + builder.record_count()));
        (OffsetRange { start, end }, bytes.into())
    }

    fn envelope(size_max: usize) -> Envelope {
        Envelope {
            group: "g".parse().unwrap(),
            topic: "t".parse().unwrap(),
            partition: PartitionIndex::ZERO,
            copies_records: true,
            counts_hops: false,
            size_max,
            now: TimestampMs(2),
        }
    }

    fn packed(size_max: usize, offsets: &[u32], batches: &[(OffsetRange, Bytes)]) -> Packed {
        packed_in(&envelope(size_max), offsets, batches)
    }

    fn packed_in(envelope: &Envelope, offsets: &[u32], batches: &[(OffsetRange, Bytes)]) -> Packed {
        let letter = |&it| DeadLetter {
            offset: at(it),
            cause: Cause::Rejected,
            delivery_count: 1,
        };
        let letters: Vec<_> = offsets.iter().map(letter).collect();
        pack(envelope, &letters, batches)
    }

    fn value_sizes(packed: &Packed) -> Vec<Option<usize>> {
        let batch = Batch::parse(packed.batch.as_ref().unwrap()).unwrap();
        let records = Records::new(batch.header(), batch.body());
        records
            .map(|it| it.unwrap().value.map(<[u8]>::len))
            .collect()
    }

    #[test]
    fn a_record_that_the_log_lacks_gets_only_headers() {
        let batches = [source(2, &[10, 20]), source(6, &[30])];
        let all = packed(10_000, &[0, 3, 4, 6, 9], &batches);
        assert_eq!(value_sizes(&all), [None, Some(20), None, Some(30), None]);
        let is_empty = |it: &(Offset, Fate)| it.1 == Fate::CopiedEmpty;
        let empty: Vec<_> = all.fates.iter().map(is_empty).collect();
        assert_eq!(empty, [true, false, true, false, true]);
    }

    #[test]
    fn a_deleted_dead_letter_makes_one_last_hop() {
        let envelope = Envelope {
            counts_hops: true,
            ..envelope(10_000)
        };
        let all = packed_in(&envelope, &[0, 1], &[source(1, &[10])]);
        assert_eq!(
            all.fates,
            [(at(0), Fate::CopiedEmpty), (at(1), Fate::Copied)]
        );
        let batch = Batch::parse(all.batch.as_ref().unwrap()).unwrap();
        let records = Records::new(batch.header(), batch.body());
        let counts: Vec<_> = records.map(|it| hops(&it.unwrap())).collect();
        assert_eq!(counts, [HOPS_MAX, 1]);
    }

    #[test]
    fn a_batch_never_exceeds_the_limit_and_loses_no_letter() {
        let batches = [source(0, &[500, 1, 1, 300])];
        let alone = packed(10_000, &[0], &batches).batch.unwrap().len();
        for size_max in 0..3_000 {
            let all = packed(size_max, &[0, 1, 2, 3], &batches);
            assert!(all.batch.as_ref().is_none_or(|it| it.len() <= size_max));
            let is_refused = all.refused.first().is_some_and(|it| it.0 == at(0));
            assert_eq!(is_refused, size_max < alone);
            let refused = all.refused.iter().map(|it| it.0);
            let decided: Vec<_> = refused.chain(all.fates.iter().map(|it| it.0)).collect();
            assert!(!decided.is_empty() && [0, 1, 2, 3].map(at).starts_with(&decided));
            let count = all.batch.is_some().then(|| value_sizes(&all).len());
            assert_eq!(count.unwrap_or(0), all.fates.len());
        }
    }

    #[test]
    fn a_batch_that_cannot_be_decoded_keeps_its_letters() {
        let (offsets, bytes) = source(0, &[10, 20]);
        let mut bytes = bytes.to_vec();
        bytes[record::BATCH_HEADER_SIZE] ^= 1;
        let all = packed(10_000, &[0, 1], &[(offsets, bytes.into())]);
        assert_eq!((all.refused.len(), all.fates, all.batch), (2, vec![], None));
    }
}
