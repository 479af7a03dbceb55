//! The format of a file with a list of fixed-size entries: a header, the entries and a checksum.

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::error::DecodeError;

const VERSION: u32 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHeader {
    magic: [u8; 8],
    version: U32,
    count: U32,
}

pub(super) fn encode<T: IntoBytes + Immutable>(magic: [u8; 8], entries: &[T]) -> Vec<u8> {
    let count = u32::try_from(entries.len()).expect("directories and partitions are limited");
    let header = RawHeader {
        magic,
        version: VERSION.into(),
        count: count.into(),
    };
    let mut bytes = [header.as_bytes(), entries.as_bytes()].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

pub(super) fn decode<T: FromBytes + Immutable>(
    magic: [u8; 8],
    bytes: &[u8],
) -> Result<&[T], DecodeError> {
    let (header, _) = RawHeader::read_from_prefix(bytes).map_err(|_| DecodeError::INVALID)?;
    let (found, supported) = (header.version.get(), VERSION);
    if header.magic != magic || found == 0 {
        return Err(DecodeError::INVALID);
    } else if found > supported {
        return Err(DecodeError::NewerFormat { found, supported });
    }
    let entries = || {
        let (covered, crc) = bytes.split_last_chunk::<4>()?;
        let entries = <[T]>::ref_from_bytes(covered.get(size_of::<RawHeader>()..)?).ok()?;
        let is_whole = crc32c::crc32c(covered) == u32::from_le_bytes(*crc);
        (is_whole && u32::try_from(entries.len()) == Ok(header.count.get())).then_some(entries)
    };
    entries().ok_or(DecodeError::Damaged { position: 12 })
}
