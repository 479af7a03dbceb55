//! Reusable Produce requests. One batch is patched in place for each send, and each partition has a
//! pre-encoded envelope around it.

use std::io::IoSlice;

use bytes::Bytes;
use record::{BATCH_HEADER_SIZE, Batch, BatchBuilder, Compression, LENGTH_END, NewRecord, Records};
use types::TimestampMs;
use wire::frame;
use wire::messages::produce;
use wire::primitive::Text;

use super::payload::Payload;
use super::stamp::{KEY_SIZE, Key, STAMP_SIZE_MAX, Stamp};
use crate::connection::CLIENT_ID;
use crate::error::Error;
use crate::topic::Topic;
use crate::units;
use crate::workload::Acks;

/// The time that a broker may wait for replicas to acknowledge.
const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// The position of the correlation ID in a frame, after the length, API key and version.
const CORRELATION_AT: std::ops::Range<usize> = 8..12;

/// The position of the checksum, which covers everything after it. See
/// docs/formats/record_batch.md.
const CRC_AT: std::ops::Range<usize> = 17..21;
const LENGTH_AT: std::ops::Range<usize> = 8..LENGTH_END;
const LAST_OFFSET_DELTA_AT: std::ops::Range<usize> = 23..27;
const BASE_TIMESTAMP_AT: std::ops::Range<usize> = 27..35;
const MAX_TIMESTAMP_AT: std::ops::Range<usize> = 35..43;

const PRODUCER_ID_AT: std::ops::Range<usize> = 43..51;
const PRODUCER_EPOCH_AT: std::ops::Range<usize> = 51..53;
const SEQUENCE_AT: std::ops::Range<usize> = 53..57;
const RECORD_COUNT_AT: std::ops::Range<usize> = 57..BATCH_HEADER_SIZE;

/// The first version of Produce that encodes lengths as varints.
const COMPACT_VERSION: i16 = 9;

/// The fields by which a broker recognizes a batch that is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sequenced {
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    pub(crate) sequence: i32,
}

impl Sequenced {
    /// The values for a producer that is not idempotent.
    pub(crate) const NONE: Self = Self {
        producer_id: -1,
        epoch: -1,
        sequence: -1,
    };
}

/// The fields that differ between batches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contents {
    /// At least one, and at most the template's number of records.
    pub(crate) records: u64,
    pub(crate) stamp: Stamp,
    pub(crate) now: TimestampMs,
    pub(crate) sequenced: Sequenced,
}

/// The layout of the generated records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordShape {
    pub(crate) value_size: usize,
    pub(crate) keyed: bool,
}

/// A batch whose header, stamp and keys are overwritten before each send. A batch with fewer
/// records is a prefix of it.
#[derive(Clone, Debug)]
pub(crate) struct BatchTemplate {
    bytes: Vec<u8>,
    /// The position after each record.
    ends: Vec<usize>,
    /// The size of the values up to and including each record.
    payload_sizes: Vec<usize>,
    keys_at: Vec<usize>,
    suffix_crc: SuffixCrc,
    compression: Compression,
    compressed: Vec<u8>,
    /// The number of records in `compressed`, and its stamp.
    compressed_for: (u64, Stamp),
}

/// The precomputed checksum of the part of a batch that never changes. Without keys, only the
/// header and the start of the first record need to be checksummed for each send.
#[derive(Clone, Debug)]
struct SuffixCrc {
    start: usize,
    /// The size of the batch that this applies to.
    end: usize,
    crc: u32,
    /// The effect of each bit of the prefix checksum on the total. These can be combined with XOR,
    /// because a CRC is linear.
    shifted: [u32; 32],
}

impl SuffixCrc {
    fn new(bytes: &[u8], start: usize) -> Self {
        let rest = &bytes[start..];
        Self {
            start,
            end: bytes.len(),
            crc: crc32c::crc32c(rest),
            shifted: std::array::from_fn(|bit| crc32c::crc32c_combine(1 << bit, 0, rest.len())),
        }
    }

