//! Assembles an object for its upload.

use bytes::Bytes;
use record::crc_combine;
use types::{ByteCount, Offset, TimestampMs};
use zerocopy::IntoBytes;
use zerocopy::little_endian::{I64, U32};

use super::footer::{LastBatch, MAGIC, RawAborted, RawBlock, RawSection, RawTrailer, VERSION};
use crate::format::checksum;
use crate::transactions::Aborted;

/// Consecutive batches that have been verified.
#[derive(Debug)]
pub(crate) struct NewBlock {
    pub(crate) bytes: Bytes,
    /// The checksum of `bytes`.
    pub(crate) crc: u32,
    pub(crate) end: Offset,
    pub(crate) max_timestamp: TimestampMs,
    pub(crate) last_batch: LastBatch,
}

/// An object that lacks only its key and its directory.
#[derive(Debug)]
pub struct NewObject {
    pub end: Offset,
    /// `None` for an empty object, until the caller sets it to that of the parent.
    pub last_batch: Option<LastBatch>,
    first: Offset,
    blocks: Vec<RawBlock>,
    /// The bytes of each block.
    parts: Vec<Bytes>,
    aborted: Vec<RawAborted>,
    pub(crate) state: Bytes,
}

impl NewObject {
    /// Creates an object without batches. The state is empty or that of an earlier object.
    pub fn empty(end: Offset, state: Bytes) -> Self {
        Self {
            end,
            last_batch: None,
            first: end,
            blocks: Vec::new(),
            parts: Vec::new(),
            aborted: Vec::new(),
            state,
        }
    }

    pub(crate) fn push(&mut self, block: NewBlock) {
        assert!(block.end > self.end);
        self.blocks.push(RawBlock {
            end: block.end.get().into(),
            max_timestamp: block.max_timestamp.0.into(),
            section: RawSection {
                size: size_field(&block.bytes),
                crc: block.crc.into(),
            },
        });
        self.parts.push(block.bytes);
        (self.end, self.last_batch) = (block.end, Some(block.last_batch));
    }

    /// Adds an aborted transaction. They must be added in the order of their markers.
    pub(crate) fn push_aborted(&mut self, aborted: &Aborted) {
        let fields = [
            aborted.producer.0,
            aborted.first.get(),
            aborted.marker.get(),
        ];
        self.aborted.push(fields.map(I64::new));
    }

    /// Returns whether the object has no batches.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the size of the batches.
    pub fn size(&self) -> ByteCount {
        ByteCount::from(self.parts.iter().map(Bytes::len).sum::<usize>())
    }

    /// Returns the largest timestamp, or [`TimestampMs::NONE`] if no record has one.
    pub fn max_timestamp(&self) -> TimestampMs {
        let timestamps = self.blocks.iter().map(|block| block.max_timestamp.get());
        TimestampMs(timestamps.fold(TimestampMs::NONE.0, Ord::max))
    }

    /// Adds the footer, and returns the object's bytes in parts, with their CRC-32C. That
    /// follows from the checksums of the blocks, so it exposes damage since their verification.
    pub fn finish(mut self, key: &str, log_start: Offset, directory: &[u8]) -> (Vec<Bytes>, u32) {
        let (blocks, aborted) = (self.blocks.as_bytes(), self.aborted.as_bytes());
        let sections = [&*self.state, blocks, aborted, directory, key.as_bytes()];
        let mut trailer = RawTrailer {
            log_start: log_start.get().into(),
            first: self.first.get().into(),
            end: self.end.get().into(),
            last_epoch: self.last_batch.map_or(-1, |it| it.epoch.get()).into(),
            last_crc: self.last_batch.map_or(0, |it| it.crc).into(),
            sections: sections.map(|bytes| RawSection {
                size: size_field(bytes),
                crc: crc32c::crc32c(bytes).into(),
            }),
            magic: MAGIC,
            version: VERSION.into(),
            crc: U32::ZERO,
        };
        trailer.crc = checksum(0, &trailer, &[]);
        let rest = [
            blocks,
            aborted,
            directory,
            key.as_bytes(),
            trailer.as_bytes(),
        ]
        .concat();
        let mut crc = 0;
        for (block, bytes) in self.blocks.iter().zip(&self.parts) {
            crc = crc_combine(crc, block.section.crc.get(), bytes.len());
        }
        crc = crc_combine(crc, trailer.sections[0].crc.get(), self.state.len());
        crc = crc32c::crc32c_append(crc, &rest);
        self.parts.extend([self.state, rest.into()]);
        (self.parts, crc)
    }
}

fn size_field(bytes: &[u8]) -> U32 {
    let size = u32::try_from(bytes.len());
    size.expect("blocks and sections are bounded").into()
}
