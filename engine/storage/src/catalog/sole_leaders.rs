//! The `sole-leaders` file, which lists the partitions for which this node has been the only
//! in-sync replica.
//!
//! The file dates the directory. A backup that lists a partition was taken after the other replicas
//! had left the ISR, so it has every record that was committed with them.
//!
//! The format is described in docs/formats/data_directory.md.

use types::{ByteCount, Incarnation, PartitionEpoch};
use zerocopy::little_endian::{I32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::list;
use crate::disk::{Layout, fs};
use crate::error::Error;

const FILE_NAME: &str = "sole-leaders";

const MAGIC: [u8; 8] = *b"rrsole\n\0";

/// Enough for the maximum number of partitions in a cluster.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(64);

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawEntry {
    log: U64,
    partition_epoch: I32,
}

impl Layout {
    /// Durably records the logs that are the only in-sync replica of their partition, each with its
    /// partition epoch.
    pub async fn write_sole_leaders(
        &self,
        logs: &[(Incarnation, PartitionEpoch)],
    ) -> Result<(), Error> {
        let path = self.path().join(FILE_NAME);
        fs::write_file_durably(&path, &to_bytes(logs)).await
    }

    /// Returns the last recorded list. A missing or invalid file yields an empty list, which is
    /// always safe.
    pub async fn read_sole_leaders(&self) -> Vec<(Incarnation, PartitionEpoch)> {
        let bytes = runtime::read_file(&self.path().join(FILE_NAME), FILE_SIZE_MAX).await;
        bytes
            .ok()
            .and_then(|bytes| parse(&bytes))
            .unwrap_or_default()
    }
}

fn to_bytes(logs: &[(Incarnation, PartitionEpoch)]) -> Vec<u8> {
    let entries = logs.iter().map(|(log, partition_epoch)| RawEntry {
        log: log.0.into(),
        partition_epoch: partition_epoch.0.into(),
    });
    list::encode(MAGIC, &entries.collect::<Vec<_>>())
}

fn parse(bytes: &[u8]) -> Option<Vec<(Incarnation, PartitionEpoch)>> {
    let entries = list::decode::<RawEntry>(MAGIC, bytes).ok()?.iter();
    let entries = entries.map(|it| {
        (
            Incarnation(it.log.get()),
            PartitionEpoch(it.partition_epoch.get()),
        )
    });
    Some(entries.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: [(Incarnation, PartitionEpoch); 2] = [
        (Incarnation(3), PartitionEpoch(1)),
        (Incarnation(8), PartitionEpoch(5)),
    ];

    #[test]
    fn the_golden_file_is_read_and_corruption_is_rejected() {
        let mut bytes = crate::golden::golden("sole_leaders_v1.bin", &to_bytes(&TWO));
        assert_eq!(parse(&bytes).unwrap(), TWO);
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse(&bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert_eq!(parse(&bytes[..length]), None);
        }
    }
}
