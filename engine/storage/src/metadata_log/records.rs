//! The records of one entry: what one decision wrote, all of it or nothing.

use types::ByteCount;

/// Encodes the records of one entry, which are applied atomically. Each is prefixed with its length
/// as a little-endian `u32`.
///
/// Panics if a record has 4 GiB or more.
pub fn join_records<T: AsRef<[u8]>>(records: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut data = Vec::new();
    for record in records {
        let record = record.as_ref();
        let length = u32::try_from(record.len()).expect("a record is smaller than 4 GiB");
        data.extend(length.to_le_bytes());
        data.extend_from_slice(record);
    }
    data
}

/// Splits an entry's data into records. Returns `None` if it is malformed.
pub fn split_records(data: &[u8]) -> Option<Vec<&[u8]>> {
    let mut records = Vec::new();
    let mut rest = data;
    while !rest.is_empty() {
        let (length, behind) = rest.split_first_chunk()?;
        let length = ByteCount(u32::from_le_bytes(*length).into()).as_usize();
        let (record, behind) = behind.split_at_checked(length)?;
        records.push(record);
        rest = behind;
    }
    Some(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_back_and_nothing_else_is() {
        let records: [&[u8]; 3] = [b"one", b"", b"three"];
        let data = join_records(records);
        assert_eq!(split_records(&data), Some(records.to_vec()));
        assert_eq!(split_records(&[]), Some(vec![]));
        let whole = [0, 7, 11, data.len()];
        for length in 0..data.len() {
            let is_whole = whole.contains(&length);
            assert_eq!(
                split_records(&data[..length]).is_some(),
                is_whole,
                "{length}"
            );
        }
    }
}
