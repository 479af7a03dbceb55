//! Reads version 2 of the metadata log, a single-node log without terms, and its separate snapshot
//! files. That version is no longer written.

use types::ByteCount;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::content::split_records;
use super::head::{Fault, HEAD_SIZE, MAGIC, Secret, UNIT_ALIGNMENT};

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

fn checksum(header: &[u8], body: &[u8]) -> u32 {
    let (covered, _) = header.split_at(header.len() - size_of::<U32>());
    crc32c::crc32c_append(crc32c::crc32c(covered), body)
}

/// Reads the records of a file whose first record has index `base`.
pub(super) fn parse(bytes: &[u8], secret: Secret, base: u64) -> Result<Vec<Vec<u8>>, Fault> {
    let mut records: Vec<Vec<u8>> = Vec::new();
    let mut rest = bytes.get(HEAD_SIZE..).unwrap_or(&[]);
    let next_index = |records: &[Vec<u8>]| base + ByteCount::from(records.len()).0;
    while let Some((raw, body)) = whole_unit(rest, secret) {
        let found = split_records(body);
        let Some(found) = found.filter(|_| raw.index.get() == next_index(&records)) else {
            break;
        };
        records.extend(found.into_iter().map(<[u8]>::to_vec));
        let size = (UNIT_HEADER_SIZE + body.len()).next_multiple_of(UNIT_ALIGNMENT);
        rest = rest.get(size..).unwrap_or(&[]);
    }
    // A valid later unit proves that the invalid one had been synced.
    let next = next_index(&records);
    let mut after = rest.get(UNIT_ALIGNMENT..).unwrap_or(&[]);
    while after.len() >= UNIT_HEADER_SIZE {
        if whole_unit(after, secret).is_some_and(|(raw, _)| raw.index.get() > next) {
            let position = ByteCount::from(bytes.len() - rest.len()).0;
            return Err(Fault::Damaged { position });
        }
        after = after.get(UNIT_ALIGNMENT..).unwrap_or(&[]);
    }
    Ok(records)
}

fn whole_unit(bytes: &[u8], secret: Secret) -> Option<(RawUnit, &[u8])> {
    let (raw, rest) = RawUnit::read_from_prefix(bytes).ok()?;
    if raw.magic.get() != MAGIC || raw.secret != secret {
        return None;
    }
    let body = rest.get(..ByteCount(raw.length.get().into()).as_usize())?;
    (raw.crc.get() == checksum(raw.as_bytes(), body)).then_some((raw, body))
}

/// Reads a snapshot. Snapshots were written atomically, so any error is damage.
pub(super) fn parse_snapshot(bytes: &[u8], index: u64) -> Result<Vec<u8>, Fault> {
    let damaged = Fault::Damaged { position: 0 };
    let (raw, body) = RawSnapshot::read_from_prefix(bytes).map_err(|_| damaged)?;
    let is_whole = raw.magic == SNAPSHOT_MAGIC
        && raw.index.get() == index
        && ByteCount::of(body).0 == u64::from(raw.length.get())
        && raw.crc.get() == checksum(raw.as_bytes(), body);
    if !is_whole {
        return Err(damaged);
    }
    match raw.version.get() {
        found if found > SNAPSHOT_VERSION => Err(Fault::NewerFormat {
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
        let damaged = Err(Fault::Damaged { position: 0 });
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
                Err(fault) => assert_eq!(fault, Fault::Damaged { position: 48 }),
            }
        }
    }
}
