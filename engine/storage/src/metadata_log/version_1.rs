//! Reads version 1 of the metadata log, as written by release 0.1.
//!
//! That version has no secret and is no longer written.

use types::ByteCount;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::content::split_records;
use super::head::{MAGIC, UNIT_ALIGNMENT};
use crate::error::DecodeError;
use crate::format::checksum;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawUnit {
    magic: U32,
    version: U32,
    index: U64,
    term: U32,
    record_count: U32,
    length: U32,
    crc: U32,
}

const HEADER_SIZE: usize = size_of::<RawUnit>();

/// Returns whether a file starts with a version 1 header.
pub(super) fn is_ours(bytes: &[u8]) -> bool {
    header(bytes).is_some()
}

fn header(bytes: &[u8]) -> Option<RawUnit> {
    let (raw, _) = RawUnit::read_from_prefix(bytes).ok()?;
    (raw.magic.get() == MAGIC && raw.version.get() == 1).then_some(raw)
}

fn whole_unit(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let raw = header(bytes)?;
    let end = HEADER_SIZE + ByteCount(raw.length.get().into()).as_usize();
    let body = bytes.get(HEADER_SIZE..end)?;
    (raw.crc == checksum(0, &raw, body)).then_some((raw.index.get(), body))
}

/// Reads the records of a file whose first record has index `base`.
pub(super) fn parse(bytes: &[u8], base: u64) -> Result<Vec<Vec<u8>>, DecodeError> {
    parse_units(bytes, 0, HEADER_SIZE, base, whole_unit)
}

/// Reads the records of the units from position `start` on, in version 1 or 2. `whole_unit` returns
/// the index and the body of a valid unit.
pub(super) fn parse_units<'a>(
    bytes: &'a [u8],
    start: usize,
    header_size: usize,
    base: u64,
    whole_unit: impl Fn(&'a [u8]) -> Option<(u64, &'a [u8])>,
) -> Result<Vec<Vec<u8>>, DecodeError> {
    let mut records: Vec<Vec<u8>> = Vec::new();
    let mut rest = bytes.get(start..).unwrap_or(&[]);
    let next_index = |records: &[Vec<u8>]| base + ByteCount::from(records.len()).0;
    while let Some((index, body)) = whole_unit(rest) {
        let found = split_records(body);
        let Some(found) = found.filter(|_| index == next_index(&records)) else {
            break;
        };
        records.extend(found.into_iter().map(<[u8]>::to_vec));
        let size = (header_size + body.len()).next_multiple_of(UNIT_ALIGNMENT);
        rest = rest.get(size..).unwrap_or(&[]);
    }
    // A valid later unit proves that the invalid one had been synced.
    let next = next_index(&records);
    let mut after = rest.get(UNIT_ALIGNMENT..).unwrap_or(&[]);
    while after.len() >= header_size {
        if whole_unit(after).is_some_and(|(index, _)| index > next) {
            let position = ByteCount::from(bytes.len() - rest.len()).0;
            return Err(DecodeError::Damaged { position });
        }
        after = after.get(UNIT_ALIGNMENT..).unwrap_or(&[]);
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(index: u64, text: &[u8]) -> Vec<u8> {
        let length = u32::try_from(text.len()).unwrap();
        let body = [&length.to_le_bytes(), text].concat();
        let mut raw = RawUnit {
            magic: MAGIC.into(),
            version: 1.into(),
            index: index.into(),
            term: 0.into(),
            record_count: 1.into(),
            length: (length + 4).into(),
            crc: 0.into(),
        };
        raw.crc = checksum(0, &raw, &body);
        let mut bytes = [raw.as_bytes(), &body].concat();
        bytes.resize(bytes.len().next_multiple_of(UNIT_ALIGNMENT), 0);
        bytes
    }

    #[test]
    fn the_golden_log_is_read() {
        let golden_bytes = crate::golden::of_earlier_release("metadata_log_v1.bin");
        assert!(is_ours(&golden_bytes));
        let records = vec![b"one".to_vec(), vec![], b"three".to_vec()];
        assert_eq!(parse(&golden_bytes, 5), Ok(records));
    }

    #[test]
    fn a_torn_last_unit_is_left_out_and_a_torn_earlier_one_is_damage() {
        let good = [unit(0, b"first"), unit(1, b"second")].concat();
        for position in 4..good.len() {
            let mut bytes = good.clone();
            bytes[position] ^= 0x10;
            match parse(&bytes, 0) {
                Ok(records) if records.len() == 1 => assert!(position >= good.len() / 2),
                Ok(records) => assert_eq!(records.len(), 2, "padding, at {position}"),
                Err(fault) => assert_eq!(fault, DecodeError::Damaged { position: 0 }),
            }
        }
    }
}
