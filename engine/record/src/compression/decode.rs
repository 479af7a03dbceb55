//! Decompression with a limit on the output size.

use std::borrow::Cow;
use std::io::{self, Read};

use flate2::bufread::GzDecoder;
use lz4_flex::frame::FrameDecoder;
use thiserror::Error;
use types::ByteCount;
use types::limits::FRAME_SIZE_MAX;

use crate::codec::{Compression, UnknownCodec};
use crate::compression::snappy::{BlockReader, invalid_data};
use crate::view::Batch;

/// The maximum decompressed size of a batch's body during validation.
///
/// Consumers decompress a body in one piece, and librdkafka rejects one that exceeds its maximum
/// message size (100 MB by default). A larger batch could be stored but not consumed.
pub const DECOMPRESSED_SIZE_MAX: ByteCount = FRAME_SIZE_MAX;

/// The largest window, in bytes, that a zstd frame may require.
///
/// 128 MiB covers levels up to 22 and `--long`. It is also the limit of zstd-jni, and therefore of
/// Kafka and its consumers. The window's memory is only touched as it fills, so usage never exceeds
/// the output size.
pub const ZSTD_WINDOW_SIZE_MAX: usize = 1 << ZSTD_WINDOW_LOG_MAX;
pub(super) const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// Output is read in steps of this size, so memory use tracks the actual output.
const READ_STEP: usize = 64 << 10;

/// An error from decompressing a batch's body.
#[derive(Debug, Error)]
pub enum DecompressError {
    #[error(transparent)]
    UnknownCodec(#[from] UnknownCodec),
    /// The output exceeds the caller's limit.
    #[error("body decompresses to more than {max}")]
    TooLarge { max: ByteCount },
    /// The codec rejected the input.
    #[error("body cannot be decompressed")]
    Corrupt(#[source] io::Error),
}

/// Returns the body of a batch, decompressing it if necessary.
///
/// An uncompressed body is borrowed. Fails with [`DecompressError::TooLarge`] if the result exceeds
/// `max` bytes, whether or not it was compressed.
pub fn decompress<'a>(batch: &Batch<'a>, max: ByteCount) -> Result<Cow<'a, [u8]>, DecompressError> {
    let body = batch.body();
    match Decoder::new(batch.header().attributes().compression()?, body, max)? {
        None if ByteCount::of(body) > max => Err(DecompressError::TooLarge { max }),
        None => Ok(Cow::Borrowed(body)),
        Some(decoder) => read_bounded(decoder, max).map(Cow::Owned),
    }
}

fn read_bounded(mut decoder: Decoder<'_>, max: ByteCount) -> Result<Vec<u8>, DecompressError> {
    let mut output = Vec::new();
    loop {
        let step = u64::try_from(READ_STEP).expect("a small constant");
        let count = decoder
            .by_ref()
            .take(step)
            .read_to_end(&mut output)
            .map_err(|error| match error.kind() {
                io::ErrorKind::FileTooLarge => DecompressError::TooLarge { max },
                _ => DecompressError::Corrupt(error),
            })?;
        if ByteCount::of(&output) > max {
            return Err(DecompressError::TooLarge { max });
        }
        if count == 0 {
            return Ok(output);
        }
    }
}

