//! Decompression with a limit on the output size.

use std::borrow::Cow;
use std::io::{self, Read};

use lz4_flex::frame::FrameDecoder;
use thiserror::Error;
use types::ByteCount;
use types::limits::FRAME_SIZE_MAX;

use crate::codec::{Compression, UnknownCodec};
use crate::compression::gzip::MemberReader;
use crate::compression::lz4;
use crate::compression::snappy::BlockReader;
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
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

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
    Gzip(Box<MemberReader<'a>>),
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
            Compression::Gzip => Self::Gzip(Box::new(MemberReader::new(body))),
            Compression::Snappy => Self::Snappy(BlockReader::new(body, max.as_usize())),
            Compression::Lz4 => {
                let frame = lz4::frame(body).map_err(DecompressError::Corrupt)?;
                Self::Lz4(Box::new(FrameDecoder::new(frame)))
            }
            Compression::Zstd => {
                let announced = zstd::zstd_safe::get_frame_content_size(body);
                if matches!(announced, Ok(Some(size)) if size > max.0) {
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
