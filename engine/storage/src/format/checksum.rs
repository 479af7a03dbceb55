//! The checksum that ends every fixed-size structure on disk.

use zerocopy::little_endian::U32;
use zerocopy::{Immutable, IntoBytes};

/// Continues the CRC-32C `seed` over a structure without its last field, which stores the result,
/// and then over the body that follows it.
pub(crate) fn checksum(seed: u32, raw: &(impl IntoBytes + Immutable), body: &[u8]) -> U32 {
    let (covered, _) = raw.as_bytes().split_at(size_of_val(raw) - size_of::<U32>());
    let crc = crc32c::crc32c_append(seed, covered);
    if body.is_empty() {
        return crc.into();
    }
    crc32c::crc32c_append(crc, body).into()
}
