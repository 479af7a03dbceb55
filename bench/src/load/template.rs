//! Derives every byte of a batch from its stamp. Producers send the result, and consumers compare
//! what they read with it.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use record::{
    BATCH_HEADER_SIZE, Batch, BatchBuilder, Compression, LENGTH_END, NewRecord, Record, Records,
};
use types::{Monotonic, TimestampMs};

use super::marks::{Mark, Promise};
use super::numbers::position;
use super::payload::Noise;
use super::shape::{RecordShape, Slot};
use super::stamp::{BatchId, Decoded, STAMP_SIZE_MAX, Stamp, Stamps};
use crate::error::Error;
use crate::tally::Volume;
use crate::units;

/// The position of the checksum, which covers everything after it. See
/// docs/formats/record_batch.md.
const CRC_AT: Range<usize> = 17..21;
const LENGTH_AT: Range<usize> = 8..LENGTH_END;
const EPOCH_AND_MAGIC_AT: Range<usize> = LENGTH_END..17;
const LAST_OFFSET_DELTA_AT: Range<usize> = 23..27;
const BASE_TIMESTAMP_AT: Range<usize> = 27..35;
const MAX_TIMESTAMP_AT: Range<usize> = 35..43;

const PRODUCER_ID_AT: Range<usize> = 43..51;
const PRODUCER_EPOCH_AT: Range<usize> = 51..53;
const SEQUENCE_AT: Range<usize> = 53..57;
const RECORD_COUNT_AT: Range<usize> = 57..BATCH_HEADER_SIZE;

/// A smaller batch is cheap to checksum, and a larger one would take long to prepare.
const PRECOMPUTED_SIZES: RangeInclusive<usize> = 2 << 10..=2 << 20;

/// The multiples of this odd number differ in most bytes.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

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
    pub(crate) stamp: Decoded,
    pub(crate) timestamp: TimestampMs,
    pub(crate) sequenced: Sequenced,
}

/// A batch that is overwritten for each stamp. Unless sizes vary, its records keep their positions,
/// and a batch with fewer records is a prefix of it.
#[derive(Clone, Debug)]
pub(crate) struct BatchTemplate {
    shape: Arc<RecordShape>,
    noise: Noise,
    records_max: u64,
    bytes: Vec<u8>,
    slots: Vec<Slot>,
    /// The size of the values up to and including each record, unless sizes vary.
    payload_sizes: Vec<usize>,
    crc: Option<LinearCrc>,
    compression: Compression,
    compressed: Vec<u8>,
    /// The number of records in `compressed`, and its stamp.
    compressed_for: (u64, Stamp),
}

/// Computes the checksum of a batch without reading more than its header and stamp. A CRC is
/// linear, so each bit of the seed has a fixed effect on it, and the effects combine with XOR.
#[derive(Clone, Debug)]
struct LinearCrc {
    /// The positions from the end of the stamp to the end of the batch that this applies to.
    suffix: Range<usize>,
    /// The checksum of the suffix for the seed 0.
    base: u32,
    by_seed_bit: [u32; 64],
    /// The effect of each bit of the checksum of the bytes before the suffix.
    by_prefix_bit: [u32; 32],
}

impl LinearCrc {
    fn of(&self, batch: &[u8], seed: u64) -> u32 {
        let effect = |effects: &[u32], bits: u64| {
            let chosen = effects
                .iter()
                .enumerate()
                .map(|(bit, it)| it * u32::from(bits >> bit & 1 == 1));
            chosen.fold(0, |sum, it| sum ^ it)
        };
        let prefix = crc32c::crc32c(&batch[CRC_AT.end..self.suffix.start]);
        self.base ^ effect(&self.by_seed_bit, seed) ^ effect(&self.by_prefix_bit, prefix.into())
    }
}

impl BatchTemplate {
    /// Builds a template in which batches of `usual` records are cheapest.
    pub(crate) fn new(
        shape: Arc<RecordShape>,
        usual: u64,
        records_max: u64,
        compression: Compression,
    ) -> Self {
        let mut it = Self {
            noise: Noise::new(shape.field_size_max()),
            shape,
            records_max,
            bytes: vec![0; BATCH_HEADER_SIZE],
            slots: Vec::new(),
            payload_sizes: Vec::new(),
            crc: None,
            compression,
            compressed: Vec::new(),
            compressed_for: (0, Stamp::default()),
        };
        if !it.shape.varies {
            it.lay_out(0, records_max);
            for slot in &it.slots {
                it.payload_sizes
                    .push(it.payload_sizes.last().unwrap_or(&0) + slot.value.len());
            }
            it.crc = it.precompute(usual.min(records_max));
        }
        it
    }

