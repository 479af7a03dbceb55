//! The `compacted` file in a log's directory, which records how far the log has been compacted.
//!
//! The file is optional: without it the whole log counts as dirty and is compacted again. It is
//! therefore not synced, and a torn file is ignored. The format is described in
//! docs/formats/segment.md.

use std::io;
use std::path::Path;

use types::{ByteCount, Offset};
use zerocopy::little_endian::{I64, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk::{fs, read_dispensable};
use crate::format::checksum;

const FILE_NAME: &str = "compacted";
const MAGIC: [u8; 8] = *b"rrcomp\n\0";
const VERSION: u32 = 1;

/// Every segment below the mark was cleaned. Releases that do not set this flag could advance the
/// mark past a group that they had failed to replace, so their marks are ignored.
const FLAG_CHECKED: u32 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawMark {
    magic: [u8; 8],
    version: U32,
    truncations: U32,
    clean: I64,
    flags: U32,
    crc: U32,
}

/// The end of the clean part of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    /// The log's truncation count when the mark was set. A later truncation may invalidate the
    /// mark.
    pub(super) truncations: u32,
    /// All records below this offset have been compacted against each other.
    pub(super) clean: Offset,
}

impl Mark {
    fn to_raw(self) -> RawMark {
        let mut raw = RawMark {
            magic: MAGIC,
            version: VERSION.into(),
            truncations: self.truncations.into(),
            clean: self.clean.get().into(),
            flags: FLAG_CHECKED.into(),
            crc: 0.into(),
        };
        raw.crc = checksum(0, &raw, &[]);
        raw
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (raw, _) = RawMark::read_from_prefix(bytes).ok()?;
        let is_ours = raw.magic == MAGIC && raw.version.get() == VERSION;
        let is_checked = raw.flags.get() & FLAG_CHECKED != 0;
        (is_ours && is_checked && raw.crc == checksum(0, &raw, &[])).then_some(())?;
        Some(Self {
            truncations: raw.truncations.get(),
            clean: Offset::new(raw.clean.get())?,
        })
    }

    /// Writes the mark of a log into its directory.
    pub(super) async fn write(self, directory: &Path) -> io::Result<()> {
        fs::write_unsynced(&directory.join(FILE_NAME), self.to_raw().as_bytes()).await
    }

    /// Removes the mark of a log, durably.
    pub(super) async fn remove(directory: &Path) -> io::Result<()> {
        fs::remove_if_there(&directory.join(FILE_NAME)).await?;
        fs::sync_if_there(directory).await
    }

    /// Reads the mark of a log. Returns `None` if it is missing or invalid.
    pub(super) async fn read(directory: &Path) -> io::Result<Option<Self>> {
        let read = read_dispensable(&directory.join(FILE_NAME), ByteCount::kib(64)).await;
        Ok(Self::from_bytes(&fs::unless_missing(read)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark() -> Mark {
        Mark {
            truncations: 2,
            clean: Offset::new(4_711).unwrap(),
        }
    }

    #[test]
    fn a_mark_round_trips_and_corruption_is_rejected() {
        let mut bytes = mark().to_raw().as_bytes().to_vec();
        assert_eq!(Mark::from_bytes(&bytes), Some(mark()));
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Mark::from_bytes(&bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert_eq!(Mark::from_bytes(&bytes[..length]), None);
        }
    }

    #[test]
    fn the_golden_mark_is_read() {
        let golden_bytes =
            crate::golden::golden("compacted_v1_checked.bin", mark().to_raw().as_bytes());
        assert_eq!(Mark::from_bytes(&golden_bytes), Some(mark()));
    }

    #[test]
    fn a_mark_that_may_have_passed_dirty_segments_is_ignored() {
        let golden_bytes = crate::golden::of_earlier_release("compacted_v1.bin");
        assert_eq!(Mark::from_bytes(&golden_bytes), None);
    }
}
