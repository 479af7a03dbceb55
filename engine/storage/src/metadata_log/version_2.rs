//! Reads version 2 of the metadata log, a single-node log without terms, and its separate snapshot
//! files. That version is no longer written.

use types::ByteCount;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::head::{HEAD_SIZE, MAGIC, Secret};
use super::version_1::parse_units;
use crate::error::DecodeError;
use crate::format::checksum;

pub(super) const VERSION: u32 = 2;

/// The format version of snapshot files, which is the same for log versions 1 and 2.
const SNAPSHOT_VERSION: u32 = 1;
const SNAPSHOT_MAGIC: [u8; 8] = *b"rrmeta\n\0";

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawUnit {
    magic: U32,
    version: U32,
    index: U64,
    reserved: U64,
    secret: Secret,
    record_count: U32,
    length: U32,
    reserved_too: U32,
    crc: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawSnapshot {
    magic: [u8; 8],
    version: U32,
    length: U32,
    index: U64,
    reserved: U32,
    crc: U32,
}

const UNIT_HEADER_SIZE: usize = size_of::<RawUnit>();

/// Reads the records of a file whose first record has index `base`.
pub(super) fn parse(bytes: &[u8], secret: Secret, base: u64) -> Result<Vec<Vec<u8>>, DecodeError> {
    let units = |bytes| whole_unit(bytes, secret);
    parse_units(bytes, HEAD_SIZE, UNIT_HEADER_SIZE, base, units)
}

fn whole_unit(bytes: &[u8], secret: Secret) -> Option<(u64, &[u8])> {
    let (raw, rest) = RawUnit::read_from_prefix(bytes).ok()?;
    if raw.magic.get() != MAGIC || raw.secret != secret {
        return None;
    }
    let body = rest.get(..ByteCount(raw.length.get().into()).as_usize())?;
    (raw.crc == checksum(0, &raw, body)).then_some((raw.index.get(), body))
}

/// Reads a snapshot. Snapshots were written atomically, so any error is damage.
pub(super) fn parse_snapshot(bytes: &[u8], index: u64) -> Result<Vec<u8>, DecodeError> {
    let damaged = DecodeError::Damaged { position: 0 };
    let (raw, body) = RawSnapshot::read_from_prefix(bytes).map_err(|_| damaged)?;
    let is_whole = raw.magic == SNAPSHOT_MAGIC
        && raw.index.get() == index
        && ByteCount::of(body).0 == u64::from(raw.length.get())
        && raw.crc == checksum(0, &raw, body);
    if !is_whole {
        return Err(damaged);
    }
    match raw.version.get() {
        found if found > SNAPSHOT_VERSION => Err(DecodeError::NewerFormat {
            found,
            supported: SNAPSHOT_VERSION,
        }),
        _ => Ok(body.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::head::read_head;
    use super::*;

    #[test]
    fn the_golden_log_and_snapshot_are_read() {
        let golden_bytes = crate::golden::of_earlier_release("metadata_log_v2.bin");
        let (version, secret) = read_head(&golden_bytes).unwrap();
        assert_eq!(version, VERSION);
        let records = vec![b"one".to_vec(), vec![], b"three".to_vec()];
        assert_eq!(parse(&golden_bytes, secret, 5), Ok(records));
        let golden_bytes = crate::golden::of_earlier_release("metadata_snapshot_v1.bin");
        assert_eq!(parse_snapshot(&golden_bytes, 8), Ok(b"an image".to_vec()));
        let damaged = Err(DecodeError::Damaged { position: 0 });
        assert_eq!(parse_snapshot(&golden_bytes, 9), damaged);
        for position in 0..golden_bytes.len() {
            let mut bytes = golden_bytes.clone();
            bytes[position] ^= 1;
            assert_eq!(parse_snapshot(&bytes, 8), damaged, "{position}");
        }
    }

    #[test]
    fn a_torn_last_unit_is_left_out_and_a_torn_earlier_one_is_damage() {
        let good = crate::golden::of_earlier_release("metadata_log_v2.bin");
        let (_, secret) = read_head(&good).unwrap();
        // The first unit has two records in 11 bytes, and the second has one.
        let second = HEAD_SIZE + UNIT_HEADER_SIZE + 16;
        for position in HEAD_SIZE..good.len() {
            let mut bytes = good.clone();
            bytes[position] ^= 0x10;
            match parse(&bytes, secret, 5) {
                Ok(records) if records.len() == 2 => assert!(position >= second),
                Ok(records) => assert_eq!(records.len(), 3, "padding, at {position}"),
                Err(fault) => assert_eq!(fault, DecodeError::Damaged { position: 48 }),
            }
        }
    }
}
