//! Snappy, either in snappy-java framing or as one raw block.
//!
//! The framing is 8 magic bytes, then the version and the compatible version (big-endian int32,
//! both 1), then blocks. Each block is an int32 length followed by raw snappy data. Java clients
//! send this format. librdkafka and the Go clients send one raw block, which is recognized by the
//! missing magic. As in snappy-java, framed streams may be concatenated, and trailing bytes too
//! short for a length are ignored.
//!
//! A block can only be decoded whole. Before allocating for it, the reader checks its declared size
//! against the caller's limit and against the most that its input could expand to.

use std::io;

use super::blocks::{Blocks, invalid_data};

const FRAMING_MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
const FRAMING_HEADER_SIZE: usize = 16;
const FRAMING_VERSION: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];

/// The uncompressed size of written blocks, which is snappy-java's default.
const WRITE_BLOCK_SIZE: usize = 32 << 10;

/// Snappy's maximum expansion ratio, rounded up: a 3-byte copy element yields 64 bytes.
const EXPANSION_MAX: usize = 22;

/// The blocks of a snappy body.
#[derive(Debug)]
pub(crate) struct Body<'a> {
    input: Input<'a>,
    /// The maximum decompressed size of a block.
    size_max: usize,
}

#[derive(Debug)]
enum Input<'a> {
    Framed(&'a [u8]),
    Raw(Option<&'a [u8]>),
}

impl<'a> Body<'a> {
    pub(crate) fn new(body: &'a [u8], size_max: usize) -> Self {
        let input = match strip_framing_header(body) {
            Some(blocks) => Input::Framed(blocks),
            None => Input::Raw(Some(body)),
        };
        Self { input, size_max }
    }

    /// Takes the next compressed block from the input, or returns `None` at the end.
    fn next_compressed(&mut self) -> io::Result<Option<&'a [u8]>> {
        match &mut self.input {
            Input::Raw(block) => Ok(block.take()),
            Input::Framed(rest) => {
                while let Some(blocks) = strip_framing_header(rest) {
                    *rest = blocks;
                }
                let Some((length, after)) = rest.split_first_chunk::<4>() else {
                    return Ok(None);
                };
                let block = usize::try_from(i32::from_be_bytes(*length))
                    .ok()
                    .and_then(|length| after.split_at_checked(length));
                let (block, after) =
                    block.ok_or_else(|| invalid_data("snappy block is truncated"))?;
                *rest = after;
                Ok(Some(block))
            }
        }
    }
}

impl<'a> Blocks for Body<'a> {
    type Block = &'a [u8];

    fn next(&mut self) -> io::Result<Option<(&'a [u8], usize)>> {
        let Some(compressed) = self.next_compressed()? else {
            return Ok(None);
        };
        let size = snap::raw::decompress_len(compressed).map_err(invalid_data)?;
        if size > compressed.len().saturating_mul(EXPANSION_MAX) {
            return Err(invalid_data(
                "snappy block declares more bytes than its input can expand to",
            ));
        }
        if size > self.size_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(Some((compressed, size)))
    }

    fn decode(&mut self, block: &[u8], target: &mut [u8]) -> io::Result<usize> {
        (snap::raw::Decoder::new().decompress(block, target)).map_err(invalid_data)
    }
}

/// Compresses `body` in snappy-java framing and appends it to `target`.
pub(crate) fn compress(body: &[u8], target: &mut Vec<u8>) -> io::Result<()> {
    target.extend_from_slice(&FRAMING_MAGIC);
    target.extend_from_slice(&FRAMING_VERSION);
    let mut encoder = snap::raw::Encoder::new();
    for block in body.chunks(WRITE_BLOCK_SIZE) {
        let compressed = encoder.compress_vec(block).map_err(invalid_data)?;
        let length = i32::try_from(compressed.len()).map_err(invalid_data)?;
        target.extend_from_slice(&length.to_be_bytes());
        target.extend_from_slice(&compressed);
    }
    Ok(())
}

/// Strips the framing header, or returns `None` if `bytes` does not start with one.
fn strip_framing_header(bytes: &[u8]) -> Option<&[u8]> {
    let (header, after) = bytes.split_at_checked(FRAMING_HEADER_SIZE)?;
    header.starts_with(&FRAMING_MAGIC).then_some(after)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;
    use crate::compression::blocks::BlockReader;

    const SIZE_MAX: usize = 1 << 20;

    fn read_all(body: &[u8]) -> io::Result<Vec<u8>> {
        let mut decoded = Vec::new();
        BlockReader::new(Body::new(body, SIZE_MAX)).read_to_end(&mut decoded)?;
        Ok(decoded)
    }

    #[test]
    fn framed_blocks_round_trip() {
        let body = b"abcdefgh".repeat(20_000);
        let mut framed = Vec::new();
        compress(&body, &mut framed).unwrap();
        assert_eq!(framed[..16], *b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
        assert_eq!(read_all(&framed).unwrap(), body);
    }

    #[test]
    fn raw_block_without_framing_is_decoded() {
        let body = b"no framing ".repeat(10_000);
        let raw_block = snap::raw::Encoder::new().compress_vec(&body).unwrap();
        assert_eq!(read_all(&raw_block).unwrap(), body);
    }

    #[test]
    fn truncated_framed_blocks_are_rejected_or_decode_to_less() {
        let body = b"0123456789".repeat(10_000);
        let mut framed = Vec::new();
        compress(&body, &mut framed).unwrap();
        for length in 0..framed.len() {
            if let Ok(decoded) = read_all(&framed[..length]) {
                assert!(
                    decoded.len() < body.len(),
                    "{length} bytes decoded to the whole body"
                );
            }
        }
    }

    #[test]
    fn impossible_declared_size_is_rejected_before_allocating() {
        // Declares 2^32 - 1 bytes but contains none.
        assert!(read_all(&[0xff, 0xff, 0xff, 0xff, 0x0f]).is_err());
        // Declares 1 MiB but contains three bytes.
        assert!(read_all(&[0x80, 0x80, 0x40, 0x00, 0x61, 0x00]).is_err());
    }
}
