//! Cuts consecutive records out of an uncompressed batch, without encoding them again.

use bytes::Bytes;
use types::OffsetRange;
use zerocopy::byteorder::big_endian::I32;

use crate::builder::seal;
use crate::codec::Compression;
use crate::header::BATCH_HEADER_SIZE;
use crate::source::{SliceSource, Source};
use crate::view::Batch;

/// Returns a batch with only the records in `offsets`. Like a compacted batch, it keeps its offset
/// range. Returns `None` if the batch is compressed or malformed, or has no such record.
///
/// The caller must have checked the CRC, because the new one would hide any damage.
pub fn slice(batch: &Batch<'_>, offsets: OffsetRange) -> Option<Bytes> {
    let mut header = *batch.header();
    if !matches!(header.attributes().compression(), Ok(Compression::None)) {
        return None;
    }
    let base = header.base_offset().get();
    let deltas = offsets.start.get() - base..offsets.end.get() - base;
    let mut source = SliceSource::new(batch.body());
    let (mut target, mut count) = (vec![0; BATCH_HEADER_SIZE], 0);
    while let before @ [_, ..] = source.rest_of_body() {
        source.open_record().ok()?;
        let (_attributes, _timestamp_delta) = (source.byte().ok()?, source.varlong().ok()?);
        let delta = i64::from(source.varint().ok()?);
        if delta >= deltas.end {
            break;
        } else if delta >= deltas.start {
            target.extend_from_slice(before.get(..before.len() - source.rest_of_body().len())?);
            count += 1;
        }
    }
    header.record_count = I32::new(count);
    seal(target, header).ok().filter(|_| count > 0)
}

#[cfg(test)]
mod tests {
    use types::Offset;

    use super::*;
    use crate::{BatchBuilder, NewRecord, Records};

    fn batch(compression: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(compression);
        for value in [b"a", b"b", b"c", b"d"] {
            let record = NewRecord {
                timestamp: types::TimestampMs(0),
                key: None,
                value: Some(value),
                headers: &[],
            };
            builder.push(&record).unwrap();
        }
        builder.build().unwrap()
    }

    fn cut(batch: &Bytes, start: i64, end: i64) -> Option<Bytes> {
        let [start, end] = [start, end].map(|it| Offset::new(it).unwrap());
        slice(&Batch::parse(batch).unwrap(), OffsetRange { start, end })
    }

    #[test]
    fn a_slice_is_a_valid_batch_whose_records_keep_their_offsets() {
        let bytes = cut(&batch(Compression::None), 1, 3).unwrap();
        let checked = crate::check_stored(Batch::parse(&bytes).unwrap()).unwrap();
        let records = Records::new(checked.header(), checked.body()).map(Result::unwrap);
        let records: Vec<_> = records
            .map(|it| (it.offset.get(), it.value.unwrap()))
            .collect();
        assert_eq!(records, [(1, &b"b"[..]), (2, &b"c"[..])]);
        assert_eq!(checked.offset_count(), 4);
    }

    #[test]
    fn a_compressed_batch_or_a_range_without_records_has_no_slice() {
        assert_eq!(cut(&batch(Compression::Gzip), 1, 3), None);
        assert_eq!(cut(&batch(Compression::None), 4, 9), None);
    }
}
