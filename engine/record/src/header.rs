//! A zero-copy view of the 61-byte batch header.
//!
//! Only the minimal checks in [`BatchHeader::read`] are done here.

use types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use zerocopy::byteorder::big_endian::{I16, I32, I64, U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::codec::{Compression, UnknownCodec};
use crate::error::Malformed;

/// The size of a batch header, in bytes.
pub const BATCH_HEADER_SIZE: usize = size_of::<BatchHeader>();

/// The position just after the length field. The length counts the bytes from here on.
pub const LENGTH_END: usize = 12;

/// The position of the first byte covered by the CRC.
pub(crate) const CRC_COVER_START: usize = 21;

/// The position of the magic byte, which is the same in format versions 0, 1 and 2.
const MAGIC_POSITION: usize = 16;

/// The supported format version.
pub(crate) const MAGIC: u8 = 2;

const _: () = assert!(BATCH_HEADER_SIZE == 61);

/// A view of a batch header.
///
/// The fields are packed in this order and are big-endian. See docs/formats/record_batch.md and
/// KIP-98.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct BatchHeader {
    pub(crate) base_offset: I64,
    pub(crate) length: I32,
    pub(crate) leader_epoch: I32,
    pub(crate) magic: u8,
    pub(crate) crc: U32,
    pub(crate) attributes: U16,
    pub(crate) last_offset_delta: I32,
    pub(crate) base_timestamp: I64,
    pub(crate) max_timestamp: I64,
    pub(crate) producer_id: I64,
    pub(crate) producer_epoch: I16,
    pub(crate) base_sequence: I32,
    pub(crate) record_count: I32,
}

impl BatchHeader {
    /// Reads the header at the start of `bytes`. The body does not need to be present.
    ///
    /// Checks the magic byte, that the length covers the header, and that the base offset is not
    /// negative. Never fails with `Truncated` or `TrailingBytes`.
    pub fn read(bytes: &[u8]) -> Result<&Self, Malformed> {
        // Check the magic first, so that a v0 or v1 message is reported as such even if it is
        // shorter than a v2 header.
        match bytes.get(MAGIC_POSITION) {
            Some(&magic) if magic != MAGIC => return Err(Malformed::UnknownMagic { magic }),
            _ => {}
        }
        let Ok((header, _)) = Self::ref_from_prefix(bytes) else {
            return Err(Malformed::HeaderTruncated {
                available: bytes.len(),
            });
        };
        if header.checked_total_size().is_none() {
            return Err(Malformed::LengthTooSmall {
                length: header.length.get(),
            });
        }
        match header.base_offset.get() {
            base_offset if base_offset < 0 => Err(Malformed::NegativeBaseOffset { base_offset }),
            _ => Ok(header),
        }
    }

    fn checked_total_size(&self) -> Option<usize> {
        let size = usize::try_from(self.length.get()).ok()? + LENGTH_END;
        (size >= BATCH_HEADER_SIZE).then_some(size)
    }

    /// Returns the size of header and body in bytes, from 61 to 2^31 + 11.
    ///
    /// May panic if the header did not come from [`BatchHeader::read`].
    pub fn total_size(&self) -> usize {
        self.checked_total_size()
            .expect("`read` checked the length")
    }

    /// Returns the offset of the first record.
    ///
    /// May panic if the header did not come from [`BatchHeader::read`].
    pub fn base_offset(&self) -> Offset {
        Offset::new(self.base_offset.get()).expect("`read` checked the base offset")
    }

    /// Returns the partition leader epoch, or `None` if no leader has stamped the batch yet.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        LeaderEpoch::new(self.leader_epoch.get())
    }

    pub fn crc(&self) -> u32 {
        self.crc.get()
    }

    /// Returns the CRC unless compaction may have changed it, which each replica does on its own.
    pub fn original_crc(&self) -> Option<u32> {
        let is_whole = self.record_count().checked_sub(1) == Some(self.last_offset_delta());
        (is_whole && !self.attributes().has_delete_horizon()).then_some(self.crc())
    }

    pub fn attributes(&self) -> Attributes {
        Attributes(self.attributes.get())
    }

    /// Returns the last record's offset minus the base offset. The value has not been validated.
    pub fn last_offset_delta(&self) -> i32 {
        self.last_offset_delta.get()
    }

    /// Returns the timestamp that the records' timestamp deltas are relative to.
    pub fn base_timestamp(&self) -> TimestampMs {
        TimestampMs(self.base_timestamp.get())
    }

    /// Returns the time after which the batch's tombstones may be removed, if compaction has set
    /// one.
    pub fn delete_horizon(&self) -> Option<TimestampMs> {
        let has_horizon = self.attributes().has_delete_horizon();
        has_horizon.then(|| self.base_timestamp())
    }

    /// Returns the max timestamp field, which a producer may have set incorrectly.
    pub fn max_timestamp(&self) -> TimestampMs {
        TimestampMs(self.max_timestamp.get())
    }

    /// Returns the producer ID, or `None` if the producer is not idempotent.
    pub fn producer_id(&self) -> Option<ProducerId> {
        let id = self.producer_id.get();
        (id >= 0).then_some(ProducerId(id))
    }

    /// Returns the producer epoch, which is only meaningful if there is a producer ID.
    pub fn producer_epoch(&self) -> ProducerEpoch {
        ProducerEpoch(self.producer_epoch.get())
    }

    /// Returns the first record's sequence number, or `None` for non-idempotent and control
    /// batches.
    pub fn base_sequence(&self) -> Option<Sequence> {
        Sequence::new(self.base_sequence.get())
    }

    /// Returns the record count. The value has not been validated.
    pub fn record_count(&self) -> i32 {
        self.record_count.get()
    }
}

/// The meaning of record timestamps (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer sets a timestamp on each record.
    #[default]
    CreateTime,
    /// The leader sets one timestamp for the whole batch when it appends it.
    LogAppendTime,
}

/// The attribute bits of a batch.
///
/// Bits 0-2 are the codec, 3 the timestamp type, 4 transactional, 5 control and 6 delete horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attributes(u16);

impl Attributes {
    pub(crate) const CODEC_MASK: u16 = 0b0000_0111;
    pub(crate) const LOG_APPEND_TIME: u16 = 0b0000_1000;
    pub(crate) const TRANSACTIONAL: u16 = 0b0001_0000;
    pub(crate) const CONTROL: u16 = 0b0010_0000;
    pub(crate) const DELETE_HORIZON: u16 = 0b0100_0000;

    /// Returns the codec of the body. Fails for the three unassigned codec IDs.
    pub fn compression(self) -> Result<Compression, UnknownCodec> {
        Compression::from_bits(self.0 & Self::CODEC_MASK)
    }

    pub fn timestamp_type(self) -> TimestampType {
        if self.0 & Self::LOG_APPEND_TIME == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    pub fn is_transactional(self) -> bool {
        self.0 & Self::TRANSACTIONAL != 0
    }

    /// Returns whether this is a control batch, which brokers write and consumers skip.
    pub fn is_control(self) -> bool {
        self.0 & Self::CONTROL != 0
    }

    /// Returns whether the base timestamp field holds the delete horizon for tombstones.
    pub fn has_delete_horizon(self) -> bool {
        self.0 & Self::DELETE_HORIZON != 0
    }
}
