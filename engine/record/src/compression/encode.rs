//! Compression, in the formats that all Kafka clients can read.

use std::io::{self, Write};

use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use crate::codec::Compression;
use crate::compression::snappy;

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
        Compression::Lz4 => {
            // Match the Java client, which only reads independent blocks and writes no checksums.
            let frame = FrameInfo::new()
                .block_size(BlockSize::Max64KB)
                .block_mode(BlockMode::Independent);
            let mut encoder = FrameEncoder::with_frame_info(frame, target);
            encoder.write_all(body)?;
            // Otherwise a frame of one block gets eight more bytes for the size of its content.
            encoder.flush()?;
            encoder.finish()?;
        }
        Compression::Zstd => target.extend(zstd::bulk::compress(body, ZSTD_LEVEL)?),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_lz4_frame_has_the_header_of_the_java_client() {
        for size in [1, 100_000] {
            let mut frame = Vec::new();
            compress(Compression::Lz4, &vec![7; size], &mut frame).unwrap();
            assert_eq!(frame[..7], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82]);
        }
    }
}