    /// Returns the highest number of records in a batch.
    pub(crate) fn records(&self) -> u64 {
        self.records_max
    }

    pub(crate) fn is_keyed(&self) -> bool {
        self.shape.keyed
    }

    pub(crate) fn shape(&self) -> &RecordShape {
        &self.shape
    }

    /// Returns the uncompressed sizes of a batch.
    pub(crate) fn volume(&self, id: BatchId, records: u64) -> Volume {
        let (bytes, payload_bytes) = if self.shape.varies {
            let sizes = (0..records).map(|it| self.shape.record_size(id.number(), it));
            let values = (0..records).map(|it| self.shape.value_size(id.number(), it));
            (BATCH_HEADER_SIZE + sizes.sum::<usize>(), values.sum())
        } else {
            let last = position(records - 1);
            (self.slots[last].end, self.payload_sizes[last])
        };
        Volume {
            batches: 1,
            records,
            bytes: units::count(bytes),
            payload_bytes: units::count(payload_bytes),
        }
    }

    pub(crate) fn batch(&mut self, stamps: &Stamps, contents: Contents) -> Result<&[u8], Error> {
        let Contents {
            records,
            stamp,
            timestamp,
            sequenced,
        } = contents;
        let bytes = if self.compression == Compression::None {
            let size = self.write(stamps, &stamp, records);
            &mut self.bytes[..size]
        } else {
            let is_distinct = self.shape.keyed || self.shape.varies;
            if is_distinct || self.compressed_for != (records, stamp.stamp) {
                let size = self.write(stamps, &stamp, records);
                self.compressed = compress(&self.bytes[..size], self.compression)?;
                self.compressed_for = (records, stamp.stamp);
            }
            &mut self.compressed[..]
        };
        bytes[BASE_TIMESTAMP_AT].copy_from_slice(&timestamp.0.to_be_bytes());
        bytes[MAX_TIMESTAMP_AT].copy_from_slice(&timestamp.0.to_be_bytes());
        bytes[PRODUCER_ID_AT].copy_from_slice(&sequenced.producer_id.to_be_bytes());
        bytes[PRODUCER_EPOCH_AT].copy_from_slice(&sequenced.epoch.to_be_bytes());
        bytes[SEQUENCE_AT].copy_from_slice(&sequenced.sequence.to_be_bytes());
        let crc = checksum(self.crc.as_ref(), bytes, stamp.stamp);
        bytes[CRC_AT].copy_from_slice(&crc.to_be_bytes());
        Ok(bytes)
    }

    /// Returns whether a fetched batch has exactly the records that were sent with this stamp, and a
    /// correct checksum. `body` is its decompressed body.
    pub(crate) fn matches(
        &mut self,
        stamps: &Stamps,
        stamp: &Decoded,
        batch: &Batch<'_>,
        body: &[u8],
    ) -> bool {
        let header = batch.header();
        let records = u64::from(header.record_count().unsigned_abs());
        // The count comes from the network, so it is checked before records are laid out for it.
        if !(1..=self.records_max).contains(&records)
            || self.volume(stamp.id.unwrap_or_default(), records).bytes
                != units::count(BATCH_HEADER_SIZE + body.len())
        {
            return false;
        }
        let size = self.write(stamps, stamp, records);
        let is_plain = header.attributes().compression() == Ok(Compression::None);
        let crc = self.crc.as_ref().filter(|_| is_plain);
        self.bytes[BATCH_HEADER_SIZE..size] == *body
            && checksum(crc, batch.bytes(), stamp.stamp) == header.crc()
    }

