//! Finds the LZ4 frame in a body.

use std::io;

use crate::compression::snappy::invalid_data;

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();

/// The LZ4 flag bits for format version, block independence and dictionary ID.
const KIND_MASK: u8 = 0b1110_0001;
const KIND: u8 = 0b0110_0000;

const BLOCK_CHECKSUM: u8 = 0b0001_0000;
const CONTENT_SIZE: u8 = 0b0000_1000;
const CONTENT_CHECKSUM: u8 = 0b0000_0100;

/// Masks out the highest bit of an LZ4 block size, which marks an uncompressed block.
const BLOCK_SIZE_MASK: u32 = !(1 << 31);

/// Returns the LZ4 frame at the start of `body`, from its magic number to its end mark or checksum.
///
/// Trailing bytes are ignored, as in Kafka. The frame is delimited here because the decoder would
/// accept a missing end mark and would treat trailing bytes as another frame.
///
/// Fails with `InvalidData` unless the frame is complete and Kafka's Java clients can read it:
/// format version 1, independent blocks, no dictionary. See `lz4_Frame_format.md` in the lz4
/// project.
pub(crate) fn frame(body: &[u8]) -> io::Result<&[u8]> {
    let flags = match body.split_first_chunk() {
        Some((&MAGIC, [flags, ..])) if flags & KIND_MASK == KIND => *flags,
        _ => return Err(invalid_data("not an lz4 frame of independent blocks")),
    };
    let size_if = |flag, size| if flags & flag == 0 { 0 } else { size };
    // The three bytes are the flags, the block size descriptor and the header checksum.
    let mut end = MAGIC.len() + 3 + size_if(CONTENT_SIZE, 8);
    loop {
        let block = body.get(end..).and_then(<[u8]>::first_chunk);
        let block = block.ok_or_else(|| invalid_data("lz4 frame is cut off"))?;
        let block_size = u32::from_le_bytes(*block) & BLOCK_SIZE_MASK;
        end += size_of_val(block);
        if block_size == 0 {
            break;
        }
        end += usize::try_from(block_size).map_err(invalid_data)? + size_if(BLOCK_CHECKSUM, 4);
    }
    let frame = body.get(..end + size_if(CONTENT_CHECKSUM, 4));
    frame.ok_or_else(|| invalid_data("lz4 frame is cut off"))
}