/// A streaming decoder for a compressed body.
pub(crate) enum Decoder<'a> {
    Gzip(Box<GzipReader<'a>>),
    Snappy(BlockReader<'a>),
    Lz4(Box<FrameDecoder<&'a [u8]>>),
    Zstd(zstd::Decoder<'static, &'a [u8]>),
}

impl<'a> Decoder<'a> {
    /// Creates a decoder, or returns `None` if the body is not compressed.
    ///
    /// The caller must stop reading after `max` bytes. If the codec declares a larger size up
    /// front, this function fails, or a read fails with `FileTooLarge`, before that data is
    /// decompressed.
    pub(crate) fn new(
        compression: Compression,
        body: &'a [u8],
        max: ByteCount,
    ) -> Result<Option<Self>, DecompressError> {
        let decoder = match compression {
            Compression::None => return Ok(None),
            Compression::Gzip => Self::Gzip(Box::new(GzipReader::new(body))),
            Compression::Snappy => Self::Snappy(BlockReader::new(body, max.as_usize())),
            Compression::Lz4 => {
                let frame = lz4_frame(body).map_err(DecompressError::Corrupt)?;
                Self::Lz4(Box::new(FrameDecoder::new(frame)))
            }
            Compression::Zstd => {
                let declared = zstd::zstd_safe::get_frame_content_size(body);
                if matches!(declared, Ok(Some(size)) if size > max.0) {
                    return Err(DecompressError::TooLarge { max });
                }
                Self::open_zstd(body).map_err(DecompressError::Corrupt)?
            }
        };
        Ok(Some(decoder))
    }

    fn open_zstd(body: &'a [u8]) -> io::Result<Self> {
        let mut decoder = zstd::Decoder::with_buffer(body)?;
        decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
        Ok(Self::Zstd(decoder))
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Gzip(decoder) => decoder.read(target),
            Self::Snappy(decoder) => decoder.read(target),
            Self::Lz4(decoder) => decoder.read(target),
            Self::Zstd(decoder) => decoder.read(target),
        }
    }
}

/// The first bytes of a gzip member: the magic number and the deflate method.
const GZIP_MEMBER_START: [u8; 3] = [0x1f, 0x8b, 8];

/// Decodes concatenated gzip members.
///
/// As in Java's `GZIPInputStream`, trailing bytes that do not start another member are ignored.
#[derive(Debug)]
pub(crate) struct GzipReader<'a> {
    member: GzDecoder<&'a [u8]>,
    ended: bool,
}

impl<'a> GzipReader<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        Self {
            member: GzDecoder::new(body),
            ended: false,
        }
    }
}

impl Read for GzipReader<'_> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        while !self.ended && !target.is_empty() {
            let count = self.member.read(target)?;
            if count > 0 {
                return Ok(count);
            }
            let after = *self.member.get_ref();
            if after.starts_with(&GZIP_MEMBER_START) {
                self.member = GzDecoder::new(after);
            } else {
                self.ended = true;
            }
        }
        Ok(0)
    }
}

pub(super) const LZ4_MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();

/// The LZ4 flag bits for format version, block independence and dictionary ID.
const LZ4_KIND_MASK: u8 = 0b1110_0001;
pub(super) const LZ4_KIND: u8 = 0b0110_0000;

pub(super) const LZ4_BLOCK_CHECKSUM: u8 = 0b0001_0000;
pub(super) const LZ4_CONTENT_SIZE: u8 = 0b0000_1000;
pub(super) const LZ4_CONTENT_CHECKSUM: u8 = 0b0000_0100;

/// Masks out the highest bit of an LZ4 block size, which marks an uncompressed block.
pub(super) const LZ4_BLOCK_SIZE_MASK: u32 = !(1 << 31);

/// Returns the LZ4 frame at the start of `body`, from its magic number to its end mark or checksum.
///
/// Trailing bytes are ignored, as in Kafka. The frame is delimited here because the decoder would
/// accept a missing end mark and would treat trailing bytes as another frame.
///
/// Fails with `InvalidData` unless the frame is complete and Kafka's Java clients can read it:
/// format version 1, independent blocks, no dictionary. See `lz4_Frame_format.md` in the lz4
/// project.
fn lz4_frame(body: &[u8]) -> io::Result<&[u8]> {
    let flags = match body.split_first_chunk() {
        Some((&LZ4_MAGIC, [flags, ..])) if flags & LZ4_KIND_MASK == LZ4_KIND => *flags,
        _ => return Err(invalid_data("not an lz4 frame of independent blocks")),
    };
    let size_if = |flag, size| if flags & flag == 0 { 0 } else { size };
    // The three bytes are the flags, the block size descriptor and the header checksum.
    let mut end = LZ4_MAGIC.len() + 3 + size_if(LZ4_CONTENT_SIZE, 8);
    loop {
        let block = body.get(end..).and_then(<[u8]>::first_chunk);
        let block = block.ok_or_else(|| invalid_data("lz4 frame is truncated"))?;
        let block_size = u32::from_le_bytes(*block) & LZ4_BLOCK_SIZE_MASK;
        end += size_of_val(block);
        if block_size == 0 {
            break;
        }
        end += usize::try_from(block_size).map_err(invalid_data)? + size_if(LZ4_BLOCK_CHECKSUM, 4);
    }
    let frame = body.get(..end + size_if(LZ4_CONTENT_CHECKSUM, 4));
    frame.ok_or_else(|| invalid_data("lz4 frame is truncated"))
}
