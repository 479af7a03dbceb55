//! Borrowed views of one batch and of a sequence of batches.
//!
//! Parsing only checks the framing: the magic byte, the length, and that the whole batch is
//! present. `checked.rs` and `validate.rs` check the CRC and the contents.

use std::iter::FusedIterator;

use crate::error::{ChecksumMismatch, Malformed};
use crate::header::{BATCH_HEADER_SIZE, BatchHeader, CRC_COVER_START};

/// The bytes of exactly one batch.
///
/// The header is always readable, and its length field matches the size of `bytes`.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    header: &'a BatchHeader,
    bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Parses `bytes` as exactly one batch.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let (batch, rest) = Self::split_first(bytes)?;
        if rest.is_empty() {
            Ok(batch)
        } else {
            Err(Malformed::TrailingBytes { count: rest.len() })
        }
    }

    /// Splits the first batch off `bytes` and returns it with the remaining bytes.
    ///
    /// Never fails with [`Malformed::TrailingBytes`].
    pub fn split_first(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), Malformed> {
        let header = BatchHeader::read(bytes)?;
        let size = header.total_size();
        let Some((bytes, rest)) = bytes.split_at_checked(size) else {
            return Err(Malformed::Truncated {
                size,
                available: bytes.len(),
            });
        };
        Ok((Self { header, bytes }, rest))
    }

    pub fn header(&self) -> &'a BatchHeader {
        self.header
    }

    /// Returns the whole batch, including the header.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the encoded records, which may be compressed.
    pub fn body(&self) -> &'a [u8] {
        let (_, body) = self
            .bytes
            .split_at_checked(BATCH_HEADER_SIZE)
            .expect("a batch holds its header");
        body
    }

    /// Verifies the CRC, which takes about 30 us per MiB.
    pub fn check_crc(&self) -> Result<(), ChecksumMismatch> {
        let (want, got) = (self.header.crc(), crc_of(self.bytes));
        if want == got {
            Ok(())
        } else {
            Err(ChecksumMismatch { want, got })
        }
    }
}

/// Computes the CRC of a batch.
///
/// Panics if `batch` ends before the range covered by the CRC starts.
pub(crate) fn crc_of(batch: &[u8]) -> u32 {
    let covered = batch
        .get(CRC_COVER_START..)
        .expect("a batch holds its header");
    crc32c::crc32c(covered)
}

/// An iterator over consecutive batches.
///
/// An incomplete last batch ends the iteration without an error, because a Fetch response or a log
/// may end in the middle of a batch. [`Batches::remainder`] returns its bytes. An invalid header
/// yields an error and also ends the iteration.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    rest: &'a [u8],
    total: usize,
    failed: bool,
}

impl<'a> Batches<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            total: bytes.len(),
            failed: false,
        }
    }

    /// Returns the unconsumed bytes, which start at the incomplete or invalid batch, if any.
    pub fn remainder(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns the total size of the batches returned so far.
    pub fn position(&self) -> usize {
        self.total - self.rest.len()
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<Batch<'a>, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.rest.is_empty() {
            return None;
        }
        match Batch::split_first(self.rest) {
            Ok((batch, rest)) => {
                self.rest = rest;
                Some(Ok(batch))
            }
            Err(Malformed::HeaderTruncated { .. } | Malformed::Truncated { .. }) => None,
            Err(malformed) => {
                self.failed = true;
                Some(Err(malformed))
            }
        }
    }
}

impl FusedIterator for Batches<'_> {}
