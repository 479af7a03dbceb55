//! Reusable Produce requests. One batch is patched in place for each send, and each partition has a
//! pre-encoded envelope around it.

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use types::TimestampMs;
use wire::frame;
use wire::messages::produce;
use wire::primitive::Text;

use crate::batches::{Acks, PRODUCE_TIMEOUT_MS};
use crate::connection::{CLIENT_ID, CORRELATION_AT};
use crate::error::Error;
use crate::statistics::Random;

/// The length of a key, in decimal digits.
const KEY_SIZE: usize = 8;

/// The length of the stamp at the start of the first value. The stamp is the record's schedule
/// index, or its send time in a closed loop.
const STAMP_SIZE: usize = 8;

/// The position of the checksum, which covers everything after it. See
/// docs/formats/record_batch.md.
const CRC_AT: std::ops::Range<usize> = 17..21;
const BASE_TIMESTAMP_AT: std::ops::Range<usize> = 27..35;
const MAX_TIMESTAMP_AT: std::ops::Range<usize> = 35..43;

/// A record key in ASCII digits.
pub(crate) type Key = [u8; KEY_SIZE];

/// The layout of the generated records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordShape {
    pub(crate) value_size: usize,
    pub(crate) keyed: bool,
}

/// A batch whose stamp, keys and timestamps are overwritten before each send.
#[derive(Clone, Debug)]
pub(crate) struct BatchTemplate {
    shape: RecordShape,
    bytes: Vec<u8>,
    /// The number of records.
    pub(crate) records: u64,
    stamp_at: usize,
    keys_at: Vec<usize>,
    suffix_crc: SuffixCrc,
}

/// The precomputed checksum of the part of a batch that never changes. Without keys, only the
/// header and the start of the first record need to be checksummed for each send.
#[derive(Clone, Debug)]
struct SuffixCrc {
    start: usize,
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
            crc: crc32c::crc32c(rest),
            shifted: std::array::from_fn(|bit| crc32c::crc32c_combine(1 << bit, 0, rest.len())),
        }
    }

    /// Returns the checksum of the whole batch, given the checksum of the prefix.
    fn append_to(&self, before: u32) -> u32 {
        let bits = self.shifted.iter().enumerate();
        let set = bits.filter(|(bit, _)| before >> bit & 1 == 1);
        set.fold(self.crc, |sum, (_, shifted)| sum ^ shifted)
    }
}

impl BatchTemplate {
    /// Returns the number of records that fit in `batch_size` bytes, or 1 if none fits.
    pub(crate) fn records_within(shape: RecordShape, batch_size: usize) -> Result<u64, Error> {
        let mut builder = BatchBuilder::new(Compression::None);
        let value = vec![0; shape.value_size];
        loop {
            push(&mut builder, &value, shape.keyed.then_some(&[0; KEY_SIZE]))?;
            if builder.uncompressed_size() > batch_size {
                return Ok(u64::from(builder.record_count()).saturating_sub(1).max(1));
            }
        }
    }

    /// Builds a batch of the same shape with a different number of records.
    pub(crate) fn with_records(&self, records: u64) -> Result<Self, Error> {
        Self::new(self.shape, records)
    }

    /// Builds a batch of random values, which neither a codec nor a file system can compress.
    pub(crate) fn new(shape: RecordShape, records: u64) -> Result<Self, Error> {
        if shape.value_size < STAMP_SIZE {
            return Err(Error::Usage("the record size must be at least 8 bytes"));
        }
        let mut random = Random(1);
        let mut value = vec![0; shape.value_size];
        let mut builder = BatchBuilder::new(Compression::None);
        let (mut stamp_at, mut keys_at) = (0, Vec::new());
        for index in 0..records {
            for eight in value.chunks_mut(8) {
                let noise = random.next().to_le_bytes();
                eight.copy_from_slice(&noise[..eight.len()]);
            }
            push(&mut builder, &value, shape.keyed.then_some(&[0; KEY_SIZE]))?;
            // A record ends with its value and a one-byte header count.
            let value_at = builder.uncompressed_size() - 1 - value.len();
            if index == 0 {
                stamp_at = value_at;
            }
            if shape.keyed {
                keys_at.push(value_at - varint_size(value.len()) - KEY_SIZE);
            }
        }
        let bytes: Vec<u8> = builder.build()?.into();
        let changed = if shape.keyed {
            bytes.len()
        } else {
            stamp_at + STAMP_SIZE
        };
        Ok(Self {
            shape,
            suffix_crc: SuffixCrc::new(&bytes, changed),
            bytes,
            records,
            stamp_at,
            keys_at,
        })
    }

