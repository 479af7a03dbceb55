//! Decodes the records of a response.

use std::collections::BTreeMap;

use record::{Batches, DECOMPRESSED_SIZE_MAX, Records, decompress};

/// The content of a response at one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// Each value begins with the record's number.
    Record {
        number: usize,
        key: u8,
    },
    Marker,
    /// The offset is inside a batch, which lacks its record.
    Gap,
}

pub(super) fn decode(bytes: &[u8]) -> Result<BTreeMap<i64, Entry>, String> {
    let mut entries = BTreeMap::new();
    for batch in Batches::new(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        let (header, first) = (batch.header(), batch.header().base_offset().get());
        if entries.range(first..).next().is_some() {
            return Err(format!("the batch at {first} is out of order"));
        }
        let offsets = first..=first + i64::from(header.last_offset_delta());
        entries.extend(offsets.map(|it| (it, Entry::Gap)));
        let body = decompress(&batch, DECOMPRESSED_SIZE_MAX).map_err(|error| error.to_string())?;
        for record in Records::new(header, &body) {
            let record = record.map_err(|error| error.to_string())?;
            let number = record.value.and_then(<[u8]>::first_chunk);
            let entry = match (record.key, number) {
                _ if header.attributes().is_control() => Entry::Marker,
                (Some(&[key]), Some(&number)) => Entry::Record {
                    number: usize::from_be_bytes(number),
                    key,
                },
                _ => return Err("a record was never written".to_owned()),
            };
            entries.insert(record.offset.get(), entry);
        }
    }
    Ok(entries)
}
