//! The placeholder file that replaces a missing segment.
//!
//! ```text
//!   | marker | a hole, without disk space | batches that were still in memory or in the journal |
//!   0        40                           length
//! ```
//!
//! Readers see the marker as a damaged batch with a known end. A missing segment is therefore read,
//! repaired and deleted like a damaged one, and its positions in the journal stay valid. A client
//! cannot forge a marker, because it is only recognized at position 0, where the broker writes a
//! batch's base offset.
//!
//! The format is described in docs/formats/segment.md.

use std::io;
use std::path::Path;

use runtime::{AlignedBuffer, File, OpenMode};
use types::{BLOCK_SIZE, ByteCount, Offset};
use zerocopy::little_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk::{fs, index_name, read_block, read_prefix, segment_name, unreadable_records};
use crate::format::checksum;
use crate::index::Boundary;

const MAGIC: [u8; 8] = *b"rrlost\n\0";
const VERSION: u32 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawMarker {
    magic: [u8; 8],
    version: U32,
    size: U32,
    /// Zero, at the position where a batch has its format version.
    reserved: U32,
    next: I64,
    length: U64,
    crc: U32,
}

const MARKER_SIZE: u32 = 40;
const _: () = assert!(size_of::<RawMarker>() == MARKER_SIZE as usize);
const _: () = assert!(size_of::<RawMarker>() < record::BATCH_HEADER_SIZE);

/// The extent of the missing prefix of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Marker {
    /// The offset after the missing records.
    pub(crate) next: Offset,
    /// The position after the missing records.
    pub(crate) length: u64,
}

impl Marker {
    /// Returns the marker for a file that contains nothing else.
    pub(crate) fn alone(next: Offset) -> Self {
        let length = MARKER_SIZE.into();
        Self { next, length }
    }

    /// Returns the boundary after the missing records.
    pub(crate) fn end(self) -> Boundary {
        Boundary::new(self.next, self.length)
    }

    /// Parses the start of a segment. Returns `None` if it is not a placeholder.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let (raw, _) = RawMarker::read_from_prefix(bytes).ok()?;
        let marker = Self {
            next: Offset::new(raw.next.get())?,
            length: raw.length.get(),
        };
        let is_valid = marker.to_raw().as_bytes() == raw.as_bytes();
        (is_valid && marker.length >= MARKER_SIZE.into()).then_some(marker)
    }

    pub(crate) async fn read(file: &File) -> io::Result<Option<Self>> {
        let prefix = read_prefix(file, 0, size_of::<RawMarker>()).await?;
        Ok(Self::parse(&prefix))
    }

    /// Durably turns a segment's file into a placeholder, creating the file and the log's directory
    /// if necessary. Bytes after the marker's `length` are preserved.
    pub(crate) async fn put(self, directory: &Path, segment: Offset) -> io::Result<()> {
        runtime::create_dir_all(directory).await?;
        fs::remove_if_there(&directory.join(index_name(segment))).await?;
        let file = File::open(&directory.join(segment_name(segment)), OpenMode::Create).await?;
        let (size, block_size) = (file.size().await?, ByteCount(BLOCK_SIZE).as_usize());
        let old = read_block(directory, &file, 0).await?;
        if old.is_none() && self.length < size.min(BLOCK_SIZE) {
            return Err(unreadable_records(0));
        }
        let mut block = AlignedBuffer::zeroed(block_size);
        for bytes in [old.as_deref().unwrap_or_default(), self.to_raw().as_bytes()] {
            block.split_at_mut(bytes.len()).0.copy_from_slice(bytes);
        }
        // Write the marker before extending the file, or a crash could leave zeros of unknown
        // extent.
        file.write_at_synced(block, 0).await?;
        fs::set_segment_len(directory, &file, size.max(self.length)).await?;
        file.sync_data().await?;
        file.close().await?;
        runtime::sync_dir(directory).await
    }

    fn to_raw(self) -> RawMarker {
        let mut raw = RawMarker {
            magic: MAGIC,
            version: VERSION.into(),
            size: MARKER_SIZE.into(),
            reserved: 0.into(),
            next: self.next.get().into(),
            length: self.length.into(),
            crc: 0.into(),
        };
        raw.crc = checksum(0, &raw, &[]);
        raw
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_round_trips_and_corruption_is_rejected() {
        let marker = Marker {
            next: Offset::new(4711).unwrap(),
            length: 1 << 20,
        };
        let bytes = marker.to_raw().as_bytes().to_vec();
        let golden =
            b"rrlost\n\0\x01\0\0\0\x28\0\0\0\0\0\0\0\x67\x12\0\0\0\0\0\0\0\0\x10\0\0\0\0\0";
        assert!(bytes.starts_with(golden));
        assert_eq!(Marker::parse(&bytes), Some(marker));
        for (index, bit) in (0..bytes.len()).flat_map(|index| (0..8).map(move |bit| (index, bit))) {
            assert_eq!(Marker::parse(bytes.split_at(index).0), None);
            let mut changed = bytes.clone();
            *changed.get_mut(index).unwrap() ^= 1 << bit;
            assert_eq!(Marker::parse(&changed), None);
        }
    }
}