    /// Returns the checksum of a batch that has the template's records.
    fn of(&self, batch: &[u8], is_compressed: bool) -> u32 {
        if batch.len() != self.end || is_compressed {
            return crc32c::crc32c(&batch[CRC_AT.end..]);
        }
        let before = crc32c::crc32c(&batch[CRC_AT.end..self.start]);
        let bits = self.shifted.iter().enumerate();
        let set = bits.filter(|(bit, _)| before >> bit & 1 == 1);
        set.fold(self.crc, |sum, (_, shifted)| sum ^ shifted)
    }
}

impl BatchTemplate {
    /// Returns the number of records that fit in `batch_size` bytes, which may be 0.
    pub(crate) fn records_within(
        shape: RecordShape,
        payload: &Payload,
        batch_size: usize,
    ) -> Result<u64, Error> {
        let mut builder = BatchBuilder::new(Compression::None);
        let mut value = vec![0; shape.value_size];
        loop {
            payload.fill(builder.record_count().into(), &mut value);
            push(&mut builder, &value, shape.keyed.then_some(&[0; KEY_SIZE]))?;
            if builder.uncompressed_size() > batch_size {
                return Ok(u64::from(builder.record_count()) - 1);
            }
        }
    }

    /// Returns the number of records in a full batch. It has one even if that is too large.
    pub(crate) fn batch_records(
        shape: RecordShape,
        payload: &Payload,
        batch_size: usize,
    ) -> Result<u64, Error> {
        Ok(Self::records_within(shape, payload, batch_size)?.max(1))
    }

    /// Builds a template of `records` records, in which batches of `usual` records are cheapest.
    pub(crate) fn new(
        shape: RecordShape,
        (usual, records): (u64, u64),
        payload: &Payload,
        compression: Compression,
    ) -> Result<Self, Error> {
        let (mut ends, mut usual_end) = (Vec::new(), 0);
        let mut payload_sizes = Vec::new();
        let mut value = vec![0; shape.value_size];
        let mut builder = BatchBuilder::new(Compression::None);
        let (mut stamp_at, mut keys_at) = (0, Vec::new());
        for index in 0..records {
            payload.fill(index, &mut value);
            push(&mut builder, &value, shape.keyed.then_some(&[0; KEY_SIZE]))?;
            // A record ends with its value and a one-byte header count.
            let value_at = builder.uncompressed_size() - 1 - value.len();
            payload_sizes.push(payload_sizes.last().unwrap_or(&0) + value.len());
            ends.push(builder.uncompressed_size());
            if index < usual {
                usual_end = builder.uncompressed_size();
            }
            if index == 0 {
                stamp_at = value_at;
            }
            if shape.keyed {
                keys_at.push(value_at - varint_size(value.len()) - KEY_SIZE);
            }
        }
        let bytes: Vec<u8> = builder.build()?.into();
        let changed = if shape.keyed {
            usual_end
        } else {
            stamp_at + payload_sizes[0].min(STAMP_SIZE_MAX)
        };
        Ok(Self {
            suffix_crc: SuffixCrc::new(&bytes[..usual_end], changed),
            bytes,
            ends,
            payload_sizes,
            keys_at,
            compression,
            compressed: Vec::new(),
            compressed_for: (0, Stamp::default()),
        })
    }

    /// Returns the highest number of records in a batch.
    pub(crate) fn records(&self) -> u64 {
        units::count(self.ends.len())
    }

    pub(crate) fn is_keyed(&self) -> bool {
        !self.keys_at.is_empty()
    }

    /// Returns the value of a record. That of the first one starts with the last stamp.
    pub(crate) fn value(&self, index: u64) -> &[u8] {
        let index = usize::try_from(index).expect("the template fits in memory");
        let before = index.checked_sub(1).map_or(0, |it| self.payload_sizes[it]);
        let end = self.ends[index] - 1;
        &self.bytes[end - (self.payload_sizes[index] - before)..end]
    }

