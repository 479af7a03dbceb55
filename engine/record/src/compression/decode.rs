//! Decompression with a limit on the output size.

use std::borrow::Cow;
use std::io::{self, Read};

use flate2::bufread::GzDecoder;
use thiserror::Error;
use types::ByteCount;
use types::limits::FRAME_SIZE_MAX;

use crate::codec::{Compression, UnknownCodec};
use crate::compression::blocks::{BlockReader, invalid_data};
use crate::compression::{lz4, snappy};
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

pub(super) const ZSTD_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();

/// The bit of a zstd frame header that leaves out the window descriptor.
pub(super) const ZSTD_SINGLE_SEGMENT: u8 = 0b0010_0000;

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
    Snappy(BlockReader<snappy::Body<'a>>),
    Lz4(BlockReader<lz4::Frame<'a>>),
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
            Compression::Snappy => {
                Self::Snappy(BlockReader::new(snappy::Body::new(body, max.as_usize())))
            }
            Compression::Lz4 => {
                let frame = lz4::Frame::new(body).map_err(DecompressError::Corrupt)?;
                Self::Lz4(BlockReader::new(frame))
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
        // The library skips its own check for a frame that fits into one read. Clients do not.
        let mut rest = body;
        while let Ok(size) = zstd::zstd_safe::find_frame_compressed_size(rest) {
            if has_large_zstd_window(rest) {
                return Err(invalid_data("zstd window exceeds 128 MiB"));
            }
            rest = rest.split_at(size).1;
        }
        let mut decoder = zstd::Decoder::with_buffer(body)?;
        decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
        Ok(Self::Zstd(decoder))
    }
}

/// Reads the window descriptor of a frame. See RFC 8878, section 3.1.1.1.2.
fn has_large_zstd_window(frame: &[u8]) -> bool {
    matches!(frame.strip_prefix(&ZSTD_MAGIC), Some(&[descriptor, window, ..])
        if descriptor & ZSTD_SINGLE_SEGMENT == 0 && u32::from(window) > (ZSTD_WINDOW_LOG_MAX - 10) << 3)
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
