//! The head of a metadata log file, which holds the format version and the secret. It exists since
//! version 2.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The magic number of the file and of each unit.
pub(super) const MAGIC: u32 = u32::from_le_bytes(*b"rrmu");

pub(super) const UNIT_ALIGNMENT: usize = 8;

/// 128 random bits that appear in the head of a file and in each of its units.
///
/// Entries contain text from clients. The secret keeps such text from being mistaken for a unit.
pub(super) type Secret = [u8; 16];

/// Laid out like a version 1 unit, so that a release that only reads version 1 rejects the file by
/// its version number. It fits in one sector, so it is written atomically.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHead {
    magic: U32,
    version: U32,
    reserved: [U64; 2],
    secret_length: U32,
    crc: U32,
    secret: Secret,
}

pub(super) const HEAD_SIZE: usize = size_of::<RawHead>();

const CRC_POSITION: usize = 28;

impl RawHead {
    fn checksum(&self) -> u32 {
        let (covered, _) = self.as_bytes().split_at(CRC_POSITION);
        crc32c::crc32c_append(crc32c::crc32c(covered), &self.secret)
    }
}

pub(super) fn write_head(version: u32, secret: Secret) -> Vec<u8> {
    let mut raw = RawHead::new_zeroed();
    raw.magic = MAGIC.into();
    raw.version = version.into();
    raw.secret_length = 16.into();
    raw.secret = secret;
    raw.crc = raw.checksum().into();
    raw.as_bytes().to_vec()
}

/// Reads the version and the secret of a file. Returns `None` if it has no valid head.
pub(super) fn read_head(bytes: &[u8]) -> Option<(u32, Secret)> {
    let (raw, _) = RawHead::read_from_prefix(bytes).ok()?;
    let is_whole = raw.magic.get() == MAGIC && raw.crc.get() == raw.checksum();
    is_whole.then_some((raw.version.get(), raw.secret))
}