    /// Passes the record that was sent at `index` of the stamp's batch to `inspect`.
    pub(crate) fn with_record<T>(
        &self,
        stamps: &Stamps,
        stamp: &Decoded,
        index: u64,
        inspect: impl FnOnce(&Record<'_>) -> T,
    ) -> T {
        let mut bytes = vec![0; BATCH_HEADER_SIZE];
        let slot = self
            .shape
            .append(&mut bytes, stamp.id.unwrap_or_default().number(), index);
        let mut writer = Writer {
            shape: &self.shape,
            noise: &self.noise,
            bytes: &mut bytes,
            slots: &[slot],
            first: index,
        };
        writer.write(stamps, stamp);
        let batch = Batch::parse(&bytes).expect("the header was just written");
        let record = Records::new(batch.header(), batch.body())
            .next()
            .and_then(Result::ok);
        inspect(&record.expect("the template's records are valid"))
    }

    /// Writes the records of a batch, and returns its size.
    fn write(&mut self, stamps: &Stamps, stamp: &Decoded, records: u64) -> usize {
        if self.shape.varies {
            self.lay_out(stamp.id.unwrap_or_default().number(), records);
        }
        let mut writer = self.writer(records);
        writer.write(stamps, stamp);
        writer.bytes.len()
    }

    fn lay_out(&mut self, origin: u64, records: u64) {
        self.bytes.truncate(BATCH_HEADER_SIZE);
        self.slots.clear();
        self.slots
            .extend((0..records).map(|it| self.shape.append(&mut self.bytes, origin, it)));
    }

    fn writer(&mut self, records: u64) -> Writer<'_> {
        let slots = &self.slots[..position(records)];
        Writer {
            shape: &self.shape,
            noise: &self.noise,
            bytes: &mut self.bytes[..slots[slots.len() - 1].end],
            slots,
            first: 0,
        }
    }

    fn precompute(&mut self, records: u64) -> Option<LinearCrc> {
        let shape = &self.shape;
        let is_linear = shape.payload.is_linear()
            && !shape.keyed
            && shape.promise.is_none()
            && self.compression == Compression::None;
        let mut writer = self.writer(records);
        if !is_linear || !PRECOMPUTED_SIZES.contains(&writer.bytes.len()) {
            return None;
        }
        let suffix = writer.slots[0].value.start + STAMP_SIZE_MAX..writer.bytes.len();
        let mut crc = |seed| {
            writer.randomize(seed);
            crc32c::crc32c(&writer.bytes[suffix.clone()])
        };
        let base = crc(0);
        Some(LinearCrc {
            base,
            by_seed_bit: std::array::from_fn(|bit| crc(1 << bit) ^ base),
            by_prefix_bit: std::array::from_fn(|bit| {
                record::crc_combine(1 << bit, 0, suffix.len())
            }),
            suffix,
        })
    }
}

/// Fills in consecutive records that have been laid out in a batch.
struct Writer<'a> {
    shape: &'a RecordShape,
    noise: &'a Noise,
    bytes: &'a mut [u8],
    slots: &'a [Slot],
    /// The index that the first of them has in its stamp's batch.
    first: u64,
}

impl Writer<'_> {
    fn write(&mut self, stamps: &Stamps, stamp: &Decoded) {
        let int32 = |it: usize| {
            i32::try_from(it)
                .expect("the plan limits the size")
                .to_be_bytes()
        };
        let length = self.bytes.len() - LENGTH_END;
        let last = position(self.first) + self.slots.len() - 1;
        self.bytes[LENGTH_AT].copy_from_slice(&int32(length));
        self.bytes[EPOCH_AND_MAGIC_AT].copy_from_slice(&[0xff, 0xff, 0xff, 0xff, 2]);
        self.bytes[LAST_OFFSET_DELTA_AT].copy_from_slice(&int32(last));
        self.bytes[RECORD_COUNT_AT].copy_from_slice(&int32(self.slots.len()));
        self.randomize(stamp.stamp.seed());
        if self.first == 0 {
            let stamp = stamp.stamp.bytes();
            self.bytes[self.slots[0].value.start..][..stamp.len()].copy_from_slice(stamp);
        }
        let Some(id) = stamp.id else { return };
        for (slot, key) in self.slots.iter().zip(stamps.keys(id, self.first)) {
            self.bytes[slot.key.start..][..key.len()].copy_from_slice(key);
        }
        if let Some((promise, time)) = self.shape.promise.zip(stamp.time) {
            self.mark(stamps, id, time, promise);
        }
    }

    fn randomize(&mut self, seed: u64) {
        let mut spread = self.first.wrapping_mul(SPREAD);
        for slot in self.slots {
            let mut word = seed ^ spread;
            spread = spread.wrapping_add(SPREAD);
            let value = &mut self.bytes[slot.value.start..slot.random_end];
            self.shape.payload.write(self.noise, word, value);
            for (_, at) in &self.shape.headers {
                word = word.rotate_left(7) ^ SPREAD;
                self.noise
                    .write(&mut self.bytes[slot.value.end..][at.clone()], |it| {
                        it ^ word
                    });
            }
        }
    }

    fn mark(&mut self, stamps: &Stamps, id: BatchId, time: Monotonic, promise: Promise) {
        for (index, slot) in (self.first..).zip(self.slots) {
            let mark = Mark {
                stream: stamps.stream_id(id.flow),
                sequence: stamps.sequences(id.batch, 0..index).end,
                sent: stamps.unix_time(time),
                promise,
            };
            let key = self.shape.keyed.then(|| &self.bytes[slot.key.clone()]);
            let trailer = &self.bytes[slot.value.end..];
            let headers = self.shape.headers.iter();
            let headers = headers.flat_map(|(name, at)| [name.as_bytes(), &trailer[at.clone()]]);
            let fields = [key, Some(&self.bytes[slot.value.clone()])]
                .into_iter()
                .chain(headers.map(Some));
            let mark = mark.encode(stamps.streams[id.flow].partition.1, fields);
            self.bytes[slot.end - mark.len()..slot.end].copy_from_slice(&mark);
        }
    }
}