    /// Returns the size of the values in a batch of `records` records.
    pub(crate) fn payload_size(&self, records: u64) -> u64 {
        let last = usize::try_from(records - 1).expect("the template fits in memory");
        units::count(self.payload_sizes[last])
    }

    /// Returns the uncompressed size of a batch of `records` records.
    pub(crate) fn size(&self, records: u64) -> usize {
        self.ends[usize::try_from(records - 1).expect("the template fits in memory")]
    }

    /// Returns a batch with the given contents and keys.
    pub(crate) fn batch<'a>(
        &mut self,
        contents: Contents,
        keys: impl Iterator<Item = &'a Key>,
    ) -> Result<&[u8], Error> {
        let size = self.size(contents.records);
        let length = i32::try_from(size - LENGTH_END).expect("the builder limits the size");
        let count = i32::try_from(contents.records).expect("the builder limits the count");
        self.patch(size, contents.stamp, keys);
        let bytes = &mut self.bytes[..size];
        bytes[LENGTH_AT].copy_from_slice(&length.to_be_bytes());
        bytes[LAST_OFFSET_DELTA_AT].copy_from_slice(&(count - 1).to_be_bytes());
        bytes[RECORD_COUNT_AT].copy_from_slice(&count.to_be_bytes());
        let is_compressed = self.compression != Compression::None;
        let bytes = if is_compressed {
            let wanted = (contents.records, contents.stamp);
            if !self.keys_at.is_empty() || self.compressed_for != wanted {
                self.compressed = compress(bytes, self.compression)?;
                self.compressed_for = wanted;
            }
            &mut self.compressed[..]
        } else {
            bytes
        };
        let Sequenced {
            producer_id,
            epoch,
            sequence,
        } = contents.sequenced;
        bytes[BASE_TIMESTAMP_AT].copy_from_slice(&contents.now.0.to_be_bytes());
        bytes[MAX_TIMESTAMP_AT].copy_from_slice(&contents.now.0.to_be_bytes());
        bytes[PRODUCER_ID_AT].copy_from_slice(&producer_id.to_be_bytes());
        bytes[PRODUCER_EPOCH_AT].copy_from_slice(&epoch.to_be_bytes());
        bytes[SEQUENCE_AT].copy_from_slice(&sequence.to_be_bytes());
        let crc = self.suffix_crc.of(bytes, is_compressed);
        bytes[CRC_AT].copy_from_slice(&crc.to_be_bytes());
        Ok(bytes)
    }

    /// Returns whether a fetched batch has exactly the records that were sent with this stamp and
    /// these keys, and a correct checksum. `body` is its decompressed body.
    pub(crate) fn matches<'a>(
        &mut self,
        batch: &Batch<'_>,
        body: &[u8],
        stamp: Stamp,
        keys: impl Iterator<Item = &'a Key>,
    ) -> bool {
        let header = batch.header();
        let records = u64::from(header.record_count().unsigned_abs());
        if !(1..=self.records()).contains(&records) {
            return false;
        }
        let size = self.size(records);
        self.patch(size, stamp, keys);
        let is_compressed = header.attributes().compression() != Ok(Compression::None);
        self.bytes[BATCH_HEADER_SIZE..size] == *body
            && self.suffix_crc.of(batch.bytes(), is_compressed) == header.crc()
    }

    /// Writes the stamp, and the keys within the first `size` bytes.
    fn patch<'a>(&mut self, size: usize, stamp: Stamp, keys: impl Iterator<Item = &'a Key>) {
        let (at, stamp) = (self.ends[0] - 1 - self.payload_sizes[0], stamp.bytes());
        self.bytes[at..at + stamp.len()].copy_from_slice(stamp);
        for (&at, key) in self.keys_at.iter().take_while(|&&at| at < size).zip(keys) {
            self.bytes[at..at + KEY_SIZE].copy_from_slice(key);
        }
    }
}

