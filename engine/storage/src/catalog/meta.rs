//! The `meta` file, which holds a data directory's owner, format version and generation.
//!
//! The format is described in docs/formats/data_directory.md.

use std::path::{Path, PathBuf};

use types::{ByteCount, NodeId};
use zerocopy::little_endian::{I32, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk::{Layout, copies, fs};
use crate::error::Error;
use crate::format::checksum;
use crate::log_id::Identity;
use crate::recovery::read_ends;

/// The format version of the data directory. Version 2 added the journal secret and did not change
/// this file.
pub(super) const DATA_VERSION: u32 = 2;

/// The version while [`LOST_LOGS_NAME`] exists. Releases up to 0.6.0 must refuse such a directory,
/// because they would take its empty logs for complete ones.
pub(super) const REBUILD_VERSION: u32 = 3;

pub(super) const LOST_LOGS_NAME: &str = "lost-logs";

pub(super) const FILE_NAME: &str = crate::disk::META_NAME;

const MAGIC: [u8; 8] = *b"rrdata\n\0";

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawMeta {
    magic: [u8; 8],
    version: U32,
    node: I32,
    cluster: [u8; 16],
    directory: [u8; 16],
    generation: U32,
    boot: U64,
    crc: U32,
}

/// The content of the `meta` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) node: NodeId,
    pub(super) cluster: Identity,
    pub(super) directory: Identity,
    pub(super) generation: u32,
    /// The ID of a boot during which all earlier writes were still intact, or zero if it is
    /// unknown.
    pub(super) boot: u64,
}

impl Meta {
    /// Creates the content for a new directory, before its first run.
    pub(super) fn new(node: NodeId, cluster: Option<Identity>) -> Self {
        Self {
            node,
            cluster: cluster.unwrap_or_else(Identity::random),
            directory: Identity::random(),
            generation: 0,
            boot: 0,
        }
    }

    /// Reads the file. Fails if both copies are damaged, or if it has a newer format or belongs to
    /// another node.
    pub(super) async fn read(root: &Path, node: NodeId) -> Result<Self, Error> {
        let path = root.join(FILE_NAME);
        let supported = version_of(root).await?;
        let decode = |bytes: &[u8], from: &Path| {
            parse(bytes, from.to_owned(), supported).map(|meta| (meta, from != path.as_path()))
        };
        let (mut meta, is_copy) = copies::read(&path, ByteCount::kib(4), decode).await?;
        // Releases up to 0.6.0 do not update the copy.
        if is_copy
            && let Ok(Some(ends)) = Box::pin(read_ends(&Layout::new(root.to_path_buf(), 0))).await
        {
            meta.generation = meta.generation.max(ends.sequence.run.generation);
        }
        if meta.node != node {
            return Err(Error::ForeignNode {
                path: root.into(),
                found: meta.node,
                expected: node,
            });
        }
        Ok(meta)
    }

    /// Writes the file durably.
    pub(super) async fn write(&self, root: &Path) -> Result<(), Error> {
        self.write_as(root, version_of(root).await?).await
    }

    pub(super) async fn write_as(&self, root: &Path, version: u32) -> Result<(), Error> {
        let path = root.join(FILE_NAME);
        copies::write(&path, self.to_raw(version).as_bytes()).await
    }

    fn to_raw(self, version: u32) -> RawMeta {
        let mut raw = RawMeta::new_zeroed();
        raw.magic = MAGIC;
        raw.version = version.into();
        raw.node = self.node.0.into();
        raw.cluster = self.cluster.0;
        raw.directory = self.directory.0;
        raw.generation = self.generation.into();
        raw.boot = self.boot.into();
        raw.crc = checksum(0, &raw, &[]);
        raw
    }
}

async fn version_of(root: &Path) -> Result<u32, Error> {
    let is_rebuilding = fs::exists(&root.join(LOST_LOGS_NAME)).await?;
    Ok(if is_rebuilding {
        REBUILD_VERSION
    } else {
        DATA_VERSION
    })
}

/// The version is at the same position in every format version, so it is checked first.
fn parse(bytes: &[u8], path: PathBuf, supported: u32) -> Result<Meta, Error> {
    let damaged = |position| Error::Damaged {
        path: path.clone(),
        position,
    };
    let prefix = bytes.first_chunk::<12>().ok_or_else(|| damaged(0))?;
    let (magic, version) = prefix.split_at_checked(8).ok_or_else(|| damaged(0))?;
    let version = U32::read_from_bytes(version).map_err(|_| damaged(8))?.get();
    if magic != MAGIC {
        return Err(damaged(0));
    }
    if version > supported {
        return Err(Error::NewerFormat {
            path,
            found: version,
            supported,
        });
    }
    let raw = RawMeta::read_from_bytes(bytes).map_err(|_| damaged(12))?;
    if raw.crc != checksum(0, &raw, &[]) {
        return Err(damaged(12));
    }
    Ok(Meta {
        node: NodeId(raw.node.get()),
        cluster: Identity(raw.cluster),
        directory: Identity(raw.directory),
        generation: raw.generation.get(),
        boot: raw.boot.get(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta() -> Meta {
        Meta {
            node: NodeId(3),
            cluster: Identity([1; 16]),
            directory: Identity([2; 16]),
            generation: 9,
            boot: 0,
        }
    }

    #[test]
    fn meta_round_trips_and_corruption_is_rejected() {
        let mut bytes = meta().to_raw(2).as_bytes().to_vec();
        assert_eq!(parse(&bytes, PathBuf::new(), 2).unwrap(), meta());
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&bytes, PathBuf::new(), 2).is_err(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        for length in 0..bytes.len() {
            assert!(parse(&bytes[..length], PathBuf::new(), 2).is_err());
        }
    }

    #[test]
    fn the_golden_meta_file_is_read() {
        let written = meta().to_raw(2).as_bytes().to_vec();
        let golden_bytes = crate::golden::golden("data_directory_v2.bin", &written);
        assert_eq!(parse(&golden_bytes, PathBuf::new(), 2).unwrap(), meta());
        let earlier = crate::golden::of_earlier_release("data_directory_v1.bin");
        assert_eq!(parse(&earlier, PathBuf::new(), 2).unwrap(), meta());
    }

    #[test]
    fn a_newer_version_is_reported_before_the_rest_is_parsed() {
        let mut bytes = meta().to_raw(2).as_bytes()[..12].to_vec();
        bytes[8] = 3;
        let found = parse(&bytes, PathBuf::new(), 2);
        assert!(matches!(
            found,
            Err(Error::NewerFormat {
                found: 3,
                supported: 2,
                ..
            })
        ));
    }
}
