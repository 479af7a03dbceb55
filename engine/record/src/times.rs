//! Scans the offsets and timestamps of a batch's records, for lookups by timestamp.
//!
//! A compressed body is streamed, and is only decompressed up to the record that is found.

use std::ops::ControlFlow;

use thiserror::Error;
use types::{ByteCount, Offset, TimestampMs};

use crate::compression::{Decoder, DecompressError};
use crate::error::RecordFault;
use crate::grammar::read_fields;
use crate::iter::Base;
use crate::source::{SliceSource, Source, StreamFault, StreamSource};
use crate::view::Batch;

/// An error from [`visit_times`].
#[derive(Debug, Error)]
pub enum TimesError {
    /// The body is corrupt or exceeds the caller's size limit.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    #[error(transparent)]
    Record(#[from] RecordFault),
}

/// Calls `visit` with the offset and timestamp of each record in order, until it returns `Break`.
///
/// Fails at the first malformed record, or with [`DecompressError::TooLarge`] if the scan needs
/// more than `decompressed_max` decompressed bytes. Apart from decompression, it takes a few
/// nanoseconds per record and buffers only one window.
pub fn visit_times(
    batch: &Batch<'_>,
    decompressed_max: ByteCount,
    visit: impl FnMut(Offset, TimestampMs) -> ControlFlow<()>,
) -> Result<(), TimesError> {
    let header = batch.header();
    let compression = header.attributes().compression();
    let compression = compression.map_err(DecompressError::from)?;
    let base = Base::of(header);
    let count = u32::try_from(header.record_count()).unwrap_or(0);
    match Decoder::new(compression, batch.body(), decompressed_max)? {
        None => Ok(run(
            &mut SliceSource::new(batch.body()),
            base,
            count,
            visit,
        )?),
        Some(decoder) => {
            let mut source = StreamSource::new(decoder, decompressed_max);
            run(&mut source, base, count, visit).map_err(|fault| match fault {
                StreamFault::Record(fault) => fault.into(),
                StreamFault::Codec(cause) => DecompressError::Corrupt(cause).into(),
                StreamFault::TooLarge => {
                    let max = decompressed_max;
                    DecompressError::TooLarge { max }.into()
                }
            })
        }
    }
}

fn run<S: Source>(
    source: &mut S,
    base: Base,
    count: u32,
    mut visit: impl FnMut(Offset, TimestampMs) -> ControlFlow<()>,
) -> Result<(), S::Error> {
    for _ in 0..count {
        let fields = match source.short_record() {
            Some(fields) => fields,
            None => read_fields(source)?,
        };
        let offset = base.offset(fields.offset_delta)?;
        let timestamp = base.timestamp(fields.timestamp_delta)?;
        if visit(offset, timestamp).is_break() {
            return Ok(());
        }
    }
    if count == 0 || source.at_end_of_body()? {
        Ok(())
    } else {
        Err(RecordFault::TrailingRecords.into())
    }
}