fn compress(batch: &[u8], compression: Compression) -> Result<Vec<u8>, Error> {
    let batch = Batch::parse(batch)?;
    let mut builder = BatchBuilder::new(compression);
    for record in Records::new(batch.header(), batch.body()) {
        let record = record.expect("the template's records are valid");
        builder.push(&NewRecord {
            timestamp: TimestampMs(0),
            key: record.key,
            value: record.value,
            headers: &[],
        })?;
    }
    Ok(builder.build()?.into())
}

fn push(builder: &mut BatchBuilder, value: &[u8], key: Option<&Key>) -> Result<(), Error> {
    Ok(builder.push(&NewRecord {
        timestamp: TimestampMs(0),
        key: key.map(|key| &key[..]),
        value: Some(value),
        headers: &[],
    })?)
}

/// Returns the encoded size of a length. Zigzag encoding doubles the value, and each byte holds
/// seven bits.
fn varint_size(length: usize) -> usize {
    let bits = usize::BITS - (length * 2).leading_zeros();
    usize::try_from(bits.div_ceil(7).max(1)).expect("a varint is short")
}

/// Generates `count` keys and groups them by the partition that Kafka's default partitioner
/// chooses.
pub(crate) fn keys_by_partition(count: u32, partitions: usize) -> Vec<Vec<Key>> {
    let mut keys = vec![Vec::new(); partitions];
    for number in 0..count {
        let mut key = [b'0'; KEY_SIZE];
        let mut rest = number;
        for digit in key.iter_mut().rev() {
            *digit = b'0' + u8::try_from(rest % 10).expect("a digit fits in a byte");
            rest /= 10;
        }
        let hash = client::murmur2(&key) & 0x7fff_ffff;
        let hash = usize::try_from(hash).expect("31 bits fit in usize");
        keys[hash % partitions].push(key);
    }
    keys
}

/// The bytes around the batches in a Produce request, which sends the same batch to each of its
/// partitions.
#[derive(Clone, Debug)]
pub(crate) struct Envelope {
    /// Includes the length prefix.
    head: Vec<u8>,
    /// The encoded length that precedes each batch.
    length: Vec<u8>,
    /// The bytes that follow each batch.
    tails: Vec<Vec<u8>>,
    is_compact: bool,
}

impl Envelope {
    /// Encodes a request and then removes its batches.
    pub(crate) fn new(
        topic: &Topic,
        partitions: &[i32],
        acks: Acks,
        version: i16,
    ) -> Result<Self, Error> {
        const BATCH: &[u8] = b"a placeholder for the batch";
        let data = |&index| produce::PartitionData {
            index,
            records: Some(Bytes::from_static(BATCH)),
        };
        let request = produce::Request {
            acks: acks.wire(),
            timeout_ms: PRODUCE_TIMEOUT_MS,
            topic_data: vec![produce::TopicData {
                name: topic.name.clone(),
                topic_id: topic.id,
                partition_data: partitions.iter().map(data).collect(),
            }],
            ..Default::default()
        };
        let client_id = Text::new(Bytes::from_static(CLIENT_ID.as_bytes()));
        let mut head = frame::request(&request, version, 0, client_id.as_ref())?.concat();
        let is_compact = version >= COMPACT_VERSION;
        let mut tails = vec![Vec::new(); partitions.len()];
        for tail in tails.iter_mut().rev() {
            let at = head.windows(BATCH.len()).rposition(|it| it == BATCH);
            let at = at.expect("each partition has a batch");
            *tail = head.split_off(at + BATCH.len());
            head.truncate(at - if is_compact { 1 } else { size_of::<i32>() });
        }
        Ok(Self {
            head,
            length: Vec::new(),
            tails,
            is_compact,
        })
    }

