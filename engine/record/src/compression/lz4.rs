//! LZ4 frames as Kafka's Java clients read and write them: format version 1, independent blocks and
//! no dictionary. See `lz4_Frame_format.md` in the lz4 project.
//!
//! The reference library decodes the blocks. Its decoder for frames would allocate two blocks for
//! each batch, and accepts frames that Kafka's clients cannot read.

use std::hash::Hasher as _;
use std::io;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use twox_hash::XxHash32;
use types::ByteCount;

use super::blocks::{Blocks, invalid_data};

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();

/// The flags without any option: the format version and block independence.
const KIND: u8 = 0b0110_0000;

const BLOCK_CHECKSUM: u8 = 0b0001_0000;
const CONTENT_SIZE: u8 = 0b0000_1000;
const CONTENT_CHECKSUM: u8 = 0b0000_0100;

/// The bit of a block's size that marks it as uncompressed.
const STORED: u32 = 1 << 31;

/// The descriptor that the Java client writes, and the size of its blocks.
const WRITTEN_DESCRIPTOR: [u8; 2] = [KIND, 0x40];
const WRITTEN_BLOCK_SIZE: usize = 64 << 10;

/// A byte of a block adds at most this many to the length of a match.
const EXPANSION_MAX: usize = 255;

/// Finds the output of the shortest match with a distance of zero.
static ZEROS: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(&[0; 4]));

/// The frame at the start of a body. Trailing bytes are ignored, as in Kafka.
pub(crate) struct Frame<'a> {
    /// `None` after the end mark.
    rest: Option<&'a [u8]>,
    has_block_checksums: bool,
    block_size_max: usize,
    declared_size: Option<u64>,
    size: u64,
    content_hasher: Option<XxHash32>,
}

#[derive(Clone, Copy)]
pub(crate) struct Block<'a> {
    bytes: &'a [u8],
    is_stored: bool,
}

impl<'a> Frame<'a> {
    pub(crate) fn new(body: &'a [u8]) -> io::Result<Self> {
        const OPTIONS: u8 = BLOCK_CHECKSUM | CONTENT_SIZE | CONTENT_CHECKSUM;
        let (mut rest, flags, size_code) = match body.strip_prefix(&MAGIC) {
            Some(rest @ &[flags, code @ (0x40 | 0x50 | 0x60 | 0x70), ..])
                if flags & !OPTIONS == KIND =>
            {
                (rest, flags, code)
            }
            _ => return Err(invalid_data("not an lz4 frame of independent blocks")),
        };
        let has_size = flags & CONTENT_SIZE != 0;
        let descriptor = take(&mut rest, if has_size { 10 } else { 2 })?;
        if take(&mut rest, 1)? != [descriptor_checksum(descriptor)] {
            return Err(invalid_data("lz4 frame has a wrong header checksum"));
        }
        Ok(Self {
            rest: Some(rest),
            has_block_checksums: flags & BLOCK_CHECKSUM != 0,
            block_size_max: 1 << (8 + 2 * (size_code >> 4)),
            declared_size: descriptor.last_chunk().copied().map(u64::from_le_bytes),
            size: 0,
            content_hasher: (flags & CONTENT_CHECKSUM != 0).then(XxHash32::default),
        })
    }

    fn check_end(&self, mut rest: &[u8]) -> io::Result<()> {
        if self.declared_size.is_some_and(|it| it != self.size) {
            return Err(invalid_data("lz4 frame declares a wrong size"));
        }
        match &self.content_hasher {
            Some(hasher) if hasher.finish_32() != take_u32(&mut rest)? => {
                Err(invalid_data("lz4 frame has a wrong content checksum"))
            }
            _ => Ok(()),
        }
    }
}

impl<'a> Blocks for Frame<'a> {
    type Block = Block<'a>;