    /// Overwrites the stamp, timestamps and keys, and updates the checksum.
    pub(crate) fn stamp<'a>(
        &mut self,
        stamp: u64,
        now: TimestampMs,
        keys: impl Iterator<Item = &'a Key>,
    ) {
        let bytes = &mut self.bytes;
        bytes[self.stamp_at..self.stamp_at + STAMP_SIZE].copy_from_slice(&stamp.to_be_bytes());
        bytes[BASE_TIMESTAMP_AT].copy_from_slice(&now.0.to_be_bytes());
        bytes[MAX_TIMESTAMP_AT].copy_from_slice(&now.0.to_be_bytes());
        for (&at, key) in self.keys_at.iter().zip(keys) {
            bytes[at..at + KEY_SIZE].copy_from_slice(key);
        }
        let changed = crc32c::crc32c(&bytes[CRC_AT.end..self.suffix_crc.start]);
        let crc = self.suffix_crc.append_to(changed);
        bytes[CRC_AT].copy_from_slice(&crc.to_be_bytes());
    }

    /// Reads the stamp from a value. Returns `None` if the value is too short.
    pub(crate) fn read_stamp(value: &[u8]) -> Option<u64> {
        value.first_chunk().copied().map(u64::from_be_bytes)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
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

/// The bytes before and after the batch in a Produce request for one partition.
#[derive(Clone, Debug)]
pub(crate) struct Envelope {
    /// Includes the length prefix.
    pub(crate) head: Vec<u8>,
    pub(crate) tail: Vec<u8>,
}

impl Envelope {
    /// Encodes a request with one batch and then removes the batch.
    pub(crate) fn new(
        topic: &crate::topic::Topic,
        partition: i32,
        template: &BatchTemplate,
        acks: Acks,
        version: i16,
    ) -> Result<Self, Error> {
        let request = produce::Request {
            acks: acks.wire(),
            timeout_ms: PRODUCE_TIMEOUT_MS,
            topic_data: vec![produce::TopicData {
                name: topic.name.clone(),
                topic_id: topic.id,
                partition_data: vec![produce::PartitionData {
                    index: partition,
                    records: Some(Bytes::copy_from_slice(&template.bytes)),
                }],
            }],
            ..Default::default()
        };
        let client_id = Text::new(Bytes::from_static(CLIENT_ID.as_bytes()));
        let mut head: Vec<u8> = Vec::new();
        for piece in frame::request(&request, version, 0, client_id.as_ref())? {
            head.extend_from_slice(&piece);
        }
        // Only empty tagged field sections follow the batch.
        let end = (0..TAIL_SIZE_MAX)
            .filter_map(|tail| head.len().checked_sub(tail))
            .find(|&end| head[..end].ends_with(&template.bytes))
            .expect("the batch is near the end of the request");
        let tail = head.split_off(end);
        head.truncate(end - template.bytes.len());
        Ok(Self { head, tail })
    }

    pub(crate) fn set_correlation_id(&mut self, correlation_id: i32) {
        self.head[CORRELATION_AT].copy_from_slice(&correlation_id.to_be_bytes());
    }
}

/// An upper bound for the number of bytes after the records, in any Produce version.
const TAIL_SIZE_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use types::TopicId;
    use wire::Message;
    use wire::header::RequestHeader;

    use super::*;
    use crate::topic::Topic;
    use crate::units;

    #[test]
    fn a_stamped_batch_is_valid_and_has_the_stamp_timestamp_and_keys() {
        for (value_size, keyed, records) in [(8, true, 200), (1000, true, 3), (100, false, 1)] {
            let shape = RecordShape { value_size, keyed };
            let mut template = BatchTemplate::new(shape, records).unwrap();
            let keys: Vec<Key> = (0..=9).map(|it| [b'a' + it; KEY_SIZE]).collect();
            template.stamp(77, TimestampMs(123_456), keys.iter().cycle());
            let batch = record::Batch::parse(template.bytes()).unwrap();
            batch.check_crc().unwrap();
            assert_eq!(batch.header().base_timestamp(), TimestampMs(123_456));
            let read: Vec<_> = record::Records::new(batch.header(), batch.body())
                .map(Result::unwrap)
                .collect();
            assert_eq!(units::count(read.len()), records);
            assert_eq!(BatchTemplate::read_stamp(read[0].value.unwrap()), Some(77));
            for (record, key) in read.iter().zip(keys.iter().cycle()) {
                assert_eq!(record.key, keyed.then_some(&key[..]));
                assert_eq!(record.value.unwrap().len(), value_size);
            }
        }
    }

    #[test]
    fn batches_fill_up_to_the_size_limit() {
        let shape = RecordShape {
            value_size: 100,
            keyed: true,
        };
        for batch_size in [300, 16_384, 1 << 20] {
            let records = BatchTemplate::records_within(shape, batch_size).unwrap();
            let size = |records| BatchTemplate::new(shape, records).unwrap().bytes().len();
            assert!(size(records) <= batch_size && size(records + 1) > batch_size);
        }
        assert_eq!(BatchTemplate::records_within(shape, 0).unwrap(), 1);
    }

    #[test]
    fn an_envelope_and_a_batch_form_a_valid_request() {
        let topic = Topic {
            name: "t".to_owned(),
            id: TopicId::ZERO,
            partitions: 9,
        };
        let shape = RecordShape {
            value_size: 50,
            keyed: false,
        };
        let mut template = BatchTemplate::new(shape, 2).unwrap();
        for version in [3, 8, 9, 13] {
            let mut envelope = Envelope::new(&topic, 7, &template, Acks::All, version).unwrap();
            template.stamp(5, TimestampMs(1), [].iter());
            envelope.set_correlation_id(99);
            let frame = [&envelope.head, template.bytes(), &envelope.tail].concat();
            let (length, frame) = frame.split_at(4);
            let length = i32::from_be_bytes(length.try_into().unwrap());
            assert_eq!(usize::try_from(length), Ok(frame.len()));
            let frame = Bytes::copy_from_slice(frame);
            let (header, body) = RequestHeader::parse(&frame).unwrap();
            assert_eq!((header.correlation_id, header.version), (99, version));
            let request = produce::Request::decode(&body, version).unwrap();
            let data = &request.topic_data[0].partition_data[0];
            assert_eq!(data.index, 7);
            assert_eq!(data.records.as_deref(), Some(template.bytes()));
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