    /// Returns the pieces of a request that carries `batch`.
    pub(crate) fn wrap<'a>(&'a mut self, correlation_id: i32, batch: &'a [u8]) -> Vec<IoSlice<'a>> {
        let as_length = |size: usize| i32::try_from(size).unwrap_or(i32::MAX).to_be_bytes();
        self.length.clear();
        if self.is_compact {
            let mut rest = batch.len() + 1;
            while rest > 0 {
                let more = if rest > 0x7f { 0x80 } else { 0 };
                self.length.push(rest.to_le_bytes()[0] & 0x7f | more);
                rest >>= 7;
            }
        } else {
            self.length.extend_from_slice(&as_length(batch.len()));
        }
        let body = self
            .tails
            .iter()
            .flat_map(|tail| [&self.length, batch, tail]);
        let size = self.head.len() + body.clone().map(<[u8]>::len).sum::<usize>();
        self.head[..frame::LENGTH_SIZE].copy_from_slice(&as_length(size - frame::LENGTH_SIZE));
        self.head[CORRELATION_AT].copy_from_slice(&correlation_id.to_be_bytes());
        let pieces = std::iter::once(&self.head[..]).chain(body);
        pieces.map(IoSlice::new).collect()
    }
}

#[cfg(test)]
mod tests {
    use types::TopicId;
    use wire::Message;
    use wire::header::RequestHeader;

    use super::*;

    fn template(shape: RecordShape, records: u64) -> BatchTemplate {
        BatchTemplate::new(
            shape,
            (records, records),
            &Payload::NOISE,
            Compression::None,
        )
        .unwrap()
    }

    fn contents(records: u64) -> Contents {
        let sequenced = Sequenced {
            producer_id: 5,
            epoch: 1,
            sequence: 300,
        };
        Contents {
            records,
            stamp: Stamp::of(&[77]),
            now: TimestampMs(123_456),
            sequenced,
        }
    }

    #[test]
    fn batches_of_any_size_and_codec_are_valid_and_have_their_contents() {
        for (value_size, keyed) in [(8, true), (1000, true), (100, false)] {
            for compression in Compression::ALL {
                let shape = RecordShape { value_size, keyed };
                let mut template =
                    BatchTemplate::new(shape, (3, 200), &Payload::NOISE, compression).unwrap();
                let keys: Vec<Key> = (0..=9).map(|it| [b'a' + it; KEY_SIZE]).collect();
                for records in [200, 3, 1, 3] {
                    let bytes = template
                        .batch(contents(records), keys.iter().cycle())
                        .unwrap();
                    let batch = Batch::parse(bytes).unwrap();
                    batch.check_crc().unwrap();
                    assert_eq!(batch.header().base_timestamp(), TimestampMs(123_456));
                    assert_eq!(batch.header().attributes().compression(), Ok(compression));
                    assert!(batch.header().producer_id().is_some());
                    let body = record::decompress(&batch, record::DECOMPRESSED_SIZE_MAX).unwrap();
                    let read: Vec<_> = Records::new(batch.header(), &body)
                        .map(Result::unwrap)
                        .collect();
                    assert_eq!(units::count(read.len()), records);
                    assert!(read[0].value.unwrap().starts_with(&77_u64.to_be_bytes()));
                    for (record, key) in read.iter().zip(keys.iter().cycle()) {
                        assert_eq!(record.key, keyed.then_some(&key[..]));
                        assert_eq!(record.value.unwrap().len(), value_size);
                    }
                }
            }
        }
    }

    #[test]
    fn compressed_batches_with_the_same_stamp_follow_the_record_count() {
        let shape = RecordShape {
            value_size: 100,
            keyed: false,
        };
        let mut template =
            BatchTemplate::new(shape, (3, 9), &Payload::NOISE, Compression::Lz4).unwrap();
        for (records, now) in [(3, 1), (3, 2), (9, 3), (3, 4)] {
            let contents = Contents {
                now: TimestampMs(now),
                ..contents(records)
            };
            let batch = Batch::parse(template.batch(contents, [].iter()).unwrap()).unwrap();
            batch.check_crc().unwrap();
            assert_eq!(batch.header().base_timestamp(), TimestampMs(now));
            let body = record::decompress(&batch, record::DECOMPRESSED_SIZE_MAX).unwrap();
            let read = Records::new(batch.header(), &body).flatten();
            assert_eq!(units::count(read.count()), records);
        }
    }