    fn next(&mut self) -> io::Result<Option<(Block<'a>, usize)>> {
        let Some(mut rest) = self.rest.take() else {
            return Ok(None);
        };
        let header = take_u32(&mut rest)?;
        let size = ByteCount((header & !STORED).into()).as_usize();
        if header == 0 {
            return self.check_end(rest).map(|()| None);
        } else if size == 0 || size > self.block_size_max {
            return Err(invalid_data(
                "lz4 block is empty or exceeds its frame's block size",
            ));
        }
        let bytes = take(&mut rest, size)?;
        if self.has_block_checksums && take_u32(&mut rest)? != XxHash32::oneshot(0, bytes) {
            return Err(invalid_data("lz4 block has a wrong checksum"));
        }
        self.rest = Some(rest);
        let is_stored = header & STORED != 0;
        // The library wants some room after the last match.
        let size_max = self.block_size_max.min((size + 1) * EXPANSION_MAX);
        Ok(Some((Block { bytes, is_stored }, size_max)))
    }

    fn decode(&mut self, block: Block<'a>, target: &mut [u8]) -> io::Result<usize> {
        let size = if block.is_stored {
            let mut room = io::Cursor::new(&mut *target);
            io::Write::write_all(&mut room, block.bytes).map(|()| block.bytes.len())
        } else {
            let room = i32::try_from(target.len()).map_err(invalid_data)?;
            lz4::block::decompress_to_buffer(block.bytes, Some(room), target)
        };
        let size = size.map_err(invalid_data)?;
        let output = target.split_at(size).0;
        // The library reads a match with a distance of zero as zeros, but Go's clients fail on it.
        if !block.is_stored && ZEROS.find(output).is_some() && has_zero_distance(block.bytes) {
            return Err(invalid_data("lz4 match has a distance of zero"));
        }
        self.size += ByteCount::from(size).0;
        if let Some(hasher) = &mut self.content_hasher {
            hasher.write(output);
        }
        Ok(size)
    }
}

/// Walks the sequences of a block that the library has accepted.
fn has_zero_distance(mut rest: &[u8]) -> bool {
    let length = |rest: &mut &[u8], nibble: u8| {
        let (mut length, mut has_more) = (usize::from(nibble), nibble == 15);
        while has_more && let Some(&byte) = rest.split_off_first() {
            length += usize::from(byte);
            has_more = byte == 255;
        }
        length
    };
    while let Some(&token) = rest.split_off_first() {
        let literals = length(&mut rest, token >> 4);
        match rest.get(literals..).and_then(<[u8]>::split_first_chunk) {
            Some(([0, 0], _)) => return true,
            Some((_, after)) => rest = after,
            None => break,
        }
        length(&mut rest, token & 15);
    }
    false
}

/// Compresses `body` as the Java client does, and appends it to `target`.
pub(crate) fn compress(body: &[u8], target: &mut Vec<u8>) -> io::Result<()> {
    target.extend_from_slice(&MAGIC);
    target.extend_from_slice(&WRITTEN_DESCRIPTOR);
    target.push(descriptor_checksum(&WRITTEN_DESCRIPTOR));
    for block in body.chunks(WRITTEN_BLOCK_SIZE) {
        let compressed = lz4::block::compress(block, None, false)?;
        let (bytes, flag) = if compressed.len() < block.len() {
            (&compressed[..], 0)
        } else {
            (block, STORED)
        };
        let size = u32::try_from(bytes.len()).map_err(invalid_data)?;
        target.extend_from_slice(&(size | flag).to_le_bytes());
        target.extend_from_slice(bytes);
    }
    target.extend_from_slice(&[0; 4]);
    Ok(())
}

fn descriptor_checksum(descriptor: &[u8]) -> u8 {
    XxHash32::oneshot(0, descriptor).to_le_bytes()[1]
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> io::Result<&'a [u8]> {
    (rest.split_off(..count)).ok_or_else(|| invalid_data("lz4 frame is truncated"))
}

