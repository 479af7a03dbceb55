//! Renumbers the records of an uncompressed batch.

use bytes::Bytes;

use crate::builder::{BuildError, length_of, seal};
use crate::error::RecordFault;
use crate::header::BATCH_HEADER_SIZE;
use crate::source::{SliceSource, Source};
use crate::varint::{put_varint, put_varlong, varlong_size};
use crate::view::Batch;

/// An error from [`renumber`].
pub(crate) enum RenumberError {
    Record {
        batch_index: u32,
        fault: RecordFault,
    },
    /// The batch size would overflow the length field.
    Full,
}

/// Rewrites an uncompressed batch so that its offset deltas are 0, 1, 2, ...
///
/// Some clients number records differently. Kafka stores such a batch unchanged, and its consumers
/// then see duplicate or missing offsets.
pub(crate) fn renumber(batch: &Batch<'_>, record_count: u32) -> Result<Bytes, RenumberError> {
    let mut target = Vec::with_capacity(batch.bytes().len());
    target.resize(BATCH_HEADER_SIZE, 0);
    let mut source = SliceSource::new(batch.body());
    for batch_index in 0..record_count {
        put_record(&mut source, &mut target, batch_index).map_err(|error| match error {
            Unwritable::Fault(fault) => RenumberError::Record { batch_index, fault },
            Unwritable::Full => RenumberError::Full,
        })?;
    }
    target.extend_from_slice(source.behind());
    seal(target, *batch.header()).map_err(|_| RenumberError::Full)
}

enum Unwritable {
    Fault(RecordFault),
    Full,
}

impl From<RecordFault> for Unwritable {
    fn from(fault: RecordFault) -> Self {
        Self::Fault(fault)
    }
}

impl From<BuildError> for Unwritable {
    fn from(_: BuildError) -> Self {
        Self::Full
    }
}

fn put_record(
    source: &mut SliceSource<'_>,
    target: &mut Vec<u8>,
    batch_index: u32,
) -> Result<(), Unwritable> {
    source.open_record()?;
    let attributes = source.byte()?;
    let timestamp_delta = source.varlong()?;
    source.varint()?;
    let rest = source.rest_of_record();
    let offset_delta = i32::try_from(batch_index).map_err(|_| Unwritable::Full)?;
    let numbers = varlong_size(timestamp_delta) + varlong_size(offset_delta.into());
    put_varint(target, length_of(1 + numbers + rest.len())?);
    target.push(attributes);
    put_varlong(target, timestamp_delta);
    put_varint(target, offset_delta);
    target.extend_from_slice(rest);
    Ok(())
}
