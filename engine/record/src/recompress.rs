//! Changes the codec of a checked batch, for topics that set `compression.type`.

use bytes::Bytes;
use thiserror::Error;
use zerocopy::byteorder::big_endian::U16;

use crate::builder::{BuildError, seal};
use crate::checked::CheckedBatch;
use crate::codec::Compression;
use crate::compression::{DECOMPRESSED_SIZE_MAX, DecompressError, compress, decompress};
use crate::header::{Attributes, BATCH_HEADER_SIZE};

/// An error from [`recompress`].
#[derive(Debug, Error)]
pub enum RecompressError {
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// Re-encodes a batch with another codec, or returns `None` if it already uses that codec.
///
/// Only the codec bits, the length and the CRC change in the header. The result is well-formed but
/// is not a [`CheckedBatch`]: it may exceed the topic's size limit, so it must be validated again.
///
/// The whole body is decompressed and compressed in memory.
pub fn recompress(
    batch: &CheckedBatch<'_>,
    compression: Compression,
) -> Result<Option<Bytes>, RecompressError> {
    let old = batch.header();
    if old.attributes().compression() == Ok(compression) {
        return Ok(None);
    }
    let body = decompress(&batch.batch(), DECOMPRESSED_SIZE_MAX)?;
    let mut target = vec![0; BATCH_HEADER_SIZE];
    compress(compression, &body, &mut target).map_err(BuildError::Compression)?;
    let mut header = *old;
    let attributes = old.attributes.get() & !Attributes::CODEC_MASK | compression.bits();
    header.attributes = U16::new(attributes);
    Ok(Some(seal(target, header)?))
}