fn take_u32(rest: &mut &[u8]) -> io::Result<u32> {
    let bytes = take(rest, 4)?.try_into().map_err(invalid_data)?;
    Ok(u32::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::compression::blocks::BlockReader;

    /// Reads through a buffer with stale bytes, as validation does.
    fn decode(body: &[u8], step: usize) -> io::Result<Vec<u8>> {
        let mut reader = BlockReader::new(Frame::new(body)?);
        let (mut output, mut window) = (Vec::new(), vec![0xee; step]);
        loop {
            match reader.read(&mut window)? {
                0 => return Ok(output),
                count => output.extend_from_slice(&window[..count]),
            }
        }
    }

    fn text(seed: u32, size: usize) -> Vec<u8> {
        let line = |index: u32| format!("{{\"id\":{}}}", index.wrapping_mul(seed) % 9973);
        let bytes = (0..).flat_map(|index| line(index).into_bytes());
        bytes.take(size).collect()
    }

    /// Uses another library, with the optional parts that the low four bits of `options` select.
    fn frame_of(content: &[u8], options: u8) -> Vec<u8> {
        let has = |bit: u8| options >> bit & 1 == 1;
        let frame = FrameInfo::new()
            .content_size(has(0).then_some(ByteCount::of(content).0))
            .content_checksum(has(1))
            .block_checksums(has(2))
            .block_size([BlockSize::Max64KB, BlockSize::Max256KB][usize::from(has(3))]);
        let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
        encoder.write_all(content).unwrap();
        encoder.flush().unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn every_option_is_decoded_whatever_the_size_of_the_reads() {
        for (options, size) in (0..16).flat_map(|it| [(it, 1), (it, 300), (it, 140_000)]) {
            for content in [text(77, size), vec![0; size]] {
                for step in [100, 64 << 10] {
                    assert!(decode(&frame_of(&content, options), step).unwrap() == content);
                }
            }
        }
    }

    #[test]
    fn another_library_reads_what_is_written() {
        for content in [vec![7], text(3, 200_000)] {
            let (mut frame, mut read) = (Vec::new(), Vec::new());
            compress(&content, &mut frame).unwrap();
            assert_eq!(frame[..7], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82]);
            let mut decoder = FrameDecoder::new(&frame[..]);
            decoder.read_to_end(&mut read).unwrap();
            assert!(read == content);
        }
    }

    #[test]
    fn a_match_never_returns_stale_bytes() {
        let frame = |distance| {
            // One literal, a match of four bytes, and five literals.
            let block = [0x10, b'a', distance, 0, 0x50, 1, 2, 3, 4, 5];
            [&frame_of(b"a", 0)[..7], &[10, 0, 0, 0], &block, &[0; 4]].concat()
        };
        let decoded = |distance| decode(&frame(distance), 4096).ok();
        assert_eq!(decoded(1).unwrap(), b"aaaaa\x01\x02\x03\x04\x05");
        assert_eq!([0, 2, 3].map(decoded), [None, None, None]);
    }

    #[test]
    fn an_empty_stored_block_does_not_end_a_frame() {
        let mut frame = frame_of(b"a", 0);
        *frame.last_mut().unwrap() = 0x80;
        assert!(decode(&frame, 4096).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_500))]

        #[test]
        fn a_damaged_frame_is_rejected_or_read_as_by_another_library(
            (seed, options) in any::<(u32, u8)>(),
            size in prop_oneof![60 => 1..3_000_usize, 1 => 60_000..140_000_usize],
            flips in vec((any::<Index>(), 0..3_u8, 0..8_u8), 0..3),
            cut in prop_oneof![9 => Just(0), 1 => 1..9_usize],
        ) {
            let mut body = frame_of(&text(seed, size), options);
            for (index, part, bit) in flips {
                // The header and the trailer get most of the damage.
                let near = index.index(body.len().min(20));
                let at = [near, body.len() - 1 - near, index.index(body.len())];
                body[at[usize::from(part)]] ^= 1 << bit;
            }
            body.truncate(body.len() - cut);
            let output = decode(&body, 64 << 10).ok();
            prop_assert!(output == decode(&body, 500).ok());
            let mut other = Vec::new();
            if let Some(output) = output {
                prop_assert!(FrameDecoder::new(&body[..]).read_to_end(&mut other).is_ok());
                prop_assert!(output == other);
            }
        }
    }
}
