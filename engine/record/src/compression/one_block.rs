//! Decompresses a zstd body of one block in one call, with state that the thread keeps.
//!
//! Setting up a streaming decoder costs several times as much as decompressing a small body. This
//! path never rejects a body. It declines whatever the streaming decoder might treat differently,
//! and the caller then uses that decoder.

use std::cell::RefCell;

use types::ByteCount;
use zstd::zstd_safe::DCtx;

use super::decode::{ZSTD_MAGIC, ZSTD_SINGLE_SEGMENT, ZSTD_WINDOW_LOG_MAX};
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
    if compression != Compression::Zstd {
        return None;
    }
    SCRATCH.with_borrow_mut(|scratch| {
        let decompressed = scratch.zstd(body)?;
        if ByteCount::of(decompressed) > max {
            return None;
        }
        read(decompressed)
    })
}

impl Scratch {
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

/// The bits of a zstd frame header descriptor. See RFC 8878, section 3.1.1.1.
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

    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::compression::{DECOMPRESSED_SIZE_MAX, Decoder};

    fn one_block(body: &[u8]) -> Option<Vec<u8>> {
        with_one_block(Compression::Zstd, body, DECOMPRESSED_SIZE_MAX, |it| {
            Some(it.to_vec())
        })
    }

    /// Reads in the steps that validation uses, on which zstd's choice of a decoder depends.
    fn streamed(body: &[u8]) -> Option<Vec<u8>> {
        let mut decoder = Decoder::new(Compression::Zstd, body, DECOMPRESSED_SIZE_MAX).ok()??;
        let (mut output, mut window) = (Vec::new(), vec![0; 64 << 10]);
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
    fn compress(content: &[u8], options: u8) -> Vec<u8> {
        let has = |bit: u8| options >> bit & 1 == 1;
        let size = has(0).then_some(ByteCount::of(content).0);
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
        for (options, size) in (0..16).flat_map(|it| [(it, 20), (it, 300), (it, 4000)]) {
            let content = text(77, size);
            let body = compress(&content, options);
            assert!(one_block(&body) == Some(content), "{options}");
        }
    }

    #[test]
    fn a_small_frame_may_not_declare_a_window_above_the_limit() {
        // It has a content size, and one raw block of one byte.
        let frame = |window| [&ZSTD_MAGIC[..], &[0x80, window, 1, 0, 0, 0, 9, 0, 0, 7]].concat();
        let (largest, above) = (frame(17 << 3), frame(17 << 3 | 1));
        assert_eq!(streamed(&largest), Some(vec![7]));
        assert_eq!((streamed(&above), one_block(&above)), (None, None));
        assert_eq!(streamed(&[largest, above].concat()), None);
    }

    #[test]
    fn a_body_beyond_a_limit_is_declined_and_leaves_no_memory_behind() {
        let body = compress(&text(3, 1000), 0);
        let within = |max| with_one_block(Compression::Zstd, &body, ByteCount(max), |_| Some(()));
        assert_eq!((within(1000), within(999)), (Some(()), None));
        let bomb = compress(&vec![0; OUTPUT_SIZE_MAX + 1], 0b1000);
        assert_eq!(one_block(&bomb), None);
        let kept =
            SCRATCH.with_borrow(|it| it.output.capacity() + it.zstd.as_ref().unwrap().sizeof());
        assert!(kept < 256 << 10, "{kept}");
    }

    #[test]
    fn the_zstd_window_is_enforced_as_by_the_streaming_decoder() {
        let mut body = compress(&text(5, 3000), 0);
        for window in 0..=u8::MAX {
            body[5] = window;
            let streamed = streamed(&body);
            let expected = streamed.filter(|_| (2..17).contains(&(window >> 3)));
            assert!(one_block(&body) == expected, "{window}");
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
        assert!(one_block(&first) == Some(content));
        assert_eq!(one_block(&second), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 3_000,
            ..ProptestConfig::default()
        })]

        /// All cases share the thread's state, while each streaming decoder is new.
        #[test]
        fn whatever_is_accepted_equals_the_output_of_the_streaming_decoder(
            (seed, options) in any::<(u32, u8)>(),
            size in prop_oneof![30 => 0..300_usize, 30 => 300..6_000_usize, 1 => 30_000..140_000_usize],
            flips in vec((any::<Index>(), 0..3_u8, 0..8_u8), 0..3),
            cut in prop_oneof![9 => Just(0), 1 => 1..9_usize],
            trailing in prop_oneof![9 => Just(Vec::new()), 1 => vec(0..2_u8, 1..9)],
        ) {
            let mut body = compress(&text(seed, size), options);
            for (index, part, bit) in flips {
                // The headers and the trailers get most of the damage.
                let near = index.index(body.len().min(20));
                let at = [near, body.len() - 1 - near, index.index(body.len())];
                body[at[usize::from(part)]] ^= 1 << bit;
            }
            body.truncate(body.len().saturating_sub(cut));
            body.extend(trailing);
            if let Some(output) = one_block(&body) {
                prop_assert!(streamed(&body) == Some(output));
            }
        }
    }
}
