//! Record values that imitate storage's own formats are never interpreted as such.

use bytes::Bytes;
use record::{BatchBuilder, Compression, NewRecord};
use runtime::both_backends;
use storage::{LogConfig, ReadError};
use types::ByteCount;

use crate::support::*;

/// Returns a version 1 chunk header with no frames and a sequence number far ahead of any real
/// chunk.
fn old_chunk() -> Vec<u8> {
    let mut header = Vec::new();
    header.extend(b"rrch");
    header.extend(48_u32.to_le_bytes());
    header.extend(1_u32.to_le_bytes());
    header.extend(0_u32.to_le_bytes());
    header.extend((1_u64 << 60).to_le_bytes());
    header.extend(0_u64.to_le_bytes());
    header.extend((1_u64 << 60).to_le_bytes());
    header.extend(0_u32.to_le_bytes());
    let crc = crc32c::crc32c(&header);
    header.extend(crc.to_le_bytes());
    header
}

/// Returns a version 2 chunk header that is correct except for the secret.
fn chunk() -> Vec<u8> {
    let mut header = Vec::new();
    header.extend(b"rrch");
    header.extend(64_u32.to_le_bytes());
    header.extend(1_u32.to_le_bytes());
    header.extend(0_u32.to_le_bytes());
    header.extend([0; 16]);
    header.extend((1_u64 << 60).to_le_bytes());
    header.extend(0_u64.to_le_bytes());
    header.extend((1_u64 << 60).to_le_bytes());
    header.extend(0_u32.to_le_bytes());
    let seed = crc32c::crc32c(&[0; 16]);
    let seed = crc32c::crc32c_append(seed, &1_u32.to_le_bytes());
    let seed = crc32c::crc32c_append(seed, &(1_u64 << 60).to_le_bytes());
    let crc = crc32c::crc32c_append(seed, &header);
    header.extend(crc.to_le_bytes());
    header
}

/// Returns a batch whose value repeats `chunk`. Varying `shift` eventually aligns a copy with every
/// position in a block.
fn batch_of_chunks(chunk: &[u8], shift: usize) -> Bytes {
    let mut value = vec![0; shift % 16];
    while value.len() < 15_000 {
        value.extend(chunk);
    }
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: NOW,
        key: None,
        value: Some(&value),
        headers: &[],
    };
    builder.push(&record).unwrap();
    builder.build().unwrap()
}

both_backends!(
    records_that_look_like_journal_chunks_are_not_replayed,
    |dir| async move {
        for (run, chunk) in [old_chunk(), chunk()].iter().enumerate() {
            let dir = dir.join(run.to_string());
            let mut count = 0;
            for closes in [true, false, false] {
                let node = Node::open(&dir, 1).await;
                assert_eq!(read_all(&node.log(0)).await.len(), count);
                // Write enough to wrap around the 1 MiB journal.
                for shift in 0..110 {
                    append_durably(&node.log(0), &batch_of_chunks(chunk, shift)).await;
                }
                count += 110;
                if closes {
                    node.close().await;
                } else {
                    node.kill();
                }
            }
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), count);
            node.close().await;
        }
    }
);

fn of_value(value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        timestamp: NOW,
        key: None,
        value: Some(value),
        headers: &[],
    };
    builder.push(&record).unwrap();
    builder.build().unwrap().to_vec()
}

both_backends!(
    a_batch_embedded_in_a_record_is_never_served_as_a_batch,
    |dir| async move {
        // No index entry may point past the corruption.
        let config = LogConfig {
            index_interval: ByteCount::mib(1),
            ..config()
        };
        let open = || Node::open_with(&dir, tiny_options(), 1, config);
        // Put a forged next batch exactly where the corrupted length will point.
        let mut value = vec![0; 30_000];
        let whole = of_value(&value);
        let length = u32::from_be_bytes(whole[8..12].try_into().unwrap());
        let damaged_end = usize::try_from(length ^ 0x4000).unwrap() + 12;
        let mut forged = of_value(b"forged");
        forged[..8].copy_from_slice(&2_i64.to_be_bytes());
        forged[12..16].fill(0);
        // The value is followed by one byte, the header count.
        let position = damaged_end - (whole.len() - 1 - value.len());
        value[position..position + forged.len()].copy_from_slice(&forged);

        let node = open().await.unwrap();
        let (before, after) = (of_value(b"before"), of_value(b"behind"));
        for batch in [&before, &of_value(&value), &after] {
            append_durably(&node.log(0), batch).await;
        }
        node.close_without_replay().await;
        let log = dir.join("data/logs").join(log_id(0).directory_name());
        let length_field = ByteCount::of(&before).0 + 10;
        flip(&log.join("00000000000000000000.log"), length_field).await;

        let node = open().await.unwrap();
        let log = node.log(0);
        for from in [1, 2] {
            let read = read_from(&log, offset(from), 1_000).await;
            assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
        }
        assert_eq!(log.positions().end, offset(3));
        node.close().await;
    }
);
