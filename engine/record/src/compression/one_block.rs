//! Decompresses an lz4 or zstd body of one block in one call, with state that the thread keeps.
//!
//! Setting up a streaming decoder costs several times as much as decompressing a small body. This
//! path never rejects a body. It declines whatever the streaming decoder might treat differently,
//! and the caller then uses that decoder.

use std::cell::RefCell;

use twox_hash::XxHash32;
use types::ByteCount;
use zstd::zstd_safe::DCtx;

use super::decode::{
    LZ4_BLOCK_CHECKSUM, LZ4_BLOCK_SIZE_MASK, LZ4_CONTENT_CHECKSUM, LZ4_CONTENT_SIZE, LZ4_KIND,
    LZ4_MAGIC, ZSTD_WINDOW_LOG_MAX,
};
use crate::codec::Compression;

/// The size of the output buffer, which is that of the largest zstd block.
const OUTPUT_SIZE_MAX: usize = 128 << 10;

thread_local! {
    static SCRATCH: RefCell<Scratch> = const {
        RefCell::new(Scratch { output: Vec::new(), zstd: None })
    };
}

/// The memory that a thread keeps once it has seen a compressed batch. It stays below 256 KiB,
/// because a zstd context allocates no window when it decompresses in one call.
struct Scratch {
    /// Holds stale bytes beyond the length that the last call returned.
    output: Vec<u8>,
    /// Every call resets the context.
    zstd: Option<DCtx<'static>>,
}

/// Passes the decompressed body to `read`, which must not call this function.
///
/// Returns `None` unless the body is a valid frame of one block that decompresses to at most `max`
/// bytes and fits into the buffer.
pub(crate) fn with_one_block<T>(
    compression: Compression,
    body: &[u8],
    max: ByteCount,
    read: impl FnOnce(&[u8]) -> Option<T>,
) -> Option<T> {
    SCRATCH.with_borrow_mut(|scratch| {
        let decompressed = match compression {
            Compression::Lz4 => scratch.lz4(body)?,
            Compression::Zstd => scratch.zstd(body)?,
            Compression::None | Compression::Gzip | Compression::Snappy => return None,
        };
        if ByteCount::of(decompressed) > max {
            return None;
        }
        read(decompressed)
    })
}

impl Scratch {
    /// See `lz4_Frame_format.md` in the lz4 project.
    fn lz4<'a>(&'a mut self, body: &'a [u8]) -> Option<&'a [u8]> {
        const OPTIONS: u8 = LZ4_BLOCK_CHECKSUM | LZ4_CONTENT_SIZE | LZ4_CONTENT_CHECKSUM;
        let mut rest = body.strip_prefix(&LZ4_MAGIC)?;
        let &[flags, size_code] = rest.first_chunk()?;
        let block_size_max: usize = match (flags & !OPTIONS, size_code) {
            (LZ4_KIND, 0x40 | 0x50 | 0x60 | 0x70) => 1 << (8 + 2 * (size_code >> 4)),
            _ => return None,
        };
        let size_if = |flag, size| if flags & flag == 0 { 0 } else { size };
        let descriptor = rest.split_off(..2 + size_if(LZ4_CONTENT_SIZE, 8))?;
        let descriptor_checksum = *rest.split_off_first()?;
        let block_header = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
        let block = rest.split_off(..usize::try_from(block_header & LZ4_BLOCK_SIZE_MASK).ok()?)?;
        let block_checksum = rest.split_off(..size_if(LZ4_BLOCK_CHECKSUM, 4))?;
        let end_mark = rest.split_off(..4)?;
        let content_checksum = rest.split_off(..size_if(LZ4_CONTENT_CHECKSUM, 4))?;
        let [_, expected, ..] = lz4_checksum(descriptor);
        if end_mark != [0; 4]
            || descriptor_checksum != expected
            || !(1..=block_size_max).contains(&block.len())
            || !(block_checksum.is_empty() || block_checksum == lz4_checksum(block))
        {
            return None;
        }
        let content = if block_header & !LZ4_BLOCK_SIZE_MASK == 0 {
            let output = prefix(&mut self.output, block_size_max)?;
            let size = lz4_flex::block::decompress_into(block, output).ok()?;
            output.get(..size)?
        } else {
            block
        };
        let content_size = descriptor.get(2..)?;
        let is_valid = (content_size.is_empty()
            || content_size == ByteCount::of(content).0.to_le_bytes())
            && (content_checksum.is_empty() || content_checksum == lz4_checksum(content));
        is_valid.then_some(content)
    }

    fn zstd(&mut self, body: &[u8]) -> Option<&[u8]> {
        // Only the streaming decoder checks that blocks and matches stay within the window. They
        // do if the whole output does.
        let output = prefix(&mut self.output, zstd_window_size(body)?)?;
        let context = self.zstd.get_or_insert_with(DCtx::create);
        let size = context.decompress(output, body).ok()?;
        output.get(..size)
    }
}

