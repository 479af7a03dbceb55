//! Compression, in the formats that all Kafka clients can read.

use std::io::{self, Write};

use flate2::write::GzEncoder;

use crate::codec::Compression;
use crate::compression::{lz4, snappy};

/// Kafka's default zstd level.
const ZSTD_LEVEL: i32 = 3;

/// Compresses `body` at the codec's default level and appends it to `target`.
///
/// Fails only if the codec runs out of memory.
pub(crate) fn compress(
    compression: Compression,
    body: &[u8],
    target: &mut Vec<u8>,
) -> io::Result<()> {
    match compression {
        Compression::None => target.extend_from_slice(body),
        Compression::Gzip => {
            let mut encoder = GzEncoder::new(target, flate2::Compression::default());
            encoder.write_all(body)?;
            encoder.finish()?;
        }
        Compression::Snappy => snappy::compress(body, target)?,
        Compression::Lz4 => lz4::compress(body, target)?,
        Compression::Zstd => target.extend(zstd::bulk::compress(body, ZSTD_LEVEL)?),
    }
    Ok(())
}
