//! The sizes and encoding of generated records.
//!
//! A record's size follows from its *origin*, which numbers the first record of its batch within
//! the run, and from its index in that batch. Producers and consumers therefore agree on it.

use std::ops::Range;

use perf::statistics::Random;
use record::BATCH_HEADER_SIZE;

use super::marks::{self, Promise};
use super::numbers::position;
use super::payload::Payload;
use super::stamp::KEY_SIZE;
use crate::workload::{Lines, RecordSizes, Workload};

/// The layout of the records of a run.
#[derive(Clone, Debug)]
pub(crate) struct RecordShape {
    pub(crate) payload: Payload,
    /// The size of every value, unless `sizes` or the payload chooses one.
    pub(crate) value_size: usize,
    sizes: Option<RecordSizes>,
    pub(crate) keyed: bool,
    /// Set if sizes depend on the origin, so that each batch must be laid out again.
    pub(crate) varies: bool,
    /// Set if the last header is a mark for the consumers of other processes.
    pub(crate) promise: Option<Promise>,
    /// The encoded headers, which follow the value.
    trailer: Vec<u8>,
    /// The name of each header except the mark, and the position of its value in `trailer`.
    pub(crate) headers: Vec<(String, Range<usize>)>,
}

/// The positions of the parts of an encoded record.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(crate) key: Range<usize>,
    pub(crate) value: Range<usize>,
    /// The position after the part of the value that differs between batches.
    pub(crate) random_end: usize,
    pub(crate) end: usize,
}

impl RecordShape {
    /// Returns the shape of records that have only a value.
    pub(crate) fn plain(payload: Payload, value_size: usize) -> Self {
        Self {
            payload,
            value_size,
            sizes: None,
            keyed: false,
            varies: false,
            promise: None,
            trailer: vec![0],
            headers: Vec::new(),
        }
    }

    pub(crate) fn of(workload: &Workload, payload: Payload) -> Self {
        let promise = Promise::of(workload);
        let mut trailer = Vec::new();
        put_length(
            &mut trailer,
            usize::from(workload.headers) + usize::from(promise.is_some()),
        );
        let mut put_header = |name: String, size| {
            put_length(&mut trailer, name.len());
            trailer.extend_from_slice(name.as_bytes());
            (name, put_zeros(&mut trailer, size))
        };
        let headers = (0..workload.headers)
            .map(|it| put_header(format!("header-{it}"), workload.header_size.as_usize()))
            .collect();
        if promise.is_some() {
            put_header(marks::NAME.to_owned(), marks::SIZE);
        }
        Self {
            varies: workload.record_sizes.is_some() || matches!(payload, Payload::Chosen(_)),
            payload,
            value_size: workload.record_size.as_usize(),
            sizes: workload.record_sizes.clone(),
            keyed: workload.keys > 0,
            promise,
            trailer,
            headers,
        }
    }

    /// Returns the number of bytes that a stamp may take in the first value of every batch.
    pub(crate) fn stamp_room(&self) -> usize {
        match (&self.payload, &self.sizes) {
            (Payload::Chosen(_), _) => 0,
            (_, Some(sizes)) => sizes.smallest(),
            (_, None) => self.value_size,
        }
    }

    pub(crate) fn lines(&self) -> Option<&Lines> {
        match &self.payload {
            Payload::Chosen(lines) => Some(lines),
            Payload::Fixed(_) | Payload::Letters | Payload::Random { .. } => None,
        }
    }

    /// Returns the number of the line in a record, if values are lines.
    pub(crate) fn line(&self, origin: u64, index: u64) -> Option<usize> {
        Some(self.lines()?.choose(&mut self.random(origin, index)))
    }

    /// Returns the size of the largest generated value or header.
    pub(crate) fn field_size_max(&self) -> usize {
        let value = self
            .sizes
            .as_ref()
            .map_or(self.value_size, RecordSizes::largest);
        value.max(self.trailer.len())
    }

    pub(crate) fn value_size(&self, origin: u64, index: u64) -> usize {
        let mut random = self.random(origin, index);
        match (self.payload.constant(&mut random), &self.sizes) {
            (Some(bytes), _) => bytes.len(),
            (None, Some(sizes)) => sizes.draw(&mut random),
            (None, None) => self.value_size,
        }
    }

    pub(crate) fn record_size(&self, origin: u64, index: u64) -> usize {
        let length = self.length(self.value_size(origin, index), index);
        length_size(length) + length
    }

    /// Returns the number of records that fit in a batch of `size` bytes, which may be 0.
    pub(crate) fn records_within(&self, origin: u64, size: usize) -> u64 {
        let mut used = BATCH_HEADER_SIZE + self.record_size(origin, 0);
        let mut records = 0;
        while used <= size {
            records += 1;
            used += self.record_size(origin, records);
        }
        records
    }

    /// Appends a record, with zeros for the bytes that differ between batches.
    pub(crate) fn append(&self, bytes: &mut Vec<u8>, origin: u64, index: u64) -> Slot {
        const NULL: u8 = 1;
        let value_size = self.value_size(origin, index);
        put_length(bytes, self.length(value_size, index));
        // The attributes and the timestamp delta.
        bytes.extend_from_slice(&[0, 0]);
        put_length(bytes, position(index));
        let key = if self.keyed {
            put_zeros(bytes, KEY_SIZE)
        } else {
            bytes.push(NULL);
            0..0
        };
        let value = put_zeros(bytes, value_size);
        if let Some(constant) = self.payload.constant(&mut self.random(origin, index)) {
            bytes[value.clone()].copy_from_slice(constant);
        }
        bytes.extend_from_slice(&self.trailer);
        Slot {
            key,
            random_end: value.start + self.payload.random_size(value_size),
            value,
            end: bytes.len(),
        }
    }

    fn random(&self, origin: u64, index: u64) -> Random {
        Random(if self.varies { origin + index } else { index })
    }

    /// Returns the size of a record without its length prefix.
    fn length(&self, value_size: usize, index: u64) -> usize {
        let key = 1 + if self.keyed { KEY_SIZE } else { 0 };
        let value = length_size(value_size) + value_size;
        2 + length_size(position(index)) + key + value + self.trailer.len()
    }
}

pub(super) fn put_unsigned_varint(bytes: &mut Vec<u8>, mut number: usize) {
    while number > 0x7f {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// Zigzag encoding doubles a number that is not negative.
fn put_length(bytes: &mut Vec<u8>, length: usize) {
    put_unsigned_varint(bytes, length * 2);
}

fn length_size(length: usize) -> usize {
    let bits = (length * 2).bit_width();
    position(bits.div_ceil(7).max(1).into())
}

fn put_zeros(bytes: &mut Vec<u8>, size: usize) -> Range<usize> {
    put_length(bytes, size);
    let start = bytes.len();
    bytes.resize(start + size, 0);
    start..bytes.len()
}
