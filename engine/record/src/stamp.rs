//! Sets the header fields that the leader owns. No other code modifies a batch in place.
//!
//! | field | covered by the CRC | changed when |
//! |---|---|---|
//! | base offset, leader epoch | no | on every append |
//! | timestamp type, max timestamp | yes | the topic uses log append time, or the client set them incorrectly |
//! | producer ID | yes | the batch is copied into a mirror |
//!
//! See docs/formats/record_batch.md, and KIP-32 for log append time.

use types::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use zerocopy::{FromBytes, IntoBytes};

use crate::checksum::{COMBINED_SIZE_MIN, combine};
use crate::header::{Attributes, BATCH_HEADER_SIZE, BatchHeader, CRC_COVER_START, MAGIC};
use crate::view::{Batch, crc_of};

/// The values that the leader writes into a batch header on append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The log offset of the first record.
    pub base_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    /// The time of the append, if the topic uses log append time.
    pub log_append_time: Option<TimestampMs>,
}

/// Sets the base offset and leader epoch of a batch in place.
///
/// Panics if `batch` does not start with a v2 batch header.
pub fn stamp(batch: &mut [u8], base_offset: Offset, leader_epoch: LeaderEpoch) {
    let header = header_mut(batch);
    header.base_offset.set(base_offset.get());
    header.leader_epoch.set(leader_epoch.get());
}

/// Sets the log append time of a batch in place and recomputes its CRC.
///
/// Panics if `batch` does not start with a v2 batch header.
pub fn stamp_log_append_time(batch: &mut [u8], now: TimestampMs) {
    set_log_append_time(header_mut(batch), now);
    let crc = crc_of(batch);
    header_mut(batch).crc.set(crc);
}

/// Sets the max timestamp of a batch in place and recomputes its CRC.
///
/// Panics if `batch` does not start with a v2 batch header.
pub fn stamp_max_timestamp(batch: &mut [u8], max_timestamp: TimestampMs) {
    header_mut(batch).max_timestamp.set(max_timestamp.0);
    let crc = crc_of(batch);
    header_mut(batch).crc.set(crc);
}

/// Builds the header that is stored in front of `batch`'s body in the log.
pub(crate) fn stamped_header(
    batch: &Batch<'_>,
    max_timestamp: TimestampMs,
    stamp: &Stamp,
) -> [u8; BATCH_HEADER_SIZE] {
    let mut header = *batch.header();
    header.base_offset.set(stamp.base_offset.get());
    header.leader_epoch.set(stamp.leader_epoch.get());
    if let Some(now) = stamp.log_append_time {
        set_log_append_time(&mut header, now);
    } else {
        let attributes = header.attributes.get() & !Attributes::LOG_APPEND_TIME;
        header.attributes.set(attributes);
        header.max_timestamp.set(max_timestamp.0);
    }
    let covered_changed = header.max_timestamp != batch.header().max_timestamp
        || header.attributes != batch.header().attributes;
    if covered_changed {
        header.crc.set(crc_with_header(&header, batch));
    }
    zerocopy::transmute!(header)
}

/// Builds the header that a batch has in a mirror. The batch's CRC must have been checked.
pub(crate) fn mirrored_header(
    batch: &Batch<'_>,
    leader_epoch: LeaderEpoch,
    producer: Option<ProducerId>,
) -> [u8; BATCH_HEADER_SIZE] {
    let mut header = *batch.header();
    header.leader_epoch.set(leader_epoch.get());
    if producer != header.producer_id() {
        header.producer_id.set(producer.map_or(-1, |it| it.0));
        header.crc.set(crc_with_header(&header, batch));
    }
    zerocopy::transmute!(header)
}

/// Computes the CRC that `batch` would have with `header` in place of its own.
fn crc_with_header(header: &BatchHeader, batch: &Batch<'_>) -> u32 {
    let covered =
        |header: &BatchHeader| crc32c::crc32c(header.as_bytes().split_at(CRC_COVER_START).1);
    let (new, body) = (covered(header), batch.body());
    if body.len() < COMBINED_SIZE_MIN {
        return crc32c::crc32c_append(new, body);
    }
    // CRCs are linear, so the new CRC differs from the old one by the difference of the two header
    // CRCs, shifted by the length of the body.
    let difference = new ^ covered(batch.header());
    combine(difference, batch.header().crc(), body.len())
}

fn set_log_append_time(header: &mut BatchHeader, now: TimestampMs) {
    let attributes = header.attributes.get() | Attributes::LOG_APPEND_TIME;
    header.attributes.set(attributes);
    header.max_timestamp.set(now.0);
}

fn header_mut(batch: &mut [u8]) -> &mut BatchHeader {
    let Ok((header, _)) = BatchHeader::mut_from_prefix(batch) else {
        unreachable!("the batch is shorter than a header");
    };
    assert_eq!(header.magic, MAGIC);
    header
}