/// Returns the checksum of a batch that has the records of `stamp`.
fn checksum(linear: Option<&LinearCrc>, batch: &[u8], stamp: Stamp) -> u32 {
    match linear {
        Some(it) if it.suffix.end == batch.len() => it.of(batch, stamp.seed()),
        _ => crc32c::crc32c(&batch[CRC_AT.end..]),
    }
}

fn compress(batch: &[u8], compression: Compression) -> Result<Vec<u8>, Error> {
    let batch = Batch::parse(batch)?;
    let mut builder = BatchBuilder::new(compression);
    let mut headers = Vec::new();
    for record in Records::new(batch.header(), batch.body()) {
        let record = record.expect("the template's records are valid");
        headers.clear();
        headers.extend(record.headers);
        builder.push(&NewRecord {
            timestamp: TimestampMs(0),
            key: record.key,
            value: record.value,
            headers: &headers,
        })?;
    }
    Ok(builder.build()?.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::payload::Payload;
    use crate::load::stamp::{Key, Layout, Stream};

    /// Builds batches with the same stamp and the given record counts, and checks every field.
    fn check(value_size: usize, keys: &[Key], compression: Compression, counts: &[u64]) {
        let stream = Stream::new((0, 0), keys.into());
        let stamps = Stamps::new(Layout::numbered(value_size), vec![stream], 3);
        let stamp = stamps.encode(BatchId::default(), Monotonic::ZERO);
        let mut shape = RecordShape::plain(
            Payload::Random {
                ratio: 1.0,
                pool: 0,
            },
            value_size,
        );
        shape.keyed = !keys.is_empty();
        let mut template = BatchTemplate::new(Arc::new(shape), 3, 200, compression);
        let sequenced = Sequenced {
            producer_id: 5,
            epoch: 1,
            sequence: 300,
        };
        for (&records, timestamp) in counts.iter().zip((123_456..).map(TimestampMs)) {
            let contents = Contents {
                records,
                stamp,
                timestamp,
                sequenced,
            };
            let batch = Batch::parse(template.batch(&stamps, contents).unwrap()).unwrap();
            batch.check_crc().unwrap();
            let header = batch.header();
            assert_eq!(header.base_timestamp(), timestamp);
            assert_eq!(header.attributes().compression(), Ok(compression));
            assert_eq!(header.producer_id(), Some(types::ProducerId(5)));
            let body = record::decompress(&batch, record::DECOMPRESSED_SIZE_MAX).unwrap();
            let read: Vec<_> = Records::new(header, &body).map(Result::unwrap).collect();
            assert_eq!(units::count(read.len()), records);
            assert!(read[0].value.unwrap().starts_with(stamp.stamp.bytes()));
            let mut keys = keys.iter().cycle();
            for record in read {
                assert_eq!(record.key, keys.next().map(|it| &it[..]));
                assert_eq!(record.value.unwrap().len(), value_size);
            }
        }
    }

    #[test]
    fn batches_of_any_size_and_codec_are_valid_and_have_their_contents() {
        let keys: Vec<Key> = (b'a'..=b'j').map(|it| [it; _]).collect();
        for (value_size, count) in [(8, 10), (1000, 10), (100, 0), (1000, 0)] {
            for compression in Compression::ALL {
                check(value_size, &keys[..count], compression, &[200, 3, 1, 3]);
            }
        }
    }

    #[test]
    fn compressed_batches_with_the_same_stamp_follow_the_record_count() {
        check(100, &[], Compression::Lz4, &[3, 3, 9, 3]);
    }

    #[test]
    fn values_that_are_too_short_for_a_stamp_form_valid_batches() {
        for value_size in [0, 7] {
            check(value_size, &[], Compression::None, &[5]);
        }
    }
}