    #[test]
    fn values_that_are_too_short_for_a_stamp_form_valid_batches() {
        for value_size in [0, 7] {
            let mut template = template(
                RecordShape {
                    value_size,
                    keyed: false,
                },
                5,
            );
            let contents = Contents {
                stamp: Stamp::default(),
                ..contents(5)
            };
            let batch = Batch::parse(template.batch(contents, [].iter()).unwrap()).unwrap();
            batch.check_crc().unwrap();
            let sizes = Records::new(batch.header(), batch.body())
                .map(|it| it.unwrap().value.unwrap().len());
            assert!(sizes.eq([value_size; 5]));
        }
    }

    #[test]
    fn batches_fill_up_to_the_size_limit() {
        let shape = RecordShape {
            value_size: 100,
            keyed: true,
        };
        for batch_size in [300, 16_384, 1 << 20] {
            let records = BatchTemplate::batch_records(shape, &Payload::NOISE, batch_size).unwrap();
            let size = |records| template(shape, records).size(records);
            assert!(size(records) <= batch_size && size(records + 1) > batch_size);
        }
        assert_eq!(
            BatchTemplate::records_within(shape, &Payload::NOISE, 0).unwrap(),
            0
        );
        assert_eq!(
            BatchTemplate::batch_records(shape, &Payload::NOISE, 0).unwrap(),
            1
        );
    }

    #[test]
    fn an_envelope_and_a_batch_form_a_valid_request() {
        let topic = Topic {
            name: "t".to_owned(),
            id: TopicId::ZERO,
            partitions: 9,
            replicas: 1,
            is_temporary: false,
        };
        let shape = RecordShape {
            value_size: 50,
            keyed: false,
        };
        let mut template = template(shape, 400);
        for (version, records, partitions, correlation_id) in [
            (3, 1, &[7][..], 99),
            (8, 400, &[7, 2, 8], -2),
            (9, 1, &[7], 1),
            (9, 2, &[0, 1], i32::MAX),
            (13, 400, &[7], 99),
        ] {
            let mut envelope = Envelope::new(&topic, partitions, Acks::All, version).unwrap();
            let batch = template.batch(contents(records), [].iter()).unwrap();
            let pieces = envelope.wrap(correlation_id, batch);
            let frame: Vec<u8> = pieces.iter().flat_map(|it| it.to_vec()).collect();
            let (length, frame) = frame.split_at(4);
            let length = i32::from_be_bytes(length.try_into().unwrap());
            assert_eq!(usize::try_from(length), Ok(frame.len()));
            let frame = Bytes::copy_from_slice(frame);
            let (header, body) = RequestHeader::parse(&frame).unwrap();
            assert_eq!(
                (header.correlation_id, header.version),
                (correlation_id, version)
            );
            let request = produce::Request::decode(&body, version).unwrap();
            let data = &request.topic_data[0].partition_data;
            assert!(data.iter().map(|it| &it.index).eq(partitions));
            assert!(data.iter().all(|it| it.records.as_deref() == Some(batch)));
        }
    }

    #[test]
    fn keys_are_partitioned_like_kafkas_clients() {
        let keys = keys_by_partition(1000, 3);
        assert_eq!(keys.iter().map(Vec::len).sum::<usize>(), 1000);
        for (partition, keys) in keys.iter().enumerate() {
            assert!(keys.len() > 250, "{partition}: {}", keys.len());
            for key in keys {
                let chosen = (client::murmur2(key) & 0x7fff_ffff) % 3;
                assert_eq!(usize::try_from(chosen), Ok(partition));
            }
        }
    }
}