/// Returns up to `size` bytes of the output buffer, which is allocated on first use.
fn prefix(output: &mut Vec<u8>, size: usize) -> Option<&mut [u8]> {
    if output.is_empty() {
        *output = vec![0; OUTPUT_SIZE_MAX];
    }
    output.get_mut(..size.min(OUTPUT_SIZE_MAX))
}

fn lz4_checksum(bytes: &[u8]) -> [u8; 4] {
    XxHash32::oneshot(0, bytes).to_le_bytes()
}

const ZSTD_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();

/// The bits of a zstd frame header descriptor. See RFC 8878, section 3.1.1.1.
const ZSTD_SINGLE_SEGMENT: u8 = 0b0010_0000;
const ZSTD_CHECKSUM: u8 = 0b0000_0100;
const ZSTD_DICTIONARY: u8 = 0b0000_0011;

/// The empty last block with which an encoder ends a frame that it has already flushed.
const ZSTD_EMPTY_LAST_BLOCK: [u8; 3] = [1, 0, 0];

/// Returns a lower bound on the window size of a body that is one zstd frame with one block.
fn zstd_window_size(body: &[u8]) -> Option<usize> {
    let mut rest = body.strip_prefix(&ZSTD_MAGIC)?;
    let descriptor = *rest.split_off_first()?;
    if descriptor & ZSTD_DICTIONARY != 0 {
        return None;
    }
    let is_single_segment = descriptor & ZSTD_SINGLE_SEGMENT != 0;
    let window_size = if is_single_segment {
        zstd::zstd_safe::get_frame_content_size(body).ok()??
    } else {
        1 << (10 + (*rest.split_off_first()? >> 3))
    };
    let content_size_width = match descriptor >> 6 {
        0 => usize::from(is_single_segment),
        flag => 1 << flag,
    };
    let (&[low, middle, high], rest) = rest.get(content_size_width..)?.split_first_chunk()?;
    let block_size = usize::try_from(u32::from_le_bytes([low, middle, high, 0]) >> 3).ok()?;
    let mut rest = rest.get(block_size..)?;
    let (is_last, is_run_length) = (low & 1 == 1, low & 0b110 == 0b010);
    if !is_last {
        rest = rest.strip_prefix(&ZSTD_EMPTY_LAST_BLOCK)?;
    }
    let checksum_size = if descriptor & ZSTD_CHECKSUM == 0 {
        0
    } else {
        4
    };
    if is_run_length || rest.len() != checksum_size || window_size >= 1 << ZSTD_WINDOW_LOG_MAX {
        return None;
    }
    let window_size = usize::try_from(window_size).ok()?;
    (block_size <= window_size).then_some(window_size)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::compression::{DECOMPRESSED_SIZE_MAX, Decoder};

    const CODECS: [Compression; 2] = [Compression::Lz4, Compression::Zstd];

    fn one_block(codec: Compression, body: &[u8]) -> Option<Vec<u8>> {
        with_one_block(codec, body, DECOMPRESSED_SIZE_MAX, |it| Some(it.to_vec()))
    }

    /// Reads in the steps that validation uses, on which zstd's choice of a decoder depends.
    fn streamed(codec: Compression, body: &[u8]) -> Option<Vec<u8>> {
        let mut decoder = Decoder::new(codec, body, DECOMPRESSED_SIZE_MAX).ok()??;
        let (mut output, mut window) = (Vec::new(), vec![0; 32 << 10]);
        loop {
            match decoder.read(&mut window).ok()? {
                0 => return Some(output),
                count => output.extend_from_slice(&window[..count]),
            }
        }
    }

    fn text(seed: u32, size: usize) -> Vec<u8> {
        let line = |index: u32| format!("{{\"id\":{}}}", index.wrapping_mul(seed) % 9973);
        let mut text = Vec::new();
        for index in (0..).take(size / 8 + 1) {
            text.extend_from_slice(line(index).as_bytes());
        }
        text.truncate(size);
        text
    }

    /// Compresses with the optional parts of the frame that the low four bits of `options` select.
    fn compress(codec: Compression, content: &[u8], options: u8) -> Vec<u8> {
        let has = |bit: u8| options >> bit & 1 == 1;
        let size = has(0).then_some(ByteCount::of(content).0);
        if codec == Compression::Lz4 {
            let sizes = [BlockSize::Max64KB, BlockSize::Max256KB];
            let frame = FrameInfo::new()
                .content_size(size)
                .content_checksum(has(1))
                .block_checksums(has(2))
                .block_size(sizes[usize::from(has(3))]);
            let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
            encoder.write_all(content).unwrap();
            // Otherwise every frame of one block has its size.
            encoder.flush().unwrap();
            return encoder.finish().unwrap();
        }
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.set_pledged_src_size(size).unwrap();
        encoder.include_checksum(has(1)).unwrap();
        encoder.window_log(if has(3) { 12 } else { 18 }).unwrap();
        encoder.write_all(content).unwrap();
        if has(2) {
            encoder.flush().unwrap();
        }
        encoder.finish().unwrap()
    }

    #[test]
    fn small_bodies_are_decompressed_with_every_frame_option() {
        for codec in CODECS {
            for (options, size) in (0..16).flat_map(|it| [(it, 20), (it, 300), (it, 4000)]) {
                let content = text(77, size);
                let body = compress(codec, &content, options);
                assert!(
                    one_block(codec, &body) == Some(content),
                    "{codec} {options}"
                );
            }
        }
    }

    #[test]
    fn a_body_beyond_a_limit_is_declined_and_leaves_no_memory_behind() {
        for codec in CODECS {
            let body = compress(codec, &text(3, 1000), 0);
            let within = |max| with_one_block(codec, &body, ByteCount(max), |_| Some(()));
            assert_eq!((within(1000), within(999)), (Some(()), None));
            let bomb = compress(codec, &vec![0; OUTPUT_SIZE_MAX + 1], 0b1000);
            assert_eq!(one_block(codec, &bomb), None);
        }
        let kept =
            SCRATCH.with_borrow(|it| it.output.capacity() + it.zstd.as_ref().unwrap().sizeof());
        assert!(kept < 256 << 10, "{kept}");
    }

    #[test]
    fn the_zstd_window_is_enforced_as_by_the_streaming_decoder() {
        let mut body = compress(Compression::Zstd, &text(5, 3000), 0);
        for window in 0..=u8::MAX {
            body[5] = window;
            let streamed = streamed(Compression::Zstd, &body);
            let expected = streamed.filter(|_| (2..17).contains(&(window >> 3)));
            assert!(one_block(Compression::Zstd, &body) == expected, "{window}");
        }
    }

    #[test]
    fn a_zstd_frame_cannot_use_the_tables_or_output_of_the_frame_before() {
        let content = text(77, 4000);
        let mut encoder = zstd::Encoder::new(Vec::new(), 3).unwrap();
        encoder.write_all(&content).unwrap();
        encoder.flush().unwrap();
        let first = [encoder.get_ref(), &ZSTD_EMPTY_LAST_BLOCK[..]].concat();
        let second_at = encoder.get_ref().len();
        encoder.write_all(&content).unwrap();
        let both = encoder.finish().unwrap();
        let second = [&both[..6], &both[second_at..]].concat();
        assert!(zstd_window_size(&second).is_some());
        assert!(one_block(Compression::Zstd, &first) == Some(content));
        assert_eq!(one_block(Compression::Zstd, &second), None);
    }

    #[test]
    fn an_lz4_match_cannot_reach_the_output_of_the_frame_before() {
        let earlier = compress(Compression::Lz4, &text(77, 4000), 0);
        for distance in 0..4 {
            assert!(one_block(Compression::Lz4, &earlier).is_some());
            // One literal, a match of four bytes, and five literals.
            let block = [0x10, b'a', distance, 0, 0x50, 1, 2, 3, 4, 5];
            let body = [&earlier[..7], &[10, 0, 0, 0], &block, &[0; 4]].concat();
            let expected = (distance == 1).then(|| b"aaaaa\x01\x02\x03\x04\x05".to_vec());
            assert_eq!(one_block(Compression::Lz4, &body), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 3_000,
            ..ProptestConfig::default()
        })]

        /// All cases share the thread's state, while each streaming decoder is new.
        #[test]
        fn whatever_is_accepted_equals_the_output_of_the_streaming_decoder(
            codec in select(&CODECS),
            (seed, options) in any::<(u32, u8)>(),
            size in prop_oneof![30 => 0..300_usize, 30 => 300..6_000_usize, 1 => 30_000..140_000_usize],
            flips in vec((any::<Index>(), 0..3_u8, 0..8_u8), 0..3),
            cut in prop_oneof![9 => Just(0), 1 => 1..9_usize],
            trailing in prop_oneof![9 => Just(Vec::new()), 1 => vec(0..2_u8, 1..9)],
        ) {
            let mut body = compress(codec, &text(seed, size), options);
            for (index, part, bit) in flips {
                // The headers and the trailers get most of the damage.
                let near = index.index(body.len().min(20));
                let at = [near, body.len() - 1 - near, index.index(body.len())];
                body[at[usize::from(part)]] ^= 1 << bit;
            }
            body.truncate(body.len().saturating_sub(cut));
            body.extend(trailing);
            if let Some(output) = one_block(codec, &body) {
                prop_assert!(streamed(codec, &body) == Some(output));
            }
        }
    }
}
